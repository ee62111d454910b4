//! Activities.
//!
//! ```text
//!  none ──ScheduleActivityTask──▶ ready ──start──▶ started ──complete──▶ completed
//!                                 ▲  │               │ ├──cancel──▶ canceled (if requested)
//!                    backoff ─────┘  │               │ └──fail, time out──▶ failed, timed out
//!                      ▲             │               │            │
//!                      └─────────────┼───────────────┴──retry─────┘
//!                                    └──cancel requested──▶ canceled, at once
//! ```
//! An operator may pause it meanwhile, see `operator`.
//!
//! Attempts, heartbeats and starts are notes: history shows `Started` of the last attempt
//! only, written together with what ends the activity.

pub(crate) mod timeout;
pub(crate) mod worker;

use std::sync::Arc;

use base::Timestamp;
use temporalio_protos::temporal::api::common::v1::WorkerVersionStamp;
use temporalio_protos::temporal::api::enums::v1::RetryState;
use temporalio_protos::temporal::api::failure::v1::Failure;
use temporalio_protos::temporal::api::history::v1::ActivityTaskStartedEventAttributes;
use temporalio_protos::temporal::api::history::v1::history_event::Attributes;

use crate::activity::attempt;
use crate::policy::retry::{Attempt, RetryDecision};
use crate::policy::{duration, failure, retry};
use crate::workflow::draft::draft;
use crate::workflow::state::Note;
use crate::workflow::step::Step;

/// Writes `Started` of the running attempt, if any, and then what ends the activity; `end`
/// gets the id of the start. Buffered together when a worker holds the workflow task.
pub(crate) fn write_end(
    step: &mut Step<'_>,
    scheduled_event_id: i64,
    worker_version: Option<WorkerVersionStamp>,
    end: impl FnOnce(i64) -> Attributes,
) {
    let activity = step.state.activities.get(&scheduled_event_id).expect("the caller found it");
    let row = Arc::clone(&activity.row);
    let mut started_event_id = 0;
    if row.started_time != 0 {
        let started = ActivityTaskStartedEventAttributes {
            scheduled_event_id,
            identity: row.started_identity.clone(),
            request_id: row.request_id.clone(),
            attempt: row.attempt,
            last_failure: row.last_failure.as_deref().cloned(),
            worker_version,
            ..ActivityTaskStartedEventAttributes::default()
        };
        let started = Attributes::ActivityTaskStartedEventAttributes(started);
        // In the buffer it has no id yet; the flush fills it in.
        started_event_id = step.happened(draft(Timestamp::from_nanos(row.started_time), started)).unwrap_or(0);
    }
    step.happened(draft(step.now, end(started_event_id)));
}

/// Schedules the next attempt after this failure, unless the policy says that it was the
/// last; then returns why.
pub(crate) fn retry_or_stop(step: &mut Step<'_>, scheduled_event_id: i64, failure: &Failure) -> Option<RetryState> {
    let activity = step.state.activities.get(&scheduled_event_id).expect("the caller found it");
    if activity.row.cancel_requested_event_id != 0 && activity.input.retry_policy.is_some() {
        return Some(RetryState::CancelRequested);
    }
    let expiration = duration::timeout(activity.input.schedule_to_close_timeout.as_ref())
        .map(|timeout| Timestamp::from_nanos(activity.row.first_scheduled_time) + timeout);
    let policy = activity.retry_policy();
    let attempt = Attempt { policy: policy.as_ref(), number: activity.row.attempt, now: step.now, expiration };
    if let Some(policy) = &policy
        && activity.row.pause.is_some()
        && retry::is_retryable(failure, &policy.non_retryable_error_types)
    {
        end_paused_attempt(step, scheduled_event_id, failure);
        return None;
    }
    match retry::after_activity_attempt(&attempt, failure) {
        RetryDecision::Stop(state) => Some(state),
        RetryDecision::Retry { delay } => {
            let kept = failure::kept_between_attempts(failure.clone(), step.limits.activity_failure_bytes_max);
            step.note(Note::ActivityRetried {
                scheduled_event_id,
                failed_time: step.now.as_nanos(),
                scheduled_time: (step.now + delay).as_nanos(),
                failure: Some(Box::new(kept)),
            });
            step.note(Note::Transition);
            if delay.is_zero() {
                step.note(Note::ActivityReady { scheduled_event_id });
            }
            None
        }
    }
}

/// The attempt of a paused activity failed: the next one waits until it is unpaused.
fn end_paused_attempt(step: &mut Step<'_>, scheduled_event_id: i64, failure: &Failure) {
    let mut row = (*step.state.activities.get(&scheduled_event_id).expect("the caller found it").row).clone();
    attempt::end_start(&mut row);
    row.last_attempt_complete_time = step.now.as_nanos();
    let limit = step.limits.activity_failure_bytes_max;
    row.last_failure = Some(Box::new(failure::kept_between_attempts(failure.clone(), limit)));
    row.attempt += 1;
    row.stamp += 1;
    step.note(Note::ActivitySet { scheduled_event_id, row: Box::new(row) });
    step.note(Note::Transition);
}
