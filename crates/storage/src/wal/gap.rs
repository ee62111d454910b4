//! How closely syncs follow each other. A fast disk lets the writer sync every few entries, each time for a wake-up, a
//! journey through the kernel and a page that is written again. That is right while somebody is faster for it. While commits
//! queue for a core nobody is, so that for a while after a sync that has served a crowd each is followed by a *gap*.
//!
//! See `docs/rfd/0044-naps-and-gaps.md`.

use std::time::Duration;

use base::Mishap;
use tokio::time::Instant;

/// Appends in one sync. Fewer are of callers who would wait for each other, or of a few shards, which their pauses keep together.
const CROWD: usize = 12;
/// Crowds come when the pauses of shards end, and single entries in between.
const CROWD_MEMORY: Duration = Duration::from_millis(100);
/// So much is worth a sync by itself.
const BYTES_ENOUGH: usize = 256 << 10;
/// Of the delay. Gaps add to that about half of their length, and so cannot keep themselves going.
const DELAY_PARTS: u32 = 2;
/// A timer is not as exact as shorter ones.
const GAP_MIN: Duration = Duration::from_millis(1);
const GAP_MAX: Duration = Duration::from_millis(8);

/// A write with its sync.
pub(super) struct Synced {
    pub(super) began: Instant,
    pub(super) appends: usize,
    pub(super) bytes: usize,
    /// The longest for which commits were said to queue, since the one before.
    pub(super) delay: Duration,
}

#[derive(Default)]
pub(super) struct Gaps {
    /// When the last crowd came, and the gap that its delay asks for.
    crowd: Option<(Instant, Duration)>,
}

impl Gaps {
    /// When the next write may begin, if not at once.
    pub(super) fn after(&mut self, Synced { began, appends, bytes, delay }: Synced) -> Option<Instant> {
        if appends >= CROWD {
            self.crowd = Some((began, (delay / DELAY_PARTS).min(GAP_MAX)));
        } else if Mishap::SeemingCrowd.strikes() {
            self.crowd = Some((began, GAP_MAX));
        }
        let (came, gap) = self.crowd?;
        (began < came + CROWD_MEMORY && bytes < BYTES_ENOUGH && gap >= GAP_MIN).then(|| began + gap)
    }
}
