//! The users of the simulated cluster: they start workflows, interfere with them, read
//! histories and write down what they were promised.

mod archived;
mod asking;
pub(crate) mod chains;
mod leftovers;
mod operators;
mod readers;
mod requests;
mod reuse;
mod schedules;
mod services;
mod stories;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::mem;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use temporalio_protos::temporal::api::common::v1::WorkflowExecution;
use temporalio_protos::temporal::api::enums::v1::{ArchivalState, HistoryEventFilterType};
use temporalio_protos::temporal::api::history::v1::HistoryEvent;
use temporalio_protos::temporal::api::namespace::v1::NamespaceConfig;
use temporalio_protos::temporal::api::workflowservice::v1 as wf;
use tokio::task::LocalSet;
use tonic::{Code, Status};

use crate::case::Case;
use crate::client::{CALL_TIMEOUT, Client, RETRY_PAUSE, definite, is_close, pages};
use crate::clock::elapsed;
use crate::nemesis::CHAOS;
use crate::program::{CROWD, NAMESPACE, Script};
use crate::record::{Event, Record};
use crate::worker::{self, Worker};

const OBSERVE_PAUSE: Duration = Duration::from_millis(700);
/// Before the first look at a workflow once nothing breaks any more: most are closed by then.
const LATE_PAUSE: Duration = Duration::from_millis(50);
/// Two users try to start each workflow.
const RIVALS: usize = 2;
const WORKERS: u64 = 2;

/// One user and what it writes to.
pub(super) struct User {
    client: Client,
    record: Record,
}

fn first_pause() -> Duration {
    if elapsed() < CHAOS { OBSERVE_PAUSE } else { LATE_PAUSE }
}

type Story = Pin<Box<dyn Future<Output = ()>>>;

/// What the users do, each by a name; rivals do the same thing together.
fn stories(script: &Rc<Script>, mut user: impl FnMut() -> User) -> Vec<(String, Story)> {
    let mut stories: Vec<(String, Story)> = Vec::new();
    let mut add = |name: &str, story: Story| stories.push((name.to_owned(), story));
    for program in &script.programs {
        for rival in 0..RIVALS {
            add(&program.workflow_id, Box::pin(user().works(program.clone(), rival)));
        }
    }
    for rival in 0..RIVALS {
        add("updates", Box::pin(user().updates(Rc::clone(script), rival)));
        add("joins", Box::pin(user().joins(Rc::clone(script), rival)));
    }
    for rival in 0..CROWD {
        add("crowds", Box::pin(user().crowds(Rc::clone(script), rival)));
    }
    add("children", Box::pin(user().has_children(Rc::clone(script))));
    add("cancels", Box::pin(user().cancels(Rc::clone(script))));
    add("terminates", Box::pin(user().terminates(Rc::clone(script))));
    let company = (0..script.reset_company).map(|_| user()).collect();
    add("resets", Box::pin(user().resets(Rc::clone(script), company)));
    add("chains", Box::pin(user().chains(Rc::clone(script))));
    add("fails", Box::pin(user().fails(Rc::clone(script))));
    add("recurs", Box::pin(user().recurs(Rc::clone(script))));
    add("schedules", Box::pin(user().schedules(Rc::clone(script))));
    add("batches", Box::pin(user().batches(Rc::clone(script))));
    add("deletes", Box::pin(user().deletes(Rc::clone(script))));
    add("reuses", Box::pin(user().reuses(Rc::clone(script))));
    add("watches", Box::pin(user().watches(Rc::clone(script))));
    add("expires", Box::pin(user().expires()));
    add("namespaces", Box::pin(user().deletes_namespace(Rc::clone(script))));
    add("namespaces", Box::pin(user().fills_namespace()));
    add("glimpses", Box::pin(user().glimpses(false)));
    add("archives", Box::pin(user().archives()));
    let company = (0..script.query_company).map(|_| user()).collect();
    add("queries", Box::pin(user().queries(company)));
    for rival in 0..RIVALS {
        add("updates-with-start", Box::pin(user().updates_with_start(Rc::clone(script), rival)));
    }
    add("pauses-activities", Box::pin(user().pauses_activities(Rc::clone(script))));
    add("triggers", Box::pin(user().triggers()));
    add("searches", Box::pin(user().searches(Rc::clone(script))));
    add("pages", Box::pin(user().glimpses(true)));
    add("backfills", Box::pin(user().backfills(Rc::clone(script))));
    for rival in 0..RIVALS {
        add("edits", Box::pin(user().edits(rival)));
    }
    add("looks-back", Box::pin(user().looks_back(Rc::clone(script))));
    for filter in [HistoryEventFilterType::AllEvent, HistoryEventFilterType::CloseEvent] {
        add("tails", Box::pin(user().tails(Rc::clone(script), filter)));
    }
    stories
}

/// The names of all stories.
pub(crate) fn names() -> BTreeSet<String> {
    let user = || User { client: Client::user(0), record: Record::default() };
    stories(&Rc::new(Script::new(0)), user).into_iter().map(|(name, _)| name).collect()
}

/// All users and the workers. Sets `done` when every workflow is closed and read.
pub(crate) async fn run(case: Case, record: Record, done: Rc<Cell<bool>>) -> turmoil::Result {
    let local = LocalSet::new();
    let seed = case.seed;
    let script = Rc::new(Script::new(seed));
    let mut count = 0;
    let mut user = || {
        count += 1;
        User { client: Client::user(seed ^ (count << 8) ^ 0x7573_6572), record: record.clone() }
    };
    let last = user();
    let told = stories(&script, user).into_iter().filter(|(name, _)| case.tells(name));
    let users: Vec<_> = told.map(|(_, story)| local.spawn_local(story)).collect();
    for index in 0..WORKERS {
        let worker = Worker::new(seed, index, Rc::clone(&script), record.clone());
        local.spawn_local(worker.clone().workflow_tasks(Client::worker(seed ^ 0x7774_0000 ^ index), false));
        local.spawn_local(worker.workflow_tasks(Client::worker(seed ^ 0x7374_0000 ^ index), true));
        let client = Client::worker(seed ^ 0x6174_0000 ^ index);
        local.spawn_local(worker::activity_tasks(client, Rc::clone(&script), record.clone()));
    }
    local
        .run_until(async {
            for user in users {
                user.await?;
            }
            last.lists().await;
            Ok::<_, tokio::task::JoinError>(())
        })
        .await?;
    done.set(true);
    Ok(())
}

/// Tells the id of the namespace once that is acknowledged.
pub(crate) async fn enable_archival(seed: u64, namespace_id: Rc<Cell<Option<String>>>) -> turmoil::Result {
    let config = NamespaceConfig { history_archival_state: ArchivalState::Enabled.into(), ..Default::default() };
    let request =
        wf::UpdateNamespaceRequest { namespace: NAMESPACE.to_owned(), config: Some(config), ..Default::default() };
    // Two of the three nodes that it knows may be silent, and it draws them by chance: ten tries were once too few.
    let mut client = Client::user(seed).hasty(CALL_TIMEOUT / 4);
    let updated: wf::UpdateNamespaceResponse = client.insist("UpdateNamespace", request).await?;
    namespace_id.set(updated.namespace_info.map(|info| info.id));
    Ok(())
}

/// Sets `done` when executions are neither listed nor counted.
pub(crate) async fn find_nothing(seed: u64, done: Rc<Cell<bool>>) -> turmoil::Result {
    let mut client = Client::user(seed);
    let list = wf::ListWorkflowExecutionsRequest { namespace: NAMESPACE.to_owned(), ..Default::default() };
    let count = wf::CountWorkflowExecutionsRequest { namespace: NAMESPACE.to_owned(), ..Default::default() };
    while !done.get() {
        tokio::time::sleep(RETRY_PAUSE).await;
        let listed: wf::ListWorkflowExecutionsResponse = client.insist("ListWorkflowExecutions", list.clone()).await?;
        let counted: wf::CountWorkflowExecutionsResponse =
            client.insist("CountWorkflowExecutions", count.clone()).await?;
        done.set(listed.executions.is_empty() && counted.count == 0);
    }
    Ok(())
}

impl User {
    /// Reads until the workflow is closed and nothing breaks any more, then for the last
    /// time. Says whether it is still there.
    async fn follow(&mut self, workflow_id: &str) -> bool {
        let mut closed = false;
        let mut pause = first_pause();
        while !closed || elapsed() < CHAOS {
            tokio::time::sleep(mem::replace(&mut pause, OBSERVE_PAUSE)).await;
            match self.read(workflow_id).await {
                Ok((run_id, events)) => {
                    closed = events.last().is_some_and(is_close);
                    self.record.push(Event::Observed { workflow_id: workflow_id.to_owned(), run_id, events });
                }
                Err(status) if self.denies(workflow_id, &status) => return false,
                Err(_) => {}
            }
        }
        self.conclude(workflow_id, "").await
    }

    /// Writes down what is left of a run, the current one if `run_id` is empty.
    async fn conclude(&mut self, workflow_id: &str, run_id: &str) -> bool {
        loop {
            let read = match run_id {
                "" => self.read(workflow_id).await,
                run_id => self.read_run(workflow_id, run_id).await.map(|events| (run_id.to_owned(), events)),
            };
            match read {
                Ok((run_id, events)) => {
                    self.record.push(Event::Final { workflow_id: workflow_id.to_owned(), run_id, events });
                    return true;
                }
                Err(status) if self.denies(workflow_id, &status) => return false,
                Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
    }

    /// Whether the answer to a reader denies a workflow that was started.
    fn denies(&self, workflow_id: &str, status: &Status) -> bool {
        // What has a cause was not said by a node: the connection broke.
        let is_said = std::error::Error::source(status).is_none();
        let denied = definite(status) || is_said && matches!(status.code(), Code::Internal | Code::DataLoss);
        if denied {
            self.denied(workflow_id, "read", status);
        }
        denied
    }

    fn denied(&self, workflow_id: &str, what: &str, status: &Status) {
        self.wrong(workflow_id, format!("{what}: {:?} {}", status.code(), status.message()));
    }

    /// A user was told what cannot be.
    fn wrong(&self, workflow_id: &str, answer: String) {
        self.record.push(Event::Denied { workflow_id: workflow_id.to_owned(), answer });
    }

    /// The whole history of the current run.
    async fn read(&mut self, workflow_id: &str) -> Result<(String, Vec<HistoryEvent>), Status> {
        let describe = wf::DescribeWorkflowExecutionRequest {
            namespace: NAMESPACE.to_owned(),
            execution: Some(WorkflowExecution { workflow_id: workflow_id.to_owned(), run_id: String::new() }),
        };
        let described: wf::DescribeWorkflowExecutionResponse =
            self.client.call("DescribeWorkflowExecution", describe, CALL_TIMEOUT).await?;
        let execution = described
            .workflow_execution_info
            .and_then(|info| info.execution)
            .ok_or_else(|| Status::internal("an answer without an execution"))?;
        let events = self.read_run(workflow_id, &execution.run_id).await?;
        Ok((execution.run_id, events))
    }

    /// The whole history of a run, once it is closed. None: somebody denies that there is one.
    async fn read_closed(&mut self, workflow_id: &str, run_id: &str) -> Option<Vec<HistoryEvent>> {
        let mut pause = first_pause();
        loop {
            tokio::time::sleep(mem::replace(&mut pause, OBSERVE_PAUSE)).await;
            match self.read_run(workflow_id, run_id).await {
                Ok(events) if events.last().is_some_and(is_close) => return Some(events),
                Err(status) if self.denies(workflow_id, &status) => return None,
                _ => {}
            }
        }
    }

    async fn read_run(&mut self, workflow_id: &str, run_id: &str) -> Result<Vec<HistoryEvent>, Status> {
        let execution = WorkflowExecution { workflow_id: workflow_id.to_owned(), run_id: run_id.to_owned() };
        let since = self.record.position();
        let events = pages(&mut self.client, NAMESPACE, execution, Vec::new()).await?;
        let last_event_id = events.last().map_or(0, |event| event.event_id);
        let (workflow_id, run_id) = (workflow_id.to_owned(), run_id.to_owned());
        self.record.push(Event::Read { workflow_id, run_id, since, last_event_id });
        Ok(events)
    }
}
