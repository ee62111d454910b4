//! How fast a merge goes. It would take a whole core, and the longer, the larger the store is. So it pauses while others
//! write, unless it would fall behind them or room is wanted. See `docs/rfd/0063-throttled-merges.md`.

use std::sync::atomic::Ordering;
use std::time::Duration;
use std::{mem, thread};

use super::Shared;
use super::compaction::{Limits, Size};

/// After each MiB of rows, which takes about a ninth of that.
const PAUSE: Duration = Duration::from_millis(25);
/// A merge pauses only while it has written so many times what was flushed since it began. So it ends long before the next of its size is due.
pub(super) const LEAD_MIN: u64 = 2;

pub(super) fn pause() {
    #[cfg(test)]
    tests::PAUSES.set(tests::PAUSES.get() + 1);
    thread::sleep(PAUSE);
}

/// Of one merge: whether it can afford a pause.
pub(super) struct Lead<'a> {
    shared: &'a Shared,
    flushed_before: u64,
}

impl<'a> Lead<'a> {
    pub(super) fn begin(shared: &'a Shared) -> Self {
        Self { shared, flushed_before: shared.flushed_bytes.load(Ordering::Relaxed) }
    }

    pub(super) fn is_kept(&self, written: u64) -> bool {
        written / LEAD_MIN >= self.shared.flushed_bytes.load(Ordering::Relaxed) - self.flushed_before
    }
}

/// Of the store: whether a pause does any good.
pub(super) struct Throttle<'a> {
    shared: &'a Shared,
    store: Size,
    batches: u64,
}

impl<'a> Throttle<'a> {
    pub(super) fn new(shared: &'a Shared, store: Size) -> Self {
        Self { shared, store, batches: 0 }
    }

    /// Somebody has written since this was last asked, and nobody waits for room or for the thread.
    pub(super) fn wants_pause(&mut self) -> bool {
        let Self { shared, store, .. } = *self;
        let batches = shared.read().batches;
        mem::replace(&mut self.batches, batches) != batches
            && !shared.is_flush_due()
            && Limits::new(store, shared.space(), shared.config.reserve).are_at_ease()
    }
}

#[cfg(test)]
mod tests;
