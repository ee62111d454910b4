//! A request is a copy of what its run has, and a schedule has one input for all its starts: 64 shards with 64 errands each could
//! hold gigabytes. So a large one needs room in an allowance of the node, from before it asks for a place until it is answered.
//!
//! One that finds none is dropped, and made again when its turn has come. Meanwhile it counts as under way.
//! Why there is so little room: `docs/rfd/0079-large-errands-give-way.md`.

use std::collections::VecDeque;
use std::sync::Arc;

use base::Reached;
use consensus::{Allowance, Claim};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;

use super::Lane;

/// Of a shard.
#[derive(Default)]
pub(in crate::shard) struct LargeErrands {
    /// With the bytes that they count for, oldest first.
    line: VecDeque<(Lane, usize)>,
    /// Of the first in line. Only one, so that shards take turns.
    claim: Option<Claim>,
    /// Wakes the loop when that is granted.
    pub(in crate::shard) awaited: FuturesUnordered<BoxFuture<'static, ()>>,
}

pub(super) enum Room {
    NotNeeded,
    Granted(Claim),
    InLine,
}

impl LargeErrands {
    /// It counts for each copy, as it will at its receiver, whose shard most likely has as many as this one.
    pub(super) fn ask(
        &mut self,
        allowance: &Arc<Allowance>,
        lane: &Lane,
        bytes: usize,
        copies: impl FnOnce() -> usize,
    ) -> Room {
        if (bytes as u64) < allowance.large_bytes_min() {
            return Room::NotNeeded;
        }
        self.line.push_back((lane.clone(), bytes * copies().max(1)));
        if self.line.len() == 1
            && let Some((_, claim)) = self.next(allowance)
        {
            return Room::Granted(claim);
        }
        Reached::ErrandWaitedForRoom.note();
        metrics::ERRANDS_IN_LINE.add([], 1);
        Room::InLine
    }

    /// The first in line, if it has room. If not, the loop is woken when it has.
    pub(super) fn next(&mut self, allowance: &Arc<Allowance>) -> Option<(Lane, Claim)> {
        let (_, bytes) = self.line.front()?;
        let claim = self.claim.take().unwrap_or_else(|| allowance.claim(*bytes, || 1).expect("it is large"));
        if claim.is_granted() {
            self.awaited.clear();
            return self.line.pop_front().map(|(lane, _)| (lane, claim));
        }
        if self.awaited.is_empty() {
            self.awaited.push(Box::pin(claim.decided()));
        }
        self.claim = Some(claim);
        None
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use consensus::Terms;

    use super::*;
    use crate::run::WorkflowKey;

    #[tokio::test(start_paused = true)]
    async fn one_counts_for_each_copy_but_is_large_by_itself() {
        let at_once = |bytes, copies| {
            let terms = Terms { bytes_max: 600, large_bytes_min: 100, lapses_after: Duration::from_secs(1) };
            let (allowance, mut errands) = (Allowance::new(terms), LargeErrands::default());
            let lane = |event_id| Lane { run: WorkflowKey::new("ns", "w").run("r"), event_id };
            let rooms: Vec<_> = (0..10).map(|id| errands.ask(&allowance, &lane(id), bytes, || copies)).collect();
            rooms.iter().filter(|room| !matches!(room, Room::InLine)).count()
        };
        assert_eq!([at_once(100, 1), at_once(100, 3), at_once(99, 3)], [6, 2, 10]);
    }
}
