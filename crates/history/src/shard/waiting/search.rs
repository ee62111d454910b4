//! Which PENDING rows are read next, and why.
//!
//! A backlog that is too long for the memory is read in pieces, each going on where the last one has ended, round and
//! round. So a row is read about once however long the backlog is, and none waits for ever behind newer ones.

use base::{Cell, CellRange};
use bytes::Bytes;
use storage::{Kv, KvError, Pairs};

use crate::table::pending;
use crate::table::scan::{CellScan, cell_of};

/// Why rows are read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::shard) enum Aim {
    /// Those cells again in which tasks were skipped, since workers might have had them.
    Skipped,
    /// Until queues that were cut have enough again; all rows at most.
    Refill,
    /// All rows.
    All,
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
    /// The scan ends with the last cell.
    is_to_end: bool,
    /// The cells before the place where it began.
    rest: Option<CellScan>,
}

pub(in crate::shard) struct Search {
    cells: CellRange,
    pass: Option<Pass>,
    /// Begins once the log is applied up to this index.
    wanted: Option<(Aim, u64)>,
    /// Where the last refill has ended.
    cursor: Option<Bytes>,
    /// The last cell in which a task was skipped.
    skipped: Option<Cell>,
    /// Since the first cell each piece has begun where the one before had ended.
    is_unbroken: bool,
}

impl Search {
    pub(in crate::shard) fn new(cells: CellRange) -> Self {
        Self { cells, pass: None, wanted: None, cursor: None, skipped: None, is_unbroken: false }
    }

    pub(in crate::shard) fn want(&mut self, aim: Aim, index: u64) {
        // It takes the place of what is wanted or under way, and has to do that too.
        self.wanted = Some((if self.is_idle() { aim } else { Aim::All }, index));
    }

    pub(in crate::shard) fn is_idle(&self) -> bool {
        self.pass.is_none() && self.wanted.is_none()
    }

    /// The index of the log that the next pass waits for.
    pub(in crate::shard) fn awaited(&self) -> Option<u64> {
        self.wanted.map(|(_, index)| index)
    }

    pub(super) fn is_under_way(&self) -> bool {
        self.pass.is_some()
    }

    pub(in crate::shard) fn has_skipped_some(&self) -> bool {
        self.skipped.is_some()
    }

    pub(super) fn skip(&mut self, cell: Cell) {
        self.skipped = self.skipped.max(Some(cell));
    }

    /// Begins what is wanted. Says whether that is at the first cell.
    pub(super) fn begin(&mut self) -> bool {
        let Some((aim, _)) = self.wanted.take() else { return false };
        let up_to = |last: u16| CellScan::new(CellRange { start: self.cells.start, end: last + 1 });
        let mut pass = Pass { aim, scan: CellScan::new(self.cells), is_to_end: true, rest: None };
        match (aim, self.skipped, &self.cursor) {
            (Aim::Skipped, Some(last), _) => (pass.scan, pass.is_to_end) = (up_to(last.index()), false),
            (Aim::Refill, _, Some(cursor)) => {
                pass.scan.return_to(cursor.clone());
                pass.rest = Some(up_to(cell_of(cursor)));
            }
            _ => {}
        }
        if aim != Aim::Refill {
            self.skipped = None;
        }
        let is_at_first = pass.rest.is_none();
        self.is_unbroken |= is_at_first;
        self.pass = Some(pass);
        is_at_first
    }

    /// The next rows; `None` without a pass.
    pub(super) fn slice(&mut self, kv: &dyn Kv) -> Result<Option<Pairs>, KvError> {
        self.pass.as_mut().map(|pass| pass.scan.slice(kv, pending::range)).transpose()
    }

    /// With so many rows the next slice is full.
    pub(super) fn rows_max(&self) -> usize {
        self.pass.as_ref().map_or(0, |pass| pass.scan.rows_max())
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
        let round = if self.is_unbroken && is_to_end { Round::Whole } else { Round::Partial };
        self.is_unbroken = rest.is_some();
        self.pass = rest.map(|scan| Pass { aim, scan, is_to_end: false, rest: None });
        Some(round)
    }
}
