//! Programs compiled for what they do most (profile-guided optimization): the server of `cargo xtask dist --pgo`,
//! the floor that such a server is compared with, and the simulator when it is to run for long.
//!
//! ```text
//! build that counts ─▶ its usual work ─▶ profile ─▶ build that knows the ways taken most
//! ```
//! A profile is kept until the code changes. So the program stays the same, and an interrupted simulation goes on.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, bail, ensure};

use crate::bolt::{self, Bolt};
use crate::shell;

/// Clusters of so many nodes and shards, and what each is asked for. Only with many shards do some rest while others work.
const CLUSTERS: [[&str; 2]; 3] = [["1", "8"], ["3", "8"], ["3", "64"]];
/// First, of a single node: what no load of the profile has done counts as rare and is compiled to be small. Such would be merges and reads from files.
const AGING: [&[&str]; 2] = [
    &["--scenario", "activities", "--concurrency", "400", "--name", "old", "--count", "200000"],
    &["--scenario", "histories", "--name", "old", "--workflows", "200000", "--duration", "5s"],
];
const LOADS: [&[&str]; 6] = [
    &["--scenario", "activities", "--concurrency", "400", "--duration", "15s"],
    &["--scenario", "activities", "--concurrency", "20", "--activities", "5", "--duration", "10s", "--gzip"],
    &["--scenario", "one-at-a-time", "--duration", "5s"],
    &["--scenario", "signals", "--duration", "5s"],
    &["--scenario", "timers", "--duration", "5s"],
    &["--scenario", "visibility", "--workflows", "5000", "--duration", "5s"],
];

/// Runs of the simulator that its profile is made of, beside the cases that are kept.
const SEEDS: &str = "24";

/// What is asserted in our own code, and what the simulation lets loose there, stays in the simulator. The checks that
/// the standard library adds with them are for `unsafe` code, of which we have none.
const ASSERTING: [&str; 3] = [
    r#"--config=build.rustflags=["-Zub-checks=no"]"#,
    "--config=profile.shipped.debug-assertions=true",
    r#"--config=profile.shipped.package."*".debug-assertions=false"#,
];

/// With room for the targets of indirect calls, of which futures have more than LLVM expects.
const COUNTING: [&str; 2] = ["-Cprofile-generate", "-Cllvm-args=-vp-counters-per-site=8"];

/// Says where a program writes what it has counted.
const COUNTS: &str = "LLVM_PROFILE_FILE";

#[derive(Clone, Copy)]
enum Program<'a> {
    Server,
    /// With the server whose `bench` makes its load.
    Floor(&'a Path),
    Simulator,
}

pub(crate) fn server(with_bolt: bool) -> Result<PathBuf> {
    if with_bolt { Program::Server.build_ordered() } else { Program::Server.build(&[]) }
}

/// As the server of a release is built.
pub(crate) fn floor(server: &Path) -> Result<PathBuf> {
    Program::Floor(server).build_ordered()
}

pub(crate) fn simulator() -> Result<PathBuf> {
    Program::Simulator.build(&[])
}

impl Program<'_> {
    fn build_ordered(self) -> Result<PathBuf> {
        // First, so that nobody compiles for long only to learn that it is missing.
        let bolt = Bolt::find(&llvm_major()?)?;
        let binary = self.build(&[bolt::KEEP_RELOCATIONS])?;
        bolt.order(&binary, |counting, counts| self.train(counting, counts))
    }

    fn build(self, last_flags: &[&str]) -> Result<PathBuf> {
        let target = about_compiler("host")?;
        let tool = tool(&target)?;
        let counting = self.compile(&target, &COUNTING)?;
        let profile = counting.with_extension("profile");
        let modified = |file: &Path| fs::metadata(file).and_then(|file| file.modified()).ok();
        if modified(&profile) < modified(&counting) {
            let counts = counting.with_extension("counts");
            if counts.exists() {
                fs::remove_dir_all(&counts)?;
            }
            // With `%m` all processes add to one file.
            self.train(&counting, &counts.join("%m.profraw"))?;
            shell::run(Command::new(tool).args(["merge", "--output"]).arg(&profile).arg(&counts))?;
        }
        self.compile(&target, &[&[format!("-Cprofile-use={}", profile.display()).as_str()], last_flags].concat())
    }

    /// With the target named, build scripts and macros do without the flags, and are compiled once for both builds.
    fn compile(self, target: &str, flags: &[&str]) -> Result<PathBuf> {
        let folder = shell::target().join("pgo");
        let mut build = shell::cargo_command();
        build.args(["build", "--profile", "shipped", "--target", target]);
        // `fat` works on one core, and saves nothing beside a profile.
        build.arg(r#"--config=profile.shipped.lto="thin""#);
        // Joined with the flags of the workspace.
        build.arg(format!("--config=build.rustflags={flags:?}")).env("CARGO_TARGET_DIR", &folder);
        let (name, build) = match self {
            Self::Server => ("perpetuo", build.args(["--package", "server"])),
            // With the server's package, so that the libraries have the same features.
            Self::Floor(_) => ("floor", build.args(["--package=server", "--package=floor", "--bin=floor"])),
            // The variable opens `-Z` on the stable compiler, whose version is pinned.
            Self::Simulator => ("sim", build.args(["--package", "sim"]).args(ASSERTING).env("RUSTC_BOOTSTRAP", "1")),
        };
        shell::run(build)?;
        Ok(folder.join(target).join("shipped").join(name))
    }

    fn train(self, binary: &Path, counts: &Path) -> Result<()> {
        match self {
            Self::Server => CLUSTERS.into_iter().try_for_each(|[nodes, shards]| {
                load(binary, counts, nodes, shards).with_context(|| format!("a cluster of {nodes} under load"))
            }),
            Self::Floor(server) => {
                let script = shell::root().join("e2e/python/floor_training.py");
                shell::run(Command::new("python3").arg(script).arg(server).arg(binary).env(COUNTS, counts))
            }
            Self::Simulator => shell::run(Command::new(binary).args(["--seeds", SEEDS]).env(COUNTS, counts)),
        }
    }
}

fn load(binary: &Path, counts: &Path, nodes: &str, shards: &str) -> Result<()> {
    let data = &binary.with_extension("data");
    if data.exists() {
        fs::remove_dir_all(data)?;
    }
    shell::say(&format!("\n-- {nodes} with {shards} shards under load"));
    let mut cluster = Command::new(binary);
    cluster
        .args(["cluster", "dev", "--port", "0", "--nodes", nodes, "--shards", shards, "--dir"])
        .arg(data)
        .env(COUNTS, counts);
    let mut cluster = cluster.stdin(Stdio::null()).stdout(Stdio::null()).spawn()?;
    let loaded = addresses(&mut cluster, &data.join("cluster.json")).and_then(|addresses| {
        AGING.iter().filter(|_| nodes == "1").chain(&LOADS).try_for_each(|load| {
            shell::run(
                Command::new(binary).arg("bench").args(*load).args(["--address", &addresses]).env(COUNTS, counts),
            )
        })
    });
    // What was counted is written at an orderly end.
    shell::signal("TERM", &[cluster.id()])?;
    let status = cluster.wait()?;
    fs::remove_dir_all(data)?;
    loaded?;
    ensure!(status.success(), "the cluster ended with {status}");
    Ok(())
}

/// Of all nodes, once they serve.
fn addresses(cluster: &mut Child, description: &Path) -> Result<String> {
    let text = shell::until("the cluster to serve", || {
        if let Some(status) = cluster.try_wait()? {
            bail!("it ended with {status}");
        }
        Ok(fs::read_to_string(description).ok())
    })?;
    let description: serde_json::Value = serde_json::from_str(&text)?;
    let nodes = description["nodes"].as_array().context("nodes")?;
    let addresses: Option<Vec<_>> = nodes.iter().map(|node| node["grpc_address"].as_str()).collect();
    Ok(addresses.context("addresses")?.join(","))
}

/// One line of what the compiler says of itself.
fn about_compiler(what: &str) -> Result<String> {
    let about = rustc(&["--version", "--verbose"])?;
    let value = about.lines().find_map(|line| line.strip_prefix(what)?.strip_prefix(": "));
    Ok(value.with_context(|| format!("rustc does not say its {what}"))?.to_owned())
}

fn llvm_major() -> Result<String> {
    Ok(about_compiler("LLVM version")?.split('.').next().unwrap_or_default().to_owned())
}

/// `llvm-profdata` of this compiler's LLVM, from rustup or from Debian: another one's may not read what it writes.
fn tool(target: &str) -> Result<PathBuf> {
    let own =
        Path::new(rustc(&["--print", "sysroot"])?.trim()).join("lib/rustlib").join(target).join("bin/llvm-profdata");
    let major = llvm_major()?;
    let packaged = format!("llvm-profdata-{major}");
    let add = || shell::run(Command::new("rustup").args(["component", "add", "llvm-tools"]).current_dir(shell::root()));
    if own.exists() || !shell::has(&packaged, "--version") && add().is_ok() {
        return Ok(own);
    }
    shell::need(&packaged, "--version", &[&format!("llvm-{major}")])?;
    Ok(packaged.into())
}

fn rustc(args: &[&str]) -> Result<String> {
    let output = Command::new("rustc").args(args).current_dir(shell::root()).output()?;
    ensure!(output.status.success(), "rustc {args:?}: {}", output.status);
    Ok(String::from_utf8(output.stdout)?)
}
