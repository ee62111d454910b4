//! Sticky queues from which tasks have come back, since nobody polls there.
//!
//! Nothing is written of that, so the rows of such tasks still name the sticky queue. Those that have no room in their normal
//! one would be found under that name, be offered there, come back and be left to the rows again, without a pause.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::time::Duration;

use base::Reached;
use execution::workflow::{Task, WorkflowTaskRef};
use tokio::time::Instant;

use super::QueueKey;
use crate::run::RunKey;

/// Then all are forgotten, and tasks may make that trip once more. As a rule their time on a sticky queue is over before.
const REMEMBERED_FOR: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Deserted(Option<Lately>);

struct Lately {
    until: Instant,
    /// None: they are too many, and all count.
    queues: Option<BTreeSet<QueueKey>>,
}

impl Deserted {
    pub(super) fn note(&mut self, queue: QueueKey, queues_max: usize) {
        let now = Instant::now();
        self.0.take_if(|lately| now >= lately.until);
        let lately = self.0.get_or_insert(Lately { until: now + REMEMBERED_FOR, queues: Some(BTreeSet::new()) });
        lately.queues.take_if(|queues| queues.insert(queue) && queues.len() > queues_max);
    }

    /// A task from the rows, for the queue in which it waits.
    pub(super) fn divert<'a>(&self, run: &RunKey, task: &'a Task) -> Cow<'a, Task> {
        let (Some(lately), Task::Workflow(sticky @ WorkflowTaskRef { normal_queue: Some(_), .. })) = (&self.0, task)
        else {
            return Cow::Borrowed(task);
        };
        let is_deserted = Instant::now() < lately.until
            && lately.queues.as_ref().is_none_or(|queues| queues.contains(&QueueKey::of(run, task)));
        if !is_deserted {
            return Cow::Borrowed(task);
        }
        Reached::TaskDiverted.note();
        Cow::Owned(for_normal_queue(sticky.clone()))
    }
}

pub(super) fn for_normal_queue(task: WorkflowTaskRef) -> Task {
    Task::Workflow(WorkflowTaskRef {
        task_queue: task.normal_queue.unwrap_or(task.task_queue),
        normal_queue: None,
        ..task
    })
}

#[cfg(test)]
mod tests {
    use base::Timestamp;

    use super::*;
    use crate::run::WorkflowKey;

    #[tokio::test(start_paused = true)]
    async fn some_queues_are_remembered_for_a_while_and_then_all() {
        let run = WorkflowKey::new("ns", "w").run("r");
        let tasks = ["a", "b", "c"].map(|sticky| {
            Task::Workflow(WorkflowTaskRef {
                task_queue: sticky.into(),
                normal_queue: Some("normal".into()),
                scheduled_event_id: 5,
                stamp: 0,
                scheduled_time: Timestamp::ZERO,
                priority: None,
            })
        });
        let mut deserted = Deserted::default();
        let mut note = |index: usize| {
            deserted.note(QueueKey::of(&run, &tasks[index]), 1);
            tasks.each_ref().map(|task| QueueKey::of(&run, &deserted.divert(&run, task)).task_queue)
        };
        assert_eq!(note(0), ["normal", "b", "c"]);
        assert_eq!(note(0), ["normal", "b", "c"]);
        assert_eq!(note(1), ["normal"; 3]);
        tokio::time::advance(REMEMBERED_FOR).await;
        assert_eq!(note(2), ["a", "b", "normal"]);
        tokio::time::advance(REMEMBERED_FOR).await;
        assert_eq!(*deserted.divert(&run, &tasks[2]), tasks[2]);
    }
}
