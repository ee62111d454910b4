//! Closed runs are removed, and nothing of them stays.

use std::sync::atomic::Ordering;
use std::time::Duration;

use api::Error;
use base::Timestamp;
use cluster::Namespace;
use storage::{Kv, Scan};
use temporalio_protos::temporal::api::enums::v1::{EventType as E, NamespaceState};

use crate::batches;
use crate::children::until;
use crate::client::{QUEUE, complete_workflow};
use crate::world::{Life, World};

const RETENTION: Duration = Duration::from_secs(600);
const MARGIN: Duration = Duration::from_secs(60);

/// Rows of history's tables, whoever they belong to.
pub(crate) fn rows(life: &Life) -> usize {
    let all = life.kv.scan(&Scan::range(vec![0, 0], vec![0x10, 0], 100_000)).unwrap();
    all.iter().filter(|(key, _)| (1..=9).contains(&key[2])).count()
}

#[test]
fn everything_goes_after_the_retention_time() {
    let mut world = World::new();
    world.retention = RETENTION;
    world.live(async |life| {
        let client = &life.client;
        for number in 0..150 {
            client.start(&format!("w{number}")).await;
            let task = client.poll_workflow(QUEUE).await;
            client.complete(&task, vec![complete_workflow()]).await.unwrap();
        }
        client.start("open").await;
        tokio::time::sleep(RETENTION - MARGIN).await;
        assert_eq!(client.history("w0").await.last(), Some(&E::WorkflowExecutionCompleted));
    });
    world.live(async |life| {
        let client = &life.client;
        assert_eq!(client.history("w1").await.last(), Some(&E::WorkflowExecutionCompleted));
        tokio::time::sleep(2 * MARGIN).await;
        let error = client.describe("w0").await.unwrap_err();
        assert_eq!(error, Error::NotFound("workflow not found for ID: w0".into()));
        assert_eq!(client.history("open").await.len(), 2);
        client.terminate("open").await.unwrap();
        tokio::time::sleep(RETENTION + MARGIN).await;
        assert_eq!(rows(life), 0);
    });
}

#[test]
fn requests_are_answered_while_a_flood_of_runs_is_removed() {
    let mut world = World::new();
    world.retention = RETENTION;
    world.config.deletions_per_batch_max = 1;
    world.live(async |life| {
        let client = &life.client;
        for number in 0..400 {
            client.start(&format!("w{number}")).await;
            client.terminate(&format!("w{number}")).await.unwrap();
        }
        let all = rows(life);
        tokio::time::sleep(RETENTION - MARGIN / 4).await;
        world.ahead_millis.store(60_000, Ordering::Relaxed);
        // Each shard looks at the clock with its first request.
        for number in 0..6 {
            client.start(&format!("new-{number}")).await;
        }
        let left = rows(life);
        assert!(all / 2 < left && left < all, "{left} of {all} rows are left");
    });
}

#[test]
fn an_old_run_goes_without_its_successor() {
    let mut world = World::new();
    world.retention = RETENTION;
    world.live(async |life| {
        let client = &life.client;
        client.start("w").await;
        client.terminate("w").await.unwrap();
        tokio::time::sleep(MARGIN).await;
        let run_id = client.start("w").await;
        tokio::time::sleep(RETENTION).await;
        let described = client.describe("w").await.unwrap();
        assert_eq!(described.workflow_execution_info.unwrap().execution.unwrap().run_id, run_id);
    });
}

#[test]
fn a_run_is_kept_as_long_as_the_namespace_says_when_it_closes() {
    let mut world = World::new();
    world.retention = RETENTION;
    world.live(async |life| {
        let client = &life.client;
        client.start("early").await;
        client.start("late").await;
        client.terminate("early").await.unwrap();
        life.change_namespace(|namespace| namespace.retention = 10 * RETENTION).await;
        client.terminate("late").await.unwrap();
        tokio::time::sleep(RETENTION + MARGIN).await;
        client.describe("early").await.unwrap_err();
        client.describe("late").await.unwrap();
    });
    world.live(async |life| {
        life.client.describe("late").await.unwrap();
        tokio::time::sleep(9 * RETENTION + MARGIN).await;
        life.client.describe("late").await.unwrap_err();
    });
}

#[test]
fn a_deleted_namespace_leaves_nothing() {
    let world = World::new();
    world.live(async |life| {
        let client = &life.client;
        for number in 0..300 {
            client.start(&format!("w{number}")).await;
        }
        for number in 0..50 {
            client.terminate(&format!("w{number}")).await.unwrap();
        }
        batches::begin(client, "job", batches::signal()).await.unwrap();
        life.delete_namespace().await;
        let refused = client.start_with(client.start_request("late")).await.unwrap_err();
        assert!(matches!(refused, Error::NamespaceNotFound(_)), "{refused}");
        while rows(life) > 0 {
            tokio::time::sleep(MARGIN).await;
        }
        until(async || !life.knows_namespace()).await;
    });
}

#[test]
fn the_record_of_a_deleted_namespace_stays_as_long_as_was_asked_for() {
    const HOUR: Duration = Duration::from_secs(3600);
    World::new().live(async |life| {
        life.client.start("w").await;
        let started = life.client.describe("w").await.unwrap().workflow_execution_info.unwrap().start_time.unwrap();
        let created = Timestamp::from_proto(&started);
        let delete = |namespace: &mut Namespace| {
            namespace.state = NamespaceState::Deleted;
            namespace.remove_time = Some(created + 2 * HOUR);
        };
        life.change_namespace(delete).await;
        tokio::time::sleep(HOUR).await;
        assert!(rows(life) == 0 && life.knows_namespace());
        tokio::time::sleep(HOUR + MARGIN).await;
        until(async || !life.knows_namespace()).await;
    });
}
