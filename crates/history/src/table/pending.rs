//! Table PENDING: `cell | 5 | ns | workflow id | run id -> PendingTasks`.
//!
//! The run has tasks that were not started. A new leader finds its whole backlog here. Rows of runs
//! that have waited for long list the tasks, so that a new leader does not read all those runs:
//! their inputs may be many GB.

use base::{Cell, Timestamp};
use bytes::Bytes;
use execution::workflow::{ActivityTaskRef, Task, WorkflowTaskRef};
use prost::{DecodeError, Message};
use temporalio_protos::temporal::api::common::v1::Priority;

use super::key::{Table, after_prefix, header, run_prefix, split, take_run};
use super::value::{PendingTask, PendingTasks};
use crate::run::RunKey;

/// Of a run with more, the state tells.
const TASKS_MAX: usize = 100;

pub(crate) fn key(run: &RunKey) -> Vec<u8> {
    run_prefix(Table::Pending, run)
}

/// Of all rows of a cell.
pub(crate) fn range(cell: Cell) -> (Vec<u8>, Vec<u8>) {
    let prefix = header(cell, Table::Pending);
    let end = after_prefix(&prefix);
    (prefix, end)
}

/// The workflow id of a row of this table: it has something left to do.
#[must_use]
pub fn workflow(key: &[u8]) -> Option<String> {
    decode(key).map(|run| run.workflow.workflow_id.as_str().to_owned())
}

pub(crate) fn decode(key: &[u8]) -> Option<RunKey> {
    let (cell, mut rest) = split(key, Table::Pending)?;
    let run = take_run(cell, &mut rest)?;
    rest.is_empty().then_some(run)
}

/// Empty: only the run's state tells what is pending.
pub(crate) fn encode(tasks: &[Task]) -> Bytes {
    let tasks: Option<Vec<_>> = tasks.iter().map(to_row).collect();
    let tasks = tasks.filter(|tasks| tasks.len() <= TASKS_MAX).unwrap_or_default();
    PendingTasks { tasks }.encode_to_vec().into()
}

/// Whether the run has waited for so long that it has left the cache, as those of a backlog do.
pub(crate) fn lists_tasks(value: &[u8]) -> bool {
    !value.is_empty()
}

/// None: only the run's state tells.
pub(crate) fn tasks(value: &[u8]) -> Result<Option<Vec<Task>>, DecodeError> {
    let tasks = PendingTasks::decode(value)?.tasks;
    Ok((!tasks.is_empty()).then(|| tasks.into_iter().map(from_row).collect()))
}

/// Looks into rows that list one task, as most of a backlog do, without asking for memory.
#[derive(Default)]
pub(crate) struct Peek(PendingTask);

impl Peek {
    /// The name of its queue. None of a sticky task, and of any other row.
    pub(crate) fn queue(&mut self, value: &[u8]) -> Option<&str> {
        /// Field 1, which has a length.
        const TASK: u8 = 1 << 3 | 2;
        let (Self(task), mut rest) = (self, value.strip_prefix(&[TASK])?);
        task.clear();
        task.merge_length_delimited(&mut rest).ok()?;
        (rest.is_empty() && task.normal_queue.is_empty()).then_some(&task.task_queue)
    }
}

fn to_row(task: &Task) -> Option<PendingTask> {
    let (mut row, priority) = match task {
        Task::Workflow(task) => {
            let row = PendingTask {
                task_queue: task.task_queue.clone(),
                normal_queue: task.normal_queue.clone().unwrap_or_default(),
                scheduled_event_id: task.scheduled_event_id,
                stamp: task.stamp,
                scheduled_time: task.scheduled_time.as_nanos(),
                ..PendingTask::default()
            };
            (row, &task.priority)
        }
        Task::Activity(task) => {
            let row = PendingTask {
                is_activity: true,
                task_queue: task.task_queue.clone(),
                scheduled_event_id: task.scheduled_event_id,
                stamp: task.stamp,
                scheduled_time: task.scheduled_time.as_nanos(),
                ..PendingTask::default()
            };
            (row, &task.priority)
        }
        Task::Errand(_) => return None,
    };
    if let Some(priority) = priority {
        row.priority_key = priority.priority_key;
        row.fairness_key.clone_from(&priority.fairness_key);
        row.fairness_weight = priority.fairness_weight;
    }
    Some(row)
}

fn from_row(row: PendingTask) -> Task {
    let priority = Priority {
        priority_key: row.priority_key,
        fairness_key: row.fairness_key,
        fairness_weight: row.fairness_weight,
    };
    let priority = Some(priority).filter(|priority| *priority != Priority::default());
    let scheduled_time = Timestamp::from_nanos(row.scheduled_time);
    let PendingTask { is_activity, task_queue, normal_queue, scheduled_event_id, stamp, .. } = row;
    if is_activity {
        return Task::Activity(ActivityTaskRef { task_queue, scheduled_event_id, stamp, scheduled_time, priority });
    }
    let normal_queue = Some(normal_queue).filter(|name| !name.is_empty());
    Task::Workflow(WorkflowTaskRef { task_queue, normal_queue, scheduled_event_id, stamp, scheduled_time, priority })
}
