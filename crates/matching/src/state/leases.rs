//! What this node has promised each shard: to keep what it has accepted and was told, and to demand what it has held
//! back. That is one *lease* for all partitions, so that a shard has one question to ask however many queues it has.
//! A promise that cannot be kept gets another number, and the shard tells all again. See `docs/rfd/0029-demands.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::internal::demand_tasks::Demand;
use api::internal::{DemandTasks, OfferTasks};

use super::Host;
use crate::key::Key;

/// In one request.
const DEMANDS_MAX: usize = 1024;

#[derive(Default)]
struct Lease {
    /// `None`: broken, and the shard has not asked since.
    number: Option<u64>,
    tenure: u64,
    cell: u32,
    heard: Duration,
    /// Partitions may know of a backlog.
    has_told: bool,
    /// It was held at a partition that could not be loaded, so that nobody knows at which.
    was_turned_away: bool,
    /// Still to be sent, each with its room.
    demands: BTreeMap<Key, usize>,
    is_being_asked: bool,
}

/// Demands on their way.
pub(crate) struct Asking {
    pub(crate) shard: u32,
    pub(crate) cell: u32,
    pub(crate) request: DemandTasks,
}

#[derive(Default)]
pub(crate) struct Leases {
    by_shard: BTreeMap<u32, Lease>,
    /// Those with demands that are not being asked.
    due: BTreeSet<u32>,
}

impl Leases {
    /// Ends the lease if it is that of another leader. Says whether partitions have to forget what that has told.
    pub(super) fn end_other(&mut self, offer: &OfferTasks) -> bool {
        self.by_shard.get(&offer.shard_id).is_some_and(|lease| lease.tenure != offer.tenure) && self.end(offer.shard_id)
    }

    /// Returns its number.
    pub(super) fn renew(&mut self, offer: &OfferTasks, host: &impl Host, now: Duration) -> u64 {
        let lease = self.by_shard.entry(offer.shard_id).or_default();
        (lease.tenure, lease.cell, lease.heard) = (offer.tenure, offer.cell, now);
        *lease.number.get_or_insert_with(|| host.generation().max(1))
    }

    pub(super) fn note_told(&mut self, shard: u32) {
        self.by_shard.entry(shard).and_modify(|lease| lease.has_told = true);
    }

    /// Ends those of silent shards, and returns the shards that partitions have to forget.
    pub(super) fn expire(&mut self, now: Duration, silence: Duration) -> Vec<u32> {
        let silent = self.by_shard.iter().filter(|(_, lease)| now >= lease.heard + silence);
        let mut silent: Vec<u32> = silent.map(|(shard, _)| *shard).collect();
        silent.retain(|shard| self.end(*shard));
        silent
    }

    fn end(&mut self, shard: u32) -> bool {
        self.due.remove(&shard);
        self.by_shard.remove(&shard).is_some_and(|lease| lease.has_told)
    }

    pub(super) fn break_all(&mut self) {
        self.by_shard.values_mut().for_each(|lease| lease.number = None);
    }

    pub(super) fn turn_away(&mut self, shard: u32) {
        self.by_shard.entry(shard).and_modify(|lease| lease.was_turned_away = true);
    }

    /// Any shard that was turned away may have tasks for the partition.
    pub(super) fn note_loaded(&mut self, key: &Key) {
        let turned_away = self.by_shard.iter().filter(|(_, lease)| lease.was_turned_away && !key.sticky);
        for shard in turned_away.map(|(shard, _)| *shard).collect::<Vec<_>>() {
            self.demand(shard, key, 1);
        }
    }

    /// There is room for their partitions now.
    pub(super) fn recall_turned_away(&mut self) {
        for lease in self.by_shard.values_mut().filter(|lease| lease.was_turned_away) {
            (lease.number, lease.was_turned_away) = (None, false);
        }
    }

    pub(super) fn demand(&mut self, shard: u32, key: &Key, room: usize) {
        let Some(lease) = self.by_shard.get_mut(&shard) else { return };
        lease.demands.insert(key.clone(), room);
        if !lease.is_being_asked {
            self.due.insert(shard);
        }
    }

    pub(super) fn has_demands(&self) -> bool {
        !self.due.is_empty()
    }

    /// A shard is asked once at a time, until [`Self::asked`].
    pub(crate) fn next_to_ask(&mut self) -> Option<Asking> {
        let shard = self.due.pop_first()?;
        let lease = self.by_shard.get_mut(&shard).expect("it is not due once it has ended");
        lease.is_being_asked = true;
        let demands = std::iter::from_fn(|| lease.demands.pop_first()).take(DEMANDS_MAX).map(|(key, room)| Demand {
            namespace_id: key.namespace_id,
            task_queue: key.task_queue,
            is_of_activities: key.activity,
            sticky: key.sticky,
            room: u32::try_from(room).unwrap_or(u32::MAX),
        });
        let request = DemandTasks { demands: demands.collect(), tenure: lease.tenure };
        Some(Asking { shard, cell: lease.cell, request })
    }

    pub(crate) fn asked(&mut self, shard: u32, tenure: u64, has_arrived: bool) {
        let Some(lease) = self.by_shard.get_mut(&shard).filter(|lease| lease.tenure == tenure) else { return };
        lease.is_being_asked = false;
        lease.number = lease.number.filter(|_| has_arrived);
        if !lease.demands.is_empty() {
            self.due.insert(shard);
        }
    }
}
