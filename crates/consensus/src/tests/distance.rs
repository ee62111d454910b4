//! Answers that are late, by a long way or by a queue, cost no leadership. Those that never come do.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::harness::*;
use crate::{Config, Role};

fn slow_down(cluster: &Cluster, millis: u64) {
    cluster.up().into_iter().for_each(|id| cluster.net.slow_down(id, Duration::from_millis(millis)));
}

#[tokio::test(start_paused = true)]
async fn a_group_around_the_world_writes_reads_and_sleeps_in_one_term() {
    for millis in [190, 230, 270, 300] {
        for sleep_after in [None, Some(Duration::from_secs(2))] {
            let cluster = Cluster::start(3, Config { sleep_after, ..config() }).await;
            slow_down(&cluster, millis);
            let (leader, term) = cluster.leader().await;
            let group = cluster.group(leader);
            for seq in 1..=10 {
                timeout(PATIENCE, group.read_barrier(term)).await.unwrap().unwrap();
                group.propose(proposal(term, seq, put("key", "1"))).await.unwrap();
                let until = Instant::now() + Duration::from_secs(5);
                while Instant::now() < until && !group.status().asleep {
                    sleep(Duration::from_millis(10)).await;
                }
                // Until no heartbeat is on its way any more.
                sleep(Duration::from_millis(700 + 30 * seq)).await;
                let asleep = [1, 2, 3].map(|id| cluster.group(id).status().asleep);
                assert_eq!(asleep, [sleep_after.is_some(); 3], "{millis} ms");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn followers_go_on_hearing_a_leader_whose_lease_has_lapsed() {
    let cluster = Cluster::start(3, Config { sleep_after: None, ..config() }).await;
    let (leader, term) = cluster.leader().await;
    sleep(Duration::from_secs(1)).await;
    slow_down(&cluster, 500);
    sleep(Duration::from_secs(2)).await;
    cluster.net.heal();
    sleep(Duration::from_secs(5)).await;
    assert_eq!(cluster.group(leader).status().role, Role::Leader { term, ready: true });
}

/// The one that both sides reach gives no vote as long as it hears the leader.
#[tokio::test(start_paused = true)]
async fn a_leader_with_one_follower_of_four_makes_way() {
    let mut cluster = Cluster::start(5, Config { sleep_after: None, ..config() }).await;
    let (leader, term) = cluster.leader().await;
    sleep(Duration::from_secs(1)).await;
    let [hub, dead, one, other] = [0, 1, 2, 3].map(|step| (leader + step) % 5 + 1);
    cluster.crash(dead).await;
    cluster.net.isolate(leader, &[one, other]);
    let began = Instant::now();
    cluster.leader_among(&[hub, one, other], term).await;
    assert!(began.elapsed() < Duration::from_secs(6), "{:?}", began.elapsed());
}

/// Asleep, the first leader has not given up. Were the vote of the second for it, it would take that for its own
/// candidacy, and go on leading its old term.
#[tokio::test(start_paused = true)]
async fn a_leader_that_slept_through_a_term_hears_that_the_next_gave_up() {
    let mut cluster = Cluster::start(3, Config { sleep_after: Some(Duration::from_secs(2)), ..config() }).await;
    let (first, term) = cluster.leader().await;
    sleep(Duration::from_secs(6)).await;
    assert!(first == 1 && cluster.group(first).status().asleep);
    cluster.net.isolate(first, &[2, 3]);
    let (second, next) = cluster.leader_among(&[2, 3], term).await;
    cluster.crash(5 - second).await;
    let mut role = cluster.group(second).role();
    timeout(PATIENCE, role.wait_for(|role| !matches!(role, Role::Leader { .. }))).await.unwrap().unwrap();
    assert_eq!(cluster.group(first).status().role, Role::Leader { term, ready: true });

    cluster.net.heal();
    cluster.net.silence_after(second, 0);
    assert!(cluster.group(first).read_barrier(term).await.is_err());
    sleep(Duration::from_millis(500)).await;
    assert!(matches!(cluster.group(first).status().role, Role::Follower { leader: None, .. }));
    cluster.net.heal();
    let (third, last) = cluster.leader_among(&[first, second], next).await;
    cluster.group(third).propose(proposal(last, 1, put("key", "1"))).await.unwrap();
}
