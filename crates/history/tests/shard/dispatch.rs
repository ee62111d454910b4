//! Tasks that matching cannot take, or loses.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::internal::TaskKind;
use temporalio_protos::temporal::api::taskqueue::v1::TaskQueue;

use crate::children::until;
use crate::client::{QUEUE, complete_workflow, hasty_activity, schedule_activity};
use crate::world::World;

const WF: i32 = TaskKind::Workflow as i32;

#[test]
fn tasks_that_matching_lost_in_silence_are_offered_again() {
    World::new().live(async |life| {
        let client = &life.client;
        client.start("w1").await;
        client.start("w2").await;
        while life.matching.offered() < 2 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        life.matching.lose();
        assert!(life.matching.try_take(QUEUE, WF).is_none());
        // Nothing is left to offer; the shards ask by themselves.
        for _ in 0..2 {
            let task = client.poll_workflow(QUEUE).await;
            client.complete(&task, vec![complete_workflow()]).await.unwrap();
        }
        // Tasks that are done are not asked for, nor offered again.
        let offered = life.matching.offered();
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!(life.matching.offered(), offered);
    });
}

#[test]
fn a_partition_that_does_not_answer_is_asked_again_at_once() {
    let world = World::new();
    let interval = world.config.lease_check;
    world.live(async |life| {
        life.client.start("w1").await;
        while life.matching.offered() < 1 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        life.matching.lose();
        life.matching.be_deaf(3);
        let began = tokio::time::Instant::now();
        life.client.poll_workflow(QUEUE).await;
        assert!(began.elapsed() < interval * 3 / 2, "after {:?}", began.elapsed());
    });
}

#[test]
fn what_waits_in_a_shard_is_told_with_each_offer() {
    let mut world = World::new();
    world.config.offer_tasks_max = 4;
    world.live(async |life| {
        life.matching.limit(1);
        for workflow in 0..40 {
            life.client.start(&format!("w{workflow}")).await;
        }
        // Each of the two shards offers four of its tasks and tells of the rest.
        while life.matching.backlog(QUEUE) != 40 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
}

#[test]
fn a_queue_without_workers_holds_up_no_other() {
    let mut world = World::new();
    world.config.dispatch_tasks_max = 16;
    world.live(async |life| {
        let client = &life.client;
        life.matching.limit(1);
        let names =
            |queue: &str, count: usize| (0..count).map(|number| format!("{queue}-{number}")).collect::<Vec<_>>();
        let start = async |queue: &str, workflow_id: &String| {
            let mut request = client.start_request(workflow_id);
            request.task_queue = Some(TaskQueue { name: queue.into(), ..TaskQueue::default() });
            client.start_with(request).await.unwrap();
        };
        // Twice as many as there is room for.
        for workflow_id in names("dead", 64) {
            start("dead", &workflow_id).await;
        }
        for workflow_id in names("alive", 64) {
            start("alive", &workflow_id).await;
        }
        // The dead queue lives again: all that was left to the rows is found.
        for queue in ["alive", "dead"] {
            let mut done = BTreeSet::new();
            while done.len() < 64 {
                let task = client.poll_workflow(queue).await;
                client.complete(&task, vec![complete_workflow()]).await.unwrap();
                done.insert(task.workflow_execution.unwrap().workflow_id);
            }
            assert_eq!(done, names(queue, 64).into_iter().collect());
        }
    });
}

#[test]
fn a_new_leader_does_not_read_the_runs_that_wait_for_workers() {
    const WORKFLOWS: usize = 100;
    let mut world = World::new();
    world.config.cache_runs_max = 4;
    let counts = Arc::clone(&world.counts);
    world.live(async |life| {
        for number in 0..WORKFLOWS {
            life.client.start(&format!("w{number}")).await;
            // Only then can it leave the cache, which is when its tasks are written down.
            life.store().await;
        }
    });
    let before = counts.state_reads.load(Ordering::Relaxed);
    world.live(async |life| {
        while life.matching.offered() < WORKFLOWS {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let read = counts.state_reads.load(Ordering::Relaxed) - before;
        assert!(read < WORKFLOWS / 4, "{read} reads");
        // They wait for something else now.
        for _ in 0..WORKFLOWS {
            let task = life.client.poll_workflow(QUEUE).await;
            life.client.complete(&task, vec![schedule_activity("a")]).await.unwrap();
        }
    });
    world.live(async |life| {
        for _ in 0..WORKFLOWS {
            let activity = life.client.poll_activity().await;
            life.client.complete_activity(&activity).await.unwrap();
        }
    });
}

#[test]
fn a_new_leader_reads_no_more_runs_than_came_within_the_last_nap() {
    const WORKFLOWS: usize = 1000;
    // Of both shards.
    const NAP_ENTRIES_MAX: usize = 2 * 64;
    let mut world = World::new();
    world.config.cache_runs_max = 4;
    world.live(async |life| {
        for number in 0..WORKFLOWS {
            life.client.start(&format!("w{number}")).await;
        }
    });
    let before = world.counts.state_reads.load(Ordering::Relaxed);
    world.live(async |life| {
        until(async || life.matching.offered() == WORKFLOWS).await;
        let read = world.counts.state_reads.load(Ordering::Relaxed) - before;
        assert!(read <= NAP_ENTRIES_MAX + 2 * world.config.cache_runs_max, "{read} reads");
    });
}

#[test]
fn tasks_of_runs_that_have_ended_leave_their_queue_without_a_poll() {
    let mut world = World::new();
    world.config.dispatch_tasks_max = 16;
    world.live(async |life| {
        // Some are in matching, some in the shards, and most in the rows only.
        life.matching.limit(5);
        for number in 0..100 {
            life.client.start(&format!("w{number}")).await;
        }
        for number in (0..100).filter(|number| *number != 70) {
            life.client.terminate(&format!("w{number}")).await.unwrap();
        }
        tokio::time::sleep(Duration::from_secs(60)).await;
        let left = std::iter::from_fn(|| life.matching.try_take(QUEUE, WF)).map(|task| task.workflow_id);
        assert_eq!(left.collect::<Vec<_>>(), ["w70"]);
    });
}

#[test]
fn an_activity_that_has_timed_out_leaves_its_queue_and_the_others_stay() {
    World::new().live(async |life| {
        life.client.start("w").await;
        let task = life.client.poll_workflow(QUEUE).await;
        life.client.complete(&task, vec![hasty_activity("hasty"), schedule_activity("patient")]).await.unwrap();
        tokio::time::sleep(Duration::from_secs(2)).await;
        let left = std::iter::from_fn(|| life.matching.try_take(QUEUE, TaskKind::Activity.into()));
        assert_eq!(left.map(|task| task.scheduled_event_id).collect::<Vec<_>>(), [6]);
    });
}

#[test]
fn tasks_of_a_deleted_namespace_leave_their_queue() {
    World::new().live(async |life| {
        life.client.start("w").await;
        life.delete_namespace().await;
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!(life.matching.try_take(QUEUE, WF), None);
    });
}
