//! The same load as `perpetuo bench --scenario activities`, for Restate: workflows with some steps, so many in flight,
//! and what each costs the server's processes. Worker and load are one small program here, too.
//!
//!     restate-load INGRESS,... ADMIN SERVER_PID,... IN_FLIGHT STEPS SECONDS [RATE]

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use hyper::server::conn::http2;
use hyper::{Method, Request, StatusCode};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioIo};
use restate_sdk::hyper::HyperEndpoint;
use restate_sdk::prelude::*;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

type Http = Client<HttpConnector, Full<Bytes>>;

const WARM_UP: Duration = Duration::from_secs(2);
/// Of the kernel's clock for processes.
const TICK_MILLIS: f64 = 10.0;
/// Workflows that are run first: enough to come upon every partition, which may still be starting.
const FIRST: u64 = 200;

struct Wf {
    steps: u64,
}

#[restate_sdk::workflow]
impl Wf {
    #[handler]
    async fn run(&self, ctx: WorkflowContext<'_>, number: u64) -> Result<u64, HandlerError> {
        let mut sum = 0;
        for nth in 0..self.steps {
            sum += ctx.run(async move || Ok::<_, HandlerError>(step(number + nth))).await?;
        }
        Ok(sum)
    }
}

fn step(input: u64) -> u64 {
    input * 3 + 1
}

/// Not the SDK's own server, which takes 200 streams on a connection and holds small writes back.
async fn work(listener: TcpListener, steps: u64) {
    let endpoint = HyperEndpoint::new(Endpoint::builder().bind(Wf { steps }).build());
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder.max_concurrent_streams(10_000);
    while let Ok((stream, _)) = listener.accept().await {
        stream.set_nodelay(true).expect("it is connected");
        let connection = builder.serve_connection(TokioIo::new(stream), endpoint.clone());
        tokio::spawn(async { connection.await.inspect_err(|error| eprintln!("a connection broke: {error:?}")) });
    }
}

struct Load {
    http: Http,
    ingresses: Vec<String>,
    steps: u64,
    rate: Option<f64>,
    issued: AtomicU64,
    done: AtomicU64,
}

impl Load {
    async fn ask(&self, method: Method, uri: String, body: String) -> Result<Bytes, (StatusCode, Bytes)> {
        let request = Request::builder().method(method).uri(uri).header("content-type", "application/json");
        let answer = self.http.request(request.body(Full::from(body)).expect("a URL")).await.expect("an answer");
        let status = answer.status();
        let body = answer.into_body().collect().await.expect("a whole answer").to_bytes();
        if status.is_success() { Ok(body) } else { Err((status, body)) }
    }

    async fn run(&self, ingress: &str, id: &str, input: u64) -> Result<Bytes, (StatusCode, Bytes)> {
        match self.ask(Method::POST, format!("{ingress}/Wf/{id}/run"), input.to_string()).await {
            // A cluster now and then says of a new workflow that it was invoked already.
            Err((StatusCode::CONFLICT, _)) => {
                self.ask(Method::GET, format!("{ingress}/restate/workflow/Wf/{id}/attach"), String::new()).await
            }
            answer => answer,
        }
    }

    async fn workflow(self: Arc<Self>, number: u64) {
        let ingress = &self.ingresses[number as usize % self.ingresses.len()];
        let id = format!("{}-{number}", std::process::id());
        let answer = self.run(ingress, &id, number).await.expect("a workflow is done");
        assert_eq!(answer, (number..number + self.steps).map(step).sum::<u64>().to_string());
        self.done.fetch_add(1, Ordering::Relaxed);
    }

    /// One workflow after the other. At a rate, latency counts from when each was to begin.
    async fn lane(self: Arc<Self>, begun: Instant, end: Instant) -> Vec<Duration> {
        let mut latencies = Vec::new();
        loop {
            let number = self.issued.fetch_add(1, Ordering::Relaxed);
            let due = self.rate.map(|rate| begun + Duration::from_secs_f64(number as f64 / rate));
            let asked = due.unwrap_or_else(Instant::now);
            if asked >= end {
                return latencies;
            }
            if let Some(due) = due {
                sleep_until(due).await;
            }
            Arc::clone(&self).workflow(FIRST + number).await;
            if asked >= begun + WARM_UP {
                latencies.push(asked.elapsed());
            }
        }
    }
}

/// User and system time of a process, in milliseconds.
fn cpu(pid: &str) -> f64 {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).expect("the server runs");
    let (_, fields) = stat.rsplit_once(')').expect("the name of the process");
    let ticks = fields.split_ascii_whitespace().skip(11).take(2);
    ticks.map(|ticks| ticks.parse::<f64>().expect("a number")).sum::<f64>() * TICK_MILLIS
}

#[tokio::main]
async fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [ingresses, admin, pids, in_flight, steps, seconds, rate @ ..] = &arguments[..] else {
        panic!("restate-load INGRESS,... ADMIN SERVER_PID,... IN_FLIGHT STEPS SECONDS [RATE]");
    };
    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    let load = Arc::new(Load {
        http: Client::builder(TokioExecutor::new()).build(connector),
        ingresses: ingresses.split(',').map(str::to_owned).collect(),
        steps: steps.parse().expect("STEPS"),
        rate: rate.first().map(|rate| rate.parse().expect("RATE")),
        issued: AtomicU64::new(0),
        done: AtomicU64::new(0),
    });
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let deployment = serde_json::json!({ "uri": format!("http://{}", listener.local_addr().expect("it is bound")) });
    tokio::spawn(work(listener, load.steps));
    load.ask(Method::POST, format!("{admin}/deployments"), deployment.to_string()).await.expect("a deployment");
    for (nth, ingress) in load.ingresses.iter().enumerate() {
        // Other nodes hear of the worker a little later.
        while load.run(ingress, &format!("hello-{nth}"), 0).await.is_err() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
    (0..FIRST).map(|number| Arc::clone(&load).workflow(number)).collect::<JoinSet<_>>().join_all().await;

    let begun = Instant::now();
    let end = begun + WARM_UP + Duration::from_secs_f64(seconds.parse().expect("SECONDS"));
    let lanes = 0..in_flight.parse::<u64>().expect("IN_FLIGHT");
    let lanes: JoinSet<_> = lanes.map(|_| Arc::clone(&load).lane(begun, end)).collect();
    let done = || load.done.load(Ordering::Relaxed) as f64;
    let look = || (done(), pids.split(',').map(cpu).sum::<f64>(), Instant::now(), cpu("self"));
    sleep_until(begun + WARM_UP).await;
    let before = look();
    sleep_until(end).await;
    let after = look();
    let mut latencies = lanes.join_all().await.concat();
    latencies.sort();
    let at = |share: f64| latencies[(latencies.len() as f64 * share) as usize].as_secs_f64() * 1e3;
    let report = serde_json::json!({
        "per_second": (after.0 - before.0) / (after.2 - before.2).as_secs_f64(),
        "server_cpu_ms_each": (after.1 - before.1) / (after.0 - before.0),
        "bench_cpu_ms_each": (after.3 - before.3) / (after.0 - before.0),
        "latency_ms": { "p50": at(0.5), "p99": at(0.99) },
    });
    println!("{report}");
}
