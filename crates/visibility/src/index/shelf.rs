//! Where segments are kept: in the node's own store, beside what they are made from, so that
//! both come back from a crash together. Columns are read when a query needs them, and the
//! ones used last stay in memory.
//!
//! ```text
//! F2 00                              the index was complete once
//! F2 01 | segment                    IndexSegment
//! F2 02 | segment                    one bit per row that is not out of date; none: all are so
//! F2 03 | number                     IndexChanges: written, and in no segment yet
//! F2 04 | segment | column | piece   a piece of an IndexColumn, or of the Bloom filter
//! ```

mod columns;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use api::internal::{IndexChanges, IndexColumn, IndexColumnName, IndexOffsets, IndexRange, IndexSegment};
use bytes::Bytes;
use cluster::Allowance;
use prost::Message;
use storage::{Batch, Kv, KvError, Op, Scan};

pub(super) use self::columns::Held;
use super::bloom::{Bloom, Key};
use super::cache::{Cache, Column, Place, cache};
use super::names::{self, NAMES};
use super::packed::Packed;
use super::runs::{Minute, RunName, Runs, span_of};
use super::segment::{Extent, Segment};
use super::weight;
use super::zones::{self, Zones};
use crate::words::UNICODE;

const PREFIX: u8 = 0xF2;
const COMPLETE: u8 = 0;
const SEGMENT: u8 = 1;
const ALIVE: u8 = 2;
const CHANGES: u8 = 3;
const COLUMN: u8 = 4;

/// The form in which all this is written. Another one is made anew.
const VERSION: u8 = 1;

/// Values of the store stay below this.
const PIECE_BYTES: usize = 2 << 20;
/// A column of names that would have fewer small ones is read whole.
const PICKED_PIECES_MIN: usize = 8;
/// Rows read at a time.
const PAGE_ROWS: usize = 256;

/// Remembered, to be shared.
const LAYOUTS_MAX: usize = 16;

/// Of what queries have read.
const CACHED_BYTES_USUAL: usize = 32 << 10;

/// The name of the column that says where runs are. The Bloom filter follows that, and has it too.
const RUNS: &str = "";

#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum ShelfError {
    #[error(transparent)]
    Kv(#[from] KvError),
    #[error("{0} of the index of executions is damaged")]
    Damaged(&'static str),
}

impl From<ShelfError> for api::Error {
    fn from(error: ShelfError) -> Self {
        Self::Unavailable(error.to_string())
    }
}

/// See the module.
pub(super) struct Shelf {
    kv: Arc<dyn Kv>,
    sizes: Sizes,
    cache: Cache<Place, Column>,
    /// For the large columns that queries have.
    room: Arc<Allowance>,
    /// Those of the last segments. Most have the same, and in a small one they would be most of its memory.
    layouts: Mutex<VecDeque<Layout>>,
}

/// Of what is written.
#[derive(Clone, Copy)]
pub(super) struct Sizes {
    /// A segment of less [`weight`] gets no zones, which would take more memory than all else that is kept of it, and no Bloom filter.
    pub(super) zoned_weight_min: usize,
    /// Of large columns of [`names`].
    pub(super) piece_bytes: usize,
}

/// The columns of a segment.
type Layout = Arc<[IndexColumnName]>;

/// A segment that is kept there.
#[derive(Debug)]
pub(super) struct Stored {
    pub(super) id: u64,
    /// Without its columns.
    record: IndexSegment,
    columns: Layout,
    /// Known once a list has read its times. For one without zones.
    pub(super) extent: OnceLock<Extent>,
}

impl Stored {
    pub(super) fn rows(&self) -> usize {
        self.record.rows as usize
    }

    pub(super) fn size_bytes(&self) -> u64 {
        self.record.size_bytes
    }

    /// False: it has no run of that time. Those of older versions do not say.
    pub(super) fn spans(&self, minute: Minute) -> bool {
        self.record.run_ids.is_none_or(|ids| (ids.least..=ids.greatest).contains(&minute))
    }

    /// See [`stragglers`](super::stragglers).
    pub(super) fn is_of_stragglers(&self) -> bool {
        self.record.is_of_stragglers
    }

    /// None: that column is read whole.
    pub(super) fn offsets(&self, name: &str) -> Option<&IndexOffsets> {
        let is_it = |offsets: &&IndexOffsets| {
            self.columns.get(offsets.column as usize).is_some_and(|column| column.name == name)
        };
        self.record.offsets.iter().find(is_it)
    }

    pub(super) fn zones(&self) -> Zones<'_> {
        Zones { zones: &self.record.zones, columns: &self.columns, may_have: &|_| true }
    }

    pub(super) fn namespace_id(&self) -> &str {
        &self.record.namespace_id
    }
}

/// With one bit for each of its rows that is not out of date; none: all are so.
type Kept = (Stored, Option<Vec<u64>>);

fn key(table: u8, number: u64) -> Vec<u8> {
    [&[PREFIX, table], &number.to_be_bytes()[..]].concat()
}

fn piece_key(segment: u64, column: usize, piece: u32) -> Vec<u8> {
    let column = u16::try_from(column).expect("search attributes are bounded");
    [key(COLUMN, segment), column.to_be_bytes().to_vec(), piece.to_be_bytes().to_vec()].concat()
}

fn number_of(key: &[u8]) -> u64 {
    key.get(2..10).and_then(|number| number.try_into().ok()).map_or(0, u64::from_be_bytes)
}

impl Shelf {
    /// Columns in memory take up to `cache_bytes_max`.
    pub(super) fn new(kv: Arc<dyn Kv>, cache_bytes_max: usize, sizes: Sizes) -> Self {
        let (cache, room) = (cache(cache_bytes_max, CACHED_BYTES_USUAL), columns::room(cache_bytes_max, sizes));
        Self { kv, sizes, cache, room, layouts: Mutex::default() }
    }

    fn stored(&self, id: u64, mut record: IndexSegment) -> Stored {
        let columns = std::mem::take(&mut record.columns);
        let mut layouts = self.layouts.lock().unwrap_or_else(PoisonError::into_inner);
        let known = layouts.iter().position(|layout| **layout == columns).and_then(|at| layouts.remove(at));
        let columns = known.unwrap_or_else(|| columns.into());
        layouts.push_front(Arc::clone(&columns));
        layouts.truncate(LAYOUTS_MAX);
        Stored { id, record, columns, extent: OnceLock::new() }
    }

    /// Writes a segment, which is not one of the index before its record is: see
    /// [`Shelf::place`].
    pub(super) fn put(&self, id: u64, namespace_id: &str, segment: &Segment) -> Result<(Stored, Runs), ShelfError> {
        self.put_as(id, namespace_id, segment, false)
    }

    /// The same, also for [`stragglers`](super::stragglers).
    pub(super) fn put_as(
        &self,
        id: u64,
        namespace_id: &str,
        segment: &Segment,
        is_of_stragglers: bool,
    ) -> Result<(Stored, Runs), ShelfError> {
        let names = (0..segment.rows).map(|row| RunName::of(&segment.workflow_id(row), &segment.run_id(row)));
        let names: Vec<RunName> = names.collect();
        let runs = Runs::of(&names);
        let mut record = IndexSegment {
            namespace_id: namespace_id.to_owned(),
            rows: u32::try_from(segment.rows).expect("the rows of a segment"),
            run_ids: span_of(&names),
            is_of_stragglers,
            ..IndexSegment::default()
        };
        let numbers = segment.numbers.iter().map(|(name, column)| (name.as_str(), true, column.encode()));
        let texts = segment.texts.iter().map(|(name, column)| (name.as_str(), false, column.encode()));
        let places =
            IndexColumn { codes: Some(runs.rows.encode()), ends: Some(runs.hashes.encode()), ..IndexColumn::default() };
        for (name, numbers, column) in numbers.chain(texts).chain([(RUNS, true, places)]) {
            let (bytes, small) = (Bytes::from(column.encode_to_vec()), self.sizes.piece_bytes);
            let is_picked = NAMES.contains(&name) && bytes.len() > PICKED_PIECES_MIN * small;
            record.offsets.extend(names::offsets(record.columns.len(), &column, small).filter(|_| is_picked));
            let pieces = bytes.chunks(if is_picked { small } else { PIECE_BYTES }).map(|piece| bytes.slice_ref(piece));
            self.add(
                id,
                &mut record,
                IndexColumnName { name: name.to_owned(), numbers, ..Default::default() },
                pieces,
            )?;
        }
        if weight::of_columns(segment.rows, record.size_bytes) >= self.sizes.zoned_weight_min {
            record.zones = zones::of(segment);
            let Bloom { pieces, with_words } = Bloom::of(segment);
            let worded = record.columns.iter_mut().filter(|column| with_words.contains(&column.name.as_str()));
            worded.for_each(|column| column.unicode_of_words = UNICODE);
            let name = IndexColumnName { name: RUNS.to_owned(), numbers: true, is_bloom: true, ..Default::default() };
            self.add(id, &mut record, name, pieces)?;
        }
        Ok((self.stored(id, record), runs))
    }

    /// One more column of a segment.
    fn add(
        &self,
        id: u64,
        record: &mut IndexSegment,
        mut column: IndexColumnName,
        pieces: impl IntoIterator<Item = Bytes>,
    ) -> Result<(), ShelfError> {
        for piece in pieces {
            record.size_bytes += piece.len() as u64;
            let mut batch = Batch::default();
            batch.put(piece_key(id, record.columns.len(), column.pieces), piece);
            self.kv.write(batch)?;
            column.pieces += 1;
        }
        record.columns.push(column);
        Ok(())
    }

    /// The segment is one of the index from now on.
    pub(super) fn place(batch: &mut Batch, segment: &Stored) {
        let record = IndexSegment { columns: segment.columns.to_vec(), ..segment.record.clone() };
        batch.put(key(SEGMENT, segment.id), record.encode_to_vec());
    }

    /// And from now on it is none any more. Its columns stay for those who still read them.
    pub(super) fn displace(batch: &mut Batch, segment: &Stored) {
        batch.delete(key(SEGMENT, segment.id));
        batch.delete(key(ALIVE, segment.id));
    }

    pub(super) fn put_alive(batch: &mut Batch, id: u64, alive: &[u64]) {
        batch.put(key(ALIVE, id), alive.iter().flat_map(|word| word.to_le_bytes()).collect::<Vec<_>>());
    }

    pub(super) fn write(&self, batch: Batch) -> Result<(), ShelfError> {
        Ok(self.kv.write(batch)?)
    }

    /// Removes the columns of a segment that nobody reads any more.
    pub(super) fn remove(&self, segment: &Stored) -> Result<(), ShelfError> {
        let mut batch = Batch::default();
        for (index, column) in segment.columns.iter().enumerate() {
            self.cache.remove(&(segment.id, index, None));
            for piece in 0..column.pieces {
                batch.delete(piece_key(segment.id, index, piece));
                self.cache.remove(&(segment.id, index, Some(piece)));
            }
        }
        self.write(batch)
    }

    /// False: by its Bloom filter the segment does not have it. If that cannot be read, the column will tell why.
    pub(super) fn may_have(&self, stored: &Stored, key: Key) -> bool {
        let Some(index) = stored.columns.iter().rposition(|column| column.is_bloom && column.pieces > 0) else {
            return true;
        };
        let piece = self.piece(stored, index, key.piece(stored.columns[index].pieces));
        piece.map_or(true, |piece| key.may_be_in(&piece))
    }

    /// Of a column whose pieces are used one by one.
    pub(super) fn piece(&self, stored: &Stored, index: usize, number: u32) -> Result<Bytes, ShelfError> {
        if let Some(Column::Piece(piece)) = self.cache.get(&(stored.id, index, Some(number))) {
            return Ok(piece);
        }
        let piece = self.kv.get(&piece_key(stored.id, index, number))?.ok_or(ShelfError::Damaged("a column"))?;
        // It is to keep no part of a block.
        let piece = Bytes::copy_from_slice(&piece);
        self.cache.insert((stored.id, index, Some(number)), Column::Piece(piece.clone()));
        Ok(piece)
    }

    /// Not through the cache: who asks keeps them for as long as they are needed.
    pub(super) fn runs(&self, stored: &Stored) -> Result<Runs, ShelfError> {
        let index = stored.columns.iter().position(|column| column.name == RUNS);
        let index = index.ok_or(ShelfError::Damaged("a segment"))?;
        let places = self.stored_column(stored, index)?;
        let runs = Packed::decode(places.ends).zip(Packed::decode(places.codes));
        runs.map(|(hashes, rows)| Runs::new(hashes, rows)).ok_or(ShelfError::Damaged("a column"))
    }

    /// All segments of the index, each with what of it is not out of date. None: it was never
    /// complete, or was written in another form.
    pub(super) fn segments(&self) -> Result<Option<Vec<Kept>>, ShelfError> {
        if self.kv.get(&[PREFIX, COMPLETE])?.as_deref() != Some(&[VERSION]) {
            return Ok(None);
        }
        let mut segments = Vec::new();
        for (key_of_segment, record) in self.all(SEGMENT)? {
            let id = number_of(&key_of_segment);
            // From a slice: its zones are to keep no part of a block.
            let record = IndexSegment::decode(&record[..]).map_err(|_| ShelfError::Damaged("a segment"))?;
            let alive = self.kv.get(&key(ALIVE, id))?.map(|alive| {
                let (words, _) = alive.as_chunks::<8>();
                words.iter().map(|word| u64::from_le_bytes(*word)).collect()
            });
            segments.push((self.stored(id, record), alive));
        }
        Ok(Some(segments))
    }

    /// Removes the columns of all other segments: left by a crash.
    pub(super) fn sweep(&self, is_known: impl Fn(u64) -> bool) -> Result<(), ShelfError> {
        let mut from = key(COLUMN, 0);
        loop {
            let pairs = self.kv.scan(&Scan::range(from.clone(), vec![PREFIX, COLUMN + 1], 1).without_values())?;
            let Some((found, _)) = pairs.first() else { return Ok(()) };
            let id = number_of(found);
            if is_known(id) {
                from = key(COLUMN, id + 1);
            } else {
                let mut batch = Batch::default();
                batch.delete(found.clone());
                self.kv.write(batch)?;
            }
        }
    }

    pub(super) fn note_complete(&self) -> Result<(), ShelfError> {
        let mut batch = Batch::default();
        batch.put(vec![PREFIX, COMPLETE], vec![VERSION]);
        self.write(batch)
    }

    /// Everything, to begin anew.
    pub(super) fn clear(&self, changes_from: u64) -> Result<(), ShelfError> {
        let mut batch = Batch::default();
        batch.delete_range(vec![PREFIX, COMPLETE], key(CHANGES, changes_from));
        batch.delete_range(vec![PREFIX, COLUMN], vec![PREFIX, COLUMN + 1]);
        self.write(batch)
    }

    /// Adds to a batch of writes what the index has to know if there is a crash.
    pub(super) fn note(batch: &mut Batch, number: u64, changes: &[Op]) {
        let mut noted = IndexChanges::default();
        for change in changes {
            match change {
                Op::Put { key, .. } | Op::Delete { key } => noted.keys.push(key.clone()),
                Op::DeleteRange { start, end } => {
                    noted.ranges.push(IndexRange { start: start.clone(), end: end.clone() });
                }
            }
        }
        batch.put(key(CHANGES, number), noted.encode_to_vec());
    }

    pub(super) fn forget_changes(batch: &mut Batch, number: u64) {
        batch.delete(key(CHANGES, number));
    }

    /// By number.
    pub(super) fn changes(&self) -> Result<Vec<(u64, IndexChanges)>, ShelfError> {
        let changes = self.all(CHANGES)?.into_iter().map(|(key, noted)| {
            let noted = IndexChanges::decode(noted).map_err(|_| ShelfError::Damaged("a list of changes"))?;
            Ok((number_of(&key), noted))
        });
        changes.collect()
    }

    /// The first number that no list of changes has.
    pub(super) fn next_number(&self) -> Result<u64, ShelfError> {
        let last = self.kv.scan(&Scan::prefix(vec![PREFIX, CHANGES], 1).reversed().without_values())?;
        Ok(last.first().map_or(0, |(key, _)| number_of(key) + 1))
    }

    /// What the store has under the key of a row.
    pub(super) fn row(&self, key: &[u8]) -> Result<Option<Bytes>, ShelfError> {
        Ok(self.kv.get(key)?)
    }

    fn all(&self, table: u8) -> Result<Vec<(Bytes, Bytes)>, ShelfError> {
        let mut all: Vec<(Bytes, Bytes)> = Vec::new();
        let mut scan = Scan::prefix(vec![PREFIX, table], PAGE_ROWS);
        loop {
            let page = self.kv.scan(&scan)?;
            let Some((last, _)) = page.last() else { return Ok(all) };
            scan.start = std::ops::Bound::Excluded(last.clone());
            all.extend(page);
        }
    }
}
