//! `perpetuo bench`: a load generator with its own worker. It speaks only the public gRPC
//! API, so the same load runs against this server and against the official one; it uses no
//! SDK, so it costs little beside what it measures; and it checks what it did.
//!
//! ```text
//!  load ──Start, Signal, history long poll──▶ server ◀──polls, responds── worker
//!    └──▶ meter: latencies of operations issued after the warm-up, completions in the window
//! ```

mod calls;
mod connection;
mod growth;
mod lists;
mod load;
mod meter;
mod options;
mod process;
mod remote;
mod report;
mod scenario;
mod signals;
mod soak;
mod verify;
mod worker;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use base::{Entropy as _, SystemEntropy};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::output;
use load::{Load, Starts};
use meter::{Meter, Stop};
pub(crate) use options::Options;
use process::Usage;
use remote::Remote;
use report::Report;
use scenario::{Call, Plan, Scenario};
use signals::Targets;
use worker::Worker;

/// What to run, where, and for how long.
#[derive(clap::Args, Clone, Debug)]
struct Args {
    /// What one operation is.
    #[arg(long, value_enum, default_value_t = Scenario::Activities)]
    scenario: Scenario,
    /// HOST:PORT of the server; several take turns.
    #[arg(long, value_delimiter = ',', default_value = "127.0.0.1:7233")]
    address: Vec<String>,
    /// File with the CA of the server's certificate. Without it: no TLS.
    #[arg(long, value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// File with a certificate for this client.
    #[arg(long, value_name = "FILE", requires_all = ["tls_key", "tls_ca"])]
    tls_cert: Option<PathBuf>,
    /// File with its private key.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// Namespace to work in; it must exist.
    #[arg(long, short, default_value = "default")]
    namespace: String,
    /// Namespaces that take turns, each with a worker of its own. Several are named `NAMESPACE-0` and so on.
    #[arg(long, default_value_t = 1, conflicts_with = "queues", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    namespaces: u32,
    /// What the ids of workflows and the name of their queue begin with [default: one that is new].
    #[arg(long, required_if_eq_any = [("scenario", "drain"), ("scenario", "histories")])]
    name: Option<String>,
    /// Operations in flight (`one-at-a-time`: always 1).
    #[arg(long, short, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    concurrency: u32,
    /// Begin this many operations per second, whether earlier ones have ended or not, with up
    /// to `--concurrency` in flight. Latency counts from when an operation was to begin.
    #[arg(long, value_parser = rate)]
    rate: Option<f64>,
    /// Activities per workflow, one after the other.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(0..=10_000))]
    activities: u32,
    /// How long the timer of a workflow runs.
    #[arg(long, default_value = "1s", value_parser = duration)]
    timer: Duration,
    /// Signals sent to one workflow before the next gets its turn.
    #[arg(long, default_value_t = 5_000, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    signals_per_workflow: u64,
    /// Workflows that take turns to be signalled.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    signalled_at_once: u64,
    /// How many workflows `visibility` makes before it looks for some of them, or `histories` chooses from.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..))]
    workflows: u64,
    /// `histories` reads from the end, as the Web UI does.
    #[arg(long)]
    newest_first: bool,
    /// Bytes that each workflow is started or signalled with, beside its number.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=1_000_000))]
    input_bytes: u32,
    /// Load before anything is measured.
    #[arg(long, default_value = "2s", value_parser = duration)]
    warmup: Duration,
    /// How long to measure.
    #[arg(long, default_value = "10s", value_parser = duration, conflicts_with = "count")]
    duration: Duration,
    /// Measure this many operations instead.
    #[arg(long)]
    count: Option<u64>,
    /// Polls of each kind that a worker keeps open [default: as many as operations in flight, 4 to 64, shared among the workers].
    /// Each answers its task before it polls again, so that further tasks wait in their queue.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pollers: Option<u32>,
    /// Connections to each address.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    connections: u32,
    /// Threads for load and worker [default: one for each two cores, which leaves the others to a server beside them].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=1024))]
    threads: Option<u16>,
    /// Compress requests and take compressed answers, as recent SDKs do unless told otherwise.
    #[arg(long)]
    gzip: bool,
    /// Without sticky queues: each workflow task carries the whole history.
    #[arg(long)]
    no_sticky: bool,
    /// How often a call is repeated that failed for the moment, each time at the next address
    /// [default: until `--timeout`]. An operation has failed when one of its calls has.
    #[arg(long)]
    retries: Option<u32>,
    /// An operation that takes longer has failed.
    #[arg(long, default_value = "60s", value_parser = duration)]
    timeout: Duration,
    /// How many workflows' whole histories are checked afterwards, besides every result.
    #[arg(long, default_value_t = 500)]
    verify_max: u64,
    /// Leave workflows of `start` open instead of terminating them.
    #[arg(long)]
    leave_open: bool,
    /// Workflows of `start` sleep for so long before they get their first task.
    #[arg(long, value_parser = duration)]
    start_delay: Option<Duration>,
    /// Task queues that take turns, each with a worker of its own if the scenario has any.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    queues: u32,
    /// Processes of the server whose CPU time and memory are measured.
    #[arg(long, value_delimiter = ',')]
    server_pid: Vec<u32>,
    /// Its data directory, on this machine: `soak` tells what it takes, and what is written to its device.
    #[arg(long, value_name = "DIR")]
    server_data: Option<PathBuf>,
    /// Where `soak` draws how it went.
    #[arg(long, value_name = "FILE.svg")]
    chart: Option<PathBuf>,
    /// Print one JSON object.
    #[arg(long)]
    json: bool,
}

/// Runs the load and prints what came of it; fails when the server did not do its job. Ctrl-C
/// ends the load early, a second one everything.
pub(crate) async fn run(Options(args): Options) -> anyhow::Result<()> {
    // A wrong process id must show before any load is put on anything.
    Usage::of(&args.server_pid)?;
    soak::check(&args)?;
    let prefix = args.name.clone().unwrap_or_else(|| format!("bench-{}", &SystemEntropy.uuid()[..8]));
    let plan = args.plan();
    let remote = Arc::new(Remote::new(&args, &prefix)?);
    remote.reach(args.timeout).await.context("the server does not answer")?;
    match args.scenario {
        Scenario::Visibility => return Box::pin(lists::run(&args, remote)).await,
        Scenario::LongHistory => return Box::pin(growth::run(&args, remote)).await,
        _ => {}
    }
    let stop = args.count.map_or(Stop::After(args.duration), Stop::Count);
    let meter = Arc::new(Meter::new(args.warmup, stop, args.rate));
    tokio::select! {
        result = measure(&args, plan, remote, Arc::clone(&meter)) => result,
        () = interrupted_twice(&meter) => bail!("interrupted"),
    }
}

async fn interrupted_twice(meter: &Meter) {
    if tokio::signal::ctrl_c().await.is_err() {
        return std::future::pending().await;
    }
    meter.end();
    let _ = tokio::signal::ctrl_c().await;
}

async fn measure(args: &Args, plan: Plan, remote: Arc<Remote>, meter: Arc<Meter>) -> anyhow::Result<()> {
    let worker = |number: u32| Worker::new(Arc::clone(&remote), Arc::clone(&meter), plan, number, !args.no_sticky);
    let workers: Vec<Arc<Worker>> = (0..args.workers()).map(worker).map(Arc::new).collect();
    let mut polls = JoinSet::new();
    workers.iter().for_each(|worker| worker.spawn(&mut polls, args.pollers()));
    let starts = Starts { ballast: scenario::ballast(args.input_bytes as usize), delay: args.start_delay };
    let targets = Targets::new(args.signals_per_workflow, args.signalled_at_once);
    let load = Load::new(Arc::clone(&remote), Arc::clone(&meter), plan, args.timeout, targets, starts);
    let load = Arc::new(load);
    let over = CancellationToken::new();
    let driving = async {
        Arc::clone(&load).drive(args.in_flight()).await;
        over.cancel();
    };
    let watching = watch(&args.server_pid, &meter, &over);
    let ((), usage, soaked) = tokio::join!(driving, watching, soak::watch(args, &meter, &over));
    soaked?;
    let (before, after) = usage?;

    let mut verdict = load.finish().await;
    verdict.merge(verify::histories(&remote, plan, load.issued(), &load.failed(), args.verify_max).await);
    verdict.early_timers(meter.early_timers());
    verdict.completions(workers.iter().map(|worker| worker.accepted()).sum(), load.workflows());
    polls.shutdown().await;
    if plan == Plan::Nothing && !args.leave_open {
        load.terminate_all(args.in_flight()).await;
    }
    let report = Report::new(args, &meter, &remote, &verdict, &before, &after);
    output::line(&if args.json { report.json() } else { report.text() });
    if !verdict.problems.is_empty() {
        bail!("verification failed: {}", verdict.problems[0]);
    }
    Ok(())
}

impl Args {
    fn plan(&self) -> Plan {
        match self.scenario {
            Scenario::Activities | Scenario::OneAtATime | Scenario::Soak => Plan::Activities { count: self.activities },
            Scenario::Timers => Plan::Timer { duration: self.timer },
            Scenario::Signals => Plan::Signals,
            Scenario::Calls => Plan::Calls(Call::Greet),
            Scenario::Drain => Plan::Calls(Call::Drain),
            Scenario::Histories => {
                Plan::Calls(Call::History { workflows: self.workflows, newest_first: self.newest_first })
            }
            Scenario::Start | Scenario::Visibility | Scenario::LongHistory => Plan::Nothing,
        }
    }

    fn in_flight(&self) -> u32 {
        if self.scenario == Scenario::OneAtATime { 1 } else { self.concurrency }
    }

    /// One for each queue in each namespace.
    fn workers(&self) -> u32 {
        if self.plan().has_worker() { self.namespaces * self.queues } else { 0 }
    }

    /// Of each worker.
    fn pollers(&self) -> u32 {
        self.pollers.unwrap_or(self.in_flight().clamp(4, 64).div_ceil(self.workers().max(1)))
    }
}

/// What the processes had used when the window began and ended. Marks the window.
async fn watch(pids: &[u32], meter: &Meter, over: &CancellationToken) -> anyhow::Result<(Usage, Usage)> {
    tokio::select! {
        () = meter.until_warm() => {}
        () = over.cancelled() => {}
    }
    let before = Usage::of(pids)?;
    meter.open_window();
    tokio::select! {
        () = meter.ended() => {}
        () = over.cancelled() => {}
    }
    meter.close_window();
    Ok((before, Usage::of(pids)?))
}

fn rate(text: &str) -> Result<f64, String> {
    let rate = text.parse().ok().filter(|rate| (0.01..=1_000_000.0).contains(rate));
    rate.ok_or_else(|| format!("{text:?} is not a number of operations per second"))
}

/// `500ms`, `10s`, `2m`.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let number: f64 = digits.parse().map_err(|_| format!("{text:?} is not a duration like 500ms, 10s or 2m"))?;
    let unit = match &text[digits.len()..] {
        "ms" => 0.001,
        "s" => 1.0,
        "m" => 60.0,
        "h" => 3600.0,
        _ => return Err(format!("{text:?} has no unit: ms, s, m or h")),
    };
    Duration::try_from_secs_f64(number * unit).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_units() {
        assert_eq!(duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(duration("1.5s"), Ok(Duration::from_millis(1500)));
        assert_eq!(duration("2m"), Ok(Duration::from_secs(120)));
        for bad in ["", "5", "s", "-1s", "5 parsecs"] {
            assert!(duration(bad).is_err(), "{bad:?}");
        }
    }
}
