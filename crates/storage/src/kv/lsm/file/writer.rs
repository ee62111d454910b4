//! Writes a file from its first row to its last range.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use super::output::{Index, Output};
use super::spool::{Scratch, Spool};
use super::summary::SummaryBuilder;
use super::{Caches, Facts, SortedFile, file_name, named};
use crate::disk::{Disk, OpenMode};
use crate::kv::lsm::block::{self, BLOCK_BYTES, SMALL_BLOCK_BYTES};
use crate::kv::lsm::fences::{Fences, FencesBuilder, separator};
use crate::kv::lsm::layer::Value;
use crate::kv::lsm::prefix::{Digest, PrefixExtractor};
use crate::kv::lsm::timelines::TimelinesBuilder;

/// Of a value. One that fills a block by itself gains next to nothing by being compressed with its neighbours.
const LARGE_BYTES_MIN: usize = BLOCK_BYTES;

pub(in crate::kv::lsm) struct Writer<'a> {
    number: u64,
    out: Output,
    caches: &'a Caches,
    scratch: Scratch<'a>,
    /// The rows of the block that is being filled, and where it begins.
    raw: Vec<u8>,
    from: Box<[u8]>,
    /// Where its last key is.
    last: Range<usize>,
    /// And the last one of a row that is read alone.
    alone: Option<Range<usize>>,
    /// Of rows and of ranges, in the whole file.
    deletions: u64,
    rows: Listed,
    /// Once there is a deleted range, no row follows.
    ranges: Option<Listed>,
    extractor: PrefixExtractor,
    summary: SummaryBuilder<'a>,
    timelines: TimelinesBuilder,
    facts: Facts,
}

impl<'a> Writer<'a> {
    pub(in crate::kv::lsm) fn create(
        disk: &dyn Disk,
        number: u64,
        caches: &'a Caches,
        scratch: Scratch<'a>,
        extractor: PrefixExtractor,
    ) -> io::Result<Self> {
        let out = Output::new(disk.open(&file_name(number), OpenMode::CreateNew)?);
        let rows = Listed::new(number, &out, caches);
        Ok(Self {
            number,
            out,
            caches,
            scratch,
            raw: Vec::new(),
            from: Box::default(),
            last: 0..0,
            alone: None,
            deletions: 0,
            rows,
            ranges: None,
            extractor,
            summary: SummaryBuilder::new(extractor, scratch),
            timelines: TimelinesBuilder::default(),
            facts: Facts::default(),
        })
    }

    /// Keys ascend. A deletion hides what older files hold.
    pub(in crate::kv::lsm) fn add(&mut self, key: &[u8], digest: Digest, value: Value<'_>) -> io::Result<()> {
        self.summary.add_row(key, digest)?;
        self.timelines.add_row(key, matches!(value, Value::Deleted), self.extractor);
        self.facts.rows += 1;
        let value = match value {
            Value::Deleted => None,
            Value::Bytes(value) if value.len() < LARGE_BYTES_MIN => Some(value),
            Value::Bytes(value) => {
                let begin = self.begin_large(key)?;
                block::push_row(&mut self.raw, key, Some(value));
                block::close(&self.raw, &mut self.out.held);
                return self.add_fence(begin);
            }
            Value::Large(value) => {
                let begin = self.begin_large(key)?;
                value.copy_block(&mut self.out.held)?;
                return self.add_fence(begin);
            }
        };
        let is_alone = (self.extractor.is_read_alone)(key, value.unwrap_or_default());
        if self.begins_block(key, is_alone) {
            let from = separator(self.last_key(), key).into();
            self.end_block()?;
            (self.from, self.alone) = (from, None);
        }
        self.last = block::push_row(&mut self.raw, key, value);
        if is_alone {
            self.alone = Some(self.last.clone());
        }
        self.deletions += u64::from(value.is_none());
        Ok(())
    }

    /// Of the blocks that are closed.
    pub(in crate::kv::lsm) fn bytes(&self) -> u64 {
        self.out.offset()
    }

    fn begins_block(&self, key: &[u8], is_alone: bool) -> bool {
        let is_apart = |alone: Range<usize>| {
            (self.extractor.prefix_of)(&self.raw[alone]).is_none_or(|prefix| !key.starts_with(prefix))
        };
        match self.raw.len() {
            0 | BLOCK_BYTES.. => true,
            SMALL_BLOCK_BYTES.. => is_alone || self.alone.clone().is_some_and(is_apart),
            _ => false,
        }
    }

    /// Says where its block begins.
    fn begin_large(&mut self, key: &[u8]) -> io::Result<u64> {
        self.end_block()?;
        self.from = key.into();
        // The gap that marks it.
        self.out.held.push(0);
        Ok(self.out.offset())
    }

    /// No block is being filled only at the beginning, and behind a large row.
    fn last_key(&self) -> &[u8] {
        if self.raw.is_empty() { &self.from } else { &self.raw[self.last.clone()] }
    }

    /// After all rows, ascending: hides what older files hold in `start <= key < end`.
    pub(in crate::kv::lsm) fn add_range(&mut self, start: &[u8], end: &[u8]) -> io::Result<()> {
        if self.ranges.is_none() {
            self.end_block()?;
            self.ranges = Some(Listed::new(self.number, &self.out, self.caches));
        }
        if self.raw.is_empty() {
            self.from = start.into();
        }
        self.summary.add_range(start, end)?;
        self.timelines.add_range(start, end, self.extractor);
        block::push_row(&mut self.raw, start, Some(end));
        self.deletions += 1;
        if self.raw.len() >= BLOCK_BYTES { self.end_block() } else { Ok(()) }
    }

    /// Durable but for its name. `None` when nothing was added, and the file is of no use.
    pub(in crate::kv::lsm) fn finish(mut self) -> io::Result<Option<SortedFile>> {
        self.end_block()?;
        if self.out.offset() == 0 {
            return Ok(None);
        }
        let ranges = self.ranges.take().unwrap_or_else(|| Listed::new(self.number, &self.out, self.caches));
        let Self { number, mut out, rows, summary, timelines, facts, caches, .. } = self;
        let file = Arc::clone(&out.file);
        let home = caches.home(number, &file);
        let summary = summary.write_second(home, &mut out)?;
        let mut index = Index::new(&mut out);
        index.put(&facts.rows.to_le_bytes())?;
        // Older versions merge by this guess of the rows that would go for the file's sake. A node may go back to one.
        index.put(&(2 * self.deletions).to_le_bytes())?;
        let lost = named(number, "its fences were damaged while it was written");
        let (rows, ranges) = (rows.write(&mut index).map_err(&lost)?, ranges.write(&mut index).map_err(&lost)?);
        let summary = summary.write_main(home, &mut index)?;
        let footer = index.put_footer()?;
        let (facts, cache) = (Facts { bytes: out.offset(), ..facts }, Arc::clone(&caches.blocks));
        Ok(Some(SortedFile {
            number,
            facts,
            footer,
            file: out.finish()?,
            cache,
            rows,
            ranges,
            summary,
            timelines: Some(timelines.finish()),
        }))
    }

    fn end_block(&mut self) -> io::Result<()> {
        if self.raw.is_empty() {
            return Ok(());
        }
        let begin = self.out.offset();
        block::close(&self.raw, &mut self.out.held);
        self.add_fence(begin)
    }

    /// Of the last block, which begins there.
    fn add_fence(&mut self, begin: u64) -> io::Result<()> {
        self.raw.clear();
        let len = u32::try_from(self.out.offset() - begin).map_err(io::Error::other)?;
        let Listed { fences, spool } = self.ranges.as_mut().unwrap_or(&mut self.rows);
        spool.push(fences.push(&self.from, begin, len), self.scratch)?;
        self.out.write_if_due()
    }
}

/// Fences on their way into the index.
struct Listed {
    fences: FencesBuilder,
    spool: Spool,
}

impl Listed {
    /// Of the blocks that come next.
    fn new(number: u64, out: &Output, caches: &Caches) -> Self {
        Self { fences: FencesBuilder::new(number, &out.file, &caches.leaves, out.offset()), spool: Spool::default() }
    }

    fn write(self, index: &mut Index<'_>) -> io::Result<Fences> {
        index.put(&(self.fences.len() as u64).to_le_bytes())?;
        let fences = self.fences.finish(index.offset());
        self.spool.drain(|piece| index.put(piece))?;
        Ok(fences)
    }
}
