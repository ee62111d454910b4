//! What clients ask of a schedule: create it, replace it, patch it.

use std::time::Duration;

use base::{Planted, Timestamp};
use prost::Message;
use temporalio_protos::temporal::api::common::v1::SearchAttributes;
use temporalio_protos::temporal::api::enums::v1::ScheduleOverlapPolicy;
use temporalio_protos::temporal::api::schedule::v1::{Schedule, SchedulePatch};
use temporalio_protos::temporal::api::workflowservice::v1 as wf;

use super::actions::started_by;
use super::command::{Create, Reply};
use super::spec;
use super::step::{BUFFERED_MAX, Origin, Step};
use super::times::{GivenUp, Times};
use crate::policy::{duration, search_attributes};
use crate::stored::{ScheduleDefinition, ScheduleProgress};
use crate::{Kind as _, Rejection};

const CATCHUP_WINDOW_DEFAULT: Duration = Duration::from_secs(365 * 24 * 3600);
const CATCHUP_WINDOW_MIN: Duration = Duration::from_secs(10);
const CONFLICT_TOKEN_INITIAL: i64 = 1;
/// Of updates and patches that are known again.
const REQUEST_IDS_MAX: usize = 20;

/// `CreateSchedule`. Repeated with the same request id it changes nothing.
pub(crate) fn create(step: &mut Step<'_>, command: Create) -> Result<Reply, Rejection> {
    let Create { namespace_id, namespace, incarnation, request } = command;
    let wf::CreateScheduleRequest { schedule_id, schedule, initial_patch, request_id, memo, .. } = request;
    let schedule = checked(step, schedule, &namespace)?;
    if step.state.exists() {
        if step.state.definition.request_id == request_id {
            return Ok(Reply::Empty);
        }
        return Err(Rejection::AlreadyStarted {
            message: format!("schedule {schedule_id:?} is already registered"),
            start_request_id: String::new(),
            run_id: String::new(),
            first_execution_run_id: String::new(),
        });
    }
    let mut attributes = request.search_attributes;
    check_attributes(step, attributes.as_mut(), &namespace)?;
    let now = step.now.as_nanos();
    let remaining_actions = schedule.state.as_ref().map_or(0, |state| state.remaining_actions);
    let definition = ScheduleDefinition {
        namespace_id,
        namespace,
        schedule_id,
        incarnation,
        request_id,
        schedule: Some(schedule),
        memo,
        search_attributes: attributes,
        create_time: now,
        update_time: 0,
    };
    check_size(step, &definition)?;
    step.define(definition);
    check_cost(step)?;
    *step.progress() = ScheduleProgress {
        processed_time: now,
        conflict_token: CONFLICT_TOKEN_INITIAL,
        remaining_actions,
        ..ScheduleProgress::default()
    };
    if let Some(patch) = initial_patch {
        apply_patch(step, patch);
    }
    Ok(Reply::Empty)
}

/// `UpdateSchedule`.
pub(crate) fn update(step: &mut Step<'_>, request: wf::UpdateScheduleRequest) -> Result<Reply, Rejection> {
    let namespace = step.state.definition.namespace.clone();
    let schedule = checked(step, request.schedule, &namespace)?;
    if is_known(step, &request.request_id) {
        return Ok(Reply::Empty);
    }
    let token = request.conflict_token.get(..8).map(|bytes| i64::from_be_bytes(bytes.try_into().expect("eight bytes")));
    // 0 is no token.
    let is_stale = token.is_some_and(|token| token != 0 && token != step.state.progress.conflict_token);
    if is_stale && !Planted::IgnoreConflictToken.is_on() {
        return Err(Rejection::FailedPrecondition("mismatched conflict token".into()));
    }
    let mut attributes = request.search_attributes;
    check_attributes(step, attributes.as_mut(), &namespace)?;
    let before = &step.state.definition;
    let remaining_actions = schedule.state.as_ref().map_or(0, |state| state.remaining_actions);
    let definition = ScheduleDefinition {
        schedule: Some(schedule),
        memo: request.memo.or_else(|| before.memo.clone()),
        search_attributes: attributes.or_else(|| before.search_attributes.clone()),
        update_time: step.now.as_nanos(),
        ..(**before).clone()
    };
    check_size(step, &definition)?;
    step.define(definition);
    check_cost(step)?;
    step.progress().remaining_actions = remaining_actions;
    step.changed();
    // Older times of the new spec are none: even with all of its jitter they would be past.
    let jitter = duration::value(step.state.schedule().spec.as_ref().and_then(|spec| spec.jitter.as_ref()));
    let oldest = (step.now - jitter - Duration::from_secs(1)).as_nanos();
    step.progress().processed_time = step.state.progress.processed_time.max(oldest);
    remember(step, request.request_id);
    Ok(Reply::Empty)
}

/// `PatchSchedule`.
pub(crate) fn patch(step: &mut Step<'_>, request: wf::PatchScheduleRequest) -> Reply {
    if !is_known(step, &request.request_id) || Planted::PatchTwice.is_on() {
        apply_patch(step, request.patch.unwrap_or_default());
        remember(step, request.request_id);
    }
    Reply::Empty
}

fn apply_patch(step: &mut Step<'_>, patch: SchedulePatch) {
    if let Some(trigger) = patch.trigger_immediately {
        let asked = trigger.scheduled_time.as_ref().map(Timestamp::from_proto);
        let time = asked.filter(|time| *time != Timestamp::ZERO).unwrap_or(step.now);
        step.buffer(time, time, trigger.overlap_policy(), Origin::User);
    }
    for mut backfill in patch.backfill_request {
        if step.state.progress.backfills.len() >= BUFFERED_MAX {
            step.progress().buffer_dropped += 1;
            continue;
        }
        // Its first time is part of it, but the search begins behind a time.
        let start = backfill.start_time.as_ref().map_or(Timestamp::ZERO, Timestamp::from_proto);
        backfill.start_time = Some((start - Duration::from_millis(1)).to_proto());
        step.progress().backfills.push(backfill);
    }
    if !patch.pause.is_empty() {
        step.set_paused(true, patch.pause);
    }
    if !patch.unpause.is_empty() {
        step.set_paused(false, patch.unpause);
    }
}

/// Of the schedule as it was just defined. One whose next time cannot be found would never act.
fn check_cost(step: &Step<'_>) -> Result<(), Rejection> {
    match step.state.times.as_ref().map(|times| times.next(step.now)) {
        Some(Err(fault @ GivenUp::TooCostly)) => Err(invalid_spec(fault)),
        _ => Ok(()),
    }
}

fn invalid_spec(fault: impl std::fmt::Display) -> Rejection {
    Rejection::InvalidArgument(format!("Invalid schedule spec: {fault}"))
}

/// The schedule as it is kept: its spec compiled, its defaults written out.
fn checked(step: &Step<'_>, schedule: Option<Schedule>, namespace: &str) -> Result<Schedule, Rejection> {
    let mut schedule = schedule.unwrap_or_default();
    let spec = spec::canonical(schedule.spec.take().unwrap_or_default()).map_err(invalid_spec)?;
    Times::new(&spec, String::new()).map_err(invalid_spec)?;
    schedule.spec = Some(spec);
    let policies = schedule.policies.get_or_insert_default();
    if policies.overlap_policy() == ScheduleOverlapPolicy::Unspecified {
        policies.set_overlap_policy(ScheduleOverlapPolicy::Skip);
    }
    let window = policies.catchup_window.as_ref();
    let window = window.map_or(CATCHUP_WINDOW_DEFAULT, |window| duration::value(Some(window)).max(CATCHUP_WINDOW_MIN));
    policies.catchup_window = Some(duration::proto(window));
    schedule.state.get_or_insert_default();
    if let Some(workflow) = started_by(&schedule)
        && let (Some(attributes), Some(custom)) = (&workflow.search_attributes, &step.limits.search_attributes)
    {
        let checked = search_attributes::check(&mut attributes.clone(), custom, namespace);
        checked.map_err(|problem| Rejection::InvalidArgument(problem.to_string()))?;
    }
    Ok(schedule)
}

fn check_attributes(
    step: &Step<'_>,
    attributes: Option<&mut SearchAttributes>,
    namespace: &str,
) -> Result<(), Rejection> {
    let (Some(attributes), Some(custom)) = (attributes, &step.limits.search_attributes) else { return Ok(()) };
    search_attributes::check(attributes, custom, namespace)
        .map_err(|problem| Rejection::InvalidArgument(problem.to_string()))
}

fn check_size(step: &Step<'_>, definition: &ScheduleDefinition) -> Result<(), Rejection> {
    if definition.encoded_len() <= step.limits.blob_bytes_max {
        return Ok(());
    }
    Err(Rejection::InvalidArgument("Blob data size exceeds limit.".into()))
}

fn is_known(step: &Step<'_>, request_id: &str) -> bool {
    !request_id.is_empty() && step.state.progress.request_ids.iter().any(|known| known == request_id)
}

fn remember(step: &mut Step<'_>, request_id: String) {
    if request_id.is_empty() {
        return;
    }
    let known = &mut step.progress().request_ids;
    known.push(request_id);
    let surplus = known.len().saturating_sub(REQUEST_IDS_MAX);
    known.drain(..surplus);
}
