//! The clocks of the machines: none is quite right, and each may be put forward and back.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use base::{Clock, Timestamp};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

/// A fixed beginning of time, so that traces do not depend on the day.
pub(crate) const EPOCH: Duration = Duration::from_secs(1_900_000_000);
/// Parts of a million by which a clock may be too fast or too slow.
const DRIFT_MAX: i64 = 200;
/// More than any clock is wrong by while things break.
pub(crate) const ERROR_MAX: Duration = Duration::from_millis(1_600);

/// Since the run began, by no machine's clock.
pub(crate) fn elapsed() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}

/// Milliseconds since the run began, before each line of the nodes' logs, as in the trace.
pub(crate) struct Simulated;

impl FormatTime for Simulated {
    fn format_time(&self, writer: &mut Writer<'_>) -> std::fmt::Result {
        write!(writer, "{:>10.3}", elapsed().as_secs_f64() * 1e3)
    }
}

/// Clones are the same clock. It outlives the processes that read it.
#[derive(Clone, Debug)]
pub(crate) struct MachineClock {
    /// Nanoseconds gained in a second, divided by a thousand.
    drift: i64,
    /// Milliseconds by which it is ahead.
    ahead: Arc<AtomicI64>,
}

impl MachineClock {
    pub(crate) fn new(seed: u64, node: usize) -> Self {
        let mut rng = StdRng::seed_from_u64(seed ^ 0x636c_6f63_6b73_2121 ^ ((node as u64) << 32));
        Self { drift: rng.random_range(-DRIFT_MAX..=DRIFT_MAX), ahead: Arc::default() }
    }

    pub(crate) fn set_ahead(&self, millis: i64) {
        self.ahead.store(millis, Ordering::Relaxed);
    }
}

impl Clock for MachineClock {
    fn now(&self) -> Timestamp {
        let right = turmoil::since_epoch().unwrap_or(EPOCH);
        let gained = right.saturating_sub(EPOCH).as_nanos() as i64 / 1_000_000 * self.drift;
        let ahead = gained + self.ahead.load(Ordering::Relaxed) * 1_000_000;
        let right = u64::try_from(right.as_nanos()).unwrap_or(u64::MAX);
        Timestamp::from_nanos(right.saturating_add_signed(ahead))
    }
}
