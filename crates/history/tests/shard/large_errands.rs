//! Errands with large requests share the room of their node.

use std::sync::atomic::Ordering;
use std::time::Duration;

use api::internal::history_request::Request;
use temporalio_protos::temporal::api::common::v1::{Payload, Payloads};
use temporalio_protos::temporal::api::enums::v1::ScheduleOverlapPolicy as Overlap;
use tokio::time::sleep;

use crate::children::elsewhere;
use crate::schedules::{create_with, started, trigger};
use crate::world::{Life, Trouble, World};

const LARGE: usize = 50_000;
const FITTING: usize = 4;
const MISSED: usize = 10;
const A_WHILE: Duration = Duration::from_millis(10);

fn input(bytes: usize) -> Payloads {
    Payloads { payloads: vec![Payload { data: vec![7; bytes], ..Payload::default() }] }
}

/// Each of these schedules has an input of so many bytes, and all its starts to make at once.
async fn miss(world: &World, life: &Life, schedules: &[(&str, usize)]) {
    for &(id, bytes) in schedules {
        create_with(&life.client, id, Overlap::AllowAll, Some(input(bytes))).await;
    }
    world.ahead_millis.store(MISSED as u64 * 60_000, Ordering::Relaxed);
}

fn is_start_of(request: &Request, prefix: &str) -> bool {
    matches!(request, Request::StartScheduled(start) if start.schedule_id.starts_with(prefix))
}

#[test]
fn no_more_are_under_way_than_fit() {
    let mut world = World::new();
    world.config.allowance_bytes = (FITTING * LARGE / 2) as u64;
    world.live(async |life| {
        let most = life.trouble(|request| is_start_of(request, "large").then_some(Trouble::Late(A_WHILE)));
        let other = elsewhere(&life.client, "large");
        let ids = ["large", &other];
        miss(&world, life, &ids.map(|id| (id, LARGE))).await;
        // A shard sees the clock within a second.
        sleep(Duration::from_millis(1500)).await;
        assert_eq!(
            (started(life, "of-large").await.len(), most.load(Ordering::Relaxed)),
            (ids.len() * MISSED, FITTING)
        );
    });
}

#[test]
fn a_few_that_hang_hold_up_no_small_one_and_large_ones_for_a_while() {
    let mut world = World::new();
    // A start has some hundred bytes beside its input.
    world.config.allowance_bytes = 1 << 20;
    world.live(async |life| {
        life.trouble(|request| is_start_of(request, "hangs").then_some(Trouble::Late(Duration::MAX)));
        miss(&world, life, &[("hangs", 1 << 20)]).await;
        sleep(Duration::from_millis(1100)).await;
        for (id, bytes) in [("small", 0), ("large", LARGE)] {
            create_with(&life.client, id, Overlap::AllowAll, Some(input(bytes))).await;
            trigger(&life.client, id, "now").await;
        }
        let counts = async || (started(life, "of-small").await.len(), started(life, "of-large").await.len());
        sleep(A_WHILE).await;
        assert_eq!(counts().await, (1, 0));
        sleep(Duration::from_secs(10)).await;
        assert_eq!(counts().await, (1, 1));
    });
}
