//! The log of a leader stays bounded beside a follower that answers, but is behind.

use std::time::Duration;

use openraft::rt::WatchReceiver as _;

use super::harness::*;
use super::snapshot::{put_many, state};
use crate::Config;

/// In which the slow follower takes eight entries, and the leader makes a checkpoint.
const ROUND: Duration = Duration::from_millis(100);

/// The most entries that the leader's log had, and whether the follower was sent a copy.
async fn beside_a_slow_follower(entries_by_round: impl Iterator<Item = u64>) -> (u64, bool) {
    let cluster = Cluster::start(3, Config { append_bytes_max: 1, ..config() }).await;
    let (leader, term) = cluster.leader().await;
    let (group, slow) = (cluster.group(leader), leader % 3 + 1);
    let mut last = put_many(&group, term, 1..=1, 1).await;
    cluster.applied_everywhere(last).await;
    cluster.net.slow_down(slow, ROUND);
    let (mut seq, mut longest, mut rounds) = (1, 0, tokio::time::interval(ROUND));
    for entries in entries_by_round {
        last = put_many(&group, term, seq + 1..=seq + entries, 1).await;
        seq += entries;
        cluster.host(leader).checkpoint().await;
        rounds.tick().await;
        let purged = group.shared.raft.metrics().borrow_watched().purged;
        longest = longest.max(last - purged.map_or(0, |id| id.index));
    }
    cluster.net.heal();
    cluster.applied_everywhere(last).await;
    assert_eq!(state(&cluster, slow), state(&cluster, leader));
    let was_copied = cluster.group(slow).shared.raft.metrics().borrow_watched().snapshot.is_some();
    (longest, was_copied)
}

#[tokio::test(start_paused = true)]
async fn the_log_is_purged_behind_a_follower_that_keeps_its_distance() {
    let (longest, was_copied) = beside_a_slow_follower([60].into_iter().chain([8; 100])).await;
    assert!(longest <= 200 && !was_copied, "{longest} entries, {was_copied}");
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_falls_further_and_further_behind_gets_a_copy() {
    let (longest, was_copied) = beside_a_slow_follower([20; 150].into_iter()).await;
    assert!(longest <= 20 * 40 && was_copied, "{longest} entries, {was_copied}");
}
