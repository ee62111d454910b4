//! What a shard can foresee, it has the device read ahead: a store may be larger than the memory.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::big::{CURRENT_TABLE, HISTORY_TABLE, PENDING_TABLE, RETENTION_TABLE, STATE_TABLE};
use crate::client::{QUEUE, start_timer};
use crate::retention::rows;
use crate::world::World;

const RUNS: usize = 600;
const SLEEP: Duration = Duration::from_mins(10);
/// Each of the two shards cannot foresee its first 65.
const UNFORESEEN_MAX: usize = 130;

fn world() -> World {
    let mut world = World::new();
    world.config.verify_rows = false;
    world.config.excerpt_bytes_min = history::Config::default().excerpt_bytes_min;
    world.retention = SLEEP;
    world
}

fn unannounced(world: &World, table: u8) -> usize {
    world.counts.unannounced_reads.lock().unwrap().get(&table).copied().unwrap_or(0)
}

#[test]
fn what_removals_read() {
    let world = world();
    world.live(async |life| {
        for number in 0..RUNS {
            life.client.start(&format!("w{number}")).await;
            life.client.terminate(&format!("w{number}")).await.unwrap();
        }
    });
    let before = unannounced(&world, CURRENT_TABLE);
    world.live(async |life| {
        tokio::time::sleep(2 * SLEEP).await;
        assert_eq!(rows(life).await, 0);
    });
    let reads = unannounced(&world, CURRENT_TABLE) - before;
    assert!(reads <= UNFORESEEN_MAX, "{reads} of {RUNS}");
}

#[test]
fn runs_whose_timers_come() {
    let world = world();
    world.live(async |life| {
        for number in 0..RUNS {
            life.client.start(&format!("w{number}")).await;
            let task = life.client.poll_workflow(QUEUE).await;
            life.client.complete(&task, vec![start_timer("t", SLEEP)]).await.unwrap();
        }
    });
    world.counts.unannounced_reads.lock().unwrap().clear();
    world.live(async |life| {
        tokio::time::sleep(2 * SLEEP).await;
        for _ in 0..RUNS {
            life.client.poll_workflow(QUEUE).await;
        }
    });
    let reads = [STATE_TABLE, HISTORY_TABLE].map(|table| unannounced(&world, table));
    assert!(reads.iter().all(|reads| *reads <= UNFORESEEN_MAX), "{reads:?} of {RUNS}");
}

#[test]
fn the_cells_that_a_new_leader_goes_through() {
    let world = world();
    world.live(async |life| {
        for number in 0..4 * RUNS {
            life.client.start(&format!("w{number}")).await;
        }
    });
    world.counts.unannounced_reads.lock().unwrap().clear();
    world.counts.announced.lock().unwrap().clear();
    let before = world.counts.pending_reads.load(Ordering::Relaxed);
    world.live(async |_| tokio::time::sleep(Duration::from_secs(5)).await);
    let cells = world.counts.pending_reads.load(Ordering::Relaxed) - before;
    let reads = [PENDING_TABLE, RETENTION_TABLE].map(|table| unannounced(&world, table));
    // Not those that come after a leap over unused cells.
    assert!(cells > RUNS && reads.iter().all(|reads| *reads < cells / 5), "{reads:?} of {cells}");
}
