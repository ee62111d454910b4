//! What has to go by itself: runs whose retention is over, and those of a namespace that is deleted. Each story has a namespace
//! of its own, without workers. That no row of them stays is seen to by the module `expiry`.

use std::rc::Rc;
use std::time::Duration;

use temporalio_protos::temporal::api::common::v1::WorkflowExecution;
use temporalio_protos::temporal::api::enums::v1::{ArchivalState, WorkflowIdConflictPolicy, WorkflowIdReusePolicy};
use temporalio_protos::temporal::api::operatorservice::v1 as operator;
use temporalio_protos::temporal::api::workflowservice::v1 as wf;
use tonic::{Code, Status};

use super::{OBSERVE_PAUSE, User};
use crate::client::{CALL_TIMEOUT, RETRY_PAUSE, definite, is_close, is_unknown_namespace, pages};
use crate::clock::elapsed;
use crate::nemesis::CHAOS;
use crate::program::{BRIEF, BRIEF_RETENTION, DOOMED, Script, WAITING};
use crate::record::{Event, Sight};
use crate::workflow::proto;

/// Those end, too, of which nobody was told.
const RUN_TIMEOUT: Duration = Duration::from_secs(3);
/// So that the last ones go while things still break.
pub(super) const STARTS_END: Duration = Duration::from_secs(12);
/// By then every node has heard of the namespaces.
const ALL_HAVE_HEARD: Duration = CHAOS.saturating_add(Duration::from_secs(15));

impl User {
    /// One id has run after run, while the earlier ones are removed.
    pub(super) async fn expires(mut self) {
        self.register(BRIEF, ArchivalState::Disabled).await;
        let mut runs: Vec<String> = Vec::new();
        for turn in 0.. {
            if turn == 0 || elapsed() < STARTS_END {
                runs.extend(self.start_brief(BRIEF, turn).await);
            }
            let Some(newest) = runs.last() else { return };
            if self.look("").await == Some(Sight::Gone) && self.look(newest).await.is_some_and(Sight::is_there) {
                self.wrong(BRIEF, format!("has no current run, though {newest} is there"));
            }
            // Only the oldest can be next. It is looked at once more when it is gone.
            let oldest = runs[0].clone();
            if self.look(&oldest).await == Some(Sight::Gone) && self.look(&oldest).await == Some(Sight::Gone) {
                runs.remove(0);
            } else {
                tokio::time::sleep(OBSERVE_PAUSE).await;
            }
        }
    }

    /// The workflow has the name of its namespace.
    pub(super) async fn start_brief(&mut self, name: &str, turn: usize) -> Option<String> {
        let request = wf::StartWorkflowExecutionRequest {
            namespace: name.to_owned(),
            workflow_run_timeout: Some(proto(RUN_TIMEOUT)),
            workflow_id_reuse_policy: WorkflowIdReusePolicy::AllowDuplicate.into(),
            workflow_id_conflict_policy: WorkflowIdConflictPolicy::TerminateExisting.into(),
            ..Self::start_of(name, WAITING, turn)
        };
        let asked = elapsed();
        loop {
            let answer: Result<wf::StartWorkflowExecutionResponse, _> =
                self.client.insist("StartWorkflowExecution", request.clone()).await;
            match answer {
                Ok(started) => {
                    self.record.push(Event::Sighted { run_id: started.run_id.clone(), sight: Sight::Open, at: asked });
                    return Some(started.run_id);
                }
                Err(status) if is_unknown_namespace(&status) => tokio::time::sleep(RETRY_PAUSE).await,
                Err(status) => {
                    self.denied(name, "start", &status);
                    return None;
                }
            }
        }
    }

    /// At the current run if `run_id` is empty. None: nobody could say.
    async fn look(&mut self, run_id: &str) -> Option<Sight> {
        let execution = WorkflowExecution { workflow_id: BRIEF.to_owned(), run_id: run_id.to_owned() };
        let asked = elapsed();
        let (sight, at) = match pages(&mut self.client, BRIEF, execution, Vec::new()).await {
            Ok(events) => match events.last().filter(|last| is_close(last)).and_then(|last| last.event_time) {
                Some(time) => (Sight::Closed(base::Timestamp::from_proto(&time)), asked),
                None => (Sight::Open, asked),
            },
            Err(status) if is_unknown_namespace(&status) => return None,
            Err(status) if status.code() == Code::NotFound => (Sight::Gone, elapsed()),
            Err(status) => {
                self.denies(BRIEF, &status);
                return None;
            }
        };
        if !run_id.is_empty() {
            self.record.push(Event::Sighted { run_id: run_id.to_owned(), sight, at });
        }
        Some(sight)
    }

    /// A namespace is deleted, and at last forgotten.
    pub(super) async fn deletes_namespace(mut self, script: Rc<Script>) {
        self.register(DOOMED, ArchivalState::Disabled).await;
        let id = self.described(DOOMED).await.namespace_info.unwrap_or_default().id;
        tokio::time::sleep(script.pauses[0].saturating_sub(elapsed())).await;
        let request = operator::DeleteNamespaceRequest { namespace_id: id.clone(), ..Default::default() };
        loop {
            let answer: Result<operator::DeleteNamespaceResponse, _> =
                self.client.insist("DeleteNamespace", request.clone()).await;
            match answer {
                Ok(_) => break,
                // An unacknowledged attempt has deleted it.
                Err(status) if is_unknown_namespace(&status) && elapsed() > ALL_HAVE_HEARD => break,
                // Or it was a node that is behind.
                Err(_) => tokio::time::sleep(OBSERVE_PAUSE).await,
            }
        }
        while elapsed() < CHAOS || !self.describe_namespace("", &id).await.is_err_and(|status| definite(&status)) {
            tokio::time::sleep(OBSERVE_PAUSE).await;
        }
    }

    /// Starts workflows there that never end, whatever the answer: a node may not have heard of the deletion yet.
    pub(super) async fn fills_namespace(mut self) {
        for number in (0..).take_while(|_| elapsed() < CHAOS) {
            let request = wf::StartWorkflowExecutionRequest {
                namespace: DOOMED.to_owned(),
                ..Self::start_of(&format!("{DOOMED}-{number}"), WAITING, 0)
            };
            let answer: Result<wf::StartWorkflowExecutionResponse, _> =
                self.client.call("StartWorkflowExecution", request, CALL_TIMEOUT).await;
            self.record.trace(&format!("{DOOMED}-{number}: {:?}", answer.map_or_else(|no| no.code(), |_| Code::Ok)));
            tokio::time::sleep(RETRY_PAUSE * 2).await;
        }
    }

    pub(super) async fn register(&mut self, namespace: &str, archival: ArchivalState) {
        let request = wf::RegisterNamespaceRequest {
            namespace: namespace.to_owned(),
            workflow_execution_retention_period: Some(proto(BRIEF_RETENTION)),
            history_archival_state: archival.into(),
            visibility_archival_state: archival.into(),
            ..Default::default()
        };
        let answer: Result<wf::RegisterNamespaceResponse, _> = self.client.insist("RegisterNamespace", request).await;
        // An unacknowledged attempt may have registered it.
        if let Some(status) = answer.err().filter(|status| status.code() != Code::AlreadyExists) {
            self.denied(namespace, "register", &status);
        }
    }

    /// By the first node that has heard of it.
    pub(super) async fn described(&mut self, namespace: &str) -> wf::DescribeNamespaceResponse {
        loop {
            match self.describe_namespace(namespace, "").await {
                Ok(described) => return described,
                Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
    }

    async fn describe_namespace(&mut self, name: &str, id: &str) -> Result<wf::DescribeNamespaceResponse, Status> {
        let request =
            wf::DescribeNamespaceRequest { namespace: name.to_owned(), id: id.to_owned(), ..Default::default() };
        self.client.call("DescribeNamespace", request, CALL_TIMEOUT).await
    }
}
