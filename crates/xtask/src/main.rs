//! The one door to every check and helper of the project: `cargo xtask <what>`.
//!
//! `verify` is the gate and never writes to the tree; `fix` writes. A missing tool is
//! installed or reported, never skipped in silence.

mod background;
mod bench;
mod bolt;
mod chaos;
mod differential;
mod dist;
mod e2e;
mod formats;
mod fuzz;
mod links;
mod mixed;
mod pgo;
mod shell;
mod tidy;
mod verify;
mod version;

use clap::{Parser, Subcommand};

#[derive(Parser)]
#[command(name = "cargo xtask", about = "Checks, tests and helpers of Perpetuo")]
struct Args {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// The gate: format, lints, tidy, tests, docs, simulation and end-to-end. Never writes.
    Verify,
    /// Formats the code and rewrites generated docs and expectations.
    Fix,
    /// Asserts the import table, the file-length ratchet, the purity of the core and the links between pages.
    Tidy,
    /// Real SDKs against real processes. Without names: all of them.
    E2e {
        /// readme, python, cluster, archive, power, counted, typescript, go, java; what is shipped is run by `ops`, the
        /// official programs by `ui` and `cli`, none of which is among all of them
        suites: Vec<String>,
        /// Tests this binary instead of building one.
        #[arg(long, value_name = "FILE")]
        binary: Option<std::path::PathBuf>,
        /// Only the scenarios of these suites, and only against this.
        #[arg(long)]
        mode: Option<e2e::Mode>,
    },
    /// Simulated clusters: one seed, or many.
    Sim {
        /// Run this one seed and print its trace.
        seed: Option<u64>,
        /// Run N seeds, the first ones. Goes on where it was interrupted.
        #[arg(long, value_name = "N")]
        seeds: Option<u64>,
        /// Run those after this one instead.
        #[arg(long, value_name = "SEED", requires = "seeds")]
        base: Option<u64>,
        /// Further arguments for the simulator, e.g. `-- --planted skip-fsync`.
        #[arg(last = true)]
        rest: Vec<String>,
    },
    /// Hurts real processes in every way while an official SDK uses them, and judges what they promised: `jepsen/README.md`.
    #[command(disable_help_flag = true)]
    Chaos {
        /// What `jepsen/run.py` takes: `--help` tells.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        rest: Vec<std::ffi::OsString>,
    },
    /// Looks for bytes from outside that break the server: requests, tokens, connections, files, texts.
    Fuzz {
        /// Only this target, one of those in `crates/fuzz/src/lib.rs`; otherwise all in turn.
        target: Option<String>,
        /// For how long, all in all.
        #[arg(long, default_value_t = 10)]
        minutes: u64,
    },
    /// The same scripted requests to the official server and to ours: what comes back must be equal.
    Differential {
        /// Records the answers of the official server at HOST:PORT anew.
        #[arg(long, value_name = "HOST:PORT", conflicts_with = "against")]
        record: Option<String>,
        /// Compares the server at HOST:PORT instead of our own.
        #[arg(long, value_name = "HOST:PORT")]
        against: Option<String>,
        /// Plays only scenarios whose names begin like this, e.g. `start/cron`.
        only: Option<String>,
    },
    /// Measures what `docs/benchmarks.md` compares. That takes about three hours on two cores, which must be idle.
    Bench {
        /// These instead.
        parts: Vec<bench::Part>,
        /// Also the parts of `docs/measurements.md`, which take hours more.
        #[arg(long, conflicts_with = "parts")]
        all: bool,
        /// How often both sides of each comparison run.
        #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
        pairs: u32,
        /// Measures this binary instead of building one.
        #[arg(long, value_name = "FILE")]
        binary: Option<std::path::PathBuf>,
    },
    /// Writes down new fields of `proto/`, which never change from then on.
    Formats,
    /// Upgrades a cluster of the version before, node by node, under load. Takes minutes.
    Mixed {
        /// Builds without optimization, which is quicker.
        #[arg(long)]
        debug: bool,
    },
    /// Archive, Debian package and image root of a release, in `<target>/dist`.
    Dist {
        /// Also builds the image `perpetuo:VERSION` with the Docker engine of this machine.
        #[arg(long)]
        image: bool,
        /// Packs this binary instead of building one.
        #[arg(long, value_name = "FILE")]
        binary: Option<std::path::PathBuf>,
        /// Compiles the server for what it does under load: it needs a sixth less CPU, and is compiled twice.
        #[arg(long, conflicts_with = "binary")]
        pgo: bool,
        /// Then orders its code by a second profile, with LLVM's BOLT, for some per cent more. Tried on x86-64 only.
        #[arg(long, requires = "pgo")]
        bolt: bool,
    },
    /// Starts three nodes on this machine: `perpetuo cluster dev --nodes 3`.
    Dev,
}

fn main() -> anyhow::Result<()> {
    match Args::parse().task {
        Task::Verify => verify::verify(),
        Task::Fix => verify::fix(),
        Task::Tidy => tidy::tidy(),
        Task::E2e { suites, mode, binary } => e2e::e2e(&suites, mode, binary),
        Task::Sim { seed, seeds, base, rest } => verify::sim(seed, seeds, base, &rest),
        Task::Chaos { rest } => chaos::chaos(&rest),
        Task::Fuzz { target, minutes } => fuzz::fuzz(target, minutes),
        Task::Differential { record, against, only } => differential::differential(record, against, only),
        Task::Bench { parts, all, pairs, binary } => bench::bench(bench::chosen(&parts, all), pairs, binary),
        Task::Formats => formats::record(),
        Task::Mixed { debug } => mixed::mixed(debug),
        Task::Dist { image, binary, pgo, bolt } => {
            let binary = if pgo { Some(pgo::server(bolt)?) } else { binary };
            dist::dist(image, binary).map(drop)
        }
        Task::Dev => shell::cargo(&["run", "--release", "--", "cluster", "dev", "--nodes", "3"]),
    }
}
