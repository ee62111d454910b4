//! Matching loses tasks that it had accepted. Each of the two shards has a backlog, too, which that must not make it read.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use api::internal::TaskKind;

use crate::backlog::{LONG_BACKLOG, counted, rows_of_rounds, start_in, with_long_backlog};
use crate::big::PENDING_TABLE;
use crate::client::QUEUE;
use crate::resets::pause;
use crate::world::{Life, World};

const WORKFLOW: i32 = TaskKind::Workflow as i32;
/// Several pieces in each shard.
const LOST: usize = 400;

/// Matching has them all, and has lost them when this returns.
async fn start_and_lose(life: &Life) {
    life.matching.limit(1);
    life.matching.exempt("live");
    for number in 0..LOST {
        start_in(life, "live", number).await;
        // Only then can it leave the cache.
        life.store().await;
    }
    assert_eq!(counted(life).await, LONG_BACKLOG);
    life.matching.lose();
}

/// None twice.
fn take_all(life: &Life) -> usize {
    let mut taken = BTreeSet::new();
    while let Some(task) = life.matching.try_take("live", WORKFLOW) {
        assert!(taken.insert(task.workflow_id));
    }
    taken.len()
}

/// The pending rows and the states that are read for the loss.
fn reads_for_loss(cache_runs_max: usize) -> (usize, usize) {
    let mut world = with_long_backlog(&[QUEUE]);
    (world.config.cache_runs_max, world.config.dispatch_tasks_max) = (cache_runs_max, 2 * LOST);
    let counts = &world.counts;
    let reads = || (counts.pending_reads.load(Ordering::Relaxed), counts.state_reads.load(Ordering::Relaxed));
    world.live(async |life| {
        start_and_lose(life).await;
        let (rows, before) = (rows_of_rounds(&world), reads());
        counts.unannounced_reads.lock().unwrap().clear();
        assert_eq!((counted(life).await, take_all(life), rows_of_rounds(&world)), (LONG_BACKLOG, LOST, rows));
        assert_eq!(counts.unannounced_reads.lock().unwrap().get(&PENDING_TABLE), None);
        (reads().0 - before.0, reads().1 - before.1)
    })
}

#[test]
fn lost_tasks_of_runs_in_the_cache_cost_no_read() {
    let (rows, states) = reads_for_loss(10 * LOST);
    assert!(rows <= 1 && states == 0, "{rows} rows, of which the backlog may have one, and {states} states");
}

#[test]
fn those_of_other_runs_cost_a_row_each() {
    let (rows, states) = reads_for_loss(4);
    assert!((LOST - 8..=LOST + 1).contains(&rows) && states == 0, "{rows} rows and {states} states");
}

#[test]
fn a_shard_tells_the_next_owner_whether_it_was_held() {
    for (window, was_held) in [(1, true), (9, false)] {
        World::new().live(async |life| {
            life.matching.limit(window);
            for number in 0..4 {
                start_in(life, QUEUE, number).await;
            }
            assert_eq!(counted(life).await, 4);
            let before = life.matching.offers_of_held();
            life.matching.lose();
            assert_eq!((counted(life).await, life.matching.offers_of_held() > before), (4, was_held));
        });
    }
}

#[test]
fn a_lost_task_that_was_paused_is_not_offered_again() {
    World::new().live(async |life| {
        for workflow_id in ["paused", "other"] {
            life.client.start(workflow_id).await;
        }
        pause(&life.client, "paused").await;
        assert_eq!(counted(life).await, 2, "nobody has withdrawn it");
        life.matching.lose();
        assert_eq!(counted(life).await, 1);
        assert_eq!(life.matching.take(QUEUE, WORKFLOW).await.workflow_id, "other");
    });
}
