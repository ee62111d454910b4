//! Whole clusters from one seed: the real nodes on a simulated network, clock and disk,
//! under crashes, power cuts and partitions; a client that records what it was promised;
//! and the invariants that must hold of it afterwards.
//!
//! One process runs one seed: some libraries keep random state per thread, and a second
//! run in the same process would not be the same run.

mod agree;
mod archives;
mod case;
mod circles;
mod client;
mod clock;
mod expiry;
mod invariants;
mod machine;
mod meta;
mod moves;
mod nemesis;
mod net;
mod node;
mod program;
mod record;
mod recording;
mod run;
mod seeds;
mod shortage;
mod shrink;
mod state;
mod upgrade;
mod users;
mod watchdog;
mod worker;
mod workflow;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context as _;
use base::Planted;
use case::Case;
use clap::Parser;
use tracing_subscriber::prelude::*;

/// The server's own.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

#[derive(Parser, Clone, Debug)]
#[command(name = "sim", about = "Simulates small clusters under faults, each from one seed")]
struct Args {
    /// Run this seed in this process and print its trace.
    #[arg(long)]
    seed: Option<u64>,
    /// The same for a run that was written down.
    #[arg(long)]
    case: Option<PathBuf>,
    /// Run so many seeds, each in a process of its own. What was interrupted goes on where it was.
    #[arg(long)]
    seeds: Option<u64>,
    /// With `--seeds`: begin after this one.
    #[arg(long, requires = "seeds", default_value_t = 0)]
    base: u64,
    /// Run seeds that nobody has seen, for so many seconds.
    #[arg(long)]
    fresh: Option<u64>,
    /// The simulator's own tests: a seed twice gives the same bytes, and planted defects are found.
    #[arg(long)]
    meta: bool,
    /// With `--meta`: look for the planted defects that take long to find, too.
    #[arg(long, requires = "meta")]
    all: bool,
    /// Make a seed that fails as small as possible, and print what is left as a test.
    #[arg(long)]
    shrink: Option<u64>,
    /// Judge what was recorded of a real cluster (`jepsen/README.md`), and print the verdict as JSON.
    #[arg(long, value_name = "FILE")]
    check: Option<PathBuf>,
    /// Of `--check`: by how many milliseconds the clocks of the nodes may have been apart.
    #[arg(long, value_name = "MS", default_value_t = 0)]
    skew_millis: u64,
    /// Break the cluster on purpose.
    #[arg(long, value_parser = meta::planted)]
    planted: Option<Planted>,
    /// Print nothing but the verdict.
    #[arg(long)]
    quiet: bool,
    /// Show the nodes' own log lines of this level.
    #[arg(long)]
    log: Option<String>,
}

fn main() -> ExitCode {
    let args = Args::parse();
    let log = args.log.as_ref().map(|filter| {
        tracing_subscriber::fmt::layer()
            .with_timer(clock::Simulated)
            .with_ansi(false)
            .with_writer(std::io::stderr)
            .with_filter(tracing_subscriber::EnvFilter::new(filter))
    });
    // Side by side, as layers that each have a filter: then no other line is even made.
    let layers: Vec<_> = log.map(|log| log.boxed()).into_iter().chain([circles::layer().boxed()]).collect();
    tracing_subscriber::registry().with(layers).init();
    match args {
        Args { seed: Some(seed), .. } => alone(&Case::of(seed), &args),
        Args { case: Some(ref path), .. } => match read(path) {
            Ok(case) => alone(&case, &args),
            Err(error) => failed(&error),
        },
        Args { check: Some(ref file), skew_millis, .. } => {
            recording::judge(file, std::time::Duration::from_millis(skew_millis))
        }
        Args { seeds: Some(count), base, .. } => seeds::many(base, count, args.planted),
        Args { fresh: Some(seconds), .. } => seeds::fresh(std::time::Duration::from_secs(seconds)),
        Args { shrink: Some(seed), .. } => shrink::shrink(seed, args.planted).unwrap_or_else(|error| failed(&error)),
        Args { meta: true, all, .. } => meta::meta(all),
        _ => failed(&anyhow::anyhow!("give --seed, --case, --seeds, --fresh, --shrink, --check or --meta")),
    }
}

/// The only run of this process.
fn alone(case: &Case, args: &Args) -> ExitCode {
    if let Some(planted) = args.planted {
        planted.plant();
    }
    // Lines of the log may wait for their reader.
    run::one(case, args.quiet, args.log.is_none().then(watchdog::watch))
}

fn read(path: &std::path::Path) -> anyhow::Result<Case> {
    let text = std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
    text.parse().with_context(|| format!("{} is no case", path.display()))
}

fn failed(error: &anyhow::Error) -> ExitCode {
    record::say(&format!("{error:#}"));
    ExitCode::FAILURE
}
