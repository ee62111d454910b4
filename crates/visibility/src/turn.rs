//! Queries share their threads with shards and other calls, however long they take and however many they are.
//!
//! ```text
//! waits in line ─▶ has a seat: one turn ─▶ the runtime looks at its sockets ─▶ gives up the seat ─┐
//!       ▲────────────────────────────────────────────────────────────────────────────────────────┘
//! ```
//! Those that have had little time so far have seats of their own, and the less, the sooner. See `docs/rfd/0062-seats.md`.

mod line;

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use api::Error;
use tokio::runtime::Handle;
use tokio::task::yield_now;
use tokio::time::{Instant, timeout_at};

use self::line::{Line, Seat};

/// Another call needs the thread several times, and may wait so long for each seat each time.
const LENGTH: Duration = Duration::from_micros(500);
/// A turn in which the rows of a page are read is so many times as long: on a busy node each pause costs milliseconds.
const GATHERING_LENGTHS: u32 = 4;
/// A query is short until its turns have taken so long. That is enough for a page or a count from a full head.
const SHORT_MAX: Duration = Duration::from_millis(5);
/// Enough for a plain list. Among a crowd of those, one that took a little longer is not to let all others pass.
const GRACE: Duration = Duration::from_millis(1);
/// A short query stands in line as if it came later, by so many times what it has had beyond that: it lets newer ones pass, but not for ever.
const HANDICAP: u32 = 100;
/// Of each kind, or one for each worker if those are more. Some may be waiting for the disk.
const SEATS_MIN: usize = 4;

/// Looks at a value between two at the clock, which costs as much as a cheap one. What costs far more counts as so many.
pub(crate) const LONG_LOOK: usize = 64;

/// Of a node. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Seats {
    of_short: Arc<Line>,
    of_long: Arc<Line>,
}

/// The time for which a query has the thread.
pub(crate) struct Turn {
    seats: Seats,
    seat: Option<Seat>,
    length: Duration,
    begun: Instant,
    /// By all before this one.
    used: Duration,
    looks: usize,
}

impl Seats {
    pub(crate) fn new() -> Self {
        let count = Handle::try_current().map_or(0, |runtime| runtime.metrics().num_workers()).max(SEATS_MIN);
        Self { of_short: Line::new(count), of_long: Line::new(count) }
    }

    /// Does the work of a query in turns. It is to [`pause`](Turn::pause) once, however short it is:
    /// else a crowd of the shortest would never find the seats taken.
    pub(crate) async fn serve<T>(&self, work: impl AsyncFnOnce(&mut Turn) -> T) -> T {
        let mut turn = self.turn().await;
        let given = work(&mut turn).await;
        turn.finish().await;
        given
    }

    /// The first of a query.
    async fn turn(&self) -> Turn {
        let mut turn = self.turn_without_seat();
        turn.begin().await;
        turn
    }

    fn turn_without_seat(&self) -> Turn {
        Turn { seats: self.clone(), seat: None, length: LENGTH, begun: Instant::now(), used: Duration::ZERO, looks: 0 }
    }
}

impl Turn {
    /// Of a query that is alone.
    #[cfg(test)]
    pub(crate) fn new() -> Self {
        Seats::new().turn_without_seat()
    }

    /// Each look at the clock ends it.
    #[cfg(test)]
    pub(crate) fn without_length() -> Self {
        Self { length: Duration::ZERO, ..Self::new() }
    }

    /// Counts work that was done. True: it is time to [`pause`](Self::pause).
    pub(crate) fn is_over_after(&mut self, looks: usize) -> bool {
        self.looks += looks;
        if self.looks < LONG_LOOK {
            return false;
        }
        self.looks = 0;
        self.begun.elapsed() >= self.length
    }

    /// Lets others run, and begins the next.
    pub(crate) async fn pause(&mut self) {
        self.end(LENGTH).await;
        self.seat = None;
        self.begin().await;
    }

    /// Pauses if it is time, after more than a look.
    pub(crate) async fn step(&mut self) {
        if self.is_over_after(LONG_LOOK) {
            self.pause().await;
        }
    }

    /// The same without letting another query have the seat: for one that gathers what a crowd must not all have at once.
    pub(crate) async fn step_seated(&mut self) {
        if self.begun.elapsed() >= self.length * GATHERING_LENGTHS {
            self.end(LENGTH * GATHERING_LENGTHS).await;
            self.begin().await;
        }
    }

    /// For what another query has to do first, and may need the seat for.
    pub(crate) async fn wait<T>(&mut self, for_other: impl Future<Output = T>) -> T {
        let mut for_other = pin!(for_other);
        if let Poll::Ready(given) = poll_fn(|context| Poll::Ready(for_other.as_mut().poll(context))).await {
            return given;
        }
        self.end(LENGTH).await;
        self.seat = None;
        let given = for_other.await;
        self.begin().await;
        given
    }

    /// Ends the last like any other, if somebody waits for the seat: a crowd that began together ends together.
    async fn finish(mut self) {
        if self.seat.as_ref().is_some_and(Seat::is_waited_for) {
            self.end(LENGTH).await;
        }
    }

    /// With the seat: were it free now, the next in line would run at once, and so would all of them.
    async fn end(&mut self, length: Duration) {
        // More than that says little of the query: its thread has waited for a core or a lock, or it did what all need.
        self.used += self.begun.elapsed().min(length);
        yield_now().await;
    }

    async fn begin(&mut self) {
        let line = if self.used < SHORT_MAX { &self.seats.of_short } else { &self.seats.of_long };
        self.seat.take_if(|seat| !seat.is_of(line));
        if self.seat.is_none() {
            let handicap = self.used.min(SHORT_MAX).saturating_sub(GRACE) * HANDICAP;
            self.seat = Some(line.seat(Instant::now() + handicap).await);
        }
        self.begun = Instant::now();
    }
}

/// Work that pauses is given up in its first pause behind the deadline.
pub(crate) async fn until<T>(deadline: Instant, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    timeout_at(deadline, work).await.unwrap_or(Err(Error::DeadlineExceeded))
}

/// What the work gives, and how often it pauses when each look at the clock ends its turn.
#[cfg(test)]
pub(crate) fn with_pauses<T>(work: impl AsyncFnOnce(&mut Turn) -> T) -> (T, usize) {
    use std::task::{Context, Waker};

    let mut turn = Turn::without_length();
    let (mut work, mut pauses) = (pin!(work(&mut turn)), 0);
    loop {
        match work.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(given) => return (given, pauses),
            Poll::Pending => pauses += 1,
        }
    }
}

#[cfg(test)]
mod tests;
