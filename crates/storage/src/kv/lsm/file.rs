//! A sorted file: rows in the order of their keys, written once and never changed.
//!
//! ```text
//! blocks of rows ─▶ blocks of deleted ranges ─▶ second filter ─▶ index ─▶ footer
//! ```
//! The index has the [`Fences`] of rows and of ranges, and the main filter. The two filters are its [`Summary`]. Any but a tiny file has an [`outline`] of these beside it.
//!
//! A *large row* is a block by itself, and its fence is its whole key: only who wants its value reads it. A gap of one byte
//! before the block says so. Versions that do not know of that pass over it, and leave none in their own files.

mod cursor;
mod footer;
pub(super) mod outline;
mod output;
mod probe;
mod spool;
mod summary;
mod writer;

use std::io;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use quick_cache::Weighter;
use quick_cache::sync::Cache;

pub(super) use self::cursor::FileCursor;
use self::footer::Footer;
pub(super) use self::probe::{Item, Probe};
pub(super) use self::spool::Scratch;
use self::summary::Summary;
pub(super) use self::writer::Writer;
use super::LsmConfig;
use super::block::{self, Block};
use super::fences::{Fence, Fences, FencesBuilder, LeafCache, leaf_cache};
use super::filter::Home;
use super::key::is_from;
use super::layer::{Found, Span, Way};
use super::prefix::{Digest, PrefixExtractor};
use super::section::Section;
use super::timelines::Timelines;
use crate::disk::{Disk, DiskFile, OpenMode};
use crate::kv::KeyRange;

const SUFFIX: &str = ".sst";

/// Blocks in memory, by the number of the file and the offset.
type BlockCache = Cache<(u64, u64), Arc<Block>, BlockWeight>;

#[derive(Clone)]
struct BlockWeight;

impl Weighter<(u64, u64), Arc<Block>> for BlockWeight {
    fn weight(&self, _: &(u64, u64), block: &Arc<Block>) -> u64 {
        block.bytes() as u64
    }
}

/// What all files of a store share.
pub(super) struct Caches {
    blocks: Arc<BlockCache>,
    leaves: Arc<LeafCache>,
    filter_bytes_max: usize,
    outlined_bytes_min: u64,
}

impl Caches {
    pub(super) fn new(config: &LsmConfig) -> Self {
        let &LsmConfig { cache_bytes, fence_cache_bytes, filter_bytes_max, outlined_bytes_min, .. } = config;
        let blocks = cache_bytes as usize / block::BLOCK_BYTES;
        Self {
            blocks: Arc::new(Cache::with_weighter(blocks, cache_bytes, BlockWeight)),
            leaves: leaf_cache(fence_cache_bytes),
            filter_bytes_max,
            outlined_bytes_min,
        }
    }

    fn outlines(&self, file: Footer) -> bool {
        file.len >= self.outlined_bytes_min
    }

    fn home<'a>(&self, number: u64, file: &'a Arc<dyn DiskFile>) -> Home<'a> {
        Home { number, file, held_bytes_max: self.filter_bytes_max }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) struct Facts {
    pub(super) bytes: u64,
    pub(super) rows: u64,
}

pub(super) struct SortedFile {
    pub(super) number: u64,
    pub(super) facts: Facts,
    footer: Footer,
    file: Arc<dyn DiskFile>,
    cache: Arc<BlockCache>,
    rows: Fences,
    ranges: Fences,
    pub(super) summary: Summary,
    /// Known to its writer and to its outline, not to its index.
    pub(super) timelines: Option<Timelines>,
}

pub(super) fn file_name(number: u64) -> String {
    format!("{number:016x}{SUFFIX}")
}

/// Of a sorted file, or of its outline.
pub(super) fn number_of(name: &str) -> Option<u64> {
    u64::from_str_radix(name.strip_suffix(SUFFIX).or(name.strip_suffix(outline::SUFFIX))?, 16).ok()
}

/// With its outline.
pub(super) fn remove(disk: &dyn Disk, number: u64) -> io::Result<()> {
    disk.remove(&file_name(number))?;
    outline::remove(disk, number)
}

impl SortedFile {
    /// Unless it is tiny it gets an outline, if it has none that is of use.
    pub(super) fn open(disk: &dyn Disk, number: u64, caches: &Caches, extractor: PrefixExtractor) -> io::Result<Self> {
        let (file, unreadable) =
            (disk.open(&file_name(number), OpenMode::Existing)?, named(number, "its index cannot be read"));
        let footer = Footer::read(&*file).map_err(&unreadable)?;
        if caches.outlines(footer)
            && let Some(outlined) = outline::read(disk, (number, &file, footer), caches, extractor)
        {
            return Ok(outlined);
        }
        let read = Self::read_index((number, file, footer), caches, extractor).map_err(unreadable)?;
        outline::write(disk, &read, caches, extractor)?;
        Ok(read)
    }

    fn read_index(
        (number, file, footer): (u64, Arc<dyn DiskFile>, Footer),
        caches: &Caches,
        extractor: PrefixExtractor,
    ) -> io::Result<Self> {
        let mut index = Section::new(&*file, footer.index());
        let (facts, _for_older_versions) = (Facts { bytes: footer.file_bytes(), rows: index.u64()? }, index.u64()?);
        let rows = FencesBuilder::new(number, &file, &caches.leaves, 0).read(&mut index)?;
        let ranges = FencesBuilder::new(number, &file, &caches.leaves, rows.blocks_end()).read(&mut index)?;
        let between = ranges.blocks_end()..footer.offset;
        let summary = Summary::read(caches.home(number, &file), extractor, between, (index, footer.crc))?;
        Ok(Self {
            number,
            facts,
            footer,
            file,
            cache: Arc::clone(&caches.blocks),
            rows,
            ranges,
            summary,
            timelines: None,
        })
    }

    /// The offset behind the last block. No file is without any.
    pub(super) fn blocks_end(&self) -> u64 {
        self.ranges.blocks_end()
    }

    /// What its summary is asked for a read of a key, or for a scan within a prefix. None: it is looked into in any case.
    fn question(&self, wanted: Option<Digest>) -> Option<Digest> {
        wanted.filter(|wanted| !(wanted.is_prefix && self.summary.has_wide_ranges))
    }

    /// Whether that may find anything in it. A scan that is within no prefix has to look into all files.
    pub(super) fn may_matter_to(&self, wanted: Option<Digest>) -> bool {
        self.question(wanted).is_none_or(|digest| self.summary.may_hold(digest))
    }

    /// The same with a read, if need be.
    pub(super) fn matters_to(&self, wanted: Option<Digest>) -> io::Result<bool> {
        self.question(wanted).map_or(Ok(true), |digest| self.summary.ask(digest))
    }

    /// Whether a key with this prefix, or without any, may be in one of its deleted ranges.
    fn may_hide(&self, prefix: Option<Digest>) -> bool {
        !self.ranges.is_empty() && self.summary.may_hide(prefix)
    }

    /// The same with a read, if need be. That of a filter is a small part of that of a block.
    pub(super) fn has_ranges_for(&self, prefix: Option<Digest>) -> io::Result<bool> {
        Ok(!self.ranges.is_empty() && self.summary.ask_hides(prefix)?)
    }

    /// Whether it may have a row with the key, which has this prefix. With a read, if need be.
    pub(super) fn may_have(&self, key: Digest, prefix: Option<Digest>) -> io::Result<bool> {
        Ok(self.summary.may_hold_row(key, || prefix) && self.summary.ask(key)?)
    }

    /// Of the one block that may have a row with the key.
    fn fence_of(&self, key: &[u8]) -> io::Result<Option<Fence>> {
        let fence = self.rows.of(key)?.map(|at| self.rows.at(at)).transpose()?;
        Ok(fence.filter(|fence| fence.may_hold(key)))
    }

    /// That for which [`Self::matters_to`] and [`Self::read_ahead`] would wait. False if there is nothing.
    pub(super) fn read_index_ahead(&self, key: &[u8], wanted: Option<Digest>) -> bool {
        self.question(wanted).is_some_and(|digest| self.summary.read_ahead(digest)) | self.rows.read_ahead(key)
    }

    /// The block at which a read from this key on begins, unless that is the large row of another key. Errors are left to the read.
    pub(super) fn read_ahead(&self, key: &[u8]) {
        let Ok(first) = self.rows.of(key) else { return };
        let mut fences = (first.unwrap_or(0)..).take(2).map_while(|at| self.rows.get(at).ok()?);
        if let Some(fence) = fences.find(|fence| fence.may_hold(key))
            && !self.cache.contains_key(&(self.number, fence.offset))
        {
            self.file.read_ahead(fence.offset, fence.len.into());
        }
    }

    /// Calls `take` with what the file says of the key.
    pub(super) fn find<T>(
        &self,
        key: &[u8],
        digest: Digest,
        prefix: Option<Digest>,
        take: impl FnOnce(Found<'_>) -> T,
    ) -> io::Result<T> {
        if self.may_have(digest, prefix)?
            && let Some(fence) = self.fence_of(key)?
            && let block = self.block(&fence, true)?
            && let Some(at) = block.find(key)
        {
            return Ok(take(block.row(at).1.map_or(Found::Deleted, Found::Value)));
        }
        let is_deleted = self.has_ranges_for(prefix)? && self.span(key)?.is_deleted;
        Ok(take(if is_deleted { Found::Deleted } else { Found::Nothing }))
    }

    /// The surroundings of the key that are deleted, or not, like it.
    pub(super) fn span(&self, key: &[u8]) -> io::Result<Span> {
        let first_of = |at: usize| io::Result::Ok(self.ranges.get(at)?.map(|fence| fence.key().into()));
        let Some(at) = self.ranges.of(key)? else {
            return Ok(Span { until: first_of(0)?, ..Span::free() });
        };
        let block = self.block(&self.ranges.at(at)?, true)?;
        let next = block.until(Bound::Included(key));
        // The fence is the first range's own key, so that one range at least begins before.
        let (start, end) = block.row(next.saturating_sub(1));
        let end = end.unwrap_or_default();
        if key < end {
            return Ok(Span { from: Some(start.into()), until: Some(end.into()), is_deleted: true });
        }
        let until = if next < block.len() { Some(block.row(next).0.into()) } else { first_of(at + 1)? };
        Ok(Span { from: Some(end.into()), until, is_deleted: false })
    }

    pub(super) fn rows<'a>(&'a self, bounds: KeyRange<'a>, way: Way) -> io::Result<FileCursor<'a>> {
        FileCursor::new(self, &self.rows, bounds, way, if way == Way::Descending { bounds.1 } else { bounds.0 })
    }

    /// Ascending, and without those before `entry`.
    pub(super) fn rows_from<'a>(&'a self, entry: &[u8], bounds: KeyRange<'a>, way: Way) -> io::Result<FileCursor<'a>> {
        let start = if is_from(entry, bounds.0) { Bound::Included(entry) } else { bounds.0 };
        FileCursor::new(self, &self.rows, bounds, way, start)
    }

    pub(super) fn ranges(&self) -> io::Result<FileCursor<'_>> {
        FileCursor::new(self, &self.ranges, (Bound::Unbounded, Bound::Unbounded), Way::Bulk, Bound::Unbounded)
    }

    fn block(&self, fence: &Fence, is_cached: bool) -> io::Result<Arc<Block>> {
        let place = (self.number, fence.offset);
        if let Some(block) = self.cache.get(&place) {
            return Ok(block);
        }
        let mut stored = vec![0; fence.len as usize];
        let read = self.file.read_at(fence.offset, &mut stored)?;
        let block = Arc::new(Block::open(&stored[..read]).ok_or_else(|| self.damaged_at(fence))?);
        if is_cached {
            self.cache.insert(place, Arc::clone(&block));
        }
        Ok(block)
    }

    fn damaged_at(&self, fence: &Fence) -> io::Error {
        damaged(self.number, &format!("the block at {} does not check out", fence.offset))
    }
}

/// Of a large row that is not read yet.
#[derive(Clone, Copy)]
pub(super) struct LargeValue<'a> {
    file: &'a SortedFile,
    fence: &'a Fence,
}

/// Of a block with one row.
struct OnlyValue(Arc<Block>);

impl AsRef<[u8]> for OnlyValue {
    fn as_ref(&self) -> &[u8] {
        self.0.row(0).1.unwrap_or_default()
    }
}

impl LargeValue<'_> {
    pub(super) fn stored_bytes(self) -> usize {
        self.fence.len as usize
    }

    pub(super) fn read(self) -> io::Result<Bytes> {
        let block = self.file.block(self.fence, true)?;
        if block.len() != 1 || block.row(0).0 != self.fence.key() {
            return Err(self.file.damaged_at(self.fence));
        }
        Ok(Bytes::from_owner(OnlyValue(block)))
    }

    /// Appends it as it is on disk: a merge need not unpack it, only to pack it again.
    fn copy_block(self, out: &mut Vec<u8>) -> io::Result<()> {
        let begin = out.len();
        out.resize(begin + self.stored_bytes(), 0);
        let read = self.file.file.read_at(self.fence.offset, &mut out[begin..])?;
        let is_whole = read == self.stored_bytes() && block::checked(&out[begin..]).is_some();
        if is_whole { Ok(()) } else { Err(self.file.damaged_at(self.fence)) }
    }
}

pub(super) fn damaged(number: u64, reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{}: {reason}", file_name(number)))
}

/// For the errors of a [`Section`], which say nothing.
fn named(number: u64, reason: &str) -> impl Fn(io::Error) -> io::Error {
    let is_bare = |error: &io::Error| error.kind() == io::ErrorKind::InvalidData && error.get_ref().is_none();
    move |error| if is_bare(&error) { damaged(number, reason) } else { error }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemoryDisk;

    fn recorded(stored: &[u8]) -> SortedFile {
        let disk = MemoryDisk::new();
        disk.open(&file_name(1), OpenMode::CreateNew).unwrap().write_at(0, stored).unwrap();
        let caches = Caches::new(&LsmConfig { cache_bytes: 0, fence_cache_bytes: 0, ..LsmConfig::default() });
        SortedFile::open(&disk, 1, &caches, PrefixExtractor::NONE).unwrap()
    }

    fn large(fences: &Fences) -> Vec<Fence> {
        (0..fences.len()).map(|at| fences.at(at).unwrap()).filter(|fence| fence.is_large).collect()
    }

    #[test]
    fn large_rows_are_known_by_their_gaps() {
        let file = recorded(include_bytes!("../../../testdata/with-large-rows.sst"));
        assert_eq!((file.rows.len(), file.ranges.len(), large(&file.ranges).len()), (4, 1, 0));
        let large = large(&file.rows);
        assert_eq!(large.iter().map(Fence::key).collect::<Vec<_>>(), [b"a-first", b"c-third", b"d-final"]);
        assert!(large.iter().all(|fence| LargeValue { file: &file, fence }.read().unwrap() == vec![7; 40_000]));
    }

    #[test]
    fn a_file_from_before_prefix_filters_is_read_for_any_prefix() {
        let file = recorded(include_bytes!("../../../testdata/without-prefix-filter.sst"));
        assert!(large(&file.rows).is_empty());
        assert!(file.summary.may_hold(PrefixExtractor::NONE.of_prefix(b"any")));
        let key = [0xF1, 0, 2];
        assert!(
            file.find(&key, PrefixExtractor::NONE.digest(&key), None, |found| matches!(found, Found::Value(_)))
                .unwrap()
        );
    }
}
