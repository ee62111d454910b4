//! Queries: a task that a worker answers to us and not to a shard. The node whose matcher
//! dispatched it waits for the answer; the token leads the answer there.
//!
//! While no worker polls, all queries wait for as long as they may. So a large history is not among what waits: it is
//! read when a worker is found.

use std::time::Duration;

use api::Error;
use api::internal::history_request::Request;
use api::internal::{DispatchQuery, DispatchQueryResponse, QueryTaskToken, RespondQuery};
use bytes::Bytes;
use prost::Message;
use temporalio_protos::temporal::api::workflowservice::v1::GetWorkflowExecutionHistoryRequest;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};
use tracing::debug;

use crate::Handle;
use crate::key::Key;
use crate::matcher::{Input, Place, Rank, Task};
use crate::poll::{Started, is_passing, to_shard};
use crate::state::{QueryEnd, TaskKey, Work, exhausted, moved};

/// How long a query waits when its caller does not say.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// A `GetWorkflowExecutionHistoryResponse` whose events stay encoded.
#[derive(Message)]
struct Page {
    #[prost(bytes = "bytes", optional, tag = "1")]
    history: Option<Bytes>,
    #[prost(bytes = "bytes", tag = "3")]
    next_page_token: Bytes,
}

/// What is added here to a `PollWorkflowTaskQueueResponse`. Protobuf messages merge when joined.
#[derive(Message)]
struct Rest {
    #[prost(bytes = "vec", tag = "1")]
    task_token: Vec<u8>,
    #[prost(bytes = "bytes", optional, tag = "8")]
    history: Option<Bytes>,
    #[prost(bytes = "bytes", tag = "9")]
    next_page_token: Bytes,
}

/// A waiting query. Dropping it withdraws the query, wherever it is.
struct Waiting<'a> {
    handle: &'a Handle,
    key: &'a Key,
    id: u64,
    answer: oneshot::Receiver<QueryEnd>,
    /// Without a poller by then, there is none.
    patience: Option<Instant>,
}

impl Handle {
    pub(crate) async fn dispatch_query(
        &self,
        key: Key,
        namespace: &str,
        query: DispatchQuery,
        deadline: Instant,
    ) -> Result<DispatchQueryResponse, Error> {
        let response = self.await_answer(&key, namespace, query, deadline).await?;
        // Only the owner knows whether workers poll. Who is refused by a sticky queue asks the normal one.
        let is_guess = response.no_poller && !key.sticky && !self.inner.upstream.owns(&key.to_proto());
        if is_guess { Err(moved()) } else { Ok(response) }
    }

    async fn await_answer(
        &self,
        key: &Key,
        namespace: &str,
        query: DispatchQuery,
        deadline: Instant,
    ) -> Result<DispatchQueryResponse, Error> {
        let timeout = query.timeout.and_then(|timeout| Duration::try_from(timeout).ok()).unwrap_or(DEFAULT_TIMEOUT);
        let end = deadline.min(Instant::now() + timeout);
        let no_poller = DispatchQueryResponse { answer: None, no_poller: true };
        let Some(mut waiting) = self.enqueue_query(key, namespace, query)? else {
            return Ok(no_poller);
        };
        if let Some(patience) = waiting.patience
            && let Ok(ended) = timeout_at(patience.min(end), &mut waiting.answer).await
        {
            return response(ended);
        }
        if !self.polled_recently(key) {
            return Ok(no_poller);
        }
        match timeout_at(end, &mut waiting.answer).await {
            Ok(ended) => response(ended),
            Err(_) if self.polled_recently(key) => Err(Error::DeadlineExceeded),
            Err(_) => Ok(no_poller),
        }
    }

    /// Puts the query before all tasks of the queue; `None` when nobody polls it.
    fn enqueue_query<'a>(
        &'a self,
        key: &'a Key,
        namespace: &str,
        query: DispatchQuery,
    ) -> Result<Option<Waiting<'a>>, Error> {
        let now = self.now();
        let config = &self.inner.config;
        let id = self.inner.entropy.next_u64();
        let (ended, answer) = oneshot::channel();
        let mut state = self.lock();
        if state.draining {
            return Err(Error::Unavailable("the node is shutting down".to_owned()));
        }
        if state.queries.len() >= config.queries_max {
            return Err(exhausted("too many queries wait at this node"));
        }
        let slot = state.load(key, namespace, &*self.inner, now)?;
        let window = if key.sticky { config.sticky_poller_window } else { config.query_poller_window };
        let grace_end = slot.loaded + config.query_poller_grace;
        let polled = slot.matcher.polled_within(window, now);
        let fresh = !key.sticky && now < grace_end;
        if !polled && !fresh {
            return Ok(None);
        }
        let patience = (!polled).then(|| Instant::now() + (grace_end - now));
        let place = Place { rank: Rank::QUERY, number: state.next_number() };
        state.queries.insert(id, ended);
        let task = Task { place, key: TaskKey::Query(id), payload: Work::Query { id, query: Box::new(query) } };
        let effects = state.step(key, Input::Offer(task), now);
        drop(state);
        self.settle(effects);
        Ok(Some(Waiting { handle: self, key, id, answer, patience }))
    }

    /// Turns a query into the answer of the poll that it was matched with.
    pub(crate) async fn start_query(
        &self,
        key: &Key,
        namespace: &str,
        id: u64,
        query: &DispatchQuery,
        deadline: Instant,
    ) -> Started {
        let page = match &query.first_page {
            Some(request) => self.page(key, namespace, request, deadline).await,
            None => Ok(Page::default()),
        };
        let Page { history, next_page_token } = match page {
            Ok(page) => page,
            Err(error) if is_passing(&error) => {
                debug!(%error, "the history of a query could not be read; it rests");
                return Started::Failed(self.inner.config.start_retry);
            }
            Err(error) => {
                if let Some(waiting) = self.lock().queries.remove(&id) {
                    // A caller that gave up in this moment needs no answer.
                    let _ = waiting.send(QueryEnd::Failed(error));
                }
                return Started::Gone;
            }
        };
        let token = QueryTaskToken {
            namespace_id: key.namespace_id.clone(),
            query_id: format!("{id:016x}"),
            node_id: self.inner.upstream.this_node().0,
        };
        let rest = Rest { task_token: token.encode_to_vec(), history, next_page_token };
        let mut answer = Vec::with_capacity(query.task.len() + rest.encoded_len());
        answer.extend_from_slice(&query.task);
        rest.encode_raw(&mut answer);
        Started::Answer(api::in_place_of(rest, answer.into()))
    }

    async fn page(
        &self,
        key: &Key,
        namespace: &str,
        request: &GetWorkflowExecutionHistoryRequest,
        deadline: Instant,
    ) -> Result<Page, Error> {
        let workflow_id = request.execution.as_ref().map_or("", |execution| &execution.workflow_id);
        let request = to_shard(&key.namespace_id, namespace, workflow_id, Request::GetHistory(request.clone()));
        let page = self.ask_for_poll(request, deadline).await?.body;
        Page::decode(page).map_err(|error| Error::Internal(format!("a page of history: {error}")))
    }

    pub(crate) fn respond_query(&self, respond: RespondQuery) -> Result<(), Error> {
        let id = respond.token.and_then(|token| u64::from_str_radix(&token.query_id, 16).ok());
        let waiting = id.and_then(|id| self.lock().queries.remove(&id));
        let waiting = waiting.ok_or_else(|| Error::NotFound("query task not found, or already expired".to_owned()))?;
        // A caller that gave up in this moment needs no answer.
        let _ = waiting.send(QueryEnd::Answer(Box::new(respond.request.unwrap_or_default())));
        Ok(())
    }

    fn polled_recently(&self, key: &Key) -> bool {
        let config = &self.inner.config;
        let window = if key.sticky { config.sticky_poller_window } else { config.query_poller_window };
        let now = self.now();
        self.lock().partitions.get(key).is_some_and(|slot| slot.matcher.polled_within(window, now))
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.handle.lock().queries.remove(&self.id);
        self.handle.step(self.key, Input::Withdraw { key: TaskKey::Query(self.id) });
    }
}

fn response(ended: Result<QueryEnd, oneshot::error::RecvError>) -> Result<DispatchQueryResponse, Error> {
    match ended {
        Ok(QueryEnd::Answer(answer)) => Ok(DispatchQueryResponse { answer: Some(*answer), no_poller: false }),
        // Without its sender the query was ended with its worker.
        Ok(QueryEnd::NoPoller) | Err(_) => Ok(DispatchQueryResponse { answer: None, no_poller: true }),
        Ok(QueryEnd::Failed(error)) => Err(error),
    }
}
