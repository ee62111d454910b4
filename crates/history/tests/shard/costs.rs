//! What a workflow costs, counted and not timed: rows for the state, bytes in the log. Bounds
//! only go down.

use std::sync::atomic::Ordering;
use std::time::Duration;

use temporalio_protos::temporal::api::common::v1::{Payload, Payloads, RetryPolicy, WorkflowExecution};
use temporalio_protos::temporal::api::enums::v1::HistoryEventFilterType;
use temporalio_protos::temporal::api::history::v1::history_event::Attributes;
use temporalio_protos::temporal::api::workflowservice::v1::{
    GetWorkflowExecutionHistoryRequest, StartWorkflowExecutionRequest,
};

use crate::client::{QUEUE, complete_workflow, schedule_activity};
use crate::world::{Life, World};

const WORKFLOWS: usize = 50;
/// Of one workflow with one activity, the applied index of each write included.
const ROWS_MAX: usize = 29;
const STATE_BYTES_MAX: usize = 3_330;
const LOG_BYTES_MAX: u64 = 3_760;

async fn run_one(life: &Life, id: &str) {
    let client = &life.client;
    client.start(id).await;
    let task = client.poll_workflow(QUEUE).await;
    client.complete(&task, vec![schedule_activity("a")]).await.unwrap();
    let activity = client.poll_activity().await;
    client.complete_activity(&activity).await.unwrap();
    let task = client.poll_workflow(QUEUE).await;
    client.complete(&task, vec![complete_workflow()]).await.unwrap();
}

#[test]
fn a_workflow_with_one_activity() {
    let mut world = World::new();
    world.config.verify_rows = false;
    world.config.excerpt_bytes_min = history::Config::default().excerpt_bytes_min;
    let counts = std::sync::Arc::clone(&world.counts);
    world.live(async |life| {
        // Not the start of the node.
        run_one(life, "first").await;
        let count = async || {
            life.store().await;
            let load = |counter: &std::sync::atomic::AtomicUsize| counter.load(Ordering::Relaxed);
            (load(&counts.written_rows), load(&counts.written_bytes), life.wal.stats().bytes)
        };
        let before = count().await;
        for number in 0..WORKFLOWS {
            run_one(life, &format!("workflow-{number:04}")).await;
        }
        let after = count().await;
        let rows = (after.0 - before.0).div_ceil(WORKFLOWS);
        let (state, log) = ((after.1 - before.1) / WORKFLOWS, (after.2 - before.2) / WORKFLOWS as u64);
        assert!(rows <= ROWS_MAX, "{rows} rows");
        assert!(state <= STATE_BYTES_MAX, "{state} bytes for the state");
        assert!(log <= LOG_BYTES_MAX, "{log} bytes in the log");
    });
}

/// Without excerpts, as before an upgrade is finalized, the state has it again where it is needed.
#[test]
fn an_input_is_stored_once_also_if_another_run_may_be_started_with_it() {
    const INPUT_BYTES: usize = 100_000;
    let input = Some(Payloads { payloads: vec![Payload { data: vec![7; INPUT_BYTES], ..Payload::default() }] });
    let kinds = [("plain", None, ""), ("retry", Some(RetryPolicy::default()), ""), ("cron", None, "@every 2s")];
    for (id, retry_policy, cron) in kinds {
        for has_excerpts in [true, false] {
            let mut world = World::new();
            world.config.excerpt_bytes_min = if has_excerpts { INPUT_BYTES } else { usize::MAX };
            let first_run = world.live(async |life| {
                let request = StartWorkflowExecutionRequest {
                    input: input.clone(),
                    retry_policy: retry_policy.clone(),
                    cron_schedule: cron.into(),
                    workflow_run_timeout: Duration::from_secs(5).try_into().ok(),
                    ..life.client.start_request(id)
                };
                let first_run = life.client.start_with(request).await.unwrap().run_id;
                life.store().await;
                first_run
            });
            let copies = world.counts.written_bytes.load(Ordering::Relaxed) / INPUT_BYTES;
            assert_eq!(copies, if has_excerpts || id == "plain" { 1 } else { 2 }, "{id}");
            world.live(async |life| {
                tokio::time::sleep(Duration::from_secs(10)).await;
                let latest = life.client.events_of_run(id, "").await.remove(0).attributes;
                let Some(Attributes::WorkflowExecutionStartedEventAttributes(start)) = latest else { panic!("{id}") };
                assert!(start.input == input, "{id}");
                assert_eq!(start.continued_execution_run_id == first_run, id != "plain", "{id}");
            });
        }
    }
}

#[test]
fn a_shard_goes_on_without_its_store_only_so_far() {
    // By bytes, and by the number of batches.
    for (bytes_max, signals) in [(10_000, 5..50), (usize::MAX, 500..513)] {
        let mut world = World::new();
        world.config.unapplied_bytes_max = bytes_max;
        world.live(async |life| {
            life.client.start("w").await;
            world.counts.is_full.store(true, Ordering::Relaxed);
            let mut answered = 0;
            let waiting = loop {
                let mut signal = Box::pin(life.client.signal("w", "s"));
                match tokio::time::timeout(Duration::from_secs(2), &mut signal).await {
                    Ok(answer) => answered += answer.map(|()| 1).unwrap(),
                    Err(_) => break signal,
                }
                assert!(answered < signals.end);
            };
            assert!(signals.contains(&answered), "{answered}");
            world.counts.is_full.store(false, Ordering::Relaxed);
            tokio::time::timeout(Duration::from_millis(200), waiting).await.expect("the store wakes it").unwrap();
            let info = life.client.describe("w").await.unwrap().workflow_execution_info.unwrap();
            // Also the start, and its task.
            assert_eq!(info.history_length, answered + 1 + 2);
        });
    }
}

/// The ids of their runs.
async fn close_some(life: &Life) -> Vec<String> {
    let mut run_ids = Vec::new();
    for number in 0..WORKFLOWS {
        run_ids.push(life.client.start(&format!("w{number}")).await);
        life.client.terminate(&format!("w{number}")).await.unwrap();
    }
    run_ids
}

#[test]
fn cells_whose_wake_ups_are_far_are_not_read_again_and_again() {
    let world = World::new();
    world.live(async |life| {
        close_some(life).await;
        // Until every cell was come upon, the unused ones too.
        tokio::time::sleep(Duration::from_hours(1)).await;
        let before = world.counts.timer_reads.load(Ordering::Relaxed);
        assert!(before > 0);
        tokio::time::sleep(Duration::from_mins(10)).await;
        assert_eq!(world.counts.timer_reads.load(Ordering::Relaxed), before);
    });
}

/// What is not in memory is looked for in the store.
#[test]
fn runs_that_are_over_do_not_stay_in_memory() {
    let mut world = World::new();
    world.config.verify_rows = false;
    world.config.cache_cold_runs_max = 2;
    world.retention = Duration::from_mins(10);
    world.live(async |life| {
        let run_ids = close_some(life).await;
        // They can leave once the store has them, with the next turn of their shard.
        tokio::time::sleep(Duration::from_secs(2)).await;
        let look_at_all = async |is_there: bool| {
            let before = world.counts.state_reads.load(Ordering::Relaxed);
            for (number, run_id) in run_ids.iter().enumerate() {
                let id = format!("w{number}");
                let execution = Some(WorkflowExecution { workflow_id: id.clone(), run_id: run_id.clone() });
                let request = GetWorkflowExecutionHistoryRequest { execution, ..Default::default() };
                assert_eq!(life.client.history_page(&id, request).await.is_ok(), is_there);
            }
            let reads = world.counts.state_reads.load(Ordering::Relaxed) - before;
            // Each of the two shards may keep two.
            assert!(reads >= WORKFLOWS - 4, "{reads} were looked for");
        };
        look_at_all(true).await;
        look_at_all(true).await;
        tokio::time::sleep(2 * world.retention).await;
        look_at_all(false).await;
    });
}

#[test]
fn a_run_whose_end_is_told_with_its_commit_is_not_read_for_that_and_leaves_memory() {
    let mut world = World::new();
    world.config.verify_rows = false;
    world.live(async |life| {
        let reads = || world.counts.state_reads.load(Ordering::Relaxed);
        let run_id = life.client.start("w").await;
        let before = reads();
        let request = GetWorkflowExecutionHistoryRequest {
            execution: Some(WorkflowExecution { workflow_id: "w".into(), run_id }),
            wait_new_event: true,
            history_event_filter_type: HistoryEventFilterType::CloseEvent.into(),
            ..Default::default()
        };
        let (told, ()) = tokio::join!(life.client.history_page("w", request.clone()), async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let task = life.client.poll_workflow(QUEUE).await;
            life.client.complete(&task, vec![complete_workflow()]).await.unwrap();
        });
        assert_eq!(reads(), before);
        // The shard has its next turn.
        life.client.signal("w", "late").await.unwrap_err();
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert_eq!(life.client.history_page("w", request).await.unwrap(), told.unwrap(), "as for who comes late");
        assert_eq!(reads(), before + 1);
    });
}

#[test]
fn a_backlog_is_not_sent_again_and_again_to_a_queue_that_is_full() {
    const TASKS: usize = 1000;
    World::new().live(async |life| {
        life.matching.limit(100);
        for number in 0..TASKS {
            life.client.start(&format!("w{number}")).await;
        }
        let before = life.matching.refused();
        tokio::time::sleep(Duration::from_secs(10)).await;
        let idle = life.matching.refused() - before;
        assert_eq!(idle, 0);
        for taken in 0..TASKS {
            life.client.poll_workflow(QUEUE).await;
            if taken < 100 {
                // So few start of each shard where there are many.
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
        let taking = life.matching.refused() - before - idle;
        assert!(taking <= 2 * TASKS, "{taking} were refused");
    });
}

#[test]
fn runs_with_many_small_parts_count_with_the_memory_that_they_take() {
    const RUNS: usize = 40;
    let mut world = World::new();
    world.config.verify_rows = false;
    (world.config.cache_bytes_max, world.config.loans_bytes_max) = (2 << 20, 2 << 20);
    let read_again = |name: &str, payloads: Vec<Payload>| {
        world.live(async |life| {
            let ids = || (0..RUNS).map(|number| format!("{name}-{number}"));
            for id in ids() {
                let input = Some(Payloads { payloads: payloads.clone() });
                let retry_policy = Some(RetryPolicy { maximum_attempts: 2, ..Default::default() });
                let request = StartWorkflowExecutionRequest { input, retry_policy, ..life.client.start_request(&id) };
                life.client.start_with(request).await.unwrap();
            }
            // They can leave once the store has them, with the next turn of their shard.
            tokio::time::sleep(Duration::from_secs(2)).await;
            let before = world.counts.state_reads.load(Ordering::Relaxed);
            for id in ids() {
                life.client.history(&id).await;
            }
            world.counts.state_reads.load(Ordering::Relaxed) - before
        })
    };
    // Both have 4 KB in their rows. Of the second kind no more than 21 fit the cache and its loans.
    assert_eq!(read_again("one", vec![Payload { data: vec![1; 4000], ..Default::default() }]), 0);
    let reads = read_again("many", vec![Payload::default(); 2000]);
    assert!(reads >= RUNS - 21, "{reads}");
}
