//! One window over a store, by a clock that jumps from second to second.

use std::sync::Arc;

use base::{Entropy, SeededEntropy};
use bytes::Bytes;
use storage::{Batch, LsmConfig, LsmKv, MemoryDisk, MemoryKv};

use super::*;
use crate::run::WorkflowKey;

const LANE: Lane = Lane::Timer;
const ALL: CellRange = CellRange { start: 0, end: base::CELLS };

fn seconds(seconds: u64) -> Timestamp {
    Timestamp::from_millis(seconds * 1000)
}

fn run(number: u64) -> RunKey {
    WorkflowKey::new("ns", &number.to_string()).run("run")
}

fn store(kv: &dyn Kv, rows: impl Iterator<Item = (Timestamp, RunKey)>) {
    store_in(LANE, kv, rows);
}

fn store_in(lane: Lane, kv: &dyn Kv, rows: impl Iterator<Item = (Timestamp, RunKey)>) {
    let mut batch = Batch::default();
    for (at, run) in rows {
        batch.put(timer::key(lane.at(at), &run), Bytes::new());
    }
    kv.write(batch).unwrap();
}

/// Runs the clock to `until` and returns what fired, removing its rows.
fn run_to(timers: &mut Window, kv: &dyn Kv, from: u64, until: u64) -> Vec<(u64, RunKey)> {
    let mut fired = Vec::new();
    for second in from..=until {
        let now = seconds(second);
        loop {
            timers.scan_slice(kv, now).unwrap();
            while let Some((at, run)) = timers.pop_due(now) {
                assert!(at <= now);
                let mut batch = Batch::default();
                batch.delete(timer::key(timers.lane.at(at), &run));
                kv.write(batch).unwrap();
                fired.push((second, run));
            }
            if timers.next_slice() > now {
                break;
            }
        }
    }
    fired
}

#[test]
fn rows_fire_in_their_second_however_many_and_however_far() {
    let kv = MemoryKv::new();
    store(&kv, (0..500).map(|number| (seconds(number), run(number))));
    let mut timers = Window::new(LANE, ALL, Duration::from_secs(60), 50);
    let fired = run_to(&mut timers, &kv, 0, 500);
    assert_eq!(fired, (0..500).map(|number| (number, run(number))).collect::<Vec<_>>());
}

/// Until files are merged, which may take as long as the retention, a deleted row costs as much as one that is there.
#[test]
fn a_read_does_not_go_through_the_rows_that_have_fired() {
    const PER_SECOND: u64 = 4;
    let run = WorkflowKey::new("ns", &"w".repeat(900)).run("run");
    let disk = MemoryDisk::new();
    let config = LsmConfig { cache_bytes: 0, has_thread: false, ..LsmConfig::default() };
    let kv = LsmKv::open(Arc::new(disk.clone()), config).unwrap();
    store(&kv, (0..1500 * PER_SECOND).map(|number| (Timestamp::from_millis(number * 1000 / PER_SECOND), run.clone())));
    kv.checkpoint().unwrap();
    let cell = run.workflow.cell.index();
    let mut timers = Window::new(LANE, CellRange { start: cell, end: cell + 1 }, Duration::from_secs(60), 10_000);
    run_to(&mut timers, &kv, 0, 0);
    let [early, _, _, late] = [0, 300, 600, 900].map(|from| {
        let before = disk.reads();
        assert_eq!(run_to(&mut timers, &kv, from + 1, from + 300).len() as u64, 300 * PER_SECOND);
        disk.reads() - before
    });
    assert!(late <= early + early / 10, "{late} blocks, and {early} at first");
}

#[test]
fn a_far_row_that_is_not_applied_yet_is_not_lost() {
    let kv = MemoryKv::new();
    let mut timers = Window::new(LANE, ALL, Duration::from_secs(60), 50);
    assert_eq!(run_to(&mut timers, &kv, 0, 10), []);
    timers.arm(seconds(100), &run(1), 7);
    timers.applied(6);
    // The row never shows up in the store: only memory can know of it.
    assert_eq!(run_to(&mut timers, &kv, 11, 100), [(100, run(1))]);
}

#[test]
fn rows_without_room_that_are_not_applied_yet_fire_in_time_and_once() {
    // Within the window, and beyond it.
    for first in [5, 100] {
        let kv = MemoryKv::new();
        let mut timers = Window::new(LANE, ALL, Duration::from_secs(60), 2);
        assert_eq!(run_to(&mut timers, &kv, 0, 0), []);
        let rows: Vec<_> = (0..5).map(|number| (first + 2 * number, run(number))).collect();
        for (at, run) in &rows {
            timers.arm(seconds(*at), run, 7);
        }
        assert_eq!(run_to(&mut timers, &kv, 1, 200), rows);
    }
}

#[test]
fn what_is_applied_is_forgotten_while_cells_are_read_too() {
    let kv = MemoryKv::new();
    let mut timers = Window::new(LANE, ALL, Duration::from_secs(60), 50);
    assert!(timers.scan_slice(&kv, seconds(0)).unwrap());
    timers.arm(seconds(100), &run(1), 7);
    timers.applied(7);
    assert!(timers.unapplied.is_empty(), "under a flood one read follows the other");
}

#[test]
fn a_row_that_a_read_came_too_early_for_is_found_by_a_later_one() {
    // Beyond the window, and within it without room.
    for (at, entries_max) in [(200, 50), (55, 2)] {
        let kv = MemoryKv::new();
        // So that the cell is not passed over as unused.
        store(&kv, [(seconds(9000), run(1))].into_iter());
        let mut timers = Window::new(LANE, ALL, Duration::from_secs(60), entries_max);
        assert_eq!(run_to(&mut timers, &kv, 0, 0), []);
        for at in [5, 6, at] {
            timers.arm(seconds(at), &run(1), 7);
        }
        assert_eq!(run_to(&mut timers, &kv, 1, 40), [(5, run(1)), (6, run(1))]);
        store(&kv, [(seconds(at), run(1))].into_iter());
        timers.applied(7);
        assert_eq!(run_to(&mut timers, &kv, 41, 300), [(at, run(1))]);
    }
}

#[test]
fn a_row_that_stays_when_it_is_due_comes_again() {
    let kv = MemoryKv::new();
    store(&kv, [(seconds(9000), run(1))].into_iter());
    let mut timers = Window::new(LANE, ALL, Duration::from_secs(60), 50);
    assert_eq!(run_to(&mut timers, &kv, 0, 0), []);
    timers.arm(seconds(5), &run(1), 1);
    store(&kv, [(seconds(5), run(1))].into_iter());
    timers.applied(1);
    assert!(timers.pop_due(seconds(5)).is_some());
    timers.retry(seconds(5), &run(1));
    assert_eq!(run_to(&mut timers, &kv, 6, 100), [(30, run(1))]);
}

#[test]
fn rows_of_the_past_fire_at_once_after_a_start() {
    let kv = MemoryKv::new();
    store(&kv, (1..40).map(|number| (seconds(number), run(number))));
    let mut timers = Window::new(LANE, ALL, Duration::from_secs(60), 1000);
    assert_eq!(run_to(&mut timers, &kv, 1000, 1000).len(), 39);
}

/// With so many files, of which each has distant rows in all of these cells. No block is cached.
fn aged(disk: &MemoryDisk, files: u64) -> LsmKv {
    let config = LsmConfig { cache_bytes: 0, has_thread: false, prefixes: crate::PREFIXES, ..LsmConfig::default() };
    let kv = LsmKv::open(Arc::new(disk.clone()), config).unwrap();
    for file in 0..files {
        store(&kv, (0..FEW.end.into()).map(|number| (seconds(100_000 + file), run_of_few(number))));
        kv.checkpoint().unwrap();
    }
    kv
}

const FEW: CellRange = CellRange { start: 0, end: 8 };

fn run_of_few(number: u64) -> RunKey {
    let cell = Cell::new((number % u64::from(FEW.end)) as u16).unwrap();
    WorkflowKey { cell, ..WorkflowKey::new("ns", &number.to_string()) }.run("run")
}

#[test]
fn files_are_read_once_for_many_rows_whether_those_come_slowly_or_are_all_overdue() {
    const ROWS: u64 = 4096;
    const FILES: u64 = 6;
    // One for each cell in each half of the window; and eight times as many as there is room for.
    for from in [0, 4 * ROWS] {
        let disk = MemoryDisk::new();
        let kv = aged(&disk, FILES - 1);
        store(&kv, (0..ROWS).map(|number| (seconds(4 * number), run_of_few(number))));
        kv.checkpoint().unwrap();
        let (mut timers, before) = (Window::new(LANE, FEW, Duration::from_secs(60), 512), disk.reads());
        let fired = run_to(&mut timers, &kv, from, 4 * ROWS);
        assert!((0..ROWS).map(|number| (from.max(4 * number), run_of_few(number))).eq(fired));
        let reads = disk.reads() - before;
        assert!(reads <= ROWS * (FILES + 1) / 32, "{reads} blocks for {ROWS} rows");
    }
}

#[test]
fn the_device_is_asked_for_a_cell_before_it_is_read() {
    let disk = MemoryDisk::new();
    let kv = aged(&disk, 0);
    store(&kv, (0..4096).map(|number| (seconds(number), run_of_few(number))));
    kv.checkpoint().unwrap();
    let before = [disk.reads(), disk.unannounced_reads()];
    run_to(&mut Window::new(LANE, FEW, Duration::from_secs(60), 512), &kv, 0, 4096);
    let (reads, unannounced) = (disk.reads() - before[0], disk.unannounced_reads() - before[1]);
    // Not for the second block, where the rows of a read lie in two.
    assert!(reads > 100 && unannounced <= reads / 3, "{unannounced} of {reads}");
}

#[test]
fn distant_rows_stay_in_the_store_unless_they_follow_near_ones_and_have_few_bytes() {
    let (kv, long) =
        (MemoryKv::new(), WorkflowKey { workflow_id: "w".repeat(1000).into(), ..run_of_few(2).workflow.clone() });
    let cells = [(run_of_few(0), 60), (run_of_few(1), 61), (long.run("run"), 60)];
    store(&kv, cells.iter().flat_map(|(run, first)| (*first..200).map(|at| (seconds(at), run.clone()))));
    let mut timers = Window::new(LANE, FEW, Duration::from_secs(60), 100);
    assert_eq!(run_to(&mut timers, &kv, 0, 0), []);
    assert_eq!((timers.near.len(), timers.next_slice()), (2, seconds(30)));
    assert_eq!(cells.map(|(run, _)| timers.edges.of(run.workflow.cell).rows.len()), [32, 0, 4]);
}

#[test]
fn a_row_that_is_deleted_while_it_waits_at_its_edge_does_not_fire() {
    let (kv, mut batch) = (MemoryKv::new(), Batch::default());
    let rows = [(1, 0), (100, 0), (110, 0), (110, 8), (120, 0)].map(|(at, number)| (at, run_of_few(number)));
    store(&kv, rows.iter().map(|(at, run)| (seconds(*at), run.clone())));
    let mut timers = Window::new(LANE, FEW, Duration::from_secs(60), 100);
    assert_eq!(run_to(&mut timers, &kv, 0, 1), rows[..1]);
    for (at, run) in [&rows[1], &rows[3], &rows[4]] {
        batch.delete(timer::key(LANE.at(seconds(*at)), run));
        timers.disarm(seconds(*at), run);
    }
    kv.write(batch).unwrap();
    assert_eq!(run_to(&mut timers, &kv, 2, 200), rows[2..3]);
}

#[test]
fn a_new_row_is_not_lost_behind_one_of_the_same_time_that_waits_at_the_edge() {
    let kv = MemoryKv::new();
    store(&kv, [(1, 0), (90, 0), (100, 8)].into_iter().map(|(at, number)| (seconds(at), run_of_few(number))));
    let mut timers = Window::new(LANE, FEW, Duration::from_secs(60), 100);
    assert_eq!(run_to(&mut timers, &kv, 0, 1).len(), 1);
    timers.arm(seconds(100), &run_of_few(0), 0);
    store(&kv, [(seconds(100), run_of_few(0))].into_iter());
    assert_eq!(
        run_to(&mut timers, &kv, 2, 200),
        [(90, 0), (100, 0), (100, 8)].map(|(at, number)| (at, run_of_few(number)))
    );
}

#[test]
fn overdue_removals_go_some_of_a_cell_at_a_time_and_are_named_before() {
    const ROWS: u64 = 2048;
    let (kv, now) = (MemoryKv::new(), seconds(ROWS));
    store_in(Lane::Retention, &kv, (0..ROWS).map(|number| (seconds(number), run_of_few(number))));
    let mut timers = Window::new(Lane::Retention, FEW, Duration::from_secs(60), 10_000);
    let (mut fired, mut named) = (Vec::new(), Vec::new());
    for _ in 0..ROWS / 64 {
        timers.scan_slice(&kv, now).unwrap();
        assert!(timers.run_at(OVERDUE_MAX + ROWS_PER_READ).is_none());
        for _ in 0..64 {
            fired.extend(timers.pop_due(now));
            named.extend(timers.run_at(63).cloned());
        }
    }
    assert!(fired[64..].iter().map(|(_, run)| run).eq(&named));
    for (number, same) in (0..).zip(fired.chunks(ROWS_PER_READ)) {
        let first = number / 8 * 256 + number % 8;
        assert!((first..).step_by(8).take(32).map(|number| (seconds(number), run_of_few(number))).eq(same.to_vec()));
    }
}

#[test]
fn removals_that_a_clock_has_taken_back_hold_up_no_others() {
    let kv = MemoryKv::new();
    let rows = [(500, run_of_few(0)), (100, run_of_few(1))];
    store_in(Lane::Retention, &kv, rows.iter().map(|(at, run)| (seconds(*at), run.clone())));
    let mut timers = Window::new(Lane::Retention, FEW, Duration::from_secs(60), 50);
    timers.scan_slice(&kv, seconds(1000)).unwrap();
    assert_eq!(timers.pop_due(seconds(100)), None);
    assert!(run_to(&mut timers, &kv, 100, 500).iter().eq(rows.iter().rev()));
}

/// Rows come and go by chance, many at the same times, and the store gets them late. Some have no effect at first.
#[test]
fn no_row_is_late_whatever_the_room() {
    for seed in 0..150 {
        let entropy = SeededEntropy::new(seed);
        let below = |end: u64| entropy.next_u64() % end;
        let (kv, entries_max) = (MemoryKv::new(), [1, 2, 5, 80, 1000][seed as usize % 5]);
        let lane = [Lane::Timer, Lane::Retention][seed as usize % 2];
        let mut runs = (0..).map(|number| run_of_few(8 * number + below(3) * below(4)));
        let mut rows: BTreeSet<_> = runs.by_ref().take(below(200) as usize).map(|run| (10 * below(20), run)).collect();
        store_in(lane, &kv, rows.iter().map(|(at, run)| (seconds(*at), run.clone())));
        let mut timers = Window::new(lane, FEW, Duration::from_secs(6), entries_max);
        let (mut log, mut failed) = (VecDeque::<(u64, Batch)>::new(), BTreeMap::new());
        for (second, seq) in (0..400).zip(1..) {
            let (now, mut batch) = (seconds(second), Batch::default());
            for run in runs.by_ref().take(if second < 150 { below(6) as usize } else { 0 }) {
                let at = second + [below(4), below(12), 20 * below(10)][below(3) as usize];
                batch.put(timer::key(lane.at(seconds(at)), &run), Bytes::new());
                timers.arm(seconds(at), &run, seq);
                rows.insert((at, run));
            }
            if let Some((at, run)) = rows.iter().nth(below(100) as usize).cloned() {
                batch.delete(timer::key(lane.at(seconds(at)), &run));
                timers.disarm(seconds(at), &run);
                rows.remove(&(at, run));
            }
            for slices in 0.. {
                assert!(slices < 2000 && timers.near.len() <= entries_max, "seed {seed}, second {second}");
                if timers.next_slice() <= now {
                    timers.scan_slice(&kv, now).unwrap();
                } else if timers.due_at(0) > now {
                    break;
                }
                for (at, run) in (0..=below(4)).map_while(|_| timers.pop_due(now)).collect::<Vec<_>>() {
                    let row = (at.as_nanos() / 1_000_000_000, run.clone());
                    if second < 300 && rows.contains(&row) && below(20) == 0 {
                        timers.retry(at, &run);
                        failed.insert(row, (seq, u64::MAX));
                    } else {
                        batch.delete(timer::key(lane.at(at), &run));
                        rows.remove(&row);
                    }
                }
            }
            let is_late = |row: &&(u64, RunKey)| failed.get(*row).map_or(row.0, |(_, again)| *again) <= second;
            assert_eq!(rows.iter().find(is_late), None, "seed {seed}, second {second}");
            log.push_back((seq, batch));
            for (seq, batch) in log.drain(..(below(3) as usize).min(log.len())) {
                kv.write(batch).unwrap();
                timers.applied(seq);
                failed.values_mut().filter(|(tried, _)| *tried == seq).for_each(|(_, again)| *again = second + 3);
            }
        }
        assert!(rows.is_empty());
    }
}
