//! What is needed when a worker announces its shutdown. Each node hears of each, and a fleet has thousands that go within
//! seconds: so none of this looks at other workers or queues.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::placement_hash;

use crate::key::{Key, Stem};
use crate::matcher::PollerId;

/// The polls being served whose workers have an instance key, and where each is.
#[derive(Default)]
pub(crate) struct PollsByWorker(BTreeMap<(u64, PollerId), Stem>);

impl PollsByWorker {
    pub(crate) fn enter(&mut self, worker: &str, poller: PollerId, key: &Key) {
        if !worker.is_empty() {
            self.0.insert((hash(worker), poller), key.stem());
        }
    }

    pub(crate) fn leave(&mut self, worker: &str, poller: PollerId) {
        if !worker.is_empty() {
            self.0.remove(&(hash(worker), poller));
        }
    }

    /// And those of any other worker with the same hash.
    pub(crate) fn of(&self, worker: &str) -> impl Iterator<Item = (PollerId, Stem)> {
        let hash = hash(worker);
        let polls = self.0.range((hash, PollerId(0))..=(hash, PollerId(u64::MAX)));
        polls.map(|((_, poller), stem)| (*poller, *stem))
    }
}

fn hash(worker: &str) -> u64 {
    placement_hash([worker.as_bytes()])
}

/// The workers that have announced their shutdown lately, by their instance keys.
#[derive(Default)]
pub(crate) struct GoneWorkers {
    /// Each with the id of its namespace, and how long it is remembered.
    all: BTreeMap<String, (String, Duration)>,
    ends: BTreeSet<(Duration, String)>,
}

impl GoneWorkers {
    /// Beyond `max` the one is forgotten that would be next.
    pub(crate) fn remember(&mut self, worker: &str, namespace_id: &str, until: Duration, max: usize) {
        if let Some((_, before)) = self.all.insert(worker.to_owned(), (namespace_id.to_owned(), until)) {
            self.ends.remove(&(before, worker.to_owned()));
        } else if self.all.len() > max {
            self.forget_first();
        }
        self.ends.insert((until, worker.to_owned()));
    }

    pub(crate) fn contains(&self, worker: &str, now: Duration) -> bool {
        self.all.get(worker).is_some_and(|(_, until)| now < *until)
    }

    /// Each with the id of its namespace.
    pub(crate) fn to_vec(&self) -> Vec<(String, String)> {
        self.all.iter().map(|(worker, (namespace_id, _))| (worker.clone(), namespace_id.clone())).collect()
    }

    pub(super) fn expire(&mut self, now: Duration) {
        while self.ends.first().is_some_and(|(until, _)| *until <= now) {
            self.forget_first();
        }
    }

    fn forget_first(&mut self) {
        if let Some((_, worker)) = self.ends.pop_first() {
            self.all.remove(&worker);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_has_its_own_polls_until_they_leave() {
        let (mut polls, key) = (PollsByWorker::default(), Key::sticky("n", "q"));
        for (poller, worker) in (1..).zip(["a", "b", "a", "", "a"]) {
            polls.enter(worker, PollerId(poller), &key);
        }
        polls.leave("a", PollerId(3));
        let of = |worker| polls.of(worker).map(|(poller, _)| poller.0).collect::<Vec<_>>();
        assert_eq!([of("a"), of("b"), of("")], [vec![1, 5], vec![2], vec![]]);
    }

    #[test]
    fn gone_workers_are_forgotten_in_the_order_of_their_last_announcements() {
        let (mut gone, at) = (GoneWorkers::default(), Duration::from_secs);
        let names = |gone: &GoneWorkers| gone.to_vec().into_iter().map(|(worker, _)| worker).collect::<String>();
        for (until, worker) in (1..).zip(["a", "b", "c", "a", "a"]) {
            gone.remember(worker, "n", at(until), 3);
        }
        assert_eq!(names(&gone), "abc", "one that says it again takes no room");
        gone.remember("d", "n", at(6), 3);
        assert_eq!(names(&gone), "acd");
        assert!(gone.contains("c", at(2)) && !gone.contains("c", at(3)));
        gone.expire(at(4));
        assert_eq!(names(&gone), "ad");
        gone.expire(at(6));
        assert!(gone.all.is_empty() && gone.ends.is_empty());
    }
}
