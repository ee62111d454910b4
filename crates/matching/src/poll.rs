//! One poll, from arrival to answer: park, be matched, have the task started at its shard,
//! answer; and whatever happens on the way, leave nothing behind.
//!
//! A poll that is dropped (its client left, the node drains) leaves its queue at once and
//! puts the task it was starting back at its place. Should the start have been recorded
//! already, the next attempt carries the same request id and gets the same answer. Only an
//! answer lost after it left here waits for the task's start-to-close timer.

use std::time::Duration;

use api::Error;
use api::internal::{
    HistoryRequest, HistoryResponse, PartitionKey, StartActivityTask, StartWorkflowTask, history_request,
};
use base::{Mishap, cell_of};
use bytes::Bytes;
use cluster::{FusedTask, Poll};
use prost::Message;
use temporalio_protos::temporal::api::taskqueue::v1::PollerScalingDecision;
use temporalio_protos::temporal::api::workflowservice::v1::{
    PollActivityTaskQueueResponse, PollWorkflowTaskQueueResponse,
};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::{debug, warn};

use crate::count;
use crate::key::Key;
use crate::matcher::{Input, PollerId, Rank};
use crate::parting::Serving;
use crate::state::{Delivery, Held, Limits, Start, Waiter, Work, exhausted};
use crate::statistics::Seen;
use crate::{Config, Handle};

/// Who polls where.
pub(crate) struct Polling {
    pub(crate) partition: PartitionKey,
    /// The same, for maps.
    pub(crate) key: Key,
    pub(crate) namespace: String,
    /// What its frontend calls it; 0 when it has no name.
    pub(crate) id: u64,
    pub(crate) ask: Poll,
}

/// A poll's place in its queue. Dropping it gives everything back.
struct Ticket<'a> {
    handle: &'a Handle,
    key: &'a Key,
    ask: &'a Poll,
    poller: PollerId,
    /// The poll's end in the matcher's time.
    end: Duration,
    line: Line,
    held: Option<Held>,
    /// Until the answer leaves, or the poll is parked again.
    serving: Option<Serving>,
    /// When it was parked last, no task was there.
    was_waiting: bool,
    _counted: metrics::Held,
}

/// The other end of a [`Waiter`].
struct Line {
    inbox: oneshot::Receiver<Delivery>,
    bell: oneshot::Receiver<FusedTask>,
}

impl Line {
    fn of(poll_id: u64, ask: &Poll) -> (Self, Waiter) {
        let ((deliver, inbox), (ring, bell)) = (oneshot::channel(), oneshot::channel());
        (Self { inbox, bell }, Waiter { poll_id, deliver, bell: ring, ask: ask.clone() })
    }
}

/// What came of starting a task.
pub(crate) enum Started {
    Answer(Bytes),
    /// The reference was stale.
    Gone,
    /// The task rests for so long.
    Failed(Duration),
}

impl Handle {
    /// The encoded public poll response; empty when no task came in time.
    pub(crate) async fn poll(&self, poll: &Polling, deadline: Instant) -> Result<Bytes, Error> {
        let answer = self.await_task(poll, deadline).await?;
        while answer.is_empty()
            && let Some(wait) = self.tasks_before(&poll.key, &poll.ask)
            && Instant::now() < deadline
        {
            sleep(wait).await;
        }
        Ok(answer)
    }

    /// How long an empty answer has to wait for the last tasks of a worker that goes away.
    fn tasks_before(&self, key: &Key, ask: &Poll) -> Option<Duration> {
        let (worker, now) = (ask.worker_instance_key(), self.now());
        let state = self.lock();
        if !matches!(ask, Poll::Activity(_)) || !state.gone_workers.contains(worker, now) {
            return None;
        }
        state.partitions.get(key)?.served.wait(worker, now)
    }

    async fn await_task(&self, poll: &Polling, deadline: Instant) -> Result<Bytes, Error> {
        let Polling { partition, key, namespace, .. } = poll;
        let config = &self.inner.config;
        let arrived = Instant::now();
        let last = deadline.checked_sub(config.long_poll_margin).unwrap_or(arrived);
        let patience = self.inner.upstream.long_poll(namespace, partition).unwrap_or(config.long_poll);
        let end = (arrived + patience).min(last);
        if end <= arrived {
            return Ok(Bytes::new());
        }
        let entered = self.now();
        let Some(mut ticket) = self.enter(poll, entered, end - arrived)? else {
            return Ok(Bytes::new());
        };
        // Asked after parking: if the partition moves later, this poll is among those ended.
        let owned = self.inner.upstream.owns(partition);
        let end = if owned { end } else { end.min(arrived + config.misrouted_poll) };
        loop {
            let rung = timeout_at(end, &mut ticket.line.bell).await.ok();
            // What arrives from now on is given back when the ticket is dropped.
            let (answer, matched) = match ticket.line.inbox.try_recv() {
                // Its time is over, or the partition is not loaded any more.
                Ok(Delivery::End) | Err(_) => {
                    count::empty(namespace, key);
                    return Ok(Bytes::new());
                }
                Ok(Delivery::Reserved(matched, serving)) => {
                    ticket.serving = serving;
                    // A task that is being committed is waited for beyond the poll's end.
                    let rung =
                        if rung.is_some() { rung } else { timeout_at(deadline, &mut ticket.line.bell).await.ok() };
                    let answer = rung.and_then(Result::ok).and_then(|fused| ticket.receive(fused));
                    if answer.is_some() {
                        count::served(namespace, key, true, self.now().saturating_sub(matched));
                    }
                    (answer, matched)
                }
                Ok(Delivery::Work(held, serving)) => {
                    ticket.serving = serving;
                    let (matched, rank) = (self.now(), held.place.rank);
                    let scheduled = held.payload.scheduled();
                    let answer = ticket.serve(held, namespace, matched, deadline).await;
                    if answer.is_some() {
                        let now = self.inner.clock.now();
                        let since_due = scheduled.map_or(Duration::ZERO, |scheduled| now.since(scheduled));
                        count::served(namespace, key, ticket.was_waiting, since_due);
                        ticket.count_dispatch(rank);
                    }
                    (answer, matched)
                }
            };
            if let Some(answer) = answer {
                return Ok(match ticket.scaling(matched.saturating_sub(entered)) {
                    Some(decision) => ticket.with_decision(answer, decision),
                    None => answer,
                });
            }
            // Its worker may have announced its shutdown while the poll was matched with what it did not get.
            let is_gone = self.lock().gone_workers.contains(ticket.ask.worker_instance_key(), self.now());
            if is_gone || Instant::now() >= end {
                return Ok(Bytes::new());
            }
            let waiter;
            (ticket.line, waiter) = Line::of(poll.id, &poll.ask);
            ticket.park(waiter);
        }
    }

    /// Parks a new poll; `None` when its worker has announced its shutdown.
    fn enter<'a>(&'a self, poll: &'a Polling, now: Duration, wait: Duration) -> Result<Option<Ticket<'a>>, Error> {
        let Polling { key, namespace, ask, .. } = poll;
        let config = &self.inner.config;
        let seen = Seen::of(ask, self.inner.clock.now());
        let mut state = self.lock();
        if state.draining {
            return Err(Error::Unavailable("the node is shutting down".to_owned()));
        }
        if state.gone_workers.contains(ask.worker_instance_key(), now) {
            return Ok(None);
        }
        if state.polls >= config.pollers_max {
            return Err(exhausted("too many polls wait at this node"));
        }
        let slot = state.load(key, namespace, &*self.inner, now)?;
        if slot.matcher.pollers().len() >= config.pollers_per_partition_max {
            return Err(exhausted("too many polls wait at this task queue"));
        }
        slot.workers.note(ask.identity(), seen, config.identities_per_partition_max);
        // The last poll wins, also one that sets no rate. Who may go now goes when it parks.
        slot.set_limits(Limits { worker: ask.rate(), ..slot.limits }, config.dispatch_rate_max, now);
        state.polls += 1;
        let poller = PollerId(state.next_number());
        state.polls_by_worker.enter(ask.worker_instance_key(), poller, key);
        drop(state);
        let (line, waiter) = Line::of(poll.id, ask);
        let mut ticket = Ticket {
            handle: self,
            key,
            ask,
            poller,
            end: now + wait,
            line,
            held: None,
            serving: None,
            was_waiting: false,
            _counted: count::waits(namespace, key),
        };
        ticket.park(waiter);
        Ok(Some(ticket))
    }

    /// Asks a shard while a poll waits.
    pub(crate) async fn ask_for_poll(
        &self,
        request: Box<HistoryRequest>,
        deadline: Instant,
    ) -> Result<HistoryResponse, Error> {
        let deadline = deadline.min(Instant::now() + self.inner.config.start_timeout);
        // The router gives up at the deadline by itself; this holds should it not.
        timeout_at(deadline, prefetch::on_wake(self.inner.upstream.history(request, deadline)))
            .await
            .unwrap_or(Err(Error::DeadlineExceeded))
    }
}

impl Ticket<'_> {
    /// Parks, under the same id and so at the old place when it was parked before.
    fn park(&mut self, payload: Waiter) {
        self.serving = None;
        self.handle.step(self.key, Input::Park { poller: self.poller, deadline: self.end, payload });
        self.was_waiting = self.line.inbox.is_empty();
    }

    /// The answer in a task that a shard has started for this poll; `None` sends the poll back to its queue.
    fn receive(&self, mut fused: FusedTask) -> Option<Bytes> {
        let answer = fused.response.take();
        if answer.is_some() {
            self.count_fused(Rank::of_priority(fused.task.priority_key));
        } else {
            let task = self.handle.lock().adopt(fused, self.handle.now());
            self.handle.step(self.key, task);
        }
        answer
    }

    /// Turns a task into the poll's answer; `None` sends the poll back to its queue.
    async fn serve(&mut self, held: Held, namespace: &str, matched: Duration, deadline: Instant) -> Option<Bytes> {
        // From here on a dropped poll gives the task back.
        let held = self.held.insert(held);
        let started = match &mut held.payload {
            Work::Query { id, query } => {
                // In a box, or the future of every poll would have room for it.
                Box::pin(self.handle.start_query(self.key, namespace, *id, query, deadline)).await
            }
            Work::Start(start) => {
                start.request_id.get_or_insert_with(|| self.handle.inner.entropy.uuid());
                let request = start_request(self.ask, start, namespace, matched);
                judge(self.handle.ask_for_poll(request, deadline).await, &self.handle.inner.config)
            }
        };
        let mut held = self.held.take()?;
        match started {
            Started::Answer(answer) => {
                let input = if let Work::Start(start) = &mut held.payload
                    && Mishap::TaskKept.strikes()
                {
                    start.request_id = None;
                    Input::Return { task: held, rest_until: None }
                } else {
                    Input::Finish { key: held.key }
                };
                self.handle.step(self.key, input);
                Some(answer)
            }
            Started::Gone => {
                self.handle.step(self.key, Input::Discard { key: held.key });
                None
            }
            Started::Failed(rest) => {
                let rest_until = Some(self.handle.now() + rest);
                self.handle.step(self.key, Input::Return { task: held, rest_until });
                None
            }
        }
    }

    fn count_dispatch(&self, rank: Rank) {
        let now = self.handle.now();
        if let Some(slot) = self.handle.lock().partitions.get_mut(self.key) {
            slot.dispatched.add(rank, 1, now);
        }
    }

    /// A task that its shard brought here itself was never offered.
    fn count_fused(&self, rank: Rank) {
        let now = self.handle.now();
        if let Some(slot) = self.handle.lock().partitions.get_mut(self.key) {
            slot.added.add(rank, 1, now);
            slot.dispatched.add(rank, 1, now);
        }
    }

    /// How many polls more or fewer the worker should make.
    fn scaling(&self, waited: Duration) -> Option<i32> {
        let config = &self.handle.inner.config;
        if waited >= config.scale_down_after {
            return Some(-1);
        }
        let (now, time) = (self.handle.now(), self.handle.inner.clock.now());
        let mut state = self.handle.lock();
        state.partitions.get_mut(self.key)?.scale_up(config.scale_up_age, time, now).then_some(1)
    }

    /// Protobuf messages merge when joined, so the decision is simply appended.
    fn with_decision(&self, answer: Bytes, poll_request_delta_suggestion: i32) -> Bytes {
        let decision = Some(PollerScalingDecision { poll_request_delta_suggestion });
        let tail = match self.ask {
            Poll::Workflow(_) => {
                PollWorkflowTaskQueueResponse { poller_scaling_decision: decision, ..Default::default() }
                    .encode_to_vec()
            }
            Poll::Activity(_) => {
                PollActivityTaskQueueResponse { poller_scaling_decision: decision, ..Default::default() }
                    .encode_to_vec()
            }
        };
        let joined = [answer.as_ref(), &tail].concat();
        api::in_place_of(answer, joined.into())
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        // What is not sent by now cannot be sent any more, and its sender takes it back.
        self.line.inbox.close();
        self.line.bell.close();
        let undelivered = match self.line.inbox.try_recv() {
            Ok(Delivery::Work(held, _)) => Some(held),
            Ok(Delivery::Reserved(_, serving)) => {
                self.serving = serving;
                None
            }
            Ok(Delivery::End) | Err(_) => None,
        };
        let fused = self.line.bell.try_recv().ok();
        let now = self.handle.now();
        let mut state = self.handle.lock();
        state.polls -= 1;
        state.polls_by_worker.leave(self.ask.worker_instance_key(), self.poller);
        if let Some(slot) = state.partitions.get_mut(self.key) {
            slot.used = now;
            if self.serving.is_some() {
                slot.served.leave(self.ask.worker_instance_key(), now);
            }
        }
        let left = state.step(self.key, Input::Leave { poller: self.poller }, now);
        let mut unsettled = Vec::new();
        for task in self.held.take().into_iter().chain(undelivered) {
            unsettled.push(state.step(self.key, Input::Return { task, rest_until: None }, now));
        }
        if let Some(fused) = fused {
            let task = state.adopt(fused, now);
            unsettled.push(state.step(self.key, task, now));
        }
        drop(state);
        for effects in std::iter::once(left).chain(unsettled) {
            self.handle.settle(effects);
        }
    }
}

fn start_request(ask: &Poll, start: &Start, namespace: &str, matched: Duration) -> Box<HistoryRequest> {
    let (task, request_id) = (Some(start.task.clone()), start.request_id.clone().unwrap_or_default());
    let lag_millis = u32::try_from(matched.saturating_sub(start.came).as_millis()).unwrap_or(u32::MAX);
    let request = match ask {
        Poll::Workflow(poll) => history_request::Request::StartWorkflowTask(StartWorkflowTask {
            task,
            request_id,
            poll: Some(Box::new((**poll).clone())),
            lag_millis,
        }),
        Poll::Activity(poll) => history_request::Request::StartActivityTask(StartActivityTask {
            task,
            request_id,
            poll: Some(Box::new((**poll).clone())),
            lag_millis,
        }),
    };
    to_shard(&start.task.namespace_id, namespace, &start.task.workflow_id, request)
}

/// For the shard that has the workflow.
pub(crate) fn to_shard(
    namespace_id: &str,
    namespace: &str,
    workflow_id: &str,
    request: history_request::Request,
) -> Box<HistoryRequest> {
    Box::new(HistoryRequest {
        namespace_id: namespace_id.to_owned(),
        namespace: namespace.to_owned(),
        cell: cell_of(namespace_id, workflow_id).index().into(),
        request: Some(request),
        ..HistoryRequest::default()
    })
}

pub(crate) fn is_passing(error: &Error) -> bool {
    matches!(
        error,
        Error::Unavailable(_)
            | Error::NotLeader { .. }
            | Error::DeadlineExceeded
            | Error::Canceled
            | Error::ResourceExhausted { .. }
    )
}

/// A task is only ever dropped when its shard says that it is gone: what matching has
/// accepted, the shard does not offer again by itself.
fn judge(response: Result<HistoryResponse, Error>, config: &Config) -> Started {
    match response {
        Ok(response) if response.task_gone => Started::Gone,
        Ok(response) => Started::Answer(response.body),
        Err(Error::NotFound(_) | Error::NamespaceNotFound(_)) => Started::Gone,
        Err(error) if is_passing(&error) => {
            debug!(%error, "the task could not be started; it rests");
            Started::Failed(config.start_retry)
        }
        Err(error) => {
            warn!(%error, "the shard refused to start a task; it rests for longer");
            Started::Failed(config.start_retry_refused)
        }
    }
}
