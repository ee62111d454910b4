//! Which PENDING rows are read next, and why.
//!
//! A backlog that is too long for the memory is read in pieces, each going on where the last one has ended, round and
//! round. So a row is read about once however long the backlog is, and none waits for ever behind newer ones.
//!
//! Tasks that were under way at a change of leader must not wait for such a round. Their rows are recent, and a *glance* finds them
//! first. See `docs/rfd/0056-glances.md`.

use base::CellRange;
use bytes::Bytes;
use storage::{Kv, KvError, Pairs};

use crate::table::cells::CellSet;
use crate::table::pending;
use crate::table::scan::{CellScan, cell_of};

/// Why rows are read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::shard) enum Aim {
    /// Until queues that were cut have enough again; all rows at most.
    Refill,
    /// These cells, which have all tasks of some short queues.
    Fetch(CellSet),
    /// All rows.
    All,
    /// The recent ones that list no tasks, before all are read: the leader is new, or has skipped some tasks.
    Glance,
}

/// Where a pass begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::shard) enum Course {
    /// With a new round.
    FromFirst,
    /// Where the last refill has ended.
    Onward,
    /// Outside of the round, which goes on afterwards.
    Aside,
}

/// How much was read since the search was last at the first cell.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::shard) enum Round {
    /// Each row once, by one pass or by many.
    Whole,
    Partial,
}

struct Pass {
    aim: Aim,
    scan: CellScan,
    /// The scan is part of a round, and ends with the last cell.
    is_to_end: bool,
    /// The cells before the place where it began.
    rest: Option<CellScan>,
}

pub(in crate::shard) struct Search {
    cells: CellRange,
    /// Of the newest files, into which a glance looks.
    glance_bytes: u64,
    pass: Option<Pass>,
    /// Begins once the log is applied up to this index.
    wanted: Option<(Aim, u64)>,
    /// Where the last refill has ended.
    cursor: Option<Bytes>,
    /// So many tasks were left in the rows, since workers might have had them.
    skipped: usize,
    /// Since the first cell each piece has begun where the one before had ended.
    is_unbroken: bool,
}

impl Search {
    pub(in crate::shard) fn new(cells: CellRange, glance_bytes: u64) -> Self {
        Self { cells, glance_bytes, pass: None, wanted: None, cursor: None, skipped: 0, is_unbroken: false }
    }

    /// Only a glance may take the place of what is wanted or under way: all rows are read after it.
    pub(in crate::shard) fn want(&mut self, aim: Aim, index: u64) {
        debug_assert!(self.is_idle() || aim == Aim::Glance);
        self.wanted = Some((aim, index));
    }

    pub(in crate::shard) fn is_idle(&self) -> bool {
        self.pass.is_none() && self.wanted.is_none()
    }

    /// The index of the log that the next pass waits for.
    pub(in crate::shard) fn awaited(&self) -> Option<u64> {
        self.wanted.as_ref().map(|(_, index)| *index)
    }

    pub(super) fn is_under_way(&self) -> bool {
        self.pass.is_some()
    }

    pub(super) fn is_glancing(&self) -> bool {
        self.pass.as_ref().is_some_and(|pass| pass.aim == Aim::Glance)
    }

    pub(super) fn skipped(&self) -> usize {
        self.skipped
    }

    /// Tasks were skipped, and no pass is wanted yet that would find them.
    pub(in crate::shard) fn owes_a_pass(&self) -> bool {
        self.skipped > 0 && self.wanted.is_none()
    }

    pub(super) fn skip(&mut self) {
        self.skipped += 1;
    }

    /// Begins what is wanted.
    pub(super) fn begin(&mut self) -> Option<Course> {
        let (aim, _) = self.wanted.take()?;
        let (mut scan, mut rest, mut course) = (CellScan::new(self.cells), None, Course::FromFirst);
        match (&aim, &self.cursor) {
            (Aim::Glance, _) => scan = CellScan::recent(self.cells, self.glance_bytes),
            (Aim::Refill, Some(cursor)) => {
                scan.return_to(cursor.clone());
                let before = CellRange { end: cell_of(cursor) + 1, ..self.cells };
                (rest, course) = (Some(CellScan::new(before)), Course::Onward);
            }
            (Aim::Fetch(cells), _) => (scan, course) = (CellScan::among(self.cells, cells.clone()), Course::Aside),
            (Aim::Refill | Aim::All, _) => {}
        }
        if aim == Aim::Glance {
            self.skipped = 0;
        }
        self.is_unbroken |= course == Course::FromFirst;
        self.pass = Some(Pass { is_to_end: aim != Aim::Glance, aim, scan, rest });
        Some(course)
    }

    /// The next rows; `None` without a pass.
    pub(super) fn slice(&mut self, kv: &dyn Kv) -> Result<Option<Pairs>, KvError> {
        self.pass.as_mut().map(|pass| pass.scan.slice(kv, pending::range)).transpose()
    }

    /// With so many rows the next slice is a whole piece of work.
    pub(super) fn rows_of_full_piece(&self) -> usize {
        self.pass.as_ref().map_or(0, |pass| pass.scan.rows_of_full_piece())
    }

    /// The next slice begins with this row of the last one, which had `used` before it.
    pub(super) fn give_back(&mut self, key: Bytes, used: usize) {
        if let Some(pass) = &mut self.pass {
            pass.scan.give_back(key, used);
        }
    }

    /// Ends the pass if it is a refill, and says whether it was. The next one begins with this row.
    pub(super) fn end_refill_at(&mut self, key: &Bytes) -> bool {
        let is_refill = self.pass.take_if(|pass| pass.aim == Aim::Refill).is_some();
        if is_refill {
            self.cursor = Some(key.clone());
        }
        is_refill
    }

    /// All of a slice was used. Returns the round that has ended with it.
    pub(super) fn advance(&mut self) -> Option<Round> {
        let Pass { aim, is_to_end, rest, .. } = self.pass.take_if(|pass| pass.scan.is_done())?;
        if matches!(aim, Aim::Fetch(_)) {
            return None;
        }
        let round = if self.is_unbroken && is_to_end { Round::Whole } else { Round::Partial };
        self.is_unbroken = rest.is_some();
        self.pass = rest.map(|scan| Pass { aim, scan, is_to_end: false, rest: None });
        Some(round)
    }
}

#[cfg(test)]
mod tests {
    use base::Cell;
    use storage::MemoryKv;

    use super::*;

    #[test]
    fn a_fetch_ends_no_round_and_forgets_nothing_that_was_skipped() {
        let (mut search, kv) = (Search::new(CellRange { start: 0, end: 4 }, 0), MemoryKv::new());
        let begin = |search: &mut Search, aim| {
            search.want(aim, 0);
            search.begin()
        };
        assert_eq!(begin(&mut search, Aim::Refill), Some(Course::FromFirst));
        search.skip();
        assert!(search.end_refill_at(&pending::range(Cell::new(2).unwrap()).0.into()));
        assert_eq!(begin(&mut search, Aim::Fetch([3].into_iter().collect())), Some(Course::Aside));
        search.slice(&kv).unwrap();
        assert_eq!((search.advance(), search.is_idle(), search.skipped()), (None, true, 1));
        assert_eq!(begin(&mut search, Aim::Refill), Some(Course::Onward));
        search.slice(&kv).unwrap();
        assert_eq!(search.advance(), Some(Round::Whole));
    }

    #[test]
    fn a_glance_finds_what_was_skipped_and_is_no_round() {
        let (mut search, kv) = (Search::new(CellRange { start: 0, end: 4 }, 0), MemoryKv::new());
        search.skip();
        assert!(search.owes_a_pass());
        search.want(Aim::Glance, 0);
        assert!(!search.owes_a_pass(), "or it would wait for ever later entries");
        search.begin();
        search.slice(&kv).unwrap();
        assert_eq!((search.is_glancing(), search.advance(), search.owes_a_pass()), (true, Some(Round::Partial), false));
    }
}
