//! Three nodes, whose disks fill up or stall one after the other.

use std::future::Future;
use std::time::Duration;

use base::NodeId;
use cluster::{Member, Stall};
use consensus::Role;
use server::assembly::Options;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};

use crate::injected::{Fails, Node, SEGMENT_BYTES};

const RESERVE_BYTES: u64 = 64 * SEGMENT_BYTES;
const PATIENCE: Duration = Duration::from_secs(60);
const STALL_TIMEOUT: Duration = Duration::from_secs(1);

async fn until<F: Future<Output = bool>>(what: &str, mut is_so: impl FnMut() -> F) {
    let deadline = Instant::now() + PATIENCE;
    while !is_so().await {
        assert!(Instant::now() < deadline, "not {what}");
        sleep(Duration::from_millis(20)).await;
    }
}

fn is_refusal_for(result: &Result<bytes::Bytes, Status>, node: &str) -> bool {
    matches!(result, Err(status) if status.code() == Code::ResourceExhausted && status.message().contains(node))
}

fn leads_anything(node: &Node) -> bool {
    let mut groups = node.running.node().groups().into_iter().map(|(_, group)| group);
    groups.any(|group| matches!(*group.role().borrow(), Role::Leader { .. }))
        || matches!(*node.running.node().metadata_group().role().borrow(), Role::Leader { .. })
}

async fn nodes() -> Vec<Node> {
    let address = || format!("127.0.0.1:{}", base::free_port().unwrap());
    let members: Vec<_> = (1..=3).map(|id| Member { id: NodeId(id), peer_address: address() }).collect();
    // Together: a new cluster waits for all of its nodes.
    let nodes = futures_util::future::join_all((1..=3).map(async |id| {
        let consensus = consensus::Config { log_keep_bytes: 4 << 10, ..Default::default() };
        let mut options = Options { members: members.clone(), shards: 2, consensus, ..Options::single(NodeId(id)) };
        // A shard waits for its store at once.
        (options.stall_timeout, options.history.unapplied_bytes_max) = (Some(STALL_TIMEOUT), 1);
        Node::with(options, RESERVE_BYTES).await
    }))
    .await;
    for node in &nodes {
        node.running.ready().await;
        until("serving", async || node.begin().await.is_ok()).await;
    }
    nodes
}

#[tokio::test(flavor = "multi_thread")]
async fn a_majority_with_room_goes_on_and_a_minority_is_spared() {
    let nodes = nodes().await;
    let [first, second, third] = &nodes[..] else { panic!("three nodes") };

    // Next to nothing is left on one node. It leads no more and takes no more entries, and
    // the others go on, through whichever node they are asked.
    let room = 4 * SEGMENT_BYTES;
    first.disk.set_capacity(Some(first.disk.used() + room));
    let is_short = || first.running.node().disk_shortage().is_some();
    until("led by others", async || is_short() && !leads_anything(first)).await;
    until("serving through all nodes", async || {
        first.begin().await.is_ok() && second.begin().await.is_ok() && third.begin().await.is_ok()
    })
    .await;
    let before = first.disk.used();
    for _ in 0..2_000 {
        until("begun", async || second.begin().await.is_ok()).await;
    }
    assert!(first.disk.used() <= before + room, "what others write does not fill its disk");

    // Now there is no majority with room.
    second.disk.set_capacity(Some(second.disk.used() + RESERVE_BYTES / 2));
    until("refused by all nodes", async || {
        let mut refused = 0;
        for node in &nodes {
            refused += u32::from(is_refusal_for(&node.begin().await, "node 2"));
        }
        refused == 3
    })
    .await;

    // With room again, all of them serve and all of them hold the same.
    for node in &nodes {
        node.disk.set_capacity(None);
    }
    until_all_are_well(&nodes).await;
    assert!(first.rows() > 2_000);
}

/// Has work done through the node until `watched` is as far as that.
async fn work_until(through: &Node, watched: &Node, stall: Stall) {
    let mut stalls = watched.running.node().stall();
    let work = until("stalled", async || {
        let _maybe = through.begin().await;
        false
    });
    tokio::select! {
        () = work => {}
        reached = stalls.wait_for(|now| *now == stall) => drop(reached.unwrap()),
    }
}

/// With so many in a row, of both shards.
async fn until_it_serves(node: &Node) {
    until("serving", async || {
        for _ in 0..30 {
            if node.begin().await.is_err() {
                return false;
            }
        }
        true
    })
    .await;
}

async fn until_all_are_well(nodes: &[Node]) {
    for node in nodes {
        until_it_serves(node).await;
    }
    until("the same everywhere", async || nodes.iter().all(|node| node.rows() == nodes[0].rows())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_store_is_stalled_stands_aside_unless_it_is_needed() {
    let mut nodes = nodes().await;
    let leads = |node: &Node| {
        node.running.node().groups().iter().any(|(_, group)| matches!(*group.role().borrow(), Role::Leader { .. }))
    };
    nodes.sort_by_cached_key(|node| !leads(node));
    let [first, second, third] = &nodes[..] else { panic!("three nodes") };

    first.kv.set(Fails::Room);
    work_until(third, first, Stall::Aside).await;
    until_it_serves(third).await;
    until("told so", async || first.begin().await.is_err_and(|status| status.message().contains("is stalled"))).await;

    second.kv.set(Fails::Room);
    work_until(third, second, Stall::Told).await;
    assert!(timeout(2 * STALL_TIMEOUT, work_until(third, second, Stall::Aside)).await.is_err(), "it is needed");

    first.kv.set(Fails::Nothing);
    second.kv.set(Fails::Nothing);
    until_all_are_well(&nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_log_is_stalled_stands_aside() {
    let nodes = nodes().await;
    // The one dials the others, the other is dialled.
    for stalled in [&nodes[0], &nodes[2]] {
        stalled.disk.set_sync_latency(4 * STALL_TIMEOUT);
        work_until(&nodes[1], stalled, Stall::Aside).await;
        until("missed", async || nodes[1].running.node().router().live_nodes().len() == 2).await;
        stalled.disk.set_sync_latency(Duration::ZERO);
        until_all_are_well(&nodes).await;
    }
}
