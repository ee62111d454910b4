//! How closely the proposals of a shard follow each other. Each costs three nodes more than the request in it, so a
//! cluster that is overloaded does more with fewer and larger ones; any other must keep nobody waiting.
//!
//! Overload shows in commits that *queue*: they take far longer than the fastest of late, for want of a core or a disk,
//! here or at a follower. A long way or a slow disk does not look like that, since the fastest commit has them, too. While
//! commits queue, each proposal is followed by a pause of a few times that delay. The pauses shorten the queue, and so
//! themselves. They end on a grid of the clock, so that shards share their syncs and their writes to sockets.
//!
//! See `docs/rfd/0019-pace.md`.

use std::time::Duration;

use base::Timestamp;
use tokio::time::Instant;

/// Commits of which the median counts. More than twice as many as are in flight: one stall holds up all of these.
const RECENT: usize = 9;
/// The fastest commit is of the last one or two such times.
const MEMORY: Duration = Duration::from_secs(10);
/// A pause, in delays of the queue.
const DELAYS: u32 = 3;
const PAUSE_MILLIS_MIN: u64 = 4;
const PAUSE_MILLIS_MAX: u64 = 32;
/// With so many requests a proposal is large enough.
const REQUESTS_ENOUGH: usize = 64;

pub(super) struct Pace {
    /// How long the last commits took, the oldest first.
    recent: [Duration; RECENT],
    /// Before `since`, and from then on.
    fastest: [Duration; 2],
    since: Instant,
}

impl Pace {
    pub(super) fn new(now: Instant) -> Self {
        Self { recent: [Duration::ZERO; RECENT], fastest: [Duration::MAX; 2], since: now }
    }

    pub(super) fn note_commit(&mut self, proposed: Instant, now: Instant) {
        let took = now - proposed;
        self.recent.rotate_left(1);
        self.recent[RECENT - 1] = took;
        if now >= self.since + MEMORY {
            (self.fastest, self.since) = ([self.fastest[1], took], now);
        }
        self.fastest[1] = self.fastest[1].min(took);
    }

    /// After a proposal, when so many requests wait for their commits, those in it included. For one that is alone
    /// nobody would come.
    pub(super) fn pause(&self, waiting: usize, now: Timestamp) -> Option<Duration> {
        if !(2..REQUESTS_ENOUGH).contains(&waiting) {
            return None;
        }
        let millis = u64::try_from((self.delay() * DELAYS).as_millis()).unwrap_or(u64::MAX);
        if millis < PAUSE_MILLIS_MIN {
            return None;
        }
        // Powers of two, so that each grid is a part of the finer ones.
        let step = 1_000_000 << millis.min(PAUSE_MILLIS_MAX).ilog2();
        let left = step - now.as_nanos() % step;
        Some(Duration::from_nanos(if left < step / 4 { left + step } else { left }))
    }

    /// For how long commits queue. To find the log in the middle of a sync is no queue, and doubles the time.
    pub(super) fn delay(&self) -> Duration {
        let mut recent = self.recent;
        let (_, median, _) = recent.select_nth_unstable(RECENT / 2);
        median.saturating_sub(self.fastest[0].min(self.fastest[1]).saturating_mul(2))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CROWD: usize = 5;

    struct Shard {
        pace: Pace,
        now: Instant,
    }

    impl Shard {
        fn after(millis: &[u64]) -> Self {
            let now = Instant::now();
            let mut shard = Self { pace: Pace::new(now), now };
            shard.commit(millis);
            shard
        }

        fn commit(&mut self, millis: &[u64]) {
            for took in millis {
                let proposed = self.now;
                self.now += Duration::from_millis(*took);
                self.pace.note_commit(proposed, self.now);
            }
        }

        fn pause(&self, waiting: usize, at_millis: u64) -> Option<u128> {
            self.pace.pause(waiting, Timestamp::from_millis(at_millis)).map(|pause| pause.as_millis())
        }
    }

    #[test]
    fn a_long_way_a_slow_disk_and_a_stall_are_no_queue() {
        for millis in [&[][..], &[80; 20], &[10, 20, 19, 20, 18, 20, 20, 20, 19], &[1, 1, 1, 1, 1, 900, 900, 900, 900]]
        {
            assert_eq!(Shard::after(millis).pause(CROWD, 0), None, "{millis:?}");
        }
    }

    #[test]
    fn pauses_grow_with_the_queue_and_end_with_it() {
        let mut shard = Shard::after(&[1]);
        for (millis, pause) in [(3, None), (4, Some(4)), (5, Some(8)), (8, Some(16)), (500, Some(32)), (2, None)] {
            shard.commit(&[millis; 5]);
            assert_eq!(shard.pause(CROWD, 0), pause, "{millis}");
        }
    }

    #[test]
    fn nobody_waits_behind_one_request_or_very_many() {
        let shard = Shard::after(&[1, 20, 20, 20, 20, 20]);
        assert_eq!([0, 1, 2, 63, 64].map(|waiting| shard.pause(waiting, 0)), [None, None, Some(32), Some(32), None]);
    }

    #[test]
    fn pauses_end_together() {
        let shard = Shard::after(&[1, 8, 8, 8, 8, 8]);
        assert_eq!(
            [160, 161, 172, 173].map(|at| shard.pause(CROWD, at).unwrap() + u128::from(at)),
            [176, 176, 176, 192]
        );
    }

    #[test]
    fn a_way_that_has_become_long_is_learnt() {
        let mut shard = Shard::after(&[1]);
        shard.commit(&[50; 300]);
        assert_eq!(shard.pause(CROWD, 0), Some(32));
        shard.commit(&[50; 101]);
        assert_eq!(shard.pause(CROWD, 0), None);
    }
}
