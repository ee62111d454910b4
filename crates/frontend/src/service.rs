//! [`Service`]: one table from paths to handlers, reached over HTTP/2 or in process.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use api::{Error, METHODS, Method as Rpc};
use base::{Clock, Entropy, Listener};
use bytes::Bytes;
use cluster::SpaceLevel;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use traces::{Choice, Span};

use crate::about::About;
use crate::call::{Call, Handler, State};
use crate::counted::Counted;
use crate::grpc::{self, Encoding, ResponseBody};
use crate::limiter::Limiter;
use crate::ops::Ops;
use crate::parting::Parting;
use crate::{Backend, Config, ServeError, handlers, header, server};

/// What is kept of the time that a call has, so that the reason for a failure arrives while the caller still
/// listens. The part, and the most of it.
const ANSWER_PART: u32 = 40;
const ANSWER_MAX: Duration = Duration::from_millis(50);

/// The frontend of a node. Cheap to clone.
#[derive(Clone)]
pub struct Service {
    inner: Arc<Inner>,
}

struct Inner {
    state: Arc<State>,
    /// The index of each path in [`METHODS`] and in `handlers`.
    paths: HashMap<&'static str, usize>,
    handlers: Vec<Option<Handler>>,
    /// Which of those that are not built were asked for already.
    missed: Vec<AtomicBool>,
    ops: Ops,
    /// Whether `serve` was called.
    serving: AtomicBool,
    /// Whether new clients are to come here.
    welcoming: AtomicBool,
    /// The room on the disk of this node.
    disk: Mutex<SpaceLevel>,
}

impl Service {
    #[must_use]
    pub fn new(config: Config, backend: Arc<dyn Backend>, clock: Arc<dyn Clock>, entropy: Arc<dyn Entropy>) -> Self {
        let (parting, limiter) = (Parting::default(), Limiter::default());
        let state = State { config, backend, clock, entropy, parting, limiter };
        Self {
            inner: Arc::new(Inner {
                state: Arc::new(state),
                paths: METHODS.iter().enumerate().map(|(index, method)| (method.path, index)).collect(),
                handlers: METHODS.iter().map(|method| handlers::find(method.name)).collect(),
                missed: METHODS.iter().map(|_| AtomicBool::new(false)).collect(),
                ops: Ops::new(),
                serving: AtomicBool::new(false),
                welcoming: AtomicBool::new(true),
                disk: Mutex::default(),
            }),
        }
    }

    /// Serves gRPC on the listener until `shutdown`, then drains and lets calls finish for
    /// [`Config::shutdown_grace`].
    ///
    /// # Errors
    /// Only when the listener is unusable from the start.
    pub async fn serve(&self, listener: Box<dyn Listener>, shutdown: CancellationToken) -> Result<(), ServeError> {
        self.inner.serving.store(true, Ordering::Relaxed);
        self.refresh_health().await;
        server::serve(self.clone(), listener, shutdown).await
    }

    /// Tells health checks whether clients are to come here; who comes all the same is served.
    /// Until the first call they are.
    pub async fn welcome(&self, is_welcome: bool) {
        self.inner.welcoming.store(is_welcome, Ordering::Relaxed);
        self.refresh_health().await;
    }

    /// Has the clients that are connected connect again, most likely to another node: their
    /// connections close when their calls are answered, and parked polls end with empty answers.
    pub fn send_away(&self) {
        self.inner.state.parting.ask();
    }

    /// Reports "not serving" to health checks and ends parked polls with empty answers, those
    /// that still come too. Other calls are still served.
    pub async fn drain(&self) {
        self.inner.state.parting.ask_for_good();
        self.welcome(false).await;
    }

    /// What this node knows of its own disk. To be told regularly.
    pub async fn report_disk(&self, level: SpaceLevel) {
        *self.inner.disk.lock().unwrap_or_else(PoisonError::into_inner) = level;
        self.refresh_health().await;
    }

    /// Tells health checks how it stands. The whole
    /// server serves while new work is taken; WorkflowService as long as work that was begun
    /// can go on here; OperatorService until the end, since it can make room.
    async fn refresh_health(&self) {
        let Inner { state, ops, serving, welcoming, disk, .. } = &*self.inner;
        let health = || {
            let own = *disk.lock().unwrap_or_else(PoisonError::into_inner);
            let cluster = state.backend.disk_shortage().map_or(SpaceLevel::Ample, |shortage| shortage.level);
            let level = own.max(cluster);
            let is_up = serving.load(Ordering::Relaxed) && welcoming.load(Ordering::Relaxed);
            [is_up && level < SpaceLevel::Low, is_up && level < SpaceLevel::Critical, is_up]
        };
        ops.set_health(health).await;
    }

    /// Cancelled when those who are connected now are to go.
    pub(crate) fn parting(&self) -> CancellationToken {
        self.inner.state.parting.token()
    }

    pub(crate) fn config(&self) -> &Config {
        &self.inner.state.config
    }

    /// One call without a network: what HTTP/2 does after reading the message. `headers`
    /// is the metadata, `timeout` what the caller allows.
    ///
    /// # Errors
    /// The status a client would see.
    pub async fn call(
        &self,
        path: &str,
        headers: &HeaderMap,
        body: Bytes,
        timeout: Option<Duration>,
    ) -> Result<Bytes, Status> {
        let Some(&method) = self.inner.paths.get(path) else { return Err(unknown(path)) };
        let (started, operation) = (Instant::now(), METHODS[method].name);
        let counted = Counted::begin(operation, started);
        let mut span = trace(&METHODS[method], headers);
        let about = About::traced_by(&span);
        let result = self.dispatch(method, headers, body, timeout, (started, &about)).await;
        counted.end(about.namespace().unwrap_or(metrics::UNKNOWN), result.as_ref().err());
        let backend = &*self.inner.state.backend;
        about.note(&mut span, backend, result.as_ref().err());
        let took = started.elapsed();
        if took >= self.config().slow_call && !waits(operation) {
            about.complain(operation, u64::try_from(took.as_millis()).unwrap_or(u64::MAX), backend);
        }
        result.map_err(|error| status_of(&error, operation))
    }

    async fn dispatch(
        &self,
        method: usize,
        headers: &HeaderMap,
        body: Bytes,
        timeout: Option<Duration>,
        (started, about): (Instant, &Arc<About>),
    ) -> Result<Bytes, Error> {
        let name = METHODS[method].name;
        let Some(handler) = self.inner.handlers[method] else {
            if !self.inner.missed[method].swap(true, Ordering::Relaxed) {
                let client = headers.get(&header::CLIENT_NAME).and_then(|name| name.to_str().ok());
                tracing::warn!(
                    rpc = name,
                    client,
                    "a client asks for what is not built yet: see docs/compatibility.md"
                );
            }
            return Err(Error::Unimplemented(format!("{name} is not implemented by this server.")));
        };
        let config = &self.inner.state.config;
        let allowed = timeout.unwrap_or_else(|| patience(name, config)).min(config.call_timeout_max);
        let client = headers.get(&header::CLIENT_NAME).and_then(|name| name.to_str().ok());
        let call = Call {
            state: Arc::clone(&self.inner.state),
            name,
            about: Arc::clone(about),
            tuned: OnceLock::new(),
            deadline: started + allowed - (allowed / ANSWER_PART).min(ANSWER_MAX),
            timeout,
            written_events_only: matches!(client, Some("temporal-cli" | "temporal-ui")),
            follows_next_run: handlers::follows_next_run(headers),
        };
        let (early, end) = (call.deadline, started + allowed);
        let answer = tokio::time::timeout_at(end, handler(call, headers, body)).await;
        let answer = answer.unwrap_or(Err(Error::DeadlineExceeded));
        if matches!(answer, Err(Error::DeadlineExceeded | Error::TimedOut(_))) && Instant::now() >= early {
            // That the time is over is for the caller's own clock to say, as with the official server.
            tokio::time::sleep_until(end).await;
        }
        answer
    }

    /// One HTTP/2 request.
    pub(crate) async fn handle(&self, request: Request<Incoming>) -> Response<ResponseBody> {
        if request.method() != Method::POST {
            return grpc::plain(StatusCode::METHOD_NOT_ALLOWED, "gRPC calls are POST requests\n");
        }
        let grpc_type = request.headers().get(http::header::CONTENT_TYPE).is_some_and(|value| {
            value.as_bytes().starts_with(b"application/grpc") && !value.as_bytes().starts_with(b"application/grpc-web")
        });
        if !grpc_type {
            return grpc::plain(StatusCode::UNSUPPORTED_MEDIA_TYPE, "the content type must be application/grpc\n");
        }
        if !self.inner.paths.contains_key(request.uri().path()) {
            let status = unknown(request.uri().path());
            return Box::pin(self.inner.ops.handle(request)).await.unwrap_or_else(|| grpc::failure(&status));
        }
        let (parts, body) = request.into_parts();
        match self.unary(&parts, body).await {
            Ok((message, encoding)) => grpc::response(message, encoding),
            Err(status) => grpc::failure(&status),
        }
    }

    async fn unary(&self, parts: &http::request::Parts, body: Incoming) -> Result<(Bytes, Encoding), Status> {
        let timeout = grpc::timeout(&parts.headers)?;
        let encoding = Encoding::of_request(&parts.headers)?;
        let config = self.config();
        let message = grpc::read_message(body, encoding, config.limits.request_bytes_max);
        // A request that trickles in must not hold its stream for ever.
        let message = tokio::time::timeout(timeout.unwrap_or(config.call_timeout_max), message)
            .await
            .unwrap_or_else(|_| Err(Error::DeadlineExceeded.into()))?;
        let answer = self.call(parts.uri.path(), &parts.headers, message, timeout).await?;
        Ok((answer, encoding))
    }
}

/// The words of gRPC-Go, by which clients recognise an older server.
fn unknown(path: &str) -> Status {
    match path.strip_prefix('/').and_then(|path| path.rsplit_once('/')) {
        Some((service, method)) if METHODS.iter().any(|known| known.service == service) => {
            Status::unimplemented(format!("unknown method {method} for service {service}"))
        }
        Some((service, _)) => Status::unimplemented(format!("unknown service {service}")),
        None => Status::unimplemented(format!("malformed method name: {path:?}")),
    }
}

/// Polls wait for a minute and say little: they are traced only for callers that want it.
fn trace(method: &'static Rpc, headers: &HeaderMap) -> Span {
    let traceparent = || headers.get("traceparent").and_then(|value| value.to_str().ok()).map(str::to_owned);
    let choice = if method.name.starts_with("Poll") { Choice::Caller } else { Choice::Chance };
    Span::of_request(method.path.trim_start_matches('/'), traceparent, choice)
}

/// Whether calls of this kind wait for somebody else.
fn waits(operation: &str) -> bool {
    const PATIENT: [&str; 6] =
        ["Poll", "GetWorkflowExecutionHistory", "UpdateWorkflowExecution", "ExecuteMulti", "QueryWorkflow", "Describe"];
    PATIENT.iter().any(|prefix| operation.starts_with(prefix))
}

/// How long a call may take whose client does not say. Who waits for an update is answered
/// within 20 s, whatever became of it.
fn patience(name: &str, config: &Config) -> Duration {
    const UPDATE: Duration = Duration::from_secs(30);
    match name {
        "UpdateWorkflowExecution" | "PollWorkflowExecutionUpdate" | "ExecuteMultiOperation" => {
            config.call_timeout_default.max(UPDATE)
        }
        _ => config.call_timeout_default,
    }
}

/// Internal errors leave their text in the log, under the hash that the client is shown.
fn status_of(error: &Error, operation: &str) -> Status {
    if let Error::Internal(text) = error {
        tracing::error!(operation, hash = api::message_hash(text), error = %text, "internal error");
    }
    Status::from(error)
}
