//! When starts of workflows wait for each other. With many shards few requests meet in one, so that most have a proposal of
//! their own. Workflows that start together take their next steps together, too, and share those proposals as well.
//!
//! So starts *linger*, but only where the workflow would wait anyway and fewer proposals help: while small commits queue,
//! the tasks of their queue *lag* for want of a poller, and other starts are to be expected. See `docs/rfd/0064-lingering-starts.md`.

use std::time::Duration;

use api::internal::TaskRef;
use base::{Mishap, PriorityLevel, placement_hash};
use temporalio_protos::temporal::api::taskqueue::v1::TaskQueue;
use temporalio_protos::temporal::api::workflowservice::v1::StartWorkflowExecutionRequest;
use tokio::time::Instant;

use super::input::Input;
use super::leader::Leader;

/// Starts linger for at most so many times the lag. More than once, since the lag shrinks by what they linger.
const LAGS: u32 = 4;
/// And the delay of commits: so they leave the node no time to be idle.
const DELAYS: u32 = 32;
/// Less would bring next to nobody, and come of a lag and a delay that any moderate load has.
const TIME_MIN: Duration = Duration::from_millis(16);
const TIME_MAX: Duration = Duration::from_millis(64);
/// With so many requests in the mean proposal there is nothing to gain.
const REQUESTS_ENOUGH: usize = 6;
/// Of which that mean is, about.
const PROPOSALS: usize = 16;
/// So many that linger make a proposal large enough.
const STARTS_ENOUGH: usize = 64;
/// A lag is over when no task has had one for so long.
const MEMORY: Duration = Duration::from_millis(500);
/// It has to have lasted for so long. After a mere stall the workers catch up, and lingering would prolong its effect.
const STANDING: Duration = Duration::from_secs(1);
/// Whose lag is known. The starts of further ones do not linger.
const QUEUES_MAX: usize = 8;

/// A task queue and a priority: tasks of a more urgent one do not wait behind the others.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Queue(u64);

impl Queue {
    fn new(namespace_id: &str, name: &str, priority_key: i32) -> Self {
        Self(placement_hash([namespace_id.as_bytes(), &[PriorityLevel::of(priority_key).key()], name.as_bytes()]))
    }

    /// A sticky one counts as its normal one.
    fn of_task(task: &TaskRef, polled: Option<&TaskQueue>) -> Self {
        let name = polled.filter(|_| task.normal_queue.is_empty()).map_or(&task.normal_queue, |queue| &queue.name);
        Self::new(&task.namespace_id, name, task.priority_key)
    }

    /// None of an eager start, whose task does not go there.
    pub(super) fn of_start(namespace_id: &str, request: &StartWorkflowExecutionRequest) -> Option<Self> {
        let name = &request.task_queue.as_ref().filter(|_| !request.request_eager_execution)?.name;
        Some(Self::new(namespace_id, name, request.priority.as_ref().map_or(0, |priority| priority.priority_key)))
    }
}

struct Lag {
    queue: Queue,
    /// The longest of late: those of workflow tasks and of activities come mixed.
    time: Duration,
    /// When the first and the last task that lagged were started.
    since: Instant,
    seen: Instant,
    last_start: Option<Instant>,
}

impl Lag {
    fn counts(&self, now: Instant) -> bool {
        is_lag(self.time) && now < self.seen + MEMORY
    }

    fn stands(&self, now: Instant) -> bool {
        self.counts(now) && self.seen >= self.since + STANDING
    }
}

fn is_lag(time: Duration) -> bool {
    time * LAGS >= TIME_MIN
}

pub(super) struct Linger<T> {
    lags: Vec<Lag>,
    /// Of the last proposals, old ones fading out.
    requests: usize,
    /// The oldest first.
    starts: Vec<T>,
    until: Option<Instant>,
}

impl<T> Linger<T> {
    pub(super) const fn new() -> Self {
        Self { lags: Vec::new(), requests: 0, starts: Vec::new(), until: None }
    }

    /// A task of the queue has waited for so long for its poller.
    fn note_lag(&mut self, queue: Queue, time: Duration, now: Instant) {
        self.lags.retain(|lag| lag.counts(now));
        if let Some(lag) = self.lags.iter_mut().find(|lag| lag.queue == queue) {
            lag.time = time.max(lag.time * 7 / 8);
            if is_lag(time) {
                lag.seen = now;
            }
        } else if is_lag(time) && self.lags.len() < QUEUES_MAX {
            self.lags.push(Lag { queue, time, since: now, seen: now, last_start: None });
        }
    }

    /// As mostly. Then nobody needs to hash a queue or to read the clock.
    const fn knows_no_lag(&self) -> bool {
        self.lags.is_empty()
    }

    pub(super) const fn note_proposal(&mut self, requests: usize) {
        self.requests = self.requests - self.requests / PROPOSALS + requests;
    }

    /// Gives the start back unless it lingers. Commits queue for `delay`.
    fn keep(&mut self, start: T, queue: Queue, delay: Duration, now: Instant) -> Option<T> {
        let Some(lag) = self.lags.iter_mut().find(|lag| lag.queue == queue && lag.stands(now)) else {
            return Some(start);
        };
        let time = (lag.time * LAGS).min(delay * DELAYS).min(TIME_MAX);
        // A client that waits for each start before the next would only be slowed down.
        let expects_company = lag.last_start.replace(now).is_some_and(|last| now < last + time);
        if time < TIME_MIN || self.requests >= PROPOSALS * REQUESTS_ENOUGH || !expects_company && self.starts.is_empty()
        {
            return Some(start);
        }
        self.hold(start, time, now);
        None
    }

    fn hold(&mut self, start: T, time: Duration, now: Instant) {
        self.starts.push(start);
        let until = if self.starts.len() < STARTS_ENOUGH { now + time } else { now };
        self.until = Some(self.until.map_or(until, |earlier| earlier.min(until)));
    }

    /// When those that linger are due.
    pub(super) const fn until(&self) -> Option<Instant> {
        self.until
    }

    /// All that linger, the oldest first.
    fn take(&mut self) -> Vec<T> {
        self.until = None;
        std::mem::take(&mut self.starts)
    }
}

impl Leader {
    /// Of a task that a poll of this queue takes.
    pub(super) fn note_lag(&mut self, task: &TaskRef, polled: Option<&TaskQueue>, millis: u32) {
        let time = Duration::from_millis(millis.into());
        if is_lag(time) || !self.linger.knows_no_lag() {
            self.linger.note_lag(Queue::of_task(task, polled), time, Instant::now());
        }
    }

    pub(super) fn unless_it_lingers(&mut self, input: Input) -> Option<Input> {
        if Mishap::are_loose() && input.ask.queue_of_start().is_some() && Mishap::SeemingLag.strikes() {
            self.linger.hold(input, TIME_MAX, Instant::now());
            return None;
        }
        if self.linger.knows_no_lag() {
            return Some(input);
        }
        let Some(queue) = input.ask.queue_of_start() else { return Some(input) };
        self.linger.keep(input, queue, self.pace.delay(), Instant::now())
    }

    /// They came before all that is pulled.
    pub(super) fn end_lingering(&mut self, pulled: &mut Vec<Input>) {
        for mut input in self.linger.take().into_iter().rev() {
            metrics::SHARD_LINGERED_STARTS.add([], 1);
            input.ask.may_linger = false;
            pulled.push(input);
        }
    }
}

#[cfg(test)]
mod tests;
