//! What is counted of decisions, when they are recorded. One that is lost with its leader
//! is counted all the same, and again when it is made again; that is rare.

use api::internal::TaskKind;
use execution::workflow::{self, Change, Note, State};
use temporalio_protos::temporal::api::enums::v1::TimeoutType;
use temporalio_protos::temporal::api::failure::v1::Failure;
use temporalio_protos::temporal::api::failure::v1::failure::FailureInfo;
use temporalio_protos::temporal::api::history::v1::history_event::Attributes;

use super::errands::Errand;

/// As Temporal calls the kinds of tasks that shards have.
pub(super) const TRANSFER: &str = "transfer";
pub(super) const TIMER: &str = "timer";
/// And the timers that watch over tasks of workers.
const WORKFLOW: &str = "TimerActiveTaskWorkflowTimeout";
const ACTIVITY: &str = "TimerActiveTaskActivityTimeout";
/// The reason of a workflow task that had failed before, and fails again.
const REPEATED: &str = "Repeated";

/// `namespace` is only asked when there is something to count.
pub(super) fn changes<'a>(state: &State, changes: &[Change], namespace: impl Fn() -> &'a str) {
    for change in changes {
        match change {
            Change::Event(event) => {
                if let Some(attributes) = &event.attributes {
                    count(state, event.event_id, attributes, &namespace);
                }
            }
            Change::Note(Note::ActivityRetried { failure: Some(failure), .. }) => {
                timeout(ACTIVITY, timeout_of(failure), &namespace);
            }
            Change::Note(Note::TransientTaskFailed { .. }) => {
                metrics::FAILED_WORKFLOW_TASKS.add([namespace(), REPEATED], 1);
            }
            _ => {}
        }
    }
}

fn count<'a>(state: &State, event_id: i64, attributes: &Attributes, namespace: &impl Fn() -> &'a str) {
    use Attributes as Of;
    let command = match attributes {
        Of::WorkflowTaskScheduledEventAttributes(_) => return request("matching", "AddWorkflowTask", namespace),
        Of::WorkflowTaskStartedEventAttributes(_) => return request("history", "RecordWorkflowTaskStarted", namespace),
        Of::ActivityTaskScheduledEventAttributes(_) => return request("matching", "AddActivityTask", namespace),
        Of::ActivityTaskStartedEventAttributes(_) => return request("history", "RecordActivityTaskStarted", namespace),
        Of::TimerStartedEventAttributes(_) => Some(&metrics::START_TIMER_COMMAND),
        Of::SignalExternalWorkflowExecutionInitiatedEventAttributes(_) => {
            Some(&metrics::SIGNAL_EXTERNAL_WORKFLOW_COMMAND)
        }
        Of::MarkerRecordedEventAttributes(_) => Some(&metrics::RECORD_MARKER_COMMAND),
        Of::WorkflowExecutionContinuedAsNewEventAttributes(_) => Some(&metrics::CONTINUE_AS_NEW_COMMAND),
        Of::StartChildWorkflowExecutionInitiatedEventAttributes(_) => Some(&metrics::CHILD_WORKFLOW_COMMAND),
        Of::UpsertWorkflowSearchAttributesEventAttributes(_) => Some(&metrics::UPSERT_SEARCH_ATTRIBUTES_COMMAND),
        Of::WorkflowPropertiesModifiedEventAttributes(_) => Some(&metrics::MODIFY_PROPERTIES_COMMAND),
        _ => None,
    };
    if let Some(command) = command {
        command.add(["history"], 1);
        // The official server counts them where the worker's answer comes in.
        metrics::ACTION.add(["frontend", namespace()], 1);
    }
    let closed = match attributes {
        Attributes::WorkflowExecutionCompletedEventAttributes(_) => &metrics::WORKFLOW_SUCCESS,
        Attributes::WorkflowExecutionFailedEventAttributes(_) => &metrics::WORKFLOW_FAILED,
        Attributes::WorkflowExecutionTimedOutEventAttributes(_) => &metrics::WORKFLOW_TIMEOUT,
        Attributes::WorkflowExecutionCanceledEventAttributes(_) => &metrics::WORKFLOW_CANCEL,
        Attributes::WorkflowExecutionTerminatedEventAttributes(_) => &metrics::WORKFLOW_TERMINATE,
        Attributes::WorkflowExecutionContinuedAsNewEventAttributes(_) => &metrics::WORKFLOW_CONTINUED_AS_NEW,
        Attributes::WorkflowTaskFailedEventAttributes(failed) => {
            let reason = short(failed.cause().as_str_name(), "WORKFLOW_TASK_FAILED_CAUSE_");
            return metrics::FAILED_WORKFLOW_TASKS.add([namespace(), &reason], 1);
        }
        Attributes::WorkflowTaskTimedOutEventAttributes(late) => {
            return timeout(WORKFLOW, Some(late.timeout_type()), namespace);
        }
        Attributes::ActivityTaskTimedOutEventAttributes(late) => {
            return timeout(ACTIVITY, late.failure.as_ref().and_then(timeout_of), namespace);
        }
        _ => return,
    };
    let namespace = namespace();
    closed.add(["CompletionStats", namespace, state.workflow_type()], 1);
    metrics::HISTORY_COUNT.record([namespace], event_id.unsigned_abs());
    metrics::HISTORY_SIZE.record([namespace], state.history_bytes());
    metrics::STATE_TRANSITION_COUNT.record([namespace], state.transitions());
}

/// Under the names by which the official dashboards look for them.
fn request<'a>(service: &str, operation: &str, namespace: &impl Fn() -> &'a str) {
    metrics::SERVICE_REQUESTS.add([service, operation, namespace()], 1);
}

fn timeout_of(failure: &Failure) -> Option<TimeoutType> {
    match &failure.failure_info {
        Some(FailureInfo::TimeoutFailureInfo(info)) => Some(info.timeout_type()),
        _ => None,
    }
}

fn timeout<'a>(operation: &str, kind: Option<TimeoutType>, namespace: &impl Fn() -> &'a str) {
    let counter = match kind {
        Some(TimeoutType::StartToClose) => &metrics::START_TO_CLOSE_TIMEOUT,
        Some(TimeoutType::ScheduleToStart) => &metrics::SCHEDULE_TO_START_TIMEOUT,
        Some(TimeoutType::ScheduleToClose) => &metrics::SCHEDULE_TO_CLOSE_TIMEOUT,
        Some(TimeoutType::Heartbeat) => &metrics::HEARTBEAT_TIMEOUT,
        Some(TimeoutType::Unspecified) | None => return,
    };
    counter.add([namespace(), operation], 1);
}

/// `WORKFLOW_TASK_FAILED_CAUSE_BAD_BINARY` as `BadBinary`.
fn short(name: &str, prefix: &str) -> String {
    let words = name.strip_prefix(prefix).unwrap_or(name).split('_');
    words.map(|word| [&word[..word.len().min(1)], &word[word.len().min(1)..].to_lowercase()].concat()).collect()
}

pub(super) fn task_name(kind: TaskKind) -> &'static str {
    if kind == TaskKind::Activity { "TransferActiveTaskActivity" } else { "TransferActiveTaskWorkflowTask" }
}

pub(super) fn errand_name(errand: Errand) -> &'static str {
    use workflow::Errand as Of;
    match errand {
        Errand::Schedule(_) => "ScheduleTask",
        Errand::Batch(_) => "BatchTask",
        Errand::Workflow(Of::StartChild(_) | Of::ScheduleChild(_)) => "TransferActiveTaskStartChildExecution",
        Errand::Workflow(Of::SignalExternal(_)) => "TransferActiveTaskSignalExecution",
        Errand::Workflow(Of::CancelExternal(_)) => "TransferActiveTaskCancelExecution",
        Errand::Workflow(Of::AskChild(_) | Of::CloseChild(_) | Of::DropChild(_) | Of::Report) => {
            "TransferActiveTaskCloseExecution"
        }
    }
}

#[cfg(test)]
mod tests {
    use temporalio_protos::temporal::api::enums::v1::WorkflowTaskFailedCause;

    use super::*;

    #[test]
    fn reasons_are_short() {
        let cause = WorkflowTaskFailedCause::NonDeterministicError.as_str_name();
        assert_eq!(short(cause, "WORKFLOW_TASK_FAILED_CAUSE_"), "NonDeterministicError");
    }
}
