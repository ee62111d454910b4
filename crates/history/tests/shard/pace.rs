//! Commits that queue make proposals fewer, and no timer late. Large requests wait for each other, and small ones not for them.

use std::time::Duration;

use api::internal::history_request::Request;
use base::Timestamp;
use futures_util::future::join_all;
use temporalio_protos::temporal::api::history::v1::history_event::Attributes;
use temporalio_protos::temporal::api::workflowservice::v1::SignalWorkflowExecutionRequest;
use tokio::time::{Instant, sleep};

use crate::client::{QUEUE, execution, start_timer};
use crate::world::{Life, World};

const FAST: Duration = Duration::from_millis(1);
const SLOW: Duration = Duration::from_millis(8);
const SIGNALS: u32 = 1500;

/// One each millisecond. How often the log was synced for them, and how long the slowest took.
async fn signal_steadily(life: &Life) -> (u64, Duration) {
    let before = life.wal.stats().syncs;
    let signals = (0..SIGNALS).map(async |number| {
        sleep(FAST * number).await;
        let sent = Instant::now();
        life.client.signal("w", "s").await.unwrap();
        sent.elapsed()
    });
    let slowest = join_all(signals).await.into_iter().max().unwrap();
    (life.wal.stats().syncs - before, slowest)
}

/// The disk is slow from the start, or once the workflow has begun.
fn on_slow_disk<T>(at_first: Duration, script: impl AsyncFnOnce(&Life) -> T) -> T {
    let mut world = World::new();
    world.config.verify_rows = false;
    world.config.history_page_events_max = 2 * SIGNALS as usize;
    world.disk.set_sync_latency(at_first);
    world.live(async |life| {
        // The start is the fastest commit, and must find the log idle.
        life.described().await;
        life.client.start("w").await;
        world.disk.set_sync_latency(SLOW);
        script(life).await
    })
}

#[test]
fn commits_that_queue_are_fewer_than_those_that_are_just_slow() {
    let (slow, slowest) = on_slow_disk(SLOW, signal_steadily);
    assert!(slowest <= 3 * SLOW, "{slowest:?} without a queue");
    let (queued, slowest) = on_slow_disk(FAST, signal_steadily);
    assert!(queued * 3 < slow * 2, "{queued} syncs, and {slow} without a queue");
    assert!(slowest <= 3 * SLOW + Duration::from_millis(40), "{slowest:?}");
}

#[test]
fn no_timer_waits_for_a_pause_to_end() {
    let after = |number: u32| Duration::from_secs(1) + FAST * 53 * number;
    on_slow_disk(FAST, async |life| {
        let task = life.client.poll_workflow(QUEUE).await;
        let timers = (0..8).map(|number| start_timer(&number.to_string(), after(number)));
        life.client.complete(&task, timers.collect()).await.unwrap();
        signal_steadily(life).await;
        let events = life.client.events_of_run("w", "").await;
        let time = |id: i64| Timestamp::from_proto(events[id as usize - 1].event_time.as_ref().unwrap());
        let late = events.iter().filter_map(|event| match &event.attributes {
            Some(Attributes::TimerFiredEventAttributes(fired)) => {
                Some(time(event.event_id).since(time(fired.started_event_id) + after(fired.timer_id.parse().unwrap())))
            }
            _ => None,
        });
        let late: Vec<_> = late.collect();
        assert!(late.len() == 8 && late.iter().all(|late| *late <= 2 * FAST), "{late:?}");
    });
}

#[test]
fn a_small_request_passes_the_large_ones_that_wait_for_its_shard() {
    const LARGE: usize = 64 << 10;
    let mut world = World::new();
    world.config.allowance_bytes = 2 * LARGE as u64;
    world.disk.set_sync_latency(SLOW);
    world.live(async |life| {
        life.client.start("w").await;
        let began = Instant::now();
        let signal = async |(number, bytes): (usize, usize)| {
            let request = SignalWorkflowExecutionRequest {
                workflow_execution: Some(execution("w", "")),
                signal_name: "s".into(),
                request_id: number.to_string(),
                identity: "x".repeat(bytes),
                ..Default::default()
            };
            life.client.raw("w", Request::Signal(request)).await.unwrap();
            began.elapsed()
        };
        let took = join_all([LARGE; 10].into_iter().chain([1]).enumerate().map(signal)).await;
        assert!(took[..10].is_sorted() && took[9] >= 5 * SLOW, "two at a time, in their order: {took:?}");
        assert_eq!(took[10], took[0]);
    });
}
