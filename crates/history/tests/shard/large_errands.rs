//! Errands with large requests share the room of their node.

use std::sync::atomic::Ordering;
use std::time::Duration;

use api::internal::history_request::Request;
use temporalio_protos::temporal::api::batch::v1::BatchOperationSignal;
use temporalio_protos::temporal::api::command::v1::Command;
use temporalio_protos::temporal::api::command::v1::command::Attributes;
use temporalio_protos::temporal::api::common::v1::{Payload, Payloads};
use temporalio_protos::temporal::api::enums::v1::{EventType, ParentClosePolicy, ScheduleOverlapPolicy as Overlap};
use temporalio_protos::temporal::api::workflowservice::v1::start_batch_operation_request::Operation;
use tokio::time::sleep;

use crate::children::{elsewhere, signal_external, start_child};
use crate::client::QUEUE;
use crate::schedules::{create_with, started, trigger};
use crate::world::{Life, Trouble, World};
use crate::{batches, counting};

const LARGE: usize = 50_000;
const FITTING: usize = 4;
const MISSED: usize = 10;
const A_WHILE: Duration = Duration::from_millis(10);

fn input(bytes: usize) -> Payloads {
    Payloads { payloads: vec![Payload { data: vec![7; bytes], ..Payload::default() }] }
}

/// With room for so many large errands.
fn world() -> World {
    let mut world = World::new();
    world.config.allowance_bytes = (3 * FITTING * LARGE) as u64;
    world
}

/// Each of these schedules has an input of so many bytes, and all its starts to make at once.
async fn miss(world: &World, life: &Life, schedules: &[(&str, usize)]) {
    for &(id, bytes) in schedules {
        create_with(&life.client, id, Overlap::AllowAll, Some(input(bytes))).await;
    }
    world.ahead_millis.store(MISSED as u64 * 60_000, Ordering::Relaxed);
}

fn is_start_of(request: &Request, prefix: &str) -> bool {
    matches!(request, Request::StartScheduled(start) if start.schedule_id.starts_with(prefix))
}

#[test]
fn no_more_are_under_way_than_fit() {
    let world = world();
    world.live(async |life| {
        let most = life.trouble(|request| is_start_of(request, "large").then_some(Trouble::Late(A_WHILE)));
        let other = elsewhere(&life.client, "large");
        let ids = ["large", &other];
        miss(&world, life, &ids.map(|id| (id, LARGE))).await;
        // A shard sees the clock within a second.
        sleep(Duration::from_millis(1500)).await;
        assert_eq!(
            (started(life, "of-large").await.len(), most.load(Ordering::Relaxed)),
            (ids.len() * MISSED, FITTING)
        );
    });
}

#[test]
fn a_few_that_hang_hold_up_no_small_one_and_large_ones_for_a_while() {
    let mut world = World::new();
    // A start has some hundred bytes beside its input.
    world.config.allowance_bytes = 1 << 20;
    world.live(async |life| {
        life.trouble(|request| is_start_of(request, "hangs").then_some(Trouble::Late(Duration::MAX)));
        miss(&world, life, &[("hangs", 1 << 20)]).await;
        sleep(Duration::from_millis(1100)).await;
        for (id, bytes) in [("small", 0), ("large", LARGE)] {
            create_with(&life.client, id, Overlap::AllowAll, Some(input(bytes))).await;
            trigger(&life.client, id, "now").await;
        }
        let counts = async || (started(life, "of-small").await.len(), started(life, "of-large").await.len());
        sleep(A_WHILE).await;
        assert_eq!(counts().await, (1, 0));
        sleep(Duration::from_secs(10)).await;
        assert_eq!(counts().await, (1, 1));
    });
}

/// A workflow gives so many of these commands at once, each with a large input. Says how many were under way at most.
async fn give(life: &Life, count: usize, command: impl Fn(usize) -> Command) -> usize {
    let most = life.trouble(|request| {
        matches!(request, Request::StartChild(_) | Request::SignalByWorkflow(_)).then_some(Trouble::Late(A_WHILE))
    });
    let enlarge = |mut command: Command| {
        match command.attributes.as_mut().unwrap() {
            Attributes::StartChildWorkflowExecutionCommandAttributes(child) => child.input = Some(input(LARGE)),
            Attributes::SignalExternalWorkflowExecutionCommandAttributes(signal) => signal.input = Some(input(LARGE)),
            other => panic!("{other:?}"),
        }
        command
    };
    life.client.start("giver").await;
    let task = life.client.poll_workflow(QUEUE).await;
    life.client.complete(&task, (0..count).map(command).map(enlarge).collect()).await.unwrap();
    sleep(Duration::from_millis(200)).await;
    most.load(Ordering::Relaxed)
}

async fn signals_of(life: &Life, id: &str) -> usize {
    life.client.history(id).await.iter().filter(|event| **event == EventType::WorkflowExecutionSignaled).count()
}

#[test]
fn so_it_is_with_children_and_the_others_are_counted() {
    counting("perpetuo_shard_errands_in_line", 6, || {
        world().live(async |life| {
            let child = |number| start_child(&format!("child-{number}"), ParentClosePolicy::Abandon);
            assert_eq!(give(life, FITTING + 6, child).await, FITTING);
            assert_eq!(started(life, "child-").await.len(), FITTING + 6);
        });
    });
}

#[test]
fn and_with_signals() {
    world().live(async |life| {
        life.client.start("target").await;
        life.client.complete(&life.client.poll_workflow(QUEUE).await, Vec::new()).await.unwrap();
        assert_eq!(give(life, 10, |number| signal_external("target", &number.to_string())).await, FITTING);
        assert_eq!(signals_of(life, "target").await, 10);
    });
}

#[test]
fn a_job_whose_signals_wait_for_room_sends_each_once() {
    let mut world = World::new();
    world.config.allowance_bytes = LARGE as u64;
    world.live(async |life| {
        let ids: Vec<_> = (0..12).map(|number| format!("w{number}")).collect();
        for id in &ids {
            life.client.start(id).await;
        }
        // Longer than its pace.
        let late = Trouble::Late(10 * A_WHILE);
        let most = life.trouble(move |request| matches!(request, Request::Signal(_)).then_some(late));
        let signal = BatchOperationSignal { signal: "s".into(), input: Some(input(LARGE)), ..Default::default() };
        batches::begin(&life.client, "job", Operation::SignalOperation(signal)).await.unwrap();
        sleep(Duration::from_secs(2)).await;
        assert_eq!(most.load(Ordering::Relaxed), 1);
        for id in &ids {
            assert_eq!(signals_of(life, id).await, 1, "{id}");
        }
    });
}

#[test]
fn the_last_room_of_the_store_is_left_to_small_ones_but_not_for_ever() {
    let world = world();
    world.live(async |life| {
        world.counts.is_short_of_room.store(true, Ordering::Relaxed);
        for (id, bytes) in [("small", 0), ("large", LARGE)] {
            create_with(&life.client, id, Overlap::AllowAll, Some(input(bytes))).await;
            trigger(&life.client, id, "now").await;
        }
        let counts = async || (started(life, "of-small").await.len(), started(life, "of-large").await.len());
        sleep(Duration::from_millis(400)).await;
        assert_eq!(counts().await, (1, 0));
        sleep(Duration::from_millis(200)).await;
        assert_eq!(counts().await, (1, 1));

        create_with(&life.client, "large too", Overlap::AllowAll, Some(input(LARGE))).await;
        trigger(&life.client, "large too", "now").await;
        sleep(A_WHILE).await;
        world.counts.is_short_of_room.store(false, Ordering::Relaxed);
        sleep(2 * A_WHILE).await;
        assert_eq!(counts().await, (1, 2), "it goes when there is room");
    });
}
