//! Resets of a run whose history is many pieces.

use std::ops::Range;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::Error;
use api::internal::history_request::Request;
use api::internal::{ResetTo, SignalByWorkflow, Source};
use futures_util::future::{Either, join_all, select};
use temporalio_protos::temporal::api::common::v1::{Payload, Payloads, ResetOptions, reset_options};
use temporalio_protos::temporal::api::history::v1::history_event::Attributes;
use temporalio_protos::temporal::api::workflowservice::v1 as wf;
use tokio::time::sleep;
use uuid::Uuid;

use crate::big::TIMER_TABLE;
use crate::chains::{signals, up_to};
use crate::client::{Client, QUEUE, execution};
use crate::reset_children::continue_as_new;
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

fn signal(id: &str, number: usize) -> wf::SignalWorkflowExecutionRequest {
    wf::SignalWorkflowExecutionRequest {
        workflow_execution: Some(execution(id, "")),
        signal_name: number.to_string(),
        request_id: number.to_string(),
        input: Some(Payloads { payloads: vec![Payload { data: vec![7; SIGNAL_BYTES], ..Payload::default() }] }),
        ..Default::default()
    }
}

async fn send(client: &Client, id: &str, numbers: Range<usize>) {
    for number in numbers {
        client.raw(id, Request::Signal(signal(id, number))).await.unwrap();
    }
}

async fn work(client: &Client) {
    client.complete(&client.poll_workflow(QUEUE).await, Vec::new()).await.unwrap();
}

/// With the workflow `w`, and its run id. A read is one signal.
fn world() -> (World, String) {
    let mut world = World::new();
    (world.config.reset_piece_bytes, world.config.history_page_bytes_max) = (4 << 10, 4 << 10);
    let base = world.live(async |life| {
        let base = life.client.start("w").await;
        work(&life.client).await;
        send(&life.client, "w", 0..SIGNALS).await;
        work(&life.client).await;
        base
    });
    (world, base)
}

/// Of all tables, once the shard has its log applied.
async fn rows_stored(life: &Life) -> usize {
    life.client.describe("w").await.unwrap();
    rows(life).await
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
            let read = || world.counts.read_bytes.load(Ordering::Relaxed) / SIGNAL_BYTES;
            client.describe("w").await.unwrap();
            let (before, mut resetting) = (read(), pin!(reset(client, "w", "", fork, "r")));
            assert!(matches!(select(resetting.as_mut(), pin!(client.describe("w"))).await, Either::Right((Ok(_), _))));
            assert!(read() - before < SIGNALS / 4, "{} signals were read before the other's turn", read() - before);
            // The request is not looked after meanwhile, so that what is prepared for it falls behind.
            sleep(Duration::from_secs(5)).await;
            send(client, "w", SIGNALS..2 * SIGNALS).await;
            let new = resetting.await.unwrap();
            let wakes_it =
                |key: &[u8]| key[2] == TIMER_TABLE && key.ends_with(Uuid::parse_str(&new).unwrap().as_bytes());
            assert!(!keys(life).await.iter().any(|key| wakes_it(key)), "the wake-up for what went ahead is left");
            sleep(ORPHANED).await;
            assert_eq!(signals(client, &new).await, up_to(2 * SIGNALS));
            let (old, new) =
                (client.events_of_all_pages("w", &base).await, client.events_of_all_pages("w", &new).await);
            let copied = usize::try_from(fork - 1).unwrap();
            assert!(old[..copied] == new[..copied]);
        });
    }
}

#[test]
fn signals_that_came_along_are_not_taken_again_by_this_leader_or_the_next() {
    const BUFFERED: usize = SIGNALS + 1;
    let by_workflow = |number, repeated| {
        let source = Some(Source { repeated, ..Source::default() });
        Request::SignalByWorkflow(SignalByWorkflow { request: Some(signal("w", number)), source })
    };
    let send_again = async |life: &Life| {
        life.client.raw("w", by_workflow(SIGNALS, true)).await.unwrap();
        send(&life.client, "w", 0..BUFFERED + 2).await;
        assert_eq!(signals(&life.client, "").await, up_to(BUFFERED + 2), "only the last one is new");
    };
    for (fork, is_killed) in [(FIRST_TASK, false), (FIRST_TASK, true), (LAST_TASK, false), (LAST_TASK, true)] {
        let (world, _) = world();
        world.live(async |life| {
            life.client.raw("w", by_workflow(SIGNALS, false)).await.unwrap();
            life.client.poll_workflow(QUEUE).await;
            send(&life.client, "w", BUFFERED..BUFFERED + 1).await;
            reset(&life.client, "w", "", fork, "r").await.unwrap();
            if !is_killed {
                send_again(life).await;
            }
        });
        world.live(send_again);
    }
}

#[test]
fn of_signals_with_long_ids_the_new_run_knows_the_last_mebibyte() {
    const KNOWN: usize = 64;
    let send = async |client: &Client, number: usize| {
        let request_id = format!("{number:0width$}", width = (1 << 20) / KNOWN);
        let request = wf::SignalWorkflowExecutionRequest { request_id, input: None, ..signal("w", number) };
        client.raw("w", Request::Signal(request)).await.unwrap();
    };
    for fork in [FIRST_TASK, LAST_TASK] {
        World::new().live(async |life| {
            let client = &life.client;
            client.start("w").await;
            work(client).await;
            for number in 0..SIGNALS {
                send(client, number).await;
            }
            work(client).await;
            reset(client, "w", "", fork, "r").await.unwrap();
            let forgotten = SIGNALS - KNOWN - 1;
            for number in forgotten..SIGNALS {
                send(client, number).await;
            }
            assert_eq!(signals(client, "").await, [up_to(SIGNALS), vec![forgotten]].concat());
        });
    }
}

#[test]
fn no_more_is_read_while_the_store_lacks_what_went_ahead() {
    let (world, _) = world();
    world.live(async |life| {
        let read = || world.counts.read_bytes.load(Ordering::Relaxed) / SIGNAL_BYTES;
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
fn the_last_room_of_the_store_is_left_to_others() {
    let (world, _) = world();
    world.live(async |life| {
        let before = rows_stored(life).await;
        let mut resetting = pin!(reset(&life.client, "w", "", LAST_TASK, "r"));
        world.counts.is_short_of_room.store(true, Ordering::Relaxed);
        assert!(tokio::time::timeout(Duration::from_secs(3), resetting.as_mut()).await.is_err());
        assert_eq!(rows_stored(life).await, before);
        // Nothing tells the shard, and the next turn that it takes in any case is later than this waits.
        sleep(Duration::from_millis(25)).await;
        world.counts.is_short_of_room.store(false, Ordering::Relaxed);
        let new = tokio::time::timeout(Duration::from_millis(100), resetting).await.expect("it looks again soon");
        assert_eq!(signals(&life.client, &new.unwrap()).await, up_to(SIGNALS));
    });
}

#[test]
fn a_node_prepares_two_at_a_time() {
    let mut world = World::new();
    (world.shards, world.config.reset_piece_bytes, world.config.history_page_bytes_max) = (8, 4 << 10, 4 << 10);
    let ids: Vec<_> = (0..12).map(|number| format!("w{number}")).collect();
    world.live(async |life| {
        for id in &ids {
            life.client.start(id).await;
            work(&life.client).await;
            send(&life.client, id, 0..10).await;
            work(&life.client).await;
        }
    });
    world.live(async |life| {
        let read = || world.counts.read_bytes.load(Ordering::Relaxed) / SIGNAL_BYTES;
        join_all(ids.iter().map(async |id| life.client.describe(id).await.unwrap())).await;
        let (before, mut all) = (read(), pin!(join_all(ids.iter().map(|id| reset(&life.client, id, "", 17, "r")))));
        // Each that has a place reads what goes ahead at once, which is four signals, and waits for the store.
        world.counts.is_full.store(true, Ordering::Relaxed);
        assert!(tokio::time::timeout(Duration::from_secs(3), all.as_mut()).await.is_err());
        assert_eq!((read() - before) / 4, 2, "{} signals were read", read() - before);
        world.counts.is_full.store(false, Ordering::Relaxed);
        assert!(all.await.iter().all(Result::is_ok));
    });
}

#[test]
fn one_that_names_no_run_keeps_to_the_one_that_was_current_when_it_came() {
    let (mut world, base) = world();
    world.config.limits.continue_as_new_interval_min = Duration::ZERO;
    world.live(async |life| {
        let client = &life.client;
        client.describe("w").await.unwrap();
        let mut resetting = pin!(reset(client, "w", "", FIRST_TASK, "r"));
        assert!(matches!(select(resetting.as_mut(), pin!(client.describe("w"))).await, Either::Right((Ok(_), _))));
        // The request is not looked after until there is another run, which has such an event, too.
        send(client, "w", SIGNALS..SIGNALS + 1).await;
        client.complete(&client.poll_workflow(QUEUE).await, vec![continue_as_new()]).await.unwrap();
        work(client).await;
        send(client, "w", SIGNALS + 1..SIGNALS + 2).await;
        let new = resetting.await.unwrap();
        assert!(client.events_of_all_pages("w", &new).await[0] == client.events_of_all_pages("w", &base).await[0]);
        assert_eq!(signals(client, &new).await, up_to(SIGNALS + 2));
    });
}

#[test]
fn what_went_ahead_in_vain_is_removed_by_this_leader_or_the_next() {
    for is_killed in [false, true] {
        let (world, _) = world();
        let before = world.live(async |life| {
            let before = rows_stored(life).await;
            give_up(life, reset(&life.client, "w", "", LAST_TASK, "r")).await;
            assert!(rows_stored(life).await > before + SIGNALS / 2);
            if !is_killed {
                sleep(ORPHANED).await;
                assert_eq!(rows_stored(life).await, before);
            }
            before
        });
        world.live(async |life| {
            sleep(ORPHANED).await;
            assert_eq!(rows_stored(life).await, before);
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
        let before = rows_stored(life).await;
        give_up(life, reset(&life.client, "w", "", LAST_TASK, "r")).await;
        world.ahead_millis.store(ORPHANED.as_secs() * 1000, Ordering::Relaxed);
        sleep(Duration::from_secs(5)).await;
        assert_eq!(rows_stored(life).await, before);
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
        send(client, "w", SIGNALS..SIGNALS + 1).await;
        work(client).await;
        client.raw("w", of_job).await.unwrap();
        let events = client.events_of_all_pages("w", "").await;
        let fork = events
            .iter()
            .find(|event| matches!(event.attributes, Some(Attributes::WorkflowTaskFailedEventAttributes(_))));
        assert_eq!(fork.map(|event| event.event_id), Some(LAST_TASK));
        assert_eq!(signals(client, "").await, up_to(SIGNALS + 1));
    });
}
