//! Namespaces: changed through any node, known on all, and never lost.

use std::time::Duration;

use api::Error;
use base::{NamespaceId, ShardId};
use cluster::{Namespace, NamespaceChange, NamespacePage, TaskQueueName, TaskQueueSettings};
use consensus::Role;
use temporalio_protos::temporal::api::enums::v1::NamespaceState;

use tokio::time::Instant;

use crate::harness::{Cluster, SHARDS, deadline, until};

fn namespace(id: &str, name: &str) -> Namespace {
    Namespace {
        id: NamespaceId::from(id),
        name: name.to_owned(),
        state: NamespaceState::Registered,
        description: String::new(),
        owner_email: String::new(),
        data: Default::default(),
        retention: Duration::from_secs(3600),
        config: Default::default(),
        version: 0,
        remove_time: None,
    }
}

#[tokio::test]
async fn a_change_through_any_node_is_known_on_all_and_survives() {
    let mut cluster = Cluster::start(3).await;
    for id in 1..=3 {
        let namespaces = cluster.at(id).node.namespaces();
        let name = format!("through-{id}");
        namespaces.change(NamespaceChange::Register(namespace(&format!("id-{id}"), &name)), deadline()).await.unwrap();
        // At once on the node that was asked.
        assert_eq!(namespaces.by_name(&name).unwrap().version, 1);
    }
    let taken = NamespaceChange::Register(namespace("another-id", "through-1"));
    let result = cluster.at(2).node.namespaces().change(taken, deadline()).await;
    assert!(matches!(result, Err(Error::NamespaceAlreadyExists(_))), "{result:?}");
    until("all to know", || cluster.nodes.values().all(|node| node.node.namespaces().list().len() == 5)).await;
    let before = cluster.at(1).node.namespaces().list();
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    for id in 1..=3 {
        cluster.start_node(id).await.unwrap();
    }
    for node in cluster.nodes.values() {
        node.node.ready().await;
    }
    until("all to know again", || cluster.nodes.values().all(|node| node.node.namespaces().list() == before)).await;
}

#[tokio::test]
async fn pages_go_on_behind_an_id_and_skip_what_is_deleted() {
    let cluster = Cluster::start(1).await;
    let namespaces = cluster.at(1).node.namespaces();
    // The ids of the others are UUIDs, and come first.
    for (id, state) in
        [("x1", NamespaceState::Registered), ("x2", NamespaceState::Deleted), ("x3", NamespaceState::Deprecated)]
    {
        namespaces
            .change(NamespaceChange::Register(Namespace { state, ..namespace(id, id) }), deadline())
            .await
            .unwrap();
    }
    let page = |after_id, size, deleted_too| {
        let page = namespaces.page(NamespacePage { after_id, size, deleted_too });
        page.iter().map(|namespace| namespace.name.as_str()).collect::<Vec<_>>().join(" ")
    };
    assert_eq!([page("x", 2, true), page("x", 2, false)], ["x1 x2", "x1 x3"]);
    assert_eq!([page("x1", 9, true), page("x3", 9, true)], ["x2 x3", ""]);
    assert!(namespaces.deleted().iter().eq(["x2"]));
}

#[tokio::test]
async fn every_node_is_told_which_queue_has_other_settings() {
    let cluster = Cluster::start(2).await;
    let (here, there) = (cluster.at(1).node.namespaces(), cluster.at(2).node.namespaces());
    let mut changes = there.task_queue_changes();
    let namespace_id = here.by_name("default").unwrap().id.clone();
    let settings = TaskQueueSettings { namespace_id, name: "q".into(), config_by_type: [].into(), version: 0 };
    here.update_task_queue(&settings, 0, deadline()).await.unwrap();
    let told = tokio::time::timeout_at(deadline(), changes.recv()).await.unwrap().unwrap();
    assert_eq!(told, TaskQueueName::new(settings.namespace_id.as_str(), "q"));
    assert_eq!(there.task_queue(&told.namespace_id, "q").unwrap().version, 1);
}

#[tokio::test]
async fn of_concurrent_updates_from_one_version_one_wins() {
    let cluster = Cluster::start(2).await;
    let default = cluster.at(1).node.namespaces().by_name("default").unwrap();
    let update = |id: u64, number: u32| {
        let namespace = Namespace { description: format!("{id}/{number}"), ..(*default).clone() };
        let namespaces = cluster.at(id).node.namespaces();
        async move { namespaces.change(NamespaceChange::Update { namespace, version: 1 }, deadline()).await }
    };
    let results = tokio::join!(update(1, 1), update(2, 1), update(1, 2), update(2, 2));
    let results = [results.0, results.1, results.2, results.3];
    let won = results.iter().filter(|result| result.is_ok()).count();
    assert_eq!(won, 1, "{results:?}");
    assert!(results.iter().all(|result| matches!(result, Ok(()) | Err(Error::FailedPrecondition(_)))), "{results:?}");
    until("both to know", || {
        cluster.nodes.values().all(|node| node.node.namespaces().by_name("default").unwrap().version == 2)
    })
    .await;
    assert_eq!(
        cluster.at(1).node.namespaces().by_id(default.id.as_str()),
        cluster.at(2).node.namespaces().by_name("default")
    );
}

/// What a leader knows may be old once the others do not answer: they may have chosen another one.
#[tokio::test]
async fn a_leader_that_is_cut_off_says_nothing_of_the_metadata() {
    let cluster = Cluster::start(3).await;
    cluster.everyone_sees(&[1, 2, 3]).await;
    let leader = cluster.at(cluster.leader(ShardId(0)).await);
    let group = leader.group(ShardId(0)).unwrap();
    let Role::Leader { term, .. } = *group.role().borrow() else { panic!("it leads") };
    // Else that is written now, and the call waits behind it.
    until("the shards to be written down", || leader.node.placement().shards().len() > SHARDS as usize).await;
    cluster.net.freeze(true);
    while group.prove_leadership(term).await.is_ok() {}
    let taken = NamespaceChange::Register(namespace("another-id", "default"));
    let result = leader.node.namespaces().change(taken, Instant::now() + Duration::from_secs(1)).await;
    assert!(matches!(result, Err(Error::Unavailable(_))), "{result:?}");
}
