//! When a run is woken, and what is done then.

use std::collections::BTreeSet;

use base::Timestamp;
use bytes::Bytes;
use cluster::Feature;
use execution::workflow::{Command, State};
use execution::{batch, schedule};
use storage::Ahead;

use super::count;
use super::leader::{Fault, Leader, Stop};
use super::timers::Due;
use crate::run::{Kind, RunKey};
use crate::table::timer::{self, Lane, WakeUp};
use crate::table::{current, event, pending, state};

/// What is known of the wake-ups of a cached run.
#[derive(Clone, Copy, Default)]
pub(super) struct WakeUps {
    /// The row that was written by this term.
    pub(super) armed: Option<WakeUp>,
    /// Until there is one: where that from before the run was read is, unless its deadline was put off since.
    presumed: Option<WakeUp>,
    /// One has come since the run was read, and may have been the only one.
    has_fired: bool,
    pub(super) soft: Option<Timestamp>,
}

impl WakeUps {
    /// The store has a row for that time, or an earlier one.
    pub(super) fn of_read_run(wanted: Option<WakeUp>) -> Self {
        Self { presumed: wanted, ..Self::default() }
    }

    /// An early wake-up may stay, it only costs a look; once the run is closed that look is spared.
    fn serve(&self, wanted: WakeUp, is_closed: bool) -> bool {
        match self.armed {
            Some(armed) if is_closed => armed.at == wanted.at,
            Some(armed) => armed.at <= wanted.at,
            // To write it again would make a step wait for a commit that needs none.
            None => !is_closed && !self.has_fired && self.presumed == Some(wanted),
        }
    }

    fn note_fired(&mut self, due: &Due) {
        let Some(row) = due.row else {
            self.soft = self.soft.filter(|at| *at != due.at);
            return;
        };
        [self.armed, self.presumed] = [self.armed, self.presumed].map(|known| known.filter(|known| *known != row));
        self.has_fired = true;
    }
}

impl Leader {
    /// Sees to it that the run is woken in time.
    pub(super) fn rearm(&mut self, run: &RunKey) {
        let Some(entry) = self.cache.get(run) else { return };
        let Some(state) = &entry.state else { return };
        let known = entry.wake_ups;
        let wanted = self.wake_up_of(state);
        let soft_wanted = state.soft_deadline();
        let is_closed = state.delete_after().is_some();
        if soft_wanted != known.soft {
            if let Some(at) = known.soft {
                self.timers.disarm_soft(at, run);
            }
            if let Some(at) = soft_wanted {
                self.timers.arm_soft(at, run);
            }
            self.cache.update(run, |entry| entry.wake_ups.soft = soft_wanted);
        }
        let Some(wanted) = wanted.filter(|wanted| !known.serve(*wanted, is_closed)) else { return };
        if let Some(before) = known.armed.or(known.presumed).filter(|before| *before != wanted) {
            self.disarm(before, run);
        }
        self.arm(wanted, run);
        let seq = self.next_seq;
        self.cache.update(run, |entry| {
            (entry.wake_ups.armed, entry.wake_ups.presumed) = (Some(wanted), None);
            entry.last_seq = seq;
        });
    }

    /// Its wake-up would find nothing. One that was written by an earlier term and is not
    /// where the state says goes when its time comes.
    pub(super) fn disarm_all(&mut self, run: &RunKey) {
        let Some(entry) = self.cache.get(run) else { return };
        let state = entry.state.as_deref();
        let stated = state.and_then(|state| Some(self.lane_of(state).at(state.deadline().or(state.delete_after())?)));
        let WakeUps { armed, presumed, soft, .. } = entry.wake_ups;
        let rows: BTreeSet<WakeUp> = [armed, presumed, stated].into_iter().flatten().collect();
        for wake_up in rows {
            self.disarm(wake_up, run);
        }
        if let Some(at) = soft {
            self.timers.disarm_soft(at, run);
        }
    }

    pub(super) fn arm(&mut self, wake_up: WakeUp, run: &RunKey) {
        self.building.put(timer::key(wake_up, run), Bytes::new());
        self.timers.arm(wake_up, run, self.next_seq);
    }

    pub(super) fn disarm(&mut self, wake_up: WakeUp, run: &RunKey) {
        self.building.delete(timer::key(wake_up, run));
        self.timers.disarm(wake_up, run);
    }

    pub(super) fn wake_up_of(&self, state: &State) -> Option<WakeUp> {
        state.deadline().map(|at| self.lane_of(state).at(at))
    }

    pub(super) fn lane_of(&self, state: &State) -> Lane {
        let is_retained = state.delete_after().is_some() && self.context.namespaces.has_feature(Feature::RetentionLane);
        if is_retained { Lane::Retention } else { Lane::Timer }
    }

    /// Handles up to so many due wake-ups. Says whether there may be more.
    pub(super) fn fire_due(&mut self, lane: Lane, count_max: usize) -> Result<bool, Stop> {
        let piece = self.toll.begin_piece();
        for _ in 0..count_max {
            let is_full = self.building.bytes >= self.context.config.batch_bytes_max
                || self.building.deletions >= self.context.config.deletions_per_batch_max
                || self.toll.has_filled(piece);
            if is_full {
                return Ok(true);
            }
            let now = self.read_clock();
            let Some(due) = self.next_due(lane, now) else { return Ok(false) };
            self.begin();
            match self.fire(&due, now) {
                Ok(()) => {}
                Err(Fault::Stop(stop)) => return Err(stop),
                Err(Fault::Caller(error)) => {
                    tracing::warn!(run = ?due.run, %error, "wake-up had no effect");
                    self.timers.retry(&due);
                }
            }
        }
        Ok(true)
    }

    fn next_due(&mut self, lane: Lane, now: Timestamp) -> Option<Due> {
        if lane == Lane::Timer
            && let Some(due) = self.timers.pop_put_off(now, !self.building.is_empty())
        {
            return Some(due);
        }
        let due = self.timers.pop_due(lane, now)?;
        metrics::TASK_REQUESTS.add(["TimerActiveTask", count::TIMER], 1);
        metrics::TASK_LATENCY_QUEUE.record(["TimerActiveTask", count::TIMER], now.since(due.at));
        self.read_ahead(lane);
        Some(due)
    }

    /// What has slept for long is in old files. Each read of those would stop the shard, if they do not fit into the memory.
    fn read_ahead(&self, lane: Lane) {
        let is_unloaded = |run: &&RunKey| run.kind() == Kind::Workflow && !self.cache.contains(run);
        let Some(run) = self.timers.run_ahead(lane).filter(is_unloaded) else { return };
        let kv = &self.context.kv;
        if lane == Lane::Retention {
            kv.read_ahead(Ahead::Row(&current::key(&run.workflow)));
        }
        if lane == Lane::Timer || self.may_be_archived(run) {
            kv.read_ahead(Ahead::From(&state::prefix(run)));
            kv.read_ahead(Ahead::From(&event::prefix(run)));
        }
    }

    /// Does what is due for the run, and arms its next wake-up.
    fn fire(&mut self, due: &Due, now: Timestamp) -> Result<(), Fault> {
        match due.run.kind() {
            Kind::Schedule => self.wake_kind::<schedule::State>(due, schedule::Command::Wake)?,
            Kind::Batch => self.wake_kind::<batch::State>(due, batch::Command::Wake)?,
            Kind::Workflow if self.may_go_unread(due)? => self.delete_run(&due.run)?,
            // Of a reset that was not finished, see the module `resetting`.
            Kind::Workflow if !self.load(&due.run)? => {
                self.resets.forget(&due.run);
                self.building.delete_prefix(event::prefix(&due.run));
            }
            Kind::Workflow => {
                self.cache.update(&due.run, |entry| entry.wake_ups.note_fired(due));
                if self.put_off(due, now) {
                    return Ok(());
                }
                self.wake_workflow(&due.run, now)?;
            }
        }
        if let Some(row) = due.row.filter(|row| !self.is_armed_again(&due.run, *row)) {
            self.building.delete(timer::key(row, &due.run));
        }
        Ok(())
    }

    /// More may be due at one instant than a step does. A closed run that waits for the archive only counts as armed.
    fn is_armed_again(&self, run: &RunKey, row: WakeUp) -> bool {
        let state = self
            .cache
            .get(run)
            .filter(|entry| entry.wake_ups.armed == Some(row))
            .and_then(|entry| entry.state.as_ref());
        state.is_some_and(|state| state.delete_after().is_none())
    }

    /// Says whether it is left for later. An early wake-up only moves its row, which is not worth a commit: a run that lives on would
    /// have one more for each of its tasks.
    fn put_off(&mut self, due: &Due, now: Timestamp) -> bool {
        let state = self.state(&due.run);
        let deadline = state.deadline().unwrap_or(Timestamp::MAX);
        let is_early = state.delete_after().is_none() && now < deadline;
        is_early && self.building.is_empty() && self.timers.put_off(due, now, deadline)
    }

    /// It is loaded.
    fn wake_workflow(&mut self, run: &RunKey, now: Timestamp) -> Result<(), Fault> {
        let state = self.state(run);
        let deadlines = [state.deadline(), state.soft_deadline()];
        if state.removable_after().is_some_and(|at| at <= now) {
            self.expire(run)?;
        } else if deadlines.into_iter().flatten().any(|at| at <= now) {
            self.fire_timers(run, now)?;
        }
        self.rearm(run);
        Ok(())
    }

    /// Its state would cost a block of an old file, and say nothing new: only a closed run has a row in this lane, never
    /// before its time, and one with errands left has a PENDING row. What is not in the cache is as the store has it.
    fn may_go_unread(&self, Due { run, row, .. }: &Due) -> Result<bool, Fault> {
        let is_over = row.is_some_and(|row| row.lane == Lane::Retention);
        Ok(is_over
            && !self.cache.contains(run)
            && !self.may_be_archived(run)
            && self.context.kv.get(&pending::key(run))?.is_none())
    }

    fn fire_timers(&mut self, run: &RunKey, now: Timestamp) -> Result<(), Fault> {
        let mut draft = self.draft(run)?;
        let fresh = self.fresh_ids();
        self.step(&mut draft, Command::FireTimers(fresh))?;
        let left = [draft.state.deadline(), draft.state.soft_deadline()].into_iter().flatten().min();
        if draft.changes.is_empty() && left.is_some_and(|at| at <= now) {
            // It would be woken again at once, for ever.
            return Err(api::Error::Internal("a wake-up that is due does nothing".into()).into());
        }
        self.record(draft);
        Ok(())
    }
}
