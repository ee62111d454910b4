//! Workflow updates: requests that a worker answers, or rejects without a trace.
//!
//! ```text
//!  AdmitUpdate ─▶ admitted ──task starts──▶ sent ──Rejection, nothing──▶ gone
//!   (leader's memory only)                    └──Acceptance──▶ accepted ──Response──▶ completed
//!                                                          (event)                  (event)
//! ```
//! | what happens | admitted | sent | accepted |
//! |---|---|---|---|
//! | the leader is lost | asked again | asked again | stays |
//! | the task's completion is refused | asked again | WorkflowNotReady | stays |
//! | the task fails or times out otherwise | stays | sent again | stays |
//! | the task completes without a word of it | stays | rejected; sent again if the task was previewed | stays |
//! | the run is closed | NotFound | NotFound | the outcome is a failure |
//! | another run follows | ResourceExhausted | ResourceExhausted | the outcome is a failure |
//!
//! One that a reset has admitted, by an event, stays when the leader is lost or a completion is refused.
//!
//! An update id is known from its admission on, and once it is accepted for as long as the run
//! is: who asks with the same id joins.

use prost::Message;
use temporalio_protos::temporal::api::enums::v1::{ResourceExhaustedCause, ResourceExhaustedScope};
use temporalio_protos::temporal::api::update::v1::Request;
use temporalio_protos::temporal::api::workflowservice::v1::UpdateWorkflowExecutionRequest;

use crate::Rejection;
use crate::workflow::client::signal;
use crate::workflow::decision::Reply;
use crate::workflow::state::updates::UpdateStage;
use crate::workflow::step::Step;
use crate::workflow::tasks::workflow_task::speculative;
use crate::workflow::tasks::{end, update};

/// From this attempt on a workflow task counts as failing, and updates fail at once.
const FAILING_ATTEMPT: i32 = 3;

/// Empty if it has none, which the frontend does not let pass.
#[must_use]
pub fn update_id(asked: &UpdateWorkflowExecutionRequest) -> &str {
    let meta = asked.request.as_ref().and_then(|request| request.meta.as_ref());
    meta.map_or("", |meta| &meta.update_id)
}

/// `UpdateWorkflowExecution`, less the waiting.
pub(crate) fn admit(step: &mut Step<'_>, asked: UpdateWorkflowExecutionRequest) -> Result<Reply, Rejection> {
    end::check_chain(step, &asked.first_execution_run_id)?;
    let state = &step.state;
    let stage = state.update_stage(update_id(&asked));
    if state.is_paused() {
        return Err(Rejection::FailedPrecondition("Workflow is paused. Cannot update the workflow.".into()));
    }
    if !state.is_running() {
        return if stage == UpdateStage::Unknown { Err(end::completed()) } else { Ok(Reply::Update(stage)) };
    }
    if state.core.workflow_task_attempt >= FAILING_ATTEMPT {
        return Err(Rejection::WorkflowNotReady(
            "Unable to perform workflow execution update due to Workflow Task in failed state.".into(),
        ));
    }
    signal::check_closing(state)?;
    if stage != UpdateStage::Unknown {
        return Ok(Reply::Update(stage));
    }
    check_in_flight(step)?;
    check_total(step)?;
    let id = update_id(&asked).into();
    let request = asked.request.unwrap_or_default();
    check_bytes(step, &request)?;
    update::remember(step, id, Some(request));
    speculative::schedule_unwritten(step);
    Ok(Reply::Update(UpdateStage::Admitted))
}

/// What callers are told whose update was not accepted when another run followed: clients
/// try again, and reach that one.
#[must_use]
pub fn aborted_by_continuing() -> Rejection {
    signal::closing()
}

/// What callers are told whose update was not accepted when the run was closed for good.
#[must_use]
pub fn aborted_by_closing() -> Rejection {
    Rejection::NotFound("workflow update was aborted by closing workflow".into())
}

fn check_in_flight(step: &Step<'_>) -> Result<(), Rejection> {
    let limit = step.limits.updates_in_flight_max;
    if step.state.admitted.len() + step.state.open_updates.size() < limit {
        return Ok(());
    }
    let message = format!("limit on number of concurrent in-flight updates has been reached ({limit})");
    Err(too_many(message))
}

pub(crate) fn check_total(step: &Step<'_>) -> Result<(), Rejection> {
    let limit = step.limits.updates_max;
    let by_event = step.state.admitted.iter().filter(|update| update.admitted_event_id != 0).count();
    if step.state.update_count() + step.state.admitted.len() - by_event < limit {
        return Ok(());
    }
    Err(Rejection::FailedPrecondition(format!(
        "The limit on the total number of distinct updates in this workflow has been reached ({limit}). Make sure any \
         duplicate updates share an Update ID so the server can deduplicate them, and consider rejecting updates that \
         you aren't going to process. You can also Continue-as-New to avoid this; we recommend you check \
         Continue-as-New Suggested in your Workflow."
    )))
}

fn check_bytes(step: &Step<'_>, request: &Request) -> Result<(), Rejection> {
    let limit = step.limits.updates_in_flight_bytes_max;
    let admitted = step
        .state
        .admitted
        .iter()
        .map(|update| 2 * update.id.len() + update.request.as_ref().map_or(0, |request| request.encoded_len()));
    let accepted = step.state.open_updates.iter().map(|id| 2 * id.len());
    if admitted.chain(accepted).sum::<usize>() + request.encoded_len() < limit {
        return Ok(());
    }
    Err(too_many(format!("limit on total payload size of in-flight updates has been reached ({limit} bytes)")))
}

fn too_many(message: String) -> Rejection {
    Rejection::ResourceExhausted {
        message,
        cause: ResourceExhaustedCause::ConcurrentLimit.into(),
        scope: ResourceExhaustedScope::Namespace.into(),
    }
}
