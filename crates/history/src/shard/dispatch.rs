//! Tasks on their way to matching.
//!
//! ```text
//! committed ──push──▶ waiting ──offer──▶ accepted by matching ──start──▶ forgotten
//!                        ▲                    │ owner of the partition changed, or lost them
//!                        └──── scan of PENDING rows ◀── too many to keep, new leader
//! ```
//! One offer per partition is under way at a time, so tasks keep their order: by priority,
//! then by age. What matching refuses waits here, and beyond a bound in the PENDING rows only.
//! No queue may fill the room: at the bound, the longest leave the newest of their tasks to the
//! rows, and their runs leave the cache: a queue without workers never holds up another. Once they
//! have lost half of what they kept they are refilled: rows are read until they have as much again.
//! What is in the rows only is counted, so that offers tell the whole backlog.
//!
//! A task whose run or activity has ended is withdrawn, here and from matching: no poll may ever come to find that out.
//!
//! A partition that was loaded anew has lost what it had accepted. Its answers say so; where
//! tasks are out and nothing is offered, it is asked now and then.

mod census;
mod queue;
mod task;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api::Error;
use api::internal::matching_request::Request;
use api::internal::matching_response::Response;
use api::internal::{MatchingRequest, MatchingResponse, OfferTasks, TaskKind, TaskRef};
use base::PriorityLevel;
use execution::workflow::Task;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::time::Instant;

use self::census::Census;
use self::queue::{Cut, Place, Queue};
pub(super) use self::task::{QueueKey, reference};
use self::task::{TaskKey, Waiting};
use super::Context;
use super::count;
use super::waiting::{Aim, Round};
use crate::run::RunKey;

/// Starts seen of a refused partition after which it is worth another offer.
const FREED_BEFORE_OFFER: usize = 16;
/// Until a namespace is looked for again that this node does not know.
const NAMESPACE_RETRY: Duration = Duration::from_secs(1);

/// Where a task is that was pushed and not started.
struct Standing {
    queue: Arc<QueueKey>,
    /// Its place among those that wait here; `None` once matching has accepted it.
    place: Option<Place>,
}

/// What came of an offer.
pub(super) struct Offered {
    queue: Arc<QueueKey>,
    result: Result<MatchingResponse, Error>,
}

pub(super) struct Dispatch {
    queues: BTreeMap<Arc<QueueKey>, Queue>,
    /// Queues that may have something to offer.
    ready: BTreeSet<Arc<QueueKey>>,
    blocked: BTreeSet<(Instant, Arc<QueueKey>)>,
    /// Waiting here or in matching. Its order is never seen.
    outstanding: foldhash::HashMap<TaskKey, Standing>,
    waiting: usize,
    /// Accepted by matching and not started yet.
    out: usize,
    last_place: u64,
    /// There was no room for a task whose queue was not cut.
    overflowed: bool,
    /// A queue with more tasks there has room again.
    wants_more: bool,
    /// Queues whose rows are being read, and how they were cut before. Meanwhile they take all that comes.
    refilling: BTreeMap<Arc<QueueKey>, Cut>,
    /// Runs of which a task was left to the rows, since the last time that this was asked.
    left: Vec<RunKey>,
    census: Census,
    /// Whose partition lost tasks that it had accepted.
    lost: BTreeSet<Arc<QueueKey>>,
    /// When partitions that were silent are asked again.
    next_check: Option<Instant>,
    pub(super) offers: FuturesUnordered<BoxFuture<'static, Offered>>,
}

impl Dispatch {
    pub(super) fn new() -> Self {
        Self {
            queues: BTreeMap::new(),
            ready: BTreeSet::new(),
            blocked: BTreeSet::new(),
            outstanding: foldhash::HashMap::default(),
            waiting: 0,
            out: 0,
            last_place: 0,
            overflowed: false,
            wants_more: false,
            refilling: BTreeMap::new(),
            left: Vec::new(),
            census: Census::default(),
            lost: BTreeSet::new(),
            next_check: None,
            offers: FuturesUnordered::new(),
        }
    }

    /// Takes a new task, unless it was found already or there is no room.
    pub(super) fn push(&mut self, run: &RunKey, task: &Task, tasks_max: usize) {
        let (queue, waiting) = (self.key_of(run, task), Waiting::of(run, task));
        let priority = waiting.priority();
        if !self.outstanding.contains_key(&waiting.key) {
            self.take(Arc::clone(&queue), waiting, tasks_max);
        }
        if let Some(state) = self.queues.get_mut(&queue) {
            state.count_added(priority);
        }
    }

    /// The same for one from the rows. Only these end a refill: new ones must not keep it from getting anywhere.
    pub(super) fn push_found(&mut self, run: &RunKey, task: &Task, tasks_max: usize) {
        let (queue, waiting) = (self.key_of(run, task), Waiting::of(run, task));
        if !self.outstanding.contains_key(&waiting.key) {
            self.census.find(&queue, &waiting);
            self.take(Arc::clone(&queue), waiting, tasks_max);
        }
        let Some(&before) = self.refilling.get(&queue) else { return };
        if let Some(state) = self.queues.get_mut(&queue)
            && let cut = before.and(state.cut)
            && state.has_enough(cut)
        {
            state.cut = Some(cut);
            self.refilling.remove(&queue);
        }
    }

    /// One from the rows stays there for now.
    pub(super) fn skip_found(&mut self, run: &RunKey, task: &Task, tasks_max: usize) {
        let (queue, waiting) = (self.key_of(run, task), Waiting::of(run, task));
        if !self.outstanding.contains_key(&waiting.key) {
            self.census.find(&queue, &waiting);
            self.census.add(&queue, &waiting, tasks_max);
        }
    }

    /// All tasks of a queue share it.
    fn key_of(&self, run: &RunKey, task: &Task) -> Arc<QueueKey> {
        let key = QueueKey::of(run, task);
        self.queues.get_key_value(&key).map_or_else(|| Arc::new(key), |(known, _)| Arc::clone(known))
    }

    fn take(&mut self, queue: Arc<QueueKey>, task: Waiting, tasks_max: usize) {
        if !self.keeps(&queue, task.priority(), tasks_max) {
            self.census.add(&queue, &task, tasks_max);
            self.left.push(task.key.run);
            return;
        }
        self.last_place += 1;
        let place = (task.priority(), self.last_place);
        self.outstanding.insert(task.key.clone(), Standing { queue: Arc::clone(&queue), place: Some(place) });
        let state = self.queues.entry(Arc::clone(&queue)).or_default();
        // Tasks that matching has no room for must not hold up more urgent ones.
        let overtakes = state.waiting.first_key_value().is_some_and(|(first, _)| place.0 < first.0);
        state.push(place, task);
        self.waiting += 1;
        if overtakes && let Some(until) = state.blocked_until.take() {
            self.blocked.remove(&(until, Arc::clone(&queue)));
        }
        self.ready.insert(queue);
    }

    /// Whether a task of the queue waits here. If not, it is found in the PENDING rows later.
    fn keeps(&mut self, queue: &QueueKey, priority: PriorityLevel, tasks_max: usize) -> bool {
        let comes_after_cut =
            |dispatch: &mut Self| dispatch.queues.get_mut(queue).is_some_and(|queue| queue.leaves(priority));
        if comes_after_cut(self) {
            return false;
        }
        if self.waiting < tasks_max {
            return true;
        }
        self.make_room(tasks_max);
        // More queues than places.
        self.overflowed |= self.waiting >= tasks_max;
        self.waiting < tasks_max && !comes_after_cut(self)
    }

    /// Leaves the newest tasks of the longest queues to the PENDING rows. Half of the room is free
    /// then, so that this is rare.
    fn make_room(&mut self, tasks_max: usize) {
        let kept = |share: usize| self.queues.values().map(|queue| queue.waiting.len().min(share)).sum::<usize>();
        let mut share = tasks_max;
        while share > 1 && kept(share) > tasks_max / 2 {
            share /= 2;
        }
        for (key, queue) in &mut self.queues {
            while queue.waiting.len() > share {
                let newest = queue.waiting.last_key_value().map(|(place, _)| *place);
                let Some(task) = newest.and_then(|place| queue.remove(&place)) else { break };
                queue.cut = Some(Cut { kept: share, priority: task.priority() }.and(queue.cut));
                self.outstanding.remove(&task.key);
                self.census.add(key, &task, tasks_max);
                self.left.push(task.key.run);
                self.waiting -= 1;
            }
        }
    }

    /// Runs of which a task waits in the rows only, and so for long.
    pub(super) fn take_left(&mut self) -> Vec<RunKey> {
        std::mem::take(&mut self.left)
    }

    /// Matching asked to start the task: it has room for another.
    pub(super) fn started(&mut self, run: &RunKey, kind: TaskKind, reference: &TaskRef) {
        let Some(queue) = self.forget(run, kind, reference) else { return };
        let Some(state) = self.queues.get_mut(&queue) else { return };
        if let Some(until) = state.blocked_until {
            state.freed += 1;
            if state.freed >= FREED_BEFORE_OFFER.min(state.waiting.len()) {
                state.blocked_until = None;
                self.blocked.remove(&(until, Arc::clone(&queue)));
                self.ready.insert(queue);
            }
        }
    }

    /// The task will never be wanted again, so that it does not matter when matching hears of it.
    pub(super) fn withdraw(&mut self, run: &RunKey, task: &Task) {
        let key = Waiting::of(run, task).key;
        let Some(Standing { queue, place }) = self.outstanding.get(&key) else { return };
        let TaskKey { kind, scheduled_event_id, stamp, .. } = key;
        let reference =
            TaskRef { run_id: run.run_id.as_str().to_owned(), scheduled_event_id, stamp, ..TaskRef::default() };
        if let Some(state) = self.queues.get_mut(queue)
            && place.is_none_or(|place| state.offered.iter().flatten().any(|offered| *offered == place))
        {
            state.withdrawn.push(reference.clone());
            self.ready.insert(Arc::clone(queue));
        }
        self.forget(run, kind, &reference);
    }

    /// Matching has the task no more: it is being started, or came back. Returns its queue, if it was known.
    pub(super) fn forget(&mut self, run: &RunKey, kind: TaskKind, reference: &TaskRef) -> Option<Arc<QueueKey>> {
        let TaskRef { scheduled_event_id, stamp, .. } = *reference;
        let key = TaskKey { run: run.clone(), kind, scheduled_event_id, stamp };
        let Standing { queue, place } = self.outstanding.remove(&key)?;
        let state = self.queues.get_mut(&*queue)?;
        match place {
            // Its acceptance is still on the way here.
            Some(place) => {
                state.remove(&place);
                self.waiting -= 1;
                self.wants_more |= state.wants_more();
            }
            None => {
                state.out -= 1;
                self.out -= 1;
            }
        }
        if state.is_idle() {
            self.queues.remove(&*queue);
        }
        Some(queue)
    }

    /// Makes the offers that are possible now.
    pub(super) fn pump(&mut self, context: &Context) {
        let now = Instant::now();
        while self.blocked.first().is_some_and(|(until, _)| *until <= now) {
            let (_, key) = self.blocked.pop_first().expect("just seen");
            if let Some(queue) = self.queues.get_mut(&key) {
                queue.blocked_until = None;
            }
            self.ready.insert(key);
        }
        while let Some(key) = self.ready.pop_first() {
            self.offer(key, now, context);
        }
        self.check_silent(now, context);
    }

    fn offer(&mut self, key: Arc<QueueKey>, now: Instant, context: &Context) {
        let Some(queue) = self.queues.get_mut(&key) else { return };
        if queue.offered.is_some() || queue.blocked_until.is_some() {
            return;
        }
        if queue.waiting.is_empty() && queue.withdrawn.is_empty() {
            if queue.is_idle() {
                self.queues.remove(&key);
            }
            return;
        }
        let tasks_max = queue.worth_offering().min(context.config.offer_tasks_max);
        self.send(key, now, tasks_max, context);
    }

    /// Offers up to `tasks_max` of the tasks that wait. None at all is a question.
    fn send(&mut self, key: Arc<QueueKey>, now: Instant, tasks_max: usize, context: &Context) {
        let Some(queue) = self.queues.get_mut(&key) else { return };
        let withdrawn = std::mem::take(&mut queue.withdrawn);
        let Some(namespace) = context.namespaces.by_id(key.namespace_id.as_str()) else {
            // This node has not heard of it yet, or it is gone; a worker could not poll it.
            return self.block(key, now + NAMESPACE_RETRY);
        };
        let (places, tasks): (Vec<_>, Vec<_>) =
            queue.waiting.iter().take(tasks_max).map(|(place, task)| (*place, task.reference())).unzip();
        let backlog = queue.backlog(&places, self.census.of(&key));
        let added = if tasks.is_empty() { Vec::new() } else { queue.take_added() };
        let offer = OfferTasks { tasks, shard_id: context.shard.0, backlog, added, withdrawn };
        queue.offered = Some(places);
        let request = Box::new(MatchingRequest {
            namespace_id: key.namespace_id.as_str().to_owned(),
            namespace: namespace.name.clone(),
            partition: Some(key.partition()),
            request: Some(Request::Offer(offer)),
            ..MatchingRequest::default()
        });
        let (router, deadline) = (context.router.clone(), now + context.config.offer_timeout);
        self.offers.push(Box::pin(async move {
            let result = router.matching(request, deadline).await;
            Offered { queue: key, result }
        }));
    }

    /// Asks the partitions that hold tasks of ours and have said nothing for long.
    fn check_silent(&mut self, now: Instant, context: &Context) {
        let interval = context.config.partition_check;
        if self.next_check.is_some_and(|at| now < at) {
            return;
        }
        self.next_check = Some(now + interval);
        if self.out == 0 {
            return;
        }
        let is_silent = |queue: &Queue| {
            queue.out > 0 && queue.offered.is_none() && queue.heard.is_none_or(|heard| now >= heard + interval)
        };
        let silent: Vec<_> =
            self.queues.iter().filter(|(_, queue)| is_silent(queue)).map(|(key, _)| Arc::clone(key)).collect();
        for key in silent {
            self.send(key, now, 0, context);
        }
    }

    pub(super) fn on_offered(&mut self, offered: Offered, context: &Context) {
        let Offered { queue: key, result } = offered;
        let Some(queue) = self.queues.get_mut(&key) else { return };
        let sent = queue.offered.take().unwrap_or_default();
        let now = Instant::now();
        let (accepted, generation) = match result {
            Ok(MatchingResponse { response: Some(Response::Offer(answer)) }) => {
                let accepted = usize::try_from(answer.accepted).unwrap_or(usize::MAX).min(sent.len());
                metrics::TASK_REQUESTS.add([count::task_name(key.kind), count::TRANSFER], accepted as u64);
                if !sent.is_empty() {
                    // Its credit says nothing of tasks with a priority of their own.
                    queue.room = Some((answer.credit as usize).max(2 * accepted));
                }
                (accepted, Some(answer.generation))
            }
            Ok(_) => (0, None),
            Err(error) => {
                tracing::debug!(queue = key.task_queue, %error, "offer of tasks failed, it is made again");
                (0, None)
            }
        };
        if let Some(generation) = generation {
            queue.heard = Some(now);
            if queue.out > 0 && queue.generation != generation {
                tracing::debug!(queue = key.task_queue, tasks = queue.out, "the partition has lost its tasks");
                self.lost.insert(Arc::clone(&key));
            }
            queue.generation = generation;
        } else if sent.is_empty() {
            // Nobody knows whether its tasks are lost: a new owner may still be starting.
            queue.heard = None;
            self.next_check = Some(now + context.config.offer_retry);
        }
        for place in &sent[..accepted] {
            // One that is being started already is not there any more.
            let Some(task) = queue.remove(place) else { continue };
            self.waiting -= 1;
            if let Some(standing) = self.outstanding.get_mut(&task.key) {
                standing.place = None;
                queue.out += 1;
                self.out += 1;
            }
        }
        self.wants_more |= queue.wants_more();
        if accepted < sent.len() {
            queue.room = Some(0);
        } else if queue.blocked_until.is_none() {
            self.ready.insert(key);
            return;
        }
        self.block(key, now + context.config.offer_retry);
    }

    /// In the place of an earlier pause: each that ends may bring the next.
    fn block(&mut self, key: Arc<QueueKey>, until: Instant) {
        let Some(queue) = self.queues.get_mut(&key) else { return };
        if let Some(before) = queue.blocked_until.replace(until) {
            self.blocked.remove(&(before, Arc::clone(&key)));
        }
        queue.freed = 0;
        self.blocked.insert((until, key));
    }

    /// Whether partitions lost tasks, which must be found again then. One that is handed out twice
    /// is refused when it starts.
    pub(super) fn take_lost(&mut self) -> bool {
        let lost = std::mem::take(&mut self.lost);
        if lost.is_empty() {
            return false;
        }
        self.outstanding.retain(|_, standing| standing.place.is_some() || !lost.contains(&*standing.queue));
        for key in &lost {
            if let Some(queue) = self.queues.get_mut(key) {
                self.out -= std::mem::take(&mut queue.out);
                if queue.is_idle() {
                    self.queues.remove(key);
                }
            }
        }
        true
    }

    /// Which PENDING rows must be read, since there is room for what was left to them.
    pub(super) fn take_overflow(&mut self, tasks_max: usize) -> Option<Aim> {
        let has_room = self.wants_more || self.overflowed && self.waiting < tasks_max / 2;
        if !has_room {
            return None;
        }
        self.wants_more = false;
        self.queues.retain(|key, queue| {
            if let Some(cut) = queue.cut.filter(|cut| !queue.has_enough(*cut)) {
                queue.cut = None;
                self.refilling.insert(Arc::clone(key), cut);
            }
            !queue.is_idle()
        });
        Some(if std::mem::take(&mut self.overflowed) { Aim::All } else { Aim::Refill })
    }

    /// Whether some queue wants more of its rows.
    pub(super) fn is_refilling(&self) -> bool {
        !self.refilling.is_empty()
    }

    /// The search goes on at the first cell, or has ended.
    pub(super) fn end(&mut self, round: Round) {
        self.census.end(round);
    }

    /// All rows were read: who has not got enough has all there is, or was cut anew.
    pub(super) fn found_all(&mut self, has_skipped_some: bool) {
        self.refilling.clear();
        if !has_skipped_some && !self.overflowed {
            self.census.retain(|key| self.queues.get(key).is_some_and(|queue| queue.cut.is_some()));
        }
    }

    /// Partitions may have new owners. Their answers tell whether they lost what was accepted before.
    pub(super) fn owners_changed(&mut self) {
        for queue in self.queues.values_mut() {
            queue.heard = None;
        }
        self.next_check = None;
        for (_, key) in std::mem::take(&mut self.blocked) {
            if let Some(queue) = self.queues.get_mut(&key) {
                queue.blocked_until = None;
            }
            self.ready.insert(key);
        }
    }

    pub(super) fn next_retry(&self) -> Option<Instant> {
        let check = self.next_check.filter(|_| self.out > 0);
        self.blocked.first().map(|(until, _)| *until).into_iter().chain(check).min()
    }
}

#[cfg(test)]
mod tests {
    use base::Timestamp;
    use execution::workflow::ActivityTaskRef;
    use temporalio_protos::temporal::api::common::v1::Priority;

    use super::*;
    use crate::run::WorkflowKey;

    fn task(queue: &str, number: i64) -> (RunKey, Task) {
        let task = ActivityTaskRef {
            task_queue: queue.into(),
            scheduled_event_id: number,
            stamp: 0,
            scheduled_time: Timestamp::from_millis(number.unsigned_abs()),
            priority: None,
        };
        (WorkflowKey::new("ns", "x").run("r"), Task::Activity(task))
    }

    fn push(dispatch: &mut Dispatch, queue: &str, numbers: std::ops::Range<i64>) {
        for number in numbers {
            let (run, task) = task(queue, number);
            dispatch.push_found(&run, &task, 16);
        }
    }

    fn waiting(dispatch: &Dispatch, queue: &str) -> Vec<i64> {
        let found = dispatch.queues.iter().find(|(key, _)| key.task_queue == queue);
        found.map_or(vec![], |(_, queue)| queue.waiting.values().map(|task| task.key.scheduled_event_id).collect())
    }

    fn start(dispatch: &mut Dispatch, queue: &str, number: i64) {
        let (run, task) = task(queue, number);
        dispatch.started(&run, TaskKind::Activity, &reference(&run, &task));
    }

    #[test]
    fn a_queue_has_one_pause() {
        let mut dispatch = Dispatch::new();
        push(&mut dispatch, "q", 0..1);
        let (key, now) = (dispatch.ready.pop_first().unwrap(), Instant::now());
        dispatch.block(Arc::clone(&key), now);
        dispatch.block(Arc::clone(&key), now + NAMESPACE_RETRY);
        assert!(dispatch.blocked == [(now + NAMESPACE_RETRY, key)].into());
    }

    #[test]
    fn what_has_no_room_is_looked_for_once_there_is_some() {
        let mut dispatch = Dispatch::new();
        push(&mut dispatch, "dead", 0..40);
        push(&mut dispatch, "alive", 100..103);
        assert_eq!(waiting(&dispatch, "dead"), (0..8).collect::<Vec<_>>(), "the oldest stay, without a gap");
        assert_eq!(waiting(&dispatch, "alive"), [100, 101, 102], "a short queue is not cut for a long one");
        // Nobody takes any: reading the rows again would only find the same.
        for _ in 0..3 {
            assert_eq!(dispatch.take_overflow(16), None);
            push(&mut dispatch, "alive", 103..104);
            start(&mut dispatch, "alive", 103);
        }
        for number in 0..4 {
            start(&mut dispatch, "dead", number);
            assert_eq!(dispatch.take_overflow(16), None);
        }
        start(&mut dispatch, "dead", 4);
        assert_eq!(dispatch.take_overflow(16), Some(Aim::Refill));
        push(&mut dispatch, "dead", 5..40);
        assert_eq!(waiting(&dispatch, "dead"), (5..13).collect::<Vec<_>>());
        assert!(!dispatch.is_refilling(), "it has as many as it had");
        assert_eq!(dispatch.take_overflow(16), None);
    }

    #[test]
    fn urgent_tasks_are_looked_for_while_others_still_wait() {
        let mut dispatch = Dispatch::new();
        let push_urgent = |dispatch: &mut Dispatch, numbers: std::ops::Range<i64>| {
            for (run, mut task) in numbers.map(|number| task("q", number)) {
                let Task::Activity(activity) = &mut task else { unreachable!() };
                activity.priority = Some(Priority { priority_key: 1, ..Priority::default() });
                dispatch.push_found(&run, &task, 16);
            }
        };
        push_urgent(&mut dispatch, 0..40);
        (0..5).for_each(|number| start(&mut dispatch, "q", number));
        assert_eq!(dispatch.take_overflow(16), Some(Aim::Refill));
        push(&mut dispatch, "q", 100..107);
        push_urgent(&mut dispatch, 8..13);
        assert!(!dispatch.is_refilling());
        (5..10).for_each(|number| start(&mut dispatch, "q", number));
        assert_eq!(dispatch.take_overflow(16), Some(Aim::Refill), "or the seven go before those in the rows");
    }

    #[test]
    fn more_queues_than_places_take_turns() {
        let mut dispatch = Dispatch::new();
        for queue in 0..20 {
            push(&mut dispatch, &queue.to_string(), queue..queue + 1);
        }
        assert_eq!((dispatch.waiting, dispatch.take_overflow(16)), (16, None));
        for queue in 0..9 {
            start(&mut dispatch, &queue.to_string(), queue);
        }
        assert_eq!(dispatch.take_overflow(16), Some(Aim::All));
    }
}
