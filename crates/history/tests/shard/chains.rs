//! Resets to a run that many others have continued.

use std::ops::Range;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::Error;
use futures_util::future::{Either, join_all, select};
use storage::{Batch, Kv as _};
use temporalio_protos::temporal::api::history::v1::history_event::Attributes;

use crate::big::HISTORY_TABLE;
use crate::client::{Client, QUEUE, complete_workflow};
use crate::reset_children::continue_as_new;
use crate::resets::{delete, reset};
use crate::retention::keys;
use crate::world::World;

const RUNS: usize = 200;
/// The start of the first workflow task, behind a signal.
const FORK: i64 = 5;

fn world() -> World {
    let mut world = World::new();
    (world.config.verify_rows, world.config.limits.continue_as_new_interval_min) = (false, Duration::ZERO);
    world
}

/// Each run gets a signal with its number, and continues. Returns their ids.
async fn go_on(client: &Client, id: &str, numbers: Range<usize>) -> Vec<String> {
    let mut run_ids = Vec::new();
    for number in numbers {
        client.signal(id, &number.to_string()).await.unwrap();
        let task = client.poll_workflow(QUEUE).await;
        client.complete(&task, vec![continue_as_new()]).await.unwrap();
        run_ids.push(task.workflow_execution.unwrap().run_id);
    }
    run_ids
}

/// Of the workflow `w`, whose last run is open. Nothing of it is in the cache of the next life.
fn chain(world: &World) -> Vec<String> {
    world.live(async |life| {
        life.client.start("w").await;
        go_on(&life.client, "w", 0..RUNS).await
    })
}

pub(crate) async fn signals(client: &Client, run_id: &str) -> Vec<usize> {
    let numbers =
        client.events_of_all_pages("w", run_id).await.into_iter().filter_map(|event| match event.attributes? {
            Attributes::WorkflowExecutionSignaledEventAttributes(signal) => Some(signal.signal_name.parse().unwrap()),
            _ => None,
        });
    numbers.collect()
}

pub(crate) fn up_to(end: usize) -> Vec<usize> {
    (0..end).collect()
}

#[test]
fn others_are_served_while_a_chain_is_read_and_what_they_send_comes_along() {
    let world = world();
    let run_ids = chain(&world);
    world.live(async |life| {
        let client = &life.client;
        let loads = || world.counts.state_reads.load(Ordering::Relaxed);
        client.describe("w").await.unwrap();
        let (before, mut resetting) = (loads(), pin!(reset(client, "w", &run_ids[0], FORK, "r")));
        let other = pin!(client.describe("w"));
        assert!(matches!(select(resetting.as_mut(), other).await, Either::Right((Ok(_), _))));
        assert!(loads() - before < RUNS / 2, "{} runs were read before the other one's turn", loads() - before);
        // The request is not looked after meanwhile, so that it finds a longer chain than was read for it.
        go_on(client, "w", RUNS..2 * RUNS).await;
        client.signal("w", &(2 * RUNS).to_string()).await.unwrap();
        let new = resetting.await.unwrap();
        assert_eq!(signals(client, &new).await, up_to(2 * RUNS + 1));
    });
}

#[test]
fn the_repetition_of_a_request_that_gave_up_finds_the_chain_read_unless_it_is_late() {
    for (pause, is_kept) in [(50, true), (70, false)] {
        let world = world();
        let run_ids = chain(&world);
        world.live(async |life| {
            let client = &life.client;
            client.describe("w").await.unwrap();
            drop(select(Box::pin(reset(client, "w", &run_ids[0], FORK, "r")), Box::pin(client.describe("w"))).await);
            tokio::time::sleep(Duration::from_secs(pause)).await;
            let before = world.counts.event_reads.load(Ordering::Relaxed);
            let new = reset(client, "w", &run_ids[0], FORK, "r").await.unwrap();
            let reads = world.counts.event_reads.load(Ordering::Relaxed) - before;
            assert_eq!(reads < RUNS / 10, is_kept, "{reads} reads after {pause} s");
            assert_eq!(signals(client, &new).await, up_to(RUNS));
        });
    }
}

#[test]
fn the_same_request_twice_at_once_makes_one_run() {
    let world = world();
    let run_ids = chain(&world);
    world.live(async |life| {
        let both = join_all([(); 2].map(|()| reset(&life.client, "w", &run_ids[0], FORK, "r"))).await;
        let [one, other] = [0, 1].map(|index| both[index].as_ref().unwrap());
        assert_eq!(one, other);
        assert_eq!(signals(&life.client, one).await, up_to(RUNS));
    });
}

#[test]
fn a_chain_ends_with_a_run_that_is_gone_or_was_not_continued() {
    let world = world();
    let run_ids = chain(&world);
    world.live(async |life| {
        let client = &life.client;
        client.signal("w", &RUNS.to_string()).await.unwrap();
        client.complete(&client.poll_workflow(QUEUE).await, vec![complete_workflow()]).await.unwrap();
        let new = reset(client, "w", &run_ids[0], FORK, "to the end").await.unwrap();
        assert_eq!(signals(client, &new).await, up_to(RUNS + 1));
        delete(client, "w", &run_ids[RUNS / 2]).await.unwrap();
        tokio::time::sleep(Duration::from_secs(5)).await;
        let new = reset(client, "w", &run_ids[0], FORK, "to the gap").await.unwrap();
        assert_eq!(signals(client, &new).await, up_to(RUNS / 2));
    });
}

#[test]
fn no_more_is_read_than_fits_into_a_run() {
    let mut world = world();
    let run_ids = chain(&world);
    world.config.limits.history_events_max = 40;
    world.live(async |life| {
        let before = world.counts.event_reads.load(Ordering::Relaxed);
        let refused = reset(&life.client, "w", &run_ids[0], FORK, "r").await;
        assert!(matches!(&refused, Err(Error::InvalidArgument(why)) if why.contains("count exceeds")), "{refused:?}");
        assert!(world.counts.event_reads.load(Ordering::Relaxed) - before < RUNS / 2);
    });
}

#[test]
fn of_too_many_long_chains_at_once_some_are_told_to_come_back() {
    let world = world();
    let run_ids = chain(&world);
    world.live(async |life| {
        life.client.describe("w").await.unwrap();
        let all = run_ids[..70].iter().map(|run_id| reset(&life.client, "w", run_id, FORK, run_id));
        let refused: Vec<_> = join_all(all).await.into_iter().filter_map(Result::err).collect();
        assert!(
            refused.len() == 6 && refused.iter().all(|error| matches!(error, Error::ResourceExhausted { .. })),
            "{refused:?}"
        );
    });
}

#[test]
fn chains_that_nobody_asks_for_again_give_way_to_later_ones() {
    let mut world = world();
    let run_ids = chain(&world);
    // Room for the signals of one chain, and not for those of all.
    world.config.limits.history_size_bytes_max = 32 << 10;
    let bases = &run_ids[..8];
    world.live(async |life| {
        let client = &life.client;
        client.describe("w").await.unwrap();
        let all = join_all(bases.iter().map(|base| reset(client, "w", base, FORK, base)));
        drop(select(all, Box::pin(client.describe("w"))).await);
        tokio::time::sleep(Duration::from_secs(1)).await;
        for (base, is_kept) in [(&bases[7], true), (&bases[0], false)] {
            let before = world.counts.event_reads.load(Ordering::Relaxed);
            reset(client, "w", base, FORK, base).await.unwrap();
            let reads = world.counts.event_reads.load(Ordering::Relaxed) - before;
            assert_eq!(reads < RUNS / 10, is_kept, "{reads} reads");
        }
    });
}

#[test]
fn a_damaged_run_in_the_chain_fails_the_reset_and_changes_nothing() {
    let world = world();
    let run_ids = chain(&world);
    world.live(async |life| {
        let current = async || life.client.describe("w").await.unwrap().workflow_execution_info.unwrap();
        let before = current().await;
        let (mut damage, named) = (Batch::default(), run_ids[RUNS / 2].as_bytes());
        for key in keys(life).await.into_iter().filter(|key| key[2] == HISTORY_TABLE) {
            if life.store().await.get(&key).unwrap().unwrap().windows(named.len()).any(|part| part == named) {
                damage.put(key, &b"no events"[..]);
            }
        }
        life.store().await.write(damage).unwrap();
        let failed = reset(&life.client, "w", &run_ids[0], FORK, "r").await;
        assert!(matches!(&failed, Err(Error::Internal(why)) if why.contains("cannot be read")), "{failed:?}");
        assert_eq!(current().await, before);
    });
}
