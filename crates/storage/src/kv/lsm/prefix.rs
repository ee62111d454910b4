//! Prefix filters: rows that belong together are read by their common prefix, and most files have none of them.
//! Without a filter, such a read costs a block of every file, and so grows with the store.
//!
//! ```text
//! crc32c of the rest u32 | hash of the extractor's name u64 | prefixes u64 | has wide ranges u8 | filter
//! ```
//! This lies between the last block of a file and its index, where versions that do not know of it never look. Files
//! that they wrote have none, and are read in any case.

use std::io;
use std::ops::{Bound, Range};

use xxhash_rust::xxh3::xxh3_64;

use super::filter::{Filter, KeyHash};
use super::section::Section;
use crate::disk::DiskFile;
use crate::kv::{KeyRange, behind_prefix};

/// Tells which rows belong together, and which are read without any other.
#[derive(Clone, Copy, Debug)]
pub struct PrefixExtractor {
    /// Files remember it, and their filters count only for the same. Other answers need another name.
    pub name: &'static str,
    /// The beginning of a key, if it is of such rows. All bytes that begin so must have the same answer.
    pub prefix_of: fn(&[u8]) -> Option<&[u8]>,
    /// Whether the row is often read when it is old, with few others or none. It gets a small block; no answer depends on that.
    pub is_read_alone: fn(&[u8]) -> bool,
}

impl PrefixExtractor {
    /// No rows belong together.
    pub const NONE: Self = Self { name: "", prefix_of: |_| None, is_read_alone: |_| false };

    pub(super) fn of_key(self, key: &[u8]) -> Option<KeyHash> {
        (self.prefix_of)(key).map(KeyHash::of)
    }

    /// The prefix that all keys within the bounds have.
    pub(super) fn of_range(self, (start, end): KeyRange<'_>) -> Option<KeyHash> {
        let (Bound::Included(start) | Bound::Excluded(start)) = start else { return None };
        let prefix = (self.prefix_of)(start)?;
        let is_within = match end {
            Bound::Included(end) => end.starts_with(prefix),
            Bound::Excluded(end) => end.starts_with(prefix) || behind_prefix(prefix).as_deref() == Some(end),
            Bound::Unbounded => false,
        };
        is_within.then(|| KeyHash::of(prefix))
    }

    fn id(self) -> u64 {
        xxh3_64(self.name.as_bytes())
    }
}

/// The prefixes of which a file has rows or deleted ranges.
pub(super) struct PrefixFilter {
    extractor_id: u64,
    filter: Filter,
    pub(super) count: u64,
    last: Option<KeyHash>,
    /// Not in the filter yet: they are added together.
    of_block: Vec<KeyHash>,
    /// Some deleted range is not within one prefix, so that it may hide anything.
    pub(super) has_wide_ranges: bool,
}

impl PrefixFilter {
    /// For up to so many prefixes.
    pub(super) fn new(extractor: PrefixExtractor, prefixes: u64) -> Self {
        let filter = Filter::new(prefixes);
        Self {
            extractor_id: extractor.id(),
            filter,
            count: 0,
            last: None,
            of_block: Vec::new(),
            has_wide_ranges: false,
        }
    }

    pub(super) fn is_of(&self, extractor: PrefixExtractor) -> bool {
        self.extractor_id == extractor.id()
    }

    /// It counts from the end of its block on.
    pub(super) fn add_row(&mut self, prefix: Option<KeyHash>) {
        if let Some(prefix) = prefix
            && self.last.replace(prefix) != Some(prefix)
        {
            self.of_block.push(prefix);
        }
    }

    pub(super) fn end_block(&mut self) {
        self.filter.add_all(&self.of_block);
        self.count += self.of_block.drain(..).len() as u64;
    }

    pub(super) fn add_range(&mut self, prefix: Option<KeyHash>) {
        self.has_wide_ranges |= prefix.is_none();
        self.add_row(prefix);
    }

    /// See [`Filter::fit`]. It keeps twice the bits where it has them: each of its errors costs a large block.
    pub(super) fn fit(&mut self) {
        self.filter.fit(2 * self.count);
    }

    pub(super) fn may_hold(&self, prefix: KeyHash) -> bool {
        self.filter.may_hold(prefix)
    }

    pub(super) fn touch(&self, prefix: KeyHash) -> u64 {
        self.filter.touch(prefix)
    }

    /// As it is stored.
    pub(super) fn pieces(&self) -> impl Iterator<Item = Vec<u8>> {
        let head =
            [&self.extractor_id.to_le_bytes()[..], &self.count.to_le_bytes(), &[self.has_wide_ranges.into()]].concat();
        let crc = self.filter.pieces().fold(crc32c::crc32c(&head), |crc, piece| crc32c::crc32c_append(crc, &piece));
        [crc.to_le_bytes().to_vec(), head].into_iter().chain(self.filter.pieces())
    }

    pub(super) fn read(file: &dyn DiskFile, bytes: Range<u64>) -> io::Result<Self> {
        let behind_crc = bytes.start + size_of::<u32>() as u64;
        let crc = Section::new(file, bytes.start..behind_crc).u32()?;
        let mut covered = Section::new(file, behind_crc..bytes.end);
        let (extractor_id, count, has_wide_ranges) = (covered.u64()?, covered.u64()?, covered.array()? != [0]);
        let filter = Filter::read(&mut covered)?;
        covered.check(crc)?;
        Ok(Self { extractor_id, filter, count, last: None, of_block: Vec::new(), has_wide_ranges })
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Bound::{Excluded, Included, Unbounded};

    use super::*;

    const TWO: PrefixExtractor =
        PrefixExtractor { name: "two", prefix_of: |key| key.get(..2), ..PrefixExtractor::NONE };

    #[test]
    fn a_range_has_a_prefix_only_if_all_its_keys_have() {
        let of =
            |start: Bound<&str>, end: Bound<&str>| TWO.of_range((start.map(str::as_bytes), end.map(str::as_bytes)));
        for (start, end) in [(Included("ab"), Excluded("ac")), (Excluded("ab1"), Included("ab9"))] {
            assert_eq!(of(start, end), Some(KeyHash::of(b"ab")), "{start:?} {end:?}");
        }
        for end in [Included("ac"), Excluded("ac\0"), Excluded("b"), Unbounded] {
            assert_eq!(of(Included("ab"), end), None, "{end:?}");
        }
        for start in [Included("a"), Unbounded] {
            assert_eq!(of(start, Excluded("ab1")), None, "{start:?}");
        }
    }
}
