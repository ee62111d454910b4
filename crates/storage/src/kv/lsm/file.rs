//! A sorted file: rows in the order of their keys, written once and never changed.
//!
//! ```text
//! blocks of rows ─▶ blocks of deleted ranges ─▶ prefix filter ─▶ index ─▶ footer
//! footer: magic | index offset u64 | index length u64 | crc32c of the index u32 | of the footer u32
//! ```
//! The index (where each block begins, and a filter of the keys) and the prefix filter stay in memory.

use std::io;
use std::ops::{Bound, Range};
use std::sync::Arc;

use quick_cache::Weighter;
use quick_cache::sync::Cache;

use super::block::{self, BLOCK_BYTES, Block, SMALL_BLOCK_BYTES};
use super::fences::{Fence, Fences, separator};
use super::filter::{Filter, KeyHash};
use super::key::Row;
use super::layer::{Found, Span, Way};
use super::prefix::{PrefixExtractor, PrefixFilter};
use crate::disk::{Disk, DiskFile, OpenMode};
use crate::kv::KeyRange;

const MAGIC: &[u8; 8] = b"PRPTSST1";
const FOOTER_BYTES: usize = 32;
const WRITE_BYTES: usize = 256 << 10;
/// Written between two syncs: a device that takes much at once lets the log wait.
const UNSYNCED_BYTES_MAX: u64 = 1 << 20;

/// Blocks in memory, by the number of the file and the offset.
pub(super) type BlockCache = Cache<(u64, u64), Arc<Block>, BlockWeight>;

#[derive(Clone)]
pub(super) struct BlockWeight;

impl Weighter<(u64, u64), Arc<Block>> for BlockWeight {
    fn weight(&self, _: &(u64, u64), block: &Arc<Block>) -> u64 {
        block.bytes() as u64
    }
}

/// Numbers for the compaction.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) struct Facts {
    pub(super) bytes: u64,
    pub(super) rows: u64,
    /// Rows in older files that this one hides, about.
    pub(super) hiding: u64,
}

pub(super) struct SortedFile {
    pub(super) number: u64,
    pub(super) facts: Facts,
    file: Arc<dyn DiskFile>,
    cache: Arc<BlockCache>,
    rows: Fences,
    ranges: Fences,
    filter: Filter,
    prefixes: Option<PrefixFilter>,
}

pub(super) fn file_name(number: u64) -> String {
    format!("{number:016x}.sst")
}

impl SortedFile {
    pub(super) fn open(
        disk: &dyn Disk,
        number: u64,
        cache: Arc<BlockCache>,
        extractor: PrefixExtractor,
    ) -> io::Result<Self> {
        let file = disk.open(&file_name(number), OpenMode::Existing)?;
        let bytes = file.len()?;
        let damaged = || damaged(number, "its index cannot be read");
        let mut footer = [0; FOOTER_BYTES];
        let footer_at = bytes.checked_sub(FOOTER_BYTES as u64).ok_or_else(damaged)?;
        file.read_at(footer_at, &mut footer)?;
        let mut fields = Fields(&footer);
        let (magic, offset, len, crc) = (fields.take(8), fields.u64(), fields.u64(), fields.u32());
        let is_whole = magic == Some(MAGIC) && fields.u32() == Some(crc32c::crc32c(&footer[..FOOTER_BYTES - 4]));
        let (Some(offset), Some(len), true) = (offset, len, is_whole) else { return Err(damaged()) };
        if offset.checked_add(len) != Some(footer_at) {
            return Err(damaged());
        }
        let mut index = vec![0; usize::try_from(len).map_err(|_| damaged())?];
        file.read_at(offset, &mut index)?;
        if Some(crc32c::crc32c(&index)) != crc {
            return Err(damaged());
        }
        let mut fields = Fields(&index);
        let read = || {
            let facts = Facts { bytes, rows: fields.u64()?, hiding: fields.u64()? };
            let (rows, ranges) = (fields.fences()?, fields.fences()?);
            Some(Self {
                number,
                facts,
                file,
                cache,
                rows,
                ranges,
                filter: Filter::from_bytes(fields.0)?,
                prefixes: None,
            })
        };
        let mut opened = read().ok_or_else(damaged)?;
        opened.prefixes = opened.read_prefixes(offset)?.filter(|filter| filter.is_of(extractor));
        Ok(opened)
    }

    fn read_prefixes(&self, index_at: u64) -> io::Result<Option<PrefixFilter>> {
        let damaged = || damaged(self.number, "its prefix filter cannot be read");
        let last = self.ranges.last().or(self.rows.last());
        let at = last.map_or(0, |fence| fence.offset.saturating_add(fence.len.into()));
        let len = index_at.checked_sub(at).and_then(|len| usize::try_from(len).ok()).ok_or_else(damaged)?;
        if len == 0 {
            return Ok(None);
        }
        let mut stored = vec![0; len];
        self.file.read_at(at, &mut stored)?;
        PrefixFilter::read(&stored).map(Some).ok_or_else(damaged)
    }

    /// See [`PrefixFilter::may_touch`].
    pub(super) fn may_touch(&self, prefix: Option<KeyHash>) -> bool {
        self.prefixes.as_ref().is_none_or(|filter| filter.may_touch(prefix))
    }

    /// For the size of a filter.
    pub(super) fn prefixes_max(&self) -> u64 {
        self.prefixes.as_ref().map_or(self.facts.rows, |filter| filter.count)
    }

    pub(super) fn may_hold(&self, key: KeyHash) -> bool {
        self.filter.may_hold(key)
    }

    pub(super) fn prefetch(&self, keys: &[KeyHash]) {
        self.filter.prefetch(keys);
    }

    /// What lies in `start <= key < end`, by the blocks that begin there: the share of the rows that is its
    /// share of the bytes, since bytes are what removing it gives back.
    pub(super) fn rows_between(&self, start: &[u8], end: &[u8]) -> u64 {
        let offset = |key: &[u8]| {
            let at = self.rows.before(key);
            self.rows.get(at).or(self.ranges.first()).map_or(self.facts.bytes, |fence| fence.offset)
        };
        let bytes = u128::from(offset(end).saturating_sub(offset(start)));
        u64::try_from(u128::from(self.facts.rows) * bytes / u128::from(self.facts.bytes.max(1))).unwrap_or(u64::MAX)
    }

    /// The block at which a read from this key on begins.
    pub(super) fn read_ahead(&self, key: &[u8]) {
        if let Some(fence) = self.rows.get(self.rows.of(key).unwrap_or(0))
            && !self.cache.contains_key(&(self.number, fence.offset))
        {
            self.file.read_ahead(fence.offset, fence.len.into());
        }
    }

    /// Calls `take` with what the file says of the key.
    pub(super) fn find<T>(
        &self,
        key: &[u8],
        hash: KeyHash,
        prefix: Option<KeyHash>,
        take: impl FnOnce(Found<'_>) -> T,
    ) -> io::Result<T> {
        if self.may_hold(hash)
            && let Some(at) = self.rows.of(key)
        {
            let block = self.block(&self.rows[at], true)?;
            let row = block.before(Bound::Included(key));
            if row < block.len()
                && let (found, value) = block.row(row)
                && found == key
            {
                return Ok(take(value.map_or(Found::Deleted, Found::Value)));
            }
        }
        let is_deleted = !self.ranges.is_empty() && self.may_touch(prefix) && self.span(key)?.is_deleted;
        Ok(take(if is_deleted { Found::Deleted } else { Found::Nothing }))
    }

    /// The surroundings of the key that are deleted, or not, like it.
    pub(super) fn span(&self, key: &[u8]) -> io::Result<Span> {
        let first_of = |at: usize| self.ranges.get(at).map(|fence| fence.from.clone());
        let Some(at) = self.ranges.of(key) else {
            return Ok(Span { until: first_of(0), ..Span::free() });
        };
        let block = self.block(&self.ranges[at], true)?;
        let next = block.until(Bound::Included(key));
        // The fence is the first range's own key, so that one range at least begins before.
        let (start, end) = block.row(next.saturating_sub(1));
        let end = end.unwrap_or_default();
        if key < end {
            return Ok(Span { from: Some(start.into()), until: Some(end.into()), is_deleted: true });
        }
        let until = if next < block.len() { Some(block.row(next).0.into()) } else { first_of(at + 1) };
        Ok(Span { from: Some(end.into()), until, is_deleted: false })
    }

    pub(super) fn rows<'a>(&'a self, bounds: KeyRange<'a>, way: Way) -> io::Result<FileCursor<'a>> {
        FileCursor::new(self, &self.rows, bounds, way)
    }

    pub(super) fn ranges(&self) -> io::Result<FileCursor<'_>> {
        FileCursor::new(self, &self.ranges, (Bound::Unbounded, Bound::Unbounded), Way::Bulk)
    }

    fn block(&self, fence: &Fence, is_cached: bool) -> io::Result<Arc<Block>> {
        let place = (self.number, fence.offset);
        if let Some(block) = self.cache.get(&place) {
            return Ok(block);
        }
        let mut stored = vec![0; fence.len as usize];
        let read = self.file.read_at(fence.offset, &mut stored)?;
        let block = Block::open(&stored[..read])
            .ok_or_else(|| damaged(self.number, &format!("the block at {} does not check out", fence.offset)))?;
        let block = Arc::new(block);
        if is_cached {
            self.cache.insert(place, Arc::clone(&block));
        }
        Ok(block)
    }
}

fn damaged(number: u64, reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{}: {reason}", file_name(number)))
}

/// A place among the rows or the deleted ranges of a file.
pub(super) struct FileCursor<'a> {
    file: &'a SortedFile,
    fences: &'a Fences,
    bounds: KeyRange<'a>,
    way: Way,
    /// The block with the current row; `None` behind the last one.
    block: Option<Arc<Block>>,
    fence: usize,
    row: usize,
}

impl<'a> FileCursor<'a> {
    fn new(file: &'a SortedFile, fences: &'a Fences, bounds: KeyRange<'a>, way: Way) -> io::Result<Self> {
        let mut cursor = Self { file, fences, bounds, way, block: None, fence: 0, row: 0 };
        cursor.seek(if way == Way::Descending { bounds.1 } else { bounds.0 })?;
        Ok(cursor)
    }

    /// To the first row on its way from `edge` on.
    fn seek(&mut self, edge: Bound<&[u8]>) -> io::Result<()> {
        self.block = None;
        let fence = match edge {
            Bound::Included(key) | Bound::Excluded(key) => self.fences.of(key),
            Bound::Unbounded if self.way == Way::Descending => self.fences.len().checked_sub(1),
            Bound::Unbounded => None,
        };
        if self.way == Way::Descending {
            if let Some(fence) = fence {
                self.row = self.load(fence)?.until(edge);
                self.step_back()?;
            }
        } else if !self.fences.is_empty() {
            let block = self.load(fence.unwrap_or(0))?;
            self.row = block.before(edge);
            if self.row == block.len() {
                self.next_block()?;
            }
        }
        Ok(())
    }

    /// Leaves a row that is within the span; and all others that are, if that spares a block.
    pub(super) fn pass(&mut self, span: &Span) -> io::Result<()> {
        let (fence, edge) = match self.way {
            Way::Descending => (self.fence.checked_sub(1), span.from.as_deref().map(Bound::Excluded)),
            Way::Ascending | Way::Bulk => (Some(self.fence + 2), span.until.as_deref().map(Bound::Included)),
        };
        let spares = fence.and_then(|fence| self.fences.get(fence)).is_some_and(|fence| span.holds(&fence.from));
        match edge {
            Some(edge) if spares => self.seek(edge),
            _ => self.advance(),
        }
    }

    pub(super) fn row(&self) -> Option<Row<'_>> {
        let row = self.block.as_ref()?.row(self.row);
        let is_within = match (self.way, self.bounds) {
            (Way::Descending, (Bound::Included(start), _)) => row.0 >= start,
            (Way::Descending, (Bound::Excluded(start), _)) => row.0 > start,
            (Way::Ascending | Way::Bulk, (_, Bound::Included(end))) => row.0 <= end,
            (Way::Ascending | Way::Bulk, (_, Bound::Excluded(end))) => row.0 < end,
            _ => true,
        };
        is_within.then_some(row)
    }

    pub(super) fn advance(&mut self) -> io::Result<()> {
        if self.way == Way::Descending {
            return self.step_back();
        }
        self.row += 1;
        if self.block.as_ref().is_some_and(|block| self.row == block.len()) {
            self.next_block()?;
        }
        Ok(())
    }

    fn next_block(&mut self) -> io::Result<()> {
        self.row = 0;
        if self.fence + 1 < self.fences.len() {
            self.load(self.fence + 1)?;
        } else {
            self.block = None;
        }
        Ok(())
    }

    /// To the row before, in this block or the one before it.
    fn step_back(&mut self) -> io::Result<()> {
        if self.row == 0 {
            let Some(before) = self.fence.checked_sub(1) else {
                self.block = None;
                return Ok(());
            };
            self.row = self.load(before)?.len();
        }
        self.row -= 1;
        Ok(())
    }

    fn load(&mut self, fence: usize) -> io::Result<Arc<Block>> {
        let block = self.file.block(&self.fences[fence], self.way != Way::Bulk)?;
        self.fence = fence;
        self.block = Some(Arc::clone(&block));
        Ok(block)
    }
}

/// Writes a file from its first row to its last range.
pub(super) struct Writer {
    number: u64,
    file: Arc<dyn DiskFile>,
    /// Not handed to the file yet; `at` is where it belongs.
    out: Vec<u8>,
    at: u64,
    synced: u64,
    /// The rows of the block that is being filled, and where it begins.
    raw: Vec<u8>,
    from: Box<[u8]>,
    /// Where its last key is.
    last: Range<usize>,
    is_small: bool,
    rows: Fences,
    /// Once there is a deleted range, no row follows.
    ranges: Option<Fences>,
    filter: Filter,
    /// Of the block's rows. A large filter is not in the processor's cache: added together, they wait for memory once.
    hashes: Vec<KeyHash>,
    extractor: PrefixExtractor,
    prefixes: PrefixFilter,
    pub(super) facts: Facts,
}

impl Writer {
    /// For up to `rows_max` rows with `prefixes_max` prefixes.
    pub(super) fn create(
        disk: &dyn Disk,
        number: u64,
        rows_max: u64,
        extractor: PrefixExtractor,
        prefixes_max: u64,
    ) -> io::Result<Self> {
        Ok(Self {
            number,
            file: disk.open(&file_name(number), OpenMode::CreateNew)?,
            out: Vec::new(),
            at: 0,
            synced: 0,
            raw: Vec::new(),
            from: Box::default(),
            last: 0..0,
            is_small: false,
            rows: Fences::default(),
            ranges: None,
            filter: Filter::new(rows_max),
            hashes: Vec::new(),
            extractor,
            prefixes: PrefixFilter::new(extractor, prefixes_max),
            facts: Facts::default(),
        })
    }

    /// Keys ascend. `None` hides what older files hold.
    pub(super) fn add(&mut self, key: &[u8], hash: KeyHash, value: Option<&[u8]>) -> io::Result<()> {
        let is_alone = (self.extractor.is_read_alone)(key);
        let bytes_max = if is_alone || self.is_small { SMALL_BLOCK_BYTES } else { BLOCK_BYTES };
        if self.raw.is_empty() || self.raw.len() >= bytes_max {
            let from = separator(&self.raw[self.last.clone()], key).into();
            self.end_block()?;
            (self.from, self.is_small) = (from, false);
        }
        self.is_small |= is_alone;
        self.hashes.push(hash);
        self.prefixes.add_row(self.extractor.of_key(key));
        self.facts.rows += 1;
        self.last = block::push_row(&mut self.raw, key, value);
        Ok(())
    }

    /// After all rows, ascending: hides what older files hold in `start <= key < end`.
    pub(super) fn add_range(&mut self, start: &[u8], end: &[u8]) -> io::Result<()> {
        if self.ranges.is_none() {
            self.end_block()?;
            self.ranges = Some(Fences::default());
        }
        if self.raw.is_empty() {
            self.from = start.into();
        }
        self.prefixes.add_range(self.extractor.of_range((Bound::Included(start), Bound::Excluded(end))));
        block::push_row(&mut self.raw, start, Some(end));
        if self.raw.len() >= BLOCK_BYTES { self.end_block() } else { Ok(()) }
    }

    /// Durable but for its name. `None` when nothing was added, and the file is of no use.
    pub(super) fn finish(mut self, cache: Arc<BlockCache>) -> io::Result<Option<SortedFile>> {
        self.end_block()?;
        if self.rows.is_empty() && self.ranges.is_none() {
            return Ok(None);
        }
        self.prefixes.write(&mut self.out);
        self.write_index();
        self.write_out()?;
        self.file.sync_data()?;
        let facts = Facts { bytes: self.at, ..self.facts };
        let Self { number, file, rows, ranges, filter, prefixes, .. } = self;
        let (rows, ranges, prefixes) = (rows.finish(), ranges.unwrap_or_default().finish(), Some(prefixes));
        Ok(Some(SortedFile { number, facts, file, cache, rows, ranges, filter, prefixes }))
    }

    fn end_block(&mut self) -> io::Result<()> {
        if self.raw.is_empty() {
            return Ok(());
        }
        let (offset, before) = (self.at + self.out.len() as u64, self.out.len());
        block::close(&self.raw, &mut self.out);
        self.raw.clear();
        self.filter.add_all(&self.hashes);
        self.hashes.clear();
        self.prefixes.end_block();
        let len = u32::try_from(self.out.len() - before).map_err(io::Error::other)?;
        let fence = Fence { from: std::mem::take(&mut self.from), offset, len };
        self.ranges.as_mut().unwrap_or(&mut self.rows).push(fence);
        if self.out.len() >= WRITE_BYTES { self.write_out() } else { Ok(()) }
    }

    fn write_index(&mut self) {
        let begin = self.out.len();
        let index = &mut self.out;
        index.extend_from_slice(&self.facts.rows.to_le_bytes());
        index.extend_from_slice(&self.facts.hiding.to_le_bytes());
        for fences in [&self.rows, self.ranges.as_deref().unwrap_or_default()] {
            index.extend_from_slice(&(fences.len() as u64).to_le_bytes());
            for Fence { from, offset, len } in fences {
                index.extend_from_slice(&offset.to_le_bytes());
                index.extend_from_slice(&len.to_le_bytes());
                index.extend_from_slice(&(from.len() as u32).to_le_bytes());
                index.extend_from_slice(from);
            }
        }
        self.filter.write(index);
        let index = &self.out[begin..];
        let mut footer = Vec::with_capacity(FOOTER_BYTES);
        footer.extend_from_slice(MAGIC);
        footer.extend_from_slice(&(self.at + begin as u64).to_le_bytes());
        footer.extend_from_slice(&(index.len() as u64).to_le_bytes());
        footer.extend_from_slice(&crc32c::crc32c(index).to_le_bytes());
        footer.extend_from_slice(&crc32c::crc32c(&footer).to_le_bytes());
        self.out.append(&mut footer);
    }

    fn write_out(&mut self) -> io::Result<()> {
        self.file.write_at(self.at, &self.out)?;
        self.at += self.out.len() as u64;
        self.out.clear();
        if self.at - self.synced > UNSYNCED_BYTES_MAX {
            self.file.sync_data()?;
            self.synced = self.at;
        }
        Ok(())
    }
}

/// Reads the index field by field.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        Some(taken)
    }

    fn u32(&mut self) -> Option<u32> {
        Some(u32::from_le_bytes(self.take(4)?.try_into().ok()?))
    }

    fn u64(&mut self) -> Option<u64> {
        Some(u64::from_le_bytes(self.take(8)?.try_into().ok()?))
    }

    fn fences(&mut self) -> Option<Fences> {
        let mut fences = Fences::default();
        for _ in 0..self.u64()? {
            let (offset, len, from) = (self.u64()?, self.u32()?, self.u32()?);
            fences.push(Fence { from: self.take(from as usize)?.into(), offset, len });
        }
        Some(fences.finish())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemoryDisk;

    #[test]
    fn a_file_from_before_prefix_filters_is_read_for_any_prefix() {
        let disk = MemoryDisk::new();
        let stored = include_bytes!("../../../testdata/without-prefix-filter.sst");
        disk.open(&file_name(1), OpenMode::CreateNew).unwrap().write_at(0, stored).unwrap();
        let cache = Arc::new(BlockCache::with_weighter(1, 0, BlockWeight));
        let file = SortedFile::open(&disk, 1, cache, PrefixExtractor::NONE).unwrap();
        assert!(file.may_touch(Some(KeyHash::of(b"any"))));
        let key = [0xF1, 0, 2];
        assert!(file.find(&key, KeyHash::of(&key), None, |found| matches!(found, Found::Value(_))).unwrap());
    }
}
