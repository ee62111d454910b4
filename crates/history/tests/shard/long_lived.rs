//! Runs that live for long: a step costs what it would in their first minute, also when they have left the cache.

use std::sync::atomic::Ordering;
use std::time::Duration;

use api::internal::history_request::Request;
use api::internal::{SignalByWorkflow, Source, UpdateWithStart};
use temporalio_protos::temporal::api::command::v1::{
    Command, ContinueAsNewWorkflowExecutionCommandAttributes, command::Attributes,
};
use temporalio_protos::temporal::api::enums::v1::UpdateWorkflowExecutionLifecycleStage as Stage;
use temporalio_protos::temporal::api::enums::v1::{CommandType, EventType};
use temporalio_protos::temporal::api::workflowservice::v1 as wf;
use tokio::time::{Instant, sleep};

use crate::big::TIMER_TABLE;
use crate::client::{Client, QUEUE, execution, start_timer, sticky, types};
use crate::retention::keys;
use crate::updates::{accept, answer, ask, idle, poll, request, respond};
use crate::world::{Life, World};

const STICKY: &str = "sticky";
const HOUR: Duration = Duration::from_hours(1);
/// For which a task may wait in that queue.
const STICKY_TIMEOUT: Duration = Duration::from_secs(5);
const SECOND: Duration = Duration::from_secs(1);

fn signal(number: usize) -> wf::SignalWorkflowExecutionRequest {
    wf::SignalWorkflowExecutionRequest {
        workflow_execution: Some(execution("w", "")),
        signal_name: "s".into(),
        request_id: format!("{number:04}"),
        ..Default::default()
    }
}

async fn update(client: &Client, id: &str) {
    let worker = async { answer(client, &client.poll_workflow(QUEUE).await, vec![accept(id), respond(id)]).await };
    tokio::join!(ask(client, id, Stage::Completed), worker).0.unwrap();
}

/// Its run has had so many signals, and as many updates, under an earlier leader.
fn aged(steps: usize) -> World {
    let world = World::new();
    world.live(async |life| {
        idle(&life.client).await;
        for number in 0..steps {
            life.client.raw("w", Request::Signal(signal(number))).await.unwrap();
            update(&life.client, &format!("{number:04}")).await;
        }
    });
    world
}

#[test]
fn a_run_is_read_without_most_of_its_receipts() {
    let read = |steps| {
        let mut world = aged(steps);
        world.config.verify_rows = false;
        world.live(async |life| {
            sleep(SECOND).await;
            let before = world.counts.scanned_bytes.load(Ordering::Relaxed);
            life.client.describe("w").await.unwrap();
            world.counts.scanned_bytes.load(Ordering::Relaxed) - before
        })
    };
    let (young, old) = (read(20), read(200));
    // Some numbers have a byte more.
    assert!(young > 0 && old < young + 40, "{young} and {old} bytes");
}

#[test]
fn nothing_is_done_twice_whose_receipt_was_not_read() {
    const LAST: usize = 39;
    let world = aged(LAST + 1);
    world.live(async |life| {
        let client = &life.client;
        let before = client.history("w").await.len();
        client.raw("w", Request::Signal(signal(LAST))).await.unwrap();
        let done = ask(client, "0039", Stage::Completed).await.unwrap().outcome;
        assert!(done.is_some());
        assert_eq!(poll(client, "0038", Stage::Completed).await.unwrap().outcome, done);
        assert_eq!(client.history("w").await.len(), before);

        client.raw("w", Request::Signal(signal(LAST + 1))).await.unwrap();
        let task = client.poll_workflow(QUEUE).await;
        client.terminate("w").await.unwrap();
        assert!(types(&task.history.unwrap().events)[before..].contains(&EventType::WorkflowExecutionSignaled));
    });
    // These would start another run.
    world.live(async |life| {
        let client = &life.client;
        let (start, before) = (client.start_request("w"), client.history("w").await);
        let with_signal = wf::SignalWithStartWorkflowExecutionRequest {
            namespace: start.namespace.clone(),
            workflow_id: "w".into(),
            workflow_type: start.workflow_type.clone(),
            task_queue: start.task_queue.clone(),
            request_id: signal(LAST).request_id,
            signal_name: "s".into(),
            ..Default::default()
        };
        client.raw("w", Request::SignalWithStart(Box::new(with_signal))).await.unwrap();
        let with_update = UpdateWithStart { start: Some(start), update: Some(request("0037", Stage::Completed)) };
        client.raw("w", Request::UpdateWithStart(Box::new(with_update))).await.unwrap();
        assert_eq!(client.history("w").await, before);
    });
}

#[test]
fn nor_by_the_next_run_if_another_workflow_asks_again() {
    let world = aged(40);
    world.live(async |life| {
        life.client.signal("w", "last").await.unwrap();
        let attributes = ContinueAsNewWorkflowExecutionCommandAttributes::default();
        let command = Command {
            command_type: CommandType::ContinueAsNewWorkflowExecution.into(),
            attributes: Some(Attributes::ContinueAsNewWorkflowExecutionCommandAttributes(attributes)),
            ..Default::default()
        };
        life.client.complete(&life.client.poll_workflow(QUEUE).await, vec![command]).await.unwrap();
    });
    world.live(async |life| {
        let source = Some(Source { repeated: true, ..Source::default() });
        let request = SignalByWorkflow { request: Some(signal(39)), source };
        life.client.raw("w", Request::SignalByWorkflow(request)).await.unwrap();
        assert!(!life.client.history("w").await.contains(&EventType::WorkflowExecutionSignaled));
    });
}

/// It waits for a timer, and its worker keeps it.
async fn fall_asleep(client: &Client, id: &str, time: Duration) {
    client.start(id).await;
    let commands = vec![start_timer("t", time)];
    let request =
        wf::RespondWorkflowTaskCompletedRequest { commands, sticky_attributes: sticky(STICKY), ..Default::default() };
    client.complete_with(&client.poll_workflow(QUEUE).await, request).await.unwrap();
}

/// Leaves a wake-up for the timeout of a task that is done.
async fn disturb(client: &Client, id: &str) -> wf::PollWorkflowTaskQueueResponse {
    client.signal(id, "s").await.unwrap();
    let task = client.poll_workflow(STICKY).await;
    client.complete_sticky(&task, STICKY).await;
    task
}

async fn wake_ups(life: &Life) -> Vec<bytes::Bytes> {
    keys(life).await.into_iter().filter(|key| key[2] == TIMER_TABLE).collect()
}

#[test]
fn an_early_wake_up_goes_with_the_next_proposal_or_waits_for_one_in_vain() {
    World::new().live(async |life| {
        fall_asleep(&life.client, "w", HOUR).await;
        // Of the same shard, and without wake-ups of its own.
        let is_near =
            |id: &String| life.client.addressed(id, Request::Signal(signal(0))).cell < u32::from(base::CELLS / 2);
        let mut others = (0..).map(|number| format!("other-{number}")).filter(|id| is_near(id) == is_near(&"w".into()));
        let of_timer = wake_ups(life).await;
        for has_company in [true, false] {
            disturb(&life.client, "w").await;
            let early = wake_ups(life).await;
            assert!(early.len() == 1 && early < of_timer);
            sleep(STICKY_TIMEOUT + 9 * SECOND).await;
            assert_eq!(wake_ups(life).await, early);
            if has_company {
                life.client.start(&others.next().unwrap()).await;
            } else {
                sleep(2 * SECOND).await;
            }
            assert_eq!(wake_ups(life).await, of_timer);
        }
    });
}

#[test]
fn no_timer_is_late_for_that_whoever_leads_and_whatever_is_cached() {
    const TIMER: Duration = Duration::from_secs(8);
    for (cache_runs_max, is_crashed) in [(1000, false), (1, false), (1000, true)] {
        let mut world = World::new();
        world.config.cache_runs_max = cache_runs_max;
        let is_on_time = async |life: &Life| {
            let events = life.client.poll_workflow(STICKY).await.history.unwrap().events;
            let time =
                |kind| events.iter().find(|event| event.event_type() == kind).unwrap().event_time.unwrap().seconds;
            assert_eq!(time(EventType::TimerFired) - time(EventType::WorkflowTaskCompleted), 8);
        };
        world.live(async |life| {
            fall_asleep(&life.client, "w", TIMER).await;
            disturb(&life.client, "w").await;
            for number in 0..20 {
                life.client.start(&format!("other-{number}")).await;
            }
            sleep(STICKY_TIMEOUT + SECOND).await;
            if !is_crashed {
                is_on_time(life).await;
            }
        });
        if is_crashed {
            world.live(is_on_time);
        }
    }
}

#[test]
fn a_new_leader_moves_an_early_wake_up_that_is_the_only_one() {
    let world = World::new();
    let of_timer = world.live(async |life| {
        fall_asleep(&life.client, "w", HOUR).await;
        let of_timer = wake_ups(life).await;
        disturb(&life.client, "w").await;
        of_timer
    });
    world.live(async |life| {
        sleep(HOUR / 2).await;
        assert_eq!(wake_ups(life).await, of_timer);
    });
}

#[test]
fn a_step_that_needs_no_commit_gets_none_since_its_run_was_read() {
    let world = World::new();
    world.live(async |life| {
        life.client.start("w").await;
        life.client.complete(&life.client.poll_workflow(QUEUE).await, vec![start_timer("t", HOUR)]).await.unwrap();
    });
    world.live(async |life| {
        let begun = Instant::now();
        sleep(SECOND).await;
        let before = life.wal.stats().records;
        let worker = async {
            let task = life.client.poll_workflow(QUEUE).await;
            assert_eq!(life.wal.stats().records, before);
            answer(&life.client, &task, vec![accept("u"), respond("u")]).await;
        };
        tokio::join!(ask(&life.client, "u", Stage::Completed), worker).0.unwrap();
        life.client.poll_workflow(QUEUE).await;
        assert!(begun.elapsed().abs_diff(HOUR) < 5 * SECOND, "its timer has fired");
    });
}

#[test]
fn a_task_for_a_sticky_queue_looks_for_no_old_history() {
    let world = World::new();
    world.live(async |life| {
        fall_asleep(&life.client, "w", HOUR).await;
        disturb(&life.client, "w").await;
        life.client.signal("w", "s").await.unwrap();
    });
    world.live(async |life| {
        let reads = || world.counts.deep_event_reads.load(Ordering::Relaxed);
        let before = reads();
        let events = disturb(&life.client, "w").await.history.unwrap().events;
        let events: Vec<_> = events.iter().map(|event| event.event_type()).collect();
        assert_eq!(events[..2], [EventType::WorkflowTaskCompleted, EventType::WorkflowExecutionSignaled]);
        assert_eq!(reads(), before);
    });
}
