//! The clock stands still, so that a query is as long as the test says.

use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Barrier;
use tokio::task::JoinSet;

use super::*;

const CROWD: usize = 50;

/// Queries that have `used` so much and never end, and how many turns they have had.
async fn crowd(seats: &Seats, used: Duration) -> (JoinSet<()>, Arc<AtomicUsize>) {
    let (mut queries, turns) = (JoinSet::new(), Arc::new(AtomicUsize::new(0)));
    for _ in 0..CROWD {
        let (mut turn, turns) = (Turn { used, ..seats.turn_without_seat() }, Arc::clone(&turns));
        queries.spawn(async move {
            loop {
                turn.pause().await;
                turns.fetch_add(1, Ordering::Relaxed);
            }
        });
    }
    while turns.load(Ordering::Relaxed) < 2 * CROWD {
        yield_now().await;
    }
    (queries, turns)
}

/// How many turns the crowd has meanwhile.
async fn turns_during(turns: &AtomicUsize, work: impl Future<Output = ()>) -> usize {
    let before = turns.load(Ordering::Relaxed);
    work.await;
    turns.load(Ordering::Relaxed) - before
}

#[tokio::test(start_paused = true)]
async fn another_call_waits_for_the_seated_and_not_for_the_crowd() {
    for used in [Duration::ZERO, SHORT_MAX] {
        let (_queries, turns) = crowd(&Seats::new(), used).await;
        for _ in 0..CROWD {
            assert_eq!(turns_during(&turns, yield_now()).await, SEATS_MIN);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_query_passes_long_ones_until_it_is_one_of_them() {
    let seats = Seats::new();
    let (_queries, turns) = crowd(&seats, SHORT_MAX).await;
    let mut turn = seats.turn().await;
    assert_eq!(turns_during(&turns, turn.pause()).await, SEATS_MIN);
    turn.begun -= SHORT_MAX;
    let waited = turns_during(&turns, turn.pause()).await;
    assert!((CROWD - SEATS_MIN..2 * CROWD).contains(&waited), "{waited}");
}

#[tokio::test(start_paused = true)]
async fn one_that_gathers_keeps_its_seat_but_not_that_of_a_short_one() {
    let seats = Seats::new();
    let mut turn = Turn { length: Duration::ZERO, ..seats.turn().await };
    let (_queries, turns) = crowd(&seats, Duration::ZERO).await;
    assert_eq!(turns_during(&turns, turn.step_seated()).await, SEATS_MIN - 1);
    turn.begun -= SHORT_MAX;
    turn.step_seated().await;
    assert_eq!(seats.of_long.available_permits(), SEATS_MIN - 1);
    assert_eq!(turns_during(&turns, yield_now()).await, SEATS_MIN);
}

#[tokio::test(start_paused = true)]
async fn who_waits_for_another_has_no_seat_meanwhile() {
    let (seats, all, mut queries) = (Seats::new(), Arc::new(Barrier::new(CROWD)), JoinSet::new());
    for _ in 0..CROWD {
        let (seats, all) = (seats.clone(), Arc::clone(&all));
        queries.spawn(async move {
            let mut turn = seats.turn().await;
            turn.wait(all.wait()).await;
            turn.seat.is_some()
        });
    }
    let seated = timeout_at(Instant::now() + Duration::from_secs(1), queries.join_all()).await;
    assert_eq!(seated.expect("all come"), [true; CROWD]);
}

#[tokio::test(start_paused = true)]
async fn those_who_give_up_leave_their_seats() {
    let seats = Seats::new();
    crowd(&seats, SHORT_MAX).await.0.shutdown().await;
    assert_eq!(seats.of_long.available_permits(), SEATS_MIN);
}
