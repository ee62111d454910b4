//! Tasks that are large wait before they begin, while too many others have not reached their workers.

use std::pin::pin;
use std::time::Duration;

use api::Error;
use api::internal::history_request::Request;
use api::internal::{StartActivityTask, StartWorkflowTask, TaskKind, TaskRef};
use bytes::Bytes;
use cluster::{FusedTask, Poll, Reservation};
use prost::Message as _;
use temporalio_protos::temporal::api::command::v1::Command;
use temporalio_protos::temporal::api::command::v1::command::Attributes;
use temporalio_protos::temporal::api::common::v1::{Payload, Payloads};
use temporalio_protos::temporal::api::enums::v1::EventType as E;
use temporalio_protos::temporal::api::workflowservice::v1 as wf;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use crate::client::{Client, QUEUE, execution, schedule_activity};
use crate::world::{Life, World};

const BYTES: usize = 100_000;
/// Less than a claim lasts.
const A_WHILE: Duration = Duration::from_secs(3);

/// Has room for one large task.
fn world() -> World {
    let mut world = World::new();
    world.config.answers_bytes_max = 2 * BYTES;
    world
}

fn large() -> Option<Payloads> {
    Some(Payloads { payloads: vec![Payload { data: vec![7; BYTES], ..Payload::default() }] })
}

fn large_start(client: &Client, id: &str) -> wf::StartWorkflowExecutionRequest {
    wf::StartWorkflowExecutionRequest { input: large(), ..client.start_request(id) }
}

fn large_activity() -> Command {
    let mut command = schedule_activity("a");
    let Some(Attributes::ScheduleActivityTaskCommandAttributes(activity)) = &mut command.attributes else { panic!() };
    activity.input = large();
    command
}

/// The next task of the kind in the queue, as it is sent.
async fn poll(life: &Life, queue: &str, kind: TaskKind) -> Result<Bytes, Error> {
    begin(life, queue, kind, life.matching.take(queue, kind.into()).await).await
}

async fn begin(life: &Life, queue: &str, kind: TaskKind, task: TaskRef) -> Result<Bytes, Error> {
    let (id, request_id) = (task.workflow_id.clone(), format!("{task:?}"));
    let request = if kind == TaskKind::Workflow {
        let poll = Some(Box::new(Client::workflow_poll(queue, &task.normal_queue)));
        Request::StartWorkflowTask(StartWorkflowTask { task: Some(task), request_id, poll, lag_millis: 0 })
    } else {
        let poll = Some(Box::new(Client::activity_poll()));
        Request::StartActivityTask(StartActivityTask { task: Some(task), request_id, poll, lag_millis: 0 })
    };
    Ok(life.client.raw(&id, request).await?.body)
}

/// A task that has all the room until it is dropped.
async fn take_the_room(life: &Life, id: &str) -> Bytes {
    life.client.start_with(large_start(&life.client, id)).await.unwrap();
    poll(life, QUEUE, TaskKind::Workflow).await.unwrap()
}

/// A new large task begins only when `kept` is gone.
async fn assert_has_the_room(life: &Life, kept: Bytes) {
    let mut next = pin!(take_the_room(life, "next"));
    assert!(kept.len() > BYTES && timeout(A_WHILE, &mut next).await.is_err());
    drop(kept);
    timeout(Duration::from_secs(1), next).await.expect("there is room");
}

fn park(life: &Life, poll: Poll) -> oneshot::Receiver<FusedTask> {
    let (deliver, delivered) = oneshot::channel();
    life.matching.park(Reservation { poll, deliver });
    delivered
}

fn workflow_poll() -> Poll {
    Poll::Workflow(Client::workflow_poll(QUEUE, "").into())
}

#[test]
fn a_workflow_task_does_not_begin_while_it_waits_and_is_counted_then() {
    crate::counting("perpetuo_shard_tasks_in_line", 2, || {
        world().live(async |life| {
            let kept = take_the_room(life, "first").await;
            let mut second = pin!(take_the_room(life, "second"));
            assert!(timeout(A_WHILE, &mut second).await.is_err());
            let pending = life.client.describe("second").await.unwrap().pending_workflow_task.unwrap();
            assert_eq!(pending.started_time, None);
            drop(kept);
            assert_has_the_room(life, timeout(Duration::from_secs(1), second).await.unwrap()).await;
        });
    });
}

#[test]
fn so_it_is_with_an_activity() {
    world().live(async |life| {
        let client = &life.client;
        client.start("w").await;
        client.complete(&client.poll_workflow(QUEUE).await, vec![large_activity()]).await.unwrap();
        let kept = take_the_room(life, "first").await;
        let mut activity = pin!(poll(life, QUEUE, TaskKind::Activity));
        assert!(timeout(A_WHILE, &mut activity).await.is_err());
        assert_eq!(client.describe("w").await.unwrap().pending_activities[0].last_started_time, None);
        drop(kept);
        assert_has_the_room(life, timeout(Duration::from_secs(1), activity).await.unwrap().unwrap()).await;
    });
}

#[test]
fn small_tasks_do_not_wait_however_long_their_history_and_nor_do_pages() {
    world().live(async |life| {
        let client = &life.client;
        client.start_with(large_start(client, "long")).await.unwrap();
        client.complete_sticky(&client.poll_workflow(QUEUE).await, "sticky").await;
        let (_kept, began) = (take_the_room(life, "first").await, Instant::now());
        client.signal("long", "s").await.unwrap();
        let news = poll(life, "sticky", TaskKind::Workflow).await.unwrap();
        let news = wf::PollWorkflowTaskQueueResponse::decode(news).unwrap().history.unwrap().events;
        assert!(news.iter().any(|event| event.event_type() == E::WorkflowExecutionSignaled));
        client.start("small").await;
        client.complete(&client.poll_workflow(QUEUE).await, vec![schedule_activity("a")]).await.unwrap();
        client.poll_activity().await;
        let page =
            wf::GetWorkflowExecutionHistoryRequest { execution: Some(execution("long", "")), ..Default::default() };
        assert!(client.raw("long", Request::GetHistory(page)).await.unwrap().body.len() > BYTES);
        assert!(began.elapsed() < Duration::from_secs(1));
    });
}

#[test]
fn a_poll_gives_up_in_time_and_leaves_its_task_as_it_was() {
    world().live(async |life| {
        let (client, kept) = (&life.client, take_the_room(life, "first").await);
        client.start_with(large_start(client, "w")).await.unwrap();
        let task = life.matching.take(QUEUE, TaskKind::Workflow.into()).await;
        let poll = Some(Box::new(Client::workflow_poll(QUEUE, "")));
        let start = StartWorkflowTask { task: Some(task.clone()), request_id: "early".into(), poll, lag_millis: 0 };
        let (request, began) = (client.addressed("w", Request::StartWorkflowTask(start)), Instant::now());
        let answer = client.router.history(Box::new(request), began + Duration::from_secs(8)).await;
        assert_eq!((answer, began.elapsed().as_secs()), (Err(Error::DeadlineExceeded), 6));
        drop(kept);
        assert!(begin(life, QUEUE, TaskKind::Workflow, task).await.unwrap().len() > BYTES);
    });
}

#[test]
fn what_begins_with_its_batch_or_goes_with_another_answer_is_counted() {
    world().live(async |life| {
        let delivered = park(life, workflow_poll());
        life.client.start_with(large_start(&life.client, "w")).await.unwrap();
        assert_has_the_room(life, delivered.await.unwrap().response.unwrap()).await;
    });
    world().live(async |life| {
        life.client.start("w").await;
        let task = life.client.poll_workflow(QUEUE).await;
        let delivered = park(life, Poll::Activity(Client::activity_poll().into()));
        life.client.complete(&task, vec![large_activity()]).await.unwrap();
        assert_has_the_room(life, delivered.await.unwrap().response.unwrap()).await;
    });
    world().live(async |life| {
        let eager =
            wf::StartWorkflowExecutionRequest { request_eager_execution: true, ..large_start(&life.client, "w") };
        assert_has_the_room(life, life.client.raw("w", Request::Start(Box::new(eager))).await.unwrap().body).await;
    });
}

#[test]
fn without_room_only_small_ones_begin_with_their_batch() {
    world().live(async |life| {
        let (client, _kept) = (&life.client, take_the_room(life, "first").await);
        let mut delivered = park(life, workflow_poll());
        client.start_with(large_start(client, "large")).await.unwrap();
        assert_eq!(life.matching.take(QUEUE, TaskKind::Workflow.into()).await.workflow_id, "large");
        assert!(delivered.try_recv().is_err());
        client.start("small").await;
        let task = wf::PollWorkflowTaskQueueResponse::decode(delivered.await.unwrap().response.unwrap()).unwrap();
        let mut delivered = park(life, Poll::Activity(Client::activity_poll().into()));
        client.complete(&task, vec![large_activity()]).await.unwrap();
        life.matching.take(QUEUE, TaskKind::Activity.into()).await;
        assert!(delivered.try_recv().is_err());
    });
}
