//! Passes tasks and results between one client and one worker. The number of a run is the token of its tasks.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};

use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use prost::Message;
use temporalio_protos::temporal::api::enums::v1::{HistoryEventFilterType, TaskQueueKind};
use temporalio_protos::temporal::api::workflowservice::v1::{
    GetWorkflowExecutionHistoryRequest, PollActivityTaskQueueRequest, PollWorkflowTaskQueueRequest,
    RespondActivityTaskCompletedRequest, RespondWorkflowTaskCompletedRequest, StartWorkflowExecutionRequest,
};

use crate::grpc::{self, Call, Method};
use crate::peers::Caller;
use crate::run::{Awaited, Run};

#[derive(Default)]
pub(crate) struct Workflows {
    /// Those that are closed stay, so that they can be read.
    runs: Vec<Run>,
    /// By workflow id.
    numbers: HashMap<String, usize>,
    normal: Queue,
    sticky: Queue,
    activities: Queue,
    /// For the end of a run.
    waiting: HashMap<usize, Caller>,
    /// Must be durable before the answers leave.
    pub(crate) unlogged: Vec<u8>,
    pub(crate) answers: Vec<(Caller, Bytes)>,
}

/// Runs and pollers, each with its identity: of either, or of none.
#[derive(Default)]
struct Queue {
    runs: VecDeque<usize>,
    pollers: VecDeque<(Caller, String)>,
}

impl Workflows {
    pub(crate) fn take(&mut self, Call { method, message }: Call, caller: Caller) -> Result<()> {
        match method {
            Method::Greet => self.answers.push((caller, grpc::body(&()))),
            Method::Start => self.start(Message::decode(message)?, caller)?,
            Method::PollWorkflowTask => {
                let PollWorkflowTaskQueueRequest { task_queue, identity, .. } = Message::decode(message)?;
                let is_sticky = task_queue.is_some_and(|queue| queue.kind() == TaskQueueKind::Sticky);
                let queue = if is_sticky { &mut self.sticky } else { &mut self.normal };
                queue.pollers.push_back((caller, identity));
            }
            Method::PollActivity => {
                let PollActivityTaskQueueRequest { identity, .. } = Message::decode(message)?;
                self.activities.pollers.push_back((caller, identity));
            }
            Method::CompleteWorkflowTask => {
                let request = RespondWorkflowTaskCompletedRequest::decode(message)?;
                let number = self.number_of(&request.task_token)?;
                let awaited = self.runs[number].complete_workflow_task(request)?;
                self.acknowledge(number, awaited, (caller, grpc::body(&())));
            }
            Method::CompleteActivity => {
                let request = RespondActivityTaskCompletedRequest::decode(message)?;
                let number = self.number_of(&request.task_token)?;
                let awaited = self.runs[number].complete_activity(request);
                self.acknowledge(number, awaited, (caller, grpc::body(&())));
            }
            Method::History => self.read(Message::decode(message)?, caller)?,
        }
        self.hand_out();
        Ok(())
    }

    fn number_of(&self, token: &[u8]) -> Result<usize> {
        let number = usize::from_le_bytes(token.try_into()?);
        (number < self.runs.len()).then_some(number).context("a token of no run")
    }

    fn start(&mut self, request: StartWorkflowExecutionRequest, caller: Caller) -> Result<()> {
        let Entry::Vacant(entry) = self.numbers.entry(request.workflow_id.clone()) else {
            bail!("{} is started twice", request.workflow_id)
        };
        let number = *entry.insert(self.runs.len());
        let (run, answer) = Run::start(number, request);
        self.runs.push(run);
        self.acknowledge(number, Awaited::WorkflowTask, (caller, answer));
        Ok(())
    }

    /// Of a call that has changed the run.
    fn acknowledge(&mut self, number: usize, awaited: Awaited, answer: (Caller, Bytes)) {
        let run = &mut self.runs[number];
        run.log(&mut self.unlogged);
        self.answers.push(answer);
        match awaited {
            Awaited::WorkflowTask => self.normal.runs.push_back(number),
            Awaited::StickyTask => self.sticky.runs.push_back(number),
            Awaited::Activity => self.activities.runs.push_back(number),
            Awaited::Nothing => self.answers.extend(self.waiting.remove(&number).zip(run.end())),
        }
    }

    /// One call has added one run or one poller at most.
    fn hand_out(&mut self) {
        type Start = fn(&mut Run, String) -> Bytes;
        let queues: [(_, Start); 3] = [
            (&mut self.normal, Run::start_workflow_task),
            (&mut self.sticky, Run::start_workflow_task),
            (&mut self.activities, Run::start_activity),
        ];
        for (Queue { runs, pollers }, start) in queues {
            if let Some(&number) = runs.front()
                && let Some((caller, identity)) = pollers.pop_front()
            {
                runs.pop_front();
                self.answers.push((caller, start(&mut self.runs[number], identity)));
            }
        }
    }

    fn read(&mut self, request: GetWorkflowExecutionHistoryRequest, caller: Caller) -> Result<()> {
        let wants_end = request.history_event_filter_type() == HistoryEventFilterType::CloseEvent;
        let id = request.execution.unwrap_or_default().workflow_id;
        let number = *self.numbers.get(&id).with_context(|| format!("{id} was never started"))?;
        let run = &self.runs[number];
        match if wants_end { run.end() } else { Some(run.whole_history()) } {
            Some(body) => self.answers.push((caller, body)),
            None => drop(self.waiting.insert(number, caller)),
        }
        Ok(())
    }
}
