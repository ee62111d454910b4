//! Disks whose syncs take longer than a lease make commits slow, and cost nobody the leadership; and what keeps the
//! queues before them short.

use std::time::Duration;

use base::{NodeId, Term};
use futures_util::future::join_all;
use openraft::raft::AppendEntriesRequest;
use openraft::rt::WatchReceiver as _;
use tokio::time::{Instant, sleep};

use super::harness::*;
use crate::codec::{self, proto};
use crate::types::{Vote, log_id};
use crate::{Config, ProposeError, ReplicaId, Role};

const SYNC: Duration = Duration::from_millis(2_500);

/// Also the leader and its term, and the followers.
async fn settled() -> (Cluster, (u64, Term), [u64; 2]) {
    let cluster = Cluster::start(3, Config { sleep_after: None, ..config() }).await;
    let (leader, term) = cluster.leader().await;
    cluster.group(leader).propose(proposal(term, 1, put("key", "1"))).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    (cluster, (leader, term), [leader % 3 + 1, (leader + 1) % 3 + 1])
}

#[tokio::test(start_paused = true)]
async fn followers_answer_heartbeats_while_they_write_and_get_each_entry_once() {
    const BYTES: usize = 10_000;
    let (cluster, (leader, term), followers) = settled().await;
    followers.iter().for_each(|id| cluster.nodes[id].disk.set_sync_latency(SYNC));
    let (group, sent, began) = (cluster.group(leader), cluster.net.bytes(GROUP), Instant::now());
    let read = async {
        sleep(SYNC / 2).await;
        group.prove_leadership(term).await.unwrap();
        assert!(began.elapsed() < SYNC);
    };
    let write = async { group.propose(proposal(term, 2, put("key", &"x".repeat(BYTES)))).await.unwrap() };
    tokio::join!(write, read);
    assert!(began.elapsed() >= SYNC, "an entry does wait");
    sleep(4 * SYNC).await;
    assert_eq!(group.status().role, Role::Leader { term, ready: true });
    assert_eq!((cluster.net.bytes(GROUP) - sent) / BYTES as u64, 2);
}

#[tokio::test(start_paused = true)]
async fn a_follower_says_of_no_entry_that_it_has_it_before_it_is_durable() {
    let (cluster, (leader, term), [slow, _]) = settled().await;
    cluster.nodes[&slow].disk.set_sync_latency(SYNC);
    let began = Instant::now();
    let index = cluster.group(leader).propose(proposal(term, 2, put("key", "2"))).await.unwrap().index;
    sleep(SYNC / 10).await;
    let vote = Vote::new_committed(term.0, ReplicaId::founding(NodeId(leader)).to_raft());
    for (previous, is_durable) in [(index - 1, true), (index, false)] {
        let prev_log_id = Some(log_id(term.0, previous));
        let probe = AppendEntriesRequest { vote, prev_log_id, entries: Vec::new(), leader_commit: None };
        let kind = Some(proto::request::Kind::Append(codec::encode_append(probe, 0)));
        let request = codec::encode(&proto::Request { kind, generation: 0 });
        cluster.host(slow).handler().handle(GROUP, request).await.unwrap();
        assert_eq!(began.elapsed() < SYNC, is_durable, "entry {previous} of {index}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_goes_on_while_its_own_log_is_purged() {
    let (cluster, (leader, term), _) = settled().await;
    cluster.nodes[&leader].disk.set_sync_latency(4 * SYNC);
    cluster.host(leader).checkpoint().await;
    sleep(2 * SYNC).await;
    let (group, began) = (cluster.group(leader), Instant::now());
    assert!(group.shared.raft.metrics().borrow_watched().purged.is_some());
    group.propose(proposal(term, 2, put("key", "2"))).await.unwrap();
    assert!(began.elapsed() < SYNC / 10);
}

const LARGE: usize = 8 << 10;

/// Two groups that one node leads in the same term, with an allowance for one large proposal.
async fn two_groups() -> (Cluster, [crate::Group; 2], Term) {
    let cluster = Cluster::start(3, Config { allowance_bytes: 3 * LARGE as u64, ..config() }).await;
    let (leader, term) = cluster.leader().await;
    for id in cluster.up() {
        cluster.host(id).start_group(GROUP + 1, [1, 2, 3].map(NodeId).into(), Vec::new(), None).await.unwrap();
    }
    sleep(Duration::from_secs(2)).await;
    let groups = [GROUP, GROUP + 1].map(|group| cluster.host(leader).group(group).unwrap());
    (cluster, groups, term)
}

#[tokio::test(start_paused = true)]
async fn large_proposals_take_turns_and_small_ones_of_other_groups_pass_them() {
    const ROUND: Duration = Duration::from_millis(100);
    let (cluster, [busy, other], term) = two_groups().await;
    cluster.up().into_iter().for_each(|id| cluster.net.slow_down(id, ROUND));
    let began = Instant::now();
    let proposals =
        [(&busy, 1, LARGE), (&busy, 2, LARGE), (&busy, 3, 1), (&busy, 4, LARGE), (&other, 1, 1), (&other, 2, LARGE)];
    let rounds = proposals.map(|(group, seq, bytes)| {
        let committed = group.propose(proposal(term, seq, put("k", &"x".repeat(bytes))));
        async move { committed.await.map(|_| began.elapsed().as_millis() / ROUND.as_millis()).unwrap() }
    });
    let (rounds, next) = tokio::join!(join_all(rounds), busy.next_seq(term));
    assert_eq!((rounds, next.unwrap()), (vec![1, 2, 2, 3, 1, 4], 5));
    assert_eq!(busy.status().fenced, 0);
}

#[tokio::test(start_paused = true)]
async fn what_is_held_when_a_term_ends_is_surely_not_appended() {
    let (_cluster, [holding, held], term) = two_groups().await;
    let large = || proposal(term, 1, put("k", &"x".repeat(LARGE)));
    let (_committed, held_back) = (holding.propose(large()), held.propose(large()));
    let last = held.status().last_log_index;
    held.shared.pipeline.end(None);
    assert!(matches!(held_back.await, Err(ProposeError::NotLeader(..))));
    sleep(SYNC).await;
    assert_eq!(held.status().last_log_index, last);
}

/// It could not take over in time, and meanwhile nobody would lead.
#[tokio::test(start_paused = true)]
async fn leadership_does_not_move_to_who_lacks_little_and_will_for_long() {
    let (cluster, (leader, term), [slow, _]) = settled().await;
    let group = cluster.group(leader);
    cluster.nodes[&slow].disk.set_sync_latency(SYNC);
    group.propose(proposal(term, 2, put("key", "2"))).await.unwrap();
    assert!(group.transfer_leader(NodeId(slow)).await.is_err());
    group.propose(proposal(term, 3, put("key", "3"))).await.unwrap();
    cluster.nodes[&slow].disk.set_sync_latency(Duration::ZERO);
    sleep(2 * SYNC).await;
    group.transfer_leader(NodeId(slow)).await.unwrap();
}
