//! A task as its shard keeps it. A backlog has a hundred thousand, so each shares its ids with the key of its run, and
//! gets strings of its own only when it is offered.

use api::internal::demand_tasks::Demand;
use api::internal::{PartitionKey, TaskKind, TaskRef};
use base::{Cell, NamespaceId, PriorityLevel, Timestamp};
use execution::workflow::{ActivityTaskRef, Task, WorkflowTaskRef};
use temporalio_protos::temporal::api::common::v1::Priority;

use crate::run::RunKey;

/// A task queue as the shard sees it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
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

    pub(super) fn demanded(demand: Demand) -> Self {
        let Demand { namespace_id, task_queue, is_of_activities, sticky, .. } = demand;
        let kind = if is_of_activities { TaskKind::Activity } else { TaskKind::Workflow };
        Self { namespace_id: namespace_id.as_str().into(), task_queue, kind, is_sticky: sticky }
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
pub(super) struct Waiting {
    pub(super) key: TaskKey,
    pub(super) scheduled_time: Timestamp,
    /// Of a sticky task: where it goes when nobody listens there.
    normal_queue: Option<Box<str>>,
    priority: Option<Box<Priority>>,
}

/// The same, borrowed.
struct Parts<'a> {
    run: &'a RunKey,
    kind: TaskKind,
    scheduled_event_id: i64,
    stamp: i64,
    scheduled_time: Timestamp,
    normal_queue: Option<&'a str>,
    priority: Option<&'a Priority>,
}

/// How matching refers to a task.
pub(in crate::shard) fn reference(run: &RunKey, task: &Task) -> TaskRef {
    Parts::of(run, task).reference()
}

impl Waiting {
    pub(super) fn of(run: &RunKey, task: &Task) -> Self {
        let Parts { run, kind, scheduled_event_id, stamp, scheduled_time, normal_queue, priority } =
            Parts::of(run, task);
        Self {
            key: TaskKey { run: run.clone(), kind, scheduled_event_id, stamp },
            scheduled_time,
            normal_queue: normal_queue.map(Box::from),
            priority: priority.cloned().map(Box::new),
        }
    }

    pub(super) fn cell(&self) -> Cell {
        self.key.run.workflow.cell
    }

    pub(super) fn priority(&self) -> PriorityLevel {
        PriorityLevel::of(self.priority.as_ref().map_or(0, |priority| priority.priority_key))
    }

    pub(super) fn reference(&self) -> TaskRef {
        let Self { key: TaskKey { ref run, kind, scheduled_event_id, stamp }, scheduled_time, .. } = *self;
        let (normal_queue, priority) = (self.normal_queue.as_deref(), self.priority.as_deref());
        Parts { run, kind, scheduled_event_id, stamp, scheduled_time, normal_queue, priority }.reference()
    }
}

impl<'a> Parts<'a> {
    fn of(run: &'a RunKey, task: &'a Task) -> Self {
        let (kind, scheduled_event_id, stamp, scheduled_time, normal_queue, priority) = match task {
            Task::Workflow(WorkflowTaskRef {
                scheduled_event_id,
                stamp,
                scheduled_time,
                normal_queue,
                priority,
                ..
            }) => (TaskKind::Workflow, *scheduled_event_id, *stamp, *scheduled_time, normal_queue.as_deref(), priority),
            Task::Activity(ActivityTaskRef { scheduled_event_id, stamp, scheduled_time, priority, .. }) => {
                (TaskKind::Activity, *scheduled_event_id, *stamp, *scheduled_time, None, priority)
            }
            Task::Errand(errand) => unreachable!("{errand:?} does not go to a worker"),
        };
        Self { run, kind, scheduled_event_id, stamp, scheduled_time, normal_queue, priority: priority.as_ref() }
    }

    fn reference(self) -> TaskRef {
        let Priority { priority_key, fairness_key, fairness_weight } = self.priority.cloned().unwrap_or_default();
        TaskRef {
            namespace_id: self.run.workflow.namespace_id.as_str().to_owned(),
            workflow_id: self.run.workflow.workflow_id.as_str().to_owned(),
            run_id: self.run.run_id.as_str().to_owned(),
            scheduled_event_id: self.scheduled_event_id,
            stamp: self.stamp,
            scheduled_time: Some(self.scheduled_time.to_proto()),
            normal_queue: self.normal_queue.unwrap_or_default().to_owned(),
            priority_key,
            fairness_key,
            fairness_weight,
        }
    }
}
