//! What groups cost that are awake and have nothing to do, and that they still elect in time.

use std::time::Duration;

use base::NodeId;
use openraft::raft::VoteRequest;
use openraft::rt::WatchReceiver as _;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::harness::*;
use crate::gather::NODE;
use crate::types::{Vote, log_id};
use crate::{Config, Role};

const PULSES: u32 = 50;

fn sleepless() -> Config {
    Config { sleep_after: None, ..config() }
}

/// At how many moments a replica does anything, within [`PULSES`]. Raft publishes its metrics after each turn.
async fn wake_ups(cluster: &Cluster, id: u64) -> usize {
    let mut metrics = cluster.group(id).shared.raft.metrics();
    drop(metrics.borrow_and_update());
    let (end, mut moments) = (Instant::now() + cluster.config.heartbeat_interval * PULSES, Vec::new());
    while timeout_at(end, metrics.changed()).await.is_ok() {
        moments.push(Instant::now());
    }
    moments.dedup();
    moments.len()
}

#[tokio::test(start_paused = true)]
async fn replicas_wake_up_for_heartbeats_and_their_answers_only() {
    for (nodes, of_leader) in [(3, 2 * PULSES as usize), (1, 0)] {
        let cluster = Cluster::start(nodes, sleepless()).await;
        let (leader, _) = cluster.leader().await;
        sleep(Duration::from_millis(5_050)).await;
        for id in cluster.up() {
            assert_eq!(wake_ups(&cluster, id).await, if id == leader { of_leader } else { PULSES as usize });
        }
    }
}

#[tokio::test(start_paused = true)]
async fn heartbeats_of_all_groups_are_one_message_for_each_node() {
    let cluster = Cluster::start(3, sleepless()).await;
    for group in GROUP + 1..GROUP + 10 {
        sleep(Duration::from_millis(70)).await;
        for id in cluster.up() {
            cluster.host(id).start_group(group, [1, 2, 3].map(NodeId).into(), Vec::new(), None).await.unwrap();
        }
    }
    sleep(Duration::from_secs(5)).await;
    let before = cluster.net.messages(NODE);
    sleep(cluster.config.heartbeat_interval * PULSES).await;
    assert_eq!(cluster.net.messages(NODE) - before, u64::from(2 * PULSES), "the first founder leads all");
}

#[tokio::test(start_paused = true)]
async fn a_follower_campaigns_when_its_lease_and_its_timeout_are_over() {
    const ELECTION: Duration = Duration::from_millis(80);
    for phase in 0..20 {
        let mut cluster = Cluster::seeded(3, sleepless(), phase);
        for id in 1..=3 {
            cluster.restart(id).await;
            sleep(Duration::from_millis(phase * 7)).await;
        }
        let (leader, term) = cluster.leader().await;
        sleep(Duration::from_millis(5_000 + phase * 10)).await;
        cluster.crash(leader).await;
        let died = Instant::now();
        cluster.leader_among(&cluster.up(), term).await;
        assert!(died.elapsed() <= cluster.config.election_timeout_max * 2 + ELECTION, "{phase}: {:?}", died.elapsed());
    }
}

/// With the time that it is waited for, and the way, the answers would come too late for all groups, with each pulse.
#[tokio::test(start_paused = true)]
async fn a_group_that_is_stuck_at_a_far_follower_does_not_cost_the_others_their_quorum() {
    let cluster = Cluster::start(3, sleepless()).await;
    let (leader, term) = cluster.leader().await;
    for id in cluster.up() {
        cluster.host(id).start_group(GROUP + 1, [1, 2].map(NodeId).into(), Vec::new(), None).await.unwrap();
    }
    cluster.net.slow_down(2, Duration::from_millis(80));
    sleep(Duration::from_secs(5)).await;
    let other = cluster.host(leader).group(GROUP + 1).unwrap();
    let role = other.status().role;
    assert!(matches!(role, Role::Leader { .. }));

    cluster.nodes[&2].disk.set_sync_latency(PATIENCE);
    let vote = VoteRequest {
        vote: Vote::new(term.0 + 1, 3),
        last_log_id: Some(log_id(term.0, 99)),
        leadership_transfer_from: Some(Vote::new_committed(term.0, leader)),
    };
    let stuck = cluster.group(2);
    assert!(timeout(Duration::from_secs(20), stuck.shared.raft.vote(vote)).await.is_err(), "it waits for its disk");
    assert_eq!(other.status().role, role);
}
