//! What a segment is asked only once.

use base::{CELLS, CellRange};

use super::zones::found;
use super::*;
use crate::list::Counts;
use crate::query::Query;

fn remove(aged: &Aged, workflow_id: &str) {
    let run = Run { namespace_id: "one".to_owned(), workflow_id: workflow_id.to_owned(), run_id: "r".to_owned() };
    aged.write(|batch| batch.delete(aged.rows.key(&run)));
}

async fn count(view: &View, text: &str, cells: CellRange) -> Result<(i64, usize), ShelfError> {
    let (query, cells) = (Query::parse(text, &Default::default()).expect(text), [cells]);
    let (question, mut counts) = (Question::new(&query, &cells), Counts::new(&query));
    for piece in 0..view.pieces() {
        view.count(piece, &question, &mut counts, &mut Turn::new()).await?;
    }
    Ok((counts.total, counts.into_groups().len()))
}

const ALL: CellRange = CellRange { start: 0, end: CELLS };

#[tokio::test]
async fn a_count_reads_again_only_what_has_changed() {
    let aged = Aged::new();
    let text = "StartTime > 1000000000000 GROUP BY ExecutionStatus";
    assert_eq!(count(&view(&aged.index).await, text, ALL).await.expect("a count"), (30, 1));
    aged.lose(1..10);
    remove(&aged, "1");
    assert_eq!(count(&view(&aged.index).await, text, ALL).await.expect("a count"), (29, 1));
    for (other, cells) in [
        (text, CellRange { start: 1, ..ALL }),
        ("StartTime > 1000000000000", ALL),
        ("StartTime > 1000000000001 GROUP BY ExecutionStatus", ALL),
    ] {
        assert!(count(&view(&aged.index).await, other, cells).await.is_err(), "{other}");
    }
}

#[tokio::test]
async fn a_count_that_began_earlier_sees_what_was_there_then() {
    let small = Small::with_heads(8);
    (0..8).for_each(|number| small.put(number, true));
    let before = view(&small.index).await;
    small.put(3, false);
    let after = view(&small.index).await;
    for (text, were) in [("RunId = '3'", 1), ("RunId < '5'", 5)] {
        for _ in 0..2 {
            assert_eq!(count(&after, text, ALL).await.expect(text).0, were - 1);
            assert_eq!(count(&before, text, ALL).await.expect(text).0, were);
        }
    }
}

#[tokio::test]
async fn a_segment_that_had_nothing_for_a_list_is_not_read_for_it_again() {
    let aged = Aged::new();
    let service = Service::new(Arc::clone(&aged.rows) as _, aged.index.clone(), None);
    // Its zones have both.
    let text = "WorkflowId STARTS_WITH '0' AND StartTime = 1001000000000";
    aged.page(text, Bytes::new()).await;
    aged.lose(0..10);
    assert_eq!(found(&service, text).await.expect(text), (0, 0));
}
