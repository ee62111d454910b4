//! When starts of workflows wait for each other. With many shards few requests meet in one, so that most have a proposal of
//! their own. Workflows that start together take their next steps together, too, and share those proposals as well.
//!
//! So starts *linger*, but only where the workflow would wait anyway and fewer proposals help: while small commits queue,
//! the tasks of their queue *lag* for want of a poller, and other starts are to be expected. See `docs/rfd/0064-lingering-starts.md`.

use std::time::Duration;

use api::internal::TaskRef;
use base::{PriorityLevel, placement_hash};
use temporalio_protos::temporal::api::taskqueue::v1::TaskQueue;
use temporalio_protos::temporal::api::workflowservice::v1::StartWorkflowExecutionRequest;
use tokio::time::Instant;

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
/// A lag counts for so long.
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
    pub(super) fn of_task(task: &TaskRef, polled: Option<&TaskQueue>) -> Self {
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
    since: Instant,
    seen: Instant,
    last_start: Option<Instant>,
}

impl Lag {
    fn counts(&self, now: Instant) -> bool {
        self.time * LAGS >= TIME_MIN && now < self.seen + MEMORY
    }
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
    pub(super) fn note_lag(&mut self, queue: Queue, time: Duration, now: Instant) {
        match self.lags.iter_mut().find(|lag| lag.queue == queue && lag.counts(now)) {
            Some(lag) => (lag.time, lag.seen) = (time.max(lag.time * 7 / 8), now),
            None => {
                self.lags.retain(|lag| lag.counts(now));
                let lag = Lag { queue, time, since: now, seen: now, last_start: None };
                if lag.counts(now) && self.lags.len() < QUEUES_MAX {
                    self.lags.push(lag);
                }
            }
        }
    }

    pub(super) const fn note_proposal(&mut self, requests: usize) {
        self.requests = self.requests - self.requests / PROPOSALS + requests;
    }

    /// Gives the start back unless it lingers. Commits queue for `delay`.
    pub(super) fn keep(&mut self, start: T, queue: Queue, delay: Duration, now: Instant) -> Option<T> {
        let is_standing = |lag: &Lag| lag.counts(now) && now >= lag.since + STANDING;
        let Some(lag) = self.lags.iter_mut().find(|lag| lag.queue == queue && is_standing(lag)) else {
            return Some(start);
        };
        let time = (lag.time * LAGS).min(delay * DELAYS).min(TIME_MAX);
        // A client that waits for each start before the next would only be slowed down.
        let expects_company = lag.last_start.replace(now).is_some_and(|last| now < last + time);
        if time < TIME_MIN || self.requests >= PROPOSALS * REQUESTS_ENOUGH || !expects_company && self.starts.is_empty()
        {
            return Some(start);
        }
        self.starts.push(start);
        let until = if self.starts.len() < STARTS_ENOUGH { now + time } else { now };
        self.until = Some(self.until.map_or(until, |earlier| earlier.min(until)));
        None
    }

    /// When those that linger are due.
    pub(super) const fn until(&self) -> Option<Instant> {
        self.until
    }

    /// All that linger, the oldest first.
    pub(super) fn take(&mut self) -> Vec<T> {
        self.until = None;
        std::mem::take(&mut self.starts)
    }
}

#[cfg(test)]
mod tests;
