//! What a new file hides in older ones, in bytes as they are stored. Rows would not tell: one may be ten thousand times as
//! large as the next, and a merge costs and gives back bytes. See `docs/rfd/0039-garbage.md`.
//!
//! Blocks within a deleted range are known from the index. Anything less has to be read, and is estimated: how many
//! there are by a large sample, and what each weighs by a small part of that.

use std::ops::Bound;
use std::sync::Arc;

use super::file::SortedFile;
use super::filter::KeyHash;
use super::prefix::PrefixExtractor;

/// The filters of older files are asked for so many rows of a new one, at most.
const ASKED_ROWS: u64 = 4096;
/// Each is a read or two. A large file has more: its error would not be evened out by those of many others.
const SAMPLES_MAX: u64 = 64;
const ROWS_PER_FURTHER_SAMPLE: u64 = 16_384;

pub(super) struct Hidden<'a> {
    older: &'a [Arc<SortedFile>],
    extractor: PrefixExtractor,
    of_whole_blocks: u64,
    /// One of `stride` is looked at. A power of two, like the next, so that twice as much keeps half of them.
    stride: u64,
    /// Of those, the ones that may hide something.
    found: u64,
    samples: Vec<Sample>,
    samples_max: u64,
    samples_stride: u64,
    /// Another for each file, or a key that is written again and again would be in all samples or in none.
    salt: u64,
}

/// A row, or a deleted range.
struct Sample {
    hash: KeyHash,
    start: Box<[u8]>,
    end: Option<Box<[u8]>>,
}

impl<'a> Hidden<'a> {
    /// By the file with this `number`, which gets up to `rows_max` rows.
    pub(super) fn new(older: &'a [Arc<SortedFile>], extractor: PrefixExtractor, number: u64, rows_max: u64) -> Self {
        let stride = rows_max.div_ceil(ASKED_ROWS).next_power_of_two();
        Self {
            older,
            extractor,
            of_whole_blocks: 0,
            stride,
            found: 0,
            samples: Vec::new(),
            samples_max: SAMPLES_MAX + rows_max / ROWS_PER_FURTHER_SAMPLE,
            samples_stride: stride,
            salt: number,
        }
    }

    /// The new file has a value or a deletion for the key.
    pub(super) fn add_row(&mut self, key: &[u8], hash: KeyHash) {
        if self.is_drawn(hash) && self.older.iter().any(|file| file.may_hold(hash)) {
            self.add_found(hash, key, None);
        }
    }

    pub(super) fn add_range(&mut self, start: &[u8], end: &[u8]) {
        self.of_whole_blocks += self.files_with(start, end).map(|file| file.inner_bytes(start, end)).sum::<u64>();
        let hash = KeyHash::of(start);
        if self.is_drawn(hash) {
            self.add_found(hash, start, Some(end));
        }
    }

    /// Reads the samples.
    pub(super) fn bytes(&self) -> u64 {
        let weight: u64 = self.samples.iter().map(|sample| self.weigh(sample)).sum();
        self.of_whole_blocks + self.found * weight / self.samples.len().max(1) as u64 * self.stride
    }

    fn is_drawn(&self, hash: KeyHash) -> bool {
        hash.is_one_of(self.stride, self.salt)
    }

    fn add_found(&mut self, hash: KeyHash, start: &[u8], end: Option<&[u8]>) {
        self.found += 1;
        if hash.is_one_of(self.samples_stride, self.salt) {
            self.samples.push(Sample { hash, start: start.into(), end: end.map(Box::from) });
        }
        if self.samples.len() as u64 > self.samples_max {
            self.samples_stride = self.samples_stride.saturating_mul(2);
            self.samples.retain(|sample| sample.hash.is_one_of(self.samples_stride, self.salt));
        }
    }

    fn weigh(&self, Sample { hash, start, end }: &Sample) -> u64 {
        if let Some(end) = end {
            return self.files_with(start, end).filter_map(|file| file.edge_bytes(start, end)).sum();
        }
        // Only the newest: that has counted the others.
        let end = [start, &[0][..]].concat();
        self.older.iter().filter(|file| file.may_hold(*hash)).find_map(|file| file.edge_bytes(start, &end)).unwrap_or(0)
    }

    fn files_with(&self, start: &[u8], end: &[u8]) -> impl Iterator<Item = &'a SortedFile> + use<'a> {
        let prefix = self.extractor.of_range((Bound::Included(start), Bound::Excluded(end)));
        self.older.iter().map(Arc::as_ref).filter(move |file| file.may_have(prefix))
    }
}
