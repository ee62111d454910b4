//! The running service: requests in, tasks out to pollers. The lock is held for a step of
//! the matcher and never while waiting; each poll is a future of its caller, so matching
//! runs no task per poll.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use api::Error;
use api::internal::matching_request::Request;
use api::internal::matching_response::Response;
use api::internal::{
    CancelPolls, DispatchQuery, HistoryRequest, MatchingRequest, MatchingResponse, OfferTasks, OfferTasksResponse,
    PartitionKey, StickyQueueUnavailable, TaskRef, history_request,
};
use async_trait::async_trait;
use base::{Clock, Entropy, NodeId, cell_of};
use bytes::Bytes;
use cluster::{FusedTask, MatchingService, Poll, Reservation, TaskQueueName};
use futures_util::stream::{FuturesUnordered, StreamExt};
use prost::Message;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, MissedTickBehavior, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use crate::key::{self, Key};
use crate::matcher::Input;
use crate::poll::Polling;
use crate::registry::{Bounds, Registry};
use crate::state::{Asking, Effects, Host, Limits, State, Step};
use crate::{Config, Upstream};

/// How long a shard may take to take back a task of a silent sticky queue. After that the
/// task's own schedule-to-start timer does it.
const STICKY_RETURN_TIMEOUT: Duration = Duration::from_secs(10);

/// A task on its way back to its shard, with its namespace's name.
type StickyReturn = (String, TaskRef);

pub(crate) struct Inner {
    pub config: Config,
    pub upstream: Arc<dyn Upstream>,
    pub clock: Arc<dyn Clock>,
    pub entropy: Arc<dyn Entropy>,
    origin: Instant,
    state: Mutex<State>,
    registry: Mutex<Registry>,
    sticky_returns: mpsc::Sender<StickyReturn>,
    /// A partition wants to be woken sooner than the loop knows, or demands tasks.
    wake_sooner: Notify,
}

impl Host for Inner {
    fn config(&self) -> &Config {
        &self.config
    }

    fn generation(&self) -> u64 {
        self.entropy.next_u64()
    }

    fn api_rate(&self, key: &Key) -> Option<f64> {
        if key.sticky {
            return None;
        }
        let config = self.upstream.queue_config(&key.namespace_id, &key.task_queue, key.task_queue_type())?;
        config.queue_rate_limit?.rate_limit.map(|limit| limit.requests_per_second.into())
    }
}

/// The way in. Cheap to clone.
#[derive(Clone)]
pub struct Handle {
    pub(crate) inner: Arc<Inner>,
}

/// What must run for the handles to work.
pub struct Service {
    handle: Handle,
    sticky_returns: mpsc::Receiver<StickyReturn>,
}

impl Service {
    #[must_use]
    pub fn new(config: Config, upstream: Arc<dyn Upstream>, clock: Arc<dyn Clock>, entropy: Arc<dyn Entropy>) -> Self {
        let (sender, sticky_returns) = mpsc::channel(config.sticky_returns_waiting_max);
        let bounds = Bounds {
            workers_max: config.workers_max,
            bytes_max: config.worker_bytes_max,
            time_to_live: config.worker_time_to_live,
        };
        let inner = Inner {
            registry: Mutex::new(Registry::new(bounds)),
            state: Mutex::new(State::new(&config)),
            config,
            upstream,
            clock,
            entropy,
            origin: Instant::now(),
            sticky_returns: sender,
            wake_sooner: Notify::new(),
        };
        Self { handle: Handle { inner: Arc::new(inner) }, sticky_returns }
    }

    #[must_use]
    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// Runs until `shutdown`; then every poll ends with an empty answer, and new ones are
    /// refused.
    pub async fn run(mut self, shutdown: CancellationToken) {
        let config = &self.handle.inner.config;
        let mut sweep = tokio::time::interval(config.sweep_interval);
        sweep.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut membership = self.handle.inner.upstream.membership();
        let mut membership_lives = true;
        let mut settings = self.handle.inner.upstream.settings();
        let mut settings_live = true;
        let mut returning = FuturesUnordered::new();
        let mut telling = FuturesUnordered::new();
        let mut demanding = FuturesUnordered::new();
        let mut live: BTreeSet<NodeId> = self.handle.inner.upstream.live_nodes().into_iter().collect();
        loop {
            let asking = std::iter::from_fn(|| self.handle.lock().leases.next_to_ask());
            demanding.extend(asking.map(|asking| self.handle.demand(asking)));
            let wake = self.handle.lock().next_wake().map(|at| self.handle.inner.origin + at);
            tokio::select! {
                biased;
                () = shutdown.cancelled() => break,
                changed = membership.changed(), if membership_lives => {
                    membership_lives = changed.is_ok();
                    self.handle.disown();
                    let now: BTreeSet<NodeId> = self.handle.inner.upstream.live_nodes().into_iter().collect();
                    telling.extend(now.difference(&live).map(|node| self.handle.tell_gone_workers(*node)));
                    live = now;
                }
                changed = settings.recv(), if settings_live => match changed {
                    Ok(queue) => self.handle.reconfigure(Some(&queue)),
                    Err(RecvError::Lagged(_)) => self.handle.reconfigure(None),
                    Err(RecvError::Closed) => settings_live = false,
                },
                () = self.handle.inner.wake_sooner.notified() => {}
                () = sleep_until(wake.unwrap_or_else(Instant::now)), if wake.is_some() => self.handle.wake_due(),
                _ = sweep.tick() => self.handle.sweep(),
                Some(()) = demanding.next() => {}
                Some(()) = returning.next() => {}
                Some(()) = telling.next() => {}
                Some(task) = self.sticky_returns.recv(), if returning.len() < config.sticky_returns_concurrent_max => {
                    returning.push(self.handle.return_sticky(task));
                }
            }
        }
        self.handle.drain();
    }
}

#[async_trait]
impl MatchingService for Handle {
    async fn call(&self, request: Box<MatchingRequest>, deadline: Instant) -> Result<MatchingResponse, Error> {
        let response = match self.take(*request)? {
            Taken::Done(response) => response,
            Taken::Poll(poll) => Response::Body(self.poll(&poll, deadline).await?),
            Taken::Query(query) => {
                let (key, namespace, query) = *query;
                Response::Query(Box::new(Box::pin(self.dispatch_query(key, &namespace, query, deadline)).await?))
            }
        };
        Ok(MatchingResponse { response: Some(response) })
    }

    fn reserve_poller(&self, partition: &PartitionKey) -> Option<Reservation> {
        self.step(&Key::from(partition.clone()), Input::Reserve).reserved
    }

    fn take_back(&self, partition: &PartitionKey, task: FusedTask) {
        let task = self.lock().adopt(task, self.now());
        self.step(&Key::from(partition.clone()), task);
    }
}

/// What is left of a request when all is done that needs no waiting. Small: a parked poll has room for it.
enum Taken {
    Done(Response),
    Poll(Box<Polling>),
    Query(Box<(Key, String, DispatchQuery)>),
}

impl Handle {
    fn take(&self, request: MatchingRequest) -> Result<Taken, Error> {
        let MatchingRequest { namespace_id, namespace, partition, poll_id, request } = request;
        let partition = || partition.ok_or_else(|| defect("a request without a partition"));
        let ask = match request.ok_or_else(|| defect("an empty request"))? {
            Request::PollWorkflow(poll) => Poll::Workflow(poll.into()),
            Request::PollActivity(poll) => Poll::Activity(poll.into()),
            Request::DispatchQuery(query) => {
                return Ok(Taken::Query(Box::new((partition()?.into(), namespace, query))));
            }
            Request::Offer(offer) => {
                return Ok(Taken::Done(Response::Offer(self.offer(partition()?, &namespace, offer))));
            }
            Request::RespondQuery(respond) => return self.respond_query(*respond).map(|()| body(Bytes::new())),
            Request::Describe(describe) => return Ok(body(self.describe(partition()?, &describe))),
            Request::CancelPolls(cancel) => {
                match cancel.poll_id {
                    0 => self.cancel_polls(&namespace_id, &cancel),
                    poll_id => self.cancel_poll(&partition()?.into(), poll_id),
                }
                return Ok(body(Bytes::new()));
            }
            Request::RecordHeartbeat(request) => {
                self.registry().record(&namespace_id, request.worker_heartbeat, self.now());
                return Ok(body(Bytes::new()));
            }
            Request::ListWorkers(request) => return Ok(encoded(&self.registry().list(&namespace_id, &request)?)),
            Request::CountWorkers(request) => return Ok(encoded(&self.registry().count(&namespace_id, &request)?)),
            Request::DescribeWorker(request) => return Ok(encoded(&self.registry().describe(&namespace_id, request)?)),
        };
        let partition = partition()?;
        let key = partition.clone().into();
        Ok(Taken::Poll(Box::new(Polling { partition, key, namespace, id: poll_id, ask })))
    }

    /// The matcher's time.
    pub(crate) fn now(&self) -> Duration {
        self.inner.origin.elapsed()
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.inner.state.lock().expect("no panic while held")
    }

    fn registry(&self) -> MutexGuard<'_, Registry> {
        self.inner.registry.lock().expect("no panic while held")
    }

    /// Steps a partition, and does or hands on what follows.
    pub(crate) fn step(&self, key: &Key, input: Step) -> Effects {
        let now = self.now();
        let effects = self.lock().step(key, input, now);
        self.settle(effects)
    }

    pub(crate) fn settle(&self, mut effects: Effects) -> Effects {
        if effects.wake_sooner {
            self.inner.wake_sooner.notify_one();
        }
        for task in effects.unavailable.drain(..) {
            if self.inner.sticky_returns.try_send(task).is_err() {
                warn!("too many sticky tasks wait to return; one is left to its schedule-to-start timer");
            }
        }
        effects
    }

    fn offer(&self, partition: PartitionKey, namespace: &str, offer: OfferTasks) -> OfferTasksResponse {
        if !self.inner.upstream.owns(&partition) {
            return OfferTasksResponse::default();
        }
        let (key, now) = (Key::from(partition), self.now());
        let mut state = self.lock();
        if state.draining {
            return OfferTasksResponse::default();
        }
        let (answer, unsettled) = state.offer((&key, namespace), offer, &*self.inner, now);
        drop(state);
        for effects in unsettled {
            self.settle(effects);
        }
        answer
    }

    async fn demand(&self, Asking { shard, cell, request }: Asking) {
        let (tenure, request) = (request.tenure, Some(history_request::Request::DemandTasks(request)));
        let request = Box::new(HistoryRequest { cell, request, ..HistoryRequest::default() });
        let answer = self.inner.upstream.history(request, Instant::now() + self.inner.config.start_timeout).await;
        if let Err(error) = &answer {
            debug!(shard, %error, "a demand for tasks has not arrived; the shard will tell all again");
        }
        self.lock().leases.asked(shard, tenure, answer.is_ok());
    }

    /// Ends one poll, unless it is being served right now.
    fn cancel_poll(&self, key: &Key, poll_id: u64) {
        let now = self.now();
        let mut state = self.lock();
        let Some(slot) = state.partitions.get(key) else { return };
        let poller = slot.matcher.pollers().find(|(_, waiter)| waiter.poll_id == poll_id).map(|(poller, _)| poller);
        let effects = poller.map(|poller| state.step(key, Input::End { poller }, now));
        drop(state);
        effects.map(|effects| self.settle(effects));
    }

    /// A worker goes away: its polls end, and the tasks of its sticky queue return.
    fn cancel_polls(&self, namespace_id: &str, cancel: &CancelPolls) {
        let now = self.now();
        let config = &self.inner.config;
        let worker = cancel.worker_instance_key.as_str();
        let sticky = Key::sticky(namespace_id, &cancel.sticky_queue);
        let mut state = self.lock();
        if !worker.is_empty() {
            let until = now + config.worker_shutdown_memory;
            state.gone_workers.remember(worker, namespace_id, until, config.worker_shutdowns_max);
            for (key, poller, identity) in state.polls_of(namespace_id, worker) {
                if let Some(slot) = state.partitions.get_mut(&key) {
                    slot.workers.forget(&identity);
                }
                // Ending a poll moves no task, so nothing else follows.
                state.step(&key, Input::End { poller }, now);
            }
        }
        let effects = state.step(&sticky, Input::WorkerGone, now);
        drop(state);
        self.settle(effects);
    }

    /// A node that was away has not heard which workers are gone; their polls would take tasks there.
    async fn tell_gone_workers(&self, node: NodeId) {
        if node == self.inner.upstream.this_node() {
            return;
        }
        let gone = self.lock().gone_workers.to_vec();
        for (worker_instance_key, namespace_id) in gone {
            let cancel = CancelPolls { worker_instance_key, ..CancelPolls::default() };
            let request = MatchingRequest {
                namespace_id,
                request: Some(Request::CancelPolls(cancel)),
                ..MatchingRequest::default()
            };
            let deadline = Instant::now() + self.inner.config.start_timeout;
            if let Err(error) = self.inner.upstream.matching_at(node, request, deadline).await {
                debug!(%node, %error, "a node was not told which workers are gone");
                return;
            }
        }
    }

    /// Lets the partitions go on that a rate held up until now.
    fn wake_due(&self) {
        let now = self.now();
        let all = self.lock().wake_due(now);
        for effects in all {
            self.settle(effects);
        }
    }

    /// Operators may have set other rates: for this queue, or else for any.
    fn reconfigure(&self, queue: Option<&TaskQueueName>) {
        let now = self.now();
        let mut state = self.lock();
        let keys = match queue {
            Some(queue) => key::of_queue(&state.partitions, queue),
            None => state.partitions.keys().cloned().collect(),
        };
        let mut unsettled = Vec::new();
        for key in keys {
            let api = self.inner.api_rate(&key);
            let Some(slot) = state.partitions.get_mut(&key) else { continue };
            if slot.limits.api != api {
                slot.set_limits(Limits { api, ..slot.limits }, self.inner.config.dispatch_rate_max, now);
                unsettled.push(state.step(&key, Input::Wake, now));
            }
        }
        drop(state);
        for effects in unsettled {
            self.settle(effects);
        }
    }

    fn sweep(&self) {
        let now = self.now();
        let all = self.lock().sweep(now, &self.inner.config);
        for effects in all {
            self.settle(effects);
        }
        self.registry().expire(now);
    }

    /// Ends the polls and queries of what has moved to another node: they find the way by themselves.
    /// The tasks stay for a while, because views of the cluster differ for a moment and a
    /// shard that saw no move offers nothing again; one that did is refused nothing but a
    /// second start.
    fn disown(&self) {
        let keys: Vec<Key> = self.lock().partitions.keys().cloned().collect();
        let now = self.now();
        for key in &keys {
            let owned = self.inner.upstream.owns(&key.to_proto());
            let mut state = self.lock();
            let Some(slot) = state.partitions.get_mut(key) else { continue };
            if owned {
                if slot.disowned.take().is_some() {
                    slot.loaded = now;
                }
            } else if slot.disowned.is_none() {
                debug!(task_queue = key.task_queue, "the partition moved to another node");
                slot.disowned = Some(now);
                state.turn_queries_away(key);
                let effects = state.step(key, Input::EndAll, now);
                drop(state);
                self.settle(effects);
            }
        }
    }

    fn drain(&self) {
        let now = self.now();
        let mut state = self.lock();
        state.draining = true;
        let keys: Vec<Key> = state.partitions.keys().cloned().collect();
        for key in &keys {
            state.close(key, now);
        }
    }

    async fn return_sticky(&self, (namespace, task): StickyReturn) {
        let request = HistoryRequest {
            namespace_id: task.namespace_id.clone(),
            namespace,
            cell: cell_of(&task.namespace_id, &task.workflow_id).index().into(),
            request: Some(history_request::Request::StickyQueueUnavailable(StickyQueueUnavailable {
                task: Some(task),
            })),
            ..HistoryRequest::default()
        };
        let deadline = Instant::now() + STICKY_RETURN_TIMEOUT;
        if let Err(error) = self.inner.upstream.history(Box::new(request), deadline).await {
            debug!(%error, "a sticky task could not be returned; its schedule-to-start timer will do it");
        }
    }
}

fn body(body: Bytes) -> Taken {
    Taken::Done(Response::Body(body))
}

fn encoded(message: &impl Message) -> Taken {
    body(message.encode_to_vec().into())
}

/// A request that our own nodes never send.
fn defect(what: &str) -> Error {
    Error::Internal(format!("matching: {what}"))
}

#[cfg(test)]
mod tests;
