//! *Timelines*: rows that are read and deleted in the order of their keys, as wake-ups are. What was deleted stays before the first
//! that lives, in old files as values and in newer ones as deletions. See `docs/rfd/0072-fronts.md`.
//!
//! ```text
//! newer file    . . . x x x . . . . . . v v v      x deletion, v value
//! older file    x x x . . . . . . v v v . . .
//! oldest file   v v v v v v v v v . . . . . .
//!                           ▲ the front of the newer file
//! ```
//! A file knows where its part of each timeline begins, so that a scan enters it only when it gets there. One with many deletions also
//! knows its *front*: before that nothing lives in it or below it. This is derived data, and a file can do without.

use std::io;
use std::ops::Bound;
use std::sync::Arc;

use base::{Planted, Reached};

use super::file::SortedFile;
use super::key::head_of;
use super::layer::{Layer, Merge, Value, Way};
use super::prefix::{Digest, PrefixExtractor, ends_within};
use super::section::{Put, Section};
use crate::kv::{KeyRange, behind_prefix};

/// What all keys of a timeline begin with.
pub type TimelineName = [u8; 3];

/// The eight bytes that follow, with zeros for those that a key lacks. Keys may share one; a later key never has an earlier.
type Position = u64;

/// So many fronts are found between two looks of a merge at what goes on around it.
const FRONTS_PER_LOOK: usize = 32;

/// What a file has of all timelines.
#[derive(Default)]
pub(super) struct Timelines {
    /// Ascending. A timeline without one has no row here.
    parts: Vec<Part>,
    /// Some deleted range may reach into a timeline.
    has_ranges: bool,
}

/// Is shown the rows of a file, and then its ranges.
#[derive(Default)]
pub(super) struct TimelinesBuilder {
    timelines: Timelines,
    /// Further keys that begin so have nothing to say.
    known: Option<TimelineName>,
}

struct Part {
    timeline: TimelineName,
    /// Those before the first value, and where the last of them is.
    deletions: u32,
    last_deletion: Position,
    /// The last position, if there is none.
    first_value: Position,
    /// 0 if it was not looked for.
    front: Position,
}

fn position(key: &[u8]) -> Position {
    head_of(&key[size_of::<TimelineName>()..])
}

/// The least that has the position.
fn key_at(timeline: TimelineName, position: Position) -> Vec<u8> {
    let len = size_of::<Position>() - position.trailing_zeros() as usize / 8;
    [&timeline, &position.to_be_bytes()[..len]].concat()
}

impl TimelinesBuilder {
    /// Keys ascend.
    pub(super) fn add_row(&mut self, key: &[u8], is_deletion: bool, extractor: PrefixExtractor) {
        let Some(&timeline) = key.first_chunk().filter(|timeline| self.known != Some(**timeline)) else { return };
        if !(extractor.is_timeline)(timeline) {
            self.known = Some(timeline);
            return;
        }
        let parts = &mut self.timelines.parts;
        if parts.last().is_none_or(|part| part.timeline != timeline) {
            parts.push(Part { timeline, deletions: 0, last_deletion: 0, first_value: Position::MAX, front: 0 });
        }
        let part = parts.last_mut().expect("it was just made, if need be");
        if is_deletion {
            (part.deletions, part.last_deletion) = (part.deletions.saturating_add(1), position(key));
        } else {
            (part.first_value, self.known) = (position(key), Some(timeline));
        }
    }

    pub(super) fn add_range(&mut self, start: &[u8], end: &[u8], extractor: PrefixExtractor) {
        let shared = start.first_chunk().filter(|first| end.starts_with(*first));
        self.timelines.has_ranges |= shared.is_none_or(|first| (extractor.is_timeline)(*first));
    }

    pub(super) fn finish(mut self) -> Timelines {
        self.timelines.parts.shrink_to_fit();
        self.timelines
    }
}

impl Timelines {
    fn part(&self, timeline: TimelineName) -> Option<&Part> {
        self.parts.binary_search_by_key(&timeline, |part| part.timeline).ok().map(|at| &self.parts[at])
    }

    /// Of the timelines that begin with so many deletions. `layers` are what the file was made of, and all below.
    pub(super) fn find_fronts(
        &mut self,
        deletions_min: u32,
        layers: &[Layer<'_>],
        extractor: PrefixExtractor,
        mut look_up: impl FnMut() -> io::Result<()>,
    ) -> io::Result<()> {
        for (count, part) in self.parts.iter_mut().filter(|part| part.deletions >= deletions_min).enumerate() {
            if count % FRONTS_PER_LOOK == 0 {
                look_up()?;
            }
            let end = behind_prefix(&part.timeline);
            let bounds =
                (Bound::Included(&part.timeline[..]), end.as_deref().map_or(Bound::Unbounded, Bound::Excluded));
            let walk = Walk { timeline: part.timeline, from: 0 };
            let mut merge = walk.merge(layers.iter().copied(), bounds, Way::Bulk, extractor.of_range(bounds))?;
            while merge.advance()? && matches!(merge.row(), Some((_, Value::Deleted))) {}
            part.front = merge.row().map_or(Position::MAX, |(key, _)| position(key));
            part.front = part.front.saturating_add(Planted::FrontTooFar.is_on().into());
        }
        Ok(())
    }

    /// `0 u8` for a file that does not know them, or else `1 u8 | has ranges u8 | parts u32`, and of each
    /// `timeline | deletions u32 | last deletion u64 | first value u64 | front u64`.
    pub(super) fn outline(timelines: Option<&Self>, put: Put<'_>) -> io::Result<()> {
        let Some(Self { parts, has_ranges }) = timelines else { return put(&[0]) };
        put(&[1, u8::from(*has_ranges)])?;
        put(&(parts.len() as u32).to_le_bytes())?;
        parts.iter().try_for_each(|part| {
            put(&part.timeline)?;
            put(&part.deletions.to_le_bytes())?;
            put([part.last_deletion, part.first_value, part.front].map(u64::to_le_bytes).as_flattened())
        })
    }

    pub(super) fn of_outline(outline: &mut Section<'_>) -> io::Result<Option<Self>> {
        if outline.array()? == [0] {
            return Ok(None);
        }
        let (has_ranges, count) = (outline.array()? != [0], outline.u32()?);
        let part = |_| {
            let (timeline, deletions) = (outline.array()?, outline.u32()?);
            Ok(Part {
                timeline,
                deletions,
                last_deletion: outline.u64()?,
                first_value: outline.u64()?,
                front: outline.u64()?,
            })
        };
        Ok(Some(Self { parts: (0..count).map(part).collect::<io::Result<_>>()?, has_ranges }))
    }
}

/// A scan along a timeline, which is shown the files from the newest to the oldest.
pub(super) struct Walk {
    timeline: TimelineName,
    /// Nothing before it is wanted of the next file.
    from: Position,
}

impl Walk {
    /// From this key on, if it is of a timeline.
    pub(super) fn from(key: &[u8], extractor: PrefixExtractor) -> Option<Self> {
        let timeline = *key.first_chunk().filter(|timeline| (extractor.is_timeline)(**timeline))?;
        Some(Self { timeline, from: position(key) })
    }

    /// If all keys within the bounds are of one timeline.
    pub(super) fn within((start, end): KeyRange<'_>, extractor: PrefixExtractor) -> Option<Self> {
        let (Bound::Included(start) | Bound::Excluded(start)) = start else { return None };
        Self::from(start, extractor).filter(|walk| ends_within(&walk.timeline, end))
    }

    /// Before it the file has no row that matters. `None`: it has none at all.
    fn entry(&mut self, file: &SortedFile) -> Option<Position> {
        let Some(timelines) = &file.timelines else { return Some(self.from) };
        let part = timelines.part(self.timeline)?;
        if part.front > self.from {
            Reached::FrontUsed.note();
            self.from = part.front;
        }
        let is_behind_deletions = part.deletions == 0 || self.from > part.last_deletion;
        Some(if is_behind_deletions { self.from.max(part.first_value) } else { self.from })
    }

    /// The files that it will probably enter for its first row, and where. Most scans never get to the others.
    pub(super) fn first_entries(mut self, files: &[Arc<SortedFile>]) -> Vec<(&Arc<SortedFile>, Vec<u8>)> {
        let entries: Vec<_> = files.iter().filter_map(|file| Some((file, self.entry(file)?))).collect();
        let values = files.iter().filter_map(|file| Some(file.timelines.as_ref()?.part(self.timeline)?.first_value));
        let first_row = values.min().unwrap_or(0).max(self.from);
        let entered = entries.into_iter().filter(|(_, entry)| *entry <= first_row);
        entered.map(|(file, entry)| (file, key_at(self.timeline, entry))).collect()
    }

    /// Of `layers`, the newest first. `prefix` is that of the bounds, if they have one.
    pub(super) fn merge<'a>(
        mut self,
        layers: impl Iterator<Item = Layer<'a>>,
        bounds: KeyRange<'a>,
        way: Way,
        prefix: Option<Digest>,
    ) -> io::Result<Merge<'a>> {
        let mut merge = Merge::empty(way, prefix);
        for layer in layers {
            match layer {
                Layer::Memory(_) => merge.add(layer, bounds)?,
                Layer::File(file) if file.may_matter_to(prefix) => {
                    let has_ranges = file.timelines.as_ref().is_none_or(|timelines| timelines.has_ranges);
                    merge.add_later(
                        file,
                        self.entry(file).map(|entry| key_at(self.timeline, entry)),
                        has_ranges,
                        bounds,
                    );
                }
                Layer::File(_) => {}
            }
        }
        Ok(merge)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_not_before_that_of_its_position_and_is_before_that_of_the_next() {
        let rests: [&[u8]; 7] = [&[], &[0], &[0, 1], &[1, 0, 0], &[7; 8], &[7; 9], &[0, 0, 0, 0, 0, 0, 0, 0, 1]];
        for key in rests.map(|rest| [b"abc", rest].concat()) {
            let at = position(&key);
            assert!(key_at(*b"abc", at) <= key && key < key_at(*b"abc", at + 1), "{key:?}");
        }
    }
}
