//! Many queues whose tasks have to wait. Each of the two shards has room for eight tasks.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use temporalio_protos::temporal::api::taskqueue::v1::TaskQueue;
use tokio::time::{Instant, sleep};

use crate::backlog::{rows_of_rounds, start_in};
use crate::client::{QUEUE, complete_workflow};
use crate::world::{Life, World};

/// More than the room, and fewer than a shard remembers.
const QUEUES: usize = 40;
const TASKS: usize = 6;
/// The clock only moves while nothing else does, so that what takes less has waited for no timer.
const AT_ONCE: Duration = Duration::from_millis(100);
/// For all reports.
const SETTLED: Duration = Duration::from_secs(3);

fn world() -> World {
    let mut world = World::new();
    (world.config.dispatch_tasks_max, world.config.adoption_window) = (8, Duration::ZERO);
    world
}

fn queue(number: usize) -> String {
    format!("q{number}")
}

/// Matching takes one task of each.
async fn fill(life: &Life, queues: usize) {
    life.matching.limit(1);
    start(life, 0..queues).await;
}

async fn start(life: &Life, queues: Range<usize>) {
    for (task, queue) in (0..TASKS).flat_map(|task| queues.clone().map(move |number| (task, queue(number)))) {
        let mut request = life.client.start_request(&format!("{queue}-{task}"));
        request.task_queue = Some(TaskQueue { name: queue, ..TaskQueue::default() });
        life.client.start_with(request).await.unwrap();
    }
    sleep(SETTLED).await;
}

/// How long that took.
async fn drain(life: &Life, queue: &str, tasks: usize) -> Duration {
    let (began, mut done) = (Instant::now(), BTreeSet::new());
    while done.len() < tasks {
        let task = life.client.poll_workflow(queue).await;
        life.client.complete(&task, vec![complete_workflow()]).await.unwrap();
        done.insert(task.workflow_execution.unwrap().workflow_id);
    }
    began.elapsed()
}

fn counts(life: &Life) -> BTreeSet<u64> {
    (0..QUEUES).map(|number| life.matching.backlog(&queue(number))).collect()
}

#[test]
fn waiting_costs_one_question_a_second_of_each_shard_and_no_rows() {
    let mut world = world();
    world.config.verify_rows = false;
    world.live(async |life| {
        fill(life, QUEUES).await;
        let costs = || (life.matching.offers(), world.counts.pending_reads.load(Ordering::Relaxed));
        let before = costs();
        sleep(Duration::from_secs(100)).await;
        assert!((190..=202).contains(&(costs().0 - before.0)), "{:?} after {before:?}", costs());
        assert_eq!(costs().1, before.1);
        assert_eq!(counts(life), [TASKS as u64].into());
    });
}

#[test]
fn they_hold_up_no_new_queue_however_many_they_are() {
    for queues in [QUEUES, 5 * QUEUES] {
        world().live(async |life| {
            fill(life, queues).await;
            for number in 0..20 {
                life.client.start(&format!("new-{number}")).await;
                assert!(drain(life, QUEUE, 1).await < AT_ONCE);
            }
        });
    }
}

#[test]
fn a_worker_that_comes_gets_its_tasks_from_the_rows_at_once() {
    let world = world();
    world.live(async |life| {
        fill(life, QUEUES).await;
        for number in 0..QUEUES / 2 {
            let took = drain(life, &queue(number), TASKS).await;
            assert!(took < 2 * AT_ONCE, "{took:?}");
        }
    });
    world.live(async |life| {
        life.matching.limit(1);
        sleep(SETTLED).await;
        assert_eq!(counts(life), [0, TASKS as u64].into());
        for number in QUEUES / 2..QUEUES {
            drain(life, &queue(number), TASKS).await;
        }
        sleep(SETTLED).await;
        let before = life.matching.offers();
        sleep(SETTLED).await;
        assert_eq!((counts(life), life.matching.offers()), ([0].into(), before), "nothing is left to ask about");
    });
}

#[test]
fn a_short_queue_costs_the_rows_of_its_own_cells_and_no_others() {
    let mut world = world();
    // It is short even if one shard has all its tasks.
    (world.config.dispatch_tasks_max, world.config.verify_rows) = (2 * TASKS, false);
    world.live(async |life| {
        life.matching.limit(0);
        start(life, 0..QUEUES).await;
        let reads = || world.counts.pending_reads.load(Ordering::Relaxed);
        for number in 0..QUEUES / 4 {
            let before = reads();
            life.matching.exempt(&queue(number));
            drain(life, &queue(number), TASKS).await;
            assert!(reads() - before <= TASKS, "{} reads for queue {number}", reads() - before);
        }
    });
}

#[test]
fn queues_that_a_shard_had_to_forget_are_found_again() {
    world().live(async |life| {
        life.matching.limit(0);
        start(life, 0..1).await;
        start(life, 1..5 * QUEUES).await;
        life.matching.exempt(&queue(0));
        let took = drain(life, &queue(0), TASKS).await;
        assert!((SETTLED..Duration::from_secs(61)).contains(&took), "{took:?}");
    });
}

#[test]
fn a_new_leader_offers_to_each_queue_in_one_pass_however_many_they_are() {
    let world = world();
    world.live(async |life| fill(life, 5 * QUEUES).await);
    world.live(async |life| {
        life.matching.limit(1);
        sleep(AT_ONCE).await;
        assert_eq!(life.matching.offered(), 5 * QUEUES);
        assert!(life.matching.offers() <= 5 * QUEUES * TASKS, "{}", life.matching.offers());
    });
}

#[test]
fn one_question_finds_out_that_all_of_them_were_lost() {
    let world = world();
    world.live(async |life| {
        fill(life, QUEUES).await;
        life.matching.lose();
        sleep(world.config.lease_check + SETTLED).await;
        for number in 0..QUEUES {
            assert!(life.matching.backlog(&queue(number)) >= TASKS as u64, "{number}");
            drain(life, &queue(number), TASKS).await;
        }
    });
}

#[test]
fn tasks_that_end_in_the_rows_are_not_counted_any_more() {
    world().live(async |life| {
        fill(life, QUEUES).await;
        // These are neither in matching nor in the memory of a shard.
        for number in 0..QUEUES / 2 {
            life.client.terminate(&format!("{}-{}", queue(number), TASKS - 1)).await.unwrap();
        }
        sleep(SETTLED).await;
        for number in 0..QUEUES {
            let left = TASKS - usize::from(number < QUEUES / 2);
            assert_eq!(life.matching.backlog(&queue(number)), left as u64, "{number}");
        }
    });
}

#[test]
fn the_more_wait_the_later_are_all_read_for_the_age_of_one_that_has_ended() {
    let mut world = world();
    world.config.verify_rows = false;
    let minutes = |count: usize| Duration::from_secs(60 * count as u64);
    // So many times the tasks would fill the room of both shards.
    let times = QUEUES * TASKS / (2 * world.config.dispatch_tasks_max);
    world.live(async |life| {
        life.matching.limit(0);
        start(life, 0..QUEUES).await;
        sleep(minutes(1)).await;
        for number in 0..QUEUES {
            start_in(life, &queue(0), TASKS + number).await;
        }
        let oldest =
            || life.matching.told(&queue(0)).iter().filter_map(|told| Some(told.oldest?.seconds)).min().unwrap();
        let (at_first, rows) = (oldest(), rows_of_rounds(&world));
        for task in 0..TASKS {
            life.client.terminate(&format!("{}-{task}", queue(0))).await.unwrap();
        }
        sleep(minutes(times / 2)).await;
        assert_eq!((life.matching.backlog(&queue(0)), rows_of_rounds(&world)), (QUEUES as u64, rows));
        sleep(minutes(times)).await;
        assert!(oldest() >= at_first + 60);
    });
}

#[test]
fn a_node_of_the_last_version_demands_nothing_and_gets_all() {
    world().live(async |life| {
        life.matching.be_old();
        fill(life, QUEUES).await;
        life.matching.lose();
        for number in 0..QUEUES {
            drain(life, &queue(number), TASKS).await;
        }
    });
}
