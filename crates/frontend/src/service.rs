//! [`Service`]: one table from paths to handlers, reached over HTTP/2 or in process.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use api::{Error, METHODS, Method as Rpc};
use base::{Clock, Entropy, Listener};
use bytes::Bytes;
use cluster::SpaceLevel;
use http::HeaderMap;
use tokio::time::{Instant, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;
use tonic::Status;
use traces::{Choice, Span};

use crate::about::About;
use crate::call::{Call, Handler, State, failed};
use crate::client::{self, Client};
use crate::counted::{self, Series};
use crate::large_errors::Ration;
use crate::limiter::Limiter;
use crate::ops::Ops;
use crate::parting::Parting;
use crate::stream::Weight;
use crate::{Backend, Config, ServeError, handlers, header, server};

/// What is kept of the time that a call has, so that the reason for a failure arrives while the caller still
/// listens. The part, and the most of it.
const ANSWER_PART: u32 = 40;
const ANSWER_MAX: Duration = Duration::from_millis(50);

/// Of a decoded request: that of more commands than a history may have events.
const FOOTPRINT_BYTES_MAX: usize = 128 << 20;
/// A shorter request is not measured. It takes no more than a few megabytes, and most are that short.
const MEASURED_BYTES_MIN: usize = 1 << 10;

/// The frontend of a node. Cheap to clone.
#[derive(Clone)]
pub struct Service {
    inner: Arc<Inner>,
}

/// An RPC, by its place in [`METHODS`].
#[derive(Clone, Copy)]
pub(crate) struct Route(usize);

/// What is known of an RPC before anybody calls it.
struct Endpoint {
    handler: Option<Handler>,
    weight: Weight,
    /// It is not built, and was asked for already.
    missed: AtomicBool,
    /// From its first call on.
    series: OnceLock<Series>,
}

struct Inner {
    state: Arc<State>,
    paths: foldhash::HashMap<&'static str, Route>,
    endpoints: Vec<Endpoint>,
    ops: Ops,
    errors: Ration,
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
        let errors = Ration::new(config.in_flight_bytes_max / 4);
        let state = State { config, backend, clock, entropy, parting, limiter };
        Self {
            inner: Arc::new(Inner {
                state: Arc::new(state),
                paths: METHODS.iter().enumerate().map(|(index, method)| (method.path, Route(index))).collect(),
                endpoints: METHODS.iter().map(Endpoint::of).collect(),
                ops: Ops::new(),
                errors,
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

    /// Ready when those who are connected now are to go.
    pub(crate) fn parting(&self) -> impl Future<Output = ()> {
        self.inner.state.parting.asked()
    }

    pub(crate) fn config(&self) -> &Config {
        &self.inner.state.config
    }

    pub(crate) fn errors(&self) -> &Ration {
        &self.inner.errors
    }

    pub(crate) fn ops(&self) -> &Ops {
        &self.inner.ops
    }

    pub(crate) fn route(&self, path: &str) -> Option<Route> {
        self.inner.paths.get(path).copied()
    }

    pub(crate) fn weight(&self, Route(method): Route) -> Weight {
        self.inner.endpoints[method].weight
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
        let route = self.route(path).ok_or_else(|| unknown(path))?;
        route.footprint(&body)?;
        self.call_at(route, headers, body, timeout).await.map_err(|status| self.errors().pass(status, usize::MAX))
    }

    /// The future does without the metadata. Its error has yet to pass the ration.
    pub(crate) fn call_at<'a>(
        &'a self,
        Route(method): Route,
        headers: &HeaderMap,
        body: Bytes,
        timeout: Option<Duration>,
    ) -> impl Future<Output = Result<Bytes, Status>> + Send + use<'a> {
        let (endpoint, operation) = (&self.inner.endpoints[method], METHODS[method].name);
        let counted = endpoint.series.get_or_init(|| Series::of(operation)).begin();
        let mut span = trace(&METHODS[method], headers);
        let (about, config) = (About::traced_by(&span), self.config());
        let allowed = timeout.unwrap_or_else(|| patience(operation, config)).min(config.call_timeout_max);
        let started = Instant::now();
        let end = started + allowed;
        let deadline = end - (allowed / ANSWER_PART).min(ANSWER_MAX);
        let call = Call {
            state: Arc::clone(&self.inner.state),
            name: operation,
            about: Arc::clone(&about),
            tuned: OnceLock::new(),
            deadline,
            timeout,
            client: Client::of(headers),
        };
        let answer = match endpoint.handler {
            Some(handler) => handler(call, body),
            None => failed(endpoint.miss(operation, headers)),
        };
        async move {
            let result = timeout_at(end, prefetch::on_wake(answer)).await.unwrap_or(Err(Error::DeadlineExceeded));
            if matches!(result, Err(Error::DeadlineExceeded | Error::TimedOut(_))) && Instant::now() >= deadline {
                // That the time is over is for the caller's own clock to say, as with the official server.
                sleep_until(end).await;
            }
            let took = started.elapsed();
            counted.end(about.namespace().unwrap_or(metrics::UNKNOWN), took, result.as_ref().err());
            let backend = &*self.inner.state.backend;
            about.note(&mut span, backend, result.as_ref().err());
            if took >= config.slow_call && !waits(operation) {
                about.complain(operation, u64::try_from(took.as_millis()).unwrap_or(u64::MAX), backend);
            }
            result.map_err(|error| status_of(&error, operation))
        }
    }
}

impl Route {
    /// The bytes that a request takes when it is decoded, unless they are too many.
    pub(crate) fn footprint(self, request: &[u8]) -> Result<usize, Error> {
        let bytes = if request.len() < MEASURED_BYTES_MIN { request.len() } else { api::footprint(self.0, request) };
        if bytes <= FOOTPRINT_BYTES_MAX {
            return Ok(bytes);
        }
        Err(Error::InvalidArgument(format!(
            "request has too many commands, payloads or other parts: decoded it would take {bytes} bytes, and the limit is {FOOTPRINT_BYTES_MAX}"
        )))
    }

    /// For want of room, before the call has begun.
    pub(crate) fn refuse(self, error: &Error) -> Status {
        counted::exhausted(METHODS[self.0].name, metrics::UNKNOWN, error);
        Status::from(error)
    }
}

impl Endpoint {
    fn of(method: &Rpc) -> Self {
        /// They go through an index. All others are alike, so that those sent one after the other begin in that order.
        const HEAVY: [&str; 3] = ["List", "Count", "Scan"];
        let is_heavy = HEAVY.iter().any(|prefix| method.name.starts_with(prefix));
        Self {
            handler: handlers::find(method.name),
            weight: if is_heavy { Weight::Heavy } else { Weight::Light },
            missed: AtomicBool::new(false),
            series: OnceLock::new(),
        }
    }

    /// It is not built. The log hears of that once.
    fn miss(&self, rpc: &str, headers: &HeaderMap) -> Error {
        if !self.missed.swap(true, Ordering::Relaxed) {
            let client = client::name(headers);
            tracing::warn!(rpc, client, "a client asks for what is not built yet: see docs/compatibility.md");
        }
        Error::Unimplemented(format!("{rpc} is not implemented by this server."))
    }
}

/// The words of gRPC-Go, by which clients recognise an older server.
pub(crate) fn unknown(path: &str) -> Status {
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
    let traceparent = || headers.get(&header::TRACEPARENT).and_then(|value| value.to_str().ok()).map(str::to_owned);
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
