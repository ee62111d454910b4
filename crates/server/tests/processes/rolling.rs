//! Nodes that leave politely: three are restarted one after the other under load, and the
//! load, which repeats a call once as SDKs do, notices nothing.

use std::path::PathBuf;

use crate::process::{Process, free_port, path, run, text};

pub(crate) struct Node {
    file: PathBuf,
    pub(crate) grpc: String,
    admin: String,
}

impl Node {
    pub(crate) fn start(&self) -> Process {
        let mut process = Process::spawn(&["server", "run", "--config", path(&self.file)]);
        process.wait_for("gRPC on");
        process
    }

    pub(crate) fn ask(&self, command: &[&str]) -> serde_json::Value {
        let answer = run(&[command, &["-o", "json", "--address", &self.admin]].concat());
        serde_json::from_slice(&answer.stdout).unwrap_or_default()
    }
}

pub(crate) fn three(dir: &std::path::Path) -> Vec<Node> {
    let port = || format!("127.0.0.1:{}", free_port());
    let members: Vec<_> = (1..=3).map(|id| format!("{id}={}", port())).collect();
    let node = |id: usize| {
        let node = Node { file: dir.join(format!("n{id}.toml")), grpc: port(), admin: port() };
        let data = dir.join(format!("data-{id}"));
        let text = format!(
            "[node]\nid = {id}\ndata-dir = {data:?}\n[cluster]\nmembers = {members:?}\nshards = 8\n\
             [listen]\ngrpc = {:?}\nadmin = {:?}\n[drain]\ninitial-wait = \"100ms\"\n",
            node.grpc, node.admin,
        );
        std::fs::write(&node.file, text).expect("written");
        node
    };
    (1..=3).map(node).collect()
}

/// Returns when they are a healthy cluster.
pub(crate) fn start_all(nodes: &[Node]) -> Vec<Process> {
    let mut processes: Vec<_> =
        nodes.iter().map(|node| Process::spawn(&["server", "run", "--config", path(&node.file)])).collect();
    processes.iter_mut().for_each(|process| drop(process.wait_for("gRPC on")));
    wait_until_well(nodes, 0);
    processes
}

/// All nodes see a healthy cluster, whose shards have done something since `before`.
fn wait_until_well(nodes: &[Node], before: u64) {
    let is_well = |node: &Node| node.ask(&["cluster", "status"])["verdict"] == "healthy";
    while !nodes.iter().all(is_well) || entries(&nodes[0]) <= before {}
}

/// How many entries the shards have committed together.
fn entries(node: &Node) -> u64 {
    let shards = node.ask(&["shard", "list"]);
    shards.as_array().into_iter().flatten().filter_map(|shard| shard["committed"].as_u64()).sum()
}

#[test]
fn a_rolling_restart_under_load_fails_no_operation() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = three(dir.path());
    let mut processes = start_all(&nodes);

    let addresses = nodes.iter().map(|node| node.grpc.as_str()).collect::<Vec<_>>().join(",");
    let load = ["bench", "--address", &addresses, "-c", "6", "--retries", "1", "--duration", "1h", "--json"];
    // What is done during a warm-up is not counted, and all may be over by its end.
    let mut load = Process::spawn(&[&load[..], &["--warmup", "0s"]].concat());
    for (node, process) in nodes.iter().zip(&mut processes) {
        wait_until_well(&nodes, entries(&nodes[0]) + 50);
        process.signal("TERM");
        let (status, _, errors) = process.end();
        assert!(status.success(), "{status}: {errors}");
        *process = node.start();
    }
    wait_until_well(&nodes, entries(&nodes[0]) + 50);
    load.signal("INT");
    let (status, report, errors) = load.end();
    let report: serde_json::Value = serde_json::from_str(&report).unwrap_or_default();
    assert!(status.success(), "{errors} {report:#}");
    assert_eq!(report["verified"]["failed_operations"], 0, "{report:#}");
    assert!(report["completed"].as_u64() > Some(0), "{report:#}");
}

#[test]
fn a_drained_node_does_nothing_that_others_can_do() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = three(dir.path());
    let _processes = start_all(&nodes);
    // By way of another node.
    let to_first = ["--address", &nodes[0].admin];
    let drained = run(&[&["node", "drain", "2", "--wait"], &to_first[..]].concat());
    assert!(drained.status.success(), "{}", text(&drained.stderr));
    assert!(text(&drained.stdout).ends_with("node 2 is drained: it can be stopped\n"), "{}", text(&drained.stdout));
    let leads = |nodes: &[Node]| nodes[0].ask(&["node", "list"])[1]["leads"].as_u64();
    while leads(&nodes) != Some(0) {}
    let unknown = run(&[&["node", "drain", "7"], &to_first[..]].concat());
    assert_eq!((unknown.status.code(), text(&unknown.stderr)), (Some(1), "Error: there is no node 7\n".to_owned()));

    let undrained = run(&[&["node", "undrain", "2"], &to_first[..]].concat());
    assert!(undrained.status.success(), "{}", text(&undrained.stderr));
    while leads(&nodes) == Some(0) {}
}
