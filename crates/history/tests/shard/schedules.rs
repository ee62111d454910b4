//! Schedules while power is cut: every time acts, once.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use api::Error;
use api::internal::history_request::Request;
use base::Timestamp;
use history::VisibleRows;
use temporalio_protos::temporal::api::common::v1::{Payloads, WorkflowType};
use temporalio_protos::temporal::api::enums::v1::ScheduleOverlapPolicy as Overlap;
use temporalio_protos::temporal::api::schedule::v1::{
    BackfillRequest, IntervalSpec, Schedule, ScheduleAction, SchedulePatch, SchedulePolicies, ScheduleSpec,
    TriggerImmediatelyRequest, schedule_action,
};
use temporalio_protos::temporal::api::taskqueue::v1::TaskQueue;
use temporalio_protos::temporal::api::workflow::v1::NewWorkflowExecutionInfo;
use temporalio_protos::temporal::api::workflowservice::v1 as wf;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use crate::children::until;
use crate::client::{Client, QUEUE, complete_workflow};
use crate::resets::reset;
use crate::world::{Life, Trouble, World};

const MINUTE: Duration = Duration::from_secs(60);

async fn create(client: &Client, id: &str, overlap: Overlap) {
    create_with(client, id, overlap, None).await;
}

pub(crate) async fn create_with(client: &Client, id: &str, overlap: Overlap, input: Option<Payloads>) {
    let workflow = NewWorkflowExecutionInfo {
        workflow_id: format!("of-{id}"),
        workflow_type: Some(WorkflowType { name: "type".into() }),
        task_queue: Some(TaskQueue { name: QUEUE.into(), ..TaskQueue::default() }),
        input,
        ..NewWorkflowExecutionInfo::default()
    };
    let interval = IntervalSpec { interval: Some(prost_types::Duration { seconds: 60, nanos: 0 }), phase: None };
    let request = wf::CreateScheduleRequest {
        schedule_id: id.into(),
        request_id: format!("create-{id}"),
        schedule: Some(Schedule {
            spec: Some(ScheduleSpec { interval: vec![interval], ..ScheduleSpec::default() }),
            action: Some(ScheduleAction { action: Some(schedule_action::Action::StartWorkflow(workflow)) }),
            policies: Some(SchedulePolicies { overlap_policy: overlap.into(), ..SchedulePolicies::default() }),
            state: None,
        }),
        ..wf::CreateScheduleRequest::default()
    };
    client.raw(id, Request::CreateSchedule(Box::new(request))).await.unwrap();
}

async fn describe(client: &Client, id: &str) -> Result<wf::DescribeScheduleResponse, Error> {
    let request = wf::DescribeScheduleRequest { schedule_id: id.into(), ..wf::DescribeScheduleRequest::default() };
    client.call(id, Request::DescribeSchedule(request)).await
}

pub(crate) async fn trigger(client: &Client, id: &str, request_id: &str) {
    let patch =
        SchedulePatch { trigger_immediately: Some(TriggerImmediatelyRequest::default()), ..SchedulePatch::default() };
    let request = wf::PatchScheduleRequest {
        schedule_id: id.into(),
        patch: Some(patch),
        request_id: request_id.into(),
        ..wf::PatchScheduleRequest::default()
    };
    client.raw(id, Request::PatchSchedule(request)).await.unwrap();
}

/// Of `x`: each for so many of its times, from the same one on.
async fn backfill(client: &Client, lengths: &[u32]) {
    let from = Timestamp::from_millis(1_600_000_000_000);
    let one = |&times: &u32| {
        let (start_time, end_time) = (Some(from.to_proto()), Some((from + times * MINUTE).to_proto()));
        BackfillRequest { start_time, end_time, ..Default::default() }
    };
    let patch = Some(SchedulePatch { backfill_request: lengths.iter().map(one).collect(), ..Default::default() });
    let request = wf::PatchScheduleRequest { schedule_id: "x".into(), patch, ..Default::default() };
    client.raw("x", Request::PatchSchedule(request)).await.unwrap();
}

/// The ids of all runs whose workflow id begins so, in order.
pub(crate) async fn started(life: &Life, prefix: &str) -> Vec<String> {
    let rows = VisibleRows::new(Arc::new(life.store().await.clone()));
    let (mut ids, mut cursor) = (Vec::new(), None);
    loop {
        let (page, next) = rows.page(Some(&life.client.namespace_id), cursor).unwrap();
        ids.extend(page.into_iter().map(|(run, _)| run.workflow_id));
        cursor = next;
        if cursor.is_none() {
            break;
        }
    }
    ids.retain(|id| id.starts_with(prefix));
    ids.sort_unstable();
    ids
}

#[test]
fn every_time_acts_once_over_power_cuts() {
    let world = World::new();
    world.live(async |life| create(&life.client, "all", Overlap::AllowAll).await);
    let mut passed = Duration::ZERO;
    for life in 0..30_u64 {
        // Now and then within milliseconds of an action.
        let length = Duration::from_millis(7_000 * (life % 17) + 59_990 * (life % 3) + life % 13);
        world.live(async |_| tokio::time::sleep(length).await);
        passed += length;
    }
    world.live(async |life| {
        let info = async || describe(&life.client, "all").await.unwrap().info.unwrap();
        // The last life may have begun what it did not finish.
        tokio::time::sleep(Duration::from_secs(1)).await;
        until(async || info().await.action_count == i64::try_from(started(life, "of-all").await.len()).unwrap()).await;
        let info = info().await;
        let created = Timestamp::from_proto(&info.create_time.unwrap());
        let next = Timestamp::from_proto(&info.future_action_times[0]);
        let minutes = |time: Timestamp| time.as_nanos() / 60_000_000_000;
        let due: Vec<u64> = (minutes(created) + 1..minutes(next)).collect();
        assert!(Duration::from_secs(60) * u32::try_from(due.len()).unwrap() + MINUTE >= passed, "{due:?}");
        let expected: Vec<String> = due
            .iter()
            .map(|minute| {
                let time = jiff::Timestamp::from_second(i64::try_from(minute * 60).unwrap()).unwrap();
                format!("of-all-{time}")
            })
            .collect();
        assert_eq!(started(life, "of-all").await, expected);
        assert_eq!((info.missed_catchup_window, info.buffer_dropped, info.overlap_skipped), (0, 0, 0));
    });
}

#[test]
fn the_end_of_a_workflow_lets_the_next_begin() {
    let world = World::new();
    world.live(async |life| {
        create(&life.client, "one", Overlap::BufferAll).await;
        tokio::time::sleep(3 * MINUTE).await;
        assert_eq!(started(life, "of-one").await.len(), 1);
    });
    world.live(async |life| {
        for begun in 1..=3 {
            until(async || started(life, "of-one").await.len() == begun).await;
            let task = life.client.poll_workflow(QUEUE).await;
            life.client.complete(&task, vec![complete_workflow()]).await.unwrap();
        }
        let info = async || describe(&life.client, "one").await.unwrap().info.unwrap();
        until(async || info().await.running_workflows.is_empty()).await;
        let statuses: Vec<i32> =
            info().await.recent_actions.iter().map(|action| action.start_workflow_status).collect();
        assert_eq!(statuses, [2, 2, 2], "completed");
    });
}

#[test]
fn a_repeated_trigger_acts_once_and_a_deleted_schedule_leaves_nothing() {
    World::new().live(async |life| {
        let client = &life.client;
        create(client, "x", Overlap::AllowAll).await;
        // A workflow of the same id is something else.
        client.start("x").await;
        create(client, "x", Overlap::AllowAll).await;
        trigger(client, "x", "once").await;
        trigger(client, "x", "once").await;
        until(async || describe(client, "x").await.unwrap().info.unwrap().action_count == 1).await;
        assert_eq!(started(life, "of-x").await.len(), 1);
        let request = wf::DeleteScheduleRequest { schedule_id: "x".into(), ..wf::DeleteScheduleRequest::default() };
        client.raw("x", Request::DeleteSchedule(request)).await.unwrap();
        assert_eq!(describe(client, "x").await.unwrap_err(), Error::NotFound("schedule not found".into()));
        tokio::time::sleep(5 * MINUTE).await;
        assert_eq!(started(life, "of-x").await.len(), 1);
        assert!(client.describe("x").await.is_ok());
    });
}

#[test]
fn a_workflow_that_is_ended_by_the_reset_of_an_earlier_one_is_not_waited_for() {
    World::new().live(async |life| {
        let client = &life.client;
        create(client, "x", Overlap::Skip).await;
        let running = async || describe(client, "x").await.unwrap().info.unwrap().running_workflows;
        trigger(client, "x", "first").await;
        let task = client.poll_workflow(QUEUE).await;
        until(async || running().await.len() == 1).await;
        client.complete(&task, vec![complete_workflow()]).await.unwrap();
        until(async || running().await.is_empty()).await;
        trigger(client, "x", "second").await;
        client.complete(&client.poll_workflow(QUEUE).await, Vec::new()).await.unwrap();
        let earlier = task.workflow_execution.unwrap();

        reset(client, &earlier.workflow_id, "", 4, "of its own chain").await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(running().await[0].workflow_id, earlier.workflow_id, "both began in one second");
        reset(client, &earlier.workflow_id, &earlier.run_id, 4, "of the earlier chain").await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(running().await, []);
    });
}

#[test]
fn an_action_of_a_long_backfill_costs_what_one_of_a_short_one_does() {
    let bytes_each = |actions: u32| {
        let world = World::new();
        world.live(async |life| {
            let client = &life.client;
            create(client, "x", Overlap::AllowAll).await;
            backfill(client, &[actions]).await;
            until(async || describe(client, "x").await.unwrap().info.unwrap().action_count >= actions.into()).await;
            life.store().await;
        });
        world.counts.written_bytes.load(Ordering::Relaxed) / actions as usize
    };
    let (short, long) = (bytes_each(50), bytes_each(1500));
    assert!(long <= short * 5 / 4, "{long} bytes beside {short}");
}

#[test]
fn a_start_that_is_asked_for_again_is_not_hidden_by_the_next_of_its_workflow_id() {
    World::new().live(async |life| {
        let client = &life.client;
        // Then the schedule has no time of its own for a minute.
        create(client, "x", Overlap::AllowAll).await;
        until_taken(life, 1).await;
        client.complete(&client.poll_workflow(QUEUE).await, vec![complete_workflow()]).await.unwrap();
        let (first, began) = (OnceLock::new(), Instant::now());
        life.trouble(move |request| {
            let Request::StartScheduled(start) = request else { return None };
            let id = &start.request.as_ref().unwrap().request_id;
            if id == first.get_or_init(|| id.clone()) {
                (began.elapsed() < MINUTE / 4).then_some(Trouble::AnswerLost)
            } else {
                // The workflow of the first has ended when this comes.
                Some(Trouble::Late(Duration::from_secs(1)))
            }
        });
        backfill(client, &[1, 1]).await;
        let work = async {
            loop {
                client.complete(&client.poll_workflow(QUEUE).await, vec![complete_workflow()]).await.unwrap();
            }
        };
        let Err(_) = timeout(MINUTE * 3 / 4, work).await;
        let ids = started(life, "of-x-2020").await;
        assert!(ids.len() == 2 && ids[0] == ids[1], "{ids:?}");
        until_taken(life, 1 + 2).await;
    });
}

/// Creates `x`, and puts the clock forward by so many of its times. No other one comes for a minute.
async fn miss(world: &World, life: &Life, times: usize) {
    create(&life.client, "x", Overlap::AllowAll).await;
    until_taken(life, 1).await;
    world.ahead_millis.store(times as u64 * 60_000, Ordering::Relaxed);
}

/// By `x`, and not one more.
async fn until_taken(life: &Life, count: usize) {
    let taken = async || describe(&life.client, "x").await.unwrap().info.unwrap().action_count.unsigned_abs();
    let reached = timeout(MINUTE + MINUTE / 2, until(async || taken().await >= count as u64)).await;
    assert_eq!((taken().await, reached), (count as u64, Ok(())));
}

/// Only so many workflows start without that trouble. What is returned tells of the first that has it.
fn let_start(life: &Life, count: usize, trouble: Trouble) -> Arc<Notify> {
    let (passed, failed) = (Mutex::new(BTreeSet::new()), Arc::new(Notify::new()));
    let told = Arc::clone(&failed);
    life.trouble(move |request| {
        let Request::StartScheduled(start) = request else { return None };
        let (mut passed, id) = (passed.lock().unwrap(), &start.request.as_ref().unwrap().workflow_id);
        if passed.len() < count {
            passed.insert(id.clone());
        }
        if !passed.contains(id) {
            failed.notify_one();
        }
        (!passed.contains(id)).then_some(trouble)
    });
    told
}

#[test]
fn an_action_among_a_thousand_that_were_missed_writes_no_more_than_one_among_fifty() {
    let bytes_each = |missed: usize| {
        let world = World::new();
        world.live(async |life| {
            miss(&world, life, missed).await;
            until_taken(life, 1 + missed).await;
            assert_eq!(started(life, "of-x").await.len(), 1 + missed);
        });
        world.counts.written_bytes.load(Ordering::Relaxed) / missed
    };
    let (few, many) = (bytes_each(50), bytes_each(1000));
    assert!(many <= few, "{many} bytes beside {few}");
}

#[test]
fn answers_that_are_gathered_do_not_wait_for_starts_that_fail() {
    let mut world = World::new();
    // So that the last answer has come before the others are sent.
    world.config.errands_in_flight_max = 1;
    world.live(async |life| {
        let_start(life, 1 + 10, Trouble::NoLeader);
        miss(&world, life, 200).await;
        until_taken(life, 1 + 10).await;
    });
}

#[test]
fn starts_whose_answers_were_gathered_and_lost_count_once() {
    let mut world = World::new();
    world.config.errands_in_flight_max = 4;
    world.live(async |life| {
        let failed = let_start(life, 1 + 30, Trouble::Late(Duration::MAX));
        miss(&world, life, 200).await;
        failed.notified().await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        let taken = describe(&life.client, "x").await.unwrap().info.unwrap().action_count;
        assert_eq!((started(life, "of-x").await.len(), taken), (1 + 30, 1), "thirty are gathered");
    });
    // The next life goes on from where that clock was.
    world.ahead_millis.store(0, Ordering::Relaxed);
    world.live(async |life| {
        until_taken(life, 1 + 200).await;
        let ids = started(life, "of-x").await;
        assert!(ids.len() == 1 + 200 && ids.is_sorted_by(|one, next| one < next), "{ids:?}");
    });
}
