//! Names that are picked out of their columns.

use std::borrow::Cow;

use super::*;
use crate::document::Document;
use crate::index::names::{NAMES, Names};
use crate::index::segment::{Segment, WORKFLOW_ID};

pub(super) fn segment(rows: usize, id_bytes: usize) -> Segment {
    let entropy = SeededEntropy::new(1);
    let documents = (0..rows).map(|row| {
        // Some have none, and some the same.
        let workflow_id = if row == 2 { String::new() } else { format!("{:0id_bytes$}ü", row / 2) };
        let execution =
            Some(WorkflowExecution { workflow_id, run_id: entropy.uuid_at(base::Timestamp::from_millis(7)) });
        Cow::Owned(Document { info: WorkflowExecutionInfo { execution, ..Default::default() } })
    });
    Segment::of("one", documents)
}

#[test]
fn each_is_what_its_column_has() {
    for (rows, id_bytes, piece_bytes) in [(3, 5, 1), (40, 900, 7), (700, 1, 33), (700, 300, 1000), (5, 1, 1000)] {
        let segment = segment(rows, id_bytes);
        let shelf = Shelf::new(Arc::new(MemoryKv::new()), 1 << 20, Sizes { zoned_weight_min: 0, piece_bytes });
        let (stored, _) = shelf.put(1, "one", &segment).expect("memory takes it");
        assert_eq!(stored.offsets(WORKFLOW_ID).is_some(), rows != 5);
        let whole = shelf.read(&stored, |_, _| true).expect("memory gives it");
        let mut names = Names::new(&shelf, &stored);
        for (name, row) in NAMES.into_iter().flat_map(|name| (0..rows).map(move |row| (name, row))) {
            let expected = segment.text(name, row);
            assert_eq!([names.get(name, row).expect("memory gives it"), whole.text(name, row)], [&*expected; 2]);
        }
    }
}

#[test]
fn one_of_them_needs_few_pieces() {
    let (kv, segment) = (Arc::new(MemoryKv::new()), segment(2000, 100));
    let shelf = Shelf::new(Arc::clone(&kv) as _, 0, Sizes { zoned_weight_min: usize::MAX, piece_bytes: 1000 });
    let (stored, _) = shelf.put(1, "one", &segment).expect("memory takes it");
    let pieces = kv.scan(&Scan::prefix(vec![0xF2, 4], usize::MAX)).expect("memory gives it");
    let write = |op| kv.write(Batch { ops: vec![op] }).expect("memory takes it");
    let is_needed = |(key, value): &&(Bytes, Bytes)| {
        write(Op::Delete { key: key.clone() });
        let is_missed = NAMES.iter().any(|name| Names::new(&shelf, &stored).get(name, 1234).is_err());
        write(Op::Put { key: key.clone(), value: value.clone() });
        is_missed
    };
    assert!(pieces.len() > 150 && (6..=8).contains(&pieces.iter().filter(is_needed).count()));
}
