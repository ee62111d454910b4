//! Rows with large search attributes or memos: what the index holds at once goes by their bytes.

use base::Timestamp;

use super::zones::found;
use super::*;
use crate::index::recent::RecentRow;

/// A full head has 128 KiB then, and a full segment 512.
const HEAD: usize = 64;

/// It has closed, unless that is one in ten.
fn row(number: u64, note_bytes: usize) -> (Run, WorkflowExecutionInfo) {
    let seconds = 1_700_000_000 + number;
    let run_id = SeededEntropy::new(number).uuid_at(Timestamp::from_millis(seconds * 1000));
    let execution = Some(WorkflowExecution { workflow_id: "w".to_owned(), run_id: run_id.clone() });
    let note = Payload { data: format!("\"{number} {}\"", "x".repeat(note_bytes)).into(), ..Payload::default() };
    let search_attributes = Some(SearchAttributes { indexed_fields: [("Note".to_owned(), note)].into() });
    let start_time = Some(prost_types::Timestamp { seconds: seconds.cast_signed(), nanos: 0 });
    let close_time = start_time.filter(|_| !number.is_multiple_of(10));
    let info = WorkflowExecutionInfo { execution, search_attributes, start_time, close_time, ..Default::default() };
    (Run { namespace_id: "one".to_owned(), workflow_id: "w".to_owned(), run_id }, info)
}

fn write(small: &Small, (run, info): (Run, WorkflowExecutionInfo)) {
    let mut batch = Batch::default();
    batch.put(small.rows.key(&run), info.encode_to_vec());
    IndexedKv::new(Arc::clone(&small.rows.kv) as _, small.index.clone()).write(batch).expect("memory takes it");
}

fn head_rows(small: &Small) -> usize {
    small.index.settled().expect("memory gives it").spaces.with_heads().map(|(_, space)| space.head.rows().len()).sum()
}

fn segment_rows(small: &Small) -> Vec<usize> {
    small.index.locked().spaces.parts().map(|part| part.stored.rows()).collect()
}

#[test]
fn a_head_is_full_by_its_rows_or_by_their_bytes() {
    for (note_bytes, memo_bytes, rows) in [(10, 0, 64), (1800, 0, 64), (8000, 0, 16), (10, 8000, 16), (10, 1 << 20, 1)]
    {
        let small = Small::with_heads(HEAD);
        // A row that is replaced counts no more.
        write(&small, row(0, 60_000));
        for number in 0..rows {
            assert_eq!((head_rows(&small), segment_rows(&small)), (number.max(1), vec![]));
            let (run, info) = row(number as u64, note_bytes);
            write(&small, (run, WorkflowExecutionInfo { memo: Some(memo(memo_bytes)), ..info }));
            small.catch_up();
        }
        assert_eq!((head_rows(&small), segment_rows(&small)), (0, vec![rows]));
    }
}

#[test]
fn a_late_upkeep_seals_four_heads_at_once() {
    let small = Small::with_heads(HEAD);
    (0..150).for_each(|number| write(&small, row(number, 8000)));
    small.catch_up();
    assert_eq!(segment_rows(&small), [64, 64, 22]);
}

#[test]
fn the_inbox_is_full_by_bytes() {
    let small = Small::with_heads(HEAD_ROWS);
    let waiting = (0..130).map(|_| {
        let (run, info) = row(0, 10);
        write(&small, (run, WorkflowExecutionInfo { memo: Some(memo((1 << 20) - 1000)), ..info }));
        small.index.inbox().changes.len()
    });
    assert_eq!(waiting.skip(127).collect::<Vec<_>>(), [128, 0, 1]);
}

#[tokio::test]
async fn segments_are_full_by_their_bytes_and_yet_have_zones_and_no_stragglers() {
    let small = Small::with_heads(HEAD);
    for number in 0..2000 {
        write(&small, row(number, 4000));
        small.catch_up();
    }
    let parts: Vec<_> = small.index.locked().spaces.parts().cloned().collect();
    assert!(parts.iter().all(|part| part.stored.size_bytes() < 512 << 10 && !part.stored.zones().zones.is_empty()));
    let full: Vec<_> = parts.iter().map(|part| &part.stored).filter(|stored| stored.size_bytes() > 256 << 10).collect();
    assert_eq!((full.len(), parts.len()), (12, 29));
    assert!(full.iter().all(|stored| !stored.is_of_stragglers() && stored.zones().zones.len() == 1), "no run is open");
    let service = Service::new(Arc::clone(&small.rows) as _, small.index.clone(), None);
    assert_eq!((small.count().await, found(&service, "CloseTime IS NULL").await.expect("a page")), (2000, (200, 200)));
}

#[tokio::test]
async fn a_start_reads_a_row_once_and_keeps_no_memo_meanwhile() {
    let mut small = Small::with_heads(HEAD);
    for number in [0, 1, 0, 1, 0] {
        let (run, info) = row(number, 10);
        write(&small, (run, WorkflowExecutionInfo { memo: Some(memo(8000)), ..info }));
    }
    let rows = &small.rows;
    small.index = Index::new(Arc::clone(&rows.kv) as _, Arc::clone(rows) as _, HEAD, 0).expect("memory gives it");
    small.index.build().expect("memory gives it");
    assert_eq!((small.index.locked().unsettled.len(), small.decoded()), (2, 2));
    assert_eq!((small.count().await, small.decoded()), (2, 2));
    assert_eq!(small.index.locked().noted.spent(), 4, "the older lists can go, and that of its building");
}

#[test]
fn a_head_keeps_neither_large_memos_nor_the_metadata_of_attributes() {
    let (rows, (run, info)) = (Stored::in_store(&Arc::new(MemoryKv::new())), row(0, 10));
    let mut stored = WorkflowExecutionInfo { memo: Some(memo(1 << 20)), ..info.clone() };
    let notes = stored.search_attributes.iter_mut().flat_map(|attributes| attributes.indexed_fields.values_mut());
    notes.for_each(|note| note.metadata = [("encoding".to_owned(), b"json/plain".to_vec())].into());
    let row = RecentRow::new(&*rows, &rows.key(&run), &stored.encode_to_vec());
    assert_eq!(row.stored_bytes(), 0);
    assert_eq!(row.document(&*rows).expect("a row").info, info);
}
