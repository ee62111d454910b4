//! What is counted of polls and tasks, and the backlogs as those who watch see them.

use std::collections::BTreeMap;
use std::time::Duration;

use base::Timestamp;

use crate::Handle;
use crate::key::Key;

impl Key {
    /// As metrics tell it apart: the queues that workers have for themselves are one.
    fn label(&self) -> &str {
        if self.sticky { metrics::STICKY } else { &self.task_queue }
    }

    fn kind(&self) -> &'static str {
        if self.activity { "Activity" } else { "Workflow" }
    }
}

/// A poll that waits, until it is dropped.
pub(crate) fn waits(namespace: &str, key: &Key) -> metrics::Held {
    metrics::PENDING_POLLS.hold([namespace, key.kind()])
}

pub(crate) fn empty(namespace: &str, key: &Key) {
    metrics::POLL_TIMEOUTS.add([namespace, key.label(), key.kind()], 1);
}

/// A poll got a task. `was_waiting`: it was there before the task.
pub(crate) fn served(namespace: &str, key: &Key, was_waiting: bool, since_due: Duration) {
    let (labels, kind) = ([namespace, key.label(), key.kind()], key.kind());
    metrics::POLL_SUCCESS.add(labels, 1);
    if was_waiting {
        metrics::POLL_SUCCESS_SYNC.add(labels, 1);
        metrics::SYNCMATCH_LATENCY.record(["AddTask", kind], since_due);
    } else {
        metrics::ASYNCMATCH_LATENCY.record(["PollTask", kind], since_due);
    }
    metrics::TASK_SCHEDULE_TO_START_LATENCY.record([namespace, kind], since_due);
}

/// Tasks came to a queue at which nobody has polled since it was loaded.
pub(crate) fn unpolled(namespace: &str, key: &Key, tasks: u64) {
    metrics::NO_POLLER_TASKS.add([namespace, key.label(), key.kind()], tasks);
}

/// Namespace, task queue and kind.
type Queue = (String, String, &'static str);

fn labels((namespace, queue, kind): &Queue) -> [&str; 3] {
    [namespace, queue, kind]
}

#[derive(Default)]
struct Waiting {
    tasks: u64,
    oldest: Option<Timestamp>,
}

impl Waiting {
    fn add(&mut self, tasks: u64, oldest: Option<Timestamp>) {
        self.tasks += tasks;
        self.oldest = self.oldest.into_iter().chain(oldest).min();
    }
}

/// Those that have waited longest keep their names. The others are one for each of the two kinds.
fn at_most(series_max: usize, queues: BTreeMap<Queue, Waiting>) -> BTreeMap<Queue, Waiting> {
    if queues.len() <= series_max {
        return queues;
    }
    let mut queues = Vec::from_iter(queues);
    queues.sort_by_key(|(_, waiting)| (waiting.oldest.is_none(), waiting.oldest));
    let others = queues.split_off(series_max - 2);
    let mut queues = BTreeMap::from_iter(queues);
    for ((_, _, kind), waiting) in others {
        let other = (metrics::OTHER.to_owned(), metrics::OTHER.to_owned(), kind);
        queues.entry(other).or_default().add(waiting.tasks, waiting.oldest);
    }
    queues
}

impl Handle {
    /// Brings the metrics that tell how queues are up to date. To be called when somebody looks.
    #[expect(clippy::cast_precision_loss, reason = "nobody counts billions of tasks one by one")]
    pub fn observe(&self) {
        let mut queues = BTreeMap::<Queue, Waiting>::new();
        let state = self.lock();
        let owned = state.partitions.iter().filter(|(_, slot)| slot.disowned.is_none());
        for (key, slot) in owned {
            let queue = (slot.namespace.clone(), key.label().to_owned(), key.kind());
            let waiting = queues.entry(queue).or_default();
            for backlog in slot.backlog().values() {
                waiting.add(backlog.count, backlog.oldest);
            }
        }
        let loaded = state.partitions.len();
        drop(state);
        // With a queue for each deployment or machine there is no end to their names.
        let in_use: Vec<_> = queues.keys().map(labels).collect();
        for counter in
            [&metrics::POLL_SUCCESS, &metrics::POLL_SUCCESS_SYNC, &metrics::POLL_TIMEOUTS, &metrics::NO_POLLER_TASKS]
        {
            counter.make_room(&in_use);
        }
        let queues = at_most(metrics::SERIES_MAX, queues);
        let now = self.inner.clock.now();
        let counts: Vec<_> = queues.iter().map(|(queue, waiting)| (labels(queue), waiting.tasks as f64)).collect();
        let age = |waiting: &Waiting| waiting.oldest.map_or(0.0, |oldest| now.since(oldest).as_secs_f64());
        let ages: Vec<_> = queues.iter().map(|(queue, waiting)| (labels(queue), age(waiting))).collect();
        metrics::APPROXIMATE_BACKLOG_COUNT.replace(&counts);
        metrics::APPROXIMATE_BACKLOG_AGE.replace(&ages);
        metrics::LOADED_TASK_QUEUE_PARTITION_COUNT.set([], loaded as f64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_backlogs_keep_their_names_and_the_others_are_summed() {
        let at = |millis| Some(Timestamp::from_millis(millis));
        let queues = [("a", 0, None), ("b", 2, at(30)), ("c", 3, at(20)), ("d", 5, at(10)), ("e", 0, None)];
        let queues =
            queues.map(|(name, tasks, oldest)| (("ns".into(), name.into(), "Activity"), Waiting { tasks, oldest }));
        let shown = at_most(3, queues.into());
        let shown: Vec<_> =
            shown.iter().map(|((_, name, _), waiting)| (&**name, waiting.tasks, waiting.oldest)).collect();
        assert_eq!(shown, [(metrics::OTHER, 5, at(20)), ("d", 5, at(10))]);
    }
}
