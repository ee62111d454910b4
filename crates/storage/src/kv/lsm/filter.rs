//! A Bloom filter whose bits for one entry lie in one cache line. With 12 bits for each, about one of two hundred that are not there passes.
//!
//! A small one is *held* in memory. A large one stays in its file, and is read a page at a time: of that only a checksum
//! of each page is in memory, noted while it was written or first read.
//!
//! In an outline: `offset in the file u64, or 0 if it is held | lines u64 | those, or the checksums of its pages`

mod builder;

use std::io;
use std::sync::Arc;

pub(super) use self::builder::FilterBuilder;
use super::file::damaged;
use super::section::{PIECE_BYTES, Put, Section, ensure};
use crate::disk::DiskFile;

const PROBES: u32 = 6;
pub(super) const LINE_BYTES: usize = size_of::<Line>();
const MIX: u64 = 0x9E37_79B9_7F4A_7C15;
/// Most lie within one of the device, and their checksums are a hundred and twenty-eighth of them.
const PAGE_BYTES: usize = 512;

pub(super) struct Filter {
    lines: usize,
    kept: Kept,
}

enum Kept {
    Held(Vec<Line>),
    Paged(Pages),
}

struct Pages {
    number: u64,
    file: Arc<dyn DiskFile>,
    /// Of the first.
    offset: u64,
    crcs: Vec<u32>,
}

/// The file of a filter.
#[derive(Clone, Copy)]
pub(super) struct Home<'a> {
    pub(super) number: u64,
    pub(super) file: &'a Arc<dyn DiskFile>,
    /// A larger filter stays there.
    pub(super) held_bytes_max: usize,
}

#[derive(Clone)]
#[repr(align(64))]
struct Line([u64; 8]);

impl Filter {
    /// Of the lines that are in the file from `offset` on. It is of no use before all of them are [added](Self::add).
    fn new(home: Home<'_>, offset: u64, lines: usize) -> Self {
        let kept = if lines * LINE_BYTES <= home.held_bytes_max {
            Kept::Held(Vec::with_capacity(lines))
        } else {
            let crcs = Vec::with_capacity(pages_of(lines));
            Kept::Paged(Pages { number: home.number, file: Arc::clone(home.file), offset, crcs })
        };
        Self { lines, kept }
    }

    /// As they are stored. Whole pages, but for the last.
    fn add(&mut self, stored: &[u8]) {
        match &mut self.kept {
            Kept::Held(lines) => lines.extend(stored.chunks(LINE_BYTES).map(Line::read)),
            Kept::Paged(pages) => pages.crcs.extend(stored.chunks(PAGE_BYTES).map(crc32c::crc32c)),
        }
    }

    /// Of all that is left of the section.
    pub(super) fn read(home: Home<'_>, stored: &mut Section<'_>) -> io::Result<Self> {
        ensure(stored.left() > 0 && stored.left().is_multiple_of(LINE_BYTES))?;
        let mut filter = Self::new(home, stored.offset(), stored.left() / LINE_BYTES);
        while stored.left() > 0 {
            filter.add(stored.take(stored.left().min(PIECE_BYTES))?);
        }
        Ok(filter)
    }

    pub(super) fn outline(&self, put: Put<'_>) -> io::Result<()> {
        let offset = if let Kept::Paged(pages) = &self.kept { pages.offset } else { 0 };
        put([offset, self.lines as u64].map(u64::to_le_bytes).as_flattened())?;
        match &self.kept {
            Kept::Held(lines) => lines.iter().try_for_each(|line| put(line.0.map(u64::to_le_bytes).as_flattened())),
            Kept::Paged(pages) => pages.crcs.iter().try_for_each(|crc| put(&crc.to_le_bytes())),
        }
    }

    /// With the same `held_bytes_max` as that which was outlined.
    pub(super) fn of_outline(home: Home<'_>, outline: &mut Section<'_>) -> io::Result<Self> {
        let (offset, lines) = (outline.u64()?, outline.u64()?);
        // Room is taken before the outline is known to be whole.
        ensure((1..=home.file.len()? / LINE_BYTES as u64).contains(&lines))?;
        let mut filter = Self::new(home, offset, lines as usize);
        match &mut filter.kept {
            Kept::Held(held) => {
                (0..lines).try_for_each(|_| outline.take(LINE_BYTES).map(|line| held.push(Line::read(line))))?
            }
            Kept::Paged(Pages { crcs, .. }) => {
                (0..pages_of(filter.lines)).try_for_each(|_| outline.u32().map(|crc| crcs.push(crc)))?
            }
        }
        Ok(filter)
    }

    /// Without a read: one that is not held may have anything.
    pub(super) fn may_hold(&self, hash: u64) -> bool {
        match &self.kept {
            Kept::Held(lines) => lines[line_of(hash, self.lines)].has(hash),
            Kept::Paged(_) => true,
        }
    }

    /// With a read, if it is not held.
    pub(super) fn ask(&self, hash: u64) -> io::Result<bool> {
        let Kept::Paged(pages) = &self.kept else { return Ok(self.may_hold(hash)) };
        let (at, mut page) = (line_of(hash, self.lines) * LINE_BYTES, [0; PAGE_BYTES]);
        let (offset, len) = self.page_with(pages, at);
        let page = &mut page[..len];
        if pages.file.read_at(offset, page)? < len || crc32c::crc32c(page) != pages.crcs[at / PAGE_BYTES] {
            return Err(damaged(pages.number, &format!("its filter at {offset} does not check out")));
        }
        Ok(Line::read(&page[at % PAGE_BYTES..]).has(hash))
    }

    /// What [`Self::ask`] would wait for. False if there is nothing.
    pub(super) fn read_ahead(&self, hash: u64) -> bool {
        let Kept::Paged(pages) = &self.kept else { return false };
        let (offset, len) = self.page_with(pages, line_of(hash, self.lines) * LINE_BYTES);
        pages.file.read_ahead(offset, len as u64);
        true
    }

    /// Where the page with this byte of the filter is in the file, and how long.
    fn page_with(&self, pages: &Pages, at: usize) -> (u64, usize) {
        let start = at - at % PAGE_BYTES;
        (pages.offset + start as u64, PAGE_BYTES.min(self.lines * LINE_BYTES - start))
    }

    /// Its line, if that is in memory.
    pub(super) fn prefetch(&self, hash: u64) {
        if let Kept::Held(lines) = &self.kept {
            prefetch::value(&lines[line_of(hash, self.lines)]);
        }
    }
}

impl Line {
    /// From the first of the bytes.
    fn read(stored: &[u8]) -> Self {
        let (words, _) = stored.as_chunks();
        Self(std::array::from_fn(|at| u64::from_le_bytes(words[at])))
    }

    /// Looks at all bits, even after one that is missing. A branch on each would be a toss of a coin, and the processor could
    /// not go on to the filter of the next file while it waits for the line of this one.
    fn has(&self, hash: u64) -> bool {
        bits(hash).fold(0, |missing, at| missing | 1 << (at % 64) & !self.0[at / 64]) == 0
    }
}

fn pages_of(lines: usize) -> usize {
    (lines * LINE_BYTES).div_ceil(PAGE_BYTES)
}

/// Lines are in the order of the hashes.
fn line_of(hash: u64, lines: usize) -> usize {
    (((hash >> 32) * lines as u64) >> 32) as usize
}

/// Nine bits of the mixed hash say where in the line.
fn bits(hash: u64) -> impl Iterator<Item = usize> {
    let mixed = hash.wrapping_mul(MIX) >> 10;
    (0..PROBES).map(move |probe| (mixed >> (9 * probe)) as usize & 511)
}

#[cfg(test)]
mod tests {
    use xxhash_rust::xxh3::xxh3_64;

    use super::*;
    use crate::{Disk as _, MemoryDisk, OpenMode};

    /// Not where a page of the file begins.
    const OFFSET: u64 = 77;

    fn hash(number: u32) -> u64 {
        xxh3_64(&number.to_be_bytes())
    }

    /// As it was written, and as it is read. Buckets have room for `chunk` hashes.
    fn built(disk: &MemoryDisk, entries: u32, chunk: usize, held_bytes_max: usize) -> io::Result<[Filter; 2]> {
        let file = disk.open("file", OpenMode::CreateNew)?;
        file.set_len(OFFSET)?;
        let (home, scratch) =
            (Home { number: 1, file: &file, held_bytes_max }, || disk.open("scratch", OpenMode::CreateNew));
        let mut builder = FilterBuilder::with_chunks(&scratch, chunk);
        (0..entries).try_for_each(|number| builder.add(hash(number)))?;
        let written = builder.write(home, OFFSET, 12, |piece| file.write_at(file.len()?, piece))?;
        Ok([written, Filter::read(home, &mut Section::new(&*file, OFFSET..file.len()?))?])
    }

    fn bytes_in_memory(filter: &Filter) -> usize {
        match &filter.kept {
            Kept::Held(lines) => lines.capacity() * LINE_BYTES,
            Kept::Paged(pages) => pages.crcs.capacity() * size_of::<u32>(),
        }
    }

    #[test]
    fn it_knows_its_entries_and_few_others_wherever_they_waited_and_wherever_it_is_kept() {
        const ENTRIES: u32 = 40_000;
        for (chunk, is_held) in [(1000, true), (1000, false), (100, true), (100, false)] {
            let disk = MemoryDisk::new();
            for filter in built(&disk, ENTRIES, chunk, if is_held { usize::MAX } else { 50_000 }).unwrap() {
                let reads = disk.reads();
                assert!((0..ENTRIES).all(|number| filter.may_hold(hash(number)) && filter.ask(hash(number)).unwrap()));
                let wrong = (ENTRIES..2 * ENTRIES).filter(|number| filter.ask(hash(*number)).unwrap()).count();
                assert!(wrong < ENTRIES as usize / 170, "{wrong} of {ENTRIES}");
                assert_eq!(disk.reads() - reads, if is_held { 0 } else { 2 * u64::from(ENTRIES) });
                assert!(bytes_in_memory(&filter) <= if is_held { 64 << 10 } else { 512 });
            }
            assert_eq!(disk.list().unwrap().len(), if chunk == 100 { 2 } else { 1 });
        }
    }

    #[test]
    fn one_of_nothing_has_nothing() {
        for held_bytes_max in [0, usize::MAX] {
            let filters = built(&MemoryDisk::new(), 0, 100, held_bytes_max).unwrap();
            assert!(filters.iter().all(|filter| !filter.ask(hash(0)).unwrap()));
        }
    }

    #[test]
    fn a_page_that_decays_is_not_believed() {
        let disk = MemoryDisk::new();
        let filters = built(&disk, 1000, 100, 0).unwrap();
        disk.corrupt("file", OFFSET + 600, 1).unwrap();
        for filter in filters {
            let errors: Vec<_> = (0..1000).filter_map(|number| filter.ask(hash(number)).err()).collect();
            assert!((250..420).contains(&errors.len()), "a third of them, not {}", errors.len());
            assert_eq!(errors[0].to_string(), "0000000000000001.sst: its filter at 589 does not check out");
        }
    }
}
