//! The wake-ups of one lane that are near.
//!
//! Every row that fires up to `horizon` is in memory. Before the horizon comes near, a pass
//! over the rows moves it on; when there are too many, it is pulled back instead. Rows
//! written by batches that are not applied yet are remembered until a pass can see them.
//! A pass reads only the cells in which something may come near.

use std::collections::{BTreeSet, VecDeque};
use std::mem;
use std::time::Duration;

use base::{Cell, CellRange, Planted, Timestamp};
use storage::{Ahead, Kv, Scan};

use super::TimerError;
use super::quiet::Quiet;
use crate::run::RunKey;
use crate::table::scan::{CellScan, cells_ahead};
use crate::table::timer::{self, Lane, WakeUp};

struct Pass {
    scan: CellScan,
    target: Timestamp,
}

pub(super) struct Window {
    lane: Lane,
    cells: CellRange,
    length: Duration,
    entries_max: usize,
    near: BTreeSet<(Timestamp, RunKey)>,
    horizon: Timestamp,
    pass: Option<Pass>,
    /// Rows that are not `near`, and that the store may not have until this proposal is applied.
    unapplied: VecDeque<(u64, Timestamp, RunKey)>,
    quiet: Quiet,
    /// The last proposal that wrote a row.
    armed_seq: u64,
    applied_seq: u64,
}

impl Window {
    /// Knows nothing yet: the first pass starts at the first [`Window::scan_slice`].
    pub(super) fn new(lane: Lane, cells: CellRange, length: Duration, entries_max: usize) -> Self {
        Self {
            lane,
            cells,
            length,
            entries_max,
            near: BTreeSet::new(),
            horizon: Timestamp::ZERO,
            pass: None,
            unapplied: VecDeque::new(),
            quiet: Quiet::new(cells),
            armed_seq: 0,
            applied_seq: 0,
        }
    }

    /// A row was written by proposal `seq`.
    pub(super) fn arm(&mut self, at: Timestamp, run: &RunKey, seq: u64) {
        self.armed_seq = seq;
        if at <= self.reach() {
            self.insert(at, run.clone());
        } else {
            self.leave(at, run.clone());
        }
    }

    pub(super) fn disarm(&mut self, at: Timestamp, run: &RunKey) {
        self.near.remove(&(at, run.clone()));
    }

    pub(super) fn applied(&mut self, applied_seq: u64) {
        self.applied_seq = applied_seq;
        while self.unapplied.front().is_some_and(|(seq, ..)| *seq <= applied_seq) {
            self.unapplied.pop_front();
        }
    }

    /// Reads a slice of rows, if the horizon has to move. Says whether there is more.
    pub(super) fn scan_slice(&mut self, kv: &dyn Kv, now: Timestamp) -> Result<bool, TimerError> {
        if Planted::ForgetTimers.is_on() {
            self.horizon = now + self.length;
            return Ok(false);
        }
        if self.pass.is_none() {
            if now + self.length / 2 < self.horizon || self.near.len() > self.entries_max / 2 {
                return Ok(false);
            }
            self.start_pass(now + self.length);
        }
        let Some(pass) = &mut self.pass else { return Ok(false) };
        let (lane, target) = (self.lane, pass.target);
        let end = target + Duration::from_nanos(1);
        let rows = pass.scan.slice_of_some::<TimerError>(kv, |cell| {
            for later in cells_ahead(cell, self.cells).filter(|later| self.quiet.until(*later) <= target) {
                kv.read_ahead(Ahead::From(&timer::bound(later, lane.at(self.quiet.until(later)))));
            }
            // Not from the cell's beginning: all that has fired since the last merge of files lies there, deleted.
            let from = self.quiet.until(cell);
            if from > target {
                return Ok(None);
            }
            let first = first_from(kv, cell, lane.at(from))?;
            self.quiet.learn(cell, first, self.applied_seq);
            Ok(Some((timer::bound(cell, lane.at(first.min(end))), timer::bound(cell, lane.at(end)))))
        })?;
        let is_done = pass.scan.is_done();
        for (key, _) in rows {
            let (at, run) = timer::decode(lane, &key).ok_or(TimerError::Key)?;
            if at <= self.reach() {
                self.insert(at, run);
            }
        }
        if is_done && let Some(pass) = self.pass.take() {
            self.horizon = pass.target;
        }
        Ok(!is_done)
    }

    /// The first wake-up that is due.
    pub(super) fn pop_due(&mut self, now: Timestamp) -> Option<(Timestamp, RunKey)> {
        self.near.first().filter(|(at, _)| *at <= now)?;
        let (at, run) = self.near.pop_first()?;
        // If it has no effect its row stays, for the next pass.
        self.quiet.note(run.workflow.cell, at, self.armed_seq);
        Some((at, run))
    }

    /// When the wake-up is due that has so many before it; never, if it is not near.
    pub(super) fn due_at(&self, before: usize) -> Timestamp {
        self.near.iter().nth(before).map_or(Timestamp::MAX, |(at, _)| *at)
    }

    /// Whose wake-up has so many before it, if that is near.
    pub(super) fn run_at(&self, before: usize) -> Option<&RunKey> {
        self.near.iter().nth(before).map(|(_, run)| run)
    }

    /// Never, while there is no room for what it would find.
    pub(super) fn next_pass(&self) -> Timestamp {
        if self.near.len() > self.entries_max / 2 { Timestamp::MAX } else { self.horizon - self.length / 2 }
    }

    fn start_pass(&mut self, target: Timestamp) {
        let scan = match self.lane {
            Lane::Timer => CellScan::new(self.cells),
            Lane::Retention => CellScan::unhurried(self.cells),
        };
        self.pass = Some(Pass { scan, target });
        let near: VecDeque<_>;
        (near, self.unapplied) = mem::take(&mut self.unapplied).into_iter().partition(|(_, at, _)| *at <= target);
        for (_, at, run) in near {
            self.insert(at, run);
        }
    }

    /// Up to where rows are kept in memory.
    fn reach(&self) -> Timestamp {
        self.pass.as_ref().map_or(self.horizon, |pass| pass.target)
    }

    fn insert(&mut self, at: Timestamp, run: RunKey) {
        self.near.insert((at, run));
        if self.near.len() <= self.entries_max {
            return;
        }
        // The furthest goes; its row brings it back once there is room.
        if let Some((at, run)) = self.near.pop_last() {
            self.leave(at, run);
            let limit = at - Duration::from_nanos(1);
            self.horizon = self.horizon.min(limit);
            if let Some(pass) = &mut self.pass {
                pass.target = pass.target.min(limit);
            }
        }
    }

    /// The row is left to a later pass, which may begin before the store has it.
    fn leave(&mut self, at: Timestamp, run: RunKey) {
        self.quiet.note(run.workflow.cell, at, self.armed_seq);
        if self.armed_seq > self.applied_seq {
            self.unapplied.push_back((self.armed_seq, at, run));
        }
    }
}

/// When the first row of the cell fires that is not before the given one.
fn first_from(kv: &dyn Kv, cell: Cell, WakeUp { lane, at }: WakeUp) -> Result<Timestamp, TimerError> {
    let [start, end] = [at, Timestamp::MAX].map(|at| timer::bound(cell, lane.at(at)));
    let rows = kv.scan(&Scan::range(start, end, 1))?;
    let Some((key, _)) = rows.first() else { return Ok(Timestamp::MAX) };
    timer::decode(lane, key).map(|(at, _)| at).ok_or(TimerError::Key)
}

#[cfg(test)]
mod tests {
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
        let mut batch = Batch::default();
        for (at, run) in rows {
            batch.put(timer::key(LANE.at(at), &run), Bytes::new());
        }
        kv.write(batch).unwrap();
    }

    /// Runs the clock to `until` and returns what fired, removing its rows.
    fn run_to(timers: &mut Window, kv: &dyn Kv, from: u64, until: u64) -> Vec<(u64, RunKey)> {
        let mut fired = Vec::new();
        for second in from..=until {
            let now = seconds(second);
            loop {
                let more = timers.scan_slice(kv, now).unwrap();
                while let Some((at, run)) = timers.pop_due(now) {
                    assert!(at <= now);
                    let mut batch = Batch::default();
                    batch.delete(timer::key(LANE.at(at), &run));
                    kv.write(batch).unwrap();
                    fired.push((second, run));
                }
                if !more {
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
    fn a_pass_does_not_go_through_the_rows_that_have_fired() {
        const PER_SECOND: u64 = 4;
        let run = WorkflowKey::new("ns", &"w".repeat(900)).run("run");
        let disk = MemoryDisk::new();
        let config = LsmConfig { cache_bytes: 0, has_thread: false, ..LsmConfig::default() };
        let kv = LsmKv::open(std::sync::Arc::new(disk.clone()), config).unwrap();
        store(
            &kv,
            (0..1500 * PER_SECOND).map(|number| (Timestamp::from_millis(number * 1000 / PER_SECOND), run.clone())),
        );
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
    fn what_is_applied_is_forgotten_during_a_pass_too() {
        let kv = MemoryKv::new();
        let mut timers = Window::new(LANE, ALL, Duration::from_secs(60), 50);
        assert!(timers.scan_slice(&kv, seconds(0)).unwrap());
        timers.arm(seconds(100), &run(1), 7);
        timers.applied(7);
        assert!(timers.unapplied.is_empty(), "under a flood one pass follows the other");
    }

    #[test]
    fn a_row_that_a_pass_came_too_early_for_is_found_by_a_later_one() {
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
        assert_eq!(run_to(&mut timers, &kv, 6, 100), [(30, run(1))]);
    }

    #[test]
    fn rows_of_the_past_fire_at_once_after_a_start() {
        let kv = MemoryKv::new();
        store(&kv, (1..40).map(|number| (seconds(number), run(number))));
        let mut timers = Window::new(LANE, ALL, Duration::from_secs(60), 1000);
        assert_eq!(run_to(&mut timers, &kv, 1000, 1000).len(), 39);
    }
}
