//! What a node tells those who watch it, over plain HTTP: `/metrics` for Prometheus,
//! `/livez` and `/readyz` for whoever restarts it or sends it clients. Answers from the
//! first moment on, while the data is still being read.
//!
//! No secrets and no payloads; names of namespaces and task queues.

mod gather;
mod health;
mod process;

use std::convert::Infallible;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base::{Accepted, Io, Listener};
use bytes::Bytes;
use history::HotWorkflow;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::admin::proto::{BusyWorkflow, GetFiguresRequest, GetFiguresResponse};
use crate::assembly::Parts;
use crate::lifecycle::{Lifecycle, Phase};
use crate::{telemetry, tls};
use health::{Check, Progress};

const PAGES: &str = "/metrics  what this node counts and measures, for Prometheus\n\
    /livez    200 while the process can go on; anything else: restart it\n\
    /readyz   200 while clients are served here; with ?verbose every check\n";

/// The version of Prometheus's text format that `metrics` writes.
const METRICS_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";
/// How long accepting rests after an error, which is most often a lack of file handles.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// A connection on which no request begins for this long is closed.
const HEADER_TIMEOUT: Duration = Duration::from_secs(60);
/// How often it is looked whether sleeping tasks are woken in time, the log goes on, and a leader is known.
const PULSE_INTERVAL: Duration = Duration::from_millis(250);

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Observer {
    inner: Arc<Inner>,
}

struct Inner {
    /// The TLS of ports, by their names.
    certificates: Vec<(&'static str, tls::Port)>,
    /// Set once the node runs.
    parts: OnceLock<Parts>,
    /// Set once it is to serve.
    life: OnceLock<Lifecycle>,
    progress: Progress,
}

impl Observer {
    pub(crate) fn new(certificates: Vec<(&'static str, tls::Port)>) -> Self {
        let commit = env!("PERPETUO_COMMIT").split(' ').next().unwrap_or(metrics::UNKNOWN);
        metrics::BUILD_INFO.set([env!("CARGO_PKG_VERSION"), commit], 1.0);
        metrics::RESTARTS.follow(["perpetuo"], 1);
        Self {
            inner: Arc::new(Inner {
                certificates,
                parts: OnceLock::new(),
                life: OnceLock::new(),
                progress: Progress::default(),
            }),
        }
    }

    /// From now on there is a node to look at.
    pub(crate) fn follow(&self, parts: Parts) {
        // There is one node in a process.
        let _ = self.inner.parts.set(parts);
    }

    /// From now on it may serve.
    pub(crate) fn begin(&self, life: Lifecycle) {
        let _ = self.inner.life.set(life);
    }

    /// Feels the pulse of the process, for ever.
    pub(crate) async fn watch(self) {
        loop {
            let wanted = Instant::now() + PULSE_INTERVAL;
            tokio::time::sleep_until(wanted).await;
            metrics::RUNTIME_DELAY.record([], wanted.elapsed());
            telemetry::tell_repeats();
            if let Some(parts) = self.inner.parts.get() {
                self.inner.progress.look_at(parts);
            }
        }
    }

    /// For ever.
    pub(crate) async fn serve(self, mut listener: Box<dyn Listener>) {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                accepted = listener.accept() => match accepted {
                    Ok(Accepted { io, .. }) => drop(connections.spawn(self.clone().converse(io))),
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept a connection at the metrics port");
                        tokio::time::sleep(ACCEPT_PAUSE).await;
                    }
                },
                Some(_) = connections.join_next() => {}
            }
        }
    }

    async fn converse(self, io: Box<dyn Io>) {
        let handler = service_fn(move |request: Request<Incoming>| {
            let observer = self.clone();
            async move { Ok::<_, Infallible>(observer.answer(&request).await) }
        });
        let mut builder = http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT);
        if let Err(error) = builder.serve_connection(TokioIo::new(io), handler).await {
            tracing::debug!(%error, "a connection at the metrics port broke");
        }
    }

    async fn answer<B>(&self, request: &Request<B>) -> Response<Full<Bytes>> {
        if !matches!(*request.method(), Method::GET | Method::HEAD) {
            return page(StatusCode::METHOD_NOT_ALLOWED, "only GET\n".to_owned());
        }
        let verbose = request.uri().query().is_some_and(|query| query.split('&').any(|part| part == "verbose"));
        match request.uri().path() {
            "/metrics" => {
                self.gather().await;
                let mut response = page(StatusCode::OK, metrics::render());
                response.headers_mut().insert(header::CONTENT_TYPE, header::HeaderValue::from_static(METRICS_TYPE));
                response
            }
            "/livez" => health::page(&self.live(), verbose),
            "/readyz" => health::page(&self.ready(), verbose),
            "/" => page(StatusCode::OK, PAGES.to_owned()),
            _ => page(StatusCode::NOT_FOUND, PAGES.to_owned()),
        }
    }

    /// What somebody wants to know who may not reach the port.
    pub(crate) async fn figures(&self, request: &GetFiguresRequest) -> GetFiguresResponse {
        self.gather().await;
        let metrics = metrics::render_those(|name| request.metrics.iter().any(|wanted| wanted == name));
        let Some(parts) = self.inner.parts.get() else { return GetFiguresResponse { metrics, workflows: Vec::new() } };
        let namespaces = parts.node.namespaces();
        let busy = |hot: HotWorkflow| {
            // It may be deleted by now.
            let namespace = namespaces.by_id(&hot.namespace_id).map_or(hot.namespace_id, |known| known.name.clone());
            BusyWorkflow { namespace, workflow_id: hot.workflow_id, steps_per_second: hot.steps_per_second }
        };
        let hottest = history::hottest(request.workflows as usize);
        GetFiguresResponse { metrics, workflows: hottest.into_iter().map(busy).collect() }
    }

    /// Brings up to date what is only measured when somebody looks.
    async fn gather(&self) {
        let observer = self.clone();
        // Looks at directories, which may take a while.
        let gathered = tokio::task::spawn_blocking(move || {
            gather::certificates(&observer.inner.certificates);
            process::gather();
            if let Some(parts) = observer.inner.parts.get() {
                gather::node(parts);
            }
        });
        if let Err(error) = gathered.await {
            tracing::error!(%error, "not all metrics are up to date");
        }
        gather::runtime(&tokio::runtime::Handle::current().metrics());
        metrics::READY.set([], if health::is_good(&self.ready()) { 1.0 } else { 0.0 });
    }

    fn live(&self) -> Vec<Check> {
        health::live(&self.inner.progress)
    }

    fn ready(&self) -> Vec<Check> {
        let phase = self.inner.life.get().map_or(Phase::Starting, Lifecycle::phase);
        match self.inner.parts.get() {
            Some(parts) => health::ready(parts, phase, &self.inner.progress),
            None => health::starting(),
        }
    }
}

fn page(status: StatusCode, text: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(text.into()));
    *response.status_mut() = status;
    let plain = header::HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers_mut().insert(header::CONTENT_TYPE, plain);
    response
}
