//! Running other programs, and getting the ones that a bare machine lacks.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, bail};

/// The part of its limit that a suite has to end its servers, once it was asked to.
const SUITE_END_PART: u32 = 30;
const POLL: Duration = Duration::from_millis(100);
/// Nothing that a command waits for between two steps takes that long, unless it never happens.
const PATIENCE: Duration = Duration::from_secs(120);

/// The root of the workspace. Cargo says where this very clone is: clones that share a build directory share
/// the program, too.
pub(crate) fn root() -> PathBuf {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").map(PathBuf::from);
    let package = package.unwrap_or_else(|| PathBuf::from(env!("CARGO_MANIFEST_DIR")));
    package.ancestors().nth(2).expect("crates/xtask has two parents").to_owned()
}

/// Where scratch environments (Python, Node, ...) of the end-to-end tests live.
pub(crate) fn scratch() -> PathBuf {
    target().join("e2e")
}

/// The build directory that this very process was built into.
pub(crate) fn target() -> PathBuf {
    let executable = std::env::current_exe().expect("the path of this process is known");
    executable.ancestors().nth(2).expect("<target>/debug/xtask").to_owned()
}

/// A program to be tested: our own code optimized a little, which the simulation repays many times.
/// The libraries are those that the tests were built with, so a release is not compiled for it.
pub(crate) fn tested(program: &str) -> Result<PathBuf> {
    run(&mut tested_build(&["--bin", "perpetuo", "--bin", "floor", "--bin", "sim"])?)?;
    Ok(target().join("debug").join(program))
}

/// Most of the work for [`tested`]. It replaces no program, so that tests may run meanwhile.
pub(crate) fn tested_libraries() -> Result<Command> {
    tested_build(&["--lib"])
}

fn tested_build(targets: &[&str]) -> Result<Command> {
    let mut build = cargo_command();
    // Of the whole workspace: else the libraries would get other features.
    build.args(["build", "--workspace", "--exclude", "xtask"]).args(targets);
    for entry in std::fs::read_dir(root().join("crates"))? {
        let name = entry?.file_name();
        let setting = |setting: &str| format!("--config=profile.dev.package.{}.{setting}", name.display());
        build.arg(setting("opt-level=1"));
        // In many units a crate costs 1.7 times the CPU: each optimizes its own copy of what is generic, and then all
        // are optimized again together. The simulator is compiled last and alone, so it needs them to use every core.
        if name != "sim" {
            build.arg(setting("codegen-units=1"));
        }
    }
    Ok(build)
}

/// What users get.
pub(crate) fn release_binary() -> Result<PathBuf> {
    /// See `docs/rfd/0021-inlining.md`. A profile cannot hold it, and among the flags of the workspace it would slow down every build.
    const INLINING: &str = "-Cllvm-args=--inline-threshold=700";
    cargo(&["rustc", "--profile", "shipped", "--package", "server", "--bin", "perpetuo", "--", INLINING])?;
    Ok(target().join("shipped").join("perpetuo"))
}

pub(crate) fn cargo(args: &[&str]) -> Result<()> {
    run(cargo_command().args(args))
}

/// Cargo in the root of the workspace, as if it had been called by hand. What `cargo run` tells this process
/// about its package would otherwise reach build scripts, and some compile anew whenever that differs.
pub(crate) fn cargo_command() -> Command {
    let mut command = Command::new("cargo");
    for (name, _) in std::env::vars_os() {
        let told = ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix));
        if told {
            command.env_remove(name);
        }
    }
    command.current_dir(root()).env("CARGO_TARGET_DIR", target());
    command
}

/// Runs a command to its end, its output shown; fails when it does.
pub(crate) fn run(command: &mut Command) -> Result<()> {
    say(&format!("$ {command:?}"));
    run_quietly(command)
}

/// The same without saying what is run.
pub(crate) fn run_quietly(command: &mut Command) -> Result<()> {
    let line = format!("{command:?}");
    let status = command.stdin(Stdio::null()).status().with_context(|| format!("cannot start {line}"))?;
    if !status.success() {
        bail!("{status}: {line}");
    }
    Ok(())
}

/// The same for a suite of tests: one that hangs fails, too. It is asked to end first, so that it ends its
/// servers; what is left of it then is killed.
pub(crate) fn run_suite(command: &mut Command, limit: Duration) -> Result<()> {
    watch_suite(command, limit, |_| ())
}

/// `look` is given its process again and again.
pub(crate) fn watch_suite(command: &mut Command, limit: Duration, mut look: impl FnMut(u32)) -> Result<()> {
    say(&format!("$ {command:?}"));
    let mut suite = command.stdin(Stdio::null()).spawn().with_context(|| format!("cannot start {command:?}"))?;
    let begun = Stopwatch::start();
    while begun.0.elapsed() < limit {
        if let Some(status) = suite.try_wait()? {
            return if status.success() { Ok(()) } else { bail!("{status}: {command:?}") };
        }
        look(suite.id());
        sleep(POLL);
    }
    let family = descendants(suite.id());
    signal("INT", &[suite.id()])?;
    wait_for(&mut suite, &family, limit / SUITE_END_PART)?;
    signal("KILL", &family)?;
    wait_for(&mut suite, &family, limit / SUITE_END_PART)?;
    bail!("it did not end within {} minutes: {command:?}", limit.as_secs() / 60)
}

fn wait_for(suite: &mut Child, family: &[u32], limit: Duration) -> Result<()> {
    let begun = Stopwatch::start();
    while begun.0.elapsed() < limit && family.iter().any(|&process| parent(process).is_some()) {
        // Its own child stays in the list of processes until it is asked.
        suite.try_wait()?;
        sleep(POLL);
    }
    Ok(())
}

pub(crate) fn signal(name: &str, processes: &[u32]) -> Result<()> {
    let mut kill = Command::new("sh");
    // One that has ended meanwhile is none to complain of.
    kill.args(["-c", r#"kill "$@" 2>/dev/null; true"#, "kill", "-s", name]);
    run_quietly(kill.args(processes.iter().map(u32::to_string)))
}

/// A process, and all that were started by it. Where there is no /proc, it alone.
pub(crate) fn descendants(process: u32) -> Vec<u32> {
    let all = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let all: Vec<u32> = all.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
    let mut found = vec![process];
    let mut next = 0;
    while let Some(&of) = found.get(next) {
        found.extend(all.iter().filter(|&&process| parent(process) == Some(of)));
        next += 1;
    }
    found
}

/// None for a process that has ended.
pub(crate) fn parent(process: u32) -> Option<u32> {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    let of = |name: &str| status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
    of("PPid:")?.parse().ok().filter(|_| !of("State:").is_some_and(|state| state.starts_with('Z')))
}

/// Tries until something comes of it, or an error.
pub(crate) fn until<T>(what: &str, mut attempt: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    let begun = Stopwatch::start();
    while begun.0.elapsed() < PATIENCE {
        if let Some(result) = attempt()? {
            return Ok(result);
        }
        sleep(POLL);
    }
    bail!("waited in vain for {what}")
}

/// Whether a program of this name can be started.
pub(crate) fn has(program: &str, probe: &str) -> bool {
    Command::new(program)
        .arg(probe)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .is_ok_and(|status| status.success())
}

/// Makes sure that `program` is there, from Debian's packages when it is not.
pub(crate) fn need(program: &str, probe: &str, packages: &[&str]) -> Result<()> {
    if has(program, probe) { Ok(()) } else { install(packages).with_context(|| format!("{program} is missing")) }
}

/// Installs Debian packages.
pub(crate) fn install(packages: &[&str]) -> Result<()> {
    if !has("apt-get", "--version") {
        bail!("there is no apt-get to install {packages:?} with; please install them");
    }
    run(Command::new("apt-get").args(["update", "-q"]).env("DEBIAN_FRONTEND", "noninteractive"))?;
    run(Command::new("apt-get").args(["install", "-y", "-q"]).args(packages).env("DEBIAN_FRONTEND", "noninteractive"))
        .with_context(|| format!("{packages:?} could not be installed"))
}

#[expect(clippy::print_stdout, reason = "this is a command-line tool")]
pub(crate) fn say(line: &str) {
    println!("{line}");
}

/// How long something has taken so far, for people who wait for it.
pub(crate) struct Stopwatch(std::time::Instant);

impl Stopwatch {
    #[expect(clippy::disallowed_methods, reason = "only the server's time comes through a seam")]
    pub(crate) fn start() -> Self {
        Self(std::time::Instant::now())
    }
}

impl std::fmt::Display for Stopwatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let seconds = self.0.elapsed().as_secs();
        write!(f, "{}:{:02} min", seconds / 60, seconds % 60)
    }
}

/// The files with this extension in a directory and below, by name. Not what is hidden, built or installed.
pub(crate) fn sources(directory: &Path, extension: &str) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory).with_context(|| directory.display().to_string())? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if name.starts_with('.') || name == "node_modules" || path.join("CACHEDIR.TAG").exists() || path == target() {
            continue;
        }
        if path.is_dir() {
            files.extend(sources(&path, extension)?);
        } else if path.extension().is_some_and(|own| own == extension) {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suite_that_hangs_fails_and_leaves_nothing_behind() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut suite = Command::new("sh");
        suite.args(["-c", "sleep 1000 & echo $! > \"$0\"; wait"]).arg(file.path());
        let error = run_suite(&mut suite, Duration::from_secs(3)).unwrap_err();
        assert!(error.to_string().contains("did not end"), "{error}");
        let child = std::fs::read_to_string(file.path()).unwrap().trim().parse().unwrap();
        assert_eq!(parent(child), None);
    }
}
