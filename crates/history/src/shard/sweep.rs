//! The sweep: chores for which nobody waits. It finds and removes what is past retention, and what deleted namespaces have left.
//!
//! There may be millions of those. So a shard that has more than one piece waits for a time slot of the node, and those leave
//! most of the time free. A shard that is busy has further pieces, one for as many requests as a piece removes runs: so
//! what a node may remove grows with what it adds. See `docs/rfd/0027-sweep.md`.

use base::Timestamp;
use tokio::time::Instant;

use super::leader::{Leader, Stop};
use crate::table::timer::Lane;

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
            has_more |= self.fire_due(Lane::Retention, self.context.config.timers_per_turn_max)?;
        }
        has_more |= self.reclaim()?;
        let slot = has_more.then(|| awaited.unwrap_or_else(|| self.context.gates.next_slot(began, Instant::now())));
        self.sweep = Sweep { slot, requests: 0 };
        Ok(())
    }
}
