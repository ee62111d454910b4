//! Many queries at once: what they wait for, and what they share.

use std::pin::{Pin, pin};

use futures_util::FutureExt as _;
use tokio::task::{JoinSet, yield_now};
use tokio::time::timeout;

use super::names::segment;
use super::*;
use crate::index::segment::{RUN_ID, WORKFLOW_ID};
use crate::index::shelf::{self, Held};
use crate::turn::with_pauses;

/// Each segment has 100 KB of workflow ids, which are large, and 3 KB of run ids.
fn shelf<const N: usize>(cache_bytes_max: usize) -> (Shelf, [shelf::Stored; N]) {
    let sizes = Sizes { zoned_weight_min: usize::MAX, piece_bytes: 1000 };
    let (shelf, segment) = (Shelf::new(Arc::new(MemoryKv::new()), cache_bytes_max, sizes), segment(200, 1000));
    let stored = std::array::from_fn(|id| shelf.put(id as u64, "one", &segment).expect("memory takes it").0);
    (shelf, stored)
}

async fn hold(shelf: &Shelf, stored: &shelf::Stored, column: &str) -> Held {
    shelf.hold(stored, |name, _| name == column, &mut Turn::without_length()).await.expect("memory gives it")
}

async fn waits(query: Pin<&mut impl Future>) -> bool {
    timeout(Duration::from_secs(1), query).await.is_err()
}

#[tokio::test(start_paused = true)]
async fn large_columns_wait_for_room_and_small_ones_do_not() {
    let (shelf, [one, two, three]) = shelf(300_000);
    // Until it is in the cache, a column of one piece may be large for all that is known.
    drop(hold(&shelf, &three, RUN_ID).await);
    let began = Instant::now();
    let (first, _second) = (hold(&shelf, &one, WORKFLOW_ID).await, hold(&shelf, &two, WORKFLOW_ID).await);
    let mut third = pin!(hold(&shelf, &three, WORKFLOW_ID));
    assert!(waits(third.as_mut()).await);
    hold(&shelf, &three, RUN_ID).await;
    drop(first);
    third.await;
    assert_eq!(began.elapsed().as_secs(), 1);
}

#[tokio::test(start_paused = true)]
async fn one_that_does_not_end_keeps_its_room_for_ten_seconds() {
    let ((shelf, [one]), began) = (shelf(0), Instant::now());
    let _both = (hold(&shelf, &one, WORKFLOW_ID).await, hold(&shelf, &one, WORKFLOW_ID).await);
    assert_eq!(began.elapsed().as_secs(), 10);
}

#[test]
fn others_run_between_the_pieces_of_a_column() {
    let (shelf, [one]) = shelf(1 << 20);
    let pauses = || with_pauses(async |turn| shelf.hold(&one, |name, _| name == WORKFLOW_ID, turn).await.map(drop)).1;
    assert_eq!([pauses(), pauses()], [100, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_column_is_read_once_for_all_who_want_it_even_if_the_first_gives_up() {
    let (shelf, [one]) = shelf(1 << 20);
    let mut first = Box::pin(hold(&shelf, &one, WORKFLOW_ID));
    assert!(first.as_mut().now_or_never().is_none());
    let mut others = pin!(async { tokio::join!(hold(&shelf, &one, WORKFLOW_ID), hold(&shelf, &one, WORKFLOW_ID)) });
    assert!(waits(others.as_mut()).await);
    drop(first);
    let places = <[Held; 2]>::from(others.await).map(|held| (held.segment.texts[WORKFLOW_ID].entry(1).as_ptr(), held));
    assert_eq!(places[0].0, places[1].0);
}

#[tokio::test(start_paused = true)]
async fn a_crowd_is_served_four_at_a_time() {
    let small = Small::new();
    small.write(0, true);
    let (service, mut crowd) = (Service::new(Arc::clone(&small.rows) as _, small.index.clone(), None), JoinSet::new());
    for _ in 0..20 {
        // Each decodes the row for itself.
        let (namespace_id, query) = ("one".to_owned(), "WorkflowId = 'w'".to_owned());
        let ask = Some(Ask::Count(CountExecutions {}));
        let (request, service) =
            (VisibilityRequest { namespace_id, query, ask, ..Default::default() }, service.clone());
        crowd.spawn(async move { service.call(request, Instant::now() + Duration::from_secs(600)).await.is_ok() });
    }
    let mut most = 0;
    for _ in 0..20 {
        let before = small.decoded();
        yield_now().await;
        most = most.max(small.decoded() - before);
    }
    assert_eq!(most, 4);
    assert_eq!((crowd.join_all().await, small.decoded()), (vec![true; 20], 20));
}

/// On a busy node each pause takes milliseconds.
#[tokio::test(start_paused = true)]
async fn a_query_that_takes_no_time_pauses_once_however_many_pieces_it_reads() {
    let aged = Aged::new();
    assert!(view(&aged.index).await.pieces() > 2);
    let service = Service::new(Arc::clone(&aged.rows) as _, aged.index.clone(), None);
    let list = ListExecutions { page_size: 100, ..Default::default() };
    for ask in [Ask::Count(CountExecutions {}), Ask::List(list)] {
        let (namespace_id, query) = ("one".to_owned(), "RunId != 'x'".to_owned());
        let request = VisibilityRequest { namespace_id, query, ask: Some(ask), ..Default::default() };
        let mut answer = service.call(request, Instant::now() + Duration::from_secs(1));
        assert!(answer.as_mut().now_or_never().is_none());
        assert!(answer.now_or_never().is_some_and(|answer| answer.is_ok()));
    }
}
