//! For which queues PENDING rows are read, and which rows.
//!
//! Rows are not kept by queue. A *refill* reads on until long queues have enough, and finds their tasks in nearly every cell. For
//! short ones that would be all rows of the shard; they are *fetched* whole, from the cells in which they have some.
//! See `docs/rfd/0052-fetches.md`.
//!
//! A pass may take minutes. A queue that wants more meanwhile is its *guest*: it takes what still comes, and is cut again at the end.

use std::mem;
use std::sync::Arc;

use base::Reached;
use execution::workflow::Task;
use tokio::time::Instant;

use super::queue::{Cut, Queue};
use super::{Dispatch, QueueKey};
use crate::run::RunKey;
use crate::shard::waiting::{Aim, Course, Round};
use crate::table::cells::CellSet;
use crate::table::pending::Peek;

/// A queue whose rows are being read, as it was before. Meanwhile it takes all that comes.
pub(super) struct Refilling {
    /// With so many it has enough.
    cut: Cut,
    cells: CellSet,
}

impl Refilling {
    /// `kept` gets how many stayed when it was cut.
    fn begin(queue: &mut Queue, kept: impl FnOnce(usize) -> usize) -> Option<Self> {
        let cut = queue.cut.take()?;
        Some(Self { cut: Cut { kept: kept(cut.kept), ..cut }, cells: mem::take(&mut queue.cells) })
    }

    /// Not all of its rows were read.
    fn break_off(self, queue: &mut Queue) {
        queue.cut = Some(self.cut.and(queue.cut));
        queue.cells.insert_all(&self.cells);
    }
}

/// Tells the rows that are of no use to a fetch, by far the most, before their keys are decoded.
pub(super) struct Sieve {
    /// Of the queues that are fetched, whatever their namespace.
    names: foldhash::HashSet<String>,
    peek: Peek,
}

impl Dispatch {
    /// Which PENDING rows must be read, since there is room for what was left to them.
    pub(in crate::shard) fn take_overflow(&mut self, tasks_max: usize) -> Option<Aim> {
        self.dismiss_guests();
        self.wanting.retain(|key| self.queues.get(key).is_some_and(Queue::wants_more));
        let wants_all = self.review.take_if(|at| Instant::now() >= *at).is_some();
        let has_room = !self.wanting.is_empty() || self.overflowed && self.waiting < tasks_max / 2;
        if !has_room && !wants_all {
            return None;
        }
        let wants_all = mem::take(&mut self.overflowed) || wants_all;
        if !wants_all && let Some(cells) = self.plan_fetch(tasks_max / 2) {
            Reached::TasksFetched.note();
            return Some(Aim::Fetch(cells));
        }
        self.plan_refill(tasks_max);
        Some(if wants_all { Aim::All } else { Aim::Refill })
    }

    /// Only if all of them fit: each fetch begins at the first cell, and what it left there again would never have its turn.
    fn plan_fetch(&mut self, room: usize) -> Option<CellSet> {
        let counted = self.wanting.iter().map(|key| (key, self.census.tasks(key)));
        let (short, long): (Vec<_>, Vec<_>) = counted.partition(|(_, tasks)| *tasks <= room as u64);
        let is_turn_of_long = self.is_fetching() && !long.is_empty();
        if short.is_empty() || is_turn_of_long || short.iter().map(|(_, tasks)| tasks).sum::<u64>() > room as u64 {
            return None;
        }
        let mut cells = CellSet::default();
        for (key, _) in short {
            let refilling = self.queues.get_mut(key).and_then(|queue| Refilling::begin(queue, |_| usize::MAX));
            refilling.iter().for_each(|refilling| cells.insert_all(&refilling.cells));
            self.refilling.extend(refilling.map(|refilling| (Arc::clone(key), refilling)));
        }
        Some(cells)
    }

    pub(super) fn plan_refill(&mut self, tasks_max: usize) {
        let dry = self.queues.values().filter(|queue| queue.takes_more() && queue.waiting.is_empty()).count();
        let share = self.share_of_dry(dry, tasks_max);
        self.queues.retain(|key, queue| {
            let kept_min = if queue.waiting.is_empty() { share } else { 0 };
            if queue.takes_more()
                && let Some(refilling) = Refilling::begin(queue, |kept| kept.max(kept_min))
            {
                self.refilling.insert(Arc::clone(key), refilling);
            }
            !queue.is_idle()
        });
    }

    /// For each of so many queues that have run dry: they were cut when the room was short, and it may not be now.
    fn share_of_dry(&self, dry: usize, tasks_max: usize) -> usize {
        (tasks_max.saturating_sub(self.waiting) / 2 / dry.max(1)).max(1)
    }

    /// Those that want more become guests of the pass that is under way. A fetch is short, and has none.
    pub(in crate::shard) fn invite(&mut self, tasks_max: usize) {
        if self.is_fetching() || self.wanting.is_empty() {
            return;
        }
        let share = self.share_of_dry(self.wanting.len() + self.guests.len(), tasks_max);
        for key in self.wanting.drain(..) {
            let Some(queue) = self.queues.get_mut(&key).filter(|queue| queue.wants_more()) else { continue };
            // It was cut anew while its rows were read.
            if let Some(before) = self.refilling.swap_remove(&key).or_else(|| self.guests.swap_remove(&key)) {
                before.break_off(queue);
            }
            let kept_min = if queue.waiting.is_empty() { share } else { 0 };
            self.guests.extend(Refilling::begin(queue, |kept| kept.max(kept_min)).map(|guest| (key, guest)));
            Reached::GuestInvited.note();
        }
    }

    fn dismiss_guests(&mut self) {
        if self.guests.is_empty() {
            return;
        }
        for (key, guest) in mem::take(&mut self.guests) {
            guest.break_off(self.queues.entry(Arc::clone(&key)).or_default());
            self.wanting.insert(key);
        }
    }

    /// Whether some queue wants more of its rows that is no guest.
    pub(in crate::shard) fn is_refilling(&self) -> bool {
        !self.refilling.is_empty()
    }

    /// A pass of the search begins.
    pub(in crate::shard) fn begin(&mut self, course: Course) {
        self.sieve = (course == Course::Aside).then(|| Sieve {
            names: self.refilling.keys().map(|key| key.task_queue.clone()).collect(),
            peek: Peek::default(),
        });
        if course == Course::FromFirst {
            self.census.end(Round::Partial);
        }
    }

    /// The pass of the search is a fetch, or the last one was.
    pub(super) fn is_fetching(&self) -> bool {
        self.sieve.is_some()
    }

    /// The row has a task of another queue, and nothing else. It loses its list with any write to its run.
    pub(in crate::shard) fn fetch_passes_row(&mut self, row: &[u8]) -> bool {
        self.sieve
            .as_mut()
            .is_some_and(|Sieve { names, peek }| peek.queue(row).is_some_and(|name| !names.contains(name)))
    }

    /// The task is of another queue. A sticky one may have been left under either of its names.
    pub(super) fn is_passed_by_fetch(&self, run: &RunKey, task: &Task) -> bool {
        let is_of_another = |key: QueueKey| !key.is_sticky && !self.refilling.contains_key(&key);
        self.is_fetching() && is_of_another(QueueKey::of(run, task))
    }

    /// A task of the queue was found. If that makes enough, the rest stays in the rows.
    pub(super) fn end_refill_if_enough(&mut self, key: &Arc<QueueKey>) {
        for readers in [&mut self.refilling, &mut self.guests] {
            if let Some(before) = readers.get(key)
                && let Some(queue) = self.queues.get_mut(key)
                && queue.has_enough(before.cut.and(queue.cut))
                && let Some(before) = readers.swap_remove(key)
            {
                before.break_off(queue);
            }
        }
    }

    /// The search goes on at the first cell, or has ended.
    pub(in crate::shard) fn end(&mut self, round: Round) {
        self.census.end(round);
        if round == Round::Whole {
            self.report_ages();
            self.ready.extend(self.queues.keys().cloned());
        }
    }

    /// All rows that were wanted are read: who has not got enough has all there is, or was cut anew.
    pub(in crate::shard) fn found_all(&mut self, has_skipped_some: bool) {
        self.dismiss_guests();
        let refilled = mem::take(&mut self.refilling).into_keys();
        if has_skipped_some || self.overflowed {
            return;
        }
        let is_cut = |key: &QueueKey| self.queues.get(key).is_some_and(|queue| queue.cut.is_some());
        if self.is_fetching() {
            for key in refilled.filter(|key| !is_cut(key)) {
                self.census.remove(&key);
                self.ready.insert(key);
            }
        } else {
            self.census.retain(is_cut);
            self.ready.extend(self.queues.keys().cloned());
        }
    }
}
