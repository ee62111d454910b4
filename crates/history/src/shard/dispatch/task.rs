//! A task as its shard keeps it. A backlog has a hundred thousand, so each shares its ids with the key of its run, and
//! gets strings of its own only when it is offered.

use api::internal::{PartitionKey, TaskKind, TaskRef};
use base::{NamespaceId, Timestamp};
use execution::workflow::Task;
use temporalio_protos::temporal::api::common::v1::Priority;

use crate::run::RunKey;

const DEFAULT_PRIORITY: i32 = 3;

/// A task queue as the shard sees it; ordered, so that a run of the loop is reproducible.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(in crate::shard) struct QueueKey {
    pub(super) namespace_id: NamespaceId,
    pub(super) task_queue: String,
    pub(super) kind: TaskKind,
    pub(super) is_sticky: bool,
}

impl QueueKey {
    /// Where the task goes.
    pub(in crate::shard) fn of(run: &RunKey, task: &Task) -> Self {
        let (kind, task_queue, is_sticky) = match task {
            Task::Workflow(task) => (TaskKind::Workflow, &task.task_queue, task.normal_queue.is_some()),
            Task::Activity(task) => (TaskKind::Activity, &task.task_queue, false),
            Task::Errand(errand) => unreachable!("{errand:?} does not go to a worker"),
        };
        Self { namespace_id: run.workflow.namespace_id.clone(), task_queue: task_queue.clone(), kind, is_sticky }
    }

    pub(in crate::shard) fn partition(&self) -> PartitionKey {
        PartitionKey {
            namespace_id: self.namespace_id.as_str().to_owned(),
            task_queue: self.task_queue.clone(),
            kind: self.kind.into(),
            partition: 0,
            sticky: self.is_sticky,
        }
    }
}

/// Which attempt of which task.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct TaskKey {
    pub(super) run: RunKey,
    pub(super) kind: TaskKind,
    pub(super) scheduled_event_id: i64,
    pub(super) stamp: i64,
}

/// All that an offer says of a task.
pub(in crate::shard) struct Waiting {
    pub(super) key: TaskKey,
    pub(super) scheduled_time: Timestamp,
    /// Of a sticky task: where it goes when nobody listens there.
    normal_queue: Option<Box<str>>,
    priority: Option<Box<Priority>>,
}

impl Waiting {
    pub(in crate::shard) fn of(run: &RunKey, task: &Task) -> Self {
        let key = |kind, scheduled_event_id, stamp| TaskKey { run: run.clone(), kind, scheduled_event_id, stamp };
        match task {
            Task::Workflow(task) => Self {
                key: key(TaskKind::Workflow, task.scheduled_event_id, task.stamp),
                scheduled_time: task.scheduled_time,
                normal_queue: task.normal_queue.as_deref().map(Box::from),
                priority: task.priority.clone().map(Box::new),
            },
            Task::Activity(task) => Self {
                key: key(TaskKind::Activity, task.scheduled_event_id, task.stamp),
                scheduled_time: task.scheduled_time,
                normal_queue: None,
                priority: task.priority.clone().map(Box::new),
            },
            Task::Errand(errand) => unreachable!("{errand:?} does not go to a worker"),
        }
    }

    /// Lower goes first.
    pub(super) fn priority(&self) -> i32 {
        let key = self.priority.as_ref().map(|priority| priority.priority_key);
        key.filter(|key| *key != 0).unwrap_or(DEFAULT_PRIORITY)
    }

    /// How matching refers to it.
    pub(in crate::shard) fn reference(&self) -> TaskRef {
        let TaskKey { run, scheduled_event_id, stamp, .. } = &self.key;
        let Priority { priority_key, fairness_key, fairness_weight } =
            self.priority.as_deref().cloned().unwrap_or_default();
        TaskRef {
            namespace_id: run.workflow.namespace_id.as_str().to_owned(),
            workflow_id: run.workflow.workflow_id.as_str().to_owned(),
            run_id: run.run_id.as_str().to_owned(),
            scheduled_event_id: *scheduled_event_id,
            stamp: *stamp,
            scheduled_time: Some(self.scheduled_time.to_proto()),
            normal_queue: self.normal_queue.as_deref().unwrap_or_default().to_owned(),
            priority_key,
            fairness_key,
            fairness_weight,
        }
    }
}
