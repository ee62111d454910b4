//! Copies go where they belong while the cluster serves, and nothing that was acknowledged is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::{NodeId, ShardId};
use cluster::{Membership, Replication, Standing};
use consensus::{Fence, Proposal, Role};
use storage::{Batch, Kv};
use tokio::time::Instant;

use crate::harness::{Cluster, SHARDS, cell_of, deadline, number, start, until};

/// A row in the first cell of the shard.
fn key(shard: ShardId, name: &str) -> Vec<u8> {
    let cell = u16::try_from(cell_of(shard)).unwrap();
    [&cell.to_be_bytes(), name.as_bytes()].concat()
}

/// Writes through whoever leads, until it is acknowledged.
async fn write(cluster: &Cluster, shard: ShardId, name: &str) {
    let deadline = deadline();
    loop {
        assert!(Instant::now() < deadline, "{shard} takes no writes");
        let group = cluster.nodes.values().find(|node| node.leads(shard)).and_then(|node| node.group(shard));
        if let Some(group) = group
            && let Role::Leader { term, ready: true } = *group.role().borrow()
            && let Ok(seq) = group.next_seq(term).await
        {
            let mut batch = Batch::default();
            batch.put(key(shard, name), &b"value"[..]);
            if group
                .propose(Proposal { fence: Fence { term, seq, shard_epoch: 1 }, writes: batch.into() })
                .await
                .is_ok()
            {
                return;
            }
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

fn shards() -> impl Iterator<Item = ShardId> {
    (1..=SHARDS).map(ShardId)
}

/// The copies of each shard as one node knows them; none while any is on its way.
fn copies(cluster: &Cluster, at: u64) -> Option<BTreeMap<ShardId, BTreeSet<u64>>> {
    let placed = cluster.at(at).node.placement().shards();
    let is_at_rest = placed.iter().all(|shard| shard.copies.iter().all(|(_, standing)| *standing == Standing::Voter));
    let nodes = |copies: &[(NodeId, Standing)]| copies.iter().map(|(node, _)| node.0).collect();
    is_at_rest.then(|| placed.iter().map(|shard| (shard.id, nodes(&shard.copies))).collect())
}

/// Waits until the copies are as `wanted`, their groups agree, and nobody else has one.
async fn settled(cluster: &Cluster, what: &str, wanted: impl Fn(&BTreeMap<ShardId, BTreeSet<u64>>) -> bool) {
    until(what, || {
        cluster.nodes.keys().all(|&at| {
            let Some(copies) = copies(cluster, at).filter(&wanted) else { return false };
            copies.iter().filter(|(shard, _)| shard.0 != 0).all(|(shard, nodes)| {
                nodes.contains(&at) == cluster.at(at).group(*shard).is_some()
                    && cluster
                        .at(at)
                        .group(*shard)
                        .is_none_or(|group| group.voters().iter().map(|node| node.0).collect::<BTreeSet<_>>() == *nodes)
            })
        })
    })
    .await;
}

fn loads(copies: &BTreeMap<ShardId, BTreeSet<u64>>, nodes: &[u64]) -> Vec<usize> {
    let has = |node: &u64| copies.iter().filter(|(shard, nodes)| shard.0 != 0 && nodes.contains(node)).count();
    nodes.iter().map(has).collect()
}

/// Every copy that there should be has everything that was written.
async fn has_everything(cluster: &Cluster, names: &[&str]) {
    let copies = copies(cluster, *cluster.nodes.keys().next().unwrap()).unwrap();
    for (shard, nodes) in copies.into_iter().filter(|(shard, _)| shard.0 != 0) {
        for node in nodes.iter().filter(|node| cluster.nodes.contains_key(node)) {
            let kv = &cluster.storage[node].kv;
            until("the copy to be whole", || names.iter().all(|name| kv.get(&key(shard, name)).unwrap().is_some()))
                .await;
        }
    }
}

async fn everybody_answers(cluster: &Cluster) {
    for node in cluster.nodes.values() {
        for shard in shards() {
            let response = node.node.router().history(start(shard, ""), deadline()).await.unwrap();
            assert!(cluster.nodes.contains_key(&number(&response.body)));
        }
        let cover = node.node.router().cover();
        let mut covered: Vec<_> = cover.nodes.values().flatten().chain(&cover.led_by_others).copied().collect();
        covered.sort_unstable();
        assert!(covered.into_iter().eq(shards()), "{cover:?}");
    }
}

#[tokio::test]
async fn a_new_node_gets_its_share_and_gives_it_back() {
    let mut cluster = Cluster::start(3).await;
    for shard in shards() {
        write(&cluster, shard, "before").await;
    }
    cluster.join(4).await.unwrap();
    settled(&cluster, "even copies", |copies| loads(copies, &[1, 2, 3, 4]) == [3; 4]).await;
    for shard in shards() {
        write(&cluster, shard, "between").await;
    }
    has_everything(&cluster, &["before", "between"]).await;
    everybody_answers(&cluster).await;

    // One that founded the cluster leaves it.
    let placement = cluster.at(4).node.placement();
    assert!(placement.remove_dead(NodeId(1), deadline()).await.is_err(), "it lives");
    placement.decommission(NodeId(1), deadline()).await.unwrap();
    settled(&cluster, "the node to be empty", |copies| copies.values().all(|nodes| !nodes.contains(&1))).await;
    // It is still there for its clients, and goes by itself.
    cluster.at(1).node.emptied().await;
    assert_eq!(placement.nodes()[0].membership, Membership::Decommissioning);
    assert!(cluster.at(1).node.retire().await);
    until("the node to be removed", || placement.nodes()[0].membership == Membership::Removed).await;
    let reason = cluster.at(1).node.refused().await;
    assert!(reason.contains("node 1 was removed from the cluster"), "{reason}");
    cluster.stop(1).await;
    for shard in shards() {
        write(&cluster, shard, "after").await;
    }
    has_everything(&cluster, &["before", "between", "after"]).await;
    everybody_answers(&cluster).await;
    // It does not come back, and what it had is deleted.
    for shard in shards() {
        assert_eq!(cluster.storage[&1].kv.get(&key(shard, "before")).unwrap(), None);
    }
    cluster.start_node(1).await.unwrap();
    assert!(cluster.at(1).node.refused().await.contains("was removed"));
}

#[tokio::test]
async fn a_node_that_stays_dead_is_replaced() {
    let mut cluster = Cluster::new(3);
    cluster.replication = Replication { replace_dead_after: Duration::from_millis(1500), ..Replication::default() };
    let mut cluster = cluster.started().await;
    for shard in shards() {
        write(&cluster, shard, "before").await;
    }
    cluster.kill(3);
    for shard in shards() {
        write(&cluster, shard, "between").await;
    }
    // Now there is somebody who can take its place.
    cluster.join(4).await.unwrap();
    settled(&cluster, "copies elsewhere", |copies| copies.values().all(|nodes| *nodes == [1, 2, 4].into())).await;
    has_everything(&cluster, &["before", "between"]).await;
    everybody_answers(&cluster).await;
    // The dead node comes back: what it has is old, and makes room for new copies.
    cluster.start_node(3).await.unwrap();
    settled(&cluster, "even copies", |copies| loads(copies, &[1, 2, 3, 4]) == [3; 4]).await;
    has_everything(&cluster, &["before", "between"]).await;
}

#[tokio::test]
async fn five_founders_keep_three_copies() {
    let cluster = Cluster::start(5).await;
    let is_even = |copies: &BTreeMap<ShardId, BTreeSet<u64>>| {
        let loads = loads(copies, &[1, 2, 3, 4, 5]);
        let shards = copies.iter().all(|(shard, nodes)| nodes.len() == if shard.0 == 0 { 5 } else { 3 });
        shards && loads.iter().max().unwrap() - loads.iter().min().unwrap() <= 1
    };
    settled(&cluster, "three copies", is_even).await;
    everybody_answers(&cluster).await;
    // An operator moves one.
    let placement = cluster.at(1).node.placement();
    placement.pause_rebalancing(deadline()).await.unwrap();
    let copies = copies(&cluster, 1).unwrap();
    let from = *copies[&ShardId(1)].first().unwrap();
    let to = (1..=5).find(|node| !copies[&ShardId(1)].contains(node)).unwrap();
    placement.move_replica(ShardId(1), NodeId(from), NodeId(to), deadline()).await.unwrap();
    settled(&cluster, "the copy to move", |copies| {
        copies[&ShardId(1)].contains(&to) && !copies[&ShardId(1)].contains(&from)
    })
    .await;
    everybody_answers(&cluster).await;
}
