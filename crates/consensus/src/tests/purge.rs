//! Logs are kept for a follower that is away or slow, and stay bounded.

use std::time::Duration;

use base::{NodeId, Term};
use openraft::rt::WatchReceiver as _;
use storage::SpaceLevel;

use super::harness::*;
use super::snapshot::{put_many, state};
use crate::Config;
use crate::types::log_id;
use crate::window::WINDOW_BYTES;

/// Three nodes that look after their logs by themselves, of which one is away.
struct Outage {
    cluster: Cluster,
    away: u64,
    /// The last entry that it has.
    had: u64,
}

impl Outage {
    async fn begin(log_keep_bytes: u64) -> Self {
        let mut cluster =
            Cluster::start(3, Config { log_keep_bytes, checkpoint_log_bytes: 0, ..Config::default() }).await;
        let (leader, term) = cluster.leader().await;
        let had = put_many(&cluster.group(leader), term, 1..=10, 10).await;
        cluster.applied_everywhere(had).await;
        let away = leader % 3 + 1;
        cluster.stop(away).await;
        Self { cluster, away, had }
    }

    /// Returns the last of them.
    async fn miss(&self, entries: u64, bytes: usize) -> u64 {
        let (leader, term) = self.cluster.leader().await;
        let group = self.cluster.group(leader);
        let seq = group.next_seq(term).await.unwrap();
        put_many(&group, term, seq..=seq + entries - 1, bytes).await
    }

    /// Of each node that runs, once all have had the time to purge what they want to.
    async fn purged(&self) -> Vec<u64> {
        tokio::time::sleep(5 * self.cluster.config.checkpoint_interval).await;
        let purged = |id| self.cluster.group(id).shared.raft.metrics().borrow_watched().purged;
        self.cluster.up().into_iter().map(|id| purged(id).map_or(0, |id| id.index)).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn who_was_away_gets_what_it_has_missed_also_from_the_next_leader() {
    let mut outage = Outage::begin(1 << 20).await;
    outage.miss(300, 100).await;
    assert_eq!(outage.purged().await, [outage.had; 2]);

    let (leader, term) = outage.cluster.leader().await;
    let next = 6 - leader - outage.away;
    outage.cluster.group(leader).transfer_leader(NodeId(next)).await.unwrap();
    outage.cluster.leader_among(&[next], term).await;
    let last = outage.miss(300, 100).await;
    assert_eq!(outage.purged().await, [outage.had; 2]);

    outage.cluster.restart(outage.away).await;
    outage.cluster.applied_everywhere(last).await;
    assert_eq!(state(&outage.cluster, outage.away), state(&outage.cluster, next));
    assert_eq!(outage.purged().await, [last; 3], "without any further entry");
}

#[tokio::test(start_paused = true)]
async fn who_does_not_answer_is_tried_with_one_entry() {
    let outage = Outage::begin(1 << 20).await;
    outage.miss(300, 100).await;
    let sent = || (outage.cluster.net.messages(GROUP), outage.cluster.net.bytes(GROUP));
    let before = sent();
    tokio::time::sleep(Duration::from_secs(10)).await;
    let (messages, bytes) = (sent().0 - before.0, sent().1 - before.1);
    assert!(messages >= 40 && bytes / messages < 200, "{bytes} bytes in {messages} messages");
}

#[tokio::test(start_paused = true)]
async fn what_was_missed_comes_a_window_at_a_time() {
    const ROUND_TRIP: Duration = Duration::from_millis(300);
    let mut outage = Outage::begin(1 << 30).await;
    let last = outage.miss(40, 400 << 10).await;
    outage.cluster.net.slow_down(outage.away, ROUND_TRIP);
    outage.cluster.restart(outage.away).await;
    let mut most = 0;
    while outage.cluster.group(outage.away).status().applied_index < last {
        let before = outage.cluster.net.bytes(GROUP);
        tokio::time::sleep(ROUND_TRIP * 9 / 10).await;
        most = most.max(outage.cluster.net.bytes(GROUP) - before);
    }
    // The last request is not old, and does not wait.
    let window = u64::from(WINDOW_BYTES);
    assert!((window / 2..window + (1 << 20)).contains(&most), "{most} bytes within a round trip");
}

#[tokio::test(start_paused = true)]
async fn beyond_the_budget_nothing_is_kept_until_a_copy_has_arrived() {
    let mut outage = Outage::begin(64 << 10).await;
    outage.miss(300, 100).await;
    assert_eq!(outage.purged().await, [outage.had; 2]);
    let last = outage.miss(300, 100).await;
    assert_eq!(outage.purged().await, [last; 2]);
    let copied = outage.miss(10, 100).await;
    assert_eq!(outage.purged().await, [copied; 2]);

    // As in the moment before Raft hears of it.
    let (leader, Term(term)) = outage.cluster.leader().await;
    outage.cluster.group(leader).shared.store.purges.note_copied(outage.away, Some(log_id(term, copied)));
    let last = outage.miss(10, 100).await;
    assert_eq!(outage.purged().await, [copied; 2]);
    outage.cluster.restart(outage.away).await;
    outage.cluster.applied_everywhere(last).await;
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_gets_short_of_room_keeps_less() {
    let outage = Outage::begin(1 << 30).await;
    let last = outage.miss(20, 1 << 20).await;
    for (room, purged) in [(100 << 20, outage.had), (70 << 20, last)] {
        outage.cluster.up().into_iter().for_each(|id| outage.cluster.host(id).report_room(SpaceLevel::Ample, room));
        assert_eq!(outage.purged().await, [purged; 2]);
    }
}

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
