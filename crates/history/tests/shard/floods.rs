//! Very much is due at once in all shards of a node: removals, timers, tasks to be found, errands.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use api::internal::history_request::Request;
use futures_util::future::join_all;
use temporalio_protos::temporal::api::enums::v1::ParentClosePolicy;
use tokio::time::Instant;

use crate::big::{RETENTION_TABLE, TIMER_TABLE};
use crate::children::{start_child, until};
use crate::client::{QUEUE, start_timer};
use crate::retention::{MARGIN, RETENTION, keys, rows};
use crate::world::{Life, World};

const SLEEPERS: usize = 400;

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
        let all = rows(life).await;
        tokio::time::sleep(RETENTION - MARGIN / 4).await;
        world.ahead_millis.store(60_000, Ordering::Relaxed);
        // Each shard looks at the clock with its first request.
        for number in 0..6 {
            client.start(&format!("new-{number}")).await;
        }
        let left = rows(life).await;
        assert!(all / 2 < left && left < all, "{left} of {all} rows are left");
    });
}

/// Lives on when 400 runs have passed their retention at once, of which each piece removes one.
fn in_a_flood(test: impl AsyncFnOnce(&Life)) {
    let mut world = World::new();
    world.retention = RETENTION;
    world.config.deletions_per_batch_max = 1;
    world.live(async |life| {
        for number in 0..400 {
            life.client.start(&format!("w{number}")).await;
            life.client.terminate(&format!("w{number}")).await.unwrap();
        }
        tokio::time::sleep(RETENTION - MARGIN / 4).await;
        world.ahead_millis.store(60_000, Ordering::Relaxed);
        while closed_runs(life).await > 350 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        test(life).await;
    });
}

async fn closed_runs(life: &Life) -> usize {
    keys(life).await.iter().filter(|key| key[2] == RETENTION_TABLE).count()
}

#[test]
fn the_shards_of_a_node_take_turns_at_a_flood_of_removals() {
    in_a_flood(async |life| {
        let before = closed_runs(life).await;
        tokio::time::sleep(Duration::from_millis(100)).await;
        let removed = before - closed_runs(life).await;
        assert!((98..=102).contains(&removed), "{removed}, in a hundred slots of two shards");
    });
}

#[test]
fn a_busy_shard_removes_as_many_as_it_adds_without_any_slot() {
    const STARTS: usize = 50;
    in_a_flood(async |life| {
        let (before, began) = (closed_runs(life).await, tokio::time::Instant::now());
        for number in 0..STARTS {
            life.client.start(&format!("new-{number}")).await;
        }
        let (removed, took) = (before - closed_runs(life).await, began.elapsed());
        assert!(took < Duration::from_millis(10) && removed >= STARTS - 2, "{removed} in {took:?}");
    });
}

#[test]
fn a_deleted_namespace_goes_at_the_same_pace() {
    let mut world = World::new();
    world.config.deletions_per_batch_max = 1;
    world.live(async |life| {
        // More in each slice of cells than a piece removes.
        for number in 0..1000 {
            life.client.start(&format!("w{number}")).await;
            life.client.terminate(&format!("w{number}")).await.unwrap();
        }
        life.delete_namespace().await;
        tokio::time::sleep(Duration::from_millis(100)).await;
        let removed = 1000 - closed_runs(life).await;
        assert!((90..=102).contains(&removed), "{removed}, in a hundred slots of two shards");
        until(async || rows(life).await == 0).await;
    });
}

/// The node is down, and the timers of all its runs are due. A piece fires one.
fn with_overdue_timers() -> World {
    let mut world = World::new();
    world.config.timers_per_turn_max = 1;
    world.config.verify_rows = false;
    world.live(async |life| {
        for number in 0..SLEEPERS {
            life.client.start(&format!("w{number}")).await;
            let task = life.client.poll_workflow(QUEUE).await;
            life.client.complete(&task, vec![start_timer("t", RETENTION)]).await.unwrap();
        }
    });
    world.ahead_millis.store(3 * RETENTION.as_secs() * 1000, Ordering::Relaxed);
    world
}

/// Each timer that fires has its run read.
fn fired(world: &World) -> usize {
    world.counts.state_reads.load(Ordering::Relaxed)
}

/// A task that yields goes on when the runtime has looked at its sockets.
#[test]
fn sockets_are_looked_at_after_each_piece_of_a_flood_of_timers_in_any_shard() {
    let world = with_overdue_timers();
    world.live(async |life| {
        let began = Instant::now();
        let mut pieces = Vec::new();
        for _ in 0..10 * SLEEPERS {
            let before = fired(&world);
            tokio::task::yield_now().await;
            pieces.push(fired(&world) - before);
        }
        assert!(keys(life).await.iter().all(|key| key[2] != TIMER_TABLE), "the flood is not over");
        assert!(pieces.iter().sum::<usize>() > SLEEPERS / 2, "the flood was not seen");
        assert_eq!(pieces.iter().max(), Some(&2), "the first of each shard does not wait");
        // This task is woken now before a shard and now after it, and then sees two pieces and none.
        let ahead = pieces.iter().scan(0, |ahead: &mut usize, piece| {
            *ahead = (*ahead + piece).saturating_sub(1);
            Some(*ahead)
        });
        assert!(ahead.max() <= Some(2), "{:?}", &pieces[..SLEEPERS]);
        assert_eq!(began.elapsed(), Duration::ZERO, "an idle node does not wait");
    });
}

#[test]
fn a_busy_shard_fires_as_many_timers_as_it_may_arm_without_the_turnstile() {
    const STARTS: usize = 100;
    let world = with_overdue_timers();
    world.live(async |life| {
        let before = fired(&world);
        // Until the shards have found them all.
        while fired(&world) < before + 50 {
            tokio::task::yield_now().await;
        }
        let before = fired(&world);
        join_all((0..STARTS).map(async |number| life.client.start(&format!("new-{number}")).await)).await;
        let meanwhile = fired(&world) - before;
        assert!((STARTS..SLEEPERS / 2).contains(&meanwhile), "{meanwhile}");
    });
}

#[test]
fn the_shards_of_a_node_take_turns_at_reading_a_backlog() {
    // More than a slice has, in the cells that it reads.
    const TASKS: usize = 40_000;
    let mut world = World::new();
    (world.config.verify_rows, world.config.dispatch_tasks_max) = (false, 16);
    world.live(async |life| {
        life.matching.limit(1);
        for first in (0..TASKS).step_by(500) {
            join_all((first..first + 500).map(async |number| life.client.start(&format!("w{number}")).await)).await;
        }
    });
    world.live(async |life| {
        life.matching.limit(1);
        let mut cells = Vec::new();
        for _ in 0..1000 {
            world.counts.pending_reads.store(0, Ordering::Relaxed);
            tokio::task::yield_now().await;
            cells.push(world.counts.pending_reads.load(Ordering::Relaxed));
        }
        cells.retain(|cells| *cells > 0);
        let of_two_slices = cells.iter().filter(|cells| **cells > 32).count();
        assert!(cells.len() > 100 && of_two_slices < 5, "{cells:?}");
    });
}

#[test]
fn the_errands_of_all_shards_share_the_places_of_the_node() {
    const SYNC: Duration = Duration::from_millis(10);
    const PARENTS: usize = 8;
    const CHILDREN: usize = 5;
    let mut world = World::new();
    world.config.errand_places = 3;
    world.live(async |life| {
        let (client, sent) = (&life.client, Arc::new(Mutex::new(Vec::new())));
        let mut tasks = Vec::new();
        for number in 0..PARENTS {
            client.start(&format!("parent-{number}")).await;
            tasks.push(client.poll_workflow(QUEUE).await);
        }
        let noted = Arc::clone(&sent);
        life.hinder(move |request| {
            noted.lock().unwrap().extend(matches!(request, Request::StartChild(_)).then(Instant::now));
            false
        });
        world.disk.set_sync_latency(SYNC);
        let completions = tasks.iter().enumerate().map(async |(parent, task)| {
            let child = |number| start_child(&format!("child-{parent}-{number}"), ParentClosePolicy::Abandon);
            client.complete(task, (0..CHILDREN).map(child).collect()).await.unwrap();
        });
        join_all(completions).await;
        until(async || sent.lock().unwrap().len() == PARENTS * CHILDREN).await;
        let sent = sent.lock().unwrap();
        let within_a_sync = |count| sent.windows(count).any(|times| times[count - 1] - times[0] < SYNC);
        assert_eq!([3, 4].map(within_a_sync), [true, false]);
    });
}
