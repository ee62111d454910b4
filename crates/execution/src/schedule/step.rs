//! One decision in the making: a scratch state, and how time passes in it.

use std::sync::Arc;
use std::time::Duration;

use base::Timestamp;
use temporalio_protos::temporal::api::enums::v1::ScheduleOverlapPolicy;
use temporalio_protos::temporal::api::schedule::v1::{Schedule, SchedulePolicies, ScheduleState};

use super::command::{Decision, Reply};
use super::state::{Change, State};
use super::times::GivenUp;
use crate::Limits;
use crate::policy::duration;
use crate::stored::{BufferedAction, ScheduleDefinition, ScheduleOutcome, ScheduleProgress, time};

/// Actions and backfills that wait; more are dropped, and counted.
pub(crate) const BUFFERED_MAX: usize = 1000;
/// Times that one step looks at; the rest is due at once again.
const TIMES_PER_STEP_MAX: usize = 1000;
/// Actions that one step takes out of backfills, which then wait for [`BACKFILL_PAUSE`].
const BACKFILLED_PER_STEP_MAX: usize = 10;
const BACKFILL_PAUSE: Duration = Duration::from_secs(1);
/// A schedule that has nothing left to do is kept for so long.
const IDLE_RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);

pub(crate) struct Step<'a> {
    before: &'a State,
    pub(crate) state: State,
    pub(crate) now: Timestamp,
    pub(crate) limits: &'a Limits,
    /// Of those whose time has come, not all were looked at.
    has_more: bool,
}

/// Whose wish an action is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    Spec,
    /// A trigger or a backfill.
    User,
}

impl<'a> Step<'a> {
    pub(crate) fn new(before: &'a State, now: Timestamp, limits: &'a Limits) -> Self {
        Self { before, state: before.clone(), now, limits, has_more: false }
    }

    pub(crate) fn definition(&mut self) -> &mut ScheduleDefinition {
        Arc::make_mut(&mut self.state.definition)
    }

    pub(crate) fn progress(&mut self) -> &mut ScheduleProgress {
        Arc::make_mut(&mut self.state.progress)
    }

    pub(crate) fn outcome(&mut self) -> &mut ScheduleOutcome {
        Arc::make_mut(&mut self.state.outcome)
    }

    /// Buffers all actions whose time has come since the last step. A clock that went back makes nothing happen
    /// again; what it had run ahead of is not made up for.
    pub(crate) fn catch_up(&mut self) {
        let processed = Timestamp::from_nanos(self.state.progress.processed_time);
        let now = self.now.max(processed);
        if !self.state.may_act() {
            // What falls into a pause is neither done later nor counted as missed.
            return self.set_processed(now);
        }
        let Some(times) = self.state.times.clone() else { return };
        let window = duration::value(self.state.schedule().policies.as_ref().and_then(|p| p.catchup_window.as_ref()));
        let updated = Timestamp::from_nanos(self.state.definition.update_time);
        let (mut search, mut at) = (times.search(), processed);
        for looked in 0.. {
            let next = search.next(at);
            self.has_more |= next == Err(GivenUp::TooCostly) && looked > 0;
            let Ok(Some(next)) = next else { break };
            if next.actual > now {
                break;
            }
            if looked == TIMES_PER_STEP_MAX {
                self.has_more = true;
                break;
            }
            at = next.actual;
            if at < updated {
                // The spec that says so is younger.
            } else if now.since(at) > window {
                self.progress().missed_catchup_window += 1;
            } else {
                self.buffer(next.nominal, at, ScheduleOverlapPolicy::Unspecified, Origin::Spec);
            }
        }
        self.set_processed(at);
    }

    /// Goes on with the oldest backfill.
    pub(crate) fn fill_back(&mut self) {
        let Some(times) = self.state.times.clone() else { return };
        let progress = &self.state.progress;
        // All that waits is written again with the answer to each start.
        if !progress.starting.is_empty() && progress.buffered.len() >= BACKFILLED_PER_STEP_MAX {
            return;
        }
        let (mut search, mut left, mut is_first) = (times.search(), BACKFILLED_PER_STEP_MAX, true);
        while left > 0 && self.state.progress.buffered.len() < BUFFERED_MAX / 2 {
            let Some(backfill) = self.state.progress.backfills.first() else { return };
            let policy = backfill.overlap_policy();
            let at = |time: Option<&prost_types::Timestamp>| time.map_or(Timestamp::ZERO, Timestamp::from_proto);
            let (after, end) = (at(backfill.start_time.as_ref()), at(backfill.end_time.as_ref()));
            match search.next(after) {
                // The next step has all its looks for this one.
                Err(GivenUp::TooCostly) if !is_first => return,
                Ok(Some(next)) if next.actual <= end => {
                    self.buffer(next.nominal, next.actual, policy, Origin::User);
                    self.progress().backfills[0].start_time = Some(next.actual.to_proto());
                    left -= 1;
                }
                _ => {
                    self.progress().backfills.remove(0);
                }
            }
            is_first = false;
        }
    }

    pub(crate) fn buffer(
        &mut self,
        nominal: Timestamp,
        actual: Timestamp,
        policy: ScheduleOverlapPolicy,
        origin: Origin,
    ) {
        let progress = self.progress();
        if progress.buffered.len() >= BUFFERED_MAX {
            progress.buffer_dropped += 1;
            return;
        }
        progress.buffered.push(BufferedAction {
            nominal_time: nominal.as_nanos(),
            actual_time: actual.as_nanos(),
            overlap_policy: policy.into(),
            manual: origin == Origin::User,
        });
    }

    pub(crate) fn define(&mut self, definition: ScheduleDefinition) {
        self.state.define(Arc::new(definition));
    }

    /// The notes say why.
    pub(crate) fn set_paused(&mut self, paused: bool, notes: String) {
        let state = self.definition().schedule.get_or_insert_default().state.get_or_insert_default();
        state.paused = paused;
        state.notes = notes;
        self.changed();
    }

    /// The next update must have seen this one.
    pub(crate) fn changed(&mut self) {
        self.progress().conflict_token += 1;
    }

    pub(crate) fn finish(mut self, reply: Reply) -> Decision {
        let wake = self.next_wake();
        if wake.is_some_and(|wake| wake <= self.now) && self.is_idle() {
            return Decision { changes: vec![Change::Removed], reply };
        }
        let wake = wake.map_or(0, Timestamp::as_nanos);
        if self.state.progress.wake_time != wake {
            self.progress().wake_time = wake;
        }
        Decision { changes: self.before.changes_to(self.state), reply }
    }

    fn next_wake(&self) -> Option<Timestamp> {
        if self.has_more {
            // Not at once, for the sake of others.
            return Some(self.now + Duration::from_millis(1));
        }
        let progress = &self.state.progress;
        let backfill = !progress.backfills.is_empty() && progress.buffered.len() < BUFFERED_MAX / 2;
        let backfill = backfill.then(|| self.now + BACKFILL_PAUSE);
        let idle = self.is_idle().then(|| self.state.last_event() + IDLE_RETENTION);
        [self.next_time(), backfill, idle].into_iter().flatten().min()
    }

    /// Of an action; none while it may not act.
    fn next_time(&self) -> Option<Timestamp> {
        let times = self.state.times.as_ref().filter(|_| self.state.may_act())?;
        let next = times.next(Timestamp::from_nanos(self.state.progress.processed_time)).ok()??;
        Some(next.actual)
    }

    /// Nothing will ever happen by itself.
    fn is_idle(&self) -> bool {
        let progress = &self.state.progress;
        let is_busy = !(progress.buffered.is_empty()
            && progress.starting.is_empty()
            && progress.running.is_empty()
            && progress.backfills.is_empty());
        let processed = Timestamp::from_nanos(progress.processed_time);
        // A spec that cannot be told to be over is not.
        let is_over = self.state.times.as_ref().is_some_and(|times| times.next(processed) == Ok(None));
        let state = self.state.schedule_state();
        !is_busy && !state.paused && (is_over || !self.state.may_act())
    }

    fn set_processed(&mut self, at: Timestamp) {
        if self.state.progress.processed_time != at.as_nanos() {
            self.progress().processed_time = at.as_nanos();
        }
    }
}

impl State {
    pub(crate) fn schedule(&self) -> &Schedule {
        self.definition.schedule.as_ref().expect("it was created with one")
    }

    /// Its remaining actions are told by the progress.
    pub(crate) fn schedule_state(&self) -> ScheduleState {
        self.schedule().state.clone().unwrap_or_default()
    }

    pub(crate) fn overlap_policy(&self) -> ScheduleOverlapPolicy {
        self.schedule().policies.as_ref().map_or(ScheduleOverlapPolicy::Skip, SchedulePolicies::overlap_policy)
    }

    /// Whether actions may be taken that the spec asks for.
    pub(crate) fn may_act(&self) -> bool {
        let state = self.schedule_state();
        !state.paused && (!state.limited_actions || self.progress.remaining_actions > 0)
    }

    /// The last time that anything happened to the schedule.
    fn last_event(&self) -> Timestamp {
        let acted = self.progress.recent_actions.last().and_then(|action| action.actual_time.as_ref());
        let acted = acted.map(Timestamp::from_proto);
        let definition = &self.definition;
        [acted, time(definition.create_time), time(definition.update_time)]
            .into_iter()
            .flatten()
            .max()
            .unwrap_or_default()
    }
}
