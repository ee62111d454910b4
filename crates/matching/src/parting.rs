//! A worker that goes away gets its last tasks before its other polls end.
//!
//! SDKs on the core take the first empty answer that comes after an activity worker has
//! announced its shutdown for the end of all its polls. What another poll brings later they
//! never run, and only its start-to-close timeout ends that attempt.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::matcher::shrink;

/// By how much an answer may overtake another one on the way to its worker, and in it. Of workers that were restarted all
/// the time on a machine with four times the work that it can do, 20 ms lost one attempt in 1,300, and this none in 5,500.
pub(crate) const OVERTAKES: Duration = Duration::from_millis(150);
/// How often is looked whether a task has left.
const LOOKS: Duration = Duration::from_millis(20);

/// Lives for as long as a task is on its way to a poll.
pub(crate) type Serving = Arc<()>;

/// Which workers are getting activities, by their instance keys.
#[derive(Default)]
pub(crate) struct Served(BTreeMap<String, Last>);

struct Last {
    tasks: Serving,
    /// When one of them was matched or left.
    moved: Duration,
}

impl Served {
    pub(crate) fn begin(&mut self, worker: &str, now: Duration) -> Serving {
        if let Some(last) = self.0.get_mut(worker) {
            last.moved = now;
            return Arc::clone(&last.tasks);
        }
        let tasks = Serving::default();
        self.0.insert(worker.to_owned(), Last { tasks: Arc::clone(&tasks), moved: now });
        tasks
    }

    /// A task leaves for the worker.
    pub(crate) fn leave(&mut self, worker: &str, now: Duration) {
        if let Some(last) = self.0.get_mut(worker) {
            last.moved = now;
        }
    }

    /// How long an empty answer waits until it is looked again whether a task is before it; nothing when none is.
    pub(crate) fn wait(&self, worker: &str, now: Duration) -> Option<Duration> {
        self.0.get(worker)?.wait(now)
    }

    pub(crate) fn expire(&mut self, now: Duration) {
        self.0.retain(|_, last| last.wait(now).is_some());
        shrink(&mut self.0);
    }
}

impl Last {
    fn wait(&self, now: Duration) -> Option<Duration> {
        let wait = (self.moved + OVERTAKES).saturating_sub(now);
        let is_on_its_way = Arc::strong_count(&self.tasks) > 1;
        if is_on_its_way { Some(wait.max(LOOKS)) } else { Some(wait).filter(|wait| !wait.is_zero()) }
    }
}
