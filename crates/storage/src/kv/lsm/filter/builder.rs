//! Makes a filter in bounded memory: that of a large merge has gigabytes.
//!
//! Hashes are sorted into buckets by their first bits, and a full bucket goes to a file without a name. Lines are in the order
//! of the hashes, so that each bucket has lines of its own, and one can be done after the other.

use std::io;
use std::sync::Arc;

use super::{Filter, Home, LINE_BYTES, PAGE_BYTES, bits, line_of};
use crate::disk::DiskFile;
use crate::kv::lsm::file::{Scratch, damaged};
use crate::kv::lsm::section::PIECE_BYTES;

const BUCKETS: usize = 64;
/// All buckets together have room for more than a usual flush has, in 8 MiB.
const CHUNK_HASHES: usize = 16 << 10;

type Hash = [u8; 8];

pub(in crate::kv::lsm) struct FilterBuilder<'a> {
    scratch: Scratch<'a>,
    chunk_hashes: usize,
    buckets: Vec<Bucket>,
    entries: usize,
    /// With the chunks, which end at `chunks_end`.
    file: Option<Arc<dyn DiskFile>>,
    chunks_end: u64,
}

#[derive(Clone, Default)]
struct Bucket {
    /// Of what it held before: the offsets and the sums.
    chunks: Vec<(u64, u32)>,
    held: Vec<Hash>,
}

impl<'a> FilterBuilder<'a> {
    pub(in crate::kv::lsm) fn new(scratch: Scratch<'a>) -> Self {
        Self::with_chunks(scratch, CHUNK_HASHES)
    }

    pub(super) fn with_chunks(scratch: Scratch<'a>, chunk_hashes: usize) -> Self {
        Self { scratch, chunk_hashes, buckets: vec![Bucket::default(); BUCKETS], entries: 0, file: None, chunks_end: 0 }
    }

    pub(in crate::kv::lsm) fn add(&mut self, hash: u64) -> io::Result<()> {
        let bucket = &mut self.buckets[line_of(hash, BUCKETS)];
        bucket.held.push(hash.to_le_bytes());
        self.entries += 1;
        if bucket.held.len() < self.chunk_hashes {
            return Ok(());
        }
        let file = match &self.file {
            Some(file) => file,
            None => self.file.insert((self.scratch)()?),
        };
        let chunk = bucket.held.as_flattened();
        file.write_at(self.chunks_end, chunk)?;
        bucket.chunks.push((self.chunks_end, crc32c::crc32c(chunk)));
        self.chunks_end += chunk.len() as u64;
        bucket.held.clear();
        Ok(())
    }

    /// Gives `put` the filter as it is stored, in pieces, for the file from `offset` on. One that is read has the size that it was given.
    pub(in crate::kv::lsm) fn write(
        self,
        home: Home<'_>,
        offset: u64,
        bits_per_entry: usize,
        mut put: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<Filter> {
        let needed = (self.entries * bits_per_entry).div_ceil(8 * LINE_BYTES).max(1);
        // Each part has whole pages. A small filter is one part, and no larger than it has to be.
        let (parts, lines) = match self.file {
            Some(_) => (BUCKETS, needed.next_multiple_of(BUCKETS * PAGE_BYTES / LINE_BYTES)),
            None => (1, needed),
        };
        let (mut filter, mut part) = (Filter::new(home, offset, lines), vec![[0_u8; LINE_BYTES]; lines / parts]);
        for (number, buckets) in self.buckets.chunks(BUCKETS / parts).enumerate() {
            let first_line = number * part.len();
            let mut set = |hashes: &[Hash]| {
                for hash in hashes.iter().copied().map(u64::from_le_bytes) {
                    let line = &mut part[line_of(hash, lines) - first_line];
                    bits(hash).for_each(|at| line[at / 8] |= 1 << (at % 8));
                }
            };
            buckets.iter().try_for_each(|bucket| self.each_chunk(bucket, home, &mut set))?;
            filter.add(part.as_flattened());
            part.as_flattened().chunks(PIECE_BYTES).try_for_each(&mut put)?;
            part.fill([0; LINE_BYTES]);
        }
        Ok(filter)
    }

    fn each_chunk(&self, bucket: &Bucket, home: Home<'_>, mut each: impl FnMut(&[Hash])) -> io::Result<()> {
        if let Some(file) = &self.file {
            let mut hashes = vec![Hash::default(); self.chunk_hashes];
            for &(offset, crc) in &bucket.chunks {
                let chunk = hashes.as_flattened_mut();
                if file.read_at(offset, chunk)? < chunk.len() || crc32c::crc32c(chunk) != crc {
                    return Err(damaged(home.number, "its filter was damaged while it was written"));
                }
                each(&hashes);
            }
        }
        each(&bucket.held);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Disk as _, MemoryDisk, OpenMode};

    #[test]
    fn it_holds_little_and_gives_no_filter_that_lacks_what_was_damaged() {
        let disk = MemoryDisk::new();
        let (file, scratch) =
            (disk.open("file", OpenMode::CreateNew).unwrap(), || disk.open("scratch", OpenMode::CreateNew));
        let mut builder = FilterBuilder::with_chunks(&scratch, 16);
        (0..10_000_u64).for_each(|number| builder.add(number.wrapping_mul(super::super::MIX)).unwrap());
        assert!(builder.buckets.iter().all(|bucket| bucket.held.capacity() <= 16));
        disk.corrupt("scratch", 7, 1).unwrap();
        let error = builder.write(Home { number: 1, file: &file, held_bytes_max: 0 }, 0, 12, |_| Ok(())).err().unwrap();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }
}
