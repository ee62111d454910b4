//! What the notes of a reset do.

use base::Timestamp;

use crate::workflow::state::{Note, State, activities, held, reset_point};

/// Who terminates the current run.
pub(crate) const RESETTER_IDENTITY: &str = "history-resetter";

/// The incumbent rebuilds a run in one transaction and goes on with it in a second one.
const TRANSITIONS: i64 = 2;

/// Where a run can be reset to: the first workflow task that a build completed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ResetPoint {
    /// This run, or one before it.
    pub run_id: String,
    pub event_id: i64,
}

impl State {
    /// The event of the last workflow task that was completed.
    #[must_use]
    pub fn last_completed_task(&self) -> Option<i64> {
        // What happens while a task is under way is written after its end.
        let started = Some(self.core.last_completed_task_started_event_id).filter(|started| *started != 0);
        started.map(|started| started + 1)
    }

    /// None when the build did nothing here, or the run of the point is gone.
    #[must_use]
    pub fn reset_point(&self, build_id: &str, now: Timestamp) -> Option<ResetPoint> {
        let point = reset_point::shown(self).points.into_iter().find(|point| point.build_id == build_id)?;
        let is_there = point.expire_time.as_ref().is_none_or(|time| Timestamp::from_proto(time) >= now);
        (point.resettable && is_there)
            .then_some(ResetPoint { run_id: point.run_id, event_id: point.first_workflow_task_completed_id })
    }

    /// A reset may name event ids below this one as the end of the workflow task to redo.
    #[must_use]
    pub fn reset_end(&self) -> i64 {
        let held = self.is_running() && self.started.is_some() && !held::is_transient(self);
        self.core.next_event_id + i64::from(held)
    }

    /// Whether a reset with this request id made this run.
    #[must_use]
    pub fn was_made_by(&self, request_id: &str) -> bool {
        self.run.reset_time != 0 && self.follows_reset(request_id)
            || !request_id.is_empty() && self.run.request_id == request_id
    }

    /// Whether it made this run, or one that this run follows on.
    #[must_use]
    pub fn follows_reset(&self, request_id: &str) -> bool {
        !request_id.is_empty() && self.run.reset_request_id == request_id
    }
}

/// Folds in a note of this machine.
pub(crate) fn note(state: &mut State, note: &Note) {
    match note {
        Note::ActivityRescheduled { scheduled_event_id, time } => {
            activities::update(state, *scheduled_event_id, |row| {
                row.scheduled_time = *time;
                row.first_scheduled_time = *time;
            });
        }
        Note::ResetTo { run_id } => {
            state.core.reset_run_id.clone_from(run_id);
            // For an open run it is part of its end.
            state.core.state_transition_count += i64::from(!state.is_running());
        }
        Note::ResetFinished => state.core.state_transition_count = TRANSITIONS,
        note => panic!("no note of a reset: {note:?}"),
    }
}
