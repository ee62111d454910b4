//! Queues with far more tasks than a shard keeps in memory.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::internal::TaskKind;
use futures_util::future::join_all;
use temporalio_protos::temporal::api::common::v1::Priority;
use temporalio_protos::temporal::api::enums::v1::EventType;
use tokio::task::yield_now;
use tokio::time::{advance, timeout};

use crate::client::{QUEUE, complete_workflow};
use crate::world::{Life, World};

/// Of each of the two shards.
const ROOM: usize = 16;
const BACKLOG: usize = 400;
/// A round over so many has hundreds of slices.
pub(crate) const LONG_BACKLOG: usize = 4000;

fn world() -> World {
    let mut world = World::new();
    world.config.dispatch_tasks_max = ROOM;
    world.config.adoption_window = Duration::ZERO;
    world
}

async fn start(life: &Life, name: &str, count: usize, priority_key: i32) {
    life.matching.limit(1);
    for number in 0..count {
        let mut request = life.client.start_request(&format!("{name}-{number}"));
        request.priority = Some(Priority { priority_key, ..Priority::default() });
        life.client.start_with(request).await.unwrap();
    }
}

/// The id of the workflow whose turn it was.
async fn complete_one(life: &Life) -> String {
    let task = life.client.poll_workflow(QUEUE).await;
    life.client.complete(&task, vec![complete_workflow()]).await.unwrap();
    task.workflow_execution.unwrap().workflow_id
}

/// Once the shards have made their offers again; the clock only moves while nothing else does.
pub(crate) async fn counted(life: &Life) -> usize {
    tokio::time::sleep(Duration::from_secs(3)).await;
    usize::try_from(life.matching.backlog(QUEUE)).unwrap()
}

#[test]
fn all_of_a_backlog_is_counted_and_so_by_the_next_leader() {
    let mut world = world();
    world.live(async |life| {
        start(life, "w", BACKLOG, 0).await;
        assert_eq!(counted(life).await, BACKLOG);
        for done in 1..=BACKLOG / 4 {
            complete_one(life).await;
            assert_eq!(counted(life).await, BACKLOG - done);
        }
    });
    // It reads some rows twice.
    world.config.adoption_window = Duration::from_secs(1);
    world.live(async |life| {
        life.matching.limit(1);
        assert_eq!(counted(life).await, BACKLOG * 3 / 4);
        for left in (0..BACKLOG * 3 / 4).rev() {
            complete_one(life).await;
            assert_eq!(counted(life).await, left);
        }
    });
}

#[test]
fn a_backlog_is_counted_right_after_a_loss() {
    let world = world();
    world.live(async |life| {
        start(life, "w", BACKLOG, 0).await;
        for left in (0..BACKLOG).rev() {
            complete_one(life).await;
            if left % 50 == 25 {
                life.matching.lose();
                tokio::time::sleep(2 * world.config.lease_check).await;
            }
            assert_eq!(counted(life).await, left);
        }
    });
}

#[test]
fn tasks_of_runs_that_have_ended_are_not_counted_for_ever() {
    world().live(async |life| {
        start(life, "ended", BACKLOG, 0).await;
        start(life, "w", BACKLOG / 2, 0).await;
        for number in 0..BACKLOG {
            life.client.terminate(&format!("ended-{number}")).await.unwrap();
        }
        tokio::time::sleep(Duration::from_secs(60)).await;
        let oldest = || life.matching.told(QUEUE).iter().filter_map(|told| Some(told.oldest?.seconds)).min().unwrap();
        let at_first = oldest();
        for number in 0..2 * BACKLOG {
            life.client.start(&format!("new-{number}")).await;
            complete_one(life).await;
        }
        // A task that comes just where a refill has ended may be on the wrong side for a round.
        let counted = counted(life).await;
        assert!(counted.abs_diff(BACKLOG / 2) <= 2, "{counted}");
        assert!(oldest() >= at_first + 60);
    });
}

#[test]
fn a_backlog_is_not_read_again_for_each_piece_of_it() {
    let world = world();
    world.live(async |life| {
        start(life, "w", BACKLOG, 0).await;
        let before = world.counts.pending_reads.load(Ordering::Relaxed);
        let mut done = BTreeSet::new();
        for _ in 0..BACKLOG {
            assert!(done.insert(complete_one(life).await));
        }
        // Slices of cells are read whole, of which such small pieces use a part; and the end is found by going round.
        let passes = (world.counts.pending_reads.load(Ordering::Relaxed) - before) / usize::from(base::CELLS);
        assert!(passes <= 6, "as much as {passes} passes over all cells");
    });
}

#[test]
fn a_backlog_pushes_no_other_run_out_of_the_cache() {
    let mut world = world();
    world.config.verify_rows = false;
    (world.config.cache_runs_max, world.config.cache_cold_runs_max) = (BACKLOG / 2, 2);
    world.live(async |life| {
        life.client.start("other").await;
        let task = life.client.poll_workflow(QUEUE).await;
        life.client.complete(&task, vec![]).await.unwrap();
        start(life, "w", 2 * BACKLOG, 0).await;
        let before = world.counts.state_reads.load(Ordering::Relaxed);
        life.client.history("other").await;
        assert_eq!(world.counts.state_reads.load(Ordering::Relaxed), before);
    });
}

#[test]
fn no_task_waits_for_ever_in_a_backlog_that_never_ends() {
    world().live(async |life| {
        start(life, "old", BACKLOG, 0).await;
        let mut left = BACKLOG;
        for number in 0..4 * BACKLOG {
            life.client.start(&format!("new-{number}")).await;
            left -= usize::from(complete_one(life).await.starts_with("old"));
        }
        assert_eq!(left, 0);
    });
}

#[test]
fn urgent_tasks_go_first_also_from_the_rows() {
    world().live(async |life| {
        start(life, "usual", BACKLOG, 3).await;
        start(life, "urgent", BACKLOG / 4, 1).await;
        let mut order = Vec::new();
        for _ in 0..BACKLOG + BACKLOG / 4 {
            order.push(complete_one(life).await);
        }
        // Shards know nothing of each other, and what has been offered is not taken back.
        let (first, second): (Vec<_>, Vec<_>) = order.into_iter().partition(|id| is_of_first_shard(life, id));
        for order in [first, second] {
            let last = order.iter().rposition(|id| id.starts_with("urgent")).unwrap();
            let ahead = order[..last].iter().filter(|id| id.starts_with("usual")).count();
            assert!(ahead <= ROOM, "{ahead} went ahead");
        }
    });
}

#[test]
fn each_task_is_told_as_added_once_and_while_it_is_still_far_back() {
    world().live(async |life| {
        start(life, "usual", BACKLOG, 0).await;
        start(life, "urgent", 30, 1).await;
        assert_eq!(counted(life).await, BACKLOG + 30);
        assert_eq!(life.matching.added(), [30, 0, BACKLOG as u64, 0, 0]);
        for _ in 0..BACKLOG + 30 {
            complete_one(life).await;
        }
        assert_eq!(life.matching.added(), [30, 0, BACKLOG as u64, 0, 0]);
    });
}

#[test]
fn offers_do_not_grow_with_the_priority_keys_that_clients_make_up() {
    world().live(async |life| {
        for key in 200..400 {
            start(life, &key.to_string(), 1, key).await;
        }
        assert_eq!(counted(life).await, 200);
        // Of each shard: the one that was refused, those in memory, those in the rows.
        let told = life.matching.told(QUEUE).len();
        assert!(told <= 2 * 3, "{told} counts");
    });
}

fn is_of_first_shard(life: &Life, workflow_id: &str) -> bool {
    base::cell_of(&life.client.namespace_id, workflow_id).index() < base::CELLS / 2
}

#[test]
fn tasks_of_a_worker_that_is_gone_come_back_once_and_join_the_backlog() {
    const STICKY: usize = 8 * ROOM;
    world().live(async |life| {
        let client = &life.client;
        for number in 0..STICKY {
            client.start(&format!("sticky-{number}")).await;
            let task = client.poll_workflow(QUEUE).await;
            client.complete_sticky(&task, "gone").await;
        }
        start(life, "w", BACKLOG, 0).await;
        for number in 0..STICKY {
            client.signal(&format!("sticky-{number}"), "go").await.unwrap();
        }
        let mut returned = BTreeSet::new();
        // The clock only moves when nothing else does.
        while let Ok(task) =
            timeout(Duration::from_secs(1), life.matching.take("gone", TaskKind::Workflow.into())).await
        {
            let id = task.workflow_id.clone();
            assert!(returned.insert(id.clone()), "{id} was offered again to the worker that is gone");
            client.return_sticky(task).await;
        }
        assert!(!returned.is_empty());
        assert_eq!(counted(life).await, BACKLOG + STICKY);
        for _ in 0..BACKLOG + STICKY {
            let id = complete_one(life).await;
            let events = client.history(&id).await;
            assert!(!events.contains(&EventType::WorkflowTaskTimedOut), "{id} had to wait for its timeout");
        }
    });
}

pub(crate) async fn start_in(life: &Life, queue: &str, number: usize) {
    let mut request = life.client.start_request(&format!("{queue}-{number}"));
    request.task_queue.as_mut().unwrap().name = queue.into();
    life.client.start_with(request).await.unwrap();
}

/// The queues take turns. Nearly all rows list their tasks.
pub(crate) fn with_long_backlog(queues: &[&str]) -> World {
    let mut world = world();
    (world.config.verify_rows, world.config.cache_cold_runs_max) = (false, 2);
    world.live(async |life| {
        life.matching.limit(1);
        for first in (0..LONG_BACKLOG).step_by(200) {
            join_all((first..first + 200).map(|number| start_in(life, queues[number % queues.len()], number))).await;
            life.store().await;
        }
    });
    world
}

pub(crate) fn rows_of_rounds(world: &World) -> usize {
    world.counts.deep_pending_rows.load(Ordering::Relaxed)
}

#[test]
fn tasks_that_were_under_way_wait_for_no_round_over_a_backlog() {
    const LIVE: usize = 6;
    let mut world = with_long_backlog(&[QUEUE]);
    world.config.adoption_window = Duration::from_secs(1);
    let admit = |life: &Life| {
        life.matching.limit(1);
        life.matching.exempt("live");
    };
    let take_all = async |life: &Life| {
        for _ in 0..LIVE {
            life.matching.take("live", TaskKind::Workflow.into()).await;
        }
        rows_of_rounds(&world)
    };
    world.live(async |life| {
        admit(life);
        for number in 0..LIVE {
            start_in(life, "live", number).await;
        }
    });
    let before = rows_of_rounds(&world);
    world.live(async |life| {
        admit(life);
        // No time passes by itself while the shards have work.
        while rows_of_rounds(&world) == before {
            yield_now().await;
        }
        advance(world.config.adoption_window).await;
        let rows = take_all(life).await - before;
        assert!(rows < LONG_BACKLOG / 8, "after {rows} rows");
        assert_eq!(counted(life).await, LONG_BACKLOG);
    });
}

#[test]
fn a_new_leader_reads_a_backlog_once() {
    let mut world = with_long_backlog(&[QUEUE]);
    world.config.adoption_window = Duration::from_secs(1);
    let before = rows_of_rounds(&world);
    world.live(async |life| {
        life.matching.limit(1);
        assert_eq!(counted(life).await, LONG_BACKLOG);
    });
    let rows = rows_of_rounds(&world) - before;
    assert!((LONG_BACKLOG..LONG_BACKLOG * 5 / 4).contains(&rows), "{rows}");
}

#[test]
fn a_glance_passes_over_a_backlog() {
    let world = with_long_backlog(&[QUEUE]);
    let before = rows_of_rounds(&world);
    world.live(async |life| {
        while rows_of_rounds(&world) == before {
            yield_now().await;
        }
        assert!(life.matching.backlog(QUEUE) < LONG_BACKLOG as u64 / 8, "{}", life.matching.backlog(QUEUE));
    });
}

#[test]
fn a_backlog_is_taken_while_a_new_leader_still_counts_it() {
    let queues = [QUEUE, "a", "b", "c"];
    let mut world = with_long_backlog(&queues);
    // Too little for all of them: once they are held they are dormant.
    world.config.dispatch_tasks_max = queues.len() - 1;
    let before = rows_of_rounds(&world);
    world.live(async |life| {
        life.matching.limit(1);
        while rows_of_rounds(&world) < before + LONG_BACKLOG / 8 {
            yield_now().await;
        }
        let mut done = BTreeSet::new();
        while done.len() < 6 * world.config.dispatch_tasks_max {
            assert!(done.insert(life.matching.take(QUEUE, TaskKind::Workflow.into()).await.run_id));
        }
        let rows = rows_of_rounds(&world) - before;
        assert!(rows < LONG_BACKLOG * 3 / 4, "{rows} rows");
        // Some were passed before it was a guest.
        for _ in done.len()..LONG_BACKLOG / queues.len() {
            assert!(done.insert(life.matching.take(QUEUE, TaskKind::Workflow.into()).await.run_id));
        }
    });
}
