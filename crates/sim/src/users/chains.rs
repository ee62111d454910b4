//! Workflows that go on in another run: as new, after a failure, or by the clock.

use std::rc::Rc;

use temporalio_protos::temporal::api::common::v1::{RetryPolicy, WorkflowExecution};
use temporalio_protos::temporal::api::history::v1::HistoryEvent;
use temporalio_protos::temporal::api::history::v1::history_event::Attributes as A;
use temporalio_protos::temporal::api::workflowservice::v1 as wf;

use super::User;
use crate::program::{CHAINED, CRON, FAILING, QUICK, Script};
use crate::workflow::proto;

/// What a chain may be as long as before it hangs for ever.
const RUNS_MAX: usize = 200;

impl User {
    /// Signals come in while it goes on as new.
    pub(super) async fn chains(mut self, script: Rc<Script>) {
        tokio::time::sleep(script.chain.pause).await;
        let Some(first) = self.start_chain(Self::start_of(CHAINED, CHAINED, 0)).await else { return };
        for number in 0..script.chain.links {
            tokio::time::sleep(script.chain.pause / 2).await;
            self.signal(CHAINED, &format!("on-the-way-{number}")).await;
        }
        self.conclude_chain(CHAINED, first).await;
    }

    /// Fails a few times, and is tried again by the server.
    pub(super) async fn fails(mut self, script: Rc<Script>) {
        tokio::time::sleep(script.chain.pause / 3).await;
        let policy = RetryPolicy {
            initial_interval: Some(proto(script.chain.pause / 10)),
            backoff_coefficient: 1.0,
            ..Default::default()
        };
        let request =
            wf::StartWorkflowExecutionRequest { retry_policy: Some(policy), ..Self::start_of(FAILING, FAILING, 0) };
        let Some(first) = self.start_chain(request).await else { return };
        self.conclude_chain(FAILING, first).await;
    }

    /// Runs every two seconds until somebody ends it.
    pub(super) async fn recurs(mut self, script: Rc<Script>) {
        let request = wf::StartWorkflowExecutionRequest {
            cron_schedule: "@every 2s".to_owned(),
            ..Self::start_of(CRON, QUICK, 0)
        };
        let Some(first) = self.start_chain(request).await else { return };
        tokio::time::sleep(script.pauses[0]).await;
        self.terminate(CRON).await;
        self.conclude_chain(CRON, first).await;
    }

    /// The id of its first run. A start whose answer was lost is refused once a later run is the current one, and
    /// still has begun the chain.
    async fn start_chain(&mut self, request: wf::StartWorkflowExecutionRequest) -> Option<String> {
        let execution = Some(WorkflowExecution { workflow_id: request.workflow_id.clone(), run_id: String::new() });
        let describe = wf::DescribeWorkflowExecutionRequest { namespace: request.namespace.clone(), execution };
        if let Some(first) = self.start_with(request).await {
            return Some(first);
        }
        let described: wf::DescribeWorkflowExecutionResponse =
            self.client.insist("DescribeWorkflowExecution", describe).await.ok()?;
        Some(described.workflow_execution_info?.first_run_id)
    }

    /// Writes down each run, from the first one to the one that has no successor.
    async fn conclude_chain(&mut self, workflow_id: &str, first: String) {
        let mut run_id = first;
        for _ in 0..RUNS_MAX {
            let Some(events) = self.read_closed(workflow_id, &run_id).await else { return };
            if !self.conclude(workflow_id, &run_id).await {
                return;
            }
            match events.last().and_then(successor) {
                Some(next) => run_id = next.to_owned(),
                None => return,
            }
        }
    }
}

/// The run that follows the one with this closing event.
pub(crate) fn successor(event: &HistoryEvent) -> Option<&str> {
    let next = match event.attributes.as_ref()? {
        A::WorkflowExecutionContinuedAsNewEventAttributes(a) => &a.new_execution_run_id,
        A::WorkflowExecutionCompletedEventAttributes(a) => &a.new_execution_run_id,
        A::WorkflowExecutionFailedEventAttributes(a) => &a.new_execution_run_id,
        A::WorkflowExecutionTimedOutEventAttributes(a) => &a.new_execution_run_id,
        _ => return None,
    };
    Some(next.as_str()).filter(|next| !next.is_empty())
}
