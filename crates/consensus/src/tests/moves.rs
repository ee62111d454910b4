//! Replicas that come and go while the group serves.

use std::collections::BTreeSet;
use std::future::Future;
use std::task::{Context, Waker};
use std::time::Duration;

use base::{NodeId, Term};
use prost::Message;
use storage::{Kv, Scan};

use super::harness::*;
use crate::codec::proto;
use crate::{Config, Former, Group, Local, ProposeError, ReplicaId, TransportError};

fn replica(node: u64, generation: u32) -> ReplicaId {
    ReplicaId { node: NodeId(node), generation }
}

async fn write(group: &Group, term: Term, seqs: std::ops::Range<u64>) -> u64 {
    let mut index = 0;
    for seq in seqs {
        index = group.propose(proposal(term, seq, put(&format!("key{seq}"), "value"))).await.unwrap().index;
    }
    index
}

/// Adds a replica that runs and makes `voters` of the group.
async fn change(group: &Group, term: Term, new: ReplicaId, voters: &[ReplicaId]) {
    group.add_learner(term, new).await.unwrap();
    promote(group, term, new, voters).await;
}

/// The same for one that follows already.
async fn promote(group: &Group, term: Term, new: ReplicaId, voters: &[ReplicaId]) {
    let caught_up = async {
        while !group.is_caught_up(new) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(PATIENCE, caught_up).await.expect("the replica catches up");
    let voters: BTreeSet<_> = voters.iter().copied().collect();
    group.change_voters(term, &voters, Former::Leaves).await.unwrap();
    let members = group.members();
    assert_eq!((members.voters, members.is_settled), (voters, true));
}

#[tokio::test(start_paused = true)]
async fn a_replica_moves_and_comes_back_as_another_one() {
    let mut cluster = Cluster::start(3, config()).await;
    let (leader, term) = cluster.leader().await;
    let group = cluster.group(leader);
    write(&group, term, 1..20).await;
    let left = (1..=3).find(|id| *id != leader).unwrap();
    let stays: Vec<ReplicaId> = (1..=3).filter(|id| *id != left).map(|id| replica(id, 0)).collect();

    // Nobody votes before it has the log.
    let new = replica(4, 1);
    let with = |new| [&stays[..], &[new]].concat();
    let early = group.change_voters(term, &with(new).into_iter().collect(), Former::Leaves).await;
    assert!(matches!(early, Err(ProposeError::Unknown(_))));
    cluster.add(new).await.unwrap();
    change(&group, term, new, &with(new)).await;
    assert_eq!(group.voters().len(), 3);
    assert!(!group.replicas().contains(&NodeId(left)));

    // What the old one had is gone, for ever.
    let host = cluster.host(left);
    assert_eq!(host.local(GROUP).unwrap(), Local::Replica(0));
    host.delete_replica(GROUP, vec![range()]).await.unwrap();
    host.delete_replica(GROUP, vec![range()]).await.unwrap();
    assert_eq!((host.local(GROUP).unwrap(), cluster.get(left, "key3")), (Local::Former(0), None));
    assert!(cluster.add(replica(left, 0)).await.is_err());
    assert!(host.start_group(GROUP, vec![], vec![range()], None).await.is_err());

    // The same node again: another replica, which does not answer for the first.
    let index = write(&group, term, 20..30).await;
    let back = replica(left, 2);
    cluster.add(back).await.unwrap();
    change(&group, term, back, &with(back)).await;
    cluster.group(left).applied(index).await;
    assert_eq!(cluster.get(left, "key3").as_deref(), Some("value"));
    let request = proto::Request { kind: None, generation: 0 }.encode_to_vec();
    let refused = cluster.host(left).handler().handle(GROUP, request.into()).await;
    assert!(matches!(refused, Err(TransportError::Unreachable(reason)) if reason.contains("has replica 2")));
    // It is that one after a restart, too.
    cluster.crash(left).await;
    cluster.restart(left).await;
    let index = write(&group, term, 30..31).await;
    cluster.group(left).applied(index).await;
    assert_eq!(cluster.host(left).local(GROUP).unwrap(), Local::Replica(2));
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_was_alone_does_not_trust_itself_any_more() {
    let mut cluster = Cluster::start(1, config()).await;
    let (leader, term) = cluster.leader().await;
    let group = cluster.group(leader);
    write(&group, term, 1..3).await;
    group.read_barrier(term).await.unwrap();
    for node in [2, 3] {
        cluster.add(replica(node, 1)).await.unwrap();
        let voters: Vec<_> = (1..=node).map(|id| replica(id, u32::from(id > 1))).collect();
        change(&group, term, replica(node, 1), &voters).await;
    }
    group.read_barrier(term).await.unwrap();
    cluster.net.isolate(1, &[2, 3]);
    let (_, later) = cluster.leader_among(&[2, 3], term).await;
    assert!(later > term);
    assert!(group.read_barrier(term).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn who_leads_no_more_does_not_say_who_is_of_the_group() {
    let cluster = Cluster::start(3, config()).await;
    let (old, term) = cluster.leader().await;
    let others: Vec<u64> = (1..=3).filter(|id| *id != old).collect();
    cluster.net.isolate(old, &others);
    let (new, later) = cluster.leader_among(&others, term).await;
    let (old, new, comes) = (cluster.group(old), cluster.group(new), replica(4, 1));
    new.add_learner(later, comes).await.unwrap();
    assert!(new.proven_members(later).await.unwrap().learners.contains(&comes));
    assert!(!old.members().learners.contains(&comes));
    assert!(old.proven_members(term).await.is_err());
}

/// A crash at any step of a deletion leaves either the whole replica or none.
#[tokio::test(start_paused = true)]
async fn half_a_replica_is_none() {
    let mut deleted = 0;
    for steps in 0.. {
        let mut cluster = Cluster::start(3, config()).await;
        let (leader, term) = cluster.leader().await;
        let group = cluster.group(leader);
        let index = write(&group, term, 1..9).await;
        cluster.applied_everywhere(index).await;
        let node = (1..=3).find(|id| *id != leader).unwrap();
        let host = cluster.host(node);
        host.checkpoint().await;
        let is_done = {
            let mut deletion = std::pin::pin!(host.delete_replica(GROUP, vec![range()]));
            let mut is_done = false;
            for _ in 0..steps {
                is_done = deletion.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready();
                if is_done {
                    break;
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            is_done
        };
        cluster.crash(node).await;
        let (host, wal, _writer) = cluster.boot(node);
        if host.local(GROUP).unwrap() == Local::Replica(0) {
            assert_eq!(cluster.get(node, "key8").as_deref(), Some("value"));
            host.start_group(GROUP, vec![], vec![range()], None).await.unwrap();
        } else {
            deleted += 1;
            assert!(host.start_group(GROUP, vec![], vec![range()], None).await.is_err());
            host.delete_replica(GROUP, vec![range()]).await.unwrap();
            assert!(wal.groups().is_empty());
            let rows = cluster.nodes[&node].kv.scan(&Scan::range(range().0, range().1, 1)).unwrap();
            assert!(rows.is_empty());
        }
        host.kill().await;
        if is_done {
            break;
        }
    }
    assert!(deleted > 1, "some crashes came in the middle");
}

#[tokio::test(start_paused = true)]
async fn who_was_alone_at_a_restart_campaigns_like_any_other_later() {
    let mut cluster = Cluster::start(1, config()).await;
    cluster.leader().await;
    cluster.crash(1).await;
    cluster.restart(1).await;
    let (_, term) = cluster.leader().await;
    let all = [replica(1, 0), replica(2, 1), replica(3, 2)];
    for last in [1, 2] {
        cluster.add(all[last]).await.unwrap();
        change(&cluster.group(1), term, all[last], &all[..=last]).await;
    }
    cluster.group(1).transfer_leader(NodeId(2)).await.unwrap();
    let (_, term) = cluster.leader_among(&[2], term).await;
    // The third misses an entry, so that only the first can follow the second.
    cluster.net.cut(2, 3);
    write(&cluster.group(2), term, 1..2).await;
    cluster.crash(2).await;
    cluster.leader_among(&[1], term).await;
}

#[tokio::test(start_paused = true)]
async fn an_idle_group_of_one_goes_on_growing_after_a_restart() {
    let mut cluster = Cluster::start(1, Config { sleep_after: None, ..config() }).await;
    let (_, term) = cluster.leader().await;
    let new = replica(2, 1);
    cluster.add(new).await.unwrap();
    cluster.group(1).add_learner(term, new).await.unwrap();
    cluster.crash(1).await;
    cluster.restart(1).await;
    let (_, term) = cluster.leader_among(&[1], term).await;
    // What the learner said to the first entry of the term is too old by then.
    tokio::time::sleep(cluster.config.election_timeout_max).await;
    promote(&cluster.group(1), term, new, &[replica(1, 0), new]).await;
}
