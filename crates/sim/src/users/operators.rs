//! What operators do beside the workflows: they hold up activities, and search by an attribute that is new.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use temporalio_protos::temporal::api::common::v1::{Payload, SearchAttributes};
use temporalio_protos::temporal::api::enums::v1::IndexedValueType;
use temporalio_protos::temporal::api::operatorservice::v1 as operator;
use temporalio_protos::temporal::api::workflowservice::v1 as wf;

use super::requests::current;
use super::{OBSERVE_PAUSE, User};
use crate::client::{CALL_TIMEOUT, RETRY_PAUSE};
use crate::clock::elapsed;
use crate::nemesis::CHAOS;
use crate::program::{NAMESPACE, QUICK, Script, TAGGED};

/// A request that was held up on its way has arrived by then, or never will.
const ALL_HAVE_ARRIVED: Duration = CHAOS.saturating_add(CALL_TIMEOUT);
const ATTRIBUTE: &str = "Tag";
const TAGGED_MAX: usize = 4;

impl User {
    /// Whatever becomes of the requests, the workflow has to end as always.
    pub(super) async fn pauses_activities(mut self, script: Rc<Script>) {
        let program = &script.programs[0];
        let (namespace, execution) = (NAMESPACE.to_owned(), Some(current(&program.workflow_id)));
        let pause = wf::PauseActivityRequest {
            namespace: namespace.clone(),
            execution: execution.clone(),
            activity: Some(wf::pause_activity_request::Activity::Type("work".to_owned())),
            ..Default::default()
        };
        let activity = Some(wf::unpause_activity_request::Activity::Type("work".to_owned()));
        let unpause = wf::UnpauseActivityRequest { namespace, execution, activity, ..Default::default() };
        tokio::time::sleep(program.start_after).await;
        while elapsed() < CHAOS {
            let _: Result<wf::PauseActivityResponse, _> =
                self.client.call("PauseActivity", pause.clone(), CALL_TIMEOUT).await;
            tokio::time::sleep(program.signal_pause / 4).await;
            let _: Result<wf::UnpauseActivityResponse, _> =
                self.client.insist("UnpauseActivity", unpause.clone()).await;
            tokio::time::sleep(OBSERVE_PAUSE).await;
        }
        tokio::time::sleep(ALL_HAVE_ARRIVED.saturating_sub(elapsed())).await;
        let _: Result<wf::UnpauseActivityResponse, _> = self.client.insist("UnpauseActivity", unpause).await;
    }

    /// A node that has not heard of the attribute may refuse it. Who answers finds all that were acknowledged.
    pub(super) async fn searches(mut self, script: Rc<Script>) {
        tokio::time::sleep(script.pauses[3] / 2).await;
        let search_attributes = [(ATTRIBUTE.to_owned(), IndexedValueType::Keyword.into())].into();
        let request = operator::AddSearchAttributesRequest { namespace: NAMESPACE.to_owned(), search_attributes };
        let added: Result<operator::AddSearchAttributesResponse, _> =
            self.client.insist("AddSearchAttributes", request).await;
        if let Err(status) = added {
            return self.denied(TAGGED, "add an attribute", &status);
        }
        let mut started = BTreeSet::new();
        while started.is_empty() || elapsed() < CHAOS {
            if started.len() < TAGGED_MAX {
                started.insert(self.start_tagged(started.len()).await);
            }
            let query = format!("{ATTRIBUTE} = '{TAGGED}'");
            let request =
                wf::ListWorkflowExecutionsRequest { namespace: NAMESPACE.to_owned(), query, ..Default::default() };
            let listed: Result<wf::ListWorkflowExecutionsResponse, _> =
                self.client.call("ListWorkflowExecutions", request, CALL_TIMEOUT).await;
            if let Ok(listed) = listed {
                let found = listed.executions.into_iter().filter_map(|info| Some(info.execution?.workflow_id));
                let found = BTreeSet::from_iter(found);
                if found != started {
                    return self.wrong(TAGGED, format!("{started:?} were started, and {found:?} are found"));
                }
            }
            tokio::time::sleep(2 * OBSERVE_PAUSE).await;
        }
        for workflow_id in &started {
            self.follow(workflow_id).await;
        }
    }

    async fn start_tagged(&mut self, number: usize) -> String {
        let workflow_id = format!("{TAGGED}-{number}");
        let metadata = [("encoding".to_owned(), b"json/plain".to_vec())].into();
        let value = Payload { metadata, data: format!("{TAGGED:?}").into_bytes(), ..Default::default() };
        let request = wf::StartWorkflowExecutionRequest {
            search_attributes: Some(SearchAttributes { indexed_fields: [(ATTRIBUTE.to_owned(), value)].into() }),
            ..Self::start_of(&workflow_id, QUICK, 0)
        };
        loop {
            let answer: Result<wf::StartWorkflowExecutionResponse, _> =
                self.client.insist("StartWorkflowExecution", request.clone()).await;
            match answer {
                Ok(_) => return workflow_id,
                Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
    }
}
