//! What is counted of polls and tasks, and the backlogs as those who watch see them.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::Duration;

use base::Timestamp;

use crate::Handle;
use crate::key::Key;

/// Looked at in one go when somebody watches.
const PIECE_PARTITIONS: usize = 256;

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
pub(crate) struct Waiting {
    pub(crate) tasks: u64,
    oldest: Option<Timestamp>,
}

impl Waiting {
    fn add(&mut self, tasks: u64, oldest: Option<Timestamp>) {
        self.tasks += tasks;
        self.oldest = self.oldest.into_iter().chain(oldest).min();
    }
}

/// Those that have waited longest keep their names. The others are one for each of the two kinds.
fn at_most(series_max: usize, mut queues: Vec<(Queue, Waiting)>) -> Vec<(Queue, Waiting)> {
    if queues.len() <= series_max {
        return queues;
    }
    let age = |waiting: &Waiting| (waiting.oldest.is_none(), waiting.oldest);
    queues.select_nth_unstable_by(series_max - 2, |(one, left), (other, right)| {
        age(left).cmp(&age(right)).then_with(|| one.cmp(other))
    });
    let mut others = BTreeMap::<&'static str, Waiting>::new();
    for ((_, _, kind), waiting) in queues.drain(series_max - 2..) {
        others.entry(kind).or_default().add(waiting.tasks, waiting.oldest);
    }
    let other = || metrics::OTHER.to_owned();
    queues.extend(others.into_iter().map(|(kind, waiting)| ((other(), other(), kind), waiting)));
    queues
}

impl Handle {
    /// The queues that this node owns. All polls wait for the lock, and get it between the pieces.
    pub(crate) fn queues(&self) -> Vec<(Queue, Waiting)> {
        let (mut queues, mut after) = (foldhash::HashMap::<Queue, Waiting>::default(), None);
        loop {
            let piece;
            (piece, after) = self.piece(after);
            for (queue, Waiting { tasks, oldest }) in piece {
                queues.entry(queue).or_default().add(tasks, oldest);
            }
            if after.is_none() {
                return queues.into_iter().collect();
            }
        }
    }

    /// Of the next partitions, and the last of them if there may be more.
    fn piece(&self, after: Option<Key>) -> (Vec<(Queue, Waiting)>, Option<Key>) {
        let state = self.lock();
        let rest = state.partitions.range((after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        let slots: Vec<_> = rest.take(PIECE_PARTITIONS).collect();
        let owned = slots.iter().filter(|(_, slot)| slot.disowned.is_none()).map(|(key, slot)| {
            let mut waiting = Waiting::default();
            slot.backlog().values().for_each(|backlog| waiting.add(backlog.count, backlog.oldest));
            ((slot.namespace.clone(), key.label().to_owned(), key.kind()), waiting)
        });
        (owned.collect(), slots.get(PIECE_PARTITIONS - 1).map(|(key, _)| (*key).clone()))
    }

    /// Brings the metrics that tell how queues are up to date. To be called when somebody looks, and not
    /// by a worker of the runtime: it goes through all partitions.
    #[expect(clippy::cast_precision_loss, reason = "nobody counts billions of tasks one by one")]
    pub fn observe(&self) {
        let queues = self.queues();
        let loaded = self.lock().partitions.len();
        // With a queue for each deployment or machine there is no end to their names.
        let in_use: Vec<_> = queues.iter().map(|(queue, _)| labels(queue)).collect();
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
        let shown = BTreeMap::from_iter(at_most(3, queues.into()));
        let shown: Vec<_> =
            shown.iter().map(|((_, name, _), waiting)| (&**name, waiting.tasks, waiting.oldest)).collect();
        assert_eq!(shown, [(metrics::OTHER, 5, at(20)), ("d", 5, at(10))]);
    }
}
