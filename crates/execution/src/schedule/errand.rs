//! What a schedule has to do at workflows: start them, and ask them to end. Each at least once
//! and until it is done; who is asked again recognises the request.
//!
//! A start is recognised while its chain is the last of its workflow id. Triggers of one second and backfills that overlap
//! share their id, so each of those waits until it is written down what came of the one before.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::tz::Offset;
use temporalio_protos::temporal::api::common::v1::{Payload, SearchAttributes, WorkflowExecution};
use temporalio_protos::temporal::api::enums::v1::WorkflowIdReusePolicy;
use temporalio_protos::temporal::api::workflowservice::v1 as wf;

use super::state::State;
use crate::policy::derived_id::derived_id;
use crate::stored::{RunningAction, StartingAction, StopMode};

const CANCELLED: &str = "cancelled by schedule overlap policy";
const TERMINATED: &str = "terminated by schedule overlap policy";
const STARTED_TIME: &str = "TemporalScheduledStartTime";
const STARTED_BY: &str = "TemporalScheduledById";

/// A thing to do, by the number of the start.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Errand {
    Start(u64),
    Stop(u64),
}

/// How to get it done.
#[derive(Clone, Debug)]
pub enum ErrandRequest {
    Start(Box<wf::StartWorkflowExecutionRequest>),
    Cancel(Box<wf::RequestCancelWorkflowExecutionRequest>),
    Terminate(Box<wf::TerminateWorkflowExecutionRequest>),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ErrandOutcome {
    /// By this request, or by an earlier one like it.
    Started { run_id: String },
    /// And will be again.
    Refused { reason: String },
    /// It was asked to end, or has ended.
    Stopped,
}

impl State {
    pub(crate) fn open_errands(&self) -> Vec<Errand> {
        let progress = &self.progress;
        let mut seconds = BTreeSet::new();
        // All that are starting have one prefix.
        let starting =
            progress.starting.iter().filter(|start| start.outcome.is_none() && seconds.insert(start.second()));
        let stopping = progress.running.iter().filter(|run| run.stop() != StopMode::Unspecified && !run.stop_sent);
        let starts = starting.map(|start| Errand::Start(start.number));
        starts.chain(stopping.map(|run| Errand::Stop(run.number))).collect()
    }

    /// None: it is not wanted any more.
    #[must_use]
    pub fn errand_request(&self, errand: Errand) -> Option<ErrandRequest> {
        match errand {
            Errand::Start(number) => {
                let is_meant = |start: &&StartingAction| start.number == number && start.outcome.is_none();
                let start = self.progress.starting.iter().find(is_meant)?;
                Some(ErrandRequest::Start(Box::new(self.start_request(start)?)))
            }
            Errand::Stop(number) => {
                let run = self.progress.running.iter().find(|run| run.number == number && !run.stop_sent)?;
                self.stop_request(run)
            }
        }
    }

    /// The workflow's id tells the time of the action.
    pub(crate) fn workflow_id(&self, start: &StartingAction) -> String {
        let prefix = start.former_workflow_id.as_deref().unwrap_or(self.workflow_id_prefix());
        format!("{prefix}-{}", start.second_as_text())
    }

    /// Whether a workflow of this id was asked to start, and it is not known what came of that.
    pub(crate) fn is_starting(&self, workflow_id: &str) -> bool {
        // There may be a thousand, and to write a time costs far more than to compare it.
        let Some(second) = second_in(workflow_id) else { return false };
        let mut starts = self.progress.starting.iter().filter(|start| start.second() == second);
        starts.any(|start| start.outcome.is_none() && self.workflow_id(start) == workflow_id)
    }

    pub(crate) fn workflow_id_prefix(&self) -> &str {
        self.action().map_or("", |workflow| &workflow.workflow_id)
    }

    fn start_request(&self, start: &StartingAction) -> Option<wf::StartWorkflowExecutionRequest> {
        let workflow = self.action()?.clone();
        let action = start.action.as_ref()?;
        // Runs beside each other have no last one.
        let last = Some(&self.outcome).filter(|_| !start.beside);
        let reuse =
            if action.manual { WorkflowIdReusePolicy::AllowDuplicate } else { WorkflowIdReusePolicy::RejectDuplicate };
        let mut fields = workflow.search_attributes.unwrap_or_default().indexed_fields;
        fields.insert(STARTED_TIME.to_owned(), json(&start.second_as_text()));
        fields.insert(STARTED_BY.to_owned(), json(&self.definition.schedule_id));
        Some(wf::StartWorkflowExecutionRequest {
            namespace: self.definition.namespace.clone(),
            workflow_id: self.workflow_id(start),
            workflow_type: workflow.workflow_type,
            task_queue: workflow.task_queue,
            input: workflow.input,
            workflow_execution_timeout: workflow.workflow_execution_timeout,
            workflow_run_timeout: workflow.workflow_run_timeout,
            workflow_task_timeout: workflow.workflow_task_timeout,
            identity: self.identity(),
            request_id: derived_id(&self.definition.incarnation, start.number),
            workflow_id_reuse_policy: reuse.into(),
            retry_policy: workflow.retry_policy,
            memo: workflow.memo,
            search_attributes: Some(SearchAttributes { indexed_fields: fields }),
            header: workflow.header,
            last_completion_result: last.and_then(|last| last.last_completion_result.clone()),
            continued_failure: last.and_then(|last| last.continued_failure.clone()),
            user_metadata: workflow.user_metadata,
            priority: workflow.priority,
            ..wf::StartWorkflowExecutionRequest::default()
        })
    }

    /// Whatever run of its chain is the current one.
    fn stop_request(&self, run: &RunningAction) -> Option<ErrandRequest> {
        let execution = Some(WorkflowExecution { workflow_id: run.workflow_id.clone(), run_id: String::new() });
        let (namespace, identity) = (self.definition.namespace.clone(), self.identity());
        match run.stop() {
            StopMode::Unspecified => None,
            StopMode::Cancel => Some(ErrandRequest::Cancel(Box::new(wf::RequestCancelWorkflowExecutionRequest {
                namespace,
                workflow_execution: execution,
                identity,
                request_id: derived_id(&run.run_id, run.number),
                first_execution_run_id: run.run_id.clone(),
                reason: CANCELLED.to_owned(),
                ..wf::RequestCancelWorkflowExecutionRequest::default()
            }))),
            StopMode::Terminate => Some(ErrandRequest::Terminate(Box::new(wf::TerminateWorkflowExecutionRequest {
                namespace,
                workflow_execution: execution,
                reason: TERMINATED.to_owned(),
                identity,
                first_execution_run_id: run.run_id.clone(),
                ..wf::TerminateWorkflowExecutionRequest::default()
            }))),
        }
    }

    fn identity(&self) -> String {
        format!("temporal-scheduler-{}-{}", self.definition.namespace, self.definition.schedule_id)
    }
}

impl StartingAction {
    /// Its nominal time, since 1970.
    fn second(&self) -> u64 {
        Duration::from_nanos(self.action.unwrap_or_default().nominal_time).as_secs()
    }

    /// `2026-12-17T14:00:00Z`
    fn second_as_text(&self) -> String {
        let second = i64::try_from(self.second()).unwrap_or(i64::MAX);
        let time = jiff::Timestamp::from_second(second).unwrap_or(jiff::Timestamp::MAX);
        Offset::UTC.to_datetime(time).strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
    }
}

/// The [second](StartingAction::second) with which the id of a workflow ends.
fn second_in(workflow_id: &str) -> Option<u64> {
    let text = workflow_id.get(workflow_id.len().checked_sub("2026-12-17T14:00:00Z".len())?..)?;
    u64::try_from(text.parse::<jiff::Timestamp>().ok()?.as_second()).ok()
}

fn json(text: &str) -> Payload {
    let metadata = [("encoding".to_owned(), b"json/plain".to_vec())];
    let data = serde_json::Value::from(text).to_string().into_bytes();
    Payload { metadata: metadata.into_iter().collect(), data, ..Payload::default() }
}
