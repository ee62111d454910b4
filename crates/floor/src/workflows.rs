//! Passes tasks and results between one client and one worker. The id of a workflow is that of its run and the token
//! of its tasks, too. Events have what the bench reads; the requests that change something are the log.

use std::collections::{HashMap, VecDeque};

use anyhow::{Context as _, Result, bail};
use prost::Message;
use temporalio_protos::temporal::api::command::v1::command::Attributes as Command;
use temporalio_protos::temporal::api::common::v1::WorkflowExecution;
use temporalio_protos::temporal::api::enums::v1::TaskQueueKind;
use temporalio_protos::temporal::api::history::v1::history_event::Attributes as Event;
use temporalio_protos::temporal::api::history::v1::{
    ActivityTaskCompletedEventAttributes, History, HistoryEvent, WorkflowExecutionCompletedEventAttributes,
    WorkflowExecutionStartedEventAttributes,
};
use temporalio_protos::temporal::api::workflowservice::v1::{
    GetWorkflowExecutionHistoryRequest, GetWorkflowExecutionHistoryResponse, PollActivityTaskQueueResponse,
    PollWorkflowTaskQueueRequest, PollWorkflowTaskQueueResponse, RespondActivityTaskCompletedRequest,
    RespondWorkflowTaskCompletedRequest, StartWorkflowExecutionRequest,
};

use crate::grpc::{Answer, Call, Caller};

#[derive(Default)]
pub(crate) struct Workflows {
    runs: HashMap<Vec<u8>, Run>,
    normal: Queue<PollWorkflowTaskQueueResponse>,
    sticky: Queue<PollWorkflowTaskQueueResponse>,
    activities: Queue<PollActivityTaskQueueResponse>,
    /// Must be durable before the answers leave.
    pub(crate) unlogged: Vec<u8>,
    pub(crate) answers: Vec<Answer>,
}

#[derive(Default)]
struct Run {
    last_event_id: i64,
    end: Queue<GetWorkflowExecutionHistoryResponse>,
}

/// Messages and those who wait for one: of either, or of none.
#[derive(Default)]
struct Queue<M> {
    messages: VecDeque<M>,
    callers: VecDeque<Caller>,
}

impl<M: Message> Queue<M> {
    fn offer(&mut self, message: M) -> Option<Answer> {
        self.messages.push_back(message);
        Some(Answer::new(self.callers.pop_front()?, &self.messages.pop_front()?))
    }

    fn poll(&mut self, caller: Caller) -> Option<Answer> {
        self.callers.push_back(caller);
        let message = self.messages.pop_front()?;
        Some(Answer::new(self.callers.pop_front()?, &message))
    }
}

impl Workflows {
    pub(crate) fn take(&mut self, Call { uri, message, caller }: Call) -> Result<()> {
        let answer = match uri.path().rsplit('/').next().unwrap_or_default() {
            "GetSystemInfo" => Some(Answer::new(caller, &())),
            "PollActivityTaskQueue" => self.activities.poll(caller),
            "PollWorkflowTaskQueue" => match PollWorkflowTaskQueueRequest::decode(message)?.task_queue {
                Some(queue) if queue.kind() == TaskQueueKind::Sticky => self.sticky.poll(caller),
                _ => self.normal.poll(caller),
            },
            "GetWorkflowExecutionHistory" => {
                let id = GetWorkflowExecutionHistoryRequest::decode(message)?.execution.unwrap_or_default().workflow_id;
                self.run(id.as_bytes())?.end.poll(caller).inspect(|_| drop(self.runs.remove(id.as_bytes())))
            }
            method => {
                self.unlogged.extend_from_slice(&message);
                self.answers.push(Answer::new(caller, &()));
                match method {
                    "StartWorkflowExecution" => self.start(Message::decode(message)?)?,
                    "RespondWorkflowTaskCompleted" => self.complete_task(Message::decode(message)?)?,
                    "RespondActivityTaskCompleted" => self.complete_activity(Message::decode(message)?)?,
                    _ => bail!("{method} is no call of a workflow with activities"),
                }
            }
        };
        self.answers.extend(answer);
        Ok(())
    }

    fn run(&mut self, id: &[u8]) -> Result<&mut Run> {
        self.runs.get_mut(id).context("a workflow is asked for that is forgotten, or was never started")
    }

    fn start(&mut self, request: StartWorkflowExecutionRequest) -> Result<Option<Answer>> {
        let id = request.workflow_id.into_bytes();
        let started = WorkflowExecutionStartedEventAttributes { input: request.input, ..Default::default() };
        let run = self.runs.entry(id.clone()).or_default();
        Ok(self.normal.offer(run.task(id, [Event::WorkflowExecutionStartedEventAttributes(started)])?))
    }

    fn complete_task(&mut self, mut request: RespondWorkflowTaskCompletedRequest) -> Result<Option<Answer>> {
        let task_token = request.task_token;
        match request.commands.pop().and_then(|command| command.attributes) {
            Some(Command::ScheduleActivityTaskCommandAttributes(activity)) => {
                let task = PollActivityTaskQueueResponse { task_token, input: activity.input, ..Default::default() };
                Ok(self.activities.offer(task))
            }
            Some(Command::CompleteWorkflowExecutionCommandAttributes(done)) => {
                let done = WorkflowExecutionCompletedEventAttributes { result: done.result, ..Default::default() };
                let run = self.run(&task_token)?;
                let history = Some(run.history([Event::WorkflowExecutionCompletedEventAttributes(done)]));
                let answer = run.end.offer(GetWorkflowExecutionHistoryResponse { history, ..Default::default() });
                Ok(answer.inspect(|_| drop(self.runs.remove(&task_token))))
            }
            _ => bail!("a workflow task neither asks for an activity nor ends its workflow"),
        }
    }

    fn complete_activity(&mut self, request: RespondActivityTaskCompletedRequest) -> Result<Option<Answer>> {
        let completed = ActivityTaskCompletedEventAttributes { result: request.result, ..Default::default() };
        let events = [
            Event::WorkflowTaskCompletedEventAttributes(Default::default()),
            Event::ActivityTaskScheduledEventAttributes(Default::default()),
            Event::ActivityTaskStartedEventAttributes(Default::default()),
            Event::ActivityTaskCompletedEventAttributes(completed),
        ];
        let task = self.run(&request.task_token)?.task(request.task_token, events)?;
        Ok(self.sticky.offer(task))
    }
}

impl Run {
    fn history(&mut self, events: impl IntoIterator<Item = Event>) -> History {
        let numbered = events.into_iter().map(|event| {
            self.last_event_id += 1;
            HistoryEvent { event_id: self.last_event_id, attributes: Some(event), ..Default::default() }
        });
        History { events: numbered.collect() }
    }

    /// The workflow task that tells these events.
    fn task(&mut self, id: Vec<u8>, events: impl IntoIterator<Item = Event>) -> Result<PollWorkflowTaskQueueResponse> {
        let own = [
            Event::WorkflowTaskScheduledEventAttributes(Default::default()),
            Event::WorkflowTaskStartedEventAttributes(Default::default()),
        ];
        let execution = WorkflowExecution { run_id: str::from_utf8(&id)?.to_owned(), ..Default::default() };
        Ok(PollWorkflowTaskQueueResponse {
            task_token: id,
            workflow_execution: Some(execution),
            history: Some(self.history(events.into_iter().chain(own))),
            ..Default::default()
        })
    }
}
