//! Errands for which there was no room are found again in the PENDING rows of their cells.
//!
//! A pass stands still while there is none, so that a run is read about once however many wait. If it stands for long,
//! errands that fail make room: their turn comes again with the next pass.

use std::time::Duration;

use tokio::time::Instant;

use super::{Errand, Errands, Place};
use crate::shard::leader::{Leader, Stop};
use crate::shard::waiting::LOADS_PER_SLICE;
use crate::table::pending;
use crate::table::scan::CellScan;

pub(super) struct Refill {
    scan: CellScan,
    /// All rows that it is meant to find are there once this proposal is applied.
    after_seq: u64,
    /// When it last had room, or made some.
    moved: Instant,
}

impl Errands {
    /// Whether no more than `entries_max` are left, if need be without those that fail.
    fn has_room(&mut self, refill: &mut Refill, entries_max: usize, patience: Duration) -> bool {
        let is_full = self.entries.len() > entries_max;
        if is_full && refill.moved.elapsed() < patience {
            return false;
        }
        refill.moved = Instant::now();
        if is_full {
            // A batch job has few, and gives them up by the count of their tries.
            self.entries.retain(|lane, entry| {
                let is_out = matches!(entry.place, Place::UnderWay | Place::Answered);
                let stays = entry.tries == 0 || is_out || matches!(entry.errand, Errand::Batch(_));
                if !stays {
                    self.left.insert(lane.run.workflow.cell);
                }
                stays
            });
            self.paused.retain(|(_, lane)| self.entries.contains_key(lane));
            self.repeated.waiting.retain(|lane| self.entries.contains_key(lane));
        }
        self.entries.len() <= entries_max
    }
}

impl Leader {
    /// One slice. Says whether there is another one now.
    pub(in crate::shard) fn refill_errands(&mut self) -> Result<bool, Stop> {
        if self.errands.refill.is_none() && !self.errands.left.is_empty() {
            let scan = CellScan::among(self.context.cells, std::mem::take(&mut self.errands.left));
            self.errands.refill = Some(Refill { scan, after_seq: self.committed_seq, moved: Instant::now() });
        }
        let may_read = self.store_has(self.errands.refill.as_ref().map_or(0, |refill| refill.after_seq));
        let Some(mut refill) = self.errands.refill.take_if(|_| may_read) else { return Ok(false) };
        let (half, patience) = (self.context.config.errands_max / 2, self.context.config.errand_retry_max);
        // Less than it fills up to, or a slice would be read for each errand that is done.
        let has_room = self.errands.has_room(&mut refill, half * 3 / 4, patience);
        if has_room {
            let (mut loaded, piece) = (0, self.toll.begin_piece());
            for (used, (key, value)) in refill.scan.slice(&*self.context.kv, pending::range)?.into_iter().enumerate() {
                if loaded == LOADS_PER_SLICE || self.toll.has_filled(piece) || self.errands.entries.len() > half {
                    refill.scan.give_back(key, used);
                    break;
                }
                let (run, found) = self.read_pending(&key, &value, &mut loaded)?;
                self.push_found_errands(&run, found);
            }
        }
        self.errands.refill = Some(refill).filter(|refill| !refill.scan.is_done());
        Ok(has_room)
    }
}

#[cfg(test)]
mod tests {
    use execution::schedule;

    use super::super::{Lane, Origin};
    use super::*;
    use crate::run::WorkflowKey;

    #[test]
    fn the_cell_of_each_errand_that_is_given_up_is_read() {
        let runs =
            ["fails", "fails too", "takes its place", "finds none"].map(|id| WorkflowKey::new("ns", id).run("r"));
        let cells = |places: &[usize]| places.iter().map(|place| runs[*place].workflow.cell.index()).collect();
        let (mut errands, errand) = (Errands::default(), Errand::Schedule(schedule::Errand::Start(1)));
        for (run, pause) in runs.iter().zip([1, 60].map(Duration::from_secs)) {
            errands.push(run, errand, Origin::Decided, 2);
            errands.sent(&Lane::new(run, errand));
            errands.pause(Lane::new(run, errand), pause, pause);
        }
        errands.push(&runs[2], errand, Origin::Decided, 2);
        assert_eq!(errands.left, cells(&[1]));
        let scan = CellScan::new(base::CellRange::part(0, 1));
        assert!(errands.has_room(&mut Refill { scan, after_seq: 0, moved: Instant::now() }, 1, Duration::ZERO));
        assert_eq!(errands.left, cells(&[0, 1]));
        errands.push(&runs[3], errand, Origin::Decided, 1);
        assert_eq!(errands.left, cells(&[0, 1, 3]));
    }
}
