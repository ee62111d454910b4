//! What one shard knows of one task queue.

use std::collections::BTreeMap;

use api::internal::{ShardBacklog, TaskRef};
use base::{PriorityLevel, Timestamp};

use super::census::Count;
use super::task::Waiting;
use crate::table::cells::CellSet;

/// Where a task stands: by priority, then by arrival.
pub(super) type Place = (PriorityLevel, u64);

type ByPriority = [u64; PriorityLevel::ALL.len()];

/// Some tasks of a queue are in the PENDING rows only.
#[derive(Clone, Copy)]
pub(super) struct Cut {
    /// How many stayed here. With none the queue is *dormant*: no row is read for it until matching wants some.
    pub(super) kept: usize,
    /// None of the others is more urgent than this.
    pub(super) priority: PriorityLevel,
}

impl Cut {
    pub(super) fn and(self, other: Option<Self>) -> Self {
        other
            .map_or(self, |other| Self { kept: self.kept.min(other.kept), priority: self.priority.min(other.priority) })
    }
}

/// Why nothing is offered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Pause {
    /// Until matching demands tasks.
    Held,
    /// Until the next report: the last offer was lost, or refused without a promise.
    Failed,
}

#[derive(Default)]
pub(super) struct Queue {
    pub(super) waiting: BTreeMap<Place, Waiting>,
    /// How many wait.
    counts: ByPriority,
    /// How many were scheduled since the last offer, wherever they wait now.
    added: ByPriority,
    /// The offer under way, if there is one; an empty one is a question.
    pub(super) offered: Option<Vec<Place>>,
    /// For the next offer: no more than matching has accepted, or is being offered.
    pub(super) withdrawn: Vec<TaskRef>,
    pub(super) pause: Option<Pause>,
    /// It waits for its turn among the reports.
    pub(super) is_listed: bool,
    /// For how many more matching may have room, by its last word.
    pub(super) room: Option<usize>,
    /// That word is a demand which came while the offer was under way. It may have overtaken the answer.
    pub(super) is_demanded: bool,
    /// How many matching believes to wait here and in the rows.
    pub(super) told: u64,
    /// Some of those have ended in the rows, and the oldest may be among them.
    pub(super) may_be_younger: bool,
    /// Accepted by matching and not started yet, by count.
    pub(super) out: usize,
    /// Under which load of the partition those were accepted.
    pub(super) generation: u64,
    /// As in the last answer; 0 when nothing is promised.
    pub(super) lease: u64,
    pub(super) cut: Option<Cut>,
    /// All in which a task was left to the rows since the cut began.
    pub(super) cells: CellSet,
}

impl Queue {
    /// Nothing waits, nothing is out, and nothing is about to happen.
    pub(super) fn is_idle(&self) -> bool {
        self.waiting.is_empty()
            && self.withdrawn.is_empty()
            && self.out == 0
            && self.told == 0
            && self.offered.is_none()
            && self.pause.is_none()
            && !self.is_listed
            && self.cut.is_none()
    }

    /// Says whether it was not listed before.
    pub(super) fn list(&mut self) -> bool {
        !std::mem::replace(&mut self.is_listed, true)
    }

    /// Whether something would be lost with the node that has the partition.
    pub(super) fn relies_on_lease(&self) -> bool {
        self.out > 0 || self.told > 0 || self.pause == Some(Pause::Held)
    }

    /// How many tasks the next offer is to have at most. What is refused was copied and sent in vain.
    pub(super) fn worth_offering(&self) -> usize {
        if self.pause.is_some() { 0 } else { self.room.map_or(usize::MAX, |room| room.max(1)) }
    }

    /// Whether matching would hear anything new, with so many in the rows only.
    pub(super) fn has_news(&self, in_rows: u64) -> bool {
        self.told != self.waiting.len() as u64 + in_rows
            || !self.withdrawn.is_empty()
            || self.added != ByPriority::default()
    }

    pub(super) fn is_dormant(&self) -> bool {
        self.cut.is_some_and(|cut| cut.kept == 0)
    }

    /// Leaves a new task to the PENDING rows if it comes after some that are there only, and says so.
    pub(super) fn leaves(&mut self, task: &Waiting) -> bool {
        let priority = task.priority();
        let is_last = self.is_dormant() || self.waiting.last_key_value().is_some_and(|(last, _)| priority >= last.0);
        let Some(cut) = self.cut.as_mut().filter(|_| is_last) else { return false };
        cut.priority = cut.priority.min(priority);
        self.cells.insert(task.cell());
        true
    }

    /// As many wait as were kept, and none in the rows would go before them.
    pub(super) fn has_enough(&self, cut: Cut) -> bool {
        self.before(cut) >= cut.kept as u64
    }

    /// Half of what was kept is gone, or nothing was kept and matching has room: time to look for the rest.
    pub(super) fn wants_more(&self) -> bool {
        self.cut.is_some_and(|cut| self.before(cut) * 2 < cut.kept as u64) || self.is_dormant() && self.pause.is_none()
    }

    /// Whether it is to get some when rows are read anyway.
    pub(super) fn takes_more(&self) -> bool {
        self.wants_more() || self.cut.is_some_and(|cut| !self.has_enough(cut))
    }

    /// How many wait that no task in the rows is more urgent than.
    fn before(&self, cut: Cut) -> u64 {
        self.counts[..=cut.priority.index()].iter().sum()
    }

    pub(super) fn push(&mut self, place: Place, task: Waiting) {
        self.counts[place.0.index()] += 1;
        self.waiting.insert(place, task);
    }

    pub(super) fn remove(&mut self, place: &Place) -> Option<Waiting> {
        let task = self.waiting.remove(place)?;
        self.counts[place.0.index()] -= 1;
        Some(task)
    }

    /// Returns the least urgent of those beyond `share`, the newest first.
    pub(super) fn cut_to(&mut self, share: usize) -> Option<Waiting> {
        let place = *self.waiting.keys().next_back().filter(|_| self.waiting.len() > share)?;
        self.cut = Some(Cut { kept: share, priority: place.0 }.and(self.cut));
        let task = self.remove(&place)?;
        self.cells.insert(task.cell());
        if self.waiting.is_empty() {
            // An empty map keeps its last node, which is larger than all else here.
            self.waiting = BTreeMap::new();
        }
        Some(task)
    }

    pub(super) fn count_added(&mut self, priority: PriorityLevel) {
        self.added[priority.index()] += 1;
    }

    /// For an offer. If that is lost, so is this: better too low a rate than tasks that count twice.
    pub(super) fn take_added(&mut self) -> Vec<u64> {
        let levels = self.added.iter().rposition(|added| *added > 0).map_or(0, |last| last + 1);
        std::mem::take(&mut self.added)[..levels].to_vec()
    }

    /// What waits behind the tasks that are offered, here and in the rows; a priority may be told for both.
    pub(super) fn backlog(
        &self,
        offered: &[Place],
        in_rows: impl Iterator<Item = (PriorityLevel, Count)>,
    ) -> Vec<ShardBacklog> {
        let counts = PriorityLevel::ALL.into_iter().zip(self.counts).filter(|(_, count)| *count > 0);
        let here = counts.map(|(priority, count)| {
            let offered = offered.iter().filter(|place| place.0 == priority);
            let behind = offered.clone().next_back().map_or(0, |place| place.1 + 1);
            let oldest = self.waiting.range((priority, behind)..).next().map(|(_, task)| task.scheduled_time);
            (priority, Count { tasks: count - offered.count() as u64, oldest })
        });
        let told = |(priority, Count { tasks, oldest }): (PriorityLevel, _)| ShardBacklog {
            priority_key: priority.key().into(),
            count: tasks,
            oldest: oldest.map(Timestamp::to_proto),
        };
        here.chain(in_rows).filter(|(_, count)| count.tasks > 0).map(told).collect()
    }
}
