//! What the cluster does by itself once it was asked to: schedules and batch jobs; and lists.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use temporalio_protos::temporal::api::batch::v1::BatchOperationTermination;
use temporalio_protos::temporal::api::common::v1::{Execution, WorkflowType};
use temporalio_protos::temporal::api::enums::v1::{BatchOperationState, ExecutionType, ScheduleOverlapPolicy};
use temporalio_protos::temporal::api::schedule::v1 as schedule;
use temporalio_protos::temporal::api::taskqueue::v1::TaskQueue;
use temporalio_protos::temporal::api::workflow::v1::NewWorkflowExecutionInfo;
use temporalio_protos::temporal::api::workflowservice::v1::{self as wf, start_batch_operation_request};
use tonic::Code;

use super::{OBSERVE_PAUSE, User};
use crate::client::CALL_TIMEOUT;
use crate::clock::{EPOCH, elapsed};
use crate::program::{BATCHED, DELETED, NAMESPACE, QUICK, SCHEDULED, Script, TASK_QUEUE, WAITING};
use crate::record::Event;
use crate::workflow::proto;

/// Seconds between two actions of the schedule.
const EVERY: i64 = 2;
/// When the schedule ends.
const SCHEDULED_UNTIL: Duration = Duration::from_secs(19);
/// How many executions a job ends.
const BATCH: usize = 3;
/// What was applied last may not be listed at once.
const LISTS_AFTER: Duration = Duration::from_secs(2);

impl User {
    /// A schedule takes each of its actions once, and none beside.
    pub(super) async fn schedules(mut self, script: Rc<Script>) {
        tokio::time::sleep(script.chain.pause).await;
        let until = EPOCH + SCHEDULED_UNTIL;
        let request = wf::CreateScheduleRequest {
            namespace: NAMESPACE.to_owned(),
            schedule_id: SCHEDULED.to_owned(),
            schedule: Some(every_two_seconds(SCHEDULED, until)),
            request_id: "create-schedule".to_owned(),
            ..Default::default()
        };
        let created: Result<wf::CreateScheduleResponse, _> = self.client.insist("CreateSchedule", request).await;
        if let Err(status) = created {
            return self.denied(SCHEDULED, "create schedule", &status);
        }
        let request =
            wf::DescribeScheduleRequest { namespace: NAMESPACE.to_owned(), schedule_id: SCHEDULED.to_owned() };
        let described: Result<wf::DescribeScheduleResponse, _> = self.client.insist("DescribeSchedule", request).await;
        let created = described.map(|described| described.info.and_then(|info| info.create_time).unwrap_or_default());
        let created = match created {
            Ok(created) => created.seconds,
            Err(status) => return self.denied(SCHEDULED, "describe schedule", &status),
        };
        let until = i64::try_from(until.as_secs()).unwrap_or(i64::MAX);
        let times = (created + 1..=until).filter(|seconds| seconds % EVERY == 0);
        let actions: Vec<_> = times.map(action_id).collect();
        self.record.push(Event::Scheduled { workflow_ids: actions.clone() });
        for action in &actions {
            while self.read(action).await.is_err() {
                tokio::time::sleep(OBSERVE_PAUSE).await;
            }
            self.follow(action).await;
        }
    }

    /// A job ends some executions. Once it is done, they have ended.
    pub(super) async fn batches(mut self, script: Rc<Script>) {
        let ids: Vec<_> = (0..BATCH).map(|number| format!("{BATCHED}-{number}")).collect();
        for id in &ids {
            self.start(id, WAITING, 0).await;
        }
        tokio::time::sleep(script.pauses[1] / 2).await;
        let target = |id: &String| Execution {
            r#type: ExecutionType::Workflow.into(),
            business_id: id.clone(),
            ..Default::default()
        };
        let operation = BatchOperationTermination { identity: "sim".to_owned(), ..Default::default() };
        let request = wf::StartBatchOperationRequest {
            namespace: NAMESPACE.to_owned(),
            job_id: BATCHED.to_owned(),
            reason: "as the program says".to_owned(),
            target_executions: ids.iter().map(target).collect(),
            operation: Some(start_batch_operation_request::Operation::TerminationOperation(operation)),
            ..Default::default()
        };
        let started: Result<wf::StartBatchOperationResponse, _> =
            self.client.insist("StartBatchOperation", request).await;
        match started {
            // An unacknowledged attempt has started it.
            Err(status) if status.code() != Code::AlreadyExists => return self.denied(BATCHED, "batch", &status),
            _ => {}
        }
        let request = wf::DescribeBatchOperationRequest { namespace: NAMESPACE.to_owned(), job_id: BATCHED.to_owned() };
        loop {
            tokio::time::sleep(OBSERVE_PAUSE).await;
            let described: Result<wf::DescribeBatchOperationResponse, _> =
                self.client.insist("DescribeBatchOperation", request.clone()).await;
            match described {
                Ok(job) if job.state() == BatchOperationState::Running => {}
                Ok(job) if job.state() == BatchOperationState::Completed && job.failure_operation_count == 0 => break,
                other => return self.wrong(BATCHED, format!("batch job: {other:?}")),
            }
        }
        for id in &ids {
            self.record.push(Event::TerminateAcknowledged { workflow_id: id.clone() });
            self.follow(id).await;
        }
    }

    /// What is deleted is gone, and does not come back.
    pub(super) async fn deletes(mut self, script: Rc<Script>) {
        tokio::time::sleep(script.pauses[2] / 3).await;
        self.start(DELETED, QUICK, 0).await;
        while !self.read(DELETED).await.is_ok_and(|(_, events)| events.last().is_some_and(crate::client::is_close)) {
            tokio::time::sleep(OBSERVE_PAUSE).await;
        }
        let request = wf::DeleteWorkflowExecutionRequest {
            namespace: NAMESPACE.to_owned(),
            workflow_execution: Some(super::requests::current(DELETED)),
        };
        let deleted: Result<wf::DeleteWorkflowExecutionResponse, _> =
            self.client.insist("DeleteWorkflowExecution", request).await;
        match deleted {
            // An unacknowledged attempt has deleted it.
            Err(status) if status.code() != Code::NotFound => return self.denied(DELETED, "delete", &status),
            _ => {}
        }
        let is_gone = |read: Result<_, tonic::Status>| read.is_err_and(|status| status.code() == Code::NotFound);
        while !is_gone(self.read(DELETED).await.map(drop)) {
            tokio::time::sleep(OBSERVE_PAUSE).await;
        }
        while elapsed() < crate::nemesis::CHAOS {
            tokio::time::sleep(OBSERVE_PAUSE).await;
            if self.read(DELETED).await.is_ok() {
                return self.wrong(DELETED, "was deleted, and is there again".to_owned());
            }
        }
    }

    /// Lists while things break. On one page, since runs that close change their place.
    pub(super) async fn glimpses(mut self) {
        let request = wf::ListWorkflowExecutionsRequest { namespace: NAMESPACE.to_owned(), ..Default::default() };
        while elapsed() < crate::nemesis::CHAOS {
            tokio::time::sleep(OBSERVE_PAUSE).await;
            let since = self.record.position();
            let page: Result<wf::ListWorkflowExecutionsResponse, _> =
                self.client.call("ListWorkflowExecutions", request.clone(), CALL_TIMEOUT).await;
            let Ok(page) = page else { continue };
            let executions =
                page.executions.iter().filter_map(|info| Some((info.execution.clone()?.run_id, info.status())));
            self.record.push(Event::Glimpsed { executions: executions.collect(), since });
        }
    }

    /// All that there is, once nothing changes any more.
    pub(super) async fn lists(mut self) {
        tokio::time::sleep(LISTS_AFTER).await;
        let mut executions = BTreeMap::new();
        let mut request =
            wf::ListWorkflowExecutionsRequest { namespace: NAMESPACE.to_owned(), page_size: 7, ..Default::default() };
        loop {
            let page: Result<wf::ListWorkflowExecutionsResponse, _> =
                self.client.call("ListWorkflowExecutions", request.clone(), CALL_TIMEOUT).await;
            let Ok(page) = page else {
                tokio::time::sleep(OBSERVE_PAUSE).await;
                continue;
            };
            for info in page.executions {
                let status = info.status();
                let execution = info.execution.unwrap_or_default();
                executions.insert((execution.workflow_id, execution.run_id), status);
            }
            if page.next_page_token.is_empty() {
                return self.record.push(Event::Listed { executions });
            }
            request.next_page_token = page.next_page_token;
        }
    }
}

pub(super) fn every_two_seconds(workflow_id: &str, until: Duration) -> schedule::Schedule {
    let seconds = i64::try_from(until.as_secs()).unwrap_or(i64::MAX);
    let interval = proto(Duration::from_secs(EVERY.unsigned_abs()));
    let start = NewWorkflowExecutionInfo {
        workflow_id: workflow_id.to_owned(),
        workflow_type: Some(WorkflowType { name: QUICK.to_owned() }),
        task_queue: Some(TaskQueue { name: TASK_QUEUE.to_owned(), ..Default::default() }),
        ..Default::default()
    };
    schedule::Schedule {
        spec: Some(schedule::ScheduleSpec {
            interval: vec![schedule::IntervalSpec { interval: Some(interval), phase: None }],
            end_time: Some(prost_types::Timestamp { seconds, nanos: 0 }),
            ..Default::default()
        }),
        action: Some(schedule::ScheduleAction {
            action: Some(schedule::schedule_action::Action::StartWorkflow(start)),
        }),
        policies: Some(schedule::SchedulePolicies {
            overlap_policy: ScheduleOverlapPolicy::AllowAll.into(),
            ..Default::default()
        }),
        state: None,
    }
}

/// The workflow that the schedule starts at this time.
fn action_id(seconds: i64) -> String {
    let (day, second) = (seconds.div_euclid(86_400), seconds.rem_euclid(86_400));
    // All runs take place on one day.
    assert_eq!(day, 21_990, "the epoch is on the 17th of March 2030");
    format!("{SCHEDULED}-2030-03-17T{:02}:{:02}:{:02}Z", second / 3600, second / 60 % 60, second % 60)
}
