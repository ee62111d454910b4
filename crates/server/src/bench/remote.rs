//! The server under load: some connections to each address, taken in turn; errors counted
//! by method and code; retries as an SDK does them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use temporalio_protos::temporal::api::common::v1::WorkflowExecution;
use temporalio_protos::temporal::api::history::v1::{History, HistoryEvent};
use temporalio_protos::temporal::api::workflowservice::v1::{
    GetSystemInfoRequest, GetSystemInfoResponse, GetWorkflowExecutionHistoryRequest,
    GetWorkflowExecutionHistoryResponse, GetWorkflowExecutionHistoryReverseRequest,
    GetWorkflowExecutionHistoryReverseResponse,
};
use tokio::time::Instant;
use tonic::{Code, Status};

use super::Args;
use super::connection::{Connection, Failure, Prepared};
use crate::tls;

/// How long one attempt may take.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Waits between attempts: doubling, within these. SDKs begin with as much.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

pub(super) struct Remote {
    connections: Vec<Connection>,
    turn: AtomicUsize,
    /// How often a call is repeated at most; as long as its time lasts when it is not said.
    retries_max: Option<u32>,
    /// Never none.
    namespaces: Vec<String>,
    /// Names of everything this run makes begin with it.
    pub prefix: String,
    queues: u32,
    /// How many there were of each, and what the first one said.
    errors: Mutex<BTreeMap<String, (u64, String)>>,
}

impl Remote {
    pub(super) fn new(args: &Args, prefix: &str) -> anyhow::Result<Self> {
        let Args { address: addresses, connections, namespace, namespaces, retries, .. } = args;
        let own = args.tls_cert.as_deref().zip(args.tls_key.as_deref());
        let tls = args.tls_ca.as_deref().map(|ca| tls::client(ca, own)).transpose()?;
        let each = (0..*connections).flat_map(|_| addresses);
        let connections = each.map(|address| Connection::new(address, tls.clone(), args.gzip));
        let name = |number| if *namespaces == 1 { namespace.clone() } else { format!("{namespace}-{number}") };
        Ok(Self {
            connections: connections.collect::<Result<_, _>>()?,
            turn: AtomicUsize::new(0),
            retries_max: *retries,
            namespaces: (0..*namespaces).map(name).collect(),
            prefix: prefix.to_owned(),
            queues: args.queues,
            errors: Mutex::default(),
        })
    }

    /// One attempt at the first address, for what is not in the workflow service.
    pub(super) async fn at_first(&self, path: &str, request: &impl Message, timeout: Duration) -> Result<(), Status> {
        let answer = self.connections[0].call(&Prepared::new(path.to_owned(), request), timeout).await;
        answer.map(drop).map_err(|failure| failure.status)
    }

    pub(super) fn identity(&self) -> String {
        self.prefix.clone()
    }

    /// Where there is only one.
    pub(super) fn namespace(&self) -> String {
        self.namespace_of(0)
    }

    /// Of that workflow, where there may be several.
    pub(super) fn namespace_of(&self, number: u64) -> String {
        let at = usize::try_from(number % self.namespaces.len() as u64).expect("less than a length");
        self.namespaces[at].clone()
    }

    /// Where there is only one.
    pub(super) fn queue(&self) -> String {
        format!("{}-queue", self.prefix)
    }

    /// Of that workflow, where there may be several.
    pub(super) fn queue_of(&self, number: u64) -> String {
        if self.queues == 1 { self.queue() } else { format!("{}-{}", self.queue(), number % u64::from(self.queues)) }
    }

    pub(super) fn workflow_id(&self, number: u64) -> String {
        format!("{}-{number}", self.prefix)
    }

    pub(super) fn execution(&self, number: u64) -> WorkflowExecution {
        WorkflowExecution { workflow_id: self.workflow_id(number), run_id: String::new() }
    }

    /// Errors by `Method: Code`.
    pub(super) fn errors(&self) -> BTreeMap<String, u64> {
        let errors = self.errors.lock().unwrap_or_else(PoisonError::into_inner);
        errors.iter().map(|(name, (count, _))| (name.clone(), *count)).collect()
    }

    /// What the first of each of them said.
    pub(super) fn first_errors(&self) -> BTreeMap<String, String> {
        let errors = self.errors.lock().unwrap_or_else(PoisonError::into_inner);
        errors.iter().map(|(name, (_, first))| (name.clone(), first.clone())).collect()
    }

    /// Waits until the server answers at all.
    pub(super) async fn reach(&self, patience: Duration) -> Result<(), Status> {
        self.greet(Instant::now() + patience).await?;
        // Being there late is no error of the server.
        self.errors.lock().unwrap_or_else(PoisonError::into_inner).clear();
        Ok(())
    }

    /// The smallest of all calls.
    pub(super) async fn greet(&self, deadline: Instant) -> Result<(), Status> {
        let _: GetSystemInfoResponse = self.persist("GetSystemInfo", GetSystemInfoRequest::default(), deadline).await?;
        Ok(())
    }

    /// One attempt at the next address that can be reached.
    pub(super) async fn once<Res: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
        timeout: Duration,
    ) -> Result<Res, Status> {
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        self.decode(method, self.at(turn, method, &call(method, request), timeout).await?)
    }

    async fn at(&self, turn: usize, method: &str, call: &Prepared, timeout: Duration) -> Result<Bytes, Status> {
        let mut tried = 0;
        loop {
            let connection = &self.connections[turn.wrapping_add(tried) % self.connections.len()];
            tried += 1;
            match connection.call(call, timeout).await {
                Ok(answer) => return Ok(answer),
                Err(Failure { was_never_sent: true, .. }) if tried < self.connections.len() => {}
                Err(Failure { status, .. }) => return Err(self.count(method, status)),
            }
        }
    }

    fn decode<Res: Message + Default>(&self, method: &str, answer: Bytes) -> Result<Res, Status> {
        Res::decode(answer).map_err(|error| self.count(method, Status::internal(error.to_string())))
    }

    fn count(&self, method: &str, status: Status) -> Status {
        let name = format!("{method}: {:?}", status.code());
        let mut errors = self.errors.lock().unwrap_or_else(PoisonError::into_inner);
        errors.entry(name).or_insert_with(|| (0, status.message().to_owned())).0 += 1;
        status
    }

    /// Whether a call that has failed so many times has failed for good.
    pub(super) fn gives_up_after(&self, failures: u32) -> bool {
        self.retries_max.is_some_and(|retries| failures > retries)
    }

    /// Tries until the deadline, as long as trying again can help, each time at another address.
    /// The request must be safe to repeat (by its request id, or by nature).
    pub(super) fn persist<Req: Message, Res: Message + Default>(
        &self,
        method: &str,
        request: Req,
        deadline: Instant,
    ) -> impl Future<Output = Result<Res, Status>> {
        // Not within the future, which would be as large as the request.
        let call = call(method, &request);
        drop(request);
        async move { self.decode(method, self.repeat(method, &call, deadline).await?) }
    }

    async fn repeat(&self, method: &str, call: &Prepared, deadline: Instant) -> Result<Bytes, Status> {
        let (mut backoff, mut failures) = (BACKOFF_MIN, 0);
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let attempt = turn.wrapping_add(failures as usize);
            let result = self.at(attempt, method, call, left.min(CALL_TIMEOUT)).await;
            failures += 1;
            match result {
                Err(status)
                    if retryable(status.code())
                        && !self.gives_up_after(failures)
                        && Instant::now() + backoff < deadline =>
                {
                    tokio::time::sleep(backoff).await;
                    backoff = (backoff * 2).min(BACKOFF_MAX);
                }
                result => return result,
            }
        }
    }

    /// All events from the page that `token` names; from the first one when it is empty.
    pub(super) async fn history(
        &self,
        namespace: &str,
        execution: &WorkflowExecution,
        token: Vec<u8>,
        deadline: Instant,
    ) -> Result<Vec<HistoryEvent>, Status> {
        let request = |next_page_token| GetWorkflowExecutionHistoryRequest {
            namespace: namespace.to_owned(),
            execution: Some(execution.clone()),
            next_page_token,
            ..Default::default()
        };
        let parts = |page: GetWorkflowExecutionHistoryResponse| (page.history, page.next_page_token);
        self.pages("GetWorkflowExecutionHistory", token, request, parts, deadline).await
    }

    /// All events, oldest first, by pages that go back.
    pub(super) async fn history_from_the_end(
        &self,
        namespace: &str,
        execution: &WorkflowExecution,
        deadline: Instant,
    ) -> Result<Vec<HistoryEvent>, Status> {
        let request = |next_page_token| GetWorkflowExecutionHistoryReverseRequest {
            namespace: namespace.to_owned(),
            execution: Some(execution.clone()),
            next_page_token,
            ..Default::default()
        };
        let parts = |page: GetWorkflowExecutionHistoryReverseResponse| (page.history, page.next_page_token);
        let mut events = self.pages("GetWorkflowExecutionHistoryReverse", Vec::new(), request, parts, deadline).await?;
        events.reverse();
        Ok(events)
    }

    /// `parts` takes a page apart into its events and the next token.
    async fn pages<Req: Message, Res: Message + Default>(
        &self,
        method: &str,
        mut token: Vec<u8>,
        request: impl Fn(Vec<u8>) -> Req,
        parts: impl Fn(Res) -> (Option<History>, Vec<u8>),
        deadline: Instant,
    ) -> Result<Vec<HistoryEvent>, Status> {
        let mut events = Vec::new();
        loop {
            let history;
            (history, token) = parts(self.persist(method, request(token), deadline).await?);
            events.extend(history.unwrap_or_default().events);
            if token.is_empty() {
                return Ok(events);
            }
        }
    }
}

fn call(method: &str, request: &impl Message) -> Prepared {
    Prepared::new(["/temporal.api.workflowservice.v1.WorkflowService/", method].concat(), request)
}

fn retryable(code: Code) -> bool {
    matches!(
        code,
        Code::Unavailable
            | Code::DeadlineExceeded
            | Code::Cancelled
            | Code::Aborted
            | Code::ResourceExhausted
            | Code::Internal
            | Code::Unknown
    )
}
