//! What every call goes through before its handler, in the order of the official
//! server's interceptors (`protocol.md` 1.3), because which error comes first can be seen:
//!
//! ```text
//! decode ─▶ namespace name, task token ─▶ (authorization) ─▶ namespace state
//!        ─▶ rate limits ─▶ room on the disk ─▶ client version ─▶ upgrade ─▶ handler
//! ```
//! The step in parentheses is still to come; its place is marked below.

use std::future::{Future, ready};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use api::Error;
use api::internal::{
    HistoryRequest, MatchingRequest, PartitionKey, history_request, matching_request, matching_response,
};
use base::{Clock, Entropy, cell_of};
use bytes::Bytes;
use cluster::Namespace;
use futures_util::FutureExt as _;
use prost::Message;
use temporalio_protos::temporal::api::enums::v1::NamespaceState;
use tokio::time::{Instant, timeout_at};

use crate::about::{About, Execution};
use crate::client::Client;
use crate::limiter::{self, Limiter};
use crate::parting::Parting;
use crate::request::PublicRequest;
use crate::{Backend, Config, Limits, room, tuned, upgrade};

/// How long calls wait for a node that has just joined its cluster.
const STARTING_MAX: Duration = Duration::from_secs(5);

pub(crate) type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Makes a future where it stays. `Box::pin` would copy it there with all its room for later steps, which is kilobytes.
pub(crate) fn boxed<'a, F: Future + Send + 'a>(make: impl FnOnce() -> F) -> BoxFuture<'a, F::Output> {
    let future = Box::write(Box::new_uninit(), make());
    Box::into_pin(future)
}

/// Ends with an encoded response.
pub(crate) type Answering = BoxFuture<'static, Result<Bytes, Error>>;

/// Decodes a request, checks it and answers.
pub(crate) type Handler = fn(Call, Bytes) -> Answering;

/// What all calls of a node share.
pub(crate) struct State {
    pub(crate) config: Config,
    pub(crate) backend: Arc<dyn Backend>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) entropy: Arc<dyn Entropy>,
    pub(crate) parting: Parting,
    pub(crate) limiter: Limiter,
}

/// Whether a long poll may wait.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Patience {
    Full,
    None,
}

/// One call under way.
pub(crate) struct Call {
    pub(crate) state: Arc<State>,
    pub(crate) name: &'static str,
    pub(crate) about: Arc<About>,
    /// Where operators have set other limits than the node's. Boxed, since a call is moved from step to step.
    pub(crate) tuned: OnceLock<Box<Limits>>,
    pub(crate) deadline: Instant,
    /// What the caller allowed, if it said.
    pub(crate) timeout: Option<Duration>,
    pub(crate) client: Client,
}

impl Call {
    /// Those of the node, until it is known for which namespace the call is.
    pub(crate) fn limits(&self) -> &Limits {
        self.tuned.get().map_or(&self.state.config.limits, Box::as_ref)
    }

    /// Counts for a namespace, whatever its state: by name, or else by id. There may be none.
    pub(crate) fn is_about(&self, name: &str, id: &str) {
        let backend = self.backend();
        let found = if name.is_empty() { backend.namespace_by_id(id) } else { backend.namespace_by_name(name) };
        if let Some(namespace) = found {
            let _ = self.about.namespace.set(namespace);
        }
    }

    pub(crate) fn backend(&self) -> &dyn Backend {
        self.state.backend.as_ref()
    }

    /// Asks the shard of the workflow; the answer is an encoded public response.
    pub(crate) fn history(
        &self,
        namespace: &Namespace,
        workflow_id: &str,
        request: history_request::Request,
    ) -> impl Future<Output = Result<Bytes, Error>> + Send {
        self.history_with(namespace, workflow_id, request, Patience::Full)
    }

    /// The same for a request that may wait for something to happen. When the node wants its
    /// guests to leave, it is answered as if its time were over: that is no error, and the
    /// client goes on waiting at another node.
    pub(crate) async fn history_while_welcome(
        &self,
        namespace: &Namespace,
        workflow_id: &str,
        request: history_request::Request,
    ) -> Result<Bytes, Error> {
        let parting = self.state.parting.asked();
        tokio::select! {
            biased;
            answer = self.history(namespace, workflow_id, request.clone()) => answer,
            () = parting => self.history_with(namespace, workflow_id, request, Patience::None).await,
        }
    }

    fn history_with(
        &self,
        namespace: &Namespace,
        workflow_id: &str,
        request: history_request::Request,
        patience: Patience,
    ) -> impl Future<Output = Result<Bytes, Error>> + Send {
        let cell = cell_of(namespace.id.as_str(), workflow_id);
        self.about.execution.get_or_init(|| Execution::of(workflow_id, cell, &request));
        let mut request = Box::new(HistoryRequest {
            namespace_id: namespace.id.as_str().to_owned(),
            namespace: namespace.name.clone(),
            cell: u32::from(cell.index()),
            trace: self.about.trace.clone(),
            request: Some(request),
            at_once: patience == Patience::None,
            ..HistoryRequest::default()
        });
        request.set_sight(self.client.sight);
        let answer = prefetch::on_wake(self.backend().history(request, self.deadline));
        async move { Ok(answer.await?.body) }
    }

    /// Asks the owner of the partition; the answer is an encoded public response.
    pub(crate) fn matching(
        &self,
        namespace: &Namespace,
        partition: PartitionKey,
        request: matching_request::Request,
    ) -> impl Future<Output = Result<Bytes, Error>> + Send {
        self.poll(namespace, partition, 0, request)
    }

    /// The same for a poll that can be cancelled by its id.
    pub(crate) fn poll(
        &self,
        namespace: &Namespace,
        partition: PartitionKey,
        poll_id: u64,
        request: matching_request::Request,
    ) -> impl Future<Output = Result<Bytes, Error>> + Send {
        let request = Box::new(MatchingRequest {
            namespace_id: namespace.id.as_str().to_owned(),
            namespace: namespace.name.clone(),
            partition: Some(partition),
            poll_id,
            request: Some(request),
        });
        let answer = prefetch::on_wake(self.backend().matching(request, self.deadline));
        async move {
            match answer.await?.response {
                Some(matching_response::Response::Body(body)) => Ok(body),
                // Nothing to say: an empty public response.
                None => Ok(Bytes::new()),
                Some(other) => Err(Error::Internal(format!("{}: matching answered with {other:?}", self.name))),
            }
        }
    }
}

/// Runs one handler behind the common steps. These are done at once: in a future of their own, each waiting call would
/// have room for its request twice.
pub(crate) fn run<R, F, Answer>(call: Call, body: Bytes, handler: F) -> Answering
where
    R: PublicRequest + 'static,
    F: FnOnce(Call, R::Scope, R) -> Answer + Send + 'static,
    Answer: Future<Output = Result<Bytes, Error>> + Send + 'static,
{
    let request = match R::decode(body) {
        Ok(request) => request,
        Err(error) => return failed(Error::Malformed(format!("proto: {error}"))),
    };
    match request.scope(&call) {
        Ok(scope) => if_admitted(call, |call| boxed(|| handler(call, scope, request))),
        Err(Error::Unavailable(_)) if !call.backend().knows_namespaces() => Box::pin(async move {
            let heard = call.backend().wait_for_namespaces();
            // If it does not hear of them, the call says so once more.
            let _ = timeout_at(call.deadline.min(Instant::now() + STARTING_MAX), heard).await;
            let scope = request.scope(&call)?;
            if_admitted(call, |call| boxed(|| handler(call, scope, request))).await
        }),
        Err(error) => failed(error),
    }
}

fn if_admitted(mut call: Call, handle: impl FnOnce(Call) -> Answering) -> Answering {
    match admit_call(&mut call) {
        Ok(None) => handle(call),
        Ok(Some(waiting)) => Box::pin(handle(call).inspect(|_| drop(waiting))),
        Err(error) => failed(error),
    }
}

/// A poll counts against a limit until what this returns is dropped.
fn admit_call(call: &mut Call) -> Result<Option<limiter::Poll>, Error> {
    let namespace = call.about.namespace().unwrap_or_default();
    let waiting = call.state.limiter.admit(&call.backend().dynamic(), call.name, namespace)?;
    room::admit(call.name, call.backend())?;
    if let Some(refusal) = call.client.refusal.take() {
        return Err(*refusal);
    }
    upgrade::admit(call.name, call.backend())?;
    Ok(waiting)
}

pub(crate) fn failed(error: Error) -> Answering {
    Box::pin(ready(Err(error)))
}

/// Every request with a namespace passes here first, whatever else is wrong with it.
pub(crate) fn check_name(call: &Call, name: &str) -> Result<(), Error> {
    if name.len() > call.limits().id_bytes_max {
        return Err(Error::InvalidArgument("Namespace length exceeds limit.".to_owned()));
    }
    Ok(())
}

/// The namespace of a request that names it.
pub(crate) fn named(call: &Call, name: &str) -> Result<Arc<Namespace>, Error> {
    check_name(call, name)?;
    admit(call, by_name(call, name)?)
}

/// The namespace of a request with a task token: the token's. The request may name it too;
/// then that one must exist, whatever the token says, and be the same.
pub(crate) fn tokened<Token>(
    call: &Call,
    name: &str,
    token: Result<Token, Error>,
    namespace_id: fn(&Token) -> &str,
) -> Result<(Arc<Namespace>, Token), Error> {
    check_name(call, name)?;
    let named = if name.is_empty() { None } else { Some(by_name(call, name)?) };
    let token = token?;
    let id = namespace_id(&token);
    if id.is_empty() {
        return Err(namespace_not_set());
    }
    let namespace = call.backend().namespace_by_id(id).ok_or_else(|| no_such_namespace(call, id))?;
    if named.is_some_and(|named| named.id != namespace.id) {
        return Err(Error::InvalidArgument("Operation requested with a token from a different namespace.".to_owned()));
    }
    Ok((admit(call, namespace)?, token))
}

/// The end of the way to the namespace. Authorization belongs here.
fn admit(call: &Call, namespace: Arc<Namespace>) -> Result<Arc<Namespace>, Error> {
    // Of a call that names two, the first one counts.
    if call.about.namespace.set(Arc::clone(&namespace)).is_ok()
        && let Some(limits) = tuned::limits(&call.state.config.limits, &call.backend().dynamic(), &namespace.name)
    {
        let _ = call.tuned.set(Box::new(limits));
    }
    check_state(call.name, &namespace)?;
    Ok(namespace)
}

fn by_name(call: &Call, name: &str) -> Result<Arc<Namespace>, Error> {
    if name.is_empty() {
        // Two places of the official server find this out, each in its own words.
        return Err(match call.name {
            "UpdateNamespace" => namespace_not_set(),
            _ => Error::InvalidArgument("Namespace is empty.".to_owned()),
        });
    }
    call.backend().namespace_by_name(name).ok_or_else(|| no_such_namespace(call, name))
}

/// A cluster is born with namespaces. A node that knows of none has only just started,
/// and may not say what there is.
pub(crate) fn no_such_namespace(call: &Call, name: &str) -> Error {
    if !call.backend().knows_namespaces() {
        return Error::Unavailable("the node is starting and knows no namespace yet".to_owned());
    }
    Error::NamespaceNotFound(name.to_owned())
}

pub(crate) fn namespace_not_set() -> Error {
    Error::InvalidArgument("Namespace not set on request.".to_owned())
}

/// Nothing new starts in a deprecated namespace; nothing at all happens in a deleted one.
fn check_state(operation: &str, namespace: &Namespace) -> Result<(), Error> {
    let allowed: &[NamespaceState] = match operation {
        "StartWorkflowExecution" | "SignalWithStartWorkflowExecution" => &[NamespaceState::Registered],
        _ => &[NamespaceState::Registered, NamespaceState::Deprecated],
    };
    if allowed.contains(&namespace.state) {
        return Ok(());
    }
    Err(Error::NamespaceInvalidState {
        namespace: namespace.name.clone(),
        state: namespace.state as i32,
        allowed: allowed.iter().map(|state| *state as i32).collect(),
    })
}

/// Encodes a response that was made here.
pub(crate) fn encoded(response: &impl Message) -> Result<Bytes, Error> {
    Ok(response.encode_to_vec().into())
}
