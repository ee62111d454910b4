//! What is shipped, run as users run it: watched by a real Prometheus, rendered by Helm,
//! installed as a Debian package, started by Docker. It changes the machine, so by hand it is asked for by name:
//! `cargo xtask e2e ops`, or one of its parts. Kubernetes has to be compiled first, so only its own name runs it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::{SUITE_MAX, folder, go_build, install, official, python_environment};
use crate::{dist, shell};

/// In the order in which they run.
pub(super) const PARTS: [&str; 5] = ["monitoring", "chart", "kubernetes", "package", "compose"];

/// From the Go module proxy: Debian has none.
const HELM: &str = "helm.sh/helm/v3/cmd/helm@v3.22.2";
/// The version is not in the sources, and the chart asks for it.
const KUBERNETES_FLAGS: &str = "-ldflags=-s -w -X k8s.io/component-base/version.gitVersion=v1.36.8";

pub(super) fn is_named(name: &str) -> bool {
    name == "ops" || PARTS.contains(&name)
}

/// Why this machine cannot run them.
pub(crate) fn hindrance() -> Option<&'static str> {
    // As machines are made of, and with the rights to install packages.
    let isolate = "test \"$(id -u)\" = 0 && unshare --net --mount --pid --fork true";
    let can = Command::new("sh").args(["-c", isolate]).output().is_ok_and(|output| output.status.success());
    (!can).then_some("it takes root and namespaces of one's own")
}

pub(super) fn run(names: &[String], binary: &Path) -> Result<()> {
    let mut packed = None;
    let is_wanted = |part: &&str| names.iter().any(|name| name == part || (name == "ops" && *part != "kubernetes"));
    for part in PARTS.into_iter().filter(is_wanted) {
        shell::say(&format!("\n-- e2e ops: {part}"));
        match part {
            "monitoring" => {
                shell::need("prometheus", "--version", &["prometheus"])?;
                shell::need("cc", "--version", &["gcc", "libc6-dev"])?;
                shell::run(Command::new(go_build("./dashboards")?).args(dashboards()?))?;
                run_script(script("monitoring.py")?.arg(binary))?;
                run_script(script("stalled.py")?.arg(binary))?;
            }
            "chart" => match go_program("helm", HELM) {
                Ok(helm) => run_script(script("chart.py")?.args([binary, &helm]))?,
                Err(error) => shell::say(&format!("SKIPPED: the chart is not tested, since there is no Helm: {error}")),
            },
            "kubernetes" => kubernetes(&pack(binary, &mut packed)?)?,
            "package" => {
                shell::need("systemd-nspawn", "--version", &["systemd-container"])?;
                let packed = pack(binary, &mut packed)?;
                run_script(script("package.py")?.args([&debian()?, &packed]))?;
                run_script(alone(&script("first_cluster.py")?)?.args([&debian()?, &packed]))?;
            }
            "compose" => compose(binary, &pack(binary, &mut packed)?)?,
            _ => unreachable!("every part is listed"),
        }
    }
    Ok(())
}

fn dashboards() -> Result<Vec<PathBuf>> {
    let files = fs::read_dir(shell::root().join("monitoring/dashboards"))?;
    files.map(|file| Ok(file?.path())).collect()
}

/// One of those in `e2e/python/ops`, which find the ones above it.
fn script(name: &str) -> Result<Command> {
    let interpreter = python_environment()?;
    install(&interpreter, &folder().join("ops/requirements.txt"))?;
    let mut command = Command::new(interpreter);
    command.arg(folder().join("ops").join(name));
    Ok(command)
}

fn run_script(script: &mut Command) -> Result<()> {
    shell::run_suite(script.env("PYTHONPATH", folder()).current_dir(shell::root()), SUITE_MAX)
}

/// What a release consists of, made of this binary once.
fn pack(binary: &Path, packed: &mut Option<PathBuf>) -> Result<PathBuf> {
    if packed.is_none() {
        *packed = Some(dist::dist(false, Some(binary.to_owned()))?);
    }
    packed.clone().context("it was packed just now")
}

fn kubernetes(packed: &Path) -> Result<()> {
    shell::need("dockerd", "--version", &["docker.io"])?;
    shell::need("containerd", "--version", &["containerd"])?;
    shell::need("/usr/lib/cni/loopback", "--version", &["containernetworking-plugins"])?;
    shell::need("iptables", "--version", &["iptables"])?;
    shell::need("openssl", "version", &["openssl"])?;
    let (helm, programs) = (go_program("helm", HELM)?, kubernetes_programs()?);
    run_script(alone(&script("kubernetes.py")?)?.args([packed, &helm, &programs]))
}

/// A folder with them; compiled once, which takes a quarter of an hour on two cores.
fn kubernetes_programs() -> Result<PathBuf> {
    let programs = shell::scratch().join("kubernetes");
    if !programs.exists() {
        shell::need("go", "version", &["golang-go"])?;
        let unfinished = programs.with_extension("new");
        let mut install = Command::new("go");
        install.args(["install", KUBERNETES_FLAGS, "tool", "."]).env("GOBIN", &unfinished).env("CGO_ENABLED", "0");
        shell::run(install.current_dir(folder().join("ops/kubernetes")))?;
        fs::rename(&unfinished, &programs)?;
    }
    Ok(programs)
}

fn compose(binary: &Path, packed: &Path) -> Result<()> {
    shell::need("dockerd", "--version", &["docker.io"])?;
    shell::need("docker-compose", "--version", &["docker-compose"])?;
    shell::need("prometheus", "--version", &["prometheus"])?;
    let (server, sources) = (official::ui_server()?, official::ui_sources()?);
    run_script(alone(&script("compose.py")?)?.args([binary, packed, &server, &sources.join("config")]))
}

/// The same in a network of its own.
fn alone(script: &Command) -> Result<Command> {
    shell::need("ip", "-V", &["iproute2"])?;
    let mut alone = Command::new("unshare");
    alone.args(["--net", "sh", "-c", "ip link set lo up && exec \"$@\"", "sh"]);
    alone.arg(script.get_program()).args(script.get_args());
    Ok(alone)
}

/// A program from the Go module proxy, compiled once.
pub(super) fn go_program(name: &str, package: &str) -> Result<PathBuf> {
    let folder = shell::scratch().join("bin");
    let program = folder.join(name);
    if !program.exists() {
        shell::need("go", "version", &["golang-go"])?;
        shell::run(Command::new("go").args(["install", package]).env("GOBIN", &folder))?;
    }
    Ok(program)
}

/// The root of a bare Debian 12 with systemd; made once.
fn debian() -> Result<PathBuf> {
    let root = shell::scratch().join("debian");
    if root.exists() {
        return Ok(root);
    }
    shell::need("debootstrap", "--version", &["debootstrap"])?;
    // It syncs each file, which takes minutes on a disk.
    let memory = Path::new("/dev/shm").join(format!("perpetuo-debian-{}", std::process::id()));
    let options = ["--variant=minbase", "--include=systemd-sysv,dbus,adduser,libgcc-s1", "bookworm"];
    let made = shell::run(Command::new("debootstrap").args(options).arg(&memory));
    let unfinished = root.with_extension("new");
    let kept = made.and_then(|()| shell::run(Command::new("cp").arg("-aT").arg(&memory).arg(&unfinished)));
    fs::remove_dir_all(&memory)?;
    kept?;
    fs::rename(&unfinished, &root)?;
    Ok(root)
}
