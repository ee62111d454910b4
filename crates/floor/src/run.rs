//! One run with one activity after the other: its events, each encoded once, and the answers that tell of them. Handing out a
//! task is not logged by itself, as with the server. What a request leaves to the server's defaults is always these.

use std::time::SystemTime;

use anyhow::{Result, bail};
use bytes::Bytes;
use prost_types::{Duration, Timestamp};
use temporalio_protos::temporal::api::command::v1::ScheduleActivityTaskCommandAttributes;
use temporalio_protos::temporal::api::command::v1::command::Attributes as Command;
use temporalio_protos::temporal::api::common::v1::{RetryPolicy, WorkflowExecution, WorkflowType};
use temporalio_protos::temporal::api::enums::v1::{EventType, WorkflowExecutionStatus};
use temporalio_protos::temporal::api::history::v1::history_event::Attributes as Event;
use temporalio_protos::temporal::api::history::v1::{self as history, HistoryEvent};
use temporalio_protos::temporal::api::taskqueue::v1::TaskQueue;
use temporalio_protos::temporal::api::workflowservice::v1::{
    PollActivityTaskQueueResponse, PollWorkflowTaskQueueResponse, RespondActivityTaskCompletedRequest,
    RespondWorkflowTaskCompletedRequest, StartWorkflowExecutionRequest, StartWorkflowExecutionResponse,
};
use uuid::Uuid;

use crate::grpc;

/// `History.events`, and `history` in the answers to a reader and to a poller.
const EVENTS: u32 = 1;
const HISTORY_OF_PAGE: u32 = 1;
const HISTORY_OF_TASK: u32 = 8;

/// Enough for a run with one activity.
const HISTORY_BYTES: usize = 1280;
const TASK_TIMEOUT: Option<Duration> = seconds(10);

/// What comes next.
#[derive(Clone, Copy)]
pub(crate) enum Awaited {
    WorkflowTask,
    StickyTask,
    Activity,
    Nothing,
}

#[derive(Default)]
pub(crate) struct Run {
    number: usize,
    namespace: String,
    execution: WorkflowExecution,
    workflow_type: Option<WorkflowType>,
    queue: Option<TaskQueue>,
    sticky_queue: Option<TaskQueue>,
    /// An encoded `History`; so much of it is in the log, and so much with the worker.
    history: Vec<u8>,
    logged: usize,
    told: usize,
    /// Where the event begins that has closed the run.
    end: Option<usize>,
    last_event_id: i64,
    /// Of the last event.
    time: Timestamp,
    previous_started_event_id: i64,
    /// One that is scheduled.
    activity: Option<Box<PollActivityTaskQueueResponse>>,
}

impl Run {
    pub(crate) fn start(number: usize, request: StartWorkflowExecutionRequest) -> (Self, Bytes) {
        let StartWorkflowExecutionRequest {
            namespace, workflow_id, workflow_type, task_queue, input, identity, ..
        } = request;
        let run_id = id(number, 0);
        let started = history::WorkflowExecutionStartedEventAttributes {
            workflow_type: workflow_type.clone(),
            task_queue: task_queue.clone(),
            input,
            workflow_task_timeout: TASK_TIMEOUT,
            original_execution_run_id: run_id.clone(),
            identity,
            first_execution_run_id: run_id.clone(),
            attempt: 1,
            first_workflow_task_backoff: seconds(0),
            workflow_id: workflow_id.clone(),
            ..Default::default()
        };
        let status = WorkflowExecutionStatus::Running.into();
        let answer = StartWorkflowExecutionResponse { run_id, started: true, status, ..Default::default() };
        let body = grpc::body(&answer);
        let mut run = Self {
            number,
            namespace,
            execution: WorkflowExecution { workflow_id, run_id: answer.run_id },
            workflow_type,
            queue: task_queue,
            history: Vec::with_capacity(HISTORY_BYTES),
            time: now(),
            ..Self::default()
        };
        run.add(EventType::WorkflowExecutionStarted, Event::WorkflowExecutionStartedEventAttributes(started));
        run.schedule_workflow_task();
        (run, body)
    }

    fn schedule_workflow_task(&mut self) -> Awaited {
        let scheduled = history::WorkflowTaskScheduledEventAttributes {
            task_queue: self.sticky_queue.as_ref().or(self.queue.as_ref()).cloned(),
            start_to_close_timeout: TASK_TIMEOUT,
            attempt: 1,
        };
        self.add(EventType::WorkflowTaskScheduled, Event::WorkflowTaskScheduledEventAttributes(scheduled));
        if self.sticky_queue.is_some() { Awaited::StickyTask } else { Awaited::WorkflowTask }
    }

    pub(crate) fn start_workflow_task(&mut self, identity: String) -> Bytes {
        let scheduled_time = std::mem::replace(&mut self.time, now());
        let started = history::WorkflowTaskStartedEventAttributes {
            scheduled_event_id: self.last_event_id,
            identity,
            request_id: id(self.number, self.last_event_id),
            history_size_bytes: self.history.len() as i64,
            ..Default::default()
        };
        self.add(EventType::WorkflowTaskStarted, Event::WorkflowTaskStartedEventAttributes(started));
        let task = PollWorkflowTaskQueueResponse {
            task_token: self.number.to_le_bytes().to_vec(),
            workflow_execution: Some(self.execution.clone()),
            workflow_type: self.workflow_type.clone(),
            previous_started_event_id: std::mem::replace(&mut self.previous_started_event_id, self.last_event_id),
            started_event_id: self.last_event_id,
            attempt: 1,
            workflow_execution_task_queue: self.queue.clone(),
            scheduled_time: Some(scheduled_time),
            started_time: Some(self.time),
            ..Default::default()
        };
        let told = std::mem::replace(&mut self.told, self.history.len());
        grpc::body_with(&task, HISTORY_OF_TASK, &self.history[if self.sticky_queue.is_some() { told } else { 0 }..])
    }

    pub(crate) fn complete_workflow_task(
        &mut self,
        mut request: RespondWorkflowTaskCompletedRequest,
    ) -> Result<Awaited> {
        self.time = now();
        self.sticky_queue = request.sticky_attributes.and_then(|sticky| sticky.worker_task_queue);
        let completed = history::WorkflowTaskCompletedEventAttributes {
            scheduled_event_id: self.last_event_id - 1,
            started_event_id: self.last_event_id,
            identity: request.identity,
            ..Default::default()
        };
        self.add(EventType::WorkflowTaskCompleted, Event::WorkflowTaskCompletedEventAttributes(completed));
        match request.commands.pop().and_then(|command| command.attributes) {
            Some(Command::ScheduleActivityTaskCommandAttributes(command)) => {
                self.schedule_activity(command);
                Ok(Awaited::Activity)
            }
            Some(Command::CompleteWorkflowExecutionCommandAttributes(command)) => {
                let completed = history::WorkflowExecutionCompletedEventAttributes {
                    result: command.result,
                    workflow_task_completed_event_id: self.last_event_id,
                    ..Default::default()
                };
                self.end = Some(self.history.len());
                let completed = Event::WorkflowExecutionCompletedEventAttributes(completed);
                self.add(EventType::WorkflowExecutionCompleted, completed);
                Ok(Awaited::Nothing)
            }
            _ => bail!("a workflow task neither asks for an activity nor ends its workflow"),
        }
    }

    fn schedule_activity(&mut self, command: ScheduleActivityTaskCommandAttributes) {
        let retry_policy = RetryPolicy {
            initial_interval: seconds(1),
            backoff_coefficient: 2.0,
            maximum_interval: seconds(100),
            ..Default::default()
        };
        self.activity = Some(Box::new(PollActivityTaskQueueResponse {
            task_token: self.number.to_le_bytes().to_vec(),
            workflow_namespace: self.namespace.clone(),
            workflow_type: self.workflow_type.clone(),
            workflow_execution: Some(self.execution.clone()),
            activity_type: command.activity_type.clone(),
            activity_id: command.activity_id.clone(),
            input: command.input.clone(),
            scheduled_time: Some(self.time),
            current_attempt_scheduled_time: Some(self.time),
            attempt: 1,
            start_to_close_timeout: command.start_to_close_timeout,
            retry_policy: Some(retry_policy.clone()),
            ..Default::default()
        }));
        let scheduled = history::ActivityTaskScheduledEventAttributes {
            activity_id: command.activity_id,
            activity_type: command.activity_type,
            task_queue: command.task_queue,
            input: command.input,
            schedule_to_close_timeout: seconds(0),
            schedule_to_start_timeout: seconds(0),
            start_to_close_timeout: command.start_to_close_timeout,
            heartbeat_timeout: seconds(0),
            workflow_task_completed_event_id: self.last_event_id,
            retry_policy: Some(retry_policy),
            ..Default::default()
        };
        self.add(EventType::ActivityTaskScheduled, Event::ActivityTaskScheduledEventAttributes(scheduled));
    }

    pub(crate) fn start_activity(&mut self, identity: String) -> Bytes {
        self.time = now();
        let started = history::ActivityTaskStartedEventAttributes {
            scheduled_event_id: self.last_event_id,
            identity,
            request_id: id(self.number, self.last_event_id),
            attempt: 1,
            ..Default::default()
        };
        self.add(EventType::ActivityTaskStarted, Event::ActivityTaskStartedEventAttributes(started));
        let mut task = self.activity.take().expect("only a run that has scheduled one is in the queue");
        task.started_time = Some(self.time);
        grpc::body(&task)
    }

    pub(crate) fn complete_activity(&mut self, request: RespondActivityTaskCompletedRequest) -> Awaited {
        self.time = now();
        let completed = history::ActivityTaskCompletedEventAttributes {
            result: request.result,
            scheduled_event_id: self.last_event_id - 1,
            started_event_id: self.last_event_id,
            identity: request.identity,
            ..Default::default()
        };
        self.add(EventType::ActivityTaskCompleted, Event::ActivityTaskCompletedEventAttributes(completed));
        self.schedule_workflow_task()
    }

    fn add(&mut self, kind: EventType, attributes: Event) {
        self.last_event_id += 1;
        let event = HistoryEvent {
            event_id: self.last_event_id,
            event_time: Some(self.time),
            event_type: kind.into(),
            task_id: self.last_event_id,
            attributes: Some(attributes),
            ..Default::default()
        };
        prost::encoding::message::encode(EVENTS, &event, &mut self.history);
    }

    /// Adds its number and the events that are not there yet.
    pub(crate) fn log(&mut self, log: &mut Vec<u8>) {
        log.extend(self.number.to_le_bytes());
        log.extend_from_slice(&self.history[self.logged..]);
        self.logged = self.history.len();
    }

    /// The page with its last event, once it is closed.
    pub(crate) fn end(&self) -> Option<Bytes> {
        Some(grpc::body_with(&(), HISTORY_OF_PAGE, &self.history[self.end?..]))
    }

    pub(crate) fn whole_history(&self) -> Bytes {
        grpc::body_with(&(), HISTORY_OF_PAGE, &self.history[..self.logged])
    }
}

/// Unique here, and for less than a random one costs.
fn id(run: usize, event_id: i64) -> String {
    let id = Uuid::from_u64_pair(run as u64, event_id.unsigned_abs());
    id.hyphenated().encode_lower(&mut Uuid::encode_buffer()).to_owned()
}

#[expect(clippy::disallowed_methods, reason = "the floor is never simulated")]
fn now() -> Timestamp {
    SystemTime::now().into()
}

const fn seconds(seconds: i64) -> Option<Duration> {
    Some(Duration { seconds, nanos: 0 })
}
