//! Ends a run that does not end by itself. Simulated time only passes when all tasks wait, so that no limit of the
//! simulation sees a loop that never does, or a lock that is never released.
//!
//! What counts is the time for which the run had a core or was blocked. One that waits for a core is only slow.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::record::say;

const LOOK_EVERY: Duration = Duration::from_millis(100);
/// The unit of times in `/proc`.
const JIFFY: Duration = Duration::from_millis(10);
/// A whole run takes about two seconds.
const LIMITS: Limits = Limits { step: Duration::from_secs(15), run: Duration::from_secs(180) };

/// Milliseconds of the simulation.
static SIMULATED: AtomicU64 = AtomicU64::new(0);

#[derive(Clone, Copy)]
struct Limits {
    step: Duration,
    run: Duration,
}

/// Watches the calling thread until [`Watch`] is dropped. Says the verdict and ends the process if it is stuck.
pub(crate) fn watch() -> Watch {
    let thread = Thread::current();
    std::thread::spawn(move || {
        if let Some(verdict) = thread.await_verdict(&SIMULATED, LIMITS) {
            say(&verdict);
            std::process::exit(1);
        }
    });
    Watch
}

pub(crate) fn note_step(simulated: Duration) {
    SIMULATED.store(u64::try_from(simulated.as_millis()).unwrap_or(0), Ordering::Relaxed);
}

#[must_use]
pub(crate) struct Watch;

/// In the place of the simulated time.
const OVER: u64 = u64::MAX;

impl Drop for Watch {
    fn drop(&mut self) {
        SIMULATED.store(OVER, Ordering::Relaxed);
    }
}

struct Thread {
    /// None where there is no `/proc`: all time counts then.
    stat: Option<PathBuf>,
}

impl Thread {
    fn current() -> Self {
        Self { stat: std::fs::canonicalize("/proc/thread-self/stat").ok() }
    }

    /// None when the run is over.
    fn await_verdict(&self, simulated: &AtomicU64, limits: Limits) -> Option<String> {
        let (mut blocked, mut step) = (Duration::ZERO, None);
        loop {
            std::thread::sleep(LOOK_EVERY);
            let (is_blocked, computed) = self.look().unwrap_or((true, Duration::ZERO));
            blocked += LOOK_EVERY * u32::from(is_blocked);
            let (now, spent) = (simulated.load(Ordering::Relaxed), blocked + computed);
            if now == OVER {
                return None;
            }
            let (_, since) = *step.insert(step.filter(|(at, _)| *at == now).unwrap_or((now, spent)));
            if spent >= since + limits.step {
                let why = if is_blocked { "its thread is blocked" } else { "some tasks never wait" };
                return Some(format!("time passes violated: the run stands at {now} ms, {why}"));
            }
            if spent >= limits.run {
                return Some(format!("time passes violated: the run needed {:?} to come to {now} ms", limits.run));
            }
        }
    }

    /// Whether it sleeps, and for how long it has had a core. See `proc_pid_stat(5)`.
    fn look(&self) -> Option<(bool, Duration)> {
        let stat = std::fs::read_to_string(self.stat.as_ref()?).ok()?;
        let fields: Vec<_> = stat.rsplit_once(')')?.1.split_whitespace().collect();
        let jiffies = |field: usize| fields.get(field)?.parse::<u32>().ok();
        Some((*fields.first()? == "S", JIFFY * (jiffies(11)? + jiffies(12)?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHORT: Duration = Duration::from_millis(200);

    /// Of this thread, which does `meanwhile` again and again.
    fn verdict(limits: Limits, meanwhile: impl Fn(&AtomicU64)) -> Option<String> {
        let (thread, simulated) = (Thread::current(), AtomicU64::new(7));
        std::thread::scope(|scope| {
            let watchdog = scope.spawn(|| thread.await_verdict(&simulated, limits));
            while !watchdog.is_finished() {
                meanwhile(&simulated);
            }
            watchdog.join().unwrap()
        })
    }

    #[test]
    fn a_run_that_spins_is_blocked_or_crawls_gets_a_verdict() {
        let stands = |verdict: Option<String>| verdict.unwrap().contains("violated: the run stands at 7 ms");
        assert!(stands(verdict(Limits { step: SHORT, ..LIMITS }, |_| std::hint::spin_loop())));
        assert!(stands(verdict(Limits { step: SHORT, ..LIMITS }, |_| std::thread::sleep(SHORT))));
        let crawl = |simulated: &AtomicU64| _ = simulated.fetch_add(1, Ordering::Relaxed);
        assert!(verdict(Limits { run: SHORT, ..LIMITS }, crawl).unwrap().contains("violated: the run needed"));
        assert_eq!(verdict(LIMITS, |simulated| simulated.store(OVER, Ordering::Relaxed)), None);
    }
}
