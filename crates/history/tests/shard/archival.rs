//! What a namespace wants to keep is in the archive before it goes, however long the archive is away.

use std::sync::Arc;
use std::time::Duration;

use archive::{Archives, MemoryStore, Store};
use cluster::Namespace;
use prost::Message;
use temporalio_protos::temporal::api::enums::v1::{ArchivalState, EventType as E};
use temporalio_protos::temporal::api::history::v1::History;
use temporalio_protos::temporal::api::workflow::v1::WorkflowExecutionInfo;

use crate::retention::rows;
use crate::world::{Life, PART_OF_A_NAP, World};

const RETENTION: Duration = Duration::from_secs(600);
/// Many tries of an archive that is away.
const LONG: Duration = Duration::from_secs(1800);
const URI: &str = "memory:/here";

fn world() -> (World, MemoryStore) {
    let store = MemoryStore::default();
    let mut world = World::new();
    world.retention = RETENTION;
    world.config.archives = archives(&store);
    (world, store)
}

fn archives(store: &MemoryStore) -> Archives {
    Archives::new(vec![(URI.to_owned(), Arc::new(store.clone()) as Arc<dyn Store>)])
}

fn archived(namespace: &mut Namespace) {
    namespace.config.set_history_archival_state(ArchivalState::Enabled);
    namespace.config.set_visibility_archival_state(ArchivalState::Enabled);
    namespace.config.history_archival_uri = URI.to_owned();
    namespace.config.visibility_archival_uri = URI.to_owned();
}

async fn close(life: &Life, name: &str) -> String {
    let run_id = life.client.start(name).await;
    life.client.terminate(name).await.unwrap();
    run_id
}

async fn all_gone(life: &Life) {
    while rows(life).await > 0 {
        tokio::time::sleep(Duration::from_secs(10)).await;
    }
}

#[test]
fn nothing_goes_while_the_archive_is_away_and_everything_is_there_afterwards() {
    const RUNS: usize = 300;
    let (world, store) = world();
    store.set_away(true);
    world.live(async |life| {
        life.change_namespace(archived).await;
        for number in 0..RUNS {
            close(life, &format!("w{number}")).await;
        }
        tokio::time::sleep(LONG).await;
        life.client.describe("w0").await.unwrap();
        assert_eq!(
            life.client.history("w299").await,
            [E::WorkflowExecutionStarted, E::WorkflowTaskScheduled, E::WorkflowExecutionTerminated]
        );
    });
    // The next leader knows only the rows.
    world.live(async |life| {
        tokio::time::sleep(LONG).await;
        life.client.describe("w1").await.unwrap();
        assert_eq!(store.objects(), []);
        store.set_away(false);
        all_gone(life).await;
        assert_eq!(store.objects().len(), 2 * RUNS);
    });
}

#[test]
fn a_history_and_its_line_in_the_list_can_be_read_there() {
    let (world, store) = world();
    world.live(async |life| {
        life.change_namespace(archived).await;
        let run_id = close(life, "w").await;
        assert_eq!(store.objects(), [], "not before its time");
        all_gone(life).await;
        let archive = archives(&store).open(URI).unwrap();
        let namespace_id = life.client.namespace_id.as_str();
        let page = archive.read_history((namespace_id, "w", &run_id), 0, 100).await.unwrap().unwrap();
        let history = History::decode(page.history).unwrap();
        assert_eq!(history.events.iter().map(|event| event.event_id).collect::<Vec<_>>(), [1, 2, 3]);
        let closed = archive.list_closed(namespace_id, "").await.unwrap().next(9).await.unwrap();
        let info = WorkflowExecutionInfo::decode(closed[0].info.clone()).unwrap();
        assert_eq!((closed.len(), info.execution.unwrap().run_id, info.history_length), (1, run_id, 3));
    });
}

#[test]
fn an_upload_waits_for_no_nap() {
    let (world, store) = world();
    world.live(async |life| {
        life.change_namespace(archived).await;
        close(life, "w").await;
        tokio::time::sleep(RETENTION.saturating_sub(PART_OF_A_NAP)).await;
        // Both shards begin one.
        for number in 0..20 {
            life.client.start(&format!("other{number}")).await;
        }
        assert_eq!(store.objects(), []);
        tokio::time::sleep(2 * PART_OF_A_NAP).await;
        assert_eq!(store.objects().len(), 2);
    });
}

#[test]
fn a_node_without_the_archive_of_a_namespace_keeps_its_runs() {
    let (mut world, store) = world();
    world.config.archives = Archives::default();
    world.live(async |life| {
        life.change_namespace(archived).await;
        close(life, "kept").await;
        tokio::time::sleep(LONG).await;
        life.client.describe("kept").await.unwrap();
        // Its operator gives the archive up.
        life.change_namespace(|namespace| {
            namespace.config.set_history_archival_state(ArchivalState::Disabled);
            namespace.config.set_visibility_archival_state(ArchivalState::Disabled);
        })
        .await;
        all_gone(life).await;
        assert_eq!(store.objects(), []);
    });
}

#[test]
fn a_run_that_is_deleted_while_it_waits_leaves_nothing() {
    let (world, store) = world();
    store.set_away(true);
    world.live(async |life| {
        life.change_namespace(archived).await;
        close(life, "w").await;
        tokio::time::sleep(LONG).await;
        life.delete_namespace().await;
        all_gone(life).await;
    });
}

#[test]
fn an_archive_that_fails_does_not_hold_up_another_namespace() {
    let (world, store) = world();
    world.live(async |life| {
        life.change_namespace(archived).await;
        let nowhere = |namespace: &mut Namespace| {
            archived(namespace);
            namespace.config.history_archival_uri = "memory:/nowhere".to_owned();
        };
        let other = life.other_namespace(nowhere).await;
        for id in (0..600).map(|number| format!("w{number}")) {
            other.start(&id).await;
            other.terminate(&id).await.unwrap();
        }
        tokio::time::sleep(LONG).await;
        for number in 0..5 {
            close(life, &format!("w{number}")).await;
            tokio::time::sleep(RETENTION + Duration::from_secs(5)).await;
            assert_eq!(store.objects().len(), 2 * (number + 1));
        }
        life.other_namespace(archived).await;
        all_gone(life).await;
        assert_eq!(store.objects().len(), 2 * 605);
    });
}
