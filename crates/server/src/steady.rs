//! The time of a node: that of the machine's clock, until somebody sets it. A leader fires timers and stamps
//! events by its clock, and its peers look at it only when they connect; so a clock that jumps by more than may
//! lie between two nodes is not followed. Should it stay so, a node that has peers starts anew, and they judge; one
//! that is alone has nobody to ask, and follows. After the sleep of a machine its clock is right.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use base::{Clock, Timestamp};
use tokio::time::{Instant, sleep};

use crate::assembly::Failed;

/// A clock that is set back at once has done no harm.
const BELIEVED_AFTER: Duration = Duration::from_secs(10);
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// Of `apart_since`: the clock shows what it should.
const NEVER: u64 = u64::MAX;

/// Whom a node could ask what time it is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Company {
    Peers,
    Nobody,
}

/// How long the machine is up, its sleep included.
type Uptime = fn() -> Option<Duration>;

pub(crate) struct SteadyClock {
    machine: Arc<dyn Clock>,
    uptime: Uptime,
    company: Company,
    allowed: Duration,
    started: Instant,
    /// What the machine's clock showed when this one was started, going by what it showed last.
    origin_nanos: AtomicU64,
    /// When the two parted, in nanoseconds since the start.
    apart_since: AtomicU64,
    /// How much longer the machine was up than this clock has run, when it was looked at last.
    sleep_nanos: AtomicU64,
}

impl SteadyClock {
    pub(crate) fn new(machine: Arc<dyn Clock>, allowed: Duration, company: Company) -> Self {
        Self::with_uptime(machine, allowed, company, uptime)
    }

    fn with_uptime(machine: Arc<dyn Clock>, allowed: Duration, company: Company, uptime: Uptime) -> Self {
        let (started, origin_nanos) = (Instant::now(), AtomicU64::new(machine.now().as_nanos()));
        let sleep_nanos = AtomicU64::new(uptime().map_or(0, nanos));
        Self {
            machine,
            uptime,
            company,
            allowed,
            started,
            origin_nanos,
            apart_since: AtomicU64::new(NEVER),
            sleep_nanos,
        }
    }

    /// Resolves when the clock was set for good, and peers have to judge it.
    pub(crate) async fn set(&self) -> Failed {
        loop {
            sleep(LOOK_INTERVAL).await;
            let held = self.now();
            if self.company == Company::Peers && self.is_believed(self.elapsed_nanos()) {
                let machine = self.machine.now();
                return Failed::Clock(format!("the machine's clock was set from {held:?} to {machine:?}"));
            }
        }
    }

    fn elapsed_nanos(&self) -> u64 {
        nanos(self.started.elapsed())
    }

    /// Whether the machine slept for as long as its clock is ahead.
    fn has_slept(&self, ahead_nanos: u64, elapsed_nanos: u64) -> bool {
        let Some(up) = (self.uptime)() else { return false };
        let sleep = nanos(up).saturating_sub(elapsed_nanos);
        let slept = sleep.saturating_sub(self.sleep_nanos.load(Relaxed));
        let is_so = Duration::from_nanos(slept.abs_diff(ahead_nanos)) <= self.allowed;
        if is_so {
            self.sleep_nanos.store(sleep, Relaxed);
        }
        is_so
    }

    fn is_believed(&self, elapsed_nanos: u64) -> bool {
        let since = self.apart_since.load(Relaxed);
        since != NEVER && Duration::from_nanos(elapsed_nanos.saturating_sub(since)) >= BELIEVED_AFTER
    }

    fn follow(&self, machine: Timestamp, elapsed_nanos: u64) -> Timestamp {
        self.origin_nanos.store(machine.as_nanos().saturating_sub(elapsed_nanos), Relaxed);
        self.apart_since.store(NEVER, Relaxed);
        machine
    }
}

impl Clock for SteadyClock {
    fn now(&self) -> Timestamp {
        let read = || {
            let (machine, elapsed) = (self.machine.now(), self.elapsed_nanos());
            (machine, elapsed, Timestamp::from_nanos(self.origin_nanos.load(Relaxed).saturating_add(elapsed)))
        };
        let agree = |(machine, _, held): &(Timestamp, u64, Timestamp)| {
            Duration::from_nanos(held.as_nanos().abs_diff(machine.as_nanos())) <= self.allowed
        };
        // A process that was paused between the two clocks finds them apart, once.
        let reading @ (machine, elapsed, held) = Some(read()).filter(agree).unwrap_or_else(read);
        if agree(&reading) {
            return self.follow(machine, elapsed);
        }
        let ahead = machine.as_nanos().saturating_sub(held.as_nanos());
        if ahead > 0 && self.has_slept(ahead, elapsed) {
            return self.follow(machine, elapsed);
        }
        if self.apart_since.compare_exchange(NEVER, elapsed, Relaxed, Relaxed).is_ok() {
            tracing::warn!(?machine, ?held, "the machine's clock was set; the node goes on with its own time for now");
        }
        if self.company == Company::Nobody && self.is_believed(elapsed) {
            return self.follow(machine, elapsed);
        }
        held
    }
}

fn uptime() -> Option<Duration> {
    let text = std::fs::read_to_string("/proc/uptime").ok()?;
    Duration::try_from_secs_f64(text.split(' ').next()?.parse().ok()?).ok()
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALLOWED: Duration = Duration::from_millis(500);

    /// Follows tokio's time, and can be set.
    struct Machine {
        started: Instant,
        nanos: AtomicU64,
    }

    impl Clock for Machine {
        fn now(&self) -> Timestamp {
            Timestamp::from_nanos(self.nanos.load(Relaxed)) + self.started.elapsed()
        }
    }

    fn clocks(company: Company) -> (Arc<Machine>, SteadyClock) {
        let machine = Arc::new(Machine { started: Instant::now(), nanos: AtomicU64::new(1_000_000_000_000) });
        let steady = SteadyClock::with_uptime(machine.clone(), ALLOWED, company, || None);
        (machine, steady)
    }

    #[tokio::test(start_paused = true)]
    async fn after_a_sleep_the_clock_is_right() {
        static UP: AtomicU64 = AtomicU64::new(1_000_000_000);
        let machine = Arc::new(Machine { started: Instant::now(), nanos: AtomicU64::new(1_000_000_000_000) });
        let up = || Some(Duration::from_nanos(UP.load(Relaxed)));
        let steady = SteadyClock::with_uptime(machine.clone(), ALLOWED, Company::Peers, up);
        for _ in 0..2 {
            UP.fetch_add(3_600_000_000_000, Relaxed);
            machine.nanos.fetch_add(3_600_000_000_000, Relaxed);
            assert_eq!(steady.now(), machine.now());
        }
        machine.nanos.fetch_add(3_600_000_000_000, Relaxed);
        assert!(steady.now() < machine.now(), "it did not sleep this time");
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_between_the_two_clocks_is_no_jump() {
        /// Gives an old time once, as if the caller had been stopped behind it.
        struct Late(Arc<Machine>, AtomicU64);
        impl Clock for Late {
            fn now(&self) -> Timestamp {
                self.0.now() - Duration::from_secs(self.1.swap(0, Relaxed))
            }
        }
        let late = Arc::new(Late(clocks(Company::Peers).0, AtomicU64::new(0)));
        let steady = SteadyClock::with_uptime(late.clone(), ALLOWED, Company::Peers, || None);
        late.1.store(3, Relaxed);
        assert_eq!((steady.now(), steady.apart_since.load(Relaxed)), (late.now(), NEVER));
    }

    #[tokio::test(start_paused = true)]
    async fn small_corrections_are_followed_and_jumps_are_not() {
        let (machine, steady) = clocks(Company::Peers);
        let before = steady.now();
        machine.nanos.fetch_add(400_000_000, Relaxed);
        assert_eq!(steady.now(), before + Duration::from_millis(400));
        for jump in [3_600_000_000_000, 600_000_000_u64] {
            machine.nanos.fetch_add(jump, Relaxed);
            sleep(Duration::from_secs(3)).await;
            let held = steady.now();
            assert_eq!(held + Duration::from_nanos(jump), machine.now(), "it is held");
            machine.nanos.fetch_sub(jump, Relaxed);
            assert_eq!(steady.now(), held, "nothing has happened");
        }
        let is_set = tokio::time::timeout(Duration::from_secs(60), steady.set()).await;
        assert!(is_set.is_err(), "it was set back each time");
    }

    #[tokio::test(start_paused = true)]
    async fn peers_judge_a_clock_that_stays_wrong() {
        let (machine, steady) = clocks(Company::Peers);
        machine.nanos.fetch_sub(60_000_000_000, Relaxed);
        let held = steady.now();
        assert!(matches!(steady.set().await, Failed::Clock(_)));
        assert!(steady.now() >= held + BELIEVED_AFTER, "never followed");
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_is_alone_follows_in_the_end() {
        let (machine, steady) = clocks(Company::Nobody);
        for jump in [7_200_000_000_000, 60_000_000_000_u64] {
            machine.nanos.fetch_add(jump, Relaxed);
            assert!(steady.now() < machine.now());
            sleep(BELIEVED_AFTER).await;
            assert_eq!(steady.now(), machine.now());
        }
    }
}
