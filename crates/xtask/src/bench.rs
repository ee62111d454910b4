//! The comparisons of `docs/benchmarks.md` and `docs/measurements.md`, one after the other, with the program that is shipped.

use std::ffi::OsString;
use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};
use clap::ValueEnum;

use crate::{e2e, pgo, shell, version};

/// The last commit of the days in which the goals were set.
const ORIGIN: &str = "0610049";

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Part {
    /// Beside Restate, and beside the official server if `temporal` is on the path.
    Peers,
    /// Beside the version for which the goals were set, which tells what they mean on this machine.
    Origin,
    /// Beside the floor, which does the least that gets the same load done.
    Limits,
    /// The same with a floor that is compiled as releases are, for a `--binary` of `dist --pgo --bolt`.
    ReleaseLimits,
    /// What the machine takes for long code that it runs once, as under moderate load. No server is involved.
    LongCode,
    /// Where the time goes, under the loads of those two. Needs root.
    Profiles,
    /// All on one workflow, one task queue or one shard; and one long history.
    Hot,
    /// With the 64 shards that a cluster has by default, beside the few of all other parts.
    Shards,
    /// A worker with a poll for each workflow in flight, beside the 64 of all other parts.
    Polls,
    /// Workflows of the SDK for Go that are long or wide, beside small ones.
    Shapes,
    /// Signals and updates for workflows that have had thousands, and are not in memory.
    Entities,
    /// Signals and pages for workflows with 49,000 events that are in no cache, beside those with 500.
    LongHistories,
    /// A million closed workflows, kept and then removed.
    Closed,
    /// The same with 64 shards.
    Closed64,
    /// The memory of a node that has stored long ids or many bytes.
    Memory,
    /// What a start reads of a large store that is not in the page cache.
    Starts,
    /// What a new leader reads there to find its first wake-ups.
    Fronts,
    /// A node that is older than its retention, and removes as many workflows as come.
    Steady,
    /// Removals and timers that come at a moderate rate, from a large store.
    WakeUps,
    /// A node that has filled its disk, until retention removes a part. Needs root.
    Full,
    /// A store that is larger than the memory.
    Cold,
    /// Timers, schedules and removals that are all due at once.
    Floods,
    /// One node of three returns to a cluster that has stored much.
    Outage,
    /// A million tasks in one queue.
    Backlog,
    /// Work that was under way when a node was killed, beside millions of tasks in another queue.
    Resumption,
    /// Tasks that wait in very many queues.
    Queues,
    /// Workers that come back for a few tasks, among a million of other queues.
    Demands,
    /// A few tasks that are lost with a node, or end, among a million that wait.
    Losses,
    /// Thousands of namespaces, each with settings and queues of its own.
    Tenants,
    /// The memory of open workflows, by what they have.
    Weights,
    /// The memory of a node whose workflows have large search attributes, and finding them by words, times and tags.
    Attributes,
    /// Finding a few executions among millions.
    Lookups,
    /// Each call of the API, among a million workflows.
    EveryCall,
    /// Lists of an archive in a directory.
    Archives,
    /// Thousands of connections or large messages at once.
    Crowds,
    /// Very many queries, updates and lists that wait, each for something large.
    Callers,
    /// Very many workers that ask for large tasks at once.
    Fleets,
    /// Very many callers that take large results, errors and JSON slowly.
    Results,
    /// Long or large histories, read from either end.
    Pages,
    /// A reset to the first of many runs, beside other calls.
    Chains,
    /// Resets of many long histories at once, beside other calls.
    Resets,
    /// Children and actions of schedules with large inputs, beside small workflows.
    Errands,
    /// Activities with large inputs, done at once and after a restart.
    Excerpts,
    /// Lists and counts with long or costly queries, beside other calls.
    Searches,
    /// Hundreds of costly counts at once, and other calls meanwhile.
    Searchers,
    /// Inputs of a megabyte, as fast as they are taken.
    Payloads,
    /// What large inputs cost merges, a new leader, and calls beside the workers that take them.
    Neighbours,
    /// What large workflows that stay cost small ones that come and go.
    Ballast,
    /// What a large merge of the files of the state costs the load beside it.
    Merges,
    /// What a merge would cost if histories lay apart from their keys.
    Layouts,
    /// Three nodes whose disks are slow, or of which one hangs.
    Disks,
    /// Three nodes that are far apart, on thin lines, or short of CPU.
    Networks,
    /// Ten million open workflows.
    Open,
}

/// Those of `docs/benchmarks.md`.
const GOALS: &[Part] = &[
    Part::Peers,
    Part::Polls,
    Part::Origin,
    Part::Limits,
    Part::Closed,
    Part::Closed64,
    Part::Steady,
    Part::Backlog,
    Part::Open,
    Part::Resumption,
    Part::Hot,
    Part::LongHistories,
];

pub(crate) fn chosen(named: &[Part], is_all: bool) -> &[Part] {
    match named {
        [] if is_all => Part::value_variants(),
        [] => GOALS,
        _ => named,
    }
}

pub(crate) fn bench(parts: &[Part], pairs: u32, binary: Option<PathBuf>) -> Result<()> {
    if parts.iter().any(|part| matches!(part, Part::Origin)) {
        version::check_commit(ORIGIN).context("the part `origin` cannot be run; name the parts that you want")?;
    }
    let binary = binary.map_or_else(shell::release_binary, Ok)?;
    let binary = fs::canonicalize(&binary).with_context(|| format!("there is no {}", binary.display()))?;
    // The origin is built into the same directory, where it would take the place of a `release` build.
    let binary = version::copy(&binary, "measured")?;
    let charts = shell::target().join("bench");
    fs::create_dir_all(&charts)?;
    shell::need("python3", "--version", &["python3"])?;
    let tables = charts.join("tables.md");
    let mut page = fs::File::options().create(true).append(true).open(&tables)?;
    page.set_len(0)?;
    let begun = shell::Stopwatch::start();
    for part in parts {
        shell::say(&format!("\n== {part:?}, after {begun}"));
        writeln!(page, "\n## {part:?}")?;
        install(*part)?;
        let (script, argument) = prepare(*part, &binary)?;
        let needs_sdk = matches!(
            part,
            Part::Archives
                | Part::Attributes
                | Part::Callers
                | Part::Chains
                | Part::Resets
                | Part::Errands
                | Part::Excerpts
                | Part::Fleets
                | Part::Results
                | Part::EveryCall
                | Part::Lookups
                | Part::Searchers
                | Part::Searches
                | Part::Tenants
                | Part::Weights
        );
        let mut python = Command::new(if needs_sdk { e2e::python_environment()? } else { "python3".into() });
        let program = (!matches!(part, Part::LongCode)).then_some(&binary);
        python.arg(shell::root().join("e2e/python").join(script)).args(program).arg(pairs.to_string()).args(argument);
        shell::run(python.current_dir(&charts).env("BENCH_TABLES", &tables))?;
    }
    shell::say(&format!("\nthe tables are in {}, and any charts beside them", tables.display()));
    Ok(())
}

/// Installs the programs that the part needs.
fn install(part: Part) -> Result<()> {
    let compiler = || shell::need("cc", "--version", &["gcc", "libc6-dev"]);
    let faketime = || shell::need("faketime", "--version", &["faketime"]);
    match part {
        Part::Peers => shell::need("npm", "--version", &["npm"]),
        Part::Profiles => shell::need("perf", "--version", &["linux-perf"]),
        Part::Closed | Part::Closed64 | Part::Full | Part::Cold | Part::Fronts | Part::WakeUps => faketime(),
        Part::Floods => faketime().and_then(|()| shell::need("curl", "--version", &["curl"])),
        Part::Disks | Part::LongCode => compiler(),
        Part::Networks => compiler().and_then(|()| shell::need("ip", "-Version", &["iproute2"])),
        _ => Ok(()),
    }
}

/// Builds what the part needs. Returns its script, and what that takes behind the program and the pairs.
fn prepare(part: Part, binary: &Path) -> Result<(&'static str, Option<OsString>)> {
    Ok(match part {
        Part::Peers => ("peers.py", None),
        Part::Origin => ("goals.py", Some(version::of_commit(ORIGIN, false)?.into())),
        Part::Limits => {
            // With the server's package, so that the libraries are those that were built for it.
            shell::cargo(&["build", "--profile=shipped", "--package=server", "--package=floor", "--bin=floor"])?;
            ("goals.py", Some(shell::target().join("shipped/floor").into()))
        }
        Part::ReleaseLimits => ("goals.py", Some(pgo::floor(binary)?.into())),
        Part::Profiles => ("profiles.py", None),
        Part::LongCode => ("long_code.py", None),
        Part::Hot => ("hot_spots.py", None),
        Part::Shards => ("shards.py", None),
        Part::Polls => ("polls.py", None),
        Part::Shapes => ("shapes.py", Some(e2e::go_build("./shapes")?.into())),
        Part::Entities => ("entities.py", Some(e2e::go_build("./entities")?.into())),
        Part::LongHistories => ("long_histories.py", Some(e2e::go_build("./entities")?.into())),
        Part::Closed => ("aging.py", Some("closed".into())),
        Part::Closed64 => ("aging.py", Some("closed64".into())),
        Part::Memory => ("memory.py", None),
        Part::Starts => ("starts.py", None),
        Part::Fronts => ("fronts.py", None),
        Part::Steady => ("steady.py", None),
        Part::WakeUps => ("wake_ups.py", None),
        Part::Full => ("full.py", None),
        Part::Cold => ("cold.py", None),
        Part::Floods => ("floods.py", None),
        Part::Outage => ("outage.py", None),
        Part::Backlog => ("aging.py", Some("backlog".into())),
        Part::Resumption => ("resumption.py", None),
        Part::Queues => ("queues.py", None),
        Part::Demands => ("demands.py", None),
        Part::Losses => ("losses.py", None),
        Part::Tenants => ("tenants.py", None),
        Part::Weights => ("weights.py", None),
        Part::Attributes => ("attributes.py", None),
        Part::Lookups => ("lookups.py", None),
        Part::EveryCall => ("every_call.py", None),
        Part::Archives => ("archives.py", None),
        Part::Crowds => ("crowds.py", None),
        Part::Callers => ("callers.py", None),
        Part::Fleets => ("fleets.py", None),
        Part::Results => ("results.py", None),
        Part::Pages => ("pages.py", None),
        Part::Chains => ("chains.py", None),
        Part::Resets => ("resets.py", None),
        Part::Errands => ("errands.py", None),
        Part::Excerpts => ("excerpts.py", None),
        Part::Searches => ("searches.py", None),
        Part::Searchers => ("searchers.py", None),
        Part::Payloads => ("payloads.py", None),
        Part::Neighbours => ("neighbours.py", None),
        Part::Ballast => ("ballast.py", None),
        Part::Merges => ("merges.py", None),
        Part::Layouts => {
            shell::cargo(&["build", "--release", "--package=server", "--example=layouts"])?;
            ("layouts.py", Some(shell::target().join("release/examples/layouts").into()))
        }
        Part::Disks => ("disks.py", None),
        Part::Networks => ("networks.py", None),
        Part::Open => ("aging.py", Some("open".into())),
    })
}
