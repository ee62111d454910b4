//! Which keys and prefixes a file may have. See `docs/rfd/0050-dates.md`.
//!
//! Most keys have a *date*, and the file knows its first and its last: what is newer is not there. So only who asks for something
//! old needs the *main* filter, which ends the index and may stay in the file. Keys and prefixes without a date are asked for in
//! all files, and have a *second* filter, which is small. That lies between the last block and the index:
//!
//! ```text
//! crc32c of the rest u32 | id u64 | 0 u64 | has wide ranges u8 | first date u64 | last date u64 | 1 u8 | 47 zeros | second filter
//! ```
//! The id is a hash of the extractor's name. Older versions take it for that of another extractor and go by the main filter
//! alone, which therefore has all keys. Their files have no dates, all prefixes in the second filter, or nothing there at all.
//!
//! The prefix of a deleted range has [one more entry](of_ranges). Files with a 0 for the 1 lack it where the prefix has a date.

use std::io;
use std::ops::{Bound, Range, RangeInclusive};

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::output::{Index, Output};
use super::{Scratch, named};
use crate::kv::lsm::filter::{Filter, FilterBuilder, Home, LINE_BYTES};
use crate::kv::lsm::prefix::{Digest, PrefixExtractor};
use crate::kv::lsm::section::{Put, Section, ensure};

/// Of the id, for each thing that the second filter has been.
const SEED_OF_PREFIXES: u64 = 0;
const SEED_OF_UNDATED: u64 = 1;
/// Older versions want whole lines behind their head.
const PADDING: [u8; LINE_BYTES - 17] = [0; _];
/// For each entry. The second filter is asked in all files, so that its errors add up; each costs a block.
const MAIN_BITS: usize = 12;
const SECOND_BITS: usize = 16;
/// So many times the size of a main filter a second one may have, and be held: each new workflow asks it.
const SECOND_FACTOR: usize = 8;

pub(in crate::kv::lsm) struct Summary {
    main: Filter,
    second: Second,
    /// Some deleted range is not within one prefix, so that it may hide anything.
    pub(super) has_wide_ranges: bool,
}

enum Second {
    Undated {
        filter: Filter,
        dates: RangeInclusive<u64>,
        marks_dated_ranges: bool,
    },
    /// Of an older version.
    Prefixes(Filter),
    /// Of a still older one, or of another extractor.
    Nothing,
}

enum Answer<'a> {
    Known(bool),
    In(&'a Filter),
}

impl Summary {
    /// `between` are the bytes from the last block to the index, of which only the main filter is left. All of it is checked.
    pub(super) fn read(
        home: Home<'_>,
        extractor: PrefixExtractor,
        between: Range<u64>,
        (mut index, crc): (Section<'_>, u32),
    ) -> io::Result<Self> {
        ensure(between.start <= between.end)?;
        let second =
            if between.is_empty() { Ok((Second::Nothing, true)) } else { Second::read(home, extractor, between) };
        // Without dates every new key asks it.
        let has_dates = matches!(second, Ok((Second::Undated { .. }, _)));
        let main = Filter::read(if has_dates { home } else { held(home) }, &mut index)?;
        index.check(crc)?;
        // Only now: it is the index that says where it is.
        let (second, has_wide_ranges) = second.map_err(named(home.number, "its second filter cannot be read"))?;
        Ok(Self { main, second, has_wide_ranges })
    }

    /// What writes its part of an outline: `has wide ranges u8 | marks dated ranges u8 | first date u64 | last date u64 | second filter | main filter`.
    /// `None`: it is of an older version or of another extractor, and all of it is in memory.
    pub(super) fn outliner(&self) -> Option<impl Fn(Put<'_>) -> io::Result<()>> {
        let Second::Undated { filter, dates, marks_dated_ranges } = &self.second else { return None };
        Some(move |put: Put<'_>| {
            put(&[self.has_wide_ranges, *marks_dated_ranges].map(u8::from))?;
            put([*dates.start(), *dates.end()].map(u64::to_le_bytes).as_flattened())?;
            filter.outline(put)?;
            self.main.outline(put)
        })
    }

    pub(super) fn of_outline(home: Home<'_>, outline: &mut Section<'_>) -> io::Result<Self> {
        let [has_wide_ranges, marks_dated_ranges] = outline.array()?.map(|flag| flag != 0);
        let (dates, filter) = (outline.u64()?..=outline.u64()?, Filter::of_outline(for_second(home), outline)?);
        let second = Second::Undated { filter, dates, marks_dated_ranges };
        Ok(Self { main: Filter::of_outline(home, outline)?, second, has_wide_ranges })
    }

    fn answer(&self, digest: Digest) -> Answer<'_> {
        match (&self.second, digest.date) {
            (Second::Undated { dates, .. }, Some(date)) if !dates.contains(&date) => Answer::Known(false),
            (Second::Undated { filter, .. }, None) => Answer::In(filter),
            (Second::Prefixes(filter), _) if digest.is_prefix => Answer::In(filter),
            (Second::Nothing, _) if digest.is_prefix => Answer::Known(true),
            _ => Answer::In(&self.main),
        }
    }

    /// Whether the file may have a row with the key, or rows or deleted ranges with the prefix. It reads nothing.
    pub(in crate::kv::lsm) fn may_hold(&self, digest: Digest) -> bool {
        match self.answer(digest) {
            Answer::Known(known) => known,
            Answer::In(filter) => filter.may_hold(digest.hash),
        }
    }

    /// [`Self::may_hold`] for a key and for its prefix, which may be in a filter that is held where the key is not.
    pub(in crate::kv::lsm) fn may_hold_row(&self, key: Digest, prefix: impl FnOnce() -> Option<Digest>) -> bool {
        self.may_hold(key) && prefix().is_none_or(|prefix| self.may_hold(prefix))
    }

    /// Whether a key with this prefix, or without any, may be in a deleted range. It reads nothing.
    pub(super) fn may_hide(&self, prefix: Option<Digest>) -> bool {
        self.has_wide_ranges
            || prefix.is_some_and(|prefix| self.may_hold(prefix) && self.may_hold(self.entry_of_ranges(prefix)))
    }

    /// The same, and more often no: it reads a filter that is not held.
    pub(super) fn ask_hides(&self, prefix: Option<Digest>) -> io::Result<bool> {
        match prefix {
            Some(within) if !self.has_wide_ranges => {
                Ok(self.may_hide(prefix) && self.ask(self.entry_of_ranges(within))?)
            }
            _ => Ok(self.has_wide_ranges),
        }
    }

    /// One that this file has if it has a deleted range within the prefix.
    fn entry_of_ranges(&self, prefix: Digest) -> Digest {
        match self.second {
            Second::Undated { marks_dated_ranges, .. } if marks_dated_ranges || prefix.date.is_none() => {
                of_ranges(prefix)
            }
            _ => prefix,
        }
    }

    /// [`Self::may_hold`], and more often no: it reads a filter that is not held.
    pub(in crate::kv::lsm) fn ask(&self, digest: Digest) -> io::Result<bool> {
        match self.answer(digest) {
            Answer::Known(known) => Ok(known),
            Answer::In(filter) => filter.ask(digest.hash),
        }
    }

    /// See [`Filter::read_ahead`].
    pub(super) fn read_ahead(&self, digest: Digest) -> bool {
        matches!(self.answer(digest), Answer::In(filter) if filter.read_ahead(digest.hash))
    }

    /// For who is going to ask many files, or for many keys.
    pub(in crate::kv::lsm) fn prefetch(&self, digest: Digest) {
        if let Answer::In(filter) = self.answer(digest) {
            filter.prefetch(digest.hash);
        }
    }
}

impl Second {
    /// And whether there may be wide ranges.
    fn read(home: Home<'_>, extractor: PrefixExtractor, bytes: Range<u64>) -> io::Result<(Self, bool)> {
        let behind_crc = bytes.start + size_of::<u32>() as u64;
        let crc = Section::new(&**home.file, bytes.start..behind_crc).u32()?;
        let mut covered = Section::new(&**home.file, behind_crc..bytes.end);
        let (id, _, has_wide_ranges) = (covered.u64()?, covered.u64()?, covered.array()? != [0]);
        let second = if id == id_of(extractor, SEED_OF_UNDATED) {
            let (dates, marks_dated_ranges) = (covered.u64()?..=covered.u64()?, covered.array()? != [0]);
            covered.take(PADDING.len())?;
            let filter = Filter::read(for_second(home), &mut covered)?;
            (Self::Undated { filter, dates, marks_dated_ranges }, has_wide_ranges)
        } else if id == id_of(extractor, SEED_OF_PREFIXES) {
            (Self::Prefixes(Filter::read(held(home), &mut covered)?), has_wide_ranges)
        } else {
            Filter::read(Home { held_bytes_max: 0, ..home }, &mut covered)?;
            (Self::Nothing, true)
        };
        covered.check(crc).map(|()| second)
    }
}

fn id_of(extractor: PrefixExtractor, seed: u64) -> u64 {
    xxh3_64_with_seed(extractor.name.as_bytes(), seed)
}

/// One more entry, for deleted ranges within a prefix. A prefix may have rows in file after file, and retention leaves ranges in all
/// of them: a read is not to cost a block of ranges in each. Files depend on the answer.
fn of_ranges(prefix: Digest) -> Digest {
    Digest { hash: !prefix.hash, ..prefix }
}

fn held(home: Home<'_>) -> Home<'_> {
    Home { held_bytes_max: usize::MAX, ..home }
}

fn for_second(home: Home<'_>) -> Home<'_> {
    Home { held_bytes_max: home.held_bytes_max.saturating_mul(SECOND_FACTOR), ..home }
}

/// Notes the rows and ranges of a file that is written.
pub(super) struct SummaryBuilder<'a> {
    extractor: PrefixExtractor,
    main: FilterBuilder<'a>,
    undated: FilterBuilder<'a>,
    /// The first and the last; the wrong way round while there is none.
    dates: (u64, u64),
    last_prefix: Vec<u8>,
    has_wide_ranges: bool,
}

/// One whose main filter is still to be written.
pub(super) struct SummaryEnd<'a> {
    main: FilterBuilder<'a>,
    second: Second,
    has_wide_ranges: bool,
}

impl<'a> SummaryBuilder<'a> {
    pub(super) fn new(extractor: PrefixExtractor, scratch: Scratch<'a>) -> Self {
        let (main, undated) = (FilterBuilder::new(scratch), FilterBuilder::new(scratch));
        Self { extractor, main, undated, dates: (u64::MAX, 0), last_prefix: Vec::new(), has_wide_ranges: false }
    }

    pub(super) fn add_row(&mut self, key: &[u8], digest: Digest) -> io::Result<()> {
        self.add(digest)?;
        // It is known without the extractor for most rows of a long history.
        if !self.last_prefix.is_empty() && key.starts_with(&self.last_prefix) {
            return Ok(());
        }
        let Some(prefix) = (self.extractor.prefix_of)(key) else { return Ok(()) };
        prefix.clone_into(&mut self.last_prefix);
        self.add(self.extractor.of_prefix(prefix))
    }

    pub(super) fn add_range(&mut self, start: &[u8], end: &[u8]) -> io::Result<()> {
        let Some(prefix) = self.extractor.of_range((Bound::Included(start), Bound::Excluded(end))) else {
            self.has_wide_ranges = true;
            return Ok(());
        };
        self.add(of_ranges(prefix))?;
        self.add(prefix)
    }

    fn add(&mut self, Digest { hash, date, is_prefix }: Digest) -> io::Result<()> {
        match date {
            Some(date) => self.dates = (self.dates.0.min(date), self.dates.1.max(date)),
            None => self.undated.add(hash)?,
        }
        if date.is_some() || !is_prefix { self.main.add(hash) } else { Ok(()) }
    }

    /// Behind the last block.
    pub(super) fn write_second(self, home: Home<'_>, out: &mut Output) -> io::Result<SummaryEnd<'a>> {
        let Self { extractor, main, undated, dates: (first, last), has_wide_ranges, .. } = self;
        let [id, zero, first_date, last_date] =
            [id_of(extractor, SEED_OF_UNDATED), 0, first, last].map(u64::to_le_bytes);
        let head = [&id[..], &zero, &[has_wide_ranges.into()], &first_date, &last_date, &[1], &PADDING].concat();
        let (crc_at, mut crc) = (out.offset(), crc32c::crc32c(&head));
        out.put(&[&[0; size_of::<u32>()], &head[..]].concat())?;
        let filter = undated.write(for_second(home), out.offset(), SECOND_BITS, |piece| {
            crc = crc32c::crc32c_append(crc, piece);
            out.put(piece)
        })?;
        out.replace(crc_at, &crc.to_le_bytes())?;
        let second = Second::Undated { filter, dates: first..=last, marks_dated_ranges: true };
        Ok(SummaryEnd { main, second, has_wide_ranges })
    }
}

impl SummaryEnd<'_> {
    pub(super) fn write_main(self, home: Home<'_>, index: &mut Index<'_>) -> io::Result<Summary> {
        let Self { main, second, has_wide_ranges } = self;
        Ok(Summary {
            main: main.write(home, index.offset(), MAIN_BITS, |piece| index.put(piece))?,
            second,
            has_wide_ranges,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Disk as _, MemoryDisk, OpenMode};

    #[test]
    fn blocks_that_end_within_the_index_are_refused() {
        let file = MemoryDisk::new().open("file", OpenMode::CreateNew).unwrap();
        let (home, main) = (Home { number: 1, file: &file, held_bytes_max: 0 }, [0; LINE_BYTES]);
        file.write_at(0, &main).unwrap();
        let is_read = [0, 1].map(|blocks_end| {
            let index = (Section::new(&*file, 0..LINE_BYTES as u64), crc32c::crc32c(&main));
            Summary::read(home, PrefixExtractor::NONE, Range { start: blocks_end, end: 0 }, index).is_ok()
        });
        assert_eq!(is_read, [true, false]);
    }

    /// With another one, what files on disks have deleted would come back.
    #[test]
    fn the_entry_for_ranges_stays() {
        assert_eq!(of_ranges(PrefixExtractor::NONE.of_prefix(b"")).hash, 0xD2F9_7FFA_C72C_6B3D);
    }
}
