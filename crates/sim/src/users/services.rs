//! What the cluster does by itself once it was asked to: batch jobs and deletions; and lists.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use temporalio_protos::temporal::api::batch::v1::{BatchOperationSignal, BatchOperationTermination};
use temporalio_protos::temporal::api::common::v1::Execution;
use temporalio_protos::temporal::api::enums::v1::{BatchOperationState, ExecutionType};
use temporalio_protos::temporal::api::workflowservice::v1::{self as wf, start_batch_operation_request::Operation};
use tonic::Code;

use super::{OBSERVE_PAUSE, User};
use crate::client::CALL_TIMEOUT;
use crate::clock::elapsed;
use crate::nemesis::CHAOS;
use crate::program::{BATCHED, DELETED, NAMESPACE, QUICK, Script, WAITING};
use crate::record::Event;

/// How many executions a job has.
const BATCH: i64 = 3;
/// What was applied last may not be listed at once.
const LISTS_AFTER: Duration = Duration::from_secs(2);
const PAGE_SIZE: i32 = 7;

impl User {
    /// One job signals what a query finds, another one ends what it names. Once a job is done, each has had that once.
    pub(super) async fn batches(mut self, script: Rc<Script>) {
        let ids: Vec<_> = (0..BATCH).map(|number| format!("{BATCHED}-{number}")).collect();
        for id in &ids {
            self.start(id, WAITING, 0).await;
        }
        tokio::time::sleep(script.pauses[1] / 4).await;
        let (identity, name) = ("sim".to_owned(), BATCHED.to_owned());
        let signal = BatchOperationSignal { signal: name.clone(), identity: identity.clone(), ..Default::default() };
        let by_query = wf::StartBatchOperationRequest {
            job_id: "signals".to_owned(),
            visibility_query: format!("WorkflowId STARTS_WITH '{BATCHED}-'"),
            operation: Some(Operation::SignalOperation(signal)),
            ..Default::default()
        };
        for id in &ids {
            self.record.push(Event::SignalInvoked { workflow_id: id.clone(), name: name.clone() });
        }
        if let Err(wrong) = self.job(by_query).await {
            return self.wrong(BATCHED, wrong);
        }
        for id in &ids {
            self.record.push(Event::SignalAcknowledged { workflow_id: id.clone(), name: name.clone() });
        }
        tokio::time::sleep(script.pauses[1] / 4).await;
        let target = |id: &String| Execution {
            r#type: ExecutionType::Workflow.into(),
            business_id: id.clone(),
            ..Default::default()
        };
        let termination = BatchOperationTermination { identity, ..Default::default() };
        let by_names = wf::StartBatchOperationRequest {
            job_id: "terminates".to_owned(),
            target_executions: ids.iter().map(target).collect(),
            operation: Some(Operation::TerminationOperation(termination)),
            ..Default::default()
        };
        if let Err(wrong) = self.job(by_names).await {
            return self.wrong(BATCHED, wrong);
        }
        for id in &ids {
            self.record.push(Event::TerminateAcknowledged { workflow_id: id.clone() });
            self.follow(id).await;
        }
    }

    /// Until it is done.
    async fn job(&mut self, request: wf::StartBatchOperationRequest) -> Result<(), String> {
        let (namespace, reason) = (NAMESPACE.to_owned(), "as the program says".to_owned());
        let describe =
            wf::DescribeBatchOperationRequest { namespace: namespace.clone(), job_id: request.job_id.clone() };
        let request = wf::StartBatchOperationRequest { namespace, reason, ..request };
        match self.client.insist::<_, wf::StartBatchOperationResponse>("StartBatchOperation", request).await {
            // An unacknowledged attempt has started it.
            Err(status) if status.code() != Code::AlreadyExists => return Err(format!("start of a job: {status}")),
            _ => {}
        }
        loop {
            tokio::time::sleep(OBSERVE_PAUSE).await;
            let described: Result<wf::DescribeBatchOperationResponse, _> =
                self.client.insist("DescribeBatchOperation", describe.clone()).await;
            let is_all_done = |job: &wf::DescribeBatchOperationResponse| {
                [job.total_operation_count, job.complete_operation_count, job.failure_operation_count]
                    == [BATCH, BATCH, 0]
            };
            match described {
                Ok(job) if job.state() == BatchOperationState::Running => {}
                Ok(job) if job.state() == BatchOperationState::Completed && is_all_done(&job) => return Ok(()),
                other => return Err(format!("batch job: {other:?}")),
            }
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
        while elapsed() < CHAOS {
            tokio::time::sleep(OBSERVE_PAUSE).await;
            if self.read(DELETED).await.is_ok() {
                return self.wrong(DELETED, "was deleted, and is there again".to_owned());
            }
        }
    }

    /// Lists while things break: on one page, or on many that come from any nodes and leaders.
    pub(super) async fn glimpses(mut self, is_paged: bool) {
        let page_size = if is_paged { PAGE_SIZE } else { 0 };
        let mut request =
            wf::ListWorkflowExecutionsRequest { namespace: NAMESPACE.to_owned(), page_size, ..Default::default() };
        let (mut pages, mut since) = (Vec::new(), 0);
        while elapsed() < CHAOS || !pages.is_empty() {
            tokio::time::sleep(if is_paged { OBSERVE_PAUSE / 2 } else { OBSERVE_PAUSE }).await;
            if pages.is_empty() {
                since = self.record.position();
            }
            let page: wf::ListWorkflowExecutionsResponse =
                match self.client.call("ListWorkflowExecutions", request.clone(), CALL_TIMEOUT).await {
                    Ok(page) => page,
                    Err(status) if status.code() == Code::InvalidArgument => {
                        return self.denied("all", "list", &status);
                    }
                    Err(_) => continue,
                };
            let executions =
                page.executions.iter().filter_map(|info| Some((info.execution.clone()?.run_id, info.status())));
            pages.push(executions.collect());
            request.next_page_token = page.next_page_token;
            if request.next_page_token.is_empty() {
                self.record.push(Event::Glimpsed { pages: std::mem::take(&mut pages), since });
            }
        }
    }

    /// All that there is, once nothing changes any more.
    pub(super) async fn lists(mut self) {
        tokio::time::sleep(LISTS_AFTER).await;
        let mut executions = BTreeMap::new();
        let mut request = wf::ListWorkflowExecutionsRequest {
            namespace: NAMESPACE.to_owned(),
            page_size: PAGE_SIZE,
            ..Default::default()
        };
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
