//! A worker over the public API: it knows the histories, asks the workflows' code what to
//! answer, and does activities, which fail as their program says.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use base::Reached;
use temporalio_protos::temporal::api::command::v1::command::Attributes;
use temporalio_protos::temporal::api::common::v1::{Payloads, WorkflowExecution};
use temporalio_protos::temporal::api::enums::v1::{EventType, QueryResultType, TaskQueueKind, WorkflowTaskFailedCause};
use temporalio_protos::temporal::api::failure::v1::{ApplicationFailureInfo, Failure, failure::FailureInfo};
use temporalio_protos::temporal::api::history::v1::HistoryEvent;
use temporalio_protos::temporal::api::query::v1::WorkflowQueryResult;
use temporalio_protos::temporal::api::taskqueue::v1::{StickyExecutionAttributes, TaskQueue};
use temporalio_protos::temporal::api::workflowservice::v1 as wf;
use tonic::Status;

use crate::client::{Client, definite, pages};
use crate::clock::elapsed;
use crate::program::{NAMESPACE, Script, TASK_QUEUE};
use crate::record::{Event, Record};
use crate::workflow::{self, payloads, proto};

pub(crate) const POLL_TIMEOUT: Duration = Duration::from_secs(6);
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
const STICKY_TIMEOUT: Duration = Duration::from_secs(2);
/// Each shift begins with a break.
const SHIFT: Duration = Duration::from_secs(3);
const BREAK: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(50);
/// Of workflow tasks, about.
const FAILS_EVERY: u64 = 17;
/// As for a local activity that takes long.
const GOES_ON_EVERY: u64 = 7;

type Task = wf::PollWorkflowTaskQueueResponse;

/// A worker process: it keeps the histories of its workflows, so that it can be sent only
/// what is new, on a queue of its own.
#[derive(Clone)]
pub(crate) struct Worker {
    script: Rc<Script>,
    /// What is known of each run, up to the start of its last task here.
    histories: Rc<RefCell<BTreeMap<String, Vec<HistoryEvent>>>>,
    sticky_queue: TaskQueue,
    /// Where it asks for the next tasks of its workflows. Some workers of the world cache nothing.
    wished_queue: Option<TaskQueue>,
    /// With the others, so that tasks pile up.
    takes_breaks: bool,
    /// Asks for activities and the next task with its answer. Now and then it fails a task, or wants another at once.
    is_like_an_sdk: bool,
    /// Of its tasks and results: none is given twice.
    numbers: Rc<Cell<u64>>,
    index: u64,
    record: Record,
}

impl Worker {
    pub(crate) fn new(seed: u64, index: u64, script: Rc<Script>, record: Record) -> Self {
        let sticky_queue = TaskQueue {
            name: format!("sticky-{index}"),
            kind: TaskQueueKind::Sticky.into(),
            normal_name: TASK_QUEUE.to_owned(),
        };
        // To the server it is one that has gone away after each task.
        let is_elsewhere = seed.is_multiple_of(3) && index > 0;
        let name = if is_elsewhere { "sticky-gone".to_owned() } else { sticky_queue.name.clone() };
        let wished_queue = (!seed.is_multiple_of(4)).then(|| TaskQueue { name, ..sticky_queue.clone() });
        let takes_breaks = seed % 6 == 3;
        Self {
            script,
            histories: Rc::default(),
            sticky_queue,
            wished_queue,
            takes_breaks,
            is_like_an_sdk: seed / 3 % 4 > index,
            numbers: Rc::default(),
            index,
            record,
        }
    }

    /// Polls for ever, either the common queue or the worker's own.
    pub(crate) async fn workflow_tasks(self, mut client: Client, sticky: bool) {
        let common = TaskQueue { name: TASK_QUEUE.to_owned(), ..Default::default() };
        let queue = if sticky { self.sticky_queue.clone() } else { common };
        loop {
            if self.takes_breaks {
                let of_shift = elapsed().as_millis() % SHIFT.as_millis();
                tokio::time::sleep(BREAK.saturating_sub(Duration::from_millis(of_shift as u64))).await;
            }
            let request = wf::PollWorkflowTaskQueueRequest {
                namespace: NAMESPACE.to_owned(),
                task_queue: Some(queue.clone()),
                identity: "sim-worker".to_owned(),
                ..Default::default()
            };
            let polled: Result<Task, _> = client.call("PollWorkflowTaskQueue", request, POLL_TIMEOUT).await;
            match polled {
                Ok(task) if task.task_token.is_empty() => {}
                Ok(task) if task.query.is_some() => drop(self.query_task(&mut client, task).await),
                Ok(mut task) => {
                    while let Some(next) = self.workflow_task(&mut client, task).await {
                        Reached::EagerWorkflowTask.note();
                        task = next;
                    }
                }
                Err(_) => tokio::time::sleep(PAUSE).await,
            }
        }
    }

    /// Returns the next one, if that came with the answer.
    async fn workflow_task(&self, client: &mut Client, task: Task) -> Option<Task> {
        let execution = task.workflow_execution.clone().unwrap_or_default();
        let WorkflowExecution { workflow_id, run_id } = execution.clone();
        let (task_token, started_event_id) = (task.task_token.clone(), task.started_event_id);
        let workflow_type = task.workflow_type.clone().unwrap_or_default().name;
        let (messages, queries) = (task.messages.clone(), Vec::from_iter(task.queries.keys().cloned()));
        // Without all of it nothing can be decided; the task will time out.
        let mut events = self.history(client, execution, task).await?;
        let turn = self.next_number();
        if self.is_like_an_sdk && turn.is_multiple_of(FAILS_EVERY) {
            fail(client, task_token).await;
            return None;
        }
        let mut fresh = || format!("worker {} result {}", self.index, self.next_number());
        let task = workflow::Task {
            workflow_id: &workflow_id,
            workflow_type: &workflow_type,
            events: &events,
            messages: &messages,
        };
        let decided = workflow::decide(&self.script, &task, &mut fresh)?;
        let result = WorkflowQueryResult {
            result_type: QueryResultType::Answered.into(),
            answer: Some(workflow::query(&events)),
            ..Default::default()
        };
        let answer = wf::RespondWorkflowTaskCompletedRequest {
            task_token,
            query_results: queries.into_iter().map(|id| (id, result.clone())).collect(),
            ..self.completion(decided, turn)
        };
        let answered: Result<wf::RespondWorkflowTaskCompletedResponse, _> =
            client.call("RespondWorkflowTaskCompleted", answer, CALL_TIMEOUT).await;
        // A task whose completion is lost may be given out again by another leader, with
        // another start: what is known of it holds only once it is answered.
        let answered = answered.ok()?;
        match answered.reset_history_event_id {
            0 => self.record.push(Event::TaskAcknowledged { workflow_id, run_id: run_id.clone(), started_event_id }),
            // Nothing was written of a task that only refused updates.
            last => events.retain(|event| event.event_id <= last),
        }
        self.histories.borrow_mut().insert(run_id, events);
        for activity in answered.activity_tasks {
            Reached::EagerActivity.note();
            let (script, record) = (Rc::clone(&self.script), self.record.clone());
            let mut client = Client::worker(self.next_number());
            tokio::task::spawn_local(async move { work(&mut client, &script, activity, &record).await });
        }
        answered.workflow_task.filter(|next| !next.task_token.is_empty())
    }

    fn completion(&self, decided: workflow::Answer, turn: u64) -> wf::RespondWorkflowTaskCompletedRequest {
        let workflow::Answer { mut commands, messages } = decided;
        for command in &mut commands {
            if let Some(Attributes::ScheduleActivityTaskCommandAttributes(activity)) = &mut command.attributes {
                activity.request_eager_execution = self.is_like_an_sdk;
            }
        }
        let sticky = |queue| StickyExecutionAttributes {
            worker_task_queue: Some(queue),
            schedule_to_start_timeout: Some(proto(STICKY_TIMEOUT)),
        };
        wf::RespondWorkflowTaskCompletedRequest {
            namespace: NAMESPACE.to_owned(),
            commands,
            messages,
            identity: "sim-worker".to_owned(),
            sticky_attributes: self.wished_queue.clone().map(sticky),
            return_new_workflow_task: self.is_like_an_sdk,
            force_create_new_workflow_task: self.is_like_an_sdk && turn.is_multiple_of(GOES_ON_EVERY),
            ..Default::default()
        }
    }

    /// A query that is a task of its own. It comes without events if the worker should have them.
    async fn query_task(
        &self,
        client: &mut Client,
        task: Task,
    ) -> Result<wf::RespondQueryTaskCompletedResponse, Status> {
        let execution = task.workflow_execution.unwrap_or_default();
        let mut events = task.history.unwrap_or_default().events;
        let is_current = |known: &Vec<HistoryEvent>| {
            known.last().is_some_and(|last| last.event_id == task.previous_started_event_id)
        };
        if events.is_empty() {
            events = self.histories.borrow().get(&execution.run_id).cloned().filter(is_current).unwrap_or_default();
        }
        if events.is_empty() || !task.next_page_token.is_empty() {
            events.extend(pages(client, NAMESPACE, execution, task.next_page_token).await?);
        }
        let answer = wf::RespondQueryTaskCompletedRequest {
            namespace: NAMESPACE.to_owned(),
            task_token: task.task_token,
            completed_type: QueryResultType::Answered.into(),
            query_result: Some(workflow::query(&events)),
            ..Default::default()
        };
        client.call("RespondQueryTaskCompleted", answer, CALL_TIMEOUT).await
    }

    fn next_number(&self) -> u64 {
        self.numbers.set(self.numbers.get() + 1);
        self.numbers.get()
    }

    /// The whole history up to the start of the task: what came with it, behind what is
    /// known already.
    async fn history(
        &self,
        client: &mut Client,
        execution: WorkflowExecution,
        task: Task,
    ) -> Option<Vec<HistoryEvent>> {
        let mut known = self.histories.borrow_mut().remove(&execution.run_id).unwrap_or_default();
        let mut events = task.history.unwrap_or_default().events;
        if !task.next_page_token.is_empty() {
            events.extend(pages(client, NAMESPACE, execution.clone(), task.next_page_token).await.ok()?);
        }
        self.observed(&execution, &events);
        let first = events.first().map_or(1, |event| event.event_id);
        if first > 1 {
            known.retain(|event| event.event_id < first);
            if known.last().is_none_or(|last| last.event_id + 1 != first) {
                // This worker does not know the beginning (any more).
                known = pages(client, NAMESPACE, execution.clone(), Vec::new()).await.ok()?;
                self.observed(&execution, &known);
                known.retain(|event| event.event_id < first);
            }
            known.extend(events);
            events = known;
        }
        events.last().is_some_and(|last| last.event_id == task.started_event_id).then_some(events)
    }

    /// Writes down what is certain of the events of one answer.
    fn observed(&self, execution: &WorkflowExecution, events: &[HistoryEvent]) {
        let WorkflowExecution { workflow_id, run_id } = execution.clone();
        self.record.push(Event::Observed { workflow_id, run_id, events: certain(events).to_vec() });
    }
}

async fn fail(client: &mut Client, task_token: Vec<u8>) {
    let answer = wf::RespondWorkflowTaskFailedRequest {
        namespace: NAMESPACE.to_owned(),
        task_token,
        cause: WorkflowTaskFailedCause::WorkflowWorkerUnhandledFailure.into(),
        ..Default::default()
    };
    let _: Result<wf::RespondWorkflowTaskFailedResponse, _> =
        client.call("RespondWorkflowTaskFailed", answer, CALL_TIMEOUT).await;
}

/// All but the start of a task at the end, and its scheduling, which may not be written either.
fn certain(events: &[HistoryEvent]) -> &[HistoryEvent] {
    match events {
        [certain @ .., scheduled, started]
            if scheduled.event_type() == EventType::WorkflowTaskScheduled
                && started.event_type() == EventType::WorkflowTaskStarted =>
        {
            certain
        }
        [certain @ .., last]
            if matches!(last.event_type(), EventType::WorkflowTaskScheduled | EventType::WorkflowTaskStarted) =>
        {
            certain
        }
        all => all,
    }
}

pub(crate) async fn activity_tasks(mut client: Client, script: Rc<Script>, record: Record) {
    loop {
        let request = wf::PollActivityTaskQueueRequest {
            namespace: NAMESPACE.to_owned(),
            task_queue: Some(TaskQueue { name: TASK_QUEUE.to_owned(), ..Default::default() }),
            identity: "sim-worker".to_owned(),
            ..Default::default()
        };
        let polled: Result<wf::PollActivityTaskQueueResponse, _> =
            client.call("PollActivityTaskQueue", request, POLL_TIMEOUT).await;
        let Ok(task) = polled else {
            tokio::time::sleep(PAUSE).await;
            continue;
        };
        if !task.task_token.is_empty() {
            work(&mut client, &script, task, &record).await;
        }
    }
}

async fn work(client: &mut Client, script: &Script, task: wf::PollActivityTaskQueueResponse, record: &Record) {
    let Some(program) = script.program(&task.workflow_execution.unwrap_or_default().workflow_id) else { return };
    let (workflow_id, activity_id, attempt) = (program.workflow_id.clone(), task.activity_id, task.attempt);
    if task.workflow_namespace != NAMESPACE {
        let answer = format!("an activity of namespace {:?}", task.workflow_namespace);
        record.push(Event::Denied { workflow_id: workflow_id.clone(), answer });
    }
    record.push(Event::ActivityStarted { workflow_id: workflow_id.clone(), activity_id: activity_id.clone(), attempt });
    let before = progress_of(task.heartbeat_details);
    let (workflow, activity) = (workflow_id.clone(), activity_id.clone());
    record.push(Event::ProgressGiven { workflow_id: workflow, activity_id: activity, attempt, progress: before });
    for progress in before + 1..=before + program.heartbeats {
        tokio::time::sleep(PAUSE).await;
        match heartbeat(client, &task.task_token, progress).await {
            Ok(_) => {
                let (workflow_id, activity_id) = (workflow_id.clone(), activity_id.clone());
                record.push(Event::ProgressAcknowledged { workflow_id, activity_id, attempt, progress });
            }
            // Its time is over, and somebody else may be at it.
            Err(status) if definite(&status) => return,
            Err(_) => {}
        }
    }
    tokio::time::sleep(PAUSE).await;
    if attempt <= program.failures {
        let answer = wf::RespondActivityTaskFailedRequest {
            namespace: NAMESPACE.to_owned(),
            task_token: task.task_token,
            failure: Some(Failure {
                message: "as the program says".to_owned(),
                failure_info: Some(FailureInfo::ApplicationFailureInfo(ApplicationFailureInfo::default())),
                ..Default::default()
            }),
            identity: "sim-worker".to_owned(),
            ..Default::default()
        };
        let _: Result<wf::RespondActivityTaskFailedResponse, _> =
            client.call("RespondActivityTaskFailed", answer, CALL_TIMEOUT).await;
        return;
    }
    if attempt <= program.failures + program.silences {
        return;
    }
    let answer = wf::RespondActivityTaskCompletedRequest {
        namespace: NAMESPACE.to_owned(),
        task_token: task.task_token,
        identity: "sim-worker".to_owned(),
        ..Default::default()
    };
    let answered: Result<wf::RespondActivityTaskCompletedResponse, _> =
        client.call("RespondActivityTaskCompleted", answer, CALL_TIMEOUT).await;
    if answered.is_ok() {
        record.push(Event::ActivityAcknowledged { workflow_id, activity_id, attempt });
    }
}

async fn heartbeat(
    client: &mut Client,
    task_token: &[u8],
    progress: u64,
) -> Result<wf::RecordActivityTaskHeartbeatResponse, Status> {
    let request = wf::RecordActivityTaskHeartbeatRequest {
        namespace: NAMESPACE.to_owned(),
        task_token: task_token.to_vec(),
        details: Some(payloads(progress.to_string())),
        identity: "sim-worker".to_owned(),
        ..Default::default()
    };
    client.call("RecordActivityTaskHeartbeat", request, CALL_TIMEOUT).await
}

/// What the last heartbeat said; 0: there was none.
fn progress_of(details: Option<Payloads>) -> u64 {
    let payload = details.and_then(|details| details.payloads.into_iter().next());
    payload.map_or(0, |payload| String::from_utf8_lossy(&payload.data).parse().expect("a heartbeat of this worker"))
}
