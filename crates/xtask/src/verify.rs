//! The gate and its writing counterpart.

use std::process::Command;
use std::time::Duration;

use anyhow::{Result, bail};

use crate::background::Background;
use crate::{e2e, pgo, shell, tidy};

/// How many seeds the gate simulates that are always the same.
const GATE_SEEDS: u64 = 200;
/// For how long it simulates those that nobody has seen. What one of them shows may be older than the change, and is a
/// defect all the same: its seed is printed, and repeats it.
const FRESH_SECONDS: u64 = 20;

/// So many repay a build that takes longer.
const MANY_SEEDS: u64 = 10_000;

/// Twice what the tests take on two cores. One that waits for ever is named in what they print.
const TESTS_MAX: Duration = Duration::from_mins(30);

pub(crate) fn verify() -> Result<()> {
    let begun = shell::Stopwatch::start();
    let step = |name: &str| shell::say(&format!("\n== {name}, after {begun}"));
    step("format");
    shell::cargo(&["fmt", "--all", "--check"])?;
    step("tidy");
    tidy::tidy()?;
    step("lints");
    shell::cargo(&["clippy", "--workspace", "--all-targets", "--", "-D", "warnings"])?;
    step("tests");
    let builds = tests()?;
    step("docs, and the rest of what was compiled meanwhile");
    builds.into_iter().try_for_each(Background::finish)?;
    step("simulation");
    sim(None, None, None, &[format!("--fresh={FRESH_SECONDS}")])?;
    // What a seed does depends on no clock, and real servers and clients wait for much of their time.
    let simulator = shell::tested("sim")?;
    let seeds = Background::start(Command::new(&simulator).args(["--seeds", &GATE_SEEDS.to_string()]))?;
    let meta = Background::start(Command::new(&simulator).arg("--meta"))?;
    step("end to end, while the simulation goes on");
    e2e::e2e(&[], None, None)?;
    step("what is shipped");
    match e2e::ops::hindrance() {
        Some(reason) => shell::say(&format!("SKIPPED: {reason}")),
        None => e2e::e2e(&["ops".to_owned()], None, None)?,
    }
    step("the rest of the simulation");
    seeds.finish()?;
    meta.finish()?;
    shell::say(&format!("\nverify: all checks passed in {begun}"));
    Ok(())
}

/// They wait for a third of their time, in which the builds of later steps go on.
fn tests() -> Result<[Background; 2]> {
    shell::cargo(&["test", "--workspace", "--no-run"])?;
    let (mut tests, mut builds) = (shell::cargo_command(), None);
    shell::watch_suite(tests.args(["test", "--workspace", "--no-fail-fast"]), TESTS_MAX, |cargo| {
        // Until then it needs the lock of the build directory, and would wait for them.
        if builds.is_none() && runs_a_test(cargo) {
            builds = Some(later_builds());
        }
    })?;
    builds.unwrap_or_else(later_builds)
}

/// Where there is no /proc, that is never known.
fn runs_a_test(cargo: u32) -> bool {
    let program = |process| std::fs::read_link(format!("/proc/{process}/exe")).ok();
    shell::descendants(cargo).into_iter().filter_map(program).any(|program| program.starts_with(shell::target()))
}

fn later_builds() -> Result<[Background; 2]> {
    let mut docs = shell::cargo_command();
    docs.args(["doc", "--workspace", "--no-deps", "--document-private-items", "--quiet"]);
    docs.env("RUSTDOCFLAGS", "-D warnings --cfg tokio_unstable");
    Ok([Background::start(&docs)?, Background::start(&shell::tested_libraries()?)?])
}

pub(crate) fn fix() -> Result<()> {
    shell::cargo(&["fmt", "--all"])?;
    shell::run(shell::cargo_command().args(["test", "--workspace", "--no-fail-fast"]).env("UPDATE_EXPECT", "1"))
}

/// Runs the simulator, one process for each seed.
pub(crate) fn sim(seed: Option<u64>, seeds: Option<u64>, base: Option<u64>, rest: &[String]) -> Result<()> {
    let is_long = seeds.is_some_and(|seeds| seeds >= MANY_SEEDS);
    let program = if is_long { pgo::simulator()? } else { shell::tested("sim")? };
    let mut simulator = Command::new(program);
    match (seed, seeds) {
        (Some(seed), None) => drop(simulator.args(["--seed", &seed.to_string()])),
        (None, Some(seeds)) => {
            simulator.args(["--seeds", &seeds.to_string(), "--base", &base.unwrap_or(0).to_string()]);
        }
        (None, None) if !rest.is_empty() => {}
        _ => bail!("give one seed, or --seeds N"),
    }
    shell::run(simulator.args(rest).current_dir(shell::root()))
}
