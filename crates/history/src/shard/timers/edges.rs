//! The *edge* of each cell: before it the store has no wake-up but those that are near.
//!
//! One that is too early costs a read. None is ever too late.

use std::cell::LazyCell;
use std::collections::{BTreeSet, VecDeque};
use std::mem;

use base::{Cell, CellRange, Timestamp};

/// Of the keys at one edge, beside the first: 16 MiB for a lane of the node, however long its ids are.
const KEY_BYTES_MAX: usize = 4 << 10;

/// When a row fires, and its key. Decoded it would take three times the memory.
pub(super) type Row = (Timestamp, Box<[u8]>);

pub(super) struct Edge {
    pub(super) at: Timestamp,
    /// Those that come next, without a gap. The last is not believed: it is where the store is read again.
    pub(super) rows: VecDeque<Row>,
    /// The device has been asked for that.
    is_announced: bool,
}

impl Edge {
    /// Before all rows of this time.
    pub(super) fn at(at: Timestamp) -> Self {
        Self { at, rows: VecDeque::new(), is_announced: false }
    }

    /// Before the first of them; none is the end of the cell.
    pub(super) fn before(mut rows: VecDeque<Row>) -> Self {
        let Some(&(at, _)) = rows.front() else { return Self::at(Timestamp::MAX) };
        let mut bytes = 0;
        let too_many = rows.iter().skip(1).position(|(_, key)| {
            bytes += key.len();
            bytes > KEY_BYTES_MAX
        });
        rows.truncate(too_many.map_or(usize::MAX, |fitting| 1 + fitting));
        Self { rows, ..Self::at(at) }
    }

    pub(super) fn needs_store(&self) -> bool {
        self.rows.len() <= 1
    }
}

pub(super) struct Edges {
    first_cell: u16,
    cells: Vec<Edge>,
    /// Without the cells that have nothing more.
    order: BTreeSet<(Timestamp, Cell)>,
}

impl Edges {
    /// No cell has anything.
    pub(super) fn new(cells: CellRange) -> Self {
        let none = cells.cells().map(|_| Edge::at(Timestamp::MAX));
        Self { first_cell: cells.start, cells: none.collect(), order: BTreeSet::new() }
    }

    pub(super) fn first(&self) -> Option<(Timestamp, Cell)> {
        self.order.first().copied()
    }

    pub(super) fn of(&self, cell: Cell) -> &Edge {
        &self.cells[self.place(cell)]
    }

    /// Returns the one that it had.
    pub(super) fn set(&mut self, cell: Cell, edge: Edge) -> Edge {
        let (place, at) = (self.place(cell), edge.at);
        let before = mem::replace(&mut self.cells[place], edge);
        self.order.remove(&(before.at, cell));
        if at != Timestamp::MAX {
            self.order.insert((at, cell));
        }
        before
    }

    /// A row is not near, or not any more.
    pub(super) fn note(&mut self, cell: Cell, at: Timestamp) {
        let place = self.place(cell);
        match self.cells.get_mut(place) {
            Some(edge) if at <= edge.at => drop(self.set(cell, Edge::at(at))),
            Some(edge) => while edge.rows.pop_back_if(|(last, _)| at <= *last).is_some() {},
            // The cells of other shards are never read.
            None => {}
        }
    }

    /// A row is deleted. It would cost a look at its run.
    pub(super) fn forget(&mut self, cell: Cell, at: Timestamp, key: impl FnOnce() -> Vec<u8>) {
        let place = self.place(cell);
        let Some(edge) = self.cells.get_mut(place).filter(|edge| !edge.needs_store()) else { return };
        let first = edge.rows.partition_point(|(other, _)| *other < at);
        let mut same_time = edge.rows.range(first..).take_while(|(other, _)| *other == at);
        let key = LazyCell::new(key);
        if let Some(later) = same_time.position(|(_, other)| **other == **key) {
            edge.rows.remove(first + later);
        }
    }

    /// Names each of the first `count` that need the store once, if it is not behind `until`.
    pub(super) fn announce(&mut self, count: usize, until: Timestamp, mut each: impl FnMut(Cell, &Edge)) {
        let mut seen = 0;
        for &(at, cell) in &self.order {
            if at > until || seen == count {
                break;
            }
            let place = self.place(cell);
            let edge = &mut self.cells[place];
            seen += usize::from(edge.needs_store());
            if edge.needs_store() && !mem::replace(&mut edge.is_announced, true) {
                each(cell, edge);
            }
        }
    }

    fn place(&self, cell: Cell) -> usize {
        usize::from(cell.index().wrapping_sub(self.first_cell))
    }
}
