//! Commits that nobody waits for in the store are applied together, and all others at once.

use std::time::Duration;

use base::{NodeId, Term};
use storage::MemoryKv;
use tokio::time::{Instant, sleep};

use super::harness::*;
use crate::Group;
use crate::nap::NAP;
use crate::types::METADATA;

/// All that is ready runs before the clock moves.
const MOMENT: Duration = Duration::from_millis(1);

async fn commit(group: &Group, term: Term, seq: u64, bytes: usize) -> u64 {
    let proposed = group.propose(proposal(term, seq, put("key", &"x".repeat(bytes)))).await.unwrap();
    sleep(MOMENT).await;
    proposed.index
}

/// How often the store was written for so many commits, and how many waited at most.
async fn writes_and_lag(group: &Group, term: Term, commits: u64, bytes: usize) -> (usize, u64) {
    let (mut applied, mut lag) = (vec![group.applied_index()], 0);
    for seq in 1..=commits {
        lag = lag.max(commit(group, term, seq, bytes).await - group.applied_index());
        applied.push(group.applied_index());
    }
    applied.dedup();
    (applied.len() - 1, lag)
}

#[tokio::test(start_paused = true)]
async fn a_nap_ends_with_its_time_and_the_first_commit_after_a_rest_takes_none() {
    let cluster = Cluster::start(1, config()).await;
    let (term, group) = (cluster.leader().await.1, cluster.group(1));
    sleep(NAP).await;
    let first = commit(&group, term, 1, 1).await;
    let second = commit(&group, term, 2, 1).await;
    sleep(NAP / 2).await;
    assert_eq!(group.applied_index(), first);
    sleep(NAP / 2).await;
    assert_eq!(group.applied_index(), second);
}

#[tokio::test(start_paused = true)]
async fn what_waits_is_bounded_in_entries_and_in_bytes() {
    for (bytes, expected) in [(1, (2, 63)), (20 << 10, (32, 3)), (64 << 10, (128, 0))] {
        let cluster = Cluster::start(1, config()).await;
        let (_, term) = cluster.leader().await;
        assert_eq!(writes_and_lag(&cluster.group(1), term, 128, bytes).await, expected, "{bytes}");
    }
}

#[tokio::test(start_paused = true)]
async fn who_waits_for_the_store_waits_for_no_nap() {
    let cluster = Cluster::start(1, config()).await;
    let (term, group) = (cluster.leader().await.1, cluster.group(1));
    for seq in 1..=3 {
        let index = commit(&group, term, seq, 1).await;
        assert!(group.applied_index() < index);
        let asked = Instant::now();
        group.caught_up().await;
        assert_eq!((group.applied_index(), asked.elapsed()), (index, Duration::ZERO));
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_is_ready_without_a_nap() {
    let cluster = Cluster::start(3, config()).await;
    let (leader, term) = cluster.leader().await;
    let next = leader % 3 + 1;
    let index = commit(&cluster.group(leader), term, 1, 1).await;
    cluster.group(next).applied(index).await;
    let napped = Instant::now();
    cluster.group(leader).transfer_leader(NodeId(next)).await.unwrap();
    cluster.leader_among(&[next], term).await;
    assert!(napped.elapsed() < NAP / 2, "{:?}", napped.elapsed());
}

#[tokio::test(start_paused = true)]
async fn group_0_takes_no_naps() {
    let cluster = Cluster::start(1, config()).await;
    let group = cluster.host(1).start_group(METADATA, vec![NodeId(1)], Vec::new(), None).await.unwrap();
    group.applied(1).await;
    sleep(MOMENT).await;
    assert_eq!(writes_and_lag(&group, Term(1), 10, 1).await, (10, 0));
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_in_a_nap_leaves_nothing_to_replay() {
    let mut cluster = Cluster::start(1, config()).await;
    let (term, group) = (cluster.leader().await.1, cluster.group(1));
    assert!(commit(&group, term, 1, 3).await > group.applied_index());
    cluster.stop(1).await;
    cluster.nodes[&1].kv.power_cut(0);
    assert_eq!(cluster.get(1, "key").as_deref(), Some("xxx"));
}

#[tokio::test(start_paused = true)]
async fn a_crash_in_a_nap_loses_nothing() {
    let mut cluster = Cluster::start(1, config()).await;
    let (term, group) = (cluster.leader().await.1, cluster.group(1));
    assert!(commit(&group, term, 1, 3).await > group.applied_index());
    cluster.crash(1).await;
    cluster.restart(1).await;
    cluster.leader().await;
    assert_eq!(cluster.get(1, "key").as_deref(), Some("xxx"));
}

/// The hint rides with entries 16 and 32, and tells of those before them.
#[tokio::test(start_paused = true)]
async fn a_replica_that_starts_without_a_leader_applies_what_its_last_hint_tells() {
    let mut cluster = Cluster::start(3, config()).await;
    let (leader, term) = cluster.leader().await;
    let mut seq = 1;
    while commit(&cluster.group(leader), term, seq, 1).await < 40 {
        seq += 1;
    }
    for id in 1..=3 {
        cluster.crash(id).await;
    }
    // Nothing was checkpointed.
    cluster.nodes.get_mut(&leader).unwrap().kv = MemoryKv::new();
    cluster.restart(leader).await;
    sleep(NAP).await;
    assert_eq!(cluster.group(leader).applied_index(), 31);
}
