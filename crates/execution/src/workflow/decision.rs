//! What a command leads to.

use std::sync::Arc;
use std::time::Duration;

use base::RunId;
use temporalio_protos::temporal::api::activity::v1::ActivityOptions;
use temporalio_protos::temporal::api::history::v1::HistoryEvent;
use temporalio_protos::temporal::api::workflow::v1::WorkflowExecutionOptions;
use temporalio_protos::temporal::api::workflowservice::v1 as wf;

use crate::Rejection;
use crate::workflow::command::WorkflowTaskToken;
use crate::workflow::state::updates::UpdateStage;
use crate::workflow::state::{Change, RowKey, State, Task};

/// The outcome of a command: the changes to replicate, what to do after they are
/// committed, and the answer to give then.
#[derive(Clone, Debug)]
pub struct Decision {
    pub changes: Vec<Change>,
    /// With the changes folded in. Deciding has done that anyway.
    pub state: Arc<State>,
    /// What the changes touched, some of them more than once.
    pub rows: Vec<RowKey>,
    pub tasks: Vec<Task>,
    pub reply: Reply,
    /// A run that begins in the same batch (continue-as-new, retry, cron).
    pub new_run: Option<Box<NewRun>>,
}

#[derive(Clone, Debug)]
pub struct NewRun {
    pub run_id: RunId,
    /// Its first one, which begins with [`State::new`].
    pub decision: Decision,
}

/// The answer, given once the changes are committed.
#[derive(Clone, Debug, Default)]
pub enum Reply {
    #[default]
    Empty,
    WorkflowStarted {
        run_id: RunId,
    },
    WorkflowTaskStarted(Box<WorkflowTaskStarted>),
    WorkflowTaskCompleted {
        /// For `return_new_workflow_task`.
        new_task: Option<Box<WorkflowTaskStarted>>,
        /// Eagerly dispatched activities.
        activity_tasks: Vec<ActivityTaskStarted>,
        reset_history_event_id: i64,
    },
    /// The update with the id of the request is known now.
    Update(UpdateStage),
    ActivityTaskStarted(Box<ActivityTaskStarted>),
    Heartbeat {
        cancel_requested: bool,
        activity_paused: bool,
        activity_reset: bool,
    },
    /// The options of the last activity that was changed.
    ActivityOptions(Box<ActivityOptions>),
    /// The options of the run after their change.
    Options(Box<WorkflowExecutionOptions>),
    /// The task reference is stale; matching drops it.
    TaskGone,
    /// The changes are committed, and still the caller gets this error: a refused workflow
    /// task completion fails the task, an exceeded limit ends the run.
    Refused(Rejection),
}

/// A started workflow task, less its history and its token, which the runtime adds.
#[derive(Clone, Debug)]
pub struct WorkflowTaskStarted {
    pub response: wf::PollWorkflowTaskQueueResponse,
    /// First event to send: 1, or what a sticky worker has not seen.
    pub history_first_event_id: i64,
    /// Events before this id are written; what follows is in `tail`.
    pub history_next_event_id: i64,
    /// Events of this task that are not written yet. Each takes 2 KB, and was made in its box.
    pub tail: Vec<Box<HistoryEvent>>,
    /// What the completion's token must carry.
    pub token: WorkflowTaskToken,
}

/// A started activity task, less its token.
#[derive(Clone, Debug)]
pub struct ActivityTaskStarted {
    pub response: wf::PollActivityTaskQueueResponse,
    pub scheduled_event_id: i64,
    pub started_event_id: i64,
    pub attempt: i32,
    pub start_to_close: Duration,
}
