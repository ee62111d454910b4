//! A query shares its thread with shards and other calls, however long it takes.

use std::time::Duration;

use api::Error;
use tokio::task::yield_now;
use tokio::time::{Instant, timeout_at};

/// Another call needs the thread several times, and may wait so long each time.
const LENGTH: Duration = Duration::from_micros(500);

/// Looks at a value between two at the clock, which costs as much as a cheap one. What costs far more counts as so many.
pub(crate) const LONG_LOOK: usize = 64;

/// The time for which a query has the thread.
pub(crate) struct Turn {
    length: Duration,
    begun: Instant,
    looks: usize,
}

impl Turn {
    pub(crate) fn new() -> Self {
        Self { length: LENGTH, begun: Instant::now(), looks: 0 }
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
        yield_now().await;
        self.begun = Instant::now();
    }

    /// Pauses if it is time, after more than a look.
    pub(crate) async fn step(&mut self) {
        if self.is_over_after(LONG_LOOK) {
            self.pause().await;
        }
    }
}

/// Work that pauses is given up in its first pause behind the deadline.
pub(crate) async fn until<T>(deadline: Instant, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    timeout_at(deadline, work).await.unwrap_or(Err(Error::DeadlineExceeded))
}

/// What the work gives, and how often it pauses when each look at the clock ends its turn.
#[cfg(test)]
pub(crate) fn with_pauses<T>(work: impl AsyncFnOnce(&mut Turn) -> T) -> (T, usize) {
    use std::task::{Context, Poll, Waker};

    let mut turn = Turn { length: Duration::ZERO, ..Turn::new() };
    let (mut work, mut pauses) = (std::pin::pin!(work(&mut turn)), 0);
    loop {
        match work.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(given) => return (given, pauses),
            Poll::Pending => pauses += 1,
        }
    }
}
