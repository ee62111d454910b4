//! The wake-ups of one lane that are near. See `docs/rfd/0051-edges.md`.
//!
//! Each cell has its rows in the order of their times, and this is their merge: the cell with the earliest [edge](super::edges) is
//! next, once that is within *reach*. A read costs a block of each file that has rows of its time, so that the rows behind the near ones stay at the edge.
//! Rows of batches that are not applied are remembered until a read can see them.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::time::Duration;

use base::{Cell, CellRange, Planted, Timestamp};
use storage::{Ahead, Kv, Scan};

use super::TimerError;
use super::edges::{Edge, Edges, Row};
use crate::run::RunKey;
use crate::table::scan::{CELLS_AHEAD, CellWalk, READS_PER_SLICE, ROWS_PER_SLICE};
use crate::table::timer::{self, Lane};

/// About half of a block.
const ROWS_PER_READ: usize = 32;
/// Nobody waits for removals, but requests do for a slice.
const READS_PER_SLICE_OF_RETENTION: usize = 4;
/// No cell is read while there are so many: more than a batch of removals, and those that are read ahead behind it.
const OVERDUE_MAX: usize = 256;

pub(super) struct Window {
    lane: Lane,
    length: Duration,
    entries_max: usize,
    near: BTreeSet<(Timestamp, RunKey)>,
    /// Removals that were due when they were found. They go first, and as they came: those of one cell share their blocks.
    overdue: VecDeque<(Timestamp, RunKey)>,
    /// Up to where rows are wanted in memory. It is put a length ahead when half of that is left.
    reach: Timestamp,
    /// The cells of which nothing is known yet.
    unread: CellWalk,
    edges: Edges,
    /// Of each cell the first row that has fired and stayed, and with which proposal the store has all of those.
    retries: BTreeMap<Cell, (Timestamp, u64)>,
    /// Rows that are not `near`, and that the store may not have until this proposal is applied.
    unapplied: VecDeque<(u64, Timestamp, RunKey)>,
    /// The last proposal that wrote a row.
    armed_seq: u64,
    applied_seq: u64,
}

impl Window {
    /// Knows nothing before the first [`Window::scan_slice`].
    pub(super) fn new(lane: Lane, cells: CellRange, length: Duration, entries_max: usize) -> Self {
        let unread = if Planted::ForgetTimers.is_on() { CellRange { start: cells.end, ..cells } } else { cells };
        Self {
            lane,
            length,
            entries_max,
            near: BTreeSet::new(),
            overdue: VecDeque::new(),
            reach: Timestamp::ZERO,
            unread: CellWalk::new(unread),
            edges: Edges::new(cells),
            retries: BTreeMap::new(),
            unapplied: VecDeque::new(),
            armed_seq: 0,
            applied_seq: 0,
        }
    }

    /// A row was written by proposal `seq`.
    pub(super) fn arm(&mut self, at: Timestamp, run: &RunKey, seq: u64) {
        self.armed_seq = seq;
        if at <= self.reach {
            self.insert(at, run.clone());
        } else {
            self.leave(at, run.clone());
        }
    }

    pub(super) fn disarm(&mut self, at: Timestamp, run: &RunKey) {
        if !self.near.remove(&(at, run.clone())) {
            self.edges.forget(run.workflow.cell, at, || timer::key(self.lane.at(at), run));
        }
    }

    /// The row has fired and stays. It comes again when the reach moves.
    pub(super) fn retry(&mut self, at: Timestamp, run: &RunKey) {
        let first = self.retries.get(&run.workflow.cell).map_or(at, |(first, _)| at.min(*first));
        self.retries.insert(run.workflow.cell, (first, self.armed_seq));
    }

    pub(super) fn applied(&mut self, applied_seq: u64) {
        self.applied_seq = applied_seq;
        while self.unapplied.front().is_some_and(|(seq, ..)| *seq <= applied_seq) {
            self.unapplied.pop_front();
        }
    }

    /// Reads a few cells, if any is wanted. Says whether there is more.
    pub(super) fn scan_slice(&mut self, kv: &dyn Kv, now: Timestamp) -> Result<bool, TimerError> {
        self.follow(now);
        let (lane, slice_end, mut rows, mut reads) = (self.lane, self.unread.slice_end(), 0, 0);
        let reads_max = if lane == Lane::Timer { READS_PER_SLICE } else { READS_PER_SLICE_OF_RETENTION };
        let announce = |cell, edge: &Edge| kv.read_ahead(Ahead::From(&key_of(lane, cell, edge)));
        while rows < ROWS_PER_SLICE && reads < reads_max && self.overdue.len() < OVERDUE_MAX {
            if !self.unread.is_done() {
                let Some(cell) = self.unread.cell(kv, slice_end)? else { break };
                let first = Edge::at(Timestamp::ZERO);
                self.unread.ahead().for_each(|later| announce(later, &first));
                let taken = self.read_first(kv, cell, now)?;
                self.unread.leave(taken > 0 || self.edges.of(cell).at != Timestamp::MAX);
                (rows, reads) = (rows + taken, reads + 1);
                continue;
            }
            let Some((at, cell)) = self.wanted() else { break };
            if !self.edges.of(cell).needs_store() {
                let known = self.edges.set(cell, Edge::at(Timestamp::MAX)).rows;
                rows += self.take(cell, known, true, now)?;
            } else if self.take_unapplied(cell, at) {
                rows += 1;
            } else {
                self.edges.announce(CELLS_AHEAD.into(), self.reach, announce);
                rows += self.read(kv, cell, key_of(lane, cell, self.edges.of(cell)), now)?;
                reads += 1;
            }
        }
        Ok(self.has_reads())
    }

    /// The next wake-up, if it is due.
    pub(super) fn pop_due(&mut self, now: Timestamp) -> Option<(Timestamp, RunKey)> {
        self.nth(0).filter(|(at, _)| *at <= now)?;
        self.overdue.pop_front().or_else(|| self.near.pop_first())
    }

    /// When the wake-up is due that has so many before it; never, if it is not near.
    pub(super) fn due_at(&self, before: usize) -> Timestamp {
        self.nth(before).map_or(Timestamp::MAX, |(at, _)| *at)
    }

    /// Whose wake-up has so many before it, if that is near.
    pub(super) fn run_at(&self, before: usize) -> Option<&RunKey> {
        self.nth(before).map(|(_, run)| run)
    }

    /// When [`Window::scan_slice`] has something to do.
    pub(super) fn next_slice(&self) -> Timestamp {
        if self.has_reads() { Timestamp::ZERO } else { self.reach - self.length / 2 }
    }

    fn nth(&self, before: usize) -> Option<&(Timestamp, RunKey)> {
        self.overdue.get(before).or_else(|| self.near.iter().nth(before - self.overdue.len()))
    }

    fn follow(&mut self, now: Timestamp) {
        if now + self.length / 2 >= self.reach {
            self.reach = now + self.length;
            self.retries.retain(|cell, (at, seq)| {
                self.edges.note(*cell, *at);
                *seq > self.applied_seq
            });
        }
        // The clock was set back. They would hold up those that are still due.
        if self.overdue.iter().any(|(at, _)| *at > now) {
            mem::take(&mut self.overdue).into_iter().for_each(|(at, run)| self.insert(at, run));
        }
    }

    fn has_reads(&self) -> bool {
        self.overdue.len() < OVERDUE_MAX && (!self.unread.is_done() || self.wanted().is_some())
    }

    /// Half of the room is left to new rows. Beyond that a cell is read only when its turn has come, and later rows give way.
    fn wanted(&self) -> Option<(Timestamp, Cell)> {
        let has_room = self.near.len() < self.entries_max / 2;
        let is_next = |at| self.near.first().is_none_or(|(first, _)| at < *first);
        self.edges.first().filter(|(at, _)| *at <= self.reach && (has_room || is_next(*at)))
    }

    /// One row at the edge, which stays. Taken along with those of the store, it could give way to one that has fired, again and again.
    fn take_unapplied(&mut self, cell: Cell, edge: Timestamp) -> bool {
        let place = self.unapplied.iter().position(|(_, at, run)| *at == edge && run.workflow.cell == cell);
        let row = place.and_then(|place| self.unapplied.remove(place));
        row.map(|(_, at, run)| self.insert(at, run)).is_some()
    }

    /// Of a cell of which nothing is known. Most have nothing near, and their first row is in one file where the next ones may be in all.
    fn read_first(&mut self, kv: &dyn Kv, cell: Cell, now: Timestamp) -> Result<usize, TimerError> {
        let start = timer::bound(cell, self.lane.at(Timestamp::ZERO));
        let first = self.page(kv, cell, start, 1)?.pop_front();
        match first {
            Some((at, key)) if at <= self.reach => self.read(kv, cell, key.into(), now),
            _ => {
                self.edges.set(cell, Edge::at(first.map_or(Timestamp::MAX, |(at, _)| at)));
                self.note_unapplied(cell);
                Ok(0)
            }
        }
    }

    /// From that key on. Says how many rows were near.
    fn read(&mut self, kv: &dyn Kv, cell: Cell, start: Vec<u8>, now: Timestamp) -> Result<usize, TimerError> {
        let rows_max = ROWS_PER_READ.min(self.entries_max.div_ceil(2));
        let page = self.page(kv, cell, start, rows_max + 1)?;
        let has_more = page.len() > rows_max;
        let taken = match page.front().map_or(Timestamp::MAX, |(at, _)| *at) {
            // Keys are not kept for what is far away.
            first if first > self.reach => {
                self.edges.set(cell, Edge::at(first));
                0
            }
            _ => self.take(cell, page, has_more, now)?,
        };
        self.note_unapplied(cell);
        Ok(taken)
    }

    fn page(&self, kv: &dyn Kv, cell: Cell, start: Vec<u8>, rows: usize) -> Result<VecDeque<Row>, TimerError> {
        let page = kv.scan(&Scan::range(start, timer::bound(cell, self.lane.at(Timestamp::MAX)), rows))?;
        page.iter()
            .map(|(key, _)| Ok((timer::fire_time(self.lane, key).ok_or(TimerError::Key)?, key[..].into())))
            .collect()
    }

    /// No read has seen those.
    fn note_unapplied(&mut self, cell: Cell) {
        for (_, at, _) in self.unapplied.iter().filter(|(.., run)| run.workflow.cell == cell) {
            self.edges.note(cell, *at);
        }
    }

    /// Moves the edge behind those of its next rows that are near, and says how many. If the cell `has_more`, the last of them stays.
    fn take(
        &mut self,
        cell: Cell,
        mut rows: VecDeque<Row>,
        has_more: bool,
        now: Timestamp,
    ) -> Result<usize, TimerError> {
        let count = rows.partition_point(|(at, _)| *at <= self.reach).min(rows.len() - usize::from(has_more));
        let near: Vec<_> = rows.drain(..count).collect();
        self.edges.set(cell, Edge::before(rows));
        for (_, key) in near {
            let (at, run) = timer::decode(self.lane, &key).ok_or(TimerError::Key)?;
            if self.lane == Lane::Retention && at <= now {
                self.overdue.push_back((at, run));
            } else {
                self.insert(at, run);
            }
        }
        Ok(count)
    }

    fn insert(&mut self, at: Timestamp, run: RunKey) {
        self.near.insert((at, run));
        if self.near.len() > self.entries_max
            && let Some((at, run)) = self.near.pop_last()
        {
            self.leave(at, run);
        }
    }

    /// The row is left to a later read, which may come before the store has it.
    fn leave(&mut self, at: Timestamp, run: RunKey) {
        self.edges.note(run.workflow.cell, at);
        if self.armed_seq > self.applied_seq {
            self.unapplied.push_back((self.armed_seq, at, run));
        }
    }
}

/// Where the store is read for an edge that needs it.
fn key_of(lane: Lane, cell: Cell, edge: &Edge) -> Vec<u8> {
    edge.rows.back().map_or_else(|| timer::bound(cell, lane.at(edge.at)), |(_, key)| key.to_vec())
}
