//! Starts linger while commits queue and their workers lag; no other request waits for that, and none is lost.

use std::time::Duration;

use api::Error;
use api::internal::history_request::Request;
use api::internal::{StartActivityTask, StartWorkflowTask, TaskKind, TaskRef};
use base::{CellRange, cell_of};
use futures_util::future::{join, join_all};
use temporalio_protos::temporal::api::workflowservice::v1::{
    SignalWorkflowExecutionRequest, StartWorkflowExecutionRequest,
};
use tokio::time::{Instant, sleep};

use crate::client::{Client, QUEUE, execution};
use crate::world::{Life, World};

const MILLI: Duration = Duration::from_millis(1);
const SLOW: Duration = Duration::from_millis(3);
/// From one start to the next: most have a proposal of their own.
const GAP: Duration = Duration::from_millis(13);
const STARTS: u32 = 100;

/// Names of workflows in the same shard.
fn names(life: &Life) -> impl Iterator<Item = String> {
    let is_in_first = |name: &String| CellRange::part(0, 2).contains(cell_of(&life.client.namespace_id, name));
    (0..).map(|number: u32| number.to_string()).filter(is_in_first)
}

/// The script begins when the disk has been slower than it was, and tasks have lagged by so much, for some seconds.
fn beside_workers<T>(kind: TaskKind, lag_millis: u32, script: impl AsyncFnOnce(&Life) -> T) -> T {
    let world = World::new();
    world.live(async |life| {
        let name = names(life).next().unwrap();
        let run_id = life.client.start(&name).await;
        world.disk.set_sync_latency(SLOW);
        let namespace_id = life.client.namespace_id.clone();
        let task = Some(TaskRef { namespace_id, workflow_id: name.clone(), run_id, ..Default::default() });
        let start = if kind == TaskKind::Workflow {
            let poll = Some(Box::new(Client::workflow_poll(QUEUE, "")));
            Request::StartWorkflowTask(StartWorkflowTask { task, lag_millis, poll, ..Default::default() })
        } else {
            let poll = Some(Box::new(Client::activity_poll()));
            Request::StartActivityTask(StartActivityTask { task, lag_millis, poll, ..Default::default() })
        };
        let work = async {
            loop {
                let sent = Instant::now();
                let signalled = life.ask(&name, signal(&name)).await;
                assert!(signalled.is_ok() || life.shutdown.is_cancelled(), "{signalled:?}");
                assert!(sent.elapsed() <= 5 * SLOW, "a signal took {:?}", sent.elapsed());
                let _ = life.ask(&name, start.clone()).await;
                sleep(MILLI * 100).await;
            }
        };
        let later = async {
            sleep(Duration::from_secs(2)).await;
            script(life).await
        };
        tokio::select! { result = later => result, () = work => unreachable!() }
    })
}

fn signal(name: &str) -> Request {
    Request::Signal(SignalWorkflowExecutionRequest {
        workflow_execution: Some(execution(name, "")),
        signal_name: "s".into(),
        ..Default::default()
    })
}

/// Without a request id, so that it is not asked again if its outcome is unknown.
async fn start(life: &Life, name: &str, bytes: usize) -> Result<(), Error> {
    let (request_id, identity) = (String::new(), "x".repeat(bytes));
    let request = StartWorkflowExecutionRequest { request_id, identity, ..life.client.start_request(name) };
    life.ask(name, Request::Start(Box::new(request))).await.map(drop)
}

/// How often the log was synced meanwhile, and how long the slowest took.
async fn start_steadily(life: &Life, bytes: usize) -> (u64, Duration) {
    let before = life.wal.stats().syncs;
    let starts = names(life).skip(1).zip(0..STARTS).map(async |(name, number)| {
        sleep(GAP * number).await;
        let sent = Instant::now();
        start(life, &name, bytes).await.unwrap();
        let took = sent.elapsed();
        life.client.describe(&name).await.unwrap();
        took
    });
    let slowest = join_all(starts).await.into_iter().max().unwrap();
    (life.wal.stats().syncs - before, slowest)
}

#[test]
fn starts_share_their_commits_only_while_workers_lag() {
    crate::counting("perpetuo_shard_lingered_starts", 2 * (STARTS - 1), || {
        let (alone, slowest) = beside_workers(TaskKind::Activity, 0, async |life| start_steadily(life, 1).await);
        assert!(slowest <= 5 * SLOW, "{slowest:?} without a lag");
        for kind in [TaskKind::Workflow, TaskKind::Activity] {
            let (together, slowest) = beside_workers(kind, 1000, async |life| start_steadily(life, 1).await);
            assert!(together * 5 < alone * 2, "{kind:?}: {together} syncs, and {alone} without a lag");
            assert!(slowest <= MILLI * 64 + 5 * SLOW, "{kind:?}: {slowest:?}");
        }
    });
}

#[test]
fn large_ones_do_not_linger() {
    let (_, slowest) = beside_workers(TaskKind::Activity, 1000, async |life| start_steadily(life, 64 << 10).await);
    assert!(slowest <= 5 * SLOW, "{slowest:?}");
}

#[test]
fn none_lingers_while_others_fill_the_proposals() {
    let (_, slowest) = beside_workers(TaskKind::Activity, 1000, async |life| {
        let name = names(life).next().unwrap();
        let crowd = async {
            loop {
                let signalled = join_all((0..30).map(|_| life.ask(&name, signal(&name)))).await;
                assert!(signalled.iter().all(Result::is_ok));
                sleep(GAP).await;
            }
        };
        let later = async {
            sleep(20 * GAP).await;
            start_steadily(life, 1).await
        };
        tokio::select! { result = later => result, () = crowd => unreachable!() }
    });
    assert!(slowest <= 5 * SLOW, "{slowest:?}");
}

#[test]
fn a_start_that_lingers_when_its_term_ends_is_told_that_it_did_not_happen() {
    beside_workers(TaskKind::Activity, 1000, async |life| {
        let names: Vec<_> = names(life).skip(1).take(2).collect();
        start(life, &names[0], 1).await.unwrap();
        let end = async {
            sleep(10 * SLOW).await;
            life.shutdown.cancel();
        };
        let (started, ()) = join(start(life, &names[1], 1), end).await;
        assert!(matches!(started, Err(Error::NotLeader { .. })), "{started:?}");
    });
}
