//! How attempts, heartbeats, pauses and resets change the row of an activity.

use base::Timestamp;
use temporalio_protos::temporal::api::common::v1::Payloads;
use temporalio_protos::temporal::api::failure::v1::Failure;

use crate::activity::Activity;
use crate::policy::{duration, retry};
use crate::{Rejection, stored};

/// A worker took it.
pub(crate) fn start(row: &mut stored::Activity, time: u64, request_id: &str, identity: &str) {
    row.started_time = time;
    request_id.clone_into(&mut row.request_id);
    identity.clone_into(&mut row.started_identity);
}

/// The attempt failed; the next one is due at `scheduled_time`.
pub(crate) fn retry(row: &mut stored::Activity, failed_time: u64, scheduled_time: u64, failure: Option<&Failure>) {
    row.attempt += 1;
    row.stamp += 1;
    row.ready = false;
    row.started_time = 0;
    row.request_id.clear();
    row.scheduled_time = scheduled_time;
    row.last_attempt_complete_time = failed_time;
    row.last_worker_identity = std::mem::take(&mut row.started_identity);
    row.last_failure = failure.cloned().map(Box::new);
    forget_reset(row);
}

/// The worker that took it never got it.
pub(crate) fn give_back(row: &mut stored::Activity) {
    row.stamp += 1;
    row.started_time = 0;
    row.request_id.clear();
    row.started_identity.clear();
}

pub(crate) fn heartbeat(row: &mut stored::Activity, time: u64, identity: &str, details: Option<&Payloads>) {
    row.last_heartbeat_time = time;
    row.last_heartbeat_details = details.cloned();
    if !identity.is_empty() {
        identity.clone_into(&mut row.last_worker_identity);
    }
}

/// A new attempt begins: what a reset left to do for it is done.
pub(crate) fn forget_reset(row: &mut stored::Activity) {
    if row.heartbeat_reset_pending {
        forget_heartbeat(row);
    }
    row.heartbeat_reset_pending = false;
    row.was_reset = false;
}

pub(crate) fn forget_heartbeat(row: &mut stored::Activity) {
    row.last_heartbeat_details = None;
    row.last_heartbeat_time = 0;
}

pub(crate) fn end_start(row: &mut stored::Activity) {
    row.started_time = 0;
    row.request_id.clear();
    if !row.started_identity.is_empty() {
        row.last_worker_identity = std::mem::take(&mut row.started_identity);
    }
}

/// The same attempt is scheduled anew.
pub(crate) fn offer_again(row: &mut stored::Activity, at: Timestamp, now: Timestamp) {
    end_start(row);
    row.scheduled_time = at.as_nanos();
    row.ready = at <= now;
    row.last_failure = None;
    forget_reset(row);
}

pub(crate) fn is_scheduled(row: &stored::Activity) -> bool {
    row.started_time == 0 && row.cancel_requested_event_id == 0
}

/// `now` plus a part of the jitter that differs from activity to activity.
pub(crate) fn jittered(
    now: Timestamp,
    jitter: Option<&prost_types::Duration>,
    randomness: u64,
    scheduled_event_id: i64,
) -> Result<Timestamp, Rejection> {
    let mut jitter = jitter.copied();
    duration::normalize(&mut jitter).map_err(|error| Rejection::InvalidArgument(format!("invalid jitter: {error}")))?;
    let nanos = duration::value(jitter.as_ref()).as_nanos();
    if nanos == 0 {
        return Ok(now);
    }
    // Any mixing will do: neighbours must not get the same delay.
    let mixed = (randomness ^ scheduled_event_id.unsigned_abs()).wrapping_mul(0x9E37_79B9_7F4A_7C15).rotate_left(31);
    let offset = u64::try_from(u128::from(mixed) % nanos).unwrap_or(0);
    Ok(now + std::time::Duration::from_nanos(offset))
}

/// The first attempt was due when it was scheduled, a later one waits after the last.
pub(crate) fn next_attempt_time(activity: &Activity) -> Timestamp {
    let scheduled = Timestamp::from_nanos(activity.row.scheduled_time);
    if activity.row.attempt <= 1 || activity.row.last_attempt_complete_time == 0 {
        return scheduled;
    }
    let policy = activity.retry_policy().unwrap_or_default();
    let interval = retry::interval(&policy, activity.row.attempt);
    if interval.is_zero() {
        return scheduled;
    }
    Timestamp::from_nanos(activity.row.last_attempt_complete_time) + interval
}
