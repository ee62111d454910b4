//! Tasks on their way to matching.
//!
//! ```text
//! committed ──push──▶ waiting ──offer──▶ accepted by matching ──start──▶ forgotten
//!                        ▲ ▲                  │ owner of the partition changed, or lost them
//!                        │ └─recall── lost ◀──┘
//!                        └──── scan of PENDING rows ◀── too many to keep, new leader
//! ```
//! One offer per partition is under way at a time (`offers.rs`), so tasks keep their order: by priority,
//! then by age, and recalled ones first. What matching refuses waits here, and beyond a bound in the PENDING rows only.
//! No queue may fill the room: at the bound, the longest leave the newest of their tasks to the
//! rows, and their runs leave the cache. Those that matching holds back leave all if need be: queues without workers never
//! hold up another. Once they have lost half of what they kept they are refilled: rows are read until they have as much again (`refills.rs`).
//! What is in the rows only is counted, so that offers tell the whole backlog.
//!
//! A task whose run or activity has ended is withdrawn, here and from matching: no poll may ever come to find that out.

mod census;
mod deserted;
mod losses;
mod offers;
mod queue;
mod refills;
mod task;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use api::internal::{TaskKind, TaskRef};
use base::Planted;
use execution::workflow::{Task, WorkflowTaskRef};
use foldhash::fast::RandomState;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use indexmap::{IndexMap, IndexSet};
use tokio::time::Instant;

use self::census::Census;
use self::deserted::{Deserted, for_normal_queue};
use self::losses::Losses;
use self::offers::Offered;
use self::queue::{Place, Queue};
use self::refills::{Refilling, Sieve};
pub(super) use self::task::{QueueKey, reference};
use self::task::{TaskKey, Waiting};
use crate::run::RunKey;

/// A shard remembers so many times as many queues as it has room for tasks. Beyond that it forgets the dormant ones.
const QUEUES_PER_TASK: usize = 8;
/// Until all rows are read for dormant queues that were forgotten. A *review* for nothing but their age waits so long for each
/// time that the rows would fill the room: then reviews read as much in an hour, however many tasks wait.
const REVIEW_OF_DORMANT: Duration = Duration::from_secs(60);
/// The same for a task that found no room, whatever its queue.
const REVIEW_OF_OVERFLOW: Duration = Duration::from_secs(1);
/// The places of new tasks begin here. A recalled one has the number of its acceptance as its place, and so goes before them.
const PLACES_OF_RECALLED: u64 = u64::MAX / 2;

/// A row that is read looks its queue up several times. Their order does not depend on the hash: a run of the loop is reproducible.
type ByQueue<T> = IndexMap<Arc<QueueKey>, T, RandomState>;
type Queues = IndexSet<Arc<QueueKey>, RandomState>;

/// Where a task is that was pushed and not started.
struct Standing {
    queue: Arc<QueueKey>,
    stage: Stage,
}

#[derive(Clone, Copy)]
enum Stage {
    Waiting(Place),
    /// By matching, as the one with this number.
    Accepted(u64),
    /// The same, and its run is yet to be recalled.
    Lost(u64),
}

pub(super) struct Dispatch {
    /// Tells matching this leader from others; never 0.
    tenure: u64,
    queues: ByQueue<Queue>,
    /// Queues that may have something to offer or to report.
    ready: Queues,
    /// Queues that wait for their turn to report.
    listed: VecDeque<Arc<QueueKey>>,
    /// When the next of them do.
    next_reports: Option<Instant>,
    /// Waiting here or in matching, or lost there. Its order is never seen.
    outstanding: foldhash::HashMap<TaskKey, Standing>,
    waiting: usize,
    /// Queues that have got a first task to offer since offers were made.
    begun: usize,
    last_place: u64,
    /// Matching has accepted so many: each task has its number.
    last_accepted: u64,
    /// There was no room for a task whose queue was not cut.
    overflowed: bool,
    /// When all rows are to be read, whether there is room or not.
    review: Option<Instant>,
    /// Queues that have got room for more of their tasks there. Some may have had them since.
    wanting: Queues,
    refilling: ByQueue<Refilling>,
    /// The same for those that have come to want more during the pass.
    guests: ByQueue<Refilling>,
    /// Of the fetch that is under way, or was the last pass.
    sieve: Option<Sieve>,
    /// Runs of which a task was left to the rows, since the last time that this was asked.
    left: Vec<RunKey>,
    census: Census,
    deserted: Deserted,
    losses: Losses,
    /// When leases are asked for again.
    next_check: Option<Instant>,
    pub(super) offers: FuturesUnordered<BoxFuture<'static, Offered>>,
}

impl Dispatch {
    pub(super) fn new(random: u64) -> Self {
        Self {
            tenure: random.max(1),
            queues: ByQueue::default(),
            ready: Queues::default(),
            listed: VecDeque::new(),
            next_reports: None,
            outstanding: foldhash::HashMap::default(),
            waiting: 0,
            begun: 0,
            last_place: PLACES_OF_RECALLED,
            last_accepted: 0,
            overflowed: false,
            review: None,
            wanting: Queues::default(),
            refilling: ByQueue::default(),
            guests: ByQueue::default(),
            sieve: None,
            left: Vec::new(),
            census: Census::default(),
            deserted: Deserted::default(),
            losses: Losses::default(),
            next_check: None,
            offers: FuturesUnordered::new(),
        }
    }

    /// Takes a new task, unless it was found already or there is no room.
    pub(super) fn push(&mut self, run: &RunKey, task: &Task, tasks_max: usize) {
        let (queue, waiting) = (self.key_of(run, task), Waiting::of(run, task));
        let priority = waiting.priority();
        let is_new = !self.outstanding.contains_key(&waiting.key);
        if is_new {
            self.take(&queue, waiting, tasks_max);
        }
        if let Some(state) = self.queues.get_mut(&queue) {
            state.count_added(priority);
        }
        if is_new {
            self.ready.insert(queue);
        }
    }

    /// The same for one that has come back from its sticky queue.
    pub(super) fn push_returned(&mut self, run: &RunKey, task: WorkflowTaskRef, tasks_max: usize) {
        if !Planted::ForgetDeserted.is_on() {
            self.deserted.note(QueueKey::of(run, &Task::Workflow(task.clone())), tasks_max * QUEUES_PER_TASK);
        }
        self.push(run, &for_normal_queue(task), tasks_max);
    }

    /// The same for one from the rows. Only these end a refill: new ones must not keep it from getting anywhere.
    pub(super) fn push_found(&mut self, run: &RunKey, task: &Task, tasks_max: usize) {
        if self.is_passed_by_fetch(run, task) {
            return;
        }
        let task = &*self.deserted.divert(run, task);
        let (queue, waiting) = (self.key_of(run, task), Waiting::of(run, task));
        if !self.outstanding.contains_key(&waiting.key) {
            let was_counted = self.uncount(&queue, &waiting);
            // Most are only passed on the way to those of another queue.
            if self.take(&queue, waiting, tasks_max) || !was_counted {
                self.ready.insert(Arc::clone(&queue));
            }
        }
        self.end_refill_if_enough(&queue);
    }

    /// Should the task stay in the rows, it is added again. Says whether it was counted.
    fn uncount(&mut self, queue: &Arc<QueueKey>, task: &Waiting) -> bool {
        if self.is_fetching() { self.census.subtract(queue, task) } else { self.census.find(queue, task) }
    }

    /// Whether rows have to wait for an answer of matching: until then nobody knows which queues may give way to theirs.
    pub(super) fn is_busy(&self, tasks_max: usize) -> bool {
        self.offers.len() + self.begun > tasks_max / 2
    }

    /// One from the rows stays there for now.
    pub(super) fn skip_found(&mut self, run: &RunKey, task: &Task, tasks_max: usize) {
        let task = &*self.deserted.divert(run, task);
        let (queue, waiting) = (self.key_of(run, task), Waiting::of(run, task));
        if !self.outstanding.contains_key(&waiting.key) {
            self.uncount(&queue, &waiting);
            self.census.add(&queue, &waiting, tasks_max * QUEUES_PER_TASK);
            self.ready.insert(queue);
        }
    }

    /// All tasks of a queue share it.
    fn key_of(&self, run: &RunKey, task: &Task) -> Arc<QueueKey> {
        let key = QueueKey::of(run, task);
        self.queues.get_key_value(&key).map_or_else(|| Arc::new(key), |(known, _)| Arc::clone(known))
    }

    /// Says whether it waits here now.
    fn take(&mut self, queue: &Arc<QueueKey>, task: Waiting, tasks_max: usize) -> bool {
        if !self.keeps(queue, &task, tasks_max) {
            self.census.add(queue, &task, tasks_max * QUEUES_PER_TASK);
            self.left.push(task.key.run);
            return false;
        }
        self.last_place += 1;
        self.put(queue, self.last_place, task);
        true
    }

    fn put(&mut self, queue: &Arc<QueueKey>, number: u64, task: Waiting) {
        let place = (task.priority(), number);
        self.outstanding.insert(task.key.clone(), Standing { queue: Arc::clone(queue), stage: Stage::Waiting(place) });
        let state = self.queues.entry(Arc::clone(queue)).or_default();
        // Tasks that matching has no room for must not hold up more urgent ones.
        if state.waiting.first_key_value().is_some_and(|(first, _)| place.0 < first.0) {
            state.pause = None;
        }
        self.begun += usize::from(state.waiting.is_empty() && state.pause.is_none());
        state.push(place, task);
        self.waiting += 1;
    }

    /// Whether a task of the queue waits here. If not, it is found in the PENDING rows later.
    fn keeps(&mut self, queue: &Arc<QueueKey>, task: &Waiting, tasks_max: usize) -> bool {
        let comes_after_cut =
            |dispatch: &mut Self| dispatch.queues.get_mut(queue).is_some_and(|queue| queue.leaves(task));
        if comes_after_cut(self) {
            return false;
        }
        if self.waiting < tasks_max {
            return true;
        }
        self.make_room(tasks_max);
        if self.waiting >= tasks_max {
            // More queues than places, and matching has not answered for them yet.
            self.overflowed = true;
            self.review_in(REVIEW_OF_OVERFLOW);
        }
        self.waiting < tasks_max && !comes_after_cut(self)
    }

    /// Leaves the newest tasks of the longest queues to the PENDING rows; those that have to pause get what the
    /// others leave. Half of the room is free then, so that this is rare.
    fn make_room(&mut self, tasks_max: usize) {
        let (share_of_going, kept) = self.share(tasks_max / 2, 1, |queue| queue.pause.is_none());
        let (share_of_paused, _) = self.share((tasks_max / 2).saturating_sub(kept), 0, |queue| queue.pause.is_some());
        let queues_max = tasks_max * QUEUES_PER_TASK;
        for (key, queue) in &mut self.queues {
            let share = if queue.pause.is_none() { share_of_going } else { share_of_paused };
            while let Some(task) = queue.cut_to(share) {
                self.outstanding.remove(&task.key);
                self.census.add(key, &task, queues_max);
                self.left.push(task.key.run);
                self.waiting -= 1;
            }
        }
        if self.queues.len() > queues_max {
            let is_needed = |queue: &Queue| queue.pause.is_none() || queue.out > 0 || queue.offered.is_some();
            let is_read = |key: &QueueKey| self.refilling.contains_key(key) || self.guests.contains_key(key);
            self.queues.retain(|key, queue| !queue.is_dormant() || is_needed(queue) || is_read(key));
            self.listed.retain(|key| self.queues.contains_key(key));
            self.census.retain(|key| self.queues.contains_key(key));
            self.review_in(REVIEW_OF_DORMANT);
        }
    }

    /// How many tasks each of some queues may keep so that they fit into `room`, and how many that are in all.
    fn share(&self, room: usize, share_min: usize, is_among: fn(&Queue) -> bool) -> (usize, usize) {
        let among = self.queues.values().filter(|queue| !queue.waiting.is_empty() && is_among(queue));
        let lengths: Vec<usize> = among.map(|queue| queue.waiting.len()).collect();
        let kept = |share: usize| lengths.iter().map(|length| share.min(*length)).sum::<usize>();
        let mut share = room.max(share_min);
        while share > share_min && kept(share) > room {
            share /= 2;
        }
        (share, kept(share))
    }

    /// Or sooner.
    fn review_in(&mut self, time: Duration) {
        self.review = self.review.into_iter().chain([Instant::now() + time]).min();
    }

    /// Runs of which a task waits in the rows only, and so for long.
    pub(super) fn take_left(&mut self) -> Vec<RunKey> {
        std::mem::take(&mut self.left)
    }

    /// The task will never be wanted again, so that it does not matter when matching hears of it.
    pub(super) fn withdraw(&mut self, run: &RunKey, task: &Task, tasks_max: usize) {
        let key = Waiting::of(run, task).key;
        let Some(Standing { queue, stage }) = self.outstanding.get(&key) else {
            return self.withdraw_from_rows(run, &self.deserted.divert(run, task), tasks_max);
        };
        let TaskKey { kind, scheduled_event_id, stamp, .. } = key;
        let reference =
            TaskRef { run_id: run.run_id.as_str().to_owned(), scheduled_event_id, stamp, ..TaskRef::default() };
        if let Some(state) = self.queues.get_mut(queue)
            && match stage {
                Stage::Waiting(place) => state.offered.iter().flatten().any(|offered| offered == place),
                Stage::Accepted(_) => true,
                Stage::Lost(_) => false,
            }
        {
            state.withdrawn.push(reference.clone());
            self.ready.insert(Arc::clone(queue));
        }
        self.forget(run, kind, &reference);
    }

    /// It is counted no more. How old the others are, only the rows can tell.
    fn withdraw_from_rows(&mut self, run: &RunKey, task: &Task, tasks_max: usize) {
        let Some((_, key, queue)) = self.queues.get_full_mut(&QueueKey::of(run, task)) else { return };
        if self.census.subtract(key, &Waiting::of(run, task)) {
            self.ready.insert(Arc::clone(key));
        }
        // Other queues that are cut learn their age when they are refilled.
        queue.may_be_younger |= queue.is_dormant();
        if queue.is_dormant() && self.review.is_none() {
            let times = u32::try_from(self.census.all() / tasks_max as u64).unwrap_or(u32::MAX);
            self.review_in(REVIEW_OF_DORMANT * times.max(1));
        }
    }

    /// Whether the last word of this shard on a workflow task is that it goes to a sticky queue.
    pub(super) fn is_sticky(&self, run: &RunKey, reference: &TaskRef) -> bool {
        let TaskRef { scheduled_event_id, stamp, .. } = *reference;
        let key = TaskKey { run: run.clone(), kind: TaskKind::Workflow, scheduled_event_id, stamp };
        self.outstanding.get(&key).is_some_and(|standing| standing.queue.is_sticky)
    }

    /// Matching has the task no more: it is being started, or came back.
    pub(super) fn forget(&mut self, run: &RunKey, kind: TaskKind, reference: &TaskRef) {
        let TaskRef { scheduled_event_id, stamp, .. } = *reference;
        let key = TaskKey { run: run.clone(), kind, scheduled_event_id, stamp };
        let Some(Standing { queue, stage }) = self.outstanding.remove(&key) else { return };
        let Some(state) = self.queues.get_mut(&queue) else { return };
        match stage {
            // Its acceptance is still on the way here, or it is withdrawn.
            Stage::Waiting(place) => {
                state.remove(&place);
                self.waiting -= 1;
                self.wanting.extend(state.wants_more().then(|| Arc::clone(&queue)));
            }
            Stage::Accepted(_) => state.out -= 1,
            Stage::Lost(_) => {}
        }
        if state.is_idle() {
            self.queues.swap_remove(&queue);
        } else if matches!(stage, Stage::Waiting(_)) {
            self.ready.insert(queue);
        }
    }
}
