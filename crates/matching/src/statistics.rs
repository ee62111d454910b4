//! What `DescribeTaskQueue` tells about a partition: rates and recent pollers. Who gets
//! which task does not depend on them; the advice to add pollers does, and how many tasks are demanded.

use std::collections::BTreeMap;
use std::time::Duration;

use base::Timestamp;
use cluster::Poll;
use temporalio_protos::temporal::api::common::v1::WorkerVersionCapabilities;
use temporalio_protos::temporal::api::deployment::v1::WorkerDeploymentOptions;
use temporalio_protos::temporal::api::taskqueue::v1::PollerInfo;

use crate::matcher::Rank;

/// Rates are averages over about this long.
const RATE_WINDOW: Duration = Duration::from_secs(30);

/// The rate told of a worker that sets no limit: the incumbent's "as fast as it likes".
pub(crate) const UNLIMITED_RATE: f64 = 100_000.0;

/// Events per second, old ones fading out exponentially.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub(crate) struct Rate {
    per_second: f64,
    at: Duration,
}

impl Rate {
    pub(crate) fn add(&mut self, count: u32, now: Duration) {
        self.per_second = self.at(now) + f64::from(count) / RATE_WINDOW.as_secs_f64();
        self.at = now;
    }

    pub(crate) fn at(&self, now: Duration) -> f64 {
        let passed = now.saturating_sub(self.at);
        self.per_second * (-passed.as_secs_f64() / RATE_WINDOW.as_secs_f64()).exp()
    }
}

/// A rate for each priority.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub(crate) struct Rates([Rate; Rank::LAST.0 as usize + 1]);

impl Rates {
    pub(crate) fn add(&mut self, rank: Rank, count: u32, now: Duration) {
        self.0[usize::from(rank.0)].add(count, now);
    }

    pub(crate) fn all(&self, now: Duration) -> f64 {
        self.0.iter().map(|rate| rate.at(now)).sum()
    }

    /// How many there were, old ones fading out.
    #[expect(clippy::cast_sign_loss, reason = "no rate is negative")]
    pub(crate) fn lately(&self, rank: Rank, now: Duration) -> usize {
        (self.of(rank, now) * RATE_WINDOW.as_secs_f64()).round() as usize
    }

    pub(crate) fn of(&self, rank: Rank, now: Duration) -> f64 {
        self.0[usize::from(rank.0)].at(now)
    }
}

/// Tasks of one priority, and when the oldest was scheduled.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub(crate) struct Backlog {
    pub count: u64,
    pub oldest: Option<Timestamp>,
}

impl Backlog {
    pub(crate) fn add(&mut self, count: u64, oldest: Option<Timestamp>) {
        self.count += count;
        self.oldest = match (self.oldest, oldest) {
            (Some(one), Some(other)) => Some(one.min(other)),
            (one, other) => one.or(other),
        };
    }
}

/// What waits in shards for room in this partition, by shard and rank. A shard tells when that changes, and it
/// counts for as long as the shard has its lease.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Backlogs(BTreeMap<u32, Box<[(Rank, Backlog)]>>);

impl Backlogs {
    pub(crate) fn note(&mut self, shard: u32, backlog: BTreeMap<Rank, Backlog>) {
        if backlog.is_empty() {
            self.forget(shard);
        } else {
            self.0.insert(shard, backlog.into_iter().collect());
        }
    }

    pub(crate) fn forget(&mut self, shard: u32) {
        self.0.remove(&shard);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Rank, Backlog)> {
        self.0.values().flatten().copied()
    }
}

/// What a worker said of itself when it last polled.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Seen {
    pub last_access: Timestamp,
    pub rate_per_second: f64,
    pub capabilities: Option<WorkerVersionCapabilities>,
    pub deployment_options: Option<WorkerDeploymentOptions>,
}

impl Seen {
    #[expect(deprecated, reason = "older workers tell their version in the old field")]
    pub(crate) fn of(poll: &Poll, now: Timestamp) -> Self {
        let (capabilities, deployment_options) = match poll {
            Poll::Workflow(poll) => (poll.worker_version_capabilities.clone(), poll.deployment_options.clone()),
            Poll::Activity(poll) => (poll.worker_version_capabilities.clone(), poll.deployment_options.clone()),
        };
        Self {
            last_access: now,
            rate_per_second: poll.rate().unwrap_or(UNLIMITED_RATE),
            capabilities,
            deployment_options,
        }
    }
}

/// The workers that polled lately, by identity.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Workers {
    /// In boxes: most queues have one worker, and a node of the map has room for eleven.
    all: BTreeMap<String, Box<Seen>>,
    /// Who was silent for longest when all were looked at, the stalest last. In a fleet of more than are remembered
    /// each poll pushes one out.
    stalest: Vec<(Timestamp, String)>,
}

impl Workers {
    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    /// Past `max` identities the one silent for longest is forgotten.
    pub(crate) fn note(&mut self, identity: &str, seen: Seen, max: usize) {
        if let Some(known) = self.all.get_mut(identity) {
            **known = seen;
            return;
        }
        if self.all.len() >= max {
            self.forget_stalest();
        }
        self.all.insert(identity.to_owned(), Box::new(seen));
    }

    fn forget_stalest(&mut self) {
        while !self.all.is_empty() {
            let Some((last_access, identity)) = self.stalest.pop() else {
                let mut all: Vec<_> = self.all.iter().map(|(identity, seen)| (seen.last_access, identity)).collect();
                all.sort_by_key(|(last_access, _)| *last_access);
                all.truncate(all.len().div_ceil(4));
                self.stalest = all.into_iter().rev().map(|(at, identity)| (at, identity.clone())).collect();
                continue;
            };
            if self.all.get(&identity).is_some_and(|seen| seen.last_access == last_access) {
                return self.forget(&identity);
            }
        }
    }

    /// The worker went away; another of the same name is back with its next poll.
    pub(crate) fn forget(&mut self, identity: &str) {
        self.all.remove(identity);
    }

    /// Those seen at or after `since`, ordered by identity.
    pub(crate) fn since(&self, since: Timestamp) -> Vec<PollerInfo> {
        let recent = self.all.iter().filter(|(_, seen)| seen.last_access >= since);
        recent.map(|(identity, seen)| poller_info(identity, seen)).collect()
    }
}

#[expect(deprecated, reason = "older tools read the old field")]
fn poller_info(identity: &str, seen: &Seen) -> PollerInfo {
    PollerInfo {
        last_access_time: Some(seen.last_access.to_proto()),
        identity: identity.to_owned(),
        rate_per_second: seen.rate_per_second,
        worker_version_capabilities: seen.capabilities.clone(),
        deployment_options: seen.deployment_options.clone(),
    }
}

#[cfg(test)]
mod tests {
    use base::{Entropy as _, SeededEntropy};

    use super::*;

    fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn a_steady_stream_shows_its_rate_and_silence_fades() {
        let mut rate = Rate::default();
        for second in 0..300 {
            rate.add(10, seconds(second));
        }
        assert!((rate.at(seconds(299)) - 10.0).abs() < 0.5, "{rate:?}");
        assert!(rate.at(seconds(299 + 300)) < 0.01);
    }

    fn seen(second: u64) -> Seen {
        let last_access = Timestamp::from_millis(second * 1000);
        Seen { last_access, rate_per_second: 1.0, capabilities: None, deployment_options: None }
    }

    #[test]
    fn of_a_large_fleet_those_are_remembered_that_polled_last() {
        let (entropy, mut workers, mut latest) = (SeededEntropy::new(1), Workers::default(), Vec::new());
        for second in 0..5000 {
            let identity = (entropy.next_u64() % 60).to_string();
            latest.retain(|other| *other != identity);
            if entropy.next_u64().is_multiple_of(10) {
                workers.forget(&identity);
            } else {
                workers.note(&identity, seen(second), 40);
                latest.insert(0, identity);
                latest.truncate(40);
            }
            assert!(
                workers.len() == latest.len() && latest.iter().all(|one| workers.all.contains_key(one)),
                "{second}"
            );
        }
    }

    #[test]
    fn the_stalest_worker_makes_room() {
        let mut workers = Workers::default();
        for (identity, second) in [("b", 2), ("a", 3), ("c", 1), ("c", 5), ("d", 4)] {
            workers.note(identity, seen(second), 3);
        }
        let names = |since| workers.since(since).into_iter().map(|info| info.identity).collect::<Vec<_>>();
        assert_eq!(names(Timestamp::ZERO), ["a", "c", "d"]);
        assert_eq!(names(Timestamp::from_millis(4000)), ["c", "d"]);
    }
}
