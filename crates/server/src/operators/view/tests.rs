//! What a cluster comes to, from made-up reports of its nodes.

use super::*;
use crate::operators::between_elections;

/// Nodes 1 to 3; who answers, and who leads each shard, as those say who do.
fn cluster(answers: [bool; 3], leaders: &[u64]) -> Cluster {
    let voters = vec![1, 2, 3];
    let copy = |node: u64, shard: usize, leader: u64| ShardStatus {
        shard: u32::try_from(shard).unwrap(),
        role: if leader == node { "leader" } else { "follower" }.to_owned(),
        leader,
        term: 7,
        voters: voters.clone(),
        ..ShardStatus::default()
    };
    let report = |node: u64| GetStatusResponse {
        node_id: node,
        phase: "serving".to_owned(),
        shards: leaders.iter().zip(1..).map(|(&leader, shard)| copy(node, shard, leader)).collect(),
        facts: Some(copy(node, 0, 1)),
        ..GetStatusResponse::default()
    };
    let alive = (1..=3).zip(answers);
    Cluster::of(GetClusterStatusResponse {
        asked_node: 1,
        nodes: alive.clone().map(|(id, alive)| NodeStatus { id, alive, ..NodeStatus::default() }).collect(),
        reports: alive.filter(|(_, alive)| *alive).map(|(node, _)| report(node)).collect(),
        shards: (1..).take(leaders.len()).collect(),
        features: vec![],
    })
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_is_being_elected_is_waited_for_but_not_for_long() {
    let told = async |answers, looks_without_leader| {
        let (begun, mut looks) = (tokio::time::Instant::now(), 0);
        let look = async || {
            looks += 1;
            Ok(cluster(answers, if looks > looks_without_leader { &[1, 1] } else { &[0, 1] }))
        };
        (between_elections(look).await.unwrap().health().word(), begun.elapsed().as_millis())
    };
    assert_eq!(told([true; 3], 0).await, ("healthy", 0));
    assert_eq!(told([true; 3], 2).await, ("healthy", 100));
    assert_eq!(told([true; 3], usize::MAX).await, ("unavailable", 1000));
    assert_eq!(told([true, false, false], usize::MAX).await, ("unavailable", 0));
}

#[test]
fn verdicts() {
    for (cluster, word, sentence) in [
        (cluster([true; 3], &[1, 2]), "healthy", "all 2 shards have leaders, and 1 more node(s) may be lost"),
        (
            cluster([true, true, false], &[1, 2]),
            "degraded",
            "all 2 shards have leaders, and the loss of one more node may stop some; no answer from node 3",
        ),
        (cluster([true, true, false], &[3, 2]), "unavailable", "1 of 2 shards have no leader; no answer from node 3"),
        (
            cluster([true, false, false], &[1, 1]),
            "unavailable",
            "2 of 2 shards have lost the majority of their copies; no answer from node 2, node 3",
        ),
        (cluster([true; 3], &[0, 2]), "unavailable", "1 of 2 shards have no leader"),
        (
            cluster([false, true, true], &[2, 2]),
            "unavailable",
            "the cluster's own facts have no leader: nothing about it can be changed; no answer from node 1",
        ),
    ] {
        let health = cluster.health();
        assert_eq!((health.word(), health.sentence().as_str()), (word, sentence));
        assert_eq!(health.is_good(), word == "healthy");
    }
}

#[test]
fn a_shard_that_nobody_has_is_not_forgotten() {
    let mut response = GetClusterStatusResponse { asked_node: 1, shards: vec![1], ..Default::default() };
    response.reports.push(GetStatusResponse { node_id: 1, ..Default::default() });
    let cluster = Cluster::of(response);
    assert_eq!(cluster.shards[0].problems()[..2], [Problem::NoMajority, Problem::NoLeader]);
}

#[test]
fn who_led_an_older_term_leads_no_longer() {
    let mut response = cluster([true; 3], &[1]);
    let copies = &mut response.shards[0].copies;
    copies.get_mut(&2).unwrap().term = 8;
    let reports: Vec<_> = copies
        .iter()
        .map(|(&node_id, copy)| GetStatusResponse { node_id, shards: vec![copy.clone()], ..Default::default() })
        .collect();
    let shard = Shard::of(1, &reports, |report| report.shards.first());
    assert_eq!((shard.leader, shard.term), (None, 8));
}

#[test]
fn a_node_can_be_stopped_while_the_others_are_a_majority() {
    let harm = |cluster: &Cluster, node| cluster.harm_of_stopping(node);
    assert_eq!(harm(&cluster([true; 3], &[1]), 1), None);
    let two = cluster([true, true, false], &[1]);
    assert_eq!(harm(&two, 3), None, "it is gone already");
    assert_eq!(harm(&two, 2).as_deref(), Some("without node 2, 1 of 1 shards have no majority"));
    assert_eq!(harm(&two, 9).as_deref(), Some("there is no node 9"));
    assert!(harm(&cluster([true; 3], &[0]), 1).expect("no leader").starts_with("the cluster is not well already"));
}

#[test]
fn a_node_that_is_back_counts_when_it_has_caught_up() {
    let behind = |entries| {
        let mut cluster = cluster([true; 3], &[1, 2]);
        for (node, copy) in &mut cluster.shards[0].copies {
            let index = 50_000 - if *node == 3 { entries } else { 0 };
            (copy.committed_index, copy.last_log_index) = (index, index);
        }
        cluster
    };
    assert_eq!((behind(1000).health().word(), behind(1000).harm_of_stopping(2)), ("healthy", None));
    let cluster = behind(1001);
    let sentence = "all 2 shards have leaders, and the loss of one more node may stop some; still catching up: node 3";
    assert_eq!((cluster.health().word(), cluster.health().sentence().as_str()), ("degraded", sentence));
    let harm = "without node 2, 1 of 2 shards have no majority; still catching up: node 3";
    assert_eq!([2, 3].map(|node| cluster.harm_of_stopping(node)), [Some(harm.to_owned()), None]);
}
