//! More than a shard has room for: a large run, and very many errands. What they cost is counted in reads of runs.

use std::sync::atomic::Ordering;
use std::time::Duration;

use api::internal::history_request::Request;
use temporalio_protos::temporal::api::enums::v1::{EventType as E, ParentClosePolicy};
use temporalio_protos::temporal::api::workflowservice::v1::PollWorkflowTaskQueueResponse;
use tokio::time::sleep;

use crate::children::{signal_external, start_child};
use crate::client::{Client, QUEUE, start_timer};
use crate::world::{PART_OF_A_NAP, World};

const MINUTE: Duration = Duration::from_secs(60);

fn world() -> World {
    let mut world = World::new();
    // That would read runs, too.
    world.config.verify_rows = false;
    world
}

async fn reads_of(world: &World, work: impl Future<Output = ()>) -> usize {
    let before = world.counts.state_reads.load(Ordering::Relaxed);
    work.await;
    world.counts.state_reads.load(Ordering::Relaxed) - before
}

#[test]
fn a_run_that_is_larger_than_the_share_of_its_shard_stays_while_it_is_used() {
    let mut world = world();
    (world.config.cache_bytes_max, world.config.loans_bytes_max) = (1 << 20, 1 << 20);
    world.live(async |life| {
        let client = &life.client;
        client.start("large").await;
        let timers = (0..200).map(|number| start_timer(&format!("{number:0800}"), 600 * MINUTE));
        client.complete(&client.poll_workflow(QUEUE).await, timers.collect()).await.unwrap();
        let used = async |times| {
            for _ in 0..times {
                client.signal("large", "s").await.unwrap();
                sleep(Duration::from_secs(5)).await;
            }
        };
        assert_eq!(reads_of(&world, used(50)).await, 0);
        sleep(2 * MINUTE).await;
        let again = reads_of(&world, used(1)).await;
        assert!(again > 0, "it has left meanwhile");
        assert_eq!(reads_of(&world, used(50)).await, 0);
    });
}

/// Each wants to start a child.
async fn parents(client: &Client, count: usize) {
    for id in (0..count).map(|number| format!("parent-{number}")) {
        client.start(&id).await;
        let child = start_child(&format!("of-{id}"), ParentClosePolicy::Abandon);
        client.complete(&client.poll_workflow(QUEUE).await, vec![child]).await.unwrap();
    }
}

#[test]
fn errands_without_room_are_not_read_again_and_again() {
    const PARENTS: usize = 1000;
    let mut world = world();
    (world.config.errands_max, world.config.errands_in_flight_max, world.config.cache_runs_max) = (8, 1, 16);
    world.live(async |life| {
        life.hinder(|request| matches!(request, Request::StartChild(_)));
        parents(&life.client, PARENTS).await;
        life.hinder(|_| false);
        let reads = reads_of(&world, sleep(5 * MINUTE)).await;
        for number in 0..PARENTS {
            let events = life.client.history(&format!("parent-{number}")).await;
            assert!(events.contains(&E::ChildWorkflowExecutionStarted), "{number}");
        }
        assert!(reads <= 4 * PARENTS, "{reads}");
    });
}

/// The task sends 40, and the receiver has each once after that time.
async fn signals_arrive(client: &Client, task: &PollWorkflowTaskQueueResponse, receiver: &str, within: Duration) {
    client.complete(task, (0..40).map(|_| signal_external(receiver, "s")).collect()).await.unwrap();
    sleep(within).await;
    let events = client.history(receiver).await;
    assert_eq!(events.iter().filter(|kind| **kind == E::WorkflowExecutionSignaled).count(), 40);
}

#[test]
fn errands_that_fail_do_not_shut_out_the_others() {
    let mut world = world();
    world.config.errands_max = 16;
    world.live(async |life| {
        let client = &life.client;
        life.hinder(|request| matches!(request, Request::StartChild(_)));
        parents(client, 60).await;
        client.start("sender").await;
        signals_arrive(client, &client.poll_workflow(QUEUE).await, "parent-0", 10 * MINUTE).await;
    });
}

#[test]
fn errands_without_room_are_looked_for_in_their_own_cell() {
    let mut world = world();
    world.config.errands_max = 16;
    world.live(async |life| {
        let client = &life.client;
        client.start("sender").await;
        let task = client.poll_workflow(QUEUE).await;
        for number in 0..200 {
            client.start(&format!("waits-{number}")).await;
        }
        // A new leader reads all rows, and some again.
        sleep(2 * world.config.adoption_window).await;
        let reads = || world.counts.pending_reads.load(Ordering::Relaxed);
        let before = reads();
        signals_arrive(client, &task, "waits-0", MINUTE).await;
        assert!((1..=4).contains(&(reads() - before)), "{}", reads() - before);
    });
}

#[test]
fn errands_without_room_wait_for_no_nap() {
    let mut world = world();
    world.config.errands_max = 16;
    world.live(async |life| {
        let client = &life.client;
        client.start("sender").await;
        let task = client.poll_workflow(QUEUE).await;
        client.start("receiver").await;
        signals_arrive(client, &task, "receiver", PART_OF_A_NAP).await;
    });
}
