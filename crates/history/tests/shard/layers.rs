//! Long runs in a store of many layers, whose scans leave out what they may: inventories, and pages of history.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use execution::workflow::{RowKey, State};
use storage::Kv as _;
use temporalio_protos::temporal::api::enums::v1::EventType;

use crate::big::STATE_TABLE;
use crate::client::{Client, QUEUE, schedule_activity, start_timer};
use crate::histories::{pages, pages_back};
use crate::retention::keys;
use crate::world::{Life, World};

const HOUR: Duration = Duration::from_hours(1);

/// It has had so many signals, each with its task, and waits for a timer and for so many activities.
async fn grow(client: &Client, signals: usize, activities: usize) {
    client.start("w").await;
    let activities = (0..activities).map(|number| schedule_activity(&number.to_string()));
    let commands = activities.chain([start_timer("t", HOUR)]).collect();
    client.complete(&client.poll_workflow(QUEUE).await, commands).await.unwrap();
    for _ in 0..signals {
        client.signal("w", "s").await.unwrap();
        client.complete(&client.poll_workflow(QUEUE).await, vec![]).await.unwrap();
    }
}

async fn core(life: &Life) -> (Bytes, Bytes) {
    let key = keys(life).await.into_iter().find(|key| key[2] == STATE_TABLE).unwrap();
    (key.clone(), life.store().await.get(&key).unwrap().unwrap())
}

#[test]
fn only_a_long_run_with_few_rows_has_an_inventory_and_any_is_read_whole() {
    for (signals, activities, has_one) in [(20, 1, false), (30, 1, true), (30, 4, false)] {
        let mut world = World::new();
        world.config.inventory_events_min = history::Config::default().inventory_events_min;
        let described = world.live(async |life| {
            grow(&life.client, signals, activities).await;
            let (key, core) = core(life).await;
            assert!((history::PREFIXES.is_read_alone)(&key, &core));
            let inventory = State::inventory(&core);
            assert_eq!(inventory.is_some(), has_one, "{signals} signals, {activities} activities");
            let wanted = [RowKey::Start, RowKey::Activity(5), RowKey::ActivityInput(5), RowKey::Timer(6)];
            assert!(inventory.is_none_or(|rows| wanted.iter().all(|row| rows.contains(row))));
            life.client.describe("w").await.unwrap()
        });
        world.counts.has_many_layers.store(true, Ordering::Relaxed);
        world.config.verify_rows = false;
        world.counts.deep_state_reads.store(0, Ordering::Relaxed);
        world.live(async |life| {
            assert_eq!(life.client.describe("w").await.unwrap(), described);
            assert_eq!(world.counts.deep_state_reads.load(Ordering::Relaxed), 0);
        });
        world.config.verify_rows = true;
        world.live(async |life| {
            tokio::time::sleep(2 * HOUR).await;
            assert!(life.client.history("w").await.contains(&EventType::TimerFired));
        });
    }
}

#[test]
fn a_history_is_whole_from_either_end_and_no_scan_looks_into_all_layers() {
    let world = World::new();
    let events = world.live(async |life| {
        grow(&life.client, 40, 0).await;
        life.client.events_of_run("w", "").await
    });
    world.counts.has_many_layers.store(true, Ordering::Relaxed);
    world.live(async |life| {
        for size in [1, 7, 100] {
            assert!(pages(&life.client, size).await.concat() == events, "pages of {size}");
            assert!(pages_back(&life.client, size).await.concat().iter().eq(events.iter().rev()), "pages of {size}");
        }
    });
    assert_eq!(world.counts.deep_event_reads.load(Ordering::Relaxed), 0);
}
