//! The clock stands still, so that a query is as long as the test says.

use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::FutureExt as _;
use tokio::sync::Barrier;
use tokio::task::JoinSet;
use tokio::time::advance;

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
    for _ in 1..SHORT_MAX.as_micros() / LENGTH.as_micros() {
        // However long it took, it was one turn.
        turn.begun -= SHORT_MAX;
        assert_eq!(turns_during(&turns, turn.pause()).await, SEATS_MIN);
    }
    turn.begun -= LENGTH;
    let waited = turns_during(&turns, turn.pause()).await;
    assert!((CROWD - SEATS_MIN..2 * CROWD).contains(&waited), "{waited}");
}

#[tokio::test(start_paused = true)]
async fn one_that_gathers_keeps_its_seat_but_not_that_of_a_short_one() {
    let seats = Seats::new();
    let mut turn = Turn { length: Duration::ZERO, ..seats.turn().await };
    let (_queries, turns) = crowd(&seats, Duration::ZERO).await;
    assert_eq!(turns_during(&turns, turn.step_seated()).await, SEATS_MIN - 1);
    (turn.used, turn.begun) = (SHORT_MAX - LENGTH * GATHERING_LENGTHS, turn.begun - SHORT_MAX);
    turn.step_seated().await;
    assert_eq!(seats.of_long.free(), SEATS_MIN - 1);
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
    assert_eq!(seats.of_long.free(), SEATS_MIN);
}

#[tokio::test(start_paused = true)]
async fn a_short_query_passes_those_that_have_had_more() {
    let seats = Seats::new();
    let (_queries, turns) = crowd(&seats, GRACE + 2 * LENGTH).await;
    let mut turn = Turn { used: GRACE + LENGTH, ..seats.turn().await };
    for _ in 0..CROWD {
        assert!(turns_during(&turns, turn.pause()).await <= 2 * SEATS_MIN);
    }
}

/// Before each of the crowd has had three more turns.
async fn is_seated_soon(turns: &AtomicUsize, mut begin: Pin<&mut impl Future>) -> bool {
    let until = turns.load(Ordering::Relaxed) + 3 * CROWD;
    while turns.load(Ordering::Relaxed) < until {
        if begin.as_mut().now_or_never().is_some() {
            return true;
        }
        yield_now().await;
    }
    false
}

#[tokio::test(start_paused = true)]
async fn newer_ones_pass_neither_a_plain_list_nor_any_other_for_ever() {
    let seats = Seats::new();
    let (_queries, turns) = crowd(&seats, Duration::ZERO).await;
    let mut plain = Turn { used: GRACE, ..seats.turn_without_seat() };
    assert!(is_seated_soon(&turns, pin!(plain.begin())).await);
    drop(plain);
    let mut turn = Turn { used: GRACE + LENGTH, ..seats.turn_without_seat() };
    let mut waits = pin!(turn.begin());
    assert!(!is_seated_soon(&turns, waits.as_mut()).await);
    advance(LENGTH * HANDICAP).await;
    assert!(is_seated_soon(&turns, waits).await);
}

#[tokio::test(start_paused = true)]
async fn a_crowd_does_not_have_all_its_last_turns_at_once() {
    let (seats, last_turns, mut queries) = (Seats::new(), Arc::new(AtomicUsize::new(0)), JoinSet::new());
    assert!(seats.serve(async |_| ()).now_or_never().is_some(), "one that is alone does not wait");
    for _ in 0..CROWD {
        let (seats, last_turns) = (seats.clone(), Arc::clone(&last_turns));
        let query = async move |turn: &mut Turn| {
            turn.pause().await;
            last_turns.fetch_add(1, Ordering::Relaxed);
        };
        queries.spawn(async move { seats.serve(query).await });
    }
    while last_turns.load(Ordering::Relaxed) < CROWD {
        assert!(turns_during(&last_turns, yield_now()).await <= SEATS_MIN);
    }
}

#[tokio::test(start_paused = true)]
async fn a_seat_passes_all_who_have_given_up_and_one_who_does_so_too_late() {
    let (line, now) = (Line::new(1), Instant::now());
    let seat = line.seat(now).await;
    (0..100_000).for_each(|_| assert!(line.seat(now).now_or_never().is_none()));
    let [mut late, mut last] = [(); 2].map(|()| Box::pin(line.seat(now)));
    assert!(late.as_mut().now_or_never().is_none() && last.as_mut().now_or_never().is_none());
    drop(seat);
    assert!(last.as_mut().now_or_never().is_none());
    drop(late);
    assert!(last.now_or_never().is_some());
    assert_eq!(line.free(), 1);
}
