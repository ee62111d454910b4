//! Clusters of nodes that know nothing but each other's addresses.

use std::sync::atomic::Ordering;

use base::{NodeId, ShardId};
use cluster::{Config, Feature, FoundError, Founding, Join, NodeError};
use consensus::Role;
use futures_util::future::join_all;

use crate::harness::{Cluster, TestNode, deadline, number, start, until};
use crate::upgrades::{NEW, older};

/// The same file for each node, but for its own address and name.
fn waiting(cluster: &mut Cluster, id: u64, expect: usize, listed: &[u64]) -> (Config, Founding) {
    cluster.storage.entry(id).or_default();
    let founding = Founding::new(expect);
    let addresses = listed.iter().map(|id| format!("node-{id}")).collect();
    let join = Some(Join { addresses, peer_address: format!("node-{id}") });
    let founding_of = Some(founding.clone());
    (
        Config {
            join,
            founding: founding_of,
            node: NodeId(0),
            members: vec![],
            about: Cluster::about(id),
            ..cluster.config(1)
        },
        founding,
    )
}

/// Tells a node to found a cluster until all that are listed are there.
async fn tell(founding: &Founding) -> Result<usize, FoundError> {
    loop {
        match founding.found().await {
            Err(FoundError::Unsafe(_)) => {}
            found => return found,
        }
    }
}

async fn found(cluster: &mut Cluster, nodes: impl IntoIterator<Item = Result<TestNode, NodeError>>) {
    for (id, node) in (1..).zip(nodes) {
        cluster.nodes.insert(id, node.unwrap());
    }
    for (&id, node) in &cluster.nodes {
        node.node.ready().await;
        assert_eq!(node.node.router().this_node(), NodeId(id), "ids are in the order of addresses");
        // Each of them is a founder, not a learner. Its role is told a moment after the membership.
        let group = node.node.metadata_group();
        let votes = || group.voters().len() == 3 && !matches!(*group.role().borrow(), Role::Learner { .. });
        until("all to vote", votes).await;
    }
}

#[tokio::test]
async fn a_cluster_is_founded_once_when_an_operator_says_so() {
    let mut cluster = Cluster::new(0);
    let (configs, handles): (Vec<_>, Vec<_>) =
        (1..=3).map(|id| waiting(&mut cluster, id, 0, &[1, 2, 3])).collect::<Vec<_>>().into_iter().unzip();
    let mut starts: Vec<_> =
        (1..).zip(configs.clone()).map(|(id, config)| Box::pin(cluster.launch_on(id, config))).collect();
    let third = starts.pop().unwrap();
    let two = join_all(starts);
    tokio::pin!(two);
    // Node 3 is down: it may be of a cluster.
    tokio::select! {
        _ = &mut two => panic!("nobody said so"),
        refused = handles[1].found() => {
            let Err(FoundError::Unsafe(reason)) = refused else { panic!("{refused:?}") };
            assert!(reason.contains("node-3"), "{reason}");
        }
    }
    let all = async { tokio::join!(two, third) };
    // Any node may be told, and all of them at once.
    let ((mut nodes, third), founded) = tokio::join!(all, join_all(handles.iter().map(tell)));
    nodes.push(third);
    assert!(founded.iter().all(|founded| matches!(founded, Ok(3) | Err(FoundError::AlreadyThere))), "{founded:?}");
    assert!(founded.contains(&Ok(3)));
    found(&mut cluster, nodes).await;
    assert_eq!(handles[2].found().await, Err(FoundError::AlreadyThere));
    // They come back as who they are, and one that comes later joins.
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    let starts = (1..).zip(configs).map(|(id, config)| cluster.launch_on(id, config)).collect::<Vec<_>>();
    let nodes = join_all(starts).await;
    found(&mut cluster, nodes).await;
    let (config, _) = waiting(&mut cluster, 4, 1, &[1, 2, 3]);
    let fourth = cluster.launch_on(4, config).await.unwrap();
    fourth.node.ready().await;
    cluster.nodes.insert(4, fourth);
    cluster.everyone_sees(&[1, 2, 3, 4]).await;
    cluster.stop(1).await;
    let response = cluster.at(4).node.router().history(start(ShardId(1), ""), deadline()).await.unwrap();
    assert!([2, 3, 4].contains(&number(&response.body)));
}

#[tokio::test]
async fn a_cluster_is_founded_by_itself_when_as_many_wait_as_expected() {
    let mut cluster = Cluster::new(0);
    let configs: Vec<_> = (1..=3).map(|id| waiting(&mut cluster, id, 3, &[1, 2, 3]).0).collect();
    let mut starts: Vec<_> = (1..).zip(configs).map(|(id, config)| Box::pin(cluster.launch_on(id, config))).collect();
    let third = starts.pop().unwrap();
    let two = join_all(starts);
    tokio::pin!(two);
    let connects = cluster.net.connects.load(Ordering::SeqCst);
    tokio::select! {
        _ = &mut two => panic!("two are not three"),
        () = until("some rounds", || cluster.net.connects.load(Ordering::SeqCst) >= connects + 8) => {}
    }
    let (mut nodes, third) = tokio::join!(two, third);
    nodes.push(third);
    found(&mut cluster, nodes).await;
}

/// Whichever of them it is that founds it.
#[tokio::test]
async fn a_cluster_is_founded_without_what_one_of_its_founders_lacks() {
    for lacking in 1..=3 {
        let mut cluster = Cluster::new(0);
        let configs: Vec<_> = (1..=3).map(|id| waiting(&mut cluster, id, 3, &[1, 2, 3]).0).collect();
        let launch = |(id, config)| cluster.launch_on(id, if id == lacking { older(config) } else { config });
        let nodes = join_all((1..).zip(configs).map(launch)).await;
        found(&mut cluster, nodes).await;
        let known = cluster.at(1).node.namespaces();
        assert!(Feature::ALL.into_iter().all(|feature| known.has_feature(feature) == (feature != NEW)), "{lacking}");
    }
}
