//! What is done to each execution, and to which.
//!
//! The id of the job is the request id of all of it. So a run is signalled once, however often it is asked; and a
//! workflow is reset once, though the run that was reset, or the new one, may turn up on a later page.

use base::Planted;
use temporalio_protos::temporal::api::batch::v1::{
    BatchOperationReset, BatchOperationResetActivities, BatchOperationUnpauseActivities,
    BatchOperationUpdateActivityOptions, batch_operation_reset_activities, batch_operation_unpause_activities,
    batch_operation_update_activity_options,
};
use temporalio_protos::temporal::api::common::v1::{ResetOptions, WorkflowExecution, reset_options};
use temporalio_protos::temporal::api::enums::v1::{BatchOperationType, ResetType};
use temporalio_protos::temporal::api::workflowservice::v1 as wf;
use wf::start_batch_operation_request::Operation as Wanted;

use super::state::State;
use crate::Kind as _;

const IS_OPEN: &str = "ExecutionStatus = 'Running' OR ExecutionStatus = 'Paused'";

/// A request like those of clients, for one execution.
#[derive(Clone, PartialEq, Debug)]
pub enum Operation {
    Terminate(wf::TerminateWorkflowExecutionRequest),
    Cancel(wf::RequestCancelWorkflowExecutionRequest),
    Signal(wf::SignalWorkflowExecutionRequest),
    Delete(wf::DeleteWorkflowExecutionRequest),
    /// To which event is up to the run.
    Reset(wf::ResetWorkflowExecutionRequest, ResetOptions),
    UpdateOptions(wf::UpdateWorkflowExecutionOptionsRequest),
    UnpauseActivities(wf::UnpauseActivityRequest),
    ResetActivities(wf::ResetActivityRequest),
    UpdateActivityOptions(wf::UpdateActivityOptionsRequest),
}

impl Operation {
    /// None: nothing that is built.
    pub(crate) fn new(state: &State, execution: WorkflowExecution) -> Option<Self> {
        let wf::StartBatchOperationRequest { namespace, reason, operation, .. } = state.request();
        // Not the whole request, which may list all executions of the job.
        let (namespace, reason, operation) = (namespace.clone(), reason.clone(), operation.clone());
        let execution = Some(execution);
        let request_id = state.incarnation().to_owned();
        Some(match operation? {
            Wanted::TerminationOperation(wanted) => Self::Terminate(wf::TerminateWorkflowExecutionRequest {
                namespace,
                workflow_execution: execution,
                reason,
                details: wanted.details,
                identity: wanted.identity,
                ..wf::TerminateWorkflowExecutionRequest::default()
            }),
            Wanted::CancellationOperation(wanted) => Self::Cancel(wf::RequestCancelWorkflowExecutionRequest {
                namespace,
                workflow_execution: execution,
                identity: wanted.identity,
                request_id,
                reason,
                ..wf::RequestCancelWorkflowExecutionRequest::default()
            }),
            Wanted::SignalOperation(wanted) => Self::Signal(wf::SignalWorkflowExecutionRequest {
                namespace,
                workflow_execution: execution,
                signal_name: wanted.signal,
                input: wanted.input,
                identity: wanted.identity,
                request_id: if Planted::JobSignalsTwice.is_on() { String::new() } else { request_id },
                header: wanted.header,
                ..wf::SignalWorkflowExecutionRequest::default()
            }),
            Wanted::DeletionOperation(_) => {
                Self::Delete(wf::DeleteWorkflowExecutionRequest { namespace, workflow_execution: execution })
            }
            Wanted::ResetOperation(wanted) => {
                let options = reset_options(&wanted);
                let request = wf::ResetWorkflowExecutionRequest {
                    namespace,
                    workflow_execution: execution,
                    reason,
                    request_id,
                    reset_reapply_exclude_types: options.reset_reapply_exclude_types.clone(),
                    post_reset_operations: wanted.post_reset_operations,
                    identity: wanted.identity,
                    ..with_reapply(&options)
                };
                Self::Reset(request, options)
            }
            Wanted::UpdateWorkflowOptionsOperation(wanted) => {
                Self::UpdateOptions(wf::UpdateWorkflowExecutionOptionsRequest {
                    namespace,
                    workflow_execution: execution,
                    workflow_execution_options: wanted.workflow_execution_options,
                    update_mask: wanted.update_mask,
                    identity: wanted.identity,
                })
            }
            Wanted::UnpauseActivitiesOperation(wanted) => unpause(namespace, execution, wanted),
            Wanted::ResetActivitiesOperation(wanted) => reset_activities(namespace, execution, wanted),
            Wanted::UpdateActivityOptionsOperation(wanted) => update_activities(namespace, execution, wanted),
            Wanted::CancelActivitiesOperation(_)
            | Wanted::TerminateActivitiesOperation(_)
            | Wanted::DeleteActivitiesOperation(_) => return None,
        })
    }
}

/// The executions that a job is about: most things can be done to open ones only.
pub(crate) fn query(request: &wf::StartBatchOperationRequest) -> String {
    let mut query = request.visibility_query.clone();
    if let Some(Wanted::UnpauseActivitiesOperation(BatchOperationUnpauseActivities {
        activity: Some(batch_operation_unpause_activities::Activity::Type(name)),
        ..
    })) = &request.operation
    {
        let name = name.replace('\\', "\\\\").replace('\'', "''");
        query = format!("TemporalPauseInfo = 'property:activityType={name}' AND ({query})");
    }
    match request.operation {
        Some(Wanted::DeletionOperation(_) | Wanted::ResetOperation(_)) => query,
        _ => format!("({query}) AND ({IS_OPEN})"),
    }
}

pub(crate) fn kind(request: &wf::StartBatchOperationRequest) -> BatchOperationType {
    match &request.operation {
        Some(Wanted::TerminationOperation(_)) => BatchOperationType::TerminateWorkflow,
        Some(Wanted::CancellationOperation(_)) => BatchOperationType::CancelWorkflow,
        Some(Wanted::SignalOperation(_)) => BatchOperationType::SignalWorkflow,
        Some(Wanted::DeletionOperation(_)) => BatchOperationType::DeleteWorkflow,
        Some(Wanted::ResetOperation(_)) => BatchOperationType::ResetWorkflow,
        Some(Wanted::UpdateWorkflowOptionsOperation(_)) => BatchOperationType::UpdateWorkflowExecutionOptions,
        Some(Wanted::UnpauseActivitiesOperation(_)) => BatchOperationType::UnpauseActivity,
        Some(Wanted::ResetActivitiesOperation(_)) => BatchOperationType::ResetActivity,
        Some(Wanted::UpdateActivityOptionsOperation(_)) => BatchOperationType::UpdateActivityOptions,
        _ => BatchOperationType::Unspecified,
    }
}

/// Who wants it.
pub(crate) fn identity(request: &wf::StartBatchOperationRequest) -> &str {
    match &request.operation {
        Some(Wanted::TerminationOperation(wanted)) => &wanted.identity,
        Some(Wanted::CancellationOperation(wanted)) => &wanted.identity,
        Some(Wanted::SignalOperation(wanted)) => &wanted.identity,
        Some(Wanted::DeletionOperation(wanted)) => &wanted.identity,
        Some(Wanted::ResetOperation(wanted)) => &wanted.identity,
        Some(Wanted::UpdateWorkflowOptionsOperation(wanted)) => &wanted.identity,
        Some(Wanted::UnpauseActivitiesOperation(wanted)) => &wanted.identity,
        Some(Wanted::ResetActivitiesOperation(wanted)) => &wanted.identity,
        Some(Wanted::UpdateActivityOptionsOperation(wanted)) => &wanted.identity,
        _ => "",
    }
}

/// Old clients say it in fields of its own.
#[expect(deprecated, reason = "old clients still send them")]
fn reset_options(wanted: &BatchOperationReset) -> ResetOptions {
    if let Some(options) = &wanted.options {
        return options.clone();
    }
    let target = match wanted.reset_type() {
        ResetType::FirstWorkflowTask => reset_options::Target::FirstWorkflowTask(()),
        ResetType::LastWorkflowTask | ResetType::Unspecified => reset_options::Target::LastWorkflowTask(()),
    };
    ResetOptions { target: Some(target), reset_reapply_type: wanted.reset_reapply_type, ..ResetOptions::default() }
}

#[expect(deprecated, reason = "old clients still send it")]
fn with_reapply(options: &ResetOptions) -> wf::ResetWorkflowExecutionRequest {
    wf::ResetWorkflowExecutionRequest {
        reset_reapply_type: options.reset_reapply_type,
        ..wf::ResetWorkflowExecutionRequest::default()
    }
}

fn unpause(
    namespace: String,
    execution: Option<WorkflowExecution>,
    wanted: BatchOperationUnpauseActivities,
) -> Operation {
    use batch_operation_unpause_activities::Activity as Of;
    use wf::unpause_activity_request::Activity;
    Operation::UnpauseActivities(wf::UnpauseActivityRequest {
        namespace,
        execution,
        identity: wanted.identity,
        reset_attempts: wanted.reset_attempts,
        reset_heartbeat: wanted.reset_heartbeat,
        jitter: wanted.jitter,
        activity: wanted.activity.map(|activity| match activity {
            Of::Type(name) => Activity::Type(name),
            Of::MatchAll(all) => Activity::UnpauseAll(all),
        }),
    })
}

fn reset_activities(
    namespace: String,
    execution: Option<WorkflowExecution>,
    wanted: BatchOperationResetActivities,
) -> Operation {
    use batch_operation_reset_activities::Activity as Of;
    use wf::reset_activity_request::Activity;
    Operation::ResetActivities(wf::ResetActivityRequest {
        namespace,
        execution,
        identity: wanted.identity,
        reset_heartbeat: wanted.reset_heartbeat,
        keep_paused: wanted.keep_paused,
        jitter: wanted.jitter,
        restore_original_options: wanted.restore_original_options,
        activity: wanted.activity.map(|activity| match activity {
            Of::Type(name) => Activity::Type(name),
            Of::MatchAll(all) => Activity::MatchAll(all),
        }),
    })
}

fn update_activities(
    namespace: String,
    execution: Option<WorkflowExecution>,
    wanted: BatchOperationUpdateActivityOptions,
) -> Operation {
    use batch_operation_update_activity_options::Activity as Of;
    use wf::update_activity_options_request::Activity;
    Operation::UpdateActivityOptions(wf::UpdateActivityOptionsRequest {
        namespace,
        execution,
        identity: wanted.identity,
        activity_options: wanted.activity_options,
        update_mask: wanted.update_mask,
        restore_original: wanted.restore_original,
        activity: wanted.activity.map(|activity| match activity {
            Of::Type(name) => Activity::Type(name),
            Of::MatchAll(all) => Activity::MatchAll(all),
        }),
    })
}
