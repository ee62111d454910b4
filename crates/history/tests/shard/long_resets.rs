//! Resets of a run whose history is many pieces.

use std::ops::Range;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::Error;
use api::internal::ResetTo;
use api::internal::history_request::Request;
use futures_util::future::{Either, join_all, select};
use temporalio_protos::temporal::api::common::v1::{Payload, Payloads, ResetOptions, reset_options};
use temporalio_protos::temporal::api::history::v1::history_event::Attributes;
use temporalio_protos::temporal::api::workflowservice::v1 as wf;
use tokio::time::sleep;
use uuid::Uuid;

use crate::big::{HISTORY_TABLE, TIMER_TABLE};
use crate::chains::{signals, up_to};
use crate::client::{Client, QUEUE, execution};
use crate::resets::{delete, reset};
use crate::retention::{keys, rows};
use crate::world::{Life, World};

const SIGNALS: usize = 100;
const SIGNAL_BYTES: usize = 10 << 10;
/// The ends of the tasks before the signals and behind them: they are reapplied, or copied.
const FIRST_TASK: i64 = 4;
const LAST_TASK: i64 = SIGNALS as i64 + 7;
/// Until what went ahead in vain is removed.
const ORPHANED: Duration = Duration::from_secs(601);

async fn send(client: &Client, numbers: Range<usize>) {
    for number in numbers {
        let request = wf::SignalWorkflowExecutionRequest {
            workflow_execution: Some(execution("w", "")),
            signal_name: number.to_string(),
            input: Some(Payloads { payloads: vec![Payload { data: vec![7; SIGNAL_BYTES], ..Payload::default() }] }),
            ..Default::default()
        };
        client.raw("w", Request::Signal(request)).await.unwrap();
    }
}

async fn work(client: &Client) {
    client.complete(&client.poll_workflow(QUEUE).await, Vec::new()).await.unwrap();
}

/// With the workflow `w`, and its run id. A read is one signal.
fn world() -> (World, String) {
    let mut world = World::new();
    let config = &mut world.config;
    (config.reset_piece_bytes, config.history_page_bytes_max, config.batch_bytes_max) = (4 << 10, 4 << 10, 32 << 10);
    let base = world.live(async |life| {
        let base = life.client.start("w").await;
        work(&life.client).await;
        send(&life.client, 0..SIGNALS).await;
        work(&life.client).await;
        base
    });
    (world, base)
}

/// In batches, once the shard has its log applied.
async fn events_stored(life: &Life) -> usize {
    life.client.describe("w").await.unwrap();
    keys(life).await.iter().filter(|key| key[2] == HISTORY_TABLE).count()
}

/// Its shard has seen it, and has prepared it.
async fn give_up(life: &Life, request: impl Future) {
    life.client.describe("w").await.unwrap();
    drop(select(Box::pin(request), Box::pin(life.client.describe("w"))).await);
    sleep(Duration::from_secs(30)).await;
}

#[test]
fn others_are_served_meanwhile_and_what_they_send_comes_along() {
    for fork in [FIRST_TASK, LAST_TASK] {
        let (world, base) = world();
        world.live(async |life| {
            let client = &life.client;
            let read = || world.counts.scanned_bytes.load(Ordering::Relaxed) / SIGNAL_BYTES;
            client.describe("w").await.unwrap();
            let (before, mut resetting) = (read(), pin!(reset(client, "w", "", fork, "r")));
            assert!(matches!(select(resetting.as_mut(), pin!(client.describe("w"))).await, Either::Right((Ok(_), _))));
            assert!(read() - before < SIGNALS / 4, "{} signals were read before the other's turn", read() - before);
            // The request is not looked after meanwhile, so that what is prepared for it falls behind.
            sleep(Duration::from_secs(5)).await;
            send(client, SIGNALS..2 * SIGNALS).await;
            let new = resetting.await.unwrap();
            let wakes_it =
                |key: &[u8]| key[2] == TIMER_TABLE && key.ends_with(Uuid::parse_str(&new).unwrap().as_bytes());
            assert!(!keys(life).await.iter().any(|key| wakes_it(key)), "the wake-up for what went ahead is left");
            sleep(ORPHANED).await;
            assert_eq!(signals(client, &new).await, up_to(2 * SIGNALS));
            let (old, new) = (client.events_of_run("w", &base).await, client.events_of_run("w", &new).await);
            let copied = usize::try_from(fork - 1).unwrap();
            assert!(old[..copied] == new[..copied]);
        });
    }
}

#[test]
fn no_more_is_read_while_the_store_lacks_what_went_ahead() {
    let (world, _) = world();
    world.live(async |life| {
        let read = || world.counts.scanned_bytes.load(Ordering::Relaxed) / SIGNAL_BYTES;
        life.client.describe("w").await.unwrap();
        let (before, mut resetting) = (read(), pin!(reset(&life.client, "w", "", LAST_TASK, "r")));
        world.counts.is_full.store(true, Ordering::Relaxed);
        assert!(tokio::time::timeout(Duration::from_secs(3), resetting.as_mut()).await.is_err());
        assert!((1..10).contains(&(read() - before)), "{} signals were read", read() - before);
        world.counts.is_full.store(false, Ordering::Relaxed);
        assert_eq!(signals(&life.client, &resetting.await.unwrap()).await, up_to(SIGNALS));
    });
}

#[test]
fn what_went_ahead_in_vain_is_removed_by_this_leader_or_the_next() {
    for is_killed in [false, true] {
        let (world, _) = world();
        let before = world.live(async |life| {
            let before = events_stored(life).await;
            give_up(life, reset(&life.client, "w", "", LAST_TASK, "r")).await;
            assert!(events_stored(life).await > before + SIGNALS / 2);
            if !is_killed {
                sleep(ORPHANED).await;
                assert_eq!(events_stored(life).await, before);
            }
            before
        });
        world.live(async |life| {
            sleep(ORPHANED).await;
            assert_eq!(events_stored(life).await, before);
            assert_eq!(signals(&life.client, "").await, up_to(SIGNALS));
        });
    }
}

#[test]
fn what_went_ahead_takes_no_room_from_others_that_wait_for_their_requests() {
    let (mut world, base) = world();
    world.config.limits.history_size_bytes_max = 2 * SIGNALS * SIGNAL_BYTES;
    world.live(async |life| {
        let ask = |request_id| reset(&life.client, "w", &base, LAST_TASK, request_id);
        give_up(life, join_all(["1", "2", "3", "4"].map(ask))).await;
        let before = world.counts.event_reads.load(Ordering::Relaxed);
        ask("1").await.unwrap();
        assert!(world.counts.event_reads.load(Ordering::Relaxed) - before < SIGNALS / 10);
    });
}

#[test]
fn one_whose_rows_were_removed_when_the_clock_jumped_begins_anew() {
    let (world, _) = world();
    let new = world.live(async |life| {
        let before = events_stored(life).await;
        give_up(life, reset(&life.client, "w", "", LAST_TASK, "r")).await;
        world.ahead_millis.store(ORPHANED.as_secs() * 1000, Ordering::Relaxed);
        sleep(Duration::from_secs(5)).await;
        assert_eq!(events_stored(life).await, before);
        reset(&life.client, "w", "", LAST_TASK, "r").await.unwrap()
    });
    world.live(async |life| assert_eq!(signals(&life.client, &new).await, up_to(SIGNALS)));
}

#[test]
fn one_whose_base_is_deleted_meanwhile_does_not_happen() {
    let (world, base) = world();
    world.live(async |life| {
        let client = &life.client;
        give_up(life, reset(client, "w", &base, LAST_TASK, "r")).await;
        delete(client, "w", &base).await.unwrap();
        sleep(Duration::from_secs(5)).await;
        assert!(matches!(reset(client, "w", &base, LAST_TASK, "r").await, Err(Error::NotFound(_))));
        sleep(ORPHANED).await;
        assert_eq!(rows(life).await, 0);
    });
}

#[test]
fn a_job_keeps_to_the_task_that_was_the_last_when_it_came() {
    let (world, base) = world();
    world.live(async |life| {
        let client = &life.client;
        let request = wf::ResetWorkflowExecutionRequest {
            workflow_execution: Some(execution("w", &base)),
            request_id: "job".into(),
            ..Default::default()
        };
        let options = ResetOptions { target: Some(reset_options::Target::LastWorkflowTask(())), ..Default::default() };
        let of_job = Request::ResetTo(ResetTo { request: Some(Box::new(request)), options: Some(options) });
        give_up(life, client.raw("w", of_job.clone())).await;
        send(client, SIGNALS..SIGNALS + 1).await;
        work(client).await;
        client.raw("w", of_job).await.unwrap();
        let events = client.events_of_run("w", "").await;
        let fork = events
            .iter()
            .find(|event| matches!(event.attributes, Some(Attributes::WorkflowTaskFailedEventAttributes(_))));
        assert_eq!(fork.map(|event| event.event_id), Some(LAST_TASK));
        assert_eq!(signals(client, "").await, up_to(SIGNALS + 1));
    });
}
