//! Segments that keep in the store where their runs are.

use std::sync::atomic::AtomicBool;

use storage::{Ahead, KvError, KvSnapshot};

use super::*;
use crate::index::upkeep::ROUND_LOOKS;
use crate::turn::with_pauses;

/// Three segments of four runs; those of each have a minute of their own.
fn filled() -> Small {
    let small = Small::new();
    runs().for_each(|number| small.put(number, true));
    small
}

fn runs() -> impl Iterator<Item = usize> {
    (0..3).flat_map(|segment| (0..4).map(move |row| run(segment, row)))
}

fn run(segment: usize, row: usize) -> usize {
    100_000_000 + 10 * segment + row
}

fn remove(small: &Small, numbers: &[usize]) {
    let mut batch = Batch::default();
    for run_id in numbers.iter().map(usize::to_string) {
        batch.delete(small.rows.key(&Run { namespace_id: "one".to_owned(), workflow_id: "w".to_owned(), run_id }));
    }
    IndexedKv::new(Arc::clone(&small.rows.kv) as _, small.index.clone()).write(batch).expect("memory takes it");
}

fn resting(small: &Small) -> Vec<bool> {
    small.index.locked().spaces.parts().map(|part| part.is_resting()).collect()
}

fn pass(small: &Small, rounds: u32) {
    (0..rounds * ROUND_LOOKS).for_each(|_| small.catch_up());
}

fn restarted(small: &Small) -> Small {
    let rows = Arc::clone(&small.rows);
    let index = Index::new(Arc::clone(&rows.kv) as _, Arc::clone(&rows) as _, 4, 0).expect("memory gives it");
    let small = Small { rows, index };
    small.catch_up();
    small
}

#[tokio::test]
async fn a_segment_rests_until_a_run_of_its_time_changes_and_later_each_time() {
    let small = filled();
    pass(&small, 1);
    remove(&small, &[run(1, 9)]);
    pass(&small, 1);
    assert_eq!((resting(&small), small.count().await), (vec![true, false, true], 12));
    for rounds in [2, 4, 8] {
        remove(&small, &[run(0, 0)]);
        assert_eq!(small.count().await, 11);
        pass(&small, rounds);
        assert_eq!(resting(&small), [false, true, true]);
        pass(&small, 1);
        assert_eq!(resting(&small), [true; 3]);
    }
}

#[tokio::test]
async fn a_start_wakes_only_those_whose_runs_have_changed() {
    let small = filled();
    remove(&small, &[run(1, 0)]);
    let small = restarted(&small);
    assert_eq!((small.count().await, resting(&small)), (11, vec![true, false, true]));
}

#[tokio::test]
async fn the_removal_of_what_is_in_the_head_wakes_none() {
    let small = filled();
    small.put(run(1, 0), true);
    pass(&small, 2);
    remove(&small, &[run(1, 0)]);
    assert_eq!((small.count().await, resting(&small)), (11, vec![true; 3]));
    assert_eq!(restarted(&small).count().await, 11);
}

#[tokio::test]
async fn those_of_an_older_version_do_not_tell_their_time_and_are_woken_until_the_run_is_found() {
    let small = filled();
    change_segments(&small.rows.kv, |record| record.run_ids = None);
    remove(&small, &[run(2, 0)]);
    let small = restarted(&small);
    assert_eq!((small.count().await, resting(&small)), (11, vec![false; 3]));
}

#[test]
fn others_run_between_two_that_a_query_wakes() {
    let small = restarted(&filled());
    remove(&small, &[run(0, 0), run(2, 0), run(0, 1)]);
    let (view, pauses) = with_pauses(async |turn| small.index.view("one", turn).await.expect("memory gives it"));
    assert_eq!(
        (view.expect("it is complete").parts.iter().map(|part| part.rows_alive()).sum::<usize>(), pauses),
        (9, 2)
    );
}

#[tokio::test]
async fn changes_that_wait_for_a_segment_outlast_a_crash() {
    let small = restarted(&filled());
    remove(&small, &[run(0, 0), run(1, 0)]);
    let Err(Resting(first)) = small.index.try_settled().map(drop) else { panic!("it rests") };
    small.index.wake(&first).expect("memory gives it");
    assert!(small.index.try_settled().is_err());
    // As the end of a merge does it.
    let mut batch = Batch::default();
    small.index.locked().write_down(&mut batch);
    small.rows.kv.write(batch).expect("memory takes it");
    assert_eq!(restarted(&small).count().await, 10);
}

#[tokio::test]
async fn the_index_is_made_anew_if_a_segment_cannot_be_woken() {
    let small = restarted(&filled());
    let mut batch = Batch::default();
    batch.delete_range(vec![0xF2, 4], vec![0xF2, 5]);
    small.rows.kv.write(batch).expect("memory takes it");
    remove(&small, &[run(0, 0)]);
    assert_eq!(small.count().await, 11);
    assert!(small.index.progress().is_some());
    small.catch_up();
    assert_eq!((small.index.progress(), small.count().await), (None, 11));
}

/// While it is set, the machine has no file handle for a read.
struct Short(Arc<MemoryKv>, AtomicBool);

impl Kv for Short {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, KvError> {
        if self.1.load(Ordering::Relaxed) { Err(KvError::Busy("too many open files".into())) } else { self.0.get(key) }
    }

    fn scan(&self, scan: &Scan) -> Result<Pairs, KvError> {
        self.0.scan(scan)
    }

    fn read_ahead(&self, _: Ahead<'_>) {}

    fn make_room(&self) -> Result<bool, KvError> {
        self.0.make_room()
    }

    fn is_short_of_room(&self) -> bool {
        self.0.is_short_of_room()
    }

    fn write(&self, batch: Batch) -> Result<(), KvError> {
        self.0.write(batch)
    }

    fn snapshot(&self) -> Result<Arc<dyn KvSnapshot>, KvError> {
        self.0.snapshot()
    }

    fn checkpoint_with(&self, urgency: storage::Urgency) -> Result<(), KvError> {
        self.0.checkpoint_with(urgency)
    }
}

#[tokio::test]
async fn a_shortage_costs_the_index_only_if_the_inbox_runs_over_meanwhile() {
    for (more, is_kept) in [(0, true), (INBOX_MAX + 1, false)] {
        let rows = filled().rows;
        let kv = Arc::new(Short(Arc::clone(&rows.kv), AtomicBool::new(false)));
        let index = Index::new(Arc::clone(&kv) as _, Arc::clone(&rows) as _, 4, 0).expect("memory gives it");
        let small = Small { rows, index };
        small.catch_up();
        kv.1.store(true, Ordering::Relaxed);
        remove(&small, &[run(0, 0)]);
        assert!(small.index.step(&mut Vec::new()).is_err() && small.index.view("one", &mut Turn::new()).await.is_err());
        remove(&small, &vec![run(1, 9); more]);
        assert_eq!(small.index.progress().is_none(), is_kept);
        kv.1.store(false, Ordering::Relaxed);
        small.catch_up();
        assert_eq!((small.index.progress(), small.count().await), (None, 11));
    }
}
