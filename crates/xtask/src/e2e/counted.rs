//! Costs that are counted and not timed: of a whole workflow in the server, and of steps in the core as a run gets wider.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::shell;

/// For nineteen times as much that is pending: its trees are deeper, and nothing else may grow.
const WIDE_PERCENT_MAX: u64 = 150;

/// A program that `is_given` may be a release, which has no assertions to be counted.
pub(super) fn run(binary: &Path, is_given: bool) -> Result<()> {
    shell::need("strace", "-V", &["strace"])?;
    shell::need("valgrind", "--version", &["valgrind"])?;
    wide_run()?;
    let mut suite = Command::new(super::python_environment()?);
    suite.arg(super::folder().join("counted.py")).arg(binary).args(is_given.then_some("--any-build"));
    shell::run_suite(suite.current_dir(shell::root()), super::SUITE_MAX)
}

/// See `crates/execution/tests/big.rs`.
fn wide_run() -> Result<()> {
    fs::create_dir_all(shell::scratch())?;
    let dumps = shell::scratch().join("callgrind").display().to_string();
    let out = format!("--callgrind-out-file={dumps}");
    let runner = [
        "valgrind",
        "-q",
        "--tool=callgrind",
        "--toggle-collect=big::counted_steps",
        "--dump-after=big::counted_steps",
        &out,
    ];
    let runner = format!("target.'cfg(all())'.runner={runner:?}");
    // With the workspace, so that the libraries are those that were built for all tests.
    shell::cargo(&["test", "--workspace", "--test=big", "--config", &runner, "steps_among_thousands"])?;
    let (few, many) = (take_total(&format!("{dumps}.1"))?, take_total(&format!("{dumps}.2"))?);
    let percent = (100 * many).checked_div(few).context("no instruction was counted")?;
    shell::say(&format!("steps of a wide run take {percent} % of the instructions, at most {WIDE_PERCENT_MAX}"));
    ensure!(percent <= WIDE_PERCENT_MAX, "a step looks at what it does not change");
    Ok(())
}

fn take_total(dump: &str) -> Result<u64> {
    let text = fs::read_to_string(dump).with_context(|| format!("cannot read {dump}"))?;
    fs::remove_file(dump)?;
    Ok(text.lines().find_map(|line| line.strip_prefix("totals: ")).context("a dump without totals")?.parse()?)
}
