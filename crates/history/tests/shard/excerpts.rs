//! Large inputs and results that both the history and the state need are stored once.

use std::sync::atomic::Ordering;
use std::time::Duration;

use api::internal::history_request::Request;
use storage::{Batch, Kv, Scan};
use temporalio_protos::temporal::api::command::v1::Command;
use temporalio_protos::temporal::api::command::v1::command::Attributes as C;
use temporalio_protos::temporal::api::common::v1::{Payload, Payloads};
use temporalio_protos::temporal::api::enums::v1::ParentClosePolicy;
use temporalio_protos::temporal::api::history::v1::history_event::Attributes as A;

use crate::big::HISTORY_TABLE;
use crate::children::{signal_external, start_child, workflow_id};
use crate::client::{Client, QUEUE, complete_workflow, schedule_activity};
use crate::world::{Life, World};

const BYTES: usize = 100_000;

fn world() -> World {
    let mut world = World::new();
    world.config.excerpt_bytes_min = history::Config::default().excerpt_bytes_min;
    world
}

/// A map has no order in its encoding, and the row must have that of the event.
fn payloads(byte: u8) -> Option<Payloads> {
    let metadata = ('a'..='h').map(|key| (key.to_string(), vec![byte])).collect();
    Some(Payloads { payloads: vec![Payload { metadata, data: vec![byte; BYTES], ..Payload::default() }] })
}

fn laden(mut command: Command, byte: u8) -> Command {
    *match command.attributes.as_mut().unwrap() {
        C::ScheduleActivityTaskCommandAttributes(activity) => &mut activity.input,
        C::StartChildWorkflowExecutionCommandAttributes(child) => &mut child.input,
        C::SignalExternalWorkflowExecutionCommandAttributes(signal) => &mut signal.input,
        C::CompleteWorkflowExecutionCommandAttributes(end) => &mut end.result,
        other => unreachable!("{other:?}"),
    } = payloads(byte);
    command
}

async fn begin_with(client: &Client, commands: Vec<Command>) {
    client.start("w").await;
    client.complete(&client.poll_workflow(QUEUE).await, commands).await.unwrap();
}

fn activities(count: u8) -> Vec<Command> {
    (0..count).map(|number| laden(schedule_activity(&number.to_string()), number)).collect()
}

/// How many payloads are read and written meanwhile.
async fn moved(world: &World, life: &Life, work: impl Future) -> [usize; 2] {
    let bytes = async || {
        life.store().await;
        [&world.counts.read_bytes, &world.counts.written_bytes].map(|count| count.load(Ordering::Relaxed))
    };
    let before = bytes().await;
    work.await;
    let after = bytes().await;
    [0, 1].map(|which| (after[which] - before[which]) / BYTES)
}

/// Of the first event that has any, when the next leader has done its errands.
async fn told(client: &Client, id: &str, payloads: fn(A) -> Option<Payloads>) -> Option<Payloads> {
    tokio::time::sleep(Duration::from_secs(5)).await;
    client.events_of_all_pages(id, "").await.into_iter().find_map(|event| payloads(event.attributes?))
}

#[test]
fn inputs_are_written_once_and_the_next_leader_passes_them_on() {
    let world = world();
    world.live(async |life| {
        life.hinder(|request| matches!(request, Request::StartChild(_) | Request::SignalByWorkflow(_)));
        let commands = [
            schedule_activity("a"),
            start_child("child", ParentClosePolicy::Abandon),
            signal_external("other", "signal"),
        ];
        let commands = commands.into_iter().zip(1..).map(|(command, byte)| laden(command, byte)).collect();
        assert_eq!(moved(&world, life, begin_with(&life.client, commands)).await[1], 3);
        life.client.start("other").await;
    });
    world.live(async |life| {
        let client = &life.client;
        assert!(client.poll_activity().await.input == payloads(1));
        let input = |event| if let A::WorkflowExecutionStartedEventAttributes(a) = event { a.input } else { None };
        assert!(told(client, "child", input).await == payloads(2));
        let input = |event| if let A::WorkflowExecutionSignaledEventAttributes(a) = event { a.input } else { None };
        assert!(told(client, "other", input).await == payloads(3));
    });
}

#[test]
fn so_is_the_result_of_a_child() {
    let world = world();
    world.live(async |life| {
        let client = &life.client;
        life.hinder(|request| matches!(request, Request::ChildClosed(_)));
        begin_with(client, vec![start_child("child", ParentClosePolicy::Abandon)]).await;
        let tasks = [client.poll_workflow(QUEUE).await, client.poll_workflow(QUEUE).await];
        assert_eq!(workflow_id(&tasks[1]), "child");
        client.complete(&tasks[0], Vec::new()).await.unwrap();
        let end = client.complete(&tasks[1], vec![laden(complete_workflow(), 1)]);
        assert_eq!(moved(&world, life, end).await[1], 1);
    });
    world.live(async |life| {
        let result =
            |event| if let A::ChildWorkflowExecutionCompletedEventAttributes(a) = event { a.result } else { None };
        assert!(told(&life.client, "w", result).await == payloads(1));
    });
}

/// So that no task makes the next leader read the run.
async fn take_all_and_leave(client: &Client, count: u8, left: u8) {
    begin_with(client, activities(count)).await;
    for number in 0..count {
        let task = client.poll_activity().await;
        if number >= left {
            client.complete_activity(&task).await.unwrap();
        }
    }
    client.complete(&client.poll_workflow(QUEUE).await, Vec::new()).await.unwrap();
}

#[test]
fn a_batch_is_read_once_and_the_next_step_stores_its_remnants_whole() {
    // What two loads read, and what a load and two steps write between them.
    for (left, read, written) in [(3, [20, 20], [0, 0, 0]), (2, [20, 2], [0, 2, 0])] {
        let mut world = world();
        world.live(async |life| take_all_and_leave(&life.client, 20, left).await);
        let load = async |world: &World, life: &Life| {
            moved(world, life, async {
                assert_eq!(life.client.describe("w").await.unwrap().pending_activities.len(), usize::from(left));
            })
            .await
        };
        let first = world.live(async |life| {
            let first = load(&world, life).await;
            let step = async || moved(&world, life, life.client.signal("w", "s")).await[1];
            assert_eq!([first[1], step().await, step().await], written);
            life.client.complete(&life.client.poll_workflow(QUEUE).await, Vec::new()).await.unwrap();
            first
        });
        world.config.verify_rows = false;
        assert_eq!([first[0], world.live(async |life| load(&world, life).await)[0]], read);
    }
}

#[test]
fn a_run_whose_batch_is_gone_or_cut_is_not_served_without_its_inputs() {
    for (is_gone, error) in [(true, "history has a gap"), (false, "an excerpt ends behind its batch")] {
        let world = world();
        world.live(async |life| {
            take_all_and_leave(&life.client, 2, 1).await;
            let (kv, mut damage) = (life.store().await, Batch::default());
            let is_large = |(key, value): &(bytes::Bytes, bytes::Bytes)| key[2] == HISTORY_TABLE && value.len() > BYTES;
            let rows = kv.scan(&Scan::range(vec![0, 0], base::CELLS.to_be_bytes().to_vec(), usize::MAX)).unwrap();
            let (key, batch) = rows.into_iter().find(is_large).unwrap();
            if is_gone {
                damage.delete(key)
            } else {
                damage.put(key, batch.slice(..BYTES))
            }
            kv.write(damage).unwrap();
            kv.checkpoint().unwrap();
        });
        world.live(async |life| {
            let refused = life.client.describe("w").await.unwrap_err().to_string();
            assert!(refused.contains(error), "{refused}");
            life.client.start("another").await;
        });
    }
}
