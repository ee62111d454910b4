//! The sweep: chores for which nobody waits. It finds and removes what is past retention, and what deleted namespaces have left.
//!
//! There may be millions of those. Were each shard to go from piece to piece, a request would wait for a piece of every shard
//! of its node, at each of its steps. So a shard that has more than one piece waits for a time slot of the node, and those leave
//! most of the time free. A shard that is busy has further pieces, one for as many requests as a piece removes runs: so
//! a node keeps up with what it adds, however many cores it has. See `docs/rfd/0027-sweep.md`.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use base::Timestamp;
use tokio::time::Instant;

use super::leader::{Leader, Stop};
use crate::table::timer::Lane;

/// A slot is so many times as long as its piece. Applying that, the index and merges take twice as much again, which
/// makes about half a core.
const SLOT_FACTOR: u32 = 6;
const SLOT_MIN: Duration = Duration::from_millis(1);
/// A piece that would get more has waited, most likely for the device, and that takes nothing from other shards.
const SLOT_MAX: Duration = Duration::from_millis(10);

/// Those of all shards of a node. Nothing is held, so that a shard which is stuck keeps no other from its slot.
#[derive(Default)]
pub(crate) struct TimeSlots {
    /// When the last one is that was given out.
    last: Mutex<Option<Instant>>,
}

impl TimeSlots {
    /// When a shard may go on whose last piece `began` then, and has just ended. Never at once: the runtime has sockets to look at.
    fn next(&self, began: Instant, now: Instant) -> Instant {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let from = last.map_or(now, |last| last.max(now));
        *last.insert(from + ((now - began) * SLOT_FACTOR).clamp(SLOT_MIN, SLOT_MAX))
    }
}

/// Of one shard.
#[derive(Default)]
pub(super) struct Sweep {
    /// Its next one, if the last piece has left more.
    pub(super) slot: Option<Instant>,
    /// That have written since the last piece.
    requests: usize,
}

impl Leader {
    /// One piece, unless the shard has to wait for that.
    pub(super) fn sweep(&mut self, now: Timestamp) -> Result<(), Stop> {
        let began = Instant::now();
        let awaited = self.sweep.slot.filter(|slot| began < *slot);
        self.sweep.requests += self.building.after.replies.len();
        if awaited.is_some() && self.sweep.requests < self.context.config.deletions_per_batch_max {
            return Ok(());
        }
        let mut has_more = self.timers.scan_slice(Lane::Retention, &*self.context.kv, now)?;
        // A node that is older than its retention removes a run for each that comes. They go with what is written anyway.
        if !self.building.is_empty() || now >= self.timers.next_removal() {
            has_more |= self.fire_due(Lane::Retention)?;
        }
        has_more |= self.reclaim()?;
        let slot = has_more.then(|| awaited.unwrap_or_else(|| self.context.time_slots.next(began, Instant::now())));
        self.sweep = Sweep { slot, requests: 0 };
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_follow_each_other_by_what_their_pieces_took() {
        let (slots, start, millis) = (TimeSlots::default(), Instant::now(), Duration::from_millis);
        let next = |began, now| slots.next(start + millis(began), start + millis(now)) - start;
        assert_eq!([next(0, 1), next(1, 1), next(0, 5)], [7, 8, 18].map(millis));
        assert_eq!(next(999, 1000), millis(1006), "time that was not used is not saved up");
    }
}
