//! What is answered by a worker while its caller waits: queries, and updates that start their workflow.

use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use temporalio_protos::temporal::api::enums::v1::WorkflowIdConflictPolicy;
use temporalio_protos::temporal::api::query::v1::WorkflowQuery;
use temporalio_protos::temporal::api::workflowservice::v1 as wf;
use wf::execute_multi_operation_request::{Operation, operation};
use wf::execute_multi_operation_response::response::Response;

use super::requests::current;
use super::{OBSERVE_PAUSE, User};
use crate::client::{CALL_TIMEOUT, RETRY_PAUSE, is_not_ready};
use crate::clock::elapsed;
use crate::nemesis::CHAOS;
use crate::program::{FINISH, NAMESPACE, QUERIED, Script, UPDATED, UPDATED_WITH_START, WAITING};
use crate::record::Event;
use crate::worker::POLL_TIMEOUT;
use crate::workflow::{SLOW, payloads};

/// Until then each may be waiting for a node that does not answer.
const WORKERS_ARE_BACK: Duration = CHAOS.saturating_add(POLL_TIMEOUT).saturating_add(CALL_TIMEOUT);

impl User {
    /// A query sees every signal that was acknowledged before it: with a workflow task that is to come, without one, and
    /// when the run has closed.
    pub(super) async fn queries(mut self, mut company: Vec<Self>) {
        self.start(QUERIED, WAITING, 0).await;
        let mut signals = 0;
        while elapsed() < CHAOS {
            self.signal(QUERIED, &format!("queried-{signals}")).await;
            signals += 1;
            self.query(signals).await;
            tokio::time::sleep(OBSERVE_PAUSE).await;
            join_all(company.iter_mut().chain([&mut self]).map(|user| user.query(signals))).await;
        }
        self.signal(QUERIED, FINISH).await;
        self.query(signals + 1).await;
        self.follow(QUERIED).await;
        self.query(signals + 1).await;
    }

    async fn query(&mut self, signals: usize) {
        let request = wf::QueryWorkflowRequest {
            namespace: NAMESPACE.to_owned(),
            execution: Some(current(QUERIED)),
            query: Some(WorkflowQuery { query_type: "signals".to_owned(), ..Default::default() }),
            ..Default::default()
        };
        loop {
            let answer: Result<wf::QueryWorkflowResponse, _> =
                self.client.insist("QueryWorkflow", request.clone()).await;
            match answer {
                Ok(answer) if answer.query_result == Some(payloads(signals.to_string())) => return,
                Ok(answer) => return self.wrong(QUERIED, format!("has {signals} signals, and answers {answer:?}")),
                Err(status) if is_not_ready(&status) => tokio::time::sleep(RETRY_PAUSE).await,
                Err(status) if status.message().starts_with("no poller") && elapsed() < WORKERS_ARE_BACK => {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                Err(status) => return self.denied(QUERIED, "query", &status),
            }
        }
    }

    /// Both rivals ask for the same updates, each of which would start the workflow.
    pub(super) async fn updates_with_start(mut self, script: Rc<Script>, rival: usize) {
        for index in 0..script.updated.updates {
            tokio::time::sleep(script.updated.pause).await;
            let name = if index % 2 == 0 { SLOW } else { "prompt" };
            self.update_with_start(&format!("{name}-{index}"), rival).await;
        }
        self.follow(UPDATED_WITH_START).await;
    }

    async fn update_with_start(&mut self, update_id: &str, rival: usize) {
        let start = wf::StartWorkflowExecutionRequest {
            request_id: format!("start-{update_id}-{rival}"),
            workflow_id_conflict_policy: WorkflowIdConflictPolicy::UseExisting.into(),
            ..Self::start_of(UPDATED_WITH_START, UPDATED, rival)
        };
        let update = Self::update_of(UPDATED_WITH_START, update_id, rival);
        let operations = [operation::Operation::StartWorkflow(start), operation::Operation::UpdateWorkflow(update)];
        let request = wf::ExecuteMultiOperationRequest {
            namespace: NAMESPACE.to_owned(),
            operations: operations.map(|operation| Operation { operation: Some(operation) }).into(),
            ..Default::default()
        };
        loop {
            let answer: Result<wf::ExecuteMultiOperationResponse, _> =
                self.client.insist("ExecuteMultiOperation", request.clone()).await;
            let responses = match answer {
                Ok(answer) => answer.responses,
                Err(status) if is_not_ready(&status) => Vec::new(),
                Err(status) => return self.denied(UPDATED_WITH_START, "update with start", &status),
            };
            for response in responses.into_iter().filter_map(|response| response.response) {
                let workflow_id = UPDATED_WITH_START.to_owned();
                match response {
                    Response::StartWorkflow(start) => {
                        self.record.push(Event::Joined { workflow_id, run_id: start.run_id })
                    }
                    Response::UpdateWorkflow(updated) => {
                        let Some(outcome) = updated.outcome.map(Box::new) else { continue };
                        let update_id = update_id.to_owned();
                        return self.record.push(Event::UpdateAcknowledged { workflow_id, update_id, outcome });
                    }
                }
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}
