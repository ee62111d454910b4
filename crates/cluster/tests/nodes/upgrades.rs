//! Nodes whose program lacks a feature, and then knows it.

use api::Error;
use cluster::{Config, Feature, NodeError};

use crate::harness::{Cluster, deadline, until};

pub(crate) const NEW: Feature = Feature::ALL[Feature::ALL.len() - 1];

pub(crate) fn older(mut config: Config) -> Config {
    config.about.lacks = vec![NEW];
    config
}

/// Until all that run know what it has said of itself.
async fn restart(cluster: &mut Cluster, config: Config) {
    let (id, knows) = (config.node, config.about.lacks.is_empty());
    cluster.stop(id.0).await;
    cluster.start_with(config).await.unwrap();
    for node in cluster.nodes.values() {
        let said = || node.node.nodes().into_iter().find(|known| known.id == id).map(|known| known.features);
        until("its record", || said().is_some_and(|said| said.iter().any(|name| name == NEW.name()) == knows)).await;
    }
}

async fn finalize(cluster: &Cluster) -> Result<(), Error> {
    cluster.at(1).node.namespaces().finalize_upgrade(deadline()).await
}

async fn check_final(cluster: &mut Cluster, first: Config) {
    finalize(cluster).await.unwrap();
    for node in cluster.nodes.values() {
        until("the feature", || node.node.namespaces().has_feature(NEW)).await;
    }
    cluster.stop(1).await;
    let refused = cluster.start_with(older(first)).await;
    assert!(matches!(&refused, Err(NodeError::Mismatch(why)) if why.contains(NEW.name())), "{refused:?}");
}

/// As that of `start-dev` is.
#[tokio::test]
async fn a_node_without_a_peer_address_is_upgraded() {
    let mut cluster = Cluster::new(1);
    cluster.members[0].peer_address.clear();
    let config = cluster.config(1);
    cluster.start_with(older(config.clone())).await.unwrap();
    cluster.at(1).node.ready().await;
    restart(&mut cluster, config.clone()).await;
    assert!(!cluster.at(1).node.namespaces().has_feature(NEW));
    check_final(&mut cluster, config).await;
}

#[tokio::test]
async fn a_feature_waits_for_the_last_node_and_until_then_each_can_go_back() {
    let mut cluster = Cluster::new(3);
    let [one, two, three] = [1, 2, 3].map(|id| cluster.config(id));
    let starts = [one.clone(), two.clone(), older(three.clone())].map(|config| cluster.launch(config));
    for (id, node) in (1..).zip(futures_util::future::join_all(starts).await) {
        cluster.nodes.insert(id, node.unwrap());
    }
    for node in cluster.nodes.values() {
        node.node.ready().await;
    }
    restart(&mut cluster, older(two.clone())).await;
    restart(&mut cluster, three).await;
    let refused = finalize(&cluster).await;
    assert!(matches!(&refused, Err(Error::FailedPrecondition(why)) if why.starts_with("node 2 ")), "{refused:?}");
    restart(&mut cluster, two).await;
    assert!(cluster.nodes.values().all(|node| !node.node.namespaces().has_feature(NEW)));
    check_final(&mut cluster, one).await;
}
