//! The requests that a peer sent and that are being worked on. They end when they are
//! answered (a large answer is [released](super::release) first), cancelled, past their deadline, or when the connection ends.
//!
//! What only waits for a shard, a task queue or a replica does so in the task of the connection, which spares it one of its
//! own and a way to another core and back. Other work gets a task, and so does what comes in a crowd.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use api::Error;
use api::internal::frame::Body;
use api::internal::matching_request::Request;
use api::internal::{Frame, Gossip, NodeBeat, RaftMessage, Rumour};
use base::Reached;
use consensus::TransportError;
use futures_util::future::{AbortHandle, Abortable, BoxFuture};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use prost::Message;
use tokio::task::{JoinSet, unconstrained};
use tokio::time::{Instant, sleep, timeout_at};

use super::connection::Connection;
use crate::Services;

/// The most requests of one peer in progress, parked polls included.
const SERVED_MAX: usize = 16_384;
/// On top of it for Raft, so that a crowd of polls does not stop replication.
const SERVED_RAFT_MAX: usize = SERVED_MAX + 4096;
/// A request without a deadline gets this one.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
/// What a peer can ask for at most.
const TIMEOUT_MAX: Duration = Duration::from_secs(3600);
/// The service must be done a little earlier than the caller stops waiting, so that a
/// poll that ends empty is not taken for a lost answer.
const ANSWER_MARGIN_MAX: Duration = Duration::from_millis(50);
/// Requests that have come at once and are run by the connection. There are more when it cannot keep up.
const HERE_PER_TURN_MAX: usize = 128;

pub(crate) struct Served {
    connection: Arc<Connection>,
    /// Each returns its request's id. Dropping them ends them all.
    here: FuturesUnordered<BoxFuture<'static, u64>>,
    tasks: JoinSet<u64>,
    /// Since those that are here ran last.
    came: usize,
    /// What the peer may cancel. Raft requests are left to finish.
    cancellable: BTreeMap<u64, AbortHandle>,
}

impl Served {
    pub(crate) fn new(connection: Arc<Connection>) -> Self {
        Self { connection, here: FuturesUnordered::new(), tasks: JoinSet::new(), came: 0, cancellable: BTreeMap::new() }
    }

    /// Works on the requests until `event`.
    pub(crate) async fn until<T>(&mut self, event: impl Future<Output = T>) -> T {
        self.came = 0;
        let work = poll_fn(|context| {
            while let Poll::Ready(Some(id)) = self.here.poll_next_unpin(context) {
                self.cancellable.remove(&id);
            }
            Poll::Pending
        });
        tokio::select! {
            biased;
            // With tokio's budget for one task, most of them would be tried in vain.
            never = unconstrained(work) => never,
            happened = event => happened,
        }
    }

    /// Starts working on a frame that is not an answer. Never waits for the work itself.
    pub(crate) async fn handle(&mut self, frame: Frame, services: &Services) {
        self.reap();
        let timeout = frame
            .timeout
            .and_then(|timeout| Duration::try_from(timeout).ok())
            .unwrap_or(TIMEOUT_DEFAULT)
            .min(TIMEOUT_MAX);
        let deadline = Instant::now() + timeout;
        match frame.body {
            Some(Body::Gossip(gossip)) => self.gossip(gossip, services),
            Some(Body::Beat(beat)) => self.beat(beat, services),
            Some(Body::Error(error)) => {
                let (peer, reason) = (self.connection.peer, Error::from(error));
                tracing::warn!(%peer, %reason, "the peer refuses this node");
            }
            Some(Body::Cancel(id)) => {
                if let Some(task) = self.cancellable.remove(&id) {
                    task.abort();
                }
            }
            Some(Body::Raft(message)) => self.raft(frame.id, message, services).await,
            Some(body) => self.call(frame.id, body, deadline, timeout, services),
            // A body of a later version: its caller runs into the deadline.
            None => tracing::debug!(peer = %self.connection.peer, "frame without a known body"),
        }
    }

    fn len(&self) -> usize {
        self.here.len() + self.tasks.len()
    }

    fn run_here(&mut self, work: BoxFuture<'static, u64>) {
        self.came += 1;
        if self.came <= HERE_PER_TURN_MAX {
            self.here.push(work);
        } else {
            self.tasks.spawn(work);
        }
    }

    fn reap(&mut self) {
        while let Some(finished) = self.tasks.try_join_next() {
            if let Ok(id) = finished {
                self.cancellable.remove(&id);
            }
        }
    }

    fn beat(&self, beat: NodeBeat, services: &Services) {
        let Connection { peer, incarnation, .. } = *self.connection;
        // A beat speaks for its sender only, whatever it claims; and what a connection
        // that was replaced still had in its buffer is old.
        if beat.node_id == peer.0 && beat.incarnation == incarnation && !self.connection.is_closed() {
            let NodeBeat { node_id, incarnation, draining, shortage, .. } = beat;
            let said = Rumour { node_id, incarnation, draining, shortage, ..Rumour::default() };
            services.liveness.beat(peer, said);
        }
    }

    /// What a connection that was replaced still had in its buffer is old.
    fn gossip(&self, gossip: Gossip, services: &Services) {
        if !self.connection.is_closed() {
            services.liveness.hear(self.connection.peer, gossip);
        }
    }

    /// The first poll happens here, in the order of arrival, so that pipelined appends
    /// enter their group's queue in order; the rest of the work is a task.
    async fn raft(&mut self, id: u64, message: RaftMessage, services: &Services) {
        let RaftMessage { group, body } = message;
        if self.len() >= SERVED_RAFT_MAX {
            answer_raft(&self.connection, id, group, Err(TransportError::Unreachable("overloaded".to_owned())));
            return;
        }
        let mut work = match services.raft.get() {
            Some(handler) => handler.handle(group, body),
            None => Box::pin(async { Err(TransportError::Unreachable("starting".to_owned())) }),
        };
        let first = poll_fn(|context| Poll::Ready(work.as_mut().poll(context))).await;
        match first {
            Poll::Ready(result) => answer_raft(&self.connection, id, group, result),
            Poll::Pending => {
                let connection = Arc::clone(&self.connection);
                self.run_here(Box::pin(async move {
                    if let Ok(result) = AssertUnwindSafe(work).catch_unwind().await {
                        answer_raft(&connection, id, group, result);
                    }
                    id
                }));
            }
        }
    }

    fn call(&mut self, id: u64, body: Body, deadline: Instant, timeout: Duration, services: &Services) {
        let only_waits = only_waits(&body);
        let work = if self.len() >= SERVED_MAX {
            Box::pin(std::future::ready(Err(overloaded())))
        } else {
            services.start(body, deadline - (timeout / 10).min(ANSWER_MARGIN_MAX))
        };
        let connection = Arc::clone(&self.connection);
        let (in_progress, kept_max) = (services.count_served(), services.kept_max);
        let (cancel, cancelled) = AbortHandle::new_pair();
        self.cancellable.insert(id, cancel);
        let answered = async move {
            // Past the deadline nobody waits for an answer.
            let Ok(result) = timeout_at(deadline, AssertUnwindSafe(work).catch_unwind()).await else { return };
            let defect = || Error::Internal("the request failed by a defect of the server".to_owned());
            let body = result.unwrap_or_else(|_| Err(defect())).unwrap_or_else(|error| Body::Error(error.into()));
            let kept = connection.answer(id, body, deadline).await;
            drop(in_progress);
            if kept.is_some() {
                Reached::AnswerKept.note();
                sleep(kept_max).await;
            }
        };
        // An answer that waits for room is cancelled, too, and so one that is kept is released.
        let work = Box::pin(Abortable::new(answered, cancelled).map(move |_| id));
        if only_waits {
            self.run_here(work);
        } else {
            self.tasks.spawn(work);
        }
    }
}

/// After a large piece of work. Of hundreds in a row the connection would read and write nothing for so long that its peer is
/// taken for dead. Those that are here stop for a future that wakes itself, which `yield_now` of tokio does not.
pub(super) async fn end_turn() {
    let mut has_ended = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_ended, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Or else it may keep a core busy for long, and with it the connection.
fn only_waits(body: &Body) -> bool {
    match body {
        Body::History(_) => true,
        Body::Matching(call) => !matches!(call.request, Some(Request::ListWorkers(_) | Request::CountWorkers(_))),
        _ => false,
    }
}

/// An answer that finds no room is dropped: its caller times out and Raft tries again.
fn answer_raft(connection: &Connection, id: u64, group: u64, result: Result<bytes::Bytes, TransportError>) {
    let body = match result {
        Ok(body) => Body::Raft(RaftMessage { group, body }),
        Err(TransportError::Unreachable(reason)) => Body::Error(Error::Unavailable(reason).into()),
        Err(TransportError::Timeout(_)) => Body::Error(Error::DeadlineExceeded.into()),
    };
    let frame = Frame { id, answer: true, timeout: None, body: Some(body) };
    let _ = connection.outbox.push_raft(group, frame.encode_to_vec().into());
}

fn overloaded() -> Error {
    use temporalio_protos::temporal::api::enums::v1::{ResourceExhaustedCause, ResourceExhaustedScope};
    Error::ResourceExhausted {
        message: "too many requests are forwarded to the node".to_owned(),
        cause: ResourceExhaustedCause::SystemOverloaded.into(),
        scope: ResourceExhaustedScope::System.into(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use api::internal::{Hello, HistoryResponse};

    use super::*;

    #[tokio::test]
    async fn the_socket_is_looked_at_between_large_answers_and_not_between_small_ones() {
        const CROWD: usize = 100;
        for (bytes, at_once) in [(100, CROWD), (api::LARGE_ANSWER_BYTES_MIN, 2)] {
            let connection = Connection::new(&Hello::default(), &Hello::default(), 1);
            let (mut served, made) = (Served::new(Arc::clone(&connection)), Arc::new(AtomicUsize::new(0)));
            for _ in 0..CROWD {
                let (connection, made) = (Arc::clone(&connection), Arc::clone(&made));
                served.run_here(Box::pin(async move {
                    let id = made.fetch_add(1, Ordering::Relaxed) as u64;
                    let response = HistoryResponse { body: vec![7; bytes].into(), ..HistoryResponse::default() };
                    connection.answer(id, Body::HistoryResponse(response), Instant::now() + TIMEOUT_DEFAULT).await;
                    id
                }));
            }
            assert_eq!(served.until(async { made.load(Ordering::Relaxed) }).await, at_once);
        }
    }
}
