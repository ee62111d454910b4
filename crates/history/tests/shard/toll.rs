//! Small requests that make shards move large rows, very many at once. A task that yields goes on when the runtime has
//! looked at its sockets.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use temporalio_protos::temporal::api::common::v1::{Memo, Payload, Payloads, RetryPolicy};
use temporalio_protos::temporal::api::history::v1::history_event::Attributes;
use temporalio_protos::temporal::api::workflowservice::v1::StartWorkflowExecutionRequest;

use crate::client::{Client, QUEUE, start_timer};
use crate::world::World;

const RUNS: usize = 40;

type Enlarge = fn(&mut StartWorkflowExecutionRequest);

/// Each large row makes the toll due.
fn world() -> World {
    let mut world = World::new();
    (world.config.verify_rows, world.config.toll_bytes) = (false, 256 << 10);
    world
}

fn large() -> Payload {
    Payload { data: vec![7; 300_000], ..Payload::default() }
}

fn with_input(start: &mut StartWorkflowExecutionRequest) {
    start.input = Some(Payloads { payloads: vec![large()] });
}

fn with_memo(start: &mut StartWorkflowExecutionRequest) {
    start.memo = Some(Memo { fields: [("key".to_owned(), large())].into() });
}

async fn start(client: &Client, id: &str, enlarge: Enlarge) {
    let mut start = client.start_request(id);
    enlarge(&mut start);
    client.start_with(start).await.unwrap();
}

fn ids() -> Vec<String> {
    (0..RUNS).map(|number| format!("w{number}")).collect()
}

/// Waits until all runs are read. The most that were between two looks at the sockets.
async fn most_reads(world: &World) -> usize {
    let read = || world.counts.state_reads.load(Ordering::Relaxed);
    let (all, mut most) = (read() + RUNS, 0);
    for _ in 0..100_000 {
        let before = read();
        if before >= all {
            return most;
        }
        tokio::task::yield_now().await;
        most = most.max(read() - before);
    }
    panic!("{} runs are not read, and the node is idle", all - read());
}

/// Closed runs are asked for at once, and none is in the cache.
fn most_at_once(enlarge: Enlarge, answers_bytes_max: usize, ask: impl AsyncFn(&Client, &str)) -> usize {
    let mut world = world();
    world.config.answers_bytes_max = answers_bytes_max;
    let (ids, mut most) = (ids(), 0);
    world.live(async |life| {
        for id in &ids {
            start(&life.client, id, enlarge).await;
            life.client.terminate(id).await.unwrap();
        }
    });
    world.live(async |life| {
        tokio::time::sleep(Duration::from_secs(5)).await;
        most = tokio::join!(most_reads(&world), join_all(ids.iter().map(|id| ask(&life.client, id)))).0;
    });
    most
}

async fn read_history(client: &Client, id: &str) {
    assert_eq!(client.history(id).await.len(), 3);
}

/// The first of each shard does not wait.
const SHARDS: usize = 2;

#[test]
fn sockets_are_looked_at_after_each_large_answer_also_if_it_has_no_room() {
    assert_eq!(most_at_once(with_input, usize::MAX, read_history), SHARDS);
    assert_eq!(most_at_once(with_input, 1, read_history), SHARDS);
}

#[test]
fn and_after_each_large_run_that_is_loaded() {
    let refused = async |client: &Client, id: &str| assert!(client.signal(id, "s").await.is_err());
    assert_eq!(most_at_once(with_memo, usize::MAX, refused), SHARDS);
    // Its state is small, and an excerpt.
    let with_retries = |start: &mut StartWorkflowExecutionRequest| {
        with_input(start);
        start.retry_policy = Some(RetryPolicy::default());
    };
    assert_eq!(most_at_once(with_retries, usize::MAX, refused), SHARDS);
}

#[test]
fn also_if_it_is_for_a_timer() {
    const SLEEP: Duration = Duration::from_secs(30);
    let world = world();
    world.live(async |life| {
        for id in ids() {
            start(&life.client, &id, with_memo).await;
            life.client.complete(&life.client.poll_workflow(QUEUE).await, vec![start_timer("t", SLEEP)]).await.unwrap();
        }
    });
    world.live(async |life| {
        tokio::time::sleep(Duration::from_secs(5)).await;
        world.ahead_millis.store(1000 * SLEEP.as_secs(), Ordering::Relaxed);
        // Each shard looks at the clock with its first request.
        let requests = join_all((0..6).map(async |number| life.client.start(&format!("new-{number}")).await));
        assert_eq!(tokio::join!(most_reads(&world), requests).0, SHARDS);
    });
}

#[test]
fn small_ones_are_read_in_one_go() {
    assert_eq!(most_at_once(|_| {}, usize::MAX, read_history), RUNS);
}

#[test]
fn requests_that_are_put_off_keep_their_order() {
    world().live(async |life| {
        let client = &life.client;
        start(client, "w", with_input).await;
        let names: Vec<_> = (0..20).map(|number| number.to_string()).collect();
        let both = async |name: &String| tokio::join!(client.history("w"), client.signal("w", name)).1.unwrap();
        let later = async {
            tokio::task::yield_now().await;
            tokio::task::yield_now().await;
            join_all(names[10..].iter().map(both)).await
        };
        tokio::join!(join_all(names[..10].iter().map(both)), later);
        let signalled = client.events_of_run("w", "").await.into_iter().filter_map(|event| match event.attributes? {
            Attributes::WorkflowExecutionSignaledEventAttributes(signal) => Some(signal.signal_name),
            _ => None,
        });
        assert_eq!(signalled.collect::<Vec<_>>(), names);
    });
}
