//! How the server ends a run that it gives up on, and what requests to an ended run are told.
//!
//! A workflow task that a worker holds fails first (ForceCloseCommand), and what was buffered
//! behind it is written before the closing event.

use temporalio_protos::temporal::api::common::v1::{Payload, Payloads};
use temporalio_protos::temporal::api::enums::v1::WorkflowTaskFailedCause;
use temporalio_protos::temporal::api::history::v1::WorkflowExecutionTerminatedEventAttributes;
use temporalio_protos::temporal::api::history::v1::history_event::Attributes;

use crate::Rejection;
use crate::workflow::decision::{Decision, Reply};
use crate::workflow::state::{State, size};
use crate::workflow::step::Step;
use crate::workflow::tasks::workflow_task::SERVER_IDENTITY;
use crate::workflow::tasks::{buffer, workflow_task};

pub(crate) const HISTORY_SIZE_EXCEEDS_LIMIT: &str = "Workflow history size exceeds limit.";
const STATE_SIZE_EXCEEDS_LIMIT: &str = "Workflow mutable state size exceeds limit.";
const TRANSACTION_SIZE_EXCEEDS_LIMIT: &str = "Transaction size exceeds limit.";
pub(crate) const HISTORY_COUNT_EXCEEDS_LIMIT: &str = "Workflow history count exceeds limit.";

pub(crate) fn completed() -> Rejection {
    Rejection::NotFound("workflow execution already completed".into())
}

/// A request may name the chain of runs that it is meant for.
pub(crate) fn check_chain(step: &Step<'_>, first_execution_run_id: &str) -> Result<(), Rejection> {
    if first_execution_run_id.is_empty() || first_execution_run_id == step.state.first_execution_run_id() {
        return Ok(());
    }
    Err(Rejection::NotFound("workflow execution not found".into()))
}

/// The server gives up on the run.
pub(crate) fn terminate_by_server(step: &mut Step<'_>, reason: String) {
    workflow_task::fail_by_server(step, WorkflowTaskFailedCause::ForceCloseCommand);
    write_terminated(step, reason);
}

pub(crate) fn write_terminated(step: &mut Step<'_>, reason: String) {
    write_terminated_with(step, reason, None);
}

fn write_terminated_with(step: &mut Step<'_>, reason: String, details: Option<Payloads>) {
    step.event(Attributes::WorkflowExecutionTerminatedEventAttributes(WorkflowExecutionTerminatedEventAttributes {
        reason,
        details,
        identity: SERVER_IDENTITY.to_owned(),
    }));
}

/// The decision, unless it would make the run larger than allowed: then the run is
/// terminated instead and the caller learns why.
pub(crate) fn within_limits(before: &State, step: Step<'_>, completes_task: bool, reply: Reply) -> Decision {
    let core = &step.state.core;
    let written = core.history_size_bytes - before.core.history_size_bytes;
    let reason = if !step.state.is_running() {
        None
    } else if core.history_size_bytes > step.limits.history_size_bytes_max as u64 {
        Some(HISTORY_SIZE_EXCEEDS_LIMIT)
    } else if core.next_event_id - 1 > step.limits.history_events_max {
        Some(HISTORY_COUNT_EXCEEDS_LIMIT)
    } else if size::state_bytes(&step.state) > step.limits.state_bytes_max {
        Some(STATE_SIZE_EXCEEDS_LIMIT)
    } else {
        None
    };
    if let Some(reason) = reason {
        return terminated(before, &step, reason, reason.to_owned(), None);
    }
    // Only a worker sends so much at once: other requests are bounded by the size of a blob.
    let limit = step.limits.transaction_bytes_max;
    if completes_task && written > limit as u64 {
        let message = format!("transaction size of {written} bytes exceeds limit of {limit} bytes");
        let details = Payloads { payloads: vec![json_string(&message)] };
        return terminated(before, &step, TRANSACTION_SIZE_EXCEEDS_LIMIT, message, Some(details));
    }
    step.finish(reply)
}

/// Instead of what the step did, the run ends.
fn terminated(before: &State, step: &Step<'_>, reason: &str, message: String, details: Option<Payloads>) -> Decision {
    let mut step = Step::new(before, step.now, step.limits);
    buffer::recover(&mut step);
    workflow_task::fail_by_server(&mut step, WorkflowTaskFailedCause::ForceCloseCommand);
    write_terminated_with(&mut step, reason.to_owned(), details);
    step.finish(Reply::Refused(Rejection::InvalidArgument(message)))
}

fn json_string(text: &str) -> Payload {
    let mut payload = Payload { data: format!("\"{text}\"").into_bytes(), ..Payload::default() };
    payload.metadata.insert("encoding".to_owned(), b"json/plain".to_vec());
    payload
}
