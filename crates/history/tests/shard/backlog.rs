//! Queues with far more tasks than a shard keeps in memory.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use temporalio_protos::temporal::api::common::v1::Priority;

use crate::client::{QUEUE, complete_workflow};
use crate::world::{Life, World};

/// Of each of the two shards.
const ROOM: usize = 16;
const BACKLOG: usize = 400;

fn world() -> World {
    let mut world = World::new();
    world.config.dispatch_tasks_max = ROOM;
    world.config.adoption_window = Duration::ZERO;
    world
}

async fn start(life: &Life, name: &str, count: usize, priority_key: i32) {
    life.matching.limit(1);
    for number in 0..count {
        let mut request = life.client.start_request(&format!("{name}-{number}"));
        request.priority = Some(Priority { priority_key, ..Priority::default() });
        life.client.start_with(request).await.unwrap();
    }
}

/// The id of the workflow whose turn it was.
async fn complete_one(life: &Life) -> String {
    let task = life.client.poll_workflow(QUEUE).await;
    life.client.complete(&task, vec![complete_workflow()]).await.unwrap();
    task.workflow_execution.unwrap().workflow_id
}

#[test]
fn a_backlog_is_not_read_again_for_each_piece_of_it() {
    let world = world();
    world.live(async |life| {
        start(life, "w", BACKLOG, 0).await;
        let before = world.counts.pending_reads.load(Ordering::Relaxed);
        let mut done = BTreeSet::new();
        for _ in 0..BACKLOG {
            assert!(done.insert(complete_one(life).await));
        }
        // Slices of cells are read whole, of which such small pieces use a part; and the end is found by going round.
        let passes = (world.counts.pending_reads.load(Ordering::Relaxed) - before) / usize::from(base::CELLS);
        assert!(passes <= 6, "as much as {passes} passes over all cells");
    });
}

#[test]
fn a_backlog_pushes_no_other_run_out_of_the_cache() {
    let mut world = world();
    world.config.verify_rows = false;
    (world.config.cache_runs_max, world.config.cache_cold_runs_max) = (BACKLOG / 2, 2);
    world.live(async |life| {
        life.client.start("other").await;
        let task = life.client.poll_workflow(QUEUE).await;
        life.client.complete(&task, vec![]).await.unwrap();
        start(life, "w", 2 * BACKLOG, 0).await;
        let before = world.counts.state_reads.load(Ordering::Relaxed);
        life.client.history("other").await;
        assert_eq!(world.counts.state_reads.load(Ordering::Relaxed), before);
    });
}

#[test]
fn no_task_waits_for_ever_in_a_backlog_that_never_ends() {
    world().live(async |life| {
        start(life, "old", BACKLOG, 0).await;
        let mut left = BACKLOG;
        for number in 0..4 * BACKLOG {
            life.client.start(&format!("new-{number}")).await;
            left -= usize::from(complete_one(life).await.starts_with("old"));
        }
        assert_eq!(left, 0);
    });
}

#[test]
fn urgent_tasks_go_first_also_from_the_rows() {
    world().live(async |life| {
        start(life, "usual", BACKLOG, 3).await;
        start(life, "urgent", BACKLOG / 4, 1).await;
        let mut order = Vec::new();
        for _ in 0..BACKLOG + BACKLOG / 4 {
            order.push(complete_one(life).await);
        }
        // Shards know nothing of each other, and what has been offered is not taken back.
        let (first, second): (Vec<_>, Vec<_>) = order.into_iter().partition(|id| is_of_first_shard(life, id));
        for order in [first, second] {
            let last = order.iter().rposition(|id| id.starts_with("urgent")).unwrap();
            let ahead = order[..last].iter().filter(|id| id.starts_with("usual")).count();
            assert!(ahead <= ROOM, "{ahead} went ahead");
        }
    });
}

fn is_of_first_shard(life: &Life, workflow_id: &str) -> bool {
    base::cell_of(&life.client.namespace_id, workflow_id).index() < base::CELLS / 2
}
