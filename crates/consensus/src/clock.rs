//! The time that the Raft core of one group sees. It stands still while the group sleeps,
//! so that no lease and no election timeout runs out meanwhile.
//!
//! It never runs ahead of real time, hence a follower keeps what it promised its leader at
//! least as long as it promised. What a leader believes of its own lease must be proved anew
//! after a sleep: see [`Clock::since_wake`].

use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant as RealInstant;

tokio::task_local! {
    /// The clock of the group that the running task belongs to.
    static CLOCK: std::sync::Arc<Clock>;
}

/// A moment on the clock of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Instant(RealInstant);

/// How often in a row a wait for the same moment may end a little before it.
const HURRIES_MAX: u32 = 8;

/// Set in [`Clock::state`] while the clock stands.
const STANDS: u64 = 1 << 63;

pub(crate) struct Clock {
    origin: RealInstant,
    /// How far the clock is behind real time; or, while it stands, what it shows. Nanoseconds.
    state: AtomicU64,
    /// Real time when it was stopped last.
    stopped: AtomicU64,
    /// What it showed when it last began to run.
    woke: AtomicU64,
    /// The moment that was hurried to last, and how often in a row.
    hurried: (AtomicU64, AtomicU32),
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).expect("a process does not run for centuries")
}

impl Clock {
    pub(crate) fn new() -> Self {
        let zero = || AtomicU64::new(0);
        let hurried = (zero(), AtomicU32::new(0));
        Self { origin: RealInstant::now(), state: zero(), stopped: zero(), woke: zero(), hurried }
    }

    /// What the clock shows, in nanoseconds since it was made.
    fn shows(&self) -> u64 {
        let state = self.state.load(Ordering::Acquire);
        if state & STANDS == 0 { nanos(self.origin.elapsed()).saturating_sub(state) } else { state & !STANDS }
    }

    pub(crate) fn stands(&self) -> bool {
        self.state.load(Ordering::Acquire) & STANDS != 0
    }

    pub(crate) fn now(&self) -> Instant {
        Instant(self.origin + Duration::from_nanos(self.shows()))
    }

    pub(crate) fn elapsed(&self, since: Instant) -> Duration {
        self.now().0.saturating_duration_since(since.0)
    }

    /// Whether a wait may end just before its time. Who finds that it is too early and waits again must not do so for
    /// ever: where time is simulated, it stands until everybody waits.
    pub(crate) fn may_hurry_to(&self, moment: Instant) -> bool {
        let (last, times) = &self.hurried;
        let moment = nanos(moment.0.saturating_duration_since(self.origin));
        if last.swap(moment, Ordering::Relaxed) != moment {
            times.store(0, Ordering::Relaxed);
        }
        times.fetch_add(1, Ordering::Relaxed) < HURRIES_MAX
    }

    /// Not while another thread stops or starts it: whoever calls these two holds a lock.
    pub(crate) fn stop(&self) {
        self.stopped.store(nanos(self.origin.elapsed()), Ordering::Release);
        self.state.store(self.shows() | STANDS, Ordering::Release);
    }

    /// Goes on where it stood, or `skipped` later, as far as it stood that long.
    pub(crate) fn start(&self, skipped: Duration) {
        let real = nanos(self.origin.elapsed());
        let stood = real - self.stopped.load(Ordering::Acquire);
        let now = (self.state.load(Ordering::Acquire) & !STANDS) + nanos(skipped).min(stood);
        self.woke.store(now, Ordering::Release);
        self.state.store(real - now, Ordering::Release);
    }

    /// For how long the clock has been running. Nothing that was proved longer ago counts.
    pub(crate) fn since_wake(&self) -> Duration {
        Duration::from_nanos(self.shows().saturating_sub(self.woke.load(Ordering::Acquire)))
    }

    /// Runs `future`, and all that it spawns through [`crate::runtime::Runtime`], on this clock.
    pub(crate) fn scope<F: Future>(self: std::sync::Arc<Self>, future: F) -> impl Future<Output = F::Output> {
        CLOCK.scope(self, future)
    }

    /// The clock of the running task, if its group has one.
    pub(crate) fn current() -> Option<std::sync::Arc<Self>> {
        CLOCK.try_with(std::sync::Arc::clone).ok()
    }
}

impl Instant {
    /// When it will be this late in real time, if the clock runs until then.
    pub(crate) fn in_real_time(self) -> RealInstant {
        RealInstant::now() + self.0.saturating_duration_since(<Self as openraft::rt::Instant>::now().0)
    }
}

impl openraft::rt::Instant for Instant {
    fn now() -> Self {
        CLOCK.try_with(|clock| clock.now()).unwrap_or_else(|_| Self(RealInstant::now()))
    }

    fn checked_add(&self, duration: Duration) -> Option<Self> {
        self.0.checked_add(duration).map(Self)
    }

    fn checked_sub(&self, duration: Duration) -> Option<Self> {
        self.0.checked_sub(duration).map(Self)
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0 + duration)
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        Self(self.0 - duration)
    }
}

impl Sub for Instant {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        self.0 - earlier.0
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, duration: Duration) {
        self.0 += duration;
    }
}

impl SubAssign<Duration> for Instant {
    fn sub_assign(&mut self, duration: Duration) {
        self.0 -= duration;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn it_stands_goes_on_and_never_runs_ahead() {
        const SECOND: Duration = Duration::from_secs(1);
        let clock = Clock::new();
        let start = clock.now();
        advance(3 * SECOND).await;
        assert_eq!((clock.elapsed(start), clock.since_wake()), (3 * SECOND, 3 * SECOND));
        clock.stop();
        advance(100 * SECOND).await;
        assert_eq!(clock.elapsed(start), 3 * SECOND);
        clock.start(Duration::ZERO);
        assert_eq!((clock.elapsed(start), clock.since_wake()), (3 * SECOND, Duration::ZERO));
        advance(SECOND).await;
        clock.stop();
        advance(10 * SECOND).await;
        clock.start(2 * SECOND);
        assert_eq!(clock.elapsed(start), 6 * SECOND);
        // Earlier sleeps stay slept: only this one can be skipped.
        clock.stop();
        advance(SECOND).await;
        clock.start(1000 * SECOND);
        assert_eq!(clock.elapsed(start), 7 * SECOND);
    }
}
