//! A scan of one table over many cells, in slices, so that no turn of whoever reads is long.

use std::iter;

use base::{Cell, CellRange};
use bytes::Bytes;
use storage::{Ahead, Depth, Kv, KvError, Pairs, Scan};

use super::cells::CellSet;

/// Cells looked at in one slice; most have nothing. No read goes further: what was deleted and not yet compacted away
/// costs as much to pass over as what is there.
const CELLS_PER_SLICE: u16 = 128;
/// Of those, so many are read. On a full node each may cost a block of every file, and requests wait for the slice.
pub(crate) const READS_PER_SLICE: usize = 32;
/// After so many without rows, one behind the other, the store is asked where the next row of any table is.
const EMPTY_CELLS_USUAL: usize = 8;
/// The device is asked for a cell so many cells before its turn.
pub(crate) const CELLS_AHEAD: u16 = 16;
/// Rows returned by one slice, at most.
pub(crate) const ROWS_PER_SLICE: usize = 256;
/// The same of recent rows, most of which their reader passes over.
const RECENT_ROWS_PER_SLICE: usize = 8 * ROWS_PER_SLICE;
/// And so many may be, however few of the last one were used.
const ROWS_PER_SLICE_MIN: usize = 16;
/// It also ends with the row that brings it to so many bytes: one with a memo may have megabytes.
const BYTES_PER_SLICE: usize = 1 << 20;

/// Goes through cells, and leaps over those in which the store has nothing at all.
pub(crate) struct CellWalk {
    cells: CellRange,
    /// None: all of them.
    among: Option<CellSet>,
    next_cell: u16,
    /// Cells without rows just before `next_cell`, up to `empty_max`.
    empty: usize,
    /// Doubles whenever the store was asked in vain: that reads every file, and a full one has rows in every cell.
    empty_max: usize,
}

impl CellWalk {
    pub(crate) fn new(cells: CellRange) -> Self {
        Self { cells, among: None, next_cell: cells.start, empty: 0, empty_max: EMPTY_CELLS_USUAL }
    }

    fn among(cells: CellRange, among: CellSet) -> Self {
        let start = among.first_from(cells.start).unwrap_or(cells.end);
        Self { among: Some(among), ..Self::new(CellRange { start, ..cells }) }
    }

    /// The first of the walk that is `start` or later, or the end.
    fn first_from(&self, start: u16) -> u16 {
        self.among.as_ref().map_or(Some(start), |among| among.first_from(start)).unwrap_or(u16::MAX).min(self.cells.end)
    }

    pub(crate) fn is_done(&self) -> bool {
        self.next_cell >= self.cells.end
    }

    /// Of a slice that begins now.
    pub(crate) fn slice_end(&self) -> u16 {
        self.cells.end.min(self.next_cell.saturating_add(CELLS_PER_SLICE))
    }

    /// The one that is to be read, unless it is behind the slice.
    pub(crate) fn cell(&mut self, kv: &dyn Kv, slice_end: u16) -> Result<Option<Cell>, KvError> {
        if self.next_cell < slice_end && self.empty == self.empty_max {
            let used = next_used(kv, self.next_cell, slice_end)?;
            self.empty_max = if used == self.next_cell { 2 * self.empty_max } else { EMPTY_CELLS_USUAL };
            self.empty = if used < slice_end { 0 } else { self.empty_max };
            self.next_cell = self.first_from(used);
        }
        Ok(Cell::new(self.next_cell).filter(|_| self.next_cell < slice_end))
    }

    /// Those that the device is asked for before it is read.
    pub(crate) fn ahead(&self) -> impl Iterator<Item = Cell> {
        let all = iter::successors(Some(self.next_cell), |cell| Some(self.first_from(cell + 1)));
        let announced = if self.next_cell == self.cells.start { 0 } else { CELLS_AHEAD };
        let next = all.take(usize::from(CELLS_AHEAD) + 1).skip(announced.into());
        next.filter(|cell| *cell < self.cells.end).filter_map(Cell::new)
    }

    /// It was read.
    pub(crate) fn leave(&mut self, had_rows: bool) {
        self.empty = if had_rows { 0 } else { self.empty + 1 };
        self.next_cell = self.first_from(self.next_cell + 1);
    }

    /// It has more rows than were read, and is the next again.
    fn return_to(&mut self, cell: u16) {
        (self.next_cell, self.empty) = (cell, 0);
    }
}

pub(crate) struct CellScan {
    walk: CellWalk,
    /// Where to go on in its cell.
    start: Option<Bytes>,
    /// Of the next slice. Doubles with each of which nothing is given back.
    rows_max: usize,
    depth: Depth,
}

impl CellScan {
    pub(crate) fn new(cells: CellRange) -> Self {
        Self { walk: CellWalk::new(cells), start: None, rows_max: ROWS_PER_SLICE, depth: Depth::All }
    }

    /// It may leave out all but what was written with the last `bytes` of files, or since.
    pub(crate) fn recent(cells: CellRange, bytes: u64) -> Self {
        Self { rows_max: RECENT_ROWS_PER_SLICE, depth: Depth::Recent(bytes), ..Self::new(cells) }
    }

    /// Of those `cells` only some are read.
    pub(crate) fn among(cells: CellRange, among: CellSet) -> Self {
        Self { walk: CellWalk::among(cells, among), ..Self::new(cells) }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.walk.is_done()
    }

    /// For [`return_to`](Self::return_to) of another scan: where this one is.
    pub(crate) fn cursor(self) -> Option<Bytes> {
        let cell = self.walk.next_cell.to_be_bytes();
        (!self.is_done()).then(|| self.start.unwrap_or_else(|| cell.to_vec().into()))
    }

    /// The next slice begins with the row of this key, which the last one gave.
    pub(crate) fn return_to(&mut self, key: Bytes) {
        self.walk.return_to(cell_of(&key));
        self.start = Some(key);
    }

    /// The same for who could use only the `used` rows before it. The next slice has few more than that: what is
    /// given back is read again, and else each row would be many times.
    pub(crate) fn give_back(&mut self, key: Bytes, used: usize) {
        self.return_to(key);
        self.rows_max = (used + used / 4).clamp(ROWS_PER_SLICE_MIN, self.rows_usual());
    }

    fn rows_usual(&self) -> usize {
        if matches!(self.depth, Depth::Recent(_)) { RECENT_ROWS_PER_SLICE } else { ROWS_PER_SLICE }
    }

    /// With so many rows the next slice is a whole piece of work.
    pub(crate) fn rows_of_full_piece(&self) -> usize {
        self.rows_max.min(ROWS_PER_SLICE)
    }

    /// The next rows. `range` gives the keys of a cell: from, and up to but without.
    pub(crate) fn slice(&mut self, kv: &dyn Kv, range: impl Fn(Cell) -> (Vec<u8>, Vec<u8>)) -> Result<Pairs, KvError> {
        let (slice_end, mut rows, mut bytes) = (self.walk.slice_end(), Pairs::new(), 0);
        for _ in 0..READS_PER_SLICE {
            let Some(cell) = self.walk.cell(kv, slice_end)? else { break };
            self.walk.ahead().for_each(|later| kv.read_ahead(Ahead::From(&range(later).0)));
            let ((start, end), limit) = (range(cell), self.rows_max - rows.len());
            let start = Bytes::from(start).max(self.start.take().unwrap_or_default());
            let page =
                kv.scan(&Scan::range(start, end, limit).up_to_bytes(BYTES_PER_SLICE - bytes).to_depth(self.depth))?;
            bytes += page.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>();
            self.start =
                page.last().filter(|_| page.len() == limit || bytes >= BYTES_PER_SLICE).map(|(key, _)| behind(key));
            let had_rows = !page.is_empty();
            rows.extend(page);
            if self.start.is_some() {
                self.walk.return_to(cell.index());
                break;
            }
            self.walk.leave(had_rows);
        }
        self.rows_max = (2 * self.rows_max).min(self.rows_usual());
        Ok(rows)
    }
}

/// The next cell that has rows in any table, or `end`: in a small store, few have.
fn next_used(kv: &dyn Kv, start: u16, end: u16) -> Result<u16, KvError> {
    let next = kv.scan(&Scan::range(start.to_be_bytes().to_vec(), end.to_be_bytes().to_vec(), 1).without_values())?;
    Ok(next.first().map_or(end, |(key, _)| cell_of(key)))
}

pub(crate) fn cell_of(key: &Bytes) -> u16 {
    u16::from_be_bytes(*key.first_chunk().expect("keys begin with their cell"))
}

/// The first key that is larger.
fn behind(key: &Bytes) -> Bytes {
    [&key[..], &[0]].concat().into()
}

#[cfg(test)]
mod tests {
    use std::ops::Bound;
    use std::sync::atomic::{AtomicU16, AtomicUsize, Ordering};
    use std::sync::{Arc, Mutex};

    use storage::{Batch, KvSnapshot, MemoryKv, Urgency};

    use super::*;

    fn range(cell: Cell) -> (Vec<u8>, Vec<u8>) {
        (cell.to_be_bytes().to_vec(), (cell.index() + 1).to_be_bytes().to_vec())
    }

    /// Knows how many reads there were, and how many cells the widest went over.
    #[derive(Default)]
    struct CountedReads {
        kv: MemoryKv,
        reads: AtomicUsize,
        widest: AtomicU16,
        announced: Mutex<Vec<u16>>,
    }

    impl Kv for CountedReads {
        fn get(&self, key: &[u8]) -> Result<Option<Bytes>, KvError> {
            self.kv.get(key)
        }

        fn scan(&self, scan: &Scan) -> Result<Pairs, KvError> {
            let (Bound::Included(start), Bound::Excluded(end)) = (&scan.start, &scan.end) else {
                panic!("this goes over more than it needs: {scan:?}");
            };
            self.reads.fetch_add(1, Ordering::Relaxed);
            self.widest.fetch_max(cell_of(end) - cell_of(start), Ordering::Relaxed);
            self.kv.scan(scan)
        }

        fn read_ahead(&self, (Ahead::Row(key) | Ahead::From(key)): Ahead<'_>) {
            self.announced.lock().unwrap().push(cell_of(&key.to_vec().into()));
        }

        fn write(&self, batch: Batch) -> Result<(), KvError> {
            self.kv.write(batch)
        }

        fn make_room(&self) -> Result<bool, KvError> {
            Ok(true)
        }

        fn is_short_of_room(&self) -> bool {
            false
        }

        fn snapshot(&self) -> Result<Arc<dyn KvSnapshot>, KvError> {
            self.kv.snapshot()
        }

        fn checkpoint_with(&self, urgency: Urgency) -> Result<(), KvError> {
            self.kv.checkpoint_with(urgency)
        }
    }

    #[test]
    fn a_slice_has_few_rows_when_they_are_large() {
        let (kv, mut batch) = (MemoryKv::new(), Batch::default());
        let keys: Vec<_> = (0..8).map(|number| Bytes::from(vec![0, number / 4, number])).collect();
        keys.iter().for_each(|key| batch.put(key.clone(), vec![0; BYTES_PER_SLICE / 3]));
        kv.write(batch).unwrap();
        let mut scan = CellScan::new(CellRange { start: 0, end: 2 });
        for expected in keys.chunks(3) {
            assert!(scan.slice(&kv, range).unwrap().iter().map(|(key, _)| key).eq(expected));
        }
        assert!(scan.is_done());
    }

    #[test]
    fn who_uses_few_rows_of_a_slice_gets_few_until_it_uses_them_all() {
        let (kv, mut batch) = (MemoryKv::new(), Batch::default());
        let keys: Vec<_> = (0..8).flat_map(|cell| (0..250).map(move |row| Bytes::from(vec![0, cell, row]))).collect();
        keys.iter().for_each(|key| batch.put(key.clone(), vec![]));
        kv.write(batch).unwrap();
        let mut scan = CellScan::new(CellRange { start: 0, end: 8 });
        let mut seen = Vec::new();
        let sizes = [16, 16, 16, 0, 999, 999, 999, 999, 999, 999].map(|usable| {
            let rows = scan.slice(&kv, range).unwrap();
            if let Some((key, _)) = rows.get(usable) {
                scan.give_back(key.clone(), usable);
            }
            seen.extend(rows.iter().take(usable).map(|(key, _)| key.clone()));
            rows.len()
        });
        assert_eq!(sizes, [256, 20, 20, 20, 16, 32, 64, 128, 256, 256]);
        assert_eq!(seen, keys[..seen.len()]);
    }

    #[test]
    fn unused_cells_are_passed_over_with_one_read_for_each_slice() {
        let kv = CountedReads::default();
        let mut scan = CellScan::new(CellRange { start: 0, end: 1000 });
        let mut slices = 0;
        while !scan.is_done() {
            assert_eq!(scan.slice(&kv, range).unwrap(), Pairs::new());
            slices += 1;
        }
        assert_eq!(slices, 1000_u16.div_ceil(CELLS_PER_SLICE));
        assert_eq!(kv.widest.into_inner(), CELLS_PER_SLICE);
        assert_eq!(kv.reads.into_inner(), EMPTY_CELLS_USUAL + usize::from(slices));
    }

    #[test]
    fn where_every_cell_is_used_slices_are_short_and_hardly_any_read_tries_to_pass_some_over() {
        let kv = CountedReads::default();
        let mut batch = Batch::default();
        (0..1000_u16).for_each(|cell| batch.put(cell.to_be_bytes().to_vec(), Bytes::new()));
        kv.write(batch).unwrap();
        let other_table = |cell: Cell| ([&cell.to_be_bytes()[..], &[1]].concat(), range(cell).1);
        let mut scan = CellScan::new(CellRange { start: 0, end: 1000 });
        let mut slices = 0;
        while !scan.is_done() {
            assert_eq!(scan.slice(&kv, other_table).unwrap(), Pairs::new());
            slices += 1;
        }
        assert_eq!((slices, kv.reads.into_inner()), (1000_usize.div_ceil(READS_PER_SLICE), 1000 + 6));
    }

    #[test]
    fn of_some_cells_each_is_announced_and_read_once_and_no_other() {
        let (kv, mut batch) = (CountedReads::default(), Batch::default());
        (0..1000_u16).for_each(|cell| batch.put(cell.to_be_bytes().to_vec(), Bytes::new()));
        kv.write(batch).unwrap();
        let among: Vec<u16> = (7..40).chain((300..1000).step_by(70)).collect();
        let mut scan = CellScan::among(CellRange { start: 0, end: 1000 }, among.iter().copied().collect());
        let mut seen = Vec::new();
        while !scan.is_done() {
            seen.extend(scan.slice(&kv, range).unwrap().iter().map(|(key, _)| cell_of(key)));
        }
        assert_eq!((&seen, kv.reads.into_inner()), (&among, among.len()));
        assert_eq!(kv.announced.into_inner().unwrap(), among);
        assert!(CellScan::among(CellRange { start: 0, end: 1000 }, CellSet::default()).is_done());
    }

    #[test]
    fn slices_give_every_row_of_the_cells_once() {
        let kv = MemoryKv::new();
        let mut batch = Batch::default();
        let mut expected = Vec::new();
        for cell in 0..300_u16 {
            let count: u16 = match cell {
                7 => 1000,
                20..=160 => 0,
                _ => 2,
            };
            for row in 0..count {
                let key = [cell.to_be_bytes(), row.to_be_bytes()].concat();
                batch.put(key.clone(), Bytes::new());
                if (5..200).contains(&cell) {
                    expected.push(key);
                }
            }
        }
        kv.write(batch).unwrap();
        let mut scan = CellScan::new(CellRange { start: 5, end: 200 });
        let mut seen = Vec::new();
        while !scan.is_done() {
            let mut rows = scan.slice(&kv, range).unwrap();
            // Not all of a slice need be used.
            if rows.len() > 100 {
                scan.return_to(rows[100].0.clone());
                rows.truncate(100);
            }
            seen.extend(rows.into_iter().map(|(key, _)| key.to_vec()));
        }
        assert_eq!(seen, expected);
    }
}
