//! Which tasks a partition takes from shards, and when it demands more.
//!
//! It has a *window* for each rank, since tasks that can wait must not shut out those that cannot. Neither may queues that
//! nobody polls shut out others: they get only half of the node's room.

use std::collections::BTreeMap;
use std::time::Duration;

use api::internal::{OfferTasks, OfferTasksResponse, TaskRef};
use base::{PriorityLevel, Timestamp};

use super::{Effects, Host, Leases, Slot, State, TaskKey, start_task};
use crate::key::Key;
use crate::matcher::{Input, Place, Rank};
use crate::statistics::Backlog;
use crate::{Config, count};

/// A queue counts as polled for so long after its last poll.
const POLLED: Duration = Duration::from_secs(10);
/// Of a queue that is polled, on a node that is full.
const WINDOW_MIN: usize = 16;
/// So many tasks are wanted at hand in any case. A demand waits for room for as many, or for a quarter of what is wanted.
const DEMANDED_MIN: usize = 32;

/// What a node has.
#[derive(Clone, Copy)]
pub(super) struct Room {
    partitions: usize,
    tasks: usize,
    window: usize,
}

/// As things are on the node.
#[derive(Clone, Copy)]
pub(super) struct Windows {
    polled: usize,
    unpolled: usize,
}

impl Room {
    pub(super) fn new(config: &Config) -> Self {
        Self { partitions: config.partitions_max, tasks: config.tasks_max, window: config.tasks_per_partition_max }
    }

    /// While the node holds so many tasks.
    pub(super) fn at(self, tasks: usize) -> Windows {
        Windows {
            polled: if tasks < self.tasks { self.window } else { self.window.min(WINDOW_MIN) },
            unpolled: if 2 * tasks < self.tasks { self.window } else { 0 },
        }
    }

    /// Whether an offer may load one more partition than these.
    pub(super) fn loads_for_offers(self, partitions: usize) -> bool {
        2 * partitions < self.partitions
    }
}

impl Slot {
    /// A sticky queue that nobody polls sends its tasks back at once.
    fn is_polled(&self, key: &Key, now: Duration) -> bool {
        key.sticky || self.matcher.polled_within(POLLED, now)
    }

    fn window(&self, key: &Key, windows: Windows, now: Duration) -> usize {
        if self.is_polled(key, now) { windows.polled } else { windows.unpolled }
    }

    fn room(&self, key: &Key, rank: Rank, windows: Windows, now: Duration) -> usize {
        self.window(key, windows, now).saturating_sub(self.matcher.tasks_of(rank))
    }

    /// Has a shard stand in line if its `next` task has to wait, and says whether it does.
    fn hold(&mut self, key: &Key, offer: &OfferTasks, next: Option<Rank>, windows: Windows, now: Duration) -> bool {
        let has_to_wait =
            |rank: &Rank| offer.was_held || self.line.is_before(*rank) || self.room(key, *rank, windows, now) == 0;
        let waiting = next.filter(has_to_wait);
        match waiting {
            Some(rank) => self.line.join(offer.shard_id, rank),
            None => self.line.leave(offer.shard_id),
        }
        waiting.is_some()
    }

    /// Gives room to those in line, for about as many tasks as were taken lately: a shard may have to read many
    /// rows for each demand. A queue without workers and without tasks here makes none. With tasks it does, or the next
    /// poll would get those before more urgent ones.
    pub(super) fn demand(&mut self, key: &Key, windows: Windows, leases: &mut Leases, now: Duration) {
        while let Some(rank) = self.line.first() {
            if self.matcher.tasks() == 0 && !self.is_polled(key, now) {
                return;
            }
            let window = self.window(key, windows, now);
            let wanted = self.dispatched.lately(rank, now).max(DEMANDED_MIN).min(window);
            let tasks_min = (wanted / 4).clamp(1, DEMANDED_MIN);
            // The shards of those that rest may be away for long.
            let room = (wanted + self.matcher.resting()).min(window).saturating_sub(self.matcher.tasks_of(rank));
            let Some((shard, tasks)) = self.line.grant(room, tasks_min, now) else { return };
            leases.demand(shard, key, tasks);
        }
    }
}

impl State {
    /// Of a partition that this node owns.
    pub(crate) fn offer(
        &mut self,
        (key, namespace): (&Key, &str),
        mut offer: OfferTasks,
        host: &impl Host,
        now: Duration,
    ) -> (OfferTasksResponse, Vec<Effects>) {
        if self.leases.end_other(&offer) {
            self.forget_shards(&[offer.shard_id]);
        }
        let mut answer = OfferTasksResponse { lease: self.leases.renew(&offer, host, now), ..Default::default() };
        let withdrawn = offer.withdrawn.iter().map(|task| Input::Withdraw { key: TaskKey::of(task) });
        let mut effects: Vec<Effects> = withdrawn.map(|input| self.step(key, input, now)).collect();
        // A question keeps nothing loaded.
        if !offer.tasks.is_empty() || !offer.backlog.is_empty() {
            let is_crowded = !key.sticky && !self.room.loads_for_offers(self.partitions.len());
            if is_crowded && !self.partitions.contains_key(key) {
                answer.is_held = can_be_held(&offer);
                if answer.is_held {
                    self.leases.turn_away(offer.shard_id);
                }
                return (answer, effects);
            }
            if self.load(key, namespace, host, now).is_err() {
                return (answer, effects);
            }
        }
        let is_empty = offer.tasks.is_empty();
        answer.accepted = self.accept(key, &mut offer, &mut effects, now);
        let windows = self.room.at(self.tasks);
        let Some(slot) = self.partitions.get_mut(key) else { return (answer, effects) };
        for (level, count) in PriorityLevel::ALL.into_iter().zip(&offer.added).filter(|(_, count)| **count > 0) {
            slot.added.add(Rank::of(level), u32::try_from(*count).unwrap_or(u32::MAX), now);
        }
        if answer.accepted > 0 && slot.workers.len() == 0 {
            count::unpolled(namespace, key, answer.accepted.into());
        }
        let backlog = backlog_of(&offer);
        // Its demand is on the way, or it has yet to find its tasks.
        let keeps_grant = is_empty && !backlog.is_empty() && slot.line.granted(offer.shard_id).is_some();
        if !keeps_grant {
            let next = backlog.keys().next().copied().filter(|_| can_be_held(&offer));
            answer.is_held = slot.hold(key, &offer, next, windows, now);
        }
        if !backlog.is_empty() {
            self.leases.note_told(offer.shard_id);
        }
        slot.backlogs.note(offer.shard_id, backlog);
        answer.credit = u32::try_from(slot.room(key, Rank::DEFAULT, windows, now)).unwrap_or(u32::MAX);
        answer.generation = slot.generation;
        if slot.line.first().is_some() {
            effects.push(self.step(key, Input::Wake, now));
        }
        (answer, effects)
    }

    /// Takes tasks from the front of the offer, and says how many.
    fn accept(&mut self, key: &Key, offer: &mut OfferTasks, effects: &mut Vec<Effects>, now: Duration) -> u32 {
        let Some(slot) = self.partitions.get(key).filter(|_| !offer.tasks.is_empty()) else { return 0 };
        // Who cannot stand in line would never get a turn. The grant stays meanwhile, or its room would be given again.
        let granted = if can_be_held(offer) { slot.line.granted(offer.shard_id).unwrap_or(0) } else { usize::MAX };
        let mut tasks = std::mem::take(&mut offer.tasks).into_iter().peekable();
        let mut accepted = 0;
        while let Some(task) = tasks.next_if(|task| self.takes(key, task, (accepted as usize) < granted, now)) {
            let place = Place { rank: Rank::of_priority(task.priority_key), number: self.next_number() };
            effects.push(self.step(key, Input::Offer(start_task(place, task, None, now)), now));
            accepted += 1;
        }
        offer.tasks = tasks.collect();
        accepted
    }

    fn takes(&self, key: &Key, task: &TaskRef, is_granted: bool, now: Duration) -> bool {
        let (slot, rank) = (&self.partitions[key], Rank::of_priority(task.priority_key));
        let has_room = slot.room(key, rank, self.room.at(self.tasks), now) > 0;
        // One that a new leader offers again would be counted twice if it were refused.
        has_room && (is_granted || !slot.line.is_before(rank)) || slot.matcher.knows(&TaskKey::of(task))
    }

    /// Their leases have ended. The tasks stay: any leader can start them.
    pub(super) fn forget_shards(&mut self, shards: &[u32]) {
        for slot in self.partitions.values_mut().filter(|slot| !slot.backlogs.is_empty()) {
            for shard in shards {
                slot.backlogs.forget(*shard);
                slot.line.leave(*shard);
            }
        }
    }
}

fn can_be_held(offer: &OfferTasks) -> bool {
    offer.tenure != 0
}

/// What stays in the shard: the tasks that are left in the offer, and those behind them.
fn backlog_of(offer: &OfferTasks) -> BTreeMap<Rank, Backlog> {
    let refused = offer.tasks.iter().map(|task| (task.priority_key, 1, &task.scheduled_time));
    let behind = offer.backlog.iter().map(|told| (told.priority_key, told.count, &told.oldest));
    let mut backlog = BTreeMap::<Rank, Backlog>::new();
    for (priority_key, count, oldest) in refused.chain(behind) {
        backlog
            .entry(Rank::of_priority(priority_key))
            .or_default()
            .add(count, oldest.as_ref().map(Timestamp::from_proto));
    }
    backlog
}
