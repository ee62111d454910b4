//! A follower for whom the log is purged gets the state itself.

use std::sync::Mutex;
use std::time::Duration;

use base::{NodeId, Term};
use bytes::Bytes;
use openraft::rt::WatchReceiver as _;
use storage::{Batch, Kv, Scan};
use tokio::time::timeout;

use super::harness::*;
use crate::{Config, Group, TransportError, keys};

/// Everything that node `id` stores of the group's state.
pub(super) fn state(cluster: &Cluster, id: u64) -> Vec<(Bytes, Bytes)> {
    let (start, end) = range();
    cluster.nodes[&id].kv.scan(&Scan::range(start, end, usize::MAX)).unwrap()
}

fn staged(cluster: &Cluster, id: u64) -> usize {
    let (start, end) = keys::staging_range(GROUP);
    cluster.nodes[&id].kv.scan(&Scan::range(start, end, usize::MAX)).unwrap().len()
}

pub(super) async fn put_many(group: &Group, term: Term, seqs: std::ops::RangeInclusive<u64>, bytes: usize) -> u64 {
    let mut last = 0;
    for seq in seqs {
        let value = "x".repeat(bytes);
        last = group.propose(proposal(term, seq, put(&format!("key{seq:05}"), &value))).await.unwrap().index;
    }
    group.applied(last).await;
    last
}

/// A cluster whose third node missed `entries` proposals, which are purged by now.
async fn with_a_laggard(entries: u64, bytes: usize) -> (Cluster, u64, Term) {
    with_a_laggard_of(config(), entries, bytes).await
}

async fn with_a_laggard_of(config: Config, entries: u64, bytes: usize) -> (Cluster, u64, Term) {
    let mut cluster = Cluster::start(3, config).await;
    let (leader, term) = cluster.leader().await;
    let group = cluster.group(leader);
    let mut early = put("early", "1");
    early.put(cell_key("gone"), "1".as_bytes().to_vec());
    let index = group.propose(proposal(term, 1, early)).await.unwrap().index;
    cluster.applied_everywhere(index).await;
    let laggard = (1..=3).find(|id| *id != leader).unwrap();
    cluster.crash(laggard).await;
    let mut deletion = put("early", "2");
    deletion.delete(cell_key("gone"));
    group.propose(proposal(term, 2, deletion)).await.unwrap();
    let last = put_many(&group, term, 3..=entries + 2, bytes).await;
    for id in cluster.up() {
        cluster.group(id).applied(last).await;
        cluster.host(id).checkpoint().await;
        let purged = cluster.group(id).shared.raft.wait(Some(PATIENCE));
        purged.metrics(|m| m.purged.is_some_and(|id| id.index == last), "purged").await.unwrap();
    }
    (cluster, laggard, term)
}

#[tokio::test(start_paused = true)]
async fn a_laggard_gets_the_state_and_goes_on() {
    let (mut cluster, laggard, term) = with_a_laggard(300, 10).await;
    cluster.restart(laggard).await;
    let (leader, term) = cluster.leader_among(&cluster.up(), Term(term.0 - 1)).await;
    let group = cluster.group(leader);
    let seq = group.next_seq(term).await.unwrap();
    let last = put_many(&group, term, seq..=seq + 5, 10).await;
    cluster.applied_everywhere(last).await;
    assert!(
        cluster.group(laggard).shared.raft.with_raft_state(|st| st.snapshot_meta.last_log_id).await.unwrap().is_some()
    );
    assert_eq!(state(&cluster, laggard), state(&cluster, leader));
    assert_eq!(cluster.get(laggard, "gone"), None);
    assert_eq!(cluster.get(laggard, "early").as_deref(), Some("2"));
    assert_eq!(staged(&cluster, laggard), 0);

    // The installed state survives, and the log goes on behind it.
    cluster.crash(laggard).await;
    cluster.restart(laggard).await;
    let last = put_many(&group, term, seq + 6..=seq + 9, 10).await;
    cluster.applied_everywhere(last).await;
    assert_eq!(state(&cluster, laggard), state(&cluster, leader));
    assert_eq!(cluster.group(laggard).status().fenced, 0);
}

#[tokio::test(start_paused = true)]
async fn lost_answers_do_not_stop_a_transfer() {
    let (mut cluster, laggard, _) = with_a_laggard(600, 10_000).await;
    cluster.restart(laggard).await;
    let others: Vec<u64> = cluster.up().into_iter().filter(|id| *id != laggard).collect();
    // Every now and then the answers of the laggard are lost for a while.
    for _ in 0..6 {
        tokio::time::sleep(Duration::from_millis(10)).await;
        for other in &others {
            cluster.net.cut(laggard, *other);
        }
        tokio::time::sleep(Duration::from_millis(300)).await;
        cluster.net.heal();
    }
    let (leader, term) = cluster.leader_among(&cluster.up(), Term(0)).await;
    let group = cluster.group(leader);
    let last =
        put_many(&group, term, group.next_seq(term).await.unwrap()..=group.next_seq(term).await.unwrap(), 10).await;
    cluster.applied_everywhere(last).await;
    assert_eq!(state(&cluster, laggard), state(&cluster, leader));
    assert_eq!(staged(&cluster, laggard), 0);
}

/// What a laggard has in its own log, and applies by itself.
const LAGGARDS_LAST_INDEX: u64 = 3;

/// Waits until `id` has received more than `bytes` of a copy; false when it is complete before.
async fn receives_more_than(cluster: &Cluster, id: u64, bytes: u64) -> bool {
    let group = cluster.group(id);
    while group.status().copies.received_bytes.unwrap_or(0) <= bytes {
        if group.status().applied_index > LAGGARDS_LAST_INDEX {
            return false;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    true
}

/// The stream breaks, or the receiver crashes, again and again, while the leader goes on and
/// would purge its log. No part is sent more than a few times, and the whole only once.
#[tokio::test(start_paused = true)]
async fn a_copy_that_breaks_off_goes_on_where_it_was() {
    const STATE_BYTES: u64 = 6_000_000;
    for crashes in [false, true] {
        let slow = Config { copy_bytes_per_second: 1 << 20, ..config() };
        let (mut cluster, laggard, term) = with_a_laggard_of(slow, 600, 10_000).await;
        let others = cluster.up();
        let before = cluster.net.bytes(GROUP);
        cluster.restart(laggard).await;
        let (leader, term) = cluster.leader_among(&others, Term(term.0 - 1)).await;
        let group = cluster.group(leader);
        let (mut breaks, mut received) = (0, 0);
        while breaks < 4 && timeout(PATIENCE, receives_more_than(&cluster, laggard, received)).await.unwrap() {
            received = cluster.group(laggard).status().copies.received_bytes.unwrap_or(0);
            assert!(group.status().copies.sent_bytes.contains_key(&NodeId(laggard)));
            breaks += 1;
            if crashes {
                cluster.nodes[&laggard].kv.checkpoint().unwrap();
                cluster.crash(laggard).await;
            } else {
                cluster.net.isolate(laggard, &others);
            }
            let seq = group.next_seq(term).await.unwrap();
            put_many(&group, term, seq..=seq + 20, 10).await;
            cluster.host(leader).checkpoint().await;
            // Longer than any single request is tried again.
            tokio::time::sleep(Duration::from_secs(30)).await;
            if crashes {
                cluster.restart(laggard).await;
            } else {
                cluster.net.heal();
            }
        }
        assert!(breaks >= 3, "the copy was complete after {breaks} breaks");
        let seq = group.next_seq(term).await.unwrap();
        let last = put_many(&group, term, seq..=seq, 10).await;
        cluster.applied_everywhere(last).await;
        assert_eq!(state(&cluster, laggard), state(&cluster, leader));
        assert_eq!(staged(&cluster, laggard), 0);
        let sent = cluster.net.bytes(GROUP) - before;
        // Each break may cost some attempts at one chunk.
        assert!(sent < STATE_BYTES + breaks * 6 * (1 << 20), "{sent} bytes, crashes: {crashes}");
    }
}

/// Seed 16 of the simulation: a replica got the same old state again and again, for a minute.
#[tokio::test(start_paused = true)]
async fn a_view_that_the_log_has_left_behind_is_of_no_use() {
    let (mut cluster, laggard, term) = with_a_laggard(300, 10).await;
    let (leader, _) = cluster.leader().await;
    let group = cluster.group(leader);
    // Somebody has taken a part of it and will not come back.
    for id in cluster.up() {
        let store = &cluster.group(id).shared.store;
        let view = store.copies.view(store).unwrap().unwrap();
        store.copies.moved(&view, 99, 1);
    }
    let last = put_many(&group, term, 303..=500, 10).await;
    for id in cluster.up() {
        cluster.group(id).applied(last).await;
        cluster.host(id).checkpoint().await;
        // As when a replica gets a state that is newer than its log.
        let raft = &cluster.group(id).shared.raft;
        raft.trigger().snapshot().await.unwrap();
        raft.trigger().purge_log(450).await.unwrap();
        raft.wait(Some(PATIENCE)).metrics(|m| m.purged.is_some_and(|id| id.index > 400), "purged").await.unwrap();
    }
    cluster.restart(laggard).await;
    timeout(Duration::from_secs(10), cluster.group(laggard).applied(last)).await.expect("no old copy comes");
    assert_eq!(state(&cluster, laggard), state(&cluster, leader));
}

#[tokio::test(start_paused = true)]
async fn the_log_waits_for_a_copy_and_not_for_ever() {
    let slow = Config { copy_bytes_per_second: 1 << 20, ..config() };
    let (mut cluster, laggard, term) = with_a_laggard_of(slow, 600, 10_000).await;
    let others = cluster.up();
    cluster.restart(laggard).await;
    let (leader, term) = cluster.leader_among(&others, Term(term.0 - 1)).await;
    let group = cluster.group(leader);
    assert!(receives_more_than(&cluster, laggard, 0).await);
    cluster.crash(laggard).await;
    let purged = async || group.shared.raft.metrics().borrow_watched().purged.map_or(0, |id| id.index);
    let before = purged().await;
    let seq = group.next_seq(term).await.unwrap();
    put_many(&group, term, seq..=seq + 50, 10).await;
    cluster.host(leader).checkpoint().await;
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(purged().await, before);
    tokio::time::sleep(Duration::from_secs(60)).await;
    let last = put_many(&group, term, seq + 51..=seq + 51, 10).await;
    cluster.host(leader).checkpoint().await;
    let purged = group.shared.raft.wait(Some(PATIENCE));
    purged.metrics(|m| m.purged.is_some_and(|id| id.index == last), "purged").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn observers_see_an_installed_state_all_at_once() {
    let (mut cluster, laggard, _) = with_a_laggard(300, 10).await;
    static SEEN: Mutex<Vec<Batch>> = Mutex::new(Vec::new());
    let observer: crate::ApplyObserver = std::sync::Arc::new(|_, _, batch| SEEN.lock().unwrap().push(batch.clone()));
    cluster.restart_observed(laggard, Some(observer)).await;
    let (leader, term) = cluster.leader_among(&cluster.up(), Term(0)).await;
    let group = cluster.group(leader);
    let seq = group.next_seq(term).await.unwrap();
    let last = group.propose(proposal(term, seq, put("early", "2"))).await.unwrap().index;
    cluster.applied_everywhere(last).await;
    let mut whole = Batch::default();
    whole.delete_range(range().0, range().1);
    state(&cluster, laggard).into_iter().for_each(|(key, value)| whole.put(key, value));
    assert!(SEEN.lock().unwrap().contains(&whole));
}

#[tokio::test(start_paused = true)]
async fn a_group_without_writes_lets_go_of_its_view() {
    let cluster = Cluster::start(1, Config::default()).await;
    let (leader, term) = cluster.leader().await;
    let group = cluster.group(leader);
    group.applied(put_many(&group, term, 1..=3, 10).await).await;
    let store = &group.shared.store;
    let view = std::sync::Arc::downgrade(&store.copies.view(store).unwrap().unwrap());
    tokio::time::sleep(Duration::from_secs(50)).await;
    assert_eq!(view.strong_count(), 1);
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(view.strong_count(), 0);
}

#[tokio::test(start_paused = true)]
async fn who_brings_a_chunk_does_not_write_it() {
    use crate::codec::{encode, proto};
    let cluster = Cluster::start(3, config()).await;
    let (leader, term) = cluster.leader().await;
    let follower = leader % 3 + 1;
    let vote = Some(crate::types::Vote::new_committed(term.0, leader).into());
    let pairs = vec![proto::Op { key: range().0.into(), value: Some("value".into()), ..Default::default() }];
    let chunk = proto::SnapshotChunk { vote, transfer: 1, pairs, ..Default::default() };
    let request = proto::Request { kind: Some(proto::request::Kind::Snapshot(chunk)), generation: 0 };
    let answer = cluster.host(follower).handler().handle(GROUP, encode(&request));
    assert_eq!(staged(&cluster, follower), 0);
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert_ne!(staged(&cluster, follower), 0, "without being asked again");
    answer.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn groups_of_other_nodes_are_unreachable_here() {
    let cluster = Cluster::start(1, config()).await;
    let answer = cluster.host(1).handler().handle(GROUP + 1, Bytes::new()).await;
    assert!(matches!(answer, Err(TransportError::Unreachable(_))), "{answer:?}");
    // A request that cannot be read is refused, and harms nobody.
    let answer = cluster.host(1).handler().handle(GROUP, Bytes::from_static(b"\xff\xff")).await;
    assert!(matches!(answer, Err(TransportError::Unreachable(_))), "{answer:?}");
    assert_eq!(cluster.leader().await.0, NodeId(1).0);
}
