//! The stream of append requests to one follower: when each is sent, and what comes of it.
//!
//! ```text
//! Raft ─▶ news: not by itself ─▶ window: old entries in turn ─▶ in flight ─▶ answers, in order
//! ```

use std::future::Future;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::stream::{self, FuturesOrdered};
use futures_util::{Stream, StreamExt as _};
use openraft::EntryPayload;
use openraft::errors::NetworkError;
use openraft::raft::{AppendEntriesRequest, AppendResult};
use tokio::time::Instant;

use super::{Client, Network, Rpc};
use crate::log::one_at_a_time;
use crate::news::News;
use crate::types::{Entry, TypeConfig};
use crate::window::{Gate, Share};

/// The most append requests to one follower without an answer.
const IN_FLIGHT_MAX: usize = 8;
/// Requests with fewer bytes of old entries wait for nothing.
const OLD_BYTES_MIN: u64 = 32 << 10;

type Request = AppendEntriesRequest<TypeConfig>;
type Answer = Rpc<AppendResult<TypeConfig>>;

/// What Raft wants sent, as it becomes due.
struct Due<'a, S> {
    client: &'a Client,
    /// `None` once it has ended.
    input: Option<S>,
    news: News,
    gate: Gate<Request>,
}

/// Ends with `input`, or behind the first request that fails: whatever follows that does not fit the follower's log.
pub(super) fn answers<'a>(
    client: &'a Client,
    input: impl Stream<Item = Request> + Send + Unpin + 'a,
    timeout: Duration,
) -> impl Stream<Item = Answer> + Send + 'a {
    let (news, gate) = (News::new(client.network.group), client.network.windows.gate(client.target.node));
    let mut due = Due { client, input: Some(input), news, gate };
    let (mut in_flight, mut has_failed) = (FuturesOrdered::new(), false);
    stream::poll_fn(move |cx| {
        if has_failed {
            return Poll::Ready(None);
        }
        while in_flight.len() < IN_FLIGHT_MAX
            && let Poll::Ready(Some((request, share))) = due.poll(cx)
        {
            in_flight.push_back(client.send(request, share, timeout));
        }
        match ready!(in_flight.poll_next_unpin(cx)) {
            None if due.input.is_some() => Poll::Pending,
            None => Poll::Ready(None),
            Some(answer) => {
                has_failed = !matches!(answer, Ok(Ok(_)));
                client.is_silent.store(answer.is_err(), Ordering::Relaxed);
                Poll::Ready(Some(answer))
            }
        }
    })
}

impl<S: Stream<Item = Request> + Unpin> Due<'_, S> {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<(Request, Option<Share>)>> {
        loop {
            if let Some((request, share)) = ready!(self.gate.poll(cx)) {
                return Poll::Ready(Some((request, Some(share))));
            }
            let request = match self.poll_input(cx) {
                Poll::Ready(Some(request)) => request,
                Poll::Ready(None) => return Poll::Ready(self.news.last().map(|request| (request, None))),
                Poll::Pending => return self.news.poll_due(cx).map(|request| Some((request, None))),
            };
            let Some(request) = self.news.sift(request) else { continue };
            match self.client.old_bytes(&request.entries) {
                Some(bytes) => self.gate.enter(request, bytes),
                None => return Poll::Ready(Some((request, None))),
            }
        }
    }

    fn poll_input(&mut self, cx: &mut Context<'_>) -> Poll<Option<Request>> {
        let Some(input) = &mut self.input else { return Poll::Ready(None) };
        let mut poll = || input.poll_next_unpin(cx);
        let next = if self.client.is_silent.load(Ordering::Relaxed) { one_at_a_time(poll) } else { poll() };
        if matches!(next, Poll::Ready(None)) {
            self.input = None;
        }
        next
    }
}

impl Client {
    /// Hands the request to the transport at once.
    fn send(&self, request: Request, share: Option<Share>, timeout: Duration) -> impl Future<Output = Answer> + Send {
        let Network { group, store, pace, .. } = &self.network;
        let last = request.entries.last().map(|entry| entry.log_id);
        let copied = share.as_ref().filter(|_| self.is_learner()).and_then(|_| self.old_bytes(&request.entries));
        let (began, answer) = (Instant::now(), self.append(request, timeout));
        async move {
            let answer = answer.await?;
            drop(share);
            if last.is_some_and(|last| store.purges.has_overtaken(last.index)) {
                let node = self.target.node.0;
                tracing::warn!(group, node, "a follower is slower than the log grows, and gets a copy");
                return Err(NetworkError::from_string("the log is not kept any longer").into());
            }
            if let Some(bytes) = copied {
                pace.spend(bytes, began.elapsed()).await;
            }
            Ok(answer)
        }
    }

    /// Of entries that were committed without this follower, if they are many. A few are how a learner of group 0 keeps up.
    fn old_bytes(&self, entries: &[Entry]) -> Option<u64> {
        let bytes = entries.iter().map(|entry| match &entry.payload {
            EntryPayload::Normal(command) => command.bytes.len() as u64,
            _ => 0,
        });
        let bytes = Some(bytes.sum()).filter(|bytes| *bytes >= OLD_BYTES_MIN)?;
        let last = entries.last()?.log_id.index;
        self.network.store.applied.borrow().log_id.is_some_and(|applied| last < applied.index).then_some(bytes)
    }

    /// For a replica that does not vote yet old entries are a copy of the state, too: nobody waits for them.
    fn is_learner(&self) -> bool {
        self.network.store.applied.borrow().membership.voter_ids().all(|voter| voter != self.target.to_raft())
    }
}
