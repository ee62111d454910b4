//! Runs that go to the archive while things break. A reader must find each at any moment, and get every event once, also if
//! the run goes between two of its pages. Source: rfd/0016.

use std::collections::VecDeque;

use prost::Message;
use temporalio_protos::temporal::api::common::v1::WorkflowExecution;
use temporalio_protos::temporal::api::enums::v1::ArchivalState;
use temporalio_protos::temporal::api::workflowservice::v1 as wf;

use super::leftovers::STARTS_END;
use super::{OBSERVE_PAUSE, User};
use crate::client::{RETRY_PAUSE, is_close, is_unknown_namespace};
use crate::clock::elapsed;
use crate::program::ARCHIVED;

impl User {
    pub(super) async fn archives(mut self) {
        self.register(ARCHIVED, ArchivalState::Enabled).await;
        // A cluster without an archive overlooks that wish.
        if self.described(ARCHIVED).await.config.unwrap_or_default().history_archival_uri.is_empty() {
            return;
        }
        let mut runs = VecDeque::new();
        for turn in 0.. {
            if turn == 0 || elapsed() < STARTS_END {
                runs.extend(self.start_brief(ARCHIVED, turn).await);
            }
            let Some(oldest) = runs.pop_front() else { return };
            match self.is_archived(&oldest).await {
                Ok(true) => {}
                Ok(false) => runs.push_front(oldest),
                Err(wrong) => return self.wrong(ARCHIVED, format!("run {oldest} {wrong}")),
            }
        }
    }

    /// Reads it slowly, in the smallest pages.
    async fn is_archived(&mut self, run_id: &str) -> Result<bool, String> {
        let mut request = wf::GetWorkflowExecutionHistoryRequest {
            namespace: ARCHIVED.to_owned(),
            execution: Some(WorkflowExecution { workflow_id: ARCHIVED.to_owned(), run_id: run_id.to_owned() }),
            maximum_page_size: 1,
            ..Default::default()
        };
        let mut events = Vec::new();
        let is_archived = loop {
            let page: wf::GetWorkflowExecutionHistoryResponse =
                self.insist_there("GetWorkflowExecutionHistory", &request).await?;
            events.extend(page.history.unwrap_or_default().events);
            request.next_page_token = page.next_page_token;
            tokio::time::sleep(OBSERVE_PAUSE).await;
            if request.next_page_token.is_empty() {
                break page.archived;
            }
        };
        let ids: Vec<_> = events.iter().map(|event| event.event_id).collect();
        if !ids.iter().zip(1..).all(|(id, place)| *id == place) || is_archived && !events.last().is_some_and(is_close) {
            return Err(format!("has the events {ids:?}"));
        }
        if is_archived {
            self.find_listed(run_id).await?;
        }
        Ok(is_archived)
    }

    async fn find_listed(&mut self, run_id: &str) -> Result<(), String> {
        let request =
            wf::ListArchivedWorkflowExecutionsRequest { namespace: ARCHIVED.to_owned(), ..Default::default() };
        let listed: wf::ListArchivedWorkflowExecutionsResponse =
            self.insist_there("ListArchivedWorkflowExecutions", &request).await?;
        let executions = listed.executions.iter().filter_map(|info| info.execution.as_ref());
        match executions.filter(|execution| execution.run_id == run_id).count() {
            1 => Ok(()),
            times => Err(format!("is {times} times in the list of the archive")),
        }
    }

    /// Also while a node has not heard of the namespace.
    async fn insist_there<Req, Res>(&mut self, method: &str, request: &Req) -> Result<Res, String>
    where
        Req: Message + Clone + 'static,
        Res: Message + Default + 'static,
    {
        loop {
            match self.client.insist(method, request.clone()).await {
                Err(status) if is_unknown_namespace(&status) => tokio::time::sleep(RETRY_PAUSE).await,
                answer => {
                    return answer.map_err(|status| format!("{method}: {:?} {}", status.code(), status.message()));
                }
            }
        }
    }
}
