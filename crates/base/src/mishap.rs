//! What a server must bear at any moment, and what next to never comes. A simulation that waits for
//! it learns nothing, so there it comes often.
//!
//! As with [`crate::Planted`], only code lets it loose, and a release has nothing of it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// From what it is drawn whether the next one strikes; 0: none does.
static DRAWN: AtomicU64 = AtomicU64::new(0);
/// The longest that one lasts, of those that can last.
const LASTS_MAX_MILLIS: u64 = 600;

/// Something that may strike whenever [`Mishap::strikes`] is asked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mishap {
    /// Raft refuses a proposal, and takes the one behind it: its lease came back in between.
    RefusedForAMoment,
    /// Leadership is handed over before that proposal is made again, so that the log keeps the gap for good.
    DeposedWithGap,
    /// Another shard did what it was asked for, and its answer is lost.
    AnswerLost,
    /// Matching has a task that was started already: the last owner of its partition had it, too.
    TaskKept,
    /// A committed entry has no room to wait in memory, and is read again to be applied.
    HollowEntry,
    /// The log takes a sync for that of a crowd whose commits queue, and leaves gaps.
    SeemingCrowd,
    /// A shard takes the workers for lagging, and lets a start linger.
    SeemingLag,
}

impl Mishap {
    /// From now on all of them strike, in this process and in the order that follows from `seed`.
    pub fn let_loose(seed: u64) {
        DRAWN.store(seed | 1, Ordering::Relaxed);
    }

    /// For who has work to find out whether one could strike.
    #[inline]
    #[must_use]
    pub fn are_loose() -> bool {
        cfg!(debug_assertions) && DRAWN.load(Ordering::Relaxed) != 0
    }

    #[inline]
    #[must_use]
    pub fn strikes(self) -> bool {
        Self::are_loose() && self.draw().is_multiple_of(self.one_of())
    }

    /// One of so many chances is taken.
    const fn one_of(self) -> u64 {
        match self {
            Self::RefusedForAMoment | Self::HollowEntry => 32,
            // Its gaps go on for many syncs.
            Self::SeemingCrowd => 128,
            // There are few.
            Self::AnswerLost | Self::TaskKept | Self::SeemingLag => 6,
            Self::DeposedWithGap => 3,
        }
    }

    /// How long one that has struck goes on: a moment, most of the time.
    #[must_use]
    pub fn lasts(self) -> Duration {
        let drawn = if Self::are_loose() { self.draw() } else { 0 };
        if drawn.is_multiple_of(4) { Duration::from_millis((drawn >> 2) % LASTS_MAX_MILLIS) } else { Duration::ZERO }
    }

    /// An xorshift generator: it never comes to 0.
    fn draw(self) -> u64 {
        let mut drawn = DRAWN.load(Ordering::Relaxed);
        drawn ^= drawn << 13;
        drawn ^= drawn >> 7;
        drawn ^= drawn << 17;
        DRAWN.store(drawn, Ordering::Relaxed);
        (drawn >> 32).wrapping_add(self as u64)
    }
}
