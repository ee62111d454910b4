//! Two versions in one cluster: the commit before the formats last changed
//! (`proto/previous`), and this tree. Three nodes of the old version are upgraded one after
//! the other while `perpetuo bench` runs; then the upgrade is finalized, and the old version
//! must stay outside. Last, `start-dev` goes on with data of the old version. Takes minutes, mostly to build; not part of the gate.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::{shell, version};

const NODES: usize = 3;
/// Seconds of load before the first upgrade and after the last one.
const MARGIN: Duration = Duration::from_secs(3);

pub(crate) fn mixed(is_debug: bool) -> Result<()> {
    let commit = fs::read_to_string(shell::root().join("proto/previous")).context("proto/previous")?;
    let old = version::of_commit(commit.trim(), is_debug)?;
    let new = version::of_this_tree(is_debug)?;
    let directory = shell::target().join("mixed").join("data");
    let _ = fs::remove_dir_all(&directory);
    fs::create_dir_all(&directory)?;
    let mut cluster = Cluster::new(directory, new.clone())?;
    for node in 0..NODES {
        cluster.start(node, &old)?;
    }
    cluster.wait_until_healthy()?;
    shell::say(&format!("three nodes of {} are up", commit.trim()));
    let mut load = cluster.load(&new)?;
    std::thread::sleep(MARGIN);
    for node in 0..NODES {
        cluster.stop(node)?;
        cluster.start(node, &new)?;
        cluster.wait_until_healthy()?;
        shell::say(&format!("node {} is upgraded", node + 1));
    }
    std::thread::sleep(MARGIN);
    // Ctrl-C is how a measurement without an end ends; this one has a count.
    let status = load.0.wait()?;
    let report = fs::read_to_string(cluster.directory.join("bench.json"))?;
    shell::say(report.trim());
    ensure!(status.success(), "the load met a problem that repeating did not cure: see bench.json");
    cluster.operate(&["cluster", "upgrade", "finalize"])?;
    cluster.stop(0)?;
    cluster.start(0, &old)?;
    cluster.wait_for_refusal()?;
    cluster.stop(0)?;
    cluster.start(0, &new)?;
    cluster.wait_until_healthy()?;
    shell::say("mixed: both versions served together, and the old one stays outside after the upgrade");
    (0..NODES).try_for_each(|node| cluster.stop(node))?;
    cluster.start_alone(&old)?;
    cluster.start_alone(&new)?;
    shell::say("mixed: a server for development went on with the data of the old version");
    Ok(())
}

/// Ends with this process, whatever happens.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

struct Cluster {
    directory: PathBuf,
    /// Whose commands are used.
    operator: PathBuf,
    ports: Vec<[u16; 3]>,
    nodes: Vec<Option<Running>>,
}

impl Cluster {
    fn new(directory: PathBuf, operator: PathBuf) -> Result<Self> {
        // Below those that Linux gives to outgoing connections, which could take them before a node does.
        let free = (20_000..32_000).filter(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok());
        let ports: Vec<u16> = free.take(3 * NODES).collect();
        let ports = ports.chunks(3).map(|ports| [ports[0], ports[1], ports[2]]).collect();
        Ok(Self { directory, operator, ports, nodes: (0..NODES).map(|_| None).collect() })
    }

    fn log(&self, node: usize) -> PathBuf {
        self.directory.join(format!("node-{}.log", node + 1))
    }

    fn start(&mut self, node: usize, binary: &Path) -> Result<()> {
        let members: Vec<_> =
            (1..).zip(&self.ports).map(|(id, [_, peer, _])| format!("{id}=127.0.0.1:{peer}")).collect();
        let [grpc, _, admin] = self.ports[node];
        let log = File::options().create(true).append(true).open(self.log(node))?;
        let mut command = Command::new(binary);
        command.args(["server", "run", "--cluster.shards", "8", "--telemetry.log-filter", "info"]);
        for (flag, value) in [
            ("--node.id", (node + 1).to_string()),
            ("--node.data-dir", self.directory.join(format!("node-{}", node + 1)).display().to_string()),
            ("--cluster.members", members.join(",")),
            ("--listen.grpc", format!("127.0.0.1:{grpc}")),
            ("--listen.admin", format!("127.0.0.1:{admin}")),
        ] {
            command.args([flag, &value]);
        }
        let child = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?;
        self.nodes[node] = Some(Running(child));
        Ok(())
    }

    /// `start-dev`, until it says where it serves.
    fn start_alone(&mut self, binary: &Path) -> Result<()> {
        let (port, path) = (self.ports[0][0].to_string(), self.directory.join("alone.log"));
        let mut command = Command::new(binary);
        command.args(["server", "start-dev", "--headless", "--port", &port, "--db-filename"]);
        command.arg(self.directory.join("alone")).stdin(Stdio::null()).stdout(File::create(&path)?);
        let running = self.nodes[0].insert(Running(command.spawn()?));
        shell::until("the server to serve", || {
            ensure!(running.0.try_wait()?.is_none(), "{} has ended", binary.display());
            Ok(fs::read_to_string(&path)?.contains(&format!(":{port}")).then_some(()))
        })?;
        self.stop(0)
    }

    /// Politely, as an upgrade does it.
    fn stop(&mut self, node: usize) -> Result<()> {
        let Some(mut running) = self.nodes[node].take() else { return Ok(()) };
        shell::signal("TERM", &[running.0.id()])?;
        running.0.wait()?;
        Ok(())
    }

    fn operate(&self, command: &[&str]) -> Result<()> {
        let address = format!("127.0.0.1:{}", self.ports[1][2]);
        shell::run(Command::new(&self.operator).args(command).args(["--address", &address]))
    }

    /// As each node sees it.
    fn wait_until_healthy(&self) -> Result<()> {
        for [_, _, admin] in &self.ports {
            let address = format!("127.0.0.1:{admin}");
            shell::until("the cluster to be healthy", || {
                let mut status = Command::new(&self.operator);
                status.args(["cluster", "status", "--address", &address]).stdout(Stdio::null()).stderr(Stdio::null());
                Ok(status.status()?.success().then_some(()))
            })?;
        }
        Ok(())
    }

    /// The first node knows by its own data that it may not take part, or another one tells it.
    fn wait_for_refusal(&self) -> Result<()> {
        const REFUSAL: &str = "lacks what the cluster has switched on";
        let is_refused = |node| fs::read_to_string(self.log(node)).is_ok_and(|log| log.contains(REFUSAL));
        shell::until(REFUSAL, || Ok((0..NODES).any(is_refused).then_some(())))
    }

    fn load(&self, binary: &Path) -> Result<Running> {
        let addresses: Vec<_> = self.ports.iter().map(|[grpc, ..]| format!("127.0.0.1:{grpc}")).collect();
        let report = File::create(self.directory.join("bench.json"))?;
        let mut bench = Command::new(binary);
        bench.args(["bench", "--json", "--concurrency", "20", "--duration", "60s", "--address", &addresses.join(",")]);
        Ok(Running(bench.stdin(Stdio::null()).stdout(report).spawn()?))
    }
}
