//! Wake-ups: the near rows of each [`Lane`], and the soft deadlines of cached runs.

mod edges;
mod window;

use std::collections::BTreeSet;
use std::time::Duration;

use base::{CellRange, Reached, Timestamp};
use storage::{Kv, KvError};

use self::window::Window;
use crate::run::RunKey;
use crate::table::timer::{Lane, WakeUp};

/// Removals get a commit of their own when so many are due, or when there was none for so long.
const REMOVALS_WORTH_A_COMMIT: usize = 16;
const REMOVAL_PATIENCE: Duration = Duration::from_millis(500);
/// The same for wake-ups that have come too early.
const EARLY_WORTH_A_COMMIT: usize = 64;
const EARLY_PATIENCE: Duration = Duration::from_secs(10);
/// The device is asked for the rows of a run so many wake-ups before its turn: a whole batch of removals.
const WAKE_UPS_AHEAD: usize = 64;

/// A wake-up whose time has come.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Due {
    pub(super) at: Timestamp,
    pub(super) run: RunKey,
    /// None: it is of state that only the leader has.
    pub(super) row: Option<WakeUp>,
    was_put_off: bool,
}

#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum TimerError {
    #[error(transparent)]
    Store(#[from] KvError),
    #[error("the key of a wake-up does not decode")]
    Key,
}

pub(super) struct Timers {
    timer: Window,
    retention: Window,
    soft: BTreeSet<(Timestamp, RunKey)>,
    last_removal: Timestamp,
    /// Early ones whose rows are still to be moved, and until when at most.
    put_off: Vec<Due>,
    put_off_until: Timestamp,
}

impl Timers {
    /// Knows nothing before the first [`Timers::scan_slice`]. `entries_max` is for each lane.
    pub(super) fn new(cells: CellRange, window: Duration, entries_max: usize) -> Self {
        let of = |lane| Window::new(lane, cells, window, entries_max);
        Self {
            timer: of(Lane::Timer),
            retention: of(Lane::Retention),
            soft: BTreeSet::new(),
            last_removal: Timestamp::ZERO,
            put_off: Vec::new(),
            put_off_until: Timestamp::MAX,
        }
    }

    /// A row was written by proposal `seq`.
    pub(super) fn arm(&mut self, wake_up: WakeUp, run: &RunKey, seq: u64) {
        self.window(wake_up.lane).arm(wake_up.at, run, seq);
    }

    pub(super) fn disarm(&mut self, wake_up: WakeUp, run: &RunKey) {
        self.window(wake_up.lane).disarm(wake_up.at, run);
    }

    /// It had no effect, and its row stays.
    pub(super) fn retry(&mut self, Due { run, row, .. }: &Due) {
        if let Some(row) = row {
            self.window(row.lane).retry(row.at, run);
        }
    }

    pub(super) fn arm_soft(&mut self, at: Timestamp, run: &RunKey) {
        self.soft.insert((at, run.clone()));
    }

    pub(super) fn disarm_soft(&mut self, at: Timestamp, run: &RunKey) {
        self.soft.remove(&(at, run.clone()));
    }

    /// The runs of which something is known to the leader alone.
    pub(super) fn soft_runs(&self) -> Vec<RunKey> {
        self.soft.iter().map(|(_, run)| run.clone()).collect()
    }

    pub(super) fn applied(&mut self, applied_seq: u64) {
        self.timer.applied(applied_seq);
        self.retention.applied(applied_seq);
    }

    /// Reads a slice of the rows that come near. Says whether there is more.
    pub(super) fn scan_slice(&mut self, lane: Lane, kv: &dyn Kv, now: Timestamp) -> Result<bool, TimerError> {
        self.window(lane).scan_slice(kv, now)
    }

    /// The first wake-up of the lane that is due. Soft ones are timers.
    pub(super) fn pop_due(&mut self, lane: Lane, now: Timestamp) -> Option<Due> {
        if lane == Lane::Timer && self.soft.first().is_some_and(|(at, _)| *at <= now) {
            return self.soft.pop_first().map(|(at, run)| Due { at, run, row: None, was_put_off: false });
        }
        let (at, run) = self.window(lane).pop_due(now)?;
        if lane == Lane::Retention {
            self.last_removal = now;
        }
        Some(Due { at, run, row: Some(lane.at(at)), was_put_off: false })
    }

    /// Keeps a wake-up that has come before the `deadline` of its run, and says so: only one with a row, and only once.
    pub(super) fn put_off(&mut self, due: &Due, now: Timestamp, deadline: Timestamp) -> bool {
        if due.row.is_none() || due.was_put_off || self.put_off.len() >= EARLY_WORTH_A_COMMIT {
            return false;
        }
        Reached::WakeUpPutOff.note();
        self.put_off.push(Due { was_put_off: true, ..due.clone() });
        self.put_off_until = self.put_off_until.min(deadline).min(now + EARLY_PATIENCE);
        true
    }

    /// One of those, if something `is_written` anyway or one cannot wait any longer.
    pub(super) fn pop_put_off(&mut self, now: Timestamp, is_written: bool) -> Option<Due> {
        let due = self.put_off.pop_if(|_| is_written || self.put_off_until <= now)?;
        if self.put_off.is_empty() {
            self.put_off_until = Timestamp::MAX;
        }
        Some(due)
    }

    /// Asked after each [`Timers::pop_due`], it names each run once, a while before its turn.
    pub(super) fn run_ahead(&self, lane: Lane) -> Option<&RunKey> {
        match lane {
            Lane::Timer => self.timer.run_at(WAKE_UPS_AHEAD),
            Lane::Retention => self.retention.run_at(WAKE_UPS_AHEAD),
        }
    }

    /// When there is something to do in the lane of retention.
    pub(super) fn next_sweep(&self) -> Timestamp {
        self.next_removal().min(self.retention.next_slice())
    }

    /// When a timer is due, or more of their rows are to be read.
    pub(super) fn next_timer(&self) -> Timestamp {
        let soft = self.soft.first().map_or(Timestamp::MAX, |(at, _)| *at);
        soft.min(self.put_off_until).min(self.timer.due_at(0)).min(self.timer.next_slice())
    }

    /// When removals are worth a commit. The first after a pause is at its time: a client may have asked for it.
    pub(super) fn next_removal(&self) -> Timestamp {
        let first = self.retention.due_at(0);
        if first == Timestamp::MAX {
            return first;
        }
        // The clock may have been set back since the last.
        let patient = first.max(self.last_removal.min(first) + REMOVAL_PATIENCE);
        patient.min(self.retention.due_at(REMOVALS_WORTH_A_COMMIT - 1))
    }

    fn window(&mut self, lane: Lane) -> &mut Window {
        match lane {
            Lane::Timer => &mut self.timer,
            Lane::Retention => &mut self.retention,
        }
    }
}
