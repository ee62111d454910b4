//! Readers whose page tokens outlive leaders: what they have put together has to be the history that everybody reads.

use std::rc::Rc;

use temporalio_protos::temporal::api::common::v1::WorkflowExecution;
use temporalio_protos::temporal::api::enums::v1::HistoryEventFilterType as Filter;
use temporalio_protos::temporal::api::history::v1::HistoryEvent;
use temporalio_protos::temporal::api::workflowservice::v1 as wf;
use tonic::Status;

use super::{OBSERVE_PAUSE, User};
use crate::client::is_close;
use crate::clock::elapsed;
use crate::nemesis::CHAOS;
use crate::program::{NAMESPACE, Script};
use crate::record::Event;

const PAGE_SIZE: i32 = 5;

impl User {
    /// From the newest event to the first, as the Web UI does.
    pub(super) async fn looks_back(mut self, script: Rc<Script>) {
        let execution = self.once_started(&script.programs[1].workflow_id).await;
        while elapsed() < CHAOS {
            let read = self.backwards(&execution).await;
            self.observed(&execution, read, begins);
        }
    }

    /// Waits for each event, as `temporal workflow show --follow` does; or only for the last one, as SDKs do for a result.
    pub(super) async fn tails(mut self, script: Rc<Script>, filter: Filter) {
        let execution = self.once_started(&script.programs[2].workflow_id).await;
        let read = self.until_closed(&execution, filter).await;
        let is_whole = |events: &[HistoryEvent]| {
            events.last().is_some_and(is_close)
                && if filter == Filter::CloseEvent { events.len() == 1 } else { begins(events) }
        };
        self.observed(&execution, read, is_whole);
    }

    async fn once_started(&mut self, workflow_id: &str) -> WorkflowExecution {
        loop {
            match self.read(workflow_id).await {
                Ok((run_id, _)) => return WorkflowExecution { workflow_id: workflow_id.to_owned(), run_id },
                Err(_) => tokio::time::sleep(OBSERVE_PAUSE).await,
            }
        }
    }

    async fn backwards(&mut self, execution: &WorkflowExecution) -> Result<Vec<HistoryEvent>, Status> {
        let mut request = wf::GetWorkflowExecutionHistoryReverseRequest {
            namespace: NAMESPACE.to_owned(),
            execution: Some(execution.clone()),
            maximum_page_size: PAGE_SIZE,
            ..Default::default()
        };
        let mut events = Vec::new();
        loop {
            tokio::time::sleep(OBSERVE_PAUSE / 2).await;
            let page: wf::GetWorkflowExecutionHistoryReverseResponse =
                self.client.insist("GetWorkflowExecutionHistoryReverse", request.clone()).await?;
            events.extend(page.history.unwrap_or_default().events);
            if page.next_page_token.is_empty() {
                events.reverse();
                return Ok(events);
            }
            request.next_page_token = page.next_page_token;
        }
    }

    async fn until_closed(
        &mut self,
        execution: &WorkflowExecution,
        filter: Filter,
    ) -> Result<Vec<HistoryEvent>, Status> {
        let mut request = wf::GetWorkflowExecutionHistoryRequest {
            namespace: NAMESPACE.to_owned(),
            execution: Some(execution.clone()),
            maximum_page_size: PAGE_SIZE,
            wait_new_event: true,
            history_event_filter_type: filter.into(),
            ..Default::default()
        };
        let mut events = Vec::new();
        loop {
            let page: wf::GetWorkflowExecutionHistoryResponse =
                self.client.insist("GetWorkflowExecutionHistory", request.clone()).await?;
            events.extend(page.history.unwrap_or_default().events);
            if page.next_page_token.is_empty() {
                return Ok(events);
            }
            request.next_page_token = page.next_page_token;
        }
    }

    fn observed(
        &self,
        execution: &WorkflowExecution,
        read: Result<Vec<HistoryEvent>, Status>,
        is_whole: impl Fn(&[HistoryEvent]) -> bool,
    ) {
        let WorkflowExecution { workflow_id, run_id } = execution.clone();
        match read {
            Ok(events) if is_whole(&events) => self.record.push(Event::Observed { workflow_id, run_id, events }),
            Ok(events) => {
                let ids: Vec<_> = events.iter().map(|event| event.event_id).collect();
                self.wrong(&workflow_id, format!("the pages have ended with the events {ids:?}"));
            }
            Err(status) => self.denied(&workflow_id, "read", &status),
        }
    }
}

fn begins(events: &[HistoryEvent]) -> bool {
    events.first().is_some_and(|event| event.event_id == 1)
}
