//! Groups without work sleep, wake up in no time, and are never asleep without a leader.

use std::time::Duration;

use base::{NodeId, Term};
use tokio::time::{Instant, sleep, timeout};

use super::harness::*;
use crate::gather::NODE;
use crate::{Config, Role};

const LONG: Duration = Duration::from_secs(600);

fn sleepy() -> Config {
    Config { sleep_after: Some(Duration::from_secs(1)), ..config() }
}

async fn all_asleep(cluster: &Cluster) {
    let asleep = async {
        while !cluster.up().iter().all(|id| cluster.group(*id).status().asleep) {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(PATIENCE, asleep).await.expect("the group falls asleep");
}

async fn sleeping_cluster() -> (Cluster, u64, Term) {
    let cluster = Cluster::start(3, sleepy()).await;
    let (leader, term) = cluster.leader().await;
    cluster.group(leader).propose(proposal(term, 1, put("key", "1"))).await.unwrap();
    all_asleep(&cluster).await;
    assert_eq!(cluster.leader().await, (leader, term));
    (cluster, leader, term)
}

fn others(leader: u64) -> [u64; 2] {
    [leader % 3 + 1, (leader + 1) % 3 + 1]
}

#[tokio::test(start_paused = true)]
async fn an_idle_group_sleeps_for_long_and_wakes_up_in_no_time() {
    let (cluster, leader, term) = sleeping_cluster().await;
    let group = cluster.group(leader);
    let before = (cluster.net.messages(GROUP), cluster.net.messages(NODE));
    sleep(LONG).await;
    assert_eq!(cluster.net.messages(GROUP), before.0, "it says nothing while it sleeps");
    // Two nodes ask the third whether it lives, for all groups at once.
    let asked = cluster.net.messages(NODE) - before.1;
    assert!(asked <= 2 * (LONG.as_secs() + 1), "{asked} questions");
    let start = Instant::now();
    let index = group.propose(proposal(term, 2, put("key", "2"))).await.unwrap().index;
    group.applied(index).await;
    // The timer of tokio is as fine as a millisecond.
    assert!(start.elapsed() < Duration::from_millis(10), "took {:?}", start.elapsed());
    cluster.applied_everywhere(index).await;
    assert!(start.elapsed() < config().heartbeat_interval * 2, "followers took {:?}", start.elapsed());
    all_asleep(&cluster).await;
    let start = Instant::now();
    group.read_barrier(term).await.unwrap();
    assert!(start.elapsed() < Duration::from_millis(10), "took {:?}", start.elapsed());
    sleep(LONG).await;
    assert_eq!(cluster.leader().await, (leader, term), "nobody campaigned");
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_dies_while_all_sleep_is_replaced() {
    for is_told in [true, false] {
        let (mut cluster, leader, term) = sleeping_cluster().await;
        sleep(LONG).await;
        cluster.crash(leader).await;
        let start = Instant::now();
        if is_told {
            for id in others(leader) {
                cluster.group(id).leader_died(NodeId(leader));
            }
            cluster.group(others(leader)[0]).campaign().await;
        }
        let (new, next) = cluster.leader_among(&others(leader), term).await;
        let patience = if is_told { Duration::from_millis(10) } else { Duration::from_secs(6) };
        assert!(start.elapsed() < patience, "took {:?}", start.elapsed());
        cluster.group(new).propose(proposal(next, 1, put("key", "2"))).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn who_wakes_up_late_has_only_its_election_timeout_left() {
    for phase in 0..10 {
        let (mut cluster, leader, term) = sleeping_cluster().await;
        sleep(Duration::from_millis(3_000 + phase * 130)).await;
        cluster.crash(leader).await;
        let start = Instant::now();
        for id in others(leader) {
            cluster.group(id).leader_died(NodeId(leader));
        }
        cluster.leader_among(&others(leader), term).await;
        assert!(start.elapsed() <= config().election_timeout_max, "{phase}: {:?}", start.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_restarts_at_once_is_replaced() {
    let (mut cluster, leader, term) = sleeping_cluster().await;
    cluster.crash(leader).await;
    cluster.restart(leader).await;
    let start = Instant::now();
    cluster.leader_among(&[1, 2, 3], term).await;
    assert!(start.elapsed() < Duration::from_secs(5), "took {:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_restarts_does_not_depose_the_leader() {
    let (mut cluster, leader, term) = sleeping_cluster().await;
    for id in others(leader) {
        cluster.crash(id).await;
        sleep(Duration::from_secs(3)).await;
        cluster.restart(id).await;
        all_asleep(&cluster).await;
    }
    assert_eq!(cluster.leader().await, (leader, term));
}

/// The old leader sleeps through the election of the next one.
#[tokio::test(start_paused = true)]
async fn a_leader_that_wakes_up_reads_nothing_stale() {
    for pause in [0, 100, 500, 3000].map(Duration::from_millis) {
        let (cluster, leader, term) = sleeping_cluster().await;
        let old = cluster.group(leader);
        cluster.net.isolate(leader, &others(leader));
        for id in others(leader) {
            cluster.group(id).leader_died(NodeId(leader));
        }
        cluster.group(others(leader)[0]).campaign().await;
        let (new, next) = cluster.leader_among(&others(leader), term).await;
        cluster.group(new).propose(proposal(next, 1, put("key", "2"))).await.unwrap();
        assert!(old.status().asleep);
        sleep(pause).await;
        let read = timeout(Duration::from_secs(5), old.read_barrier(term)).await;
        assert!(!matches!(read, Ok(Ok(()))), "a read {pause:?} after the next leader wrote");
        cluster.net.heal();
        all_asleep(&cluster).await;
        assert_eq!(*old.role().borrow(), Role::Follower { term: next, leader: Some(NodeId(new)) });
    }
}

#[tokio::test(start_paused = true)]
async fn a_group_with_a_replica_that_lags_does_not_sleep() {
    let (mut cluster, leader, term) = sleeping_cluster().await;
    let [away, present] = others(leader);
    cluster.crash(away).await;
    let index = cluster.group(leader).propose(proposal(term, 2, put("key", "2"))).await.unwrap().index;
    sleep(Duration::from_secs(20)).await;
    assert!(!cluster.group(leader).status().asleep);
    cluster.group(present).applied(index).await;
    cluster.restart(away).await;
    cluster.applied_everywhere(index).await;
    all_asleep(&cluster).await;
    assert_eq!(cluster.leader().await, (leader, term));
}

#[tokio::test(start_paused = true)]
async fn leadership_moves_from_a_sleeping_leader() {
    let (mut cluster, leader, term) = sleeping_cluster().await;
    let [target, dead] = others(leader);
    sleep(LONG).await;
    cluster.crash(dead).await;
    assert!(cluster.group(leader).transfer_leader(NodeId(dead)).await.is_err(), "to the dead");
    cluster.group(leader).transfer_leader(NodeId(target)).await.unwrap();
    cluster.leader_among(&[target], term).await;
}

#[tokio::test(start_paused = true)]
async fn nobody_relies_on_a_leader_that_handed_over_to_the_dead() {
    let (mut cluster, leader, term) = sleeping_cluster().await;
    let [target, away] = others(leader);
    cluster.net.isolate(away, &[leader, target]);
    let group = cluster.group(leader);
    let tenure = group.tenure().await;
    let cut_off = async {
        sleep(Duration::from_millis(300)).await;
        cluster.net.isolate(target, &[leader]);
        drop(tenure);
    };
    let (moved, ()) = tokio::join!(group.transfer_leader(NodeId(target)), cut_off);
    assert!(moved.is_err());
    assert!(cluster.group(away).status().asleep, "the case is another one");
    cluster.crash(target).await;
    cluster.net.heal();
    cluster.leader_among(&[leader, away], term).await;
}
