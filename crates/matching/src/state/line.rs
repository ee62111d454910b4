//! The shards that wait for room in one partition. They do not ask again: each is sent a *demand* when its turn has come.
//!
//! ```text
//! offers ──no room, or others wait──▶ in line ──room──▶ has a grant ──offers──▶ …
//! ```
//! A grant lets its shard go before the line, however late it comes. But room is kept for it only for a moment: the
//! shard may have lost its leader.

use std::collections::VecDeque;
use std::time::Duration;

use crate::matcher::Rank;

/// For so long room is kept for a grant, and until the next sweep.
const KEPT: Duration = Duration::from_millis(100);

struct Grant {
    shard: u32,
    tasks: usize,
    kept_until: Option<Duration>,
}

/// No shard is here twice.
#[derive(Default)]
pub(super) struct Line {
    /// By the most urgent task of each, then by arrival.
    waiting: VecDeque<(Rank, u32)>,
    grants: Vec<Grant>,
}

impl Line {
    /// The rank of whose turn it is.
    pub(super) fn first(&self) -> Option<Rank> {
        self.waiting.front().map(|(rank, _)| *rank)
    }

    /// Whether somebody would go before a shard that came now.
    pub(super) fn is_before(&self, rank: Rank) -> bool {
        self.first().is_some_and(|first| first <= rank)
    }

    /// For how many tasks the shard has a grant.
    pub(super) fn granted(&self, shard: u32) -> Option<usize> {
        self.grants.iter().find(|grant| grant.shard == shard).map(|grant| grant.tasks)
    }

    /// Who is in line for that rank keeps his place. A grant ends.
    pub(super) fn join(&mut self, shard: u32, rank: Rank) {
        if !self.waiting.contains(&(rank, shard)) {
            self.leave(shard);
            self.waiting.insert(self.waiting.partition_point(|(other, _)| *other <= rank), (rank, shard));
        }
    }

    pub(super) fn leave(&mut self, shard: u32) {
        self.waiting.retain(|(_, other)| *other != shard);
        self.grants.retain(|grant| grant.shard != shard);
    }

    /// The first shard and its part of `room`, if that is `tasks_min` at least.
    pub(super) fn grant(&mut self, room: usize, tasks_min: usize, now: Duration) -> Option<(u32, usize)> {
        let kept = self.grants.iter().filter(|grant| grant.kept_until.is_some()).map(|grant| grant.tasks).sum();
        let free = room.checked_sub(kept).filter(|free| *free >= tasks_min)?;
        let (_, shard) = self.waiting.pop_front()?;
        let tasks = tasks_min.max(free / (self.waiting.len() + 1));
        self.grants.push(Grant { shard, tasks, kept_until: Some(now + KEPT) });
        Some((shard, tasks))
    }

    pub(super) fn waits_for_time(&self) -> bool {
        self.grants.iter().any(|grant| grant.kept_until.is_some())
    }

    pub(super) fn expire(&mut self, now: Duration) {
        for grant in &mut self.grants {
            grant.kept_until = grant.kept_until.filter(|until| now < *until);
        }
    }
}
