//! Everything the service holds, under one lock: partitions, their parked polls and
//! waiting tasks, and queries that wait for an answer. What a step of the matcher asks for
//! is done here at once where it is a matter of memory, and otherwise handed back as
//! [`Effects`]. Nothing here waits.

mod leases;
mod line;
mod offer;
mod shutdowns;
mod sweep;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use api::Error;
use api::internal::{DispatchQuery, TaskRef};
use base::Timestamp;
use cluster::{FusedTask, Poll, Reservation};
use temporalio_protos::temporal::api::enums::v1::{ResourceExhaustedCause, ResourceExhaustedScope};
use temporalio_protos::temporal::api::workflowservice::v1::RespondQueryTaskCompletedRequest;
use tokio::sync::oneshot;

pub(crate) use self::leases::{Asking, Leases};
use self::line::Line;
use self::offer::Room;
use self::shutdowns::{GoneWorkers, PollsByWorker};
use crate::Config;
use crate::key::{self, Key};
use crate::limiter::{Limiter, effective};
use crate::matcher::{Input, Output, Partition, Place, PollerId, Rank, Settings, Task};
use crate::parting::{Served, Serving};
use crate::statistics::{Backlog, Backlogs, Rates, Workers};

/// As in the official server, for each of a queue's pollers.
const SCALING_DECISIONS_PER_SECOND: f64 = 10.0;
/// More pollers are asked for when tasks come this much faster than they go.
const SCALE_UP_RATIO: f64 = 1.2;

/// What a partition needs to be loaded.
pub(crate) trait Host {
    fn config(&self) -> &Config;

    /// A number that no other partition was loaded with.
    fn generation(&self) -> u64;

    /// The rate that an operator set for the queue.
    fn api_rate(&self, key: &Key) -> Option<f64>;
}

/// What makes two task references the same task.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum TaskKey {
    Start { run_id: String, scheduled_event_id: i64, stamp: i64 },
    Query(u64),
}

impl TaskKey {
    pub(crate) fn of(task: &TaskRef) -> Self {
        Self::Start { run_id: task.run_id.clone(), scheduled_event_id: task.scheduled_event_id, stamp: task.stamp }
    }
}

/// What a poller gets.
#[derive(Debug)]
pub(crate) enum Work {
    Start(Box<Start>),
    Query { id: u64, query: Box<DispatchQuery> },
}

impl Work {
    /// When a task was scheduled; queries are none.
    pub(crate) fn scheduled(&self) -> Option<Timestamp> {
        match self {
            Self::Start(start) => start.task.scheduled_time.as_ref().map(Timestamp::from_proto),
            Self::Query { .. } => None,
        }
    }
}

/// A task to be started at its shard.
#[derive(Debug)]
pub(crate) struct Start {
    pub task: TaskRef,
    /// Chosen at the first attempt and kept with the task, so that an attempt whose
    /// outcome was lost is repeated, by whichever poller, and not done twice.
    pub request_id: Option<String>,
    /// When it came to this partition.
    pub came: Duration,
}

pub(crate) fn start_task(place: Place, task: TaskRef, request_id: Option<String>, came: Duration) -> Held {
    Task { place, key: TaskKey::of(&task), payload: Work::Start(Box::new(Start { task, request_id, came })) }
}

pub(crate) type Held = Task<TaskKey, Work>;
pub(crate) type Step = Input<Waiter, TaskKey, Work>;

/// A parked poll's end of the line.
#[derive(Debug)]
pub(crate) struct Waiter {
    /// What its frontend calls it; 0 when it has no name.
    pub poll_id: u64,
    /// Wakes nobody: the poll reads it when `bell` has rung.
    pub deliver: oneshot::Sender<Delivery>,
    /// Rings by being dropped, or with the task of the shard that has reserved the poll. So a poll sleeps on while its
    /// task is committed.
    pub bell: oneshot::Sender<FusedTask>,
    pub ask: Poll,
}

/// What a parked poll is told.
#[derive(Debug)]
pub(crate) enum Delivery {
    Work(Held, Option<Serving>),
    /// Since then a shard is committing a task for this poller, and has its bell.
    Reserved(Duration, Option<Serving>),
    End,
}

/// How the wait for a query's answer ends.
#[derive(Debug)]
pub(crate) enum QueryEnd {
    Answer(Box<RespondQueryTaskCompletedRequest>),
    NoPoller,
    /// Its history is not to be had any more, or its partition has moved.
    Failed(Error),
}

/// What is left to do after a step.
#[derive(Default)]
pub(crate) struct Effects {
    pub reserved: Option<Reservation>,
    /// Tasks of a sticky queue that nobody listens to, with their namespace's name.
    pub unavailable: Vec<(String, TaskRef)>,
    /// A partition wants to be woken before any other, or a demand is to be sent.
    pub wake_sooner: bool,
    queries_without_poller: Vec<u64>,
}

/// The rates that are wanted for a partition, in tasks per second.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub(crate) struct Limits {
    /// Set by an operator.
    pub api: Option<f64>,
    /// Set by the last poll.
    pub worker: Option<f64>,
}

/// A partition and what is told about it.
pub(crate) struct Slot {
    pub matcher: Partition<Waiter, TaskKey, Work>,
    /// The name of the namespace, as the last request had it.
    pub namespace: String,
    pub workers: Workers,
    pub served: Served,
    pub added: Rates,
    pub dispatched: Rates,
    /// What waits in the shards, as they told.
    backlogs: Backlogs,
    line: Line,
    pub limits: Limits,
    /// Changes when the partition is loaded anew: what was held before is lost.
    pub generation: u64,
    /// Poller scaling decisions that may be made now.
    pub decisions: Limiter,
    /// When the matcher is to be woken, as noted in [`State::wakes`].
    wake_at: Option<Duration>,
    /// Or when it has come back from another node.
    pub loaded: Duration,
    pub used: Duration,
    /// Since when another node owns the partition.
    pub disowned: Option<Duration>,
}

impl Slot {
    /// One input and everything that follows from it without waiting.
    fn step(&mut self, input: Step, now: Duration, effects: &mut Effects) {
        let (mut first, mut inputs) = (Some(input), VecDeque::new());
        let mut outputs = Vec::new();
        while let Some(input) = first.take().or_else(|| inputs.pop_front()) {
            self.matcher.step(input, now, &mut outputs);
            for output in outputs.drain(..) {
                inputs.extend(self.act(output, now, effects));
            }
        }
    }

    /// Returns what to tell the matcher when a poller turns out to be gone.
    fn act(&mut self, output: Output<Waiter, TaskKey, Work>, now: Duration, effects: &mut Effects) -> Option<Step> {
        match output {
            Output::Match { payload, task, .. } => {
                let serving = self.begin_serving(&payload.ask, now);
                match payload.deliver.send(Delivery::Work(task, serving)) {
                    Err(Delivery::Work(task, _)) => Some(Input::Return { task, rest_until: None }),
                    _ => None,
                }
            }
            Output::Reserved { payload, .. } => {
                let serving = self.begin_serving(&payload.ask, now);
                if payload.deliver.send(Delivery::Reserved(now, serving)).is_err() {
                    return Some(Input::Reserve);
                }
                effects.reserved = Some(Reservation { poll: payload.ask, deliver: payload.bell });
                None
            }
            Output::End { payload, .. } => {
                // A poll that is gone needs no end.
                let _ = payload.deliver.send(Delivery::End);
                None
            }
            Output::Unavailable(Work::Start(start)) => {
                effects.unavailable.push((self.namespace.clone(), start.task));
                None
            }
            Output::Unavailable(Work::Query { id, .. }) => {
                effects.queries_without_poller.push(id);
                None
            }
        }
    }

    /// Says whether the service must wake sooner than it knew.
    fn note_wake(&mut self, key: &Key, wakes: &mut BTreeSet<(Duration, Key)>) -> bool {
        let wanted = self.matcher.wake_at();
        if self.wake_at == wanted {
            return false;
        }
        let first = wakes.first().map(|(at, _)| *at);
        if let Some(at) = std::mem::replace(&mut self.wake_at, wanted) {
            wakes.remove(&(at, key.clone()));
        }
        let Some(at) = wanted else { return false };
        wakes.insert((at, key.clone()));
        first.is_none_or(|first| at < first)
    }

    /// Only activities are lost with a worker that goes away.
    fn begin_serving(&mut self, ask: &Poll, now: Duration) -> Option<Serving> {
        match ask {
            Poll::Activity(poll) => Some(self.served.begin(&poll.worker_instance_key, now)),
            Poll::Workflow(_) => None,
        }
    }

    /// What an operator set, or a poll; the matcher is told when that changes the rate.
    pub(crate) fn set_limits(&mut self, limits: Limits, system: f64, now: Duration) {
        let rate = |limits: Limits| effective(limits.api, limits.worker, system).0;
        let (before, after) = (rate(self.limits), rate(limits));
        self.limits = limits;
        if before.total_cmp(&after).is_ne() {
            // Pairs nobody: a slower rate lets none go, and a faster one is seen by the
            // next step, which follows at once.
            self.matcher.limit(after, now);
        }
    }

    /// Whether another poller would help. Asked with every task that goes out; answered
    /// with yes only a few times a second for each worker, so that the number of pollers
    /// does not run away before the first new ones arrive.
    pub(crate) fn scale_up(&mut self, age: Duration, time: Timestamp, now: Duration) -> bool {
        self.decisions.set_rate(SCALING_DECISIONS_PER_SECOND * self.workers.len().max(1) as f64, now);
        if !self.decisions.is_ready(now) {
            return false;
        }
        self.decisions.take(now);
        let is_old = self.oldest().is_some_and(|oldest| time.since(oldest) > age);
        is_old || self.added.all(now) > SCALE_UP_RATIO * self.dispatched.all(now)
    }

    /// When the task was scheduled that has waited for longest, or about so: those that
    /// wait here are in the order of their arrival.
    fn oldest(&self) -> Option<Timestamp> {
        let first = self.matcher.unmatched().find_map(|(_, work)| work.scheduled());
        first.into_iter().chain(self.backlogs.iter().filter_map(|(_, backlog)| backlog.oldest)).min()
    }

    /// Tasks without a poller by rank, here and in the shards. Queries are no tasks.
    pub(crate) fn backlog(&self) -> BTreeMap<Rank, Backlog> {
        let mut all = BTreeMap::<Rank, Backlog>::new();
        for (rank, work) in self.matcher.unmatched() {
            if let Work::Start(_) = work {
                all.entry(rank).or_default().add(1, work.scheduled());
            }
        }
        for (rank, backlog) in self.backlogs.iter() {
            all.entry(rank).or_default().add(backlog.count, backlog.oldest);
        }
        all
    }
}

pub(crate) struct State {
    room: Room,
    pub leases: Leases,
    pub partitions: BTreeMap<Key, Slot>,
    pub queries: BTreeMap<u64, oneshot::Sender<QueryEnd>>,
    pub gone_workers: GoneWorkers,
    pub polls_by_worker: PollsByWorker,
    /// Polls being served: parked, or starting a task.
    pub polls: usize,
    /// Tasks of all partitions.
    pub tasks: usize,
    pub draining: bool,
    /// When partitions are to be woken because a rate holds them up.
    wakes: BTreeSet<(Duration, Key)>,
    /// Those that wait for a time, and perhaps some that did until the last sweep.
    pub watched: BTreeSet<Key>,
    /// When all were looked at last.
    tidied: Duration,
    /// When some had to give way last.
    cleared: Duration,
    last_number: u64,
}

impl State {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            room: Room::new(config),
            leases: Leases::default(),
            partitions: BTreeMap::new(),
            queries: BTreeMap::new(),
            gone_workers: GoneWorkers::default(),
            polls_by_worker: PollsByWorker::default(),
            polls: 0,
            tasks: 0,
            draining: false,
            wakes: BTreeSet::new(),
            watched: BTreeSet::new(),
            tidied: Duration::ZERO,
            cleared: Duration::ZERO,
            last_number: 0,
        }
    }

    /// Numbers for pollers and places: unique on this node, and in order of arrival.
    pub(crate) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// A task that was started for a poller who left, or whose shard lost its leader meanwhile. It needs no room:
    /// nobody else would offer it again.
    pub(crate) fn adopt(&mut self, fused: FusedTask, now: Duration) -> Step {
        let place = Place { rank: Rank::of_priority(fused.task.priority_key), number: self.next_number() };
        Input::Offer(start_task(place, fused.task, Some(fused.request_id), now))
    }

    /// The partition, loaded if there is room.
    pub(crate) fn load(
        &mut self,
        key: &Key,
        namespace: &str,
        host: &impl Host,
        now: Duration,
    ) -> Result<&mut Slot, Error> {
        let config = host.config();
        if !self.partitions.contains_key(key) {
            if self.partitions.len() >= config.partitions_max {
                return Err(exhausted("too many task queues are loaded on this node"));
            }
            let sticky_window = key.sticky.then_some(config.sticky_poller_window);
            let settings = Settings { sticky_window, rate: config.dispatch_rate_max };
            let mut slot = Slot {
                matcher: Partition::new(settings),
                namespace: String::new(),
                workers: Workers::default(),
                served: Served::default(),
                added: Rates::default(),
                dispatched: Rates::default(),
                backlogs: Backlogs::default(),
                line: Line::default(),
                limits: Limits::default(),
                // Zero says that nothing is loaded.
                generation: host.generation().max(1),
                decisions: Limiter::new(SCALING_DECISIONS_PER_SECOND),
                wake_at: None,
                loaded: now,
                used: now,
                disowned: None,
            };
            let limits = Limits { api: host.api_rate(key), worker: None };
            slot.set_limits(limits, config.dispatch_rate_max, now);
            self.partitions.insert(key.clone(), slot);
            self.leases.note_loaded(key);
        }
        let slot = self.partitions.get_mut(key).expect("it is loaded");
        slot.used = now;
        if slot.namespace != namespace {
            namespace.clone_into(&mut slot.namespace);
        }
        Ok(slot)
    }

    /// Steps one partition; one that is not loaded any more has nobody left to tell.
    pub(crate) fn step(&mut self, key: &Key, input: Step, now: Duration) -> Effects {
        let mut effects = Effects::default();
        if let Some(slot) = self.partitions.get_mut(key) {
            let before = slot.matcher.tasks();
            slot.step(input, now, &mut effects);
            self.tasks = self.tasks - before + slot.matcher.tasks();
            slot.demand(key, self.room.at(self.tasks), &mut self.leases, now);
            effects.wake_sooner = slot.note_wake(key, &mut self.wakes) || self.leases.has_demands();
            slot.note_watch(key, &mut self.watched);
        }
        self.end_queries(&mut effects);
        effects
    }

    /// When to call [`Self::wake_due`].
    pub(crate) fn next_wake(&self) -> Option<Duration> {
        self.wakes.first().map(|(at, _)| *at)
    }

    /// Wakes the partitions whose rates allow another task.
    pub(crate) fn wake_due(&mut self, now: Duration) -> Vec<Effects> {
        let mut all = Vec::new();
        while let Some((_, key)) = self.wakes.first().filter(|(at, _)| *at <= now).cloned() {
            all.push(self.step(&key, Input::Wake, now));
            if self.wakes.first().is_some_and(|(at, first)| *at <= now && *first == key) {
                // It was ready and still wants to be woken: leave it to the sweep.
                self.wakes.pop_first();
                if let Some(slot) = self.partitions.get_mut(&key) {
                    slot.wake_at = None;
                }
            }
        }
        all
    }

    /// Ends all polls of a partition, drops its tasks and forgets it. The shards hear that something was lost.
    pub(crate) fn close(&mut self, key: &Key, now: Duration) -> Effects {
        self.turn_queries_away(key);
        let effects = self.step(key, Input::Close, now);
        self.leases.break_all();
        if let Some(at) = self.partitions.remove(key).and_then(|slot| slot.wake_at) {
            self.wakes.remove(&(at, key.clone()));
        }
        effects
    }

    /// Those that no worker has yet, when the workers go elsewhere. Nobody else would offer them there: their callers ask again.
    pub(crate) fn turn_queries_away(&mut self, key: &Key) {
        let Some(slot) = self.partitions.get(key).filter(|_| !self.queries.is_empty()) else { return };
        for (_, work) in slot.matcher.unmatched() {
            if let Work::Query { id, .. } = work
                && let Some(waiting) = self.queries.remove(id)
            {
                // A caller that is gone needs no answer.
                let _ = waiting.send(QueryEnd::Failed(moved()));
            }
        }
    }

    /// The parked polls of one worker, in all queues of its namespace, and who they said they are.
    pub(crate) fn polls_of(&self, namespace_id: &str, worker: &str) -> Vec<(Key, PollerId, String)> {
        let parked = |(poller, stem)| {
            let mut slots = key::with_stem(&self.partitions, stem).filter(|(key, _)| key.namespace_id == namespace_id);
            let (key, waiter) = slots.find_map(|(key, slot)| Some((key, slot.matcher.poller(poller)?)))?;
            (waiter.ask.worker_instance_key() == worker)
                .then(|| (key.clone(), poller, waiter.ask.identity().to_owned()))
        };
        self.polls_by_worker.of(worker).filter_map(parked).collect()
    }

    fn end_queries(&mut self, effects: &mut Effects) {
        for id in effects.queries_without_poller.drain(..) {
            if let Some(waiting) = self.queries.remove(&id) {
                // A caller that is gone needs no answer.
                let _ = waiting.send(QueryEnd::NoPoller);
            }
        }
    }
}

/// Clients ask again, which they do not when they hear that nobody polls.
pub(crate) fn moved() -> Error {
    Error::Unavailable("the task queue has moved to another node".to_owned())
}

/// A bound of this node was reached; the caller comes back later.
pub(crate) fn exhausted(message: &str) -> Error {
    Error::ResourceExhausted {
        message: message.to_owned(),
        cause: ResourceExhaustedCause::SystemOverloaded.into(),
        scope: ResourceExhaustedScope::System.into(),
    }
}
