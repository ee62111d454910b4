//! What a shard stores before an upgrade is finalized, the version before can read.

use std::time::Duration;

use cluster::Feature;
use storage::{Kv, Scan};
use tokio::time::Instant;

use crate::big::{PENDING_TABLE, RETENTION_TABLE, STATE_TABLE};
use crate::children::until;
use crate::client::{QUEUE, schedule_activity};
use crate::retention::{MARGIN, RETENTION, rows};
use crate::world::{Life, World};

/// Those of rows.
const FEATURES: [Feature; 3] = [Feature::PendingTasks, Feature::RetentionLane, Feature::Excerpts];
/// More than the cache has room for.
const RUNS: usize = 20;

/// Gives each feature a reason: closed runs, and activities that wait.
async fn work(life: &Life, name: &str) {
    let client = &life.client;
    for number in 0..RUNS {
        client.start(&format!("{name}-{number}")).await;
        client.complete(&client.poll_workflow(QUEUE).await, vec![schedule_activity("a")]).await.unwrap();
    }
    client.terminate(&format!("{name}-0")).await.unwrap();
}

async fn is_in_rows(life: &Life) -> [bool; 3] {
    let all = life.store().await.scan(&Scan::range(vec![0, 0], base::CELLS.to_be_bytes().to_vec(), usize::MAX));
    let all = all.unwrap();
    let of = |table| all.iter().filter(move |(key, _)| key[2] == table).map(|(_, value)| value);
    [
        of(PENDING_TABLE).any(|value| !value.is_empty()),
        of(RETENTION_TABLE).next().is_some(),
        of(STATE_TABLE).any(|value| value.starts_with(&[0])),
    ]
}

#[test]
fn each_new_form_of_rows_waits_for_its_feature_and_both_forms_are_served() {
    let mut world = World::new();
    (world.retention, world.config.cache_runs_max) = (RETENTION, 4);
    // It goes back once.
    for (name, lacks) in [("old", &FEATURES[..]), ("new", &[]), ("old-again", &FEATURES)] {
        world.about.lacks = lacks.to_vec();
        world.live(async |life| {
            work(life, name).await;
            assert_eq!(is_in_rows(life).await, [false; 3], "{name}");
        });
    }
    world.about.lacks.clear();
    world.live(async |life| {
        let known = life.namespaces();
        // The node has yet to say what it knows.
        let finalized = until(async || {
            known.finalize_upgrade(Instant::now() + Duration::from_secs(5)).await.unwrap();
            FEATURES.into_iter().all(|feature| known.has_feature(feature))
        });
        tokio::time::timeout(Duration::from_secs(30), finalized).await.expect("the features come on");
        work(life, "final").await;
        assert_eq!(is_in_rows(life).await, [true; 3]);
    });
    world.live(async |life| {
        for _ in 0..4 * (RUNS - 1) {
            let task = life.client.poll_activity().await;
            life.client.terminate(&task.workflow_execution.unwrap().workflow_id).await.unwrap();
        }
        tokio::time::sleep(RETENTION + MARGIN).await;
        assert_eq!(rows(life).await, 0);
    });
}
