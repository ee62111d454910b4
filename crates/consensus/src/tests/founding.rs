//! A majority of the founders is enough at every step of a group's first election.

use base::Term;
use tokio::time::sleep;

use super::harness::*;

/// More than the first founder sends to another one until that has applied an entry.
const REQUESTS_EACH: u32 = 6;

/// Returns whether the first founder had committed anything.
async fn lose_the_first_founder(nodes: u64, requests: u32, restarted: &[u64]) -> bool {
    let mut cluster = Cluster::stopped(nodes, config());
    cluster.net.silence_after(1, requests);
    for id in (1..=nodes).rev() {
        cluster.restart(id).await;
    }
    // Before anybody else has a reason to campaign.
    sleep(cluster.config.election_timeout_min).await;
    let had_committed = cluster.group(1).status().committed_index > 0;
    cluster.crash(1).await;
    for &id in restarted {
        cluster.crash(id).await;
        cluster.restart(id).await;
    }
    let (leader, term) = cluster.leader().await;
    let index = cluster.group(leader).propose(proposal(term, 1, put("key", "value"))).await.unwrap().index;
    cluster.net.heal();
    cluster.restart(1).await;
    cluster.applied_everywhere(index).await;
    assert_eq!(cluster.get(1, "key").as_deref(), Some("value"));
    had_committed
}

#[tokio::test(start_paused = true)]
async fn the_first_founder_may_die_after_any_of_its_requests() {
    for (nodes, restarted) in [(3, &[][..]), (3, &[2]), (3, &[2, 3]), (5, &[])] {
        let mut had_committed = false;
        for requests in 0..=REQUESTS_EACH * (nodes - 1) {
            had_committed = lose_the_first_founder(nodes.into(), requests, restarted).await;
        }
        assert!(had_committed, "the whole founding was gone through");
    }
}

#[tokio::test(start_paused = true)]
async fn the_others_leave_the_first_election_to_a_founder_that_is_a_little_late() {
    let mut cluster = Cluster::stopped(3, config());
    cluster.restart(2).await;
    cluster.restart(3).await;
    sleep(cluster.config.election_timeout_max * 3 / 2).await;
    cluster.restart(1).await;
    assert_eq!(cluster.leader().await, (1, Term(1)));
}
