//! Runs that live for long: which rows a step reads and how many commits it has, also when they have left the cache.

use std::sync::atomic::Ordering;
use std::time::Duration;

use api::internal::history_request::Request;
use api::internal::{SignalByWorkflow, Source, UpdateWithStart};
use storage::{Batch, Kv as _};
use temporalio_protos::temporal::api::command::v1::{
    Command, ContinueAsNewWorkflowExecutionCommandAttributes, command::Attributes,
};
use temporalio_protos::temporal::api::enums::v1::UpdateWorkflowExecutionLifecycleStage as Stage;
use temporalio_protos::temporal::api::enums::v1::{CommandType, EventType};
use temporalio_protos::temporal::api::workflowservice::v1 as wf;
use tokio::time::{Instant, sleep};

use crate::big::{STATE_TABLE, TIMER_TABLE};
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
    age(World::new(), steps)
}

fn aged_without_inventory(steps: usize) -> World {
    let mut world = World::new();
    world.config.inventory_events_min = i64::MAX;
    age(world, steps)
}

fn age(world: World, steps: usize) -> World {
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
    let read = |mut world: World| {
        world.config.verify_rows = false;
        world.live(async |life| {
            sleep(SECOND).await;
            let before = world.counts.read_bytes.load(Ordering::Relaxed);
            life.client.describe("w").await.unwrap();
            world.counts.read_bytes.load(Ordering::Relaxed) - before
        })
    };
    for aged in [aged_without_inventory, aged] {
        let (young, old) = (read(aged(20)), read(aged(200)));
        // Some numbers have a byte more.
        assert!(young > 0 && old < young + 40, "{young} and {old} bytes");
    }
}

#[test]
fn one_whose_totals_an_older_version_has_dropped_is_read_whole_and_gets_them_back() {
    /// Fields 24 and 25 of the core, as zeros. The last value of a field counts.
    const NO_TOTALS: [u8; 6] = [0xC0, 1, 0, 0xC8, 1, 0];
    let mut world = aged_without_inventory(100);
    (world.config.verify_rows, world.config.history_page_events_max) = (false, 10_000);
    let read = async |life: &Life| {
        let before = world.counts.read_bytes.load(Ordering::Relaxed);
        life.client.describe("w").await.unwrap();
        world.counts.read_bytes.load(Ordering::Relaxed) - before
    };
    let repeat = async |client: &Client| {
        let before = client.history("w").await;
        client.raw("w", Request::Signal(signal(99))).await.unwrap();
        assert!(ask(client, "0099", Stage::Completed).await.unwrap().outcome.is_some());
        assert_eq!(client.history("w").await, before);
    };
    let whole = world.live(async |life| {
        sleep(SECOND).await;
        let key = keys(life).await.into_iter().find(|key| key[2] == STATE_TABLE).unwrap();
        let (store, mut batch) = (life.store().await, Batch::default());
        batch.put(key.clone(), [&store.get(&key).unwrap().unwrap()[..], &NO_TOTALS].concat());
        store.write(batch).unwrap();
        let whole = read(life).await;
        repeat(&life.client).await;
        life.client.raw("w", Request::Signal(signal(100))).await.unwrap();
        update(&life.client, "0100").await;
        whole
    });
    world.live(async |life| {
        sleep(SECOND).await;
        let lean = read(life).await;
        assert!(lean > 0 && lean < whole * 2 / 3, "{lean} and {whole} bytes");
        repeat(&life.client).await;
    });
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

/// Ids of the shard of `w`.
fn neighbours(life: &Life) -> impl Iterator<Item = String> {
    let is_first = |id: &str| life.client.addressed(id, Request::Signal(signal(0))).cell < u32::from(base::CELLS / 2);
    (0..).map(|number| format!("other-{number}")).filter(move |id| is_first(id) == is_first("w"))
}

#[test]
fn an_early_wake_up_goes_with_the_next_proposal_or_waits_for_one_in_vain() {
    World::new().live(async |life| {
        fall_asleep(&life.client, "w", HOUR).await;
        let mut others = neighbours(life);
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
fn it_is_moved_also_if_its_run_has_left_the_cache_meanwhile() {
    let mut world = World::new();
    world.config.cache_runs_max = 1;
    world.live(async |life| {
        let others: Vec<_> = neighbours(life).take(3).collect();
        for id in &others {
            life.client.start(id).await;
            life.client.complete(&life.client.poll_workflow(QUEUE).await, vec![]).await.unwrap();
        }
        sleep(HOUR).await;
        fall_asleep(&life.client, "w", HOUR).await;
        let of_timer = wake_ups(life).await;
        disturb(&life.client, "w").await;
        sleep(STICKY_TIMEOUT + SECOND).await;
        for id in &others {
            life.client.describe(id).await.unwrap();
        }
        assert_ne!(wake_ups(life).await, of_timer);
        let reads = || world.counts.state_reads.load(Ordering::Relaxed);
        let before = reads();
        sleep(10 * SECOND).await;
        assert!(reads() > before, "it had left");
        assert_eq!(wake_ups(life).await, of_timer);
    });
}

#[test]
fn many_early_wake_ups_are_worth_a_commit() {
    const PLACES: usize = 64;
    let mut world = World::new();
    // Or some would be left for the proposal after.
    (world.config.deletions_per_batch_max, world.config.timers_per_turn_max) = (4 * PLACES, 4 * PLACES);
    world.live(async |life| {
        let ids: Vec<_> = neighbours(life).take(PLACES + 1).collect();
        for id in &ids {
            fall_asleep(&life.client, id, HOUR).await;
        }
        sleep(HOUR / 2).await;
        let of_timers = wake_ups(life).await;
        for (disturbed, left) in [(PLACES, PLACES), (PLACES + 1, 0)] {
            for id in &ids[..disturbed] {
                disturb(&life.client, id).await;
            }
            sleep(STICKY_TIMEOUT + SECOND).await;
            assert_eq!(wake_ups(life).await.iter().filter(|key| !of_timers.contains(key)).count(), left);
            sleep(20 * SECOND).await;
            assert_eq!(wake_ups(life).await, of_timers);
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

#[test]
fn it_does_if_the_newest_layer_of_the_store_lacks_its_events() {
    let world = World::new();
    world.live(async |life| {
        fall_asleep(&life.client, "w", HOUR).await;
        life.client.signal("w", "s").await.unwrap();
    });
    world.counts.hides_from_newest.store(true, Ordering::Relaxed);
    world.live(async |life| {
        let events = life.client.poll_workflow(STICKY).await.history.unwrap().events;
        assert_eq!(events.iter().map(|event| event.event_id).collect::<Vec<_>>(), [4, 5, 6, 7, 8]);
        assert!(world.counts.deep_event_reads.load(Ordering::Relaxed) > 0);
    });
}
