//! Writes a file from its first row to its last range.

use std::io;
use std::ops::{Bound, Range};
use std::sync::Arc;

use super::{BlockCache, FOOTER_BYTES, Facts, MAGIC, SortedFile, file_name};
use crate::disk::{Disk, DiskFile, OpenMode};
use crate::kv::lsm::block::{self, BLOCK_BYTES, SMALL_BLOCK_BYTES};
use crate::kv::lsm::fences::{Fence, Fences, separator};
use crate::kv::lsm::filter::{Filter, KeyHash};
use crate::kv::lsm::layer::Value;
use crate::kv::lsm::prefix::{PrefixExtractor, PrefixFilter};

const WRITE_BYTES: usize = 256 << 10;
/// Written between two syncs: a device that takes much at once lets the log wait.
const UNSYNCED_BYTES_MAX: u64 = 1 << 20;
/// Of a value. One that fills a block by itself gains next to nothing by being compressed with its neighbours.
const LARGE_BYTES_MIN: usize = BLOCK_BYTES;

pub(in crate::kv::lsm) struct Writer {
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
    /// Of rows and of ranges, in the whole file.
    deletions: u64,
    rows: Fences,
    /// Once there is a deleted range, no row follows.
    ranges: Option<Fences>,
    filter: Filter,
    /// Of the block's rows. A large filter is not in the processor's cache: added together, they wait for memory once.
    hashes: Vec<KeyHash>,
    extractor: PrefixExtractor,
    prefixes: PrefixFilter,
    facts: Facts,
}

impl Writer {
    /// For up to `rows_max` rows with `prefixes_max` prefixes.
    pub(in crate::kv::lsm) fn create(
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
            deletions: 0,
            rows: Fences::default(),
            ranges: None,
            filter: Filter::new(rows_max),
            hashes: Vec::new(),
            extractor,
            prefixes: PrefixFilter::new(extractor, prefixes_max),
            facts: Facts::default(),
        })
    }

    /// Keys ascend. A deletion hides what older files hold.
    pub(in crate::kv::lsm) fn add(&mut self, key: &[u8], hash: KeyHash, value: Value<'_>) -> io::Result<()> {
        let value = match value {
            Value::Deleted => None,
            Value::Bytes(value) if value.len() < LARGE_BYTES_MIN => Some(value),
            Value::Bytes(value) => {
                let begin = self.begin_large(key, hash)?;
                block::push_row(&mut self.raw, key, Some(value));
                block::close(&self.raw, &mut self.out);
                return self.add_fence(begin, true);
            }
            Value::Large(value) => {
                let begin = self.begin_large(key, hash)?;
                value.copy_block(&mut self.out)?;
                return self.add_fence(begin, true);
            }
        };
        let is_alone = (self.extractor.is_read_alone)(key);
        let bytes_max = if is_alone || self.is_small { SMALL_BLOCK_BYTES } else { BLOCK_BYTES };
        if self.raw.is_empty() || self.raw.len() >= bytes_max {
            let from = separator(self.last_key(), key).into();
            self.end_block()?;
            (self.from, self.is_small) = (from, false);
        }
        self.is_small |= is_alone;
        self.note(key, hash);
        self.last = block::push_row(&mut self.raw, key, value);
        self.deletions += u64::from(value.is_none());
        Ok(())
    }

    /// Says where in `out` its block begins.
    fn begin_large(&mut self, key: &[u8], hash: KeyHash) -> io::Result<usize> {
        self.end_block()?;
        self.from = key.into();
        self.note(key, hash);
        // The gap that marks it.
        self.out.push(0);
        Ok(self.out.len())
    }

    fn note(&mut self, key: &[u8], hash: KeyHash) {
        self.hashes.push(hash);
        self.prefixes.add_row(self.extractor.of_key(key));
        self.facts.rows += 1;
    }

    /// No block is being filled only at the beginning, and behind a large row.
    fn last_key(&self) -> &[u8] {
        match self.rows.last() {
            Some(large) if self.raw.is_empty() => &large.from,
            _ => &self.raw[self.last.clone()],
        }
    }

    /// After all rows, ascending: hides what older files hold in `start <= key < end`.
    pub(in crate::kv::lsm) fn add_range(&mut self, start: &[u8], end: &[u8]) -> io::Result<()> {
        if self.ranges.is_none() {
            self.end_block()?;
            self.ranges = Some(Fences::default());
        }
        if self.raw.is_empty() {
            self.from = start.into();
        }
        self.prefixes.add_range(self.extractor.of_range((Bound::Included(start), Bound::Excluded(end))));
        block::push_row(&mut self.raw, start, Some(end));
        self.deletions += 1;
        if self.raw.len() >= BLOCK_BYTES { self.end_block() } else { Ok(()) }
    }

    /// Durable but for its name. `None` when nothing was added, and the file is of no use.
    pub(in crate::kv::lsm) fn finish(mut self, cache: Arc<BlockCache>) -> io::Result<Option<SortedFile>> {
        self.end_block()?;
        if self.rows.is_empty() && self.ranges.is_none() {
            return Ok(None);
        }
        self.filter.fit(self.facts.rows);
        self.prefixes.fit();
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
        let begin = self.out.len();
        block::close(&self.raw, &mut self.out);
        self.add_fence(begin, false)
    }

    /// Of the block that is in `out` from `begin` on.
    fn add_fence(&mut self, begin: usize, is_large: bool) -> io::Result<()> {
        self.raw.clear();
        self.filter.add_all(&self.hashes);
        self.hashes.clear();
        self.prefixes.end_block();
        let len = u32::try_from(self.out.len() - begin).map_err(io::Error::other)?;
        let fence = Fence { from: std::mem::take(&mut self.from), offset: self.at + begin as u64, len, is_large };
        self.ranges.as_mut().unwrap_or(&mut self.rows).push(fence);
        if self.out.len() >= WRITE_BYTES { self.write_out() } else { Ok(()) }
    }

    fn write_index(&mut self) {
        let begin = self.out.len();
        let index = &mut self.out;
        index.extend_from_slice(&self.facts.rows.to_le_bytes());
        // Older versions merge by this guess of the rows that would go for the file's sake. A node may go back to one.
        index.extend_from_slice(&(2 * self.deletions).to_le_bytes());
        for fences in [&self.rows, self.ranges.as_deref().unwrap_or_default()] {
            index.extend_from_slice(&(fences.len() as u64).to_le_bytes());
            for Fence { from, offset, len, .. } in fences {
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
