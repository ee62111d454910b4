//! Closed runs are removed, and nothing of them stays.

use std::sync::atomic::Ordering;
use std::time::Duration;

use api::Error;
use api::internal::history_request::Request;
use base::Timestamp;
use bytes::Bytes;
use cluster::{Namespace, NamespaceChange};
use storage::{Batch, Kv, Scan};
use temporalio_protos::temporal::api::enums::v1::{EventType as E, NamespaceState, ParentClosePolicy};

use crate::batches;
use crate::big::{PENDING_TABLE, RETENTION_TABLE, STATE_TABLE, TIMER_TABLE};
use crate::children::{start_child, until};
use crate::client::{QUEUE, complete_workflow, hasty_activity, start_timer};
use crate::world::{Life, PART_OF_A_NAP, World};

pub(crate) const RETENTION: Duration = Duration::from_secs(600);
pub(crate) const MARGIN: Duration = Duration::from_secs(60);

const RECLAIMED_TABLE: u8 = history::Table::Reclaimed as u8;

/// Rows of executions, whoever they belong to.
pub(crate) async fn rows(life: &Life) -> usize {
    keys(life).await.iter().filter(|key| key[2..] != [RECLAIMED_TABLE]).count()
}

pub(crate) async fn keys(life: &Life) -> Vec<Bytes> {
    let all = life.store().await.scan(&Scan::range(vec![0, 0], vec![0x10, 0], 100_000)).unwrap();
    all.into_iter().map(|(key, _)| key).collect()
}

#[test]
fn everything_goes_after_the_retention_time() {
    let mut world = World::new();
    world.retention = RETENTION;
    world.live(async |life| {
        let client = &life.client;
        for number in 0..150 {
            client.start(&format!("w{number}")).await;
            let task = client.poll_workflow(QUEUE).await;
            client.complete(&task, vec![complete_workflow()]).await.unwrap();
        }
        client.start("open").await;
        tokio::time::sleep(RETENTION - MARGIN).await;
        assert_eq!(client.history("w0").await.last(), Some(&E::WorkflowExecutionCompleted));
    });
    world.live(async |life| {
        let client = &life.client;
        assert_eq!(client.history("w1").await.last(), Some(&E::WorkflowExecutionCompleted));
        tokio::time::sleep(2 * MARGIN).await;
        let error = client.describe("w0").await.unwrap_err();
        assert_eq!(error, Error::NotFound("workflow not found for ID: w0".into()));
        assert_eq!(client.history("open").await.len(), 2);
        client.terminate("open").await.unwrap();
        tokio::time::sleep(RETENTION + MARGIN).await;
        assert_eq!(rows(life).await, 0);
    });
}

#[test]
fn a_far_wake_up_goes_with_a_run_that_was_read_anew() {
    let mut world = World::new();
    world.retention = RETENTION;
    world.live(async |life| {
        life.client.start("w").await;
        let task = life.client.poll_workflow(QUEUE).await;
        life.client.complete(&task, vec![start_timer("t", Duration::from_hours(24 * 365))]).await.unwrap();
    });
    world.live(async |life| {
        life.client.terminate("w").await.unwrap();
        tokio::time::sleep(RETENTION + MARGIN).await;
        assert_eq!(rows(life).await, 0);
    });
}

#[test]
fn a_run_keeps_its_wake_up_between_two_steps_of_one_instant() {
    const ACTIVITIES: usize = 1200;
    let mut world = World::new();
    (world.config.timers_per_turn_max, world.config.pipeline_depth) = (1, 1);
    world.live(async |life| {
        life.client.start("w").await;
        let task = life.client.poll_workflow(QUEUE).await;
        life.client.complete(&task, (0..ACTIVITIES).map(|id| hasty_activity(&id.to_string())).collect()).await.unwrap();
        world.disk.set_sync_latency(Duration::from_millis(200));
        tokio::time::sleep(Duration::from_millis(100)).await;
        while rows(life).await > ACTIVITIES {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        assert!(rows(life).await > 200, "some have not timed out yet");
        assert!(keys(life).await.iter().any(|key| key[2] == TIMER_TABLE), "or a new leader would not know");
    });
}

#[test]
fn a_timer_does_not_wait_for_the_removals_that_an_outage_has_piled_up() {
    let mut world = World::new();
    world.retention = RETENTION;
    world.config.deletions_per_batch_max = 1;
    // They do not fit into memory, either.
    world.config.timers_max = 100;
    let all = world.live(async |life| {
        let client = &life.client;
        client.start("sleeper").await;
        let task = client.poll_workflow(QUEUE).await;
        client.complete(&task, vec![start_timer("t", 2 * RETENTION)]).await.unwrap();
        for number in 0..400 {
            client.start(&format!("w{number}")).await;
            client.terminate(&format!("w{number}")).await.unwrap();
        }
        rows(life).await
    });
    world.ahead_millis.store(3 * RETENTION.as_secs() * 1000, Ordering::Relaxed);
    world.live(async |life| {
        while !life.client.history("sleeper").await.contains(&E::TimerFired) {}
        let left = rows(life).await;
        assert!(left > all * 3 / 4, "{left} of {all} rows are left");
        life.client.terminate("sleeper").await.unwrap();
        tokio::time::sleep(RETENTION + MARGIN).await;
        assert_eq!(rows(life).await, 0);
    });
}

#[test]
fn a_wake_up_that_had_no_effect_comes_again() {
    let world = World::new();
    world.live(async |life| {
        life.client.start("w").await;
        let task = life.client.poll_workflow(QUEUE).await;
        life.client.complete(&task, vec![start_timer("t", RETENTION)]).await.unwrap();
    });
    world.live(async |life| {
        tokio::time::sleep(MARGIN).await;
        let (store, mut damage, mut repair) = (life.store().await, Batch::default(), Batch::default());
        for key in keys(life).await.into_iter().filter(|key| key[2] == STATE_TABLE) {
            repair.put(key.clone(), store.get(&key).unwrap().unwrap());
            damage.put(key, &b"no state"[..]);
        }
        store.write(damage).unwrap();
        tokio::time::sleep(RETENTION + MARGIN).await;
        assert!(life.client.describe("w").await.is_err());
        store.write(repair).unwrap();
        tokio::time::sleep(MARGIN).await;
        assert!(life.client.history("w").await.contains(&E::TimerFired));
    });
}

#[test]
fn a_run_goes_that_an_older_version_has_left_among_the_timers() {
    let mut world = World::new();
    world.retention = RETENTION;
    world.live(async |life| {
        life.client.start("w").await;
        life.client.terminate("w").await.unwrap();
        tokio::time::sleep(MARGIN).await;
        let key = keys(life).await.into_iter().find(|key| key[2] == RETENTION_TABLE).unwrap();
        let mut batch = Batch::default();
        batch.put([&key[..2], &[TIMER_TABLE], &key[3..]].concat(), Bytes::new());
        batch.delete(key);
        life.store().await.write(batch).unwrap();
        life.store().await.checkpoint().unwrap();
    });
    world.live(async |life| {
        life.client.describe("w").await.unwrap();
        assert!(keys(life).await.iter().all(|key| key[2] != RETENTION_TABLE));
        tokio::time::sleep(RETENTION).await;
        assert_eq!(rows(life).await, 0);
    });
}

#[test]
fn runs_go_unread_and_share_their_commits() {
    const RUNS: usize = 320;
    let mut world = World::new();
    (world.retention, world.config.cache_cold_runs_max) = (RETENTION, 0);
    world.live(async |life| {
        for number in 0..RUNS {
            life.client.start(&format!("w{number}")).await;
            life.client.terminate(&format!("w{number}")).await.unwrap();
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let all = rows(life).await;
        tokio::time::sleep(RETENTION - Duration::from_secs(4)).await;
        assert_eq!(rows(life).await, all, "none before its time");
        let count = || [&world.counts.writes, &world.counts.state_reads].map(|count| count.swap(0, Ordering::Relaxed));
        count();
        tokio::time::sleep(Duration::from_millis(4500)).await;
        let [writes, state_reads] = count();
        assert_eq!((rows(life).await, state_reads), (0, 0));
        assert!(writes <= RUNS / 12, "{writes} commits");
    });
}

#[test]
fn a_run_with_an_errand_left_stays_even_if_retention_wakes_it() {
    let mut world = World::new();
    (world.retention, world.config.cache_cold_runs_max) = (RETENTION, 0);
    let hinder = |life: &Life| life.hinder(|request| matches!(request, Request::TerminateByWorkflow(_)));
    world.live(async |life| {
        hinder(life);
        let client = &life.client;
        let run_id = client.start("parent").await;
        let task = client.poll_workflow(QUEUE).await;
        client.complete(&task, vec![start_child("child", ParentClosePolicy::Terminate)]).await.unwrap();
        until(async || client.history("parent").await.contains(&E::ChildWorkflowExecutionStarted)).await;
        client.terminate("parent").await.unwrap();
        tokio::time::sleep(MARGIN).await;
        let closed = client.events_of_run("parent", &run_id).await.pop().unwrap().event_time.unwrap();
        let at = (Timestamp::from_proto(&closed) + RETENTION).as_nanos().to_be_bytes();
        let table = [&base::cell_of(&client.namespace_id, "parent").to_be_bytes()[..], &[PENDING_TABLE]].concat();
        let key = keys(life).await.into_iter().find(|key| key.starts_with(&table)).unwrap();
        let mut batch = Batch::default();
        batch.put([&key[..2], &[RETENTION_TABLE], &at, &key[3..]].concat(), Bytes::new());
        life.store().await.write(batch).unwrap();
        life.store().await.checkpoint().unwrap();
    });
    world.live(async |life| {
        hinder(life);
        tokio::time::sleep(RETENTION).await;
        assert!(keys(life).await.iter().all(|key| key[2] != RETENTION_TABLE), "it was woken");
        life.client.describe("parent").await.unwrap();
        life.hinder(|_| false);
        tokio::time::sleep(2 * RETENTION).await;
        assert_eq!(rows(life).await, 0);
    });
}

#[test]
fn an_old_run_goes_without_its_successor() {
    let mut world = World::new();
    (world.retention, world.config.cache_cold_runs_max) = (RETENTION, 0);
    world.live(async |life| {
        let client = &life.client;
        client.start("w").await;
        client.terminate("w").await.unwrap();
        tokio::time::sleep(MARGIN).await;
        let run_id = client.start("w").await;
        tokio::time::sleep(RETENTION).await;
        let described = client.describe("w").await.unwrap();
        assert_eq!(described.workflow_execution_info.unwrap().execution.unwrap().run_id, run_id);
    });
}

#[test]
fn a_run_is_kept_as_long_as_the_namespace_says_when_it_closes() {
    let mut world = World::new();
    world.retention = RETENTION;
    world.live(async |life| {
        let client = &life.client;
        client.start("early").await;
        client.start("late").await;
        client.terminate("early").await.unwrap();
        life.change_namespace(|namespace| namespace.retention = 10 * RETENTION).await;
        client.terminate("late").await.unwrap();
        tokio::time::sleep(RETENTION + MARGIN).await;
        client.describe("early").await.unwrap_err();
        client.describe("late").await.unwrap();
    });
    world.live(async |life| {
        life.client.describe("late").await.unwrap();
        tokio::time::sleep(9 * RETENTION + MARGIN).await;
        life.client.describe("late").await.unwrap_err();
    });
}

#[test]
fn a_deleted_namespace_leaves_nothing() {
    let world = World::new();
    world.live(async |life| {
        let client = &life.client;
        for number in 0..300 {
            client.start(&format!("w{number}")).await;
        }
        for number in 0..50 {
            client.terminate(&format!("w{number}")).await.unwrap();
        }
        batches::begin(client, "job", batches::signal()).await.unwrap();
        life.delete_namespace().await;
        let refused = client.start_with(client.start_request("late")).await.unwrap_err();
        assert!(matches!(refused, Error::NamespaceNotFound(_)), "{refused}");
        while rows(life).await > 0 {
            tokio::time::sleep(MARGIN).await;
        }
        until(async || !life.knows_namespace()).await;
    });
}

#[test]
fn a_deleted_namespace_leaves_nothing_of_what_was_still_being_written() {
    let world = World::new();
    world.live(async |life| {
        world.disk.set_sync_latency(Duration::from_millis(100));
        let starts = (0..8).map(async |number| {
            tokio::time::sleep(Duration::from_millis(40 * number)).await;
            life.client.start_with(life.client.start_request(&format!("w{number}"))).await.is_ok()
        });
        let (started, ()) = tokio::join!(futures_util::future::join_all(starts), life.delete_namespace());
        assert!(started.contains(&true) && started.contains(&false), "{started:?}");
        until(async || !life.knows_namespace()).await;
        tokio::time::sleep(MARGIN).await;
        assert_eq!(rows(life).await, 0);
    });
}

/// Found by seed 884 of the simulation. The record comes back here, as it is in a copy of group 0 that is behind.
#[test]
fn nothing_begins_under_a_leader_that_has_not_heard_of_the_deletion() {
    let world = World::new();
    let (namespace, id) = world.live(async |life| {
        let namespace = life.namespaces().by_name("other").unwrap();
        let client = life.other_namespace(|other| other.state = NamespaceState::Deleted).await;
        until(async || life.namespaces().by_name("other").is_none()).await;
        (Namespace::clone(&namespace), client.namespace_id)
    });
    world.live(async |life| {
        let deadline = tokio::time::Instant::now() + MARGIN;
        life.namespaces().change(NamespaceChange::Register(namespace), deadline).await.unwrap();
        let late = life.other_namespace(|_| ()).await;
        assert_eq!(late.namespace_id, id);
        for number in 0..20 {
            let refused = late.start_with(late.start_request(&format!("w{number}"))).await.unwrap_err();
            assert!(matches!(refused, Error::NamespaceNotFound(_)), "{refused}");
        }
        assert_eq!(keys(life).await.len(), 2, "one for each shard");
        life.client.start("elsewhere").await;
    });
}

/// Each scan waits for the store to have what was written before it, and nothing else comes that would wake the shard.
#[test]
fn the_removal_of_a_namespace_waits_for_no_nap() {
    World::new().live(async |life| {
        for number in 0..20 {
            life.client.start(&format!("w{number}")).await;
        }
        life.delete_namespace().await;
        tokio::time::sleep(PART_OF_A_NAP).await;
        assert_eq!(rows(life).await, 0);
    });
}

#[test]
fn the_record_of_a_deleted_namespace_stays_as_long_as_was_asked_for() {
    const HOUR: Duration = Duration::from_secs(3600);
    World::new().live(async |life| {
        life.client.start("w").await;
        let started = life.client.describe("w").await.unwrap().workflow_execution_info.unwrap().start_time.unwrap();
        let created = Timestamp::from_proto(&started);
        let delete = |namespace: &mut Namespace| {
            namespace.state = NamespaceState::Deleted;
            namespace.remove_time = Some(created + 2 * HOUR);
        };
        life.change_namespace(delete).await;
        tokio::time::sleep(HOUR).await;
        assert!(rows(life).await == 0 && life.knows_namespace());
        tokio::time::sleep(HOUR + MARGIN).await;
        until(async || !life.knows_namespace()).await;
    });
}
