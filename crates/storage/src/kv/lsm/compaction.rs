//! Which files to merge. Files of like size are merged once there are eight of them, so that
//! a row is written again once for each factor of eight by which the store grows; and all
//! of them once half of their bytes are garbage.

use std::cmp::Ordering;
use std::ops::Range;

use super::file::Facts;

/// So many files of like size become one.
const FANOUT: usize = 8;
/// Files below this size are alike.
const SMALL_BYTES: u64 = 64 << 10;
/// A merge that had no room is tried again after so many flushes, even if nothing seems to have changed.
const SETBACK_FLUSHES: u32 = 64;

/// A merge had no room. Each try writes about as much as is free, so that only smaller ones are made for now.
pub(super) struct Setback {
    bytes: u64,
    free: u64,
    live: u64,
    flushes: u32,
}

impl Setback {
    /// A merge of so many `bytes` began when all `files` were so, and as much was `free`.
    pub(super) fn new(bytes: u64, files: &[Facts], free: u64) -> Self {
        Self { bytes, free, live: live(files), flushes: 0 }
    }

    /// Of the merges that are made meanwhile.
    pub(super) fn bytes_max(&self) -> u64 {
        self.bytes / 2
    }

    /// Asked after each flush. It is when an eighth more is free, or an eighth less would have to be written; or when
    /// the merge surely fits, since somebody else had taken the room for a while.
    pub(super) fn is_over(&mut self, files: &[Facts], free: u64) -> bool {
        self.flushes += 1;
        let has_more_room = free >= self.free.saturating_add(self.free / 8) || free / 2 >= self.bytes;
        has_more_room || live(files) <= self.live - self.live / 8 || self.flushes >= SETBACK_FLUSHES
    }
}

/// The neighbours to merge, of `bytes_max` together, among all files from the newest to the oldest.
pub(super) fn choose(files: &[Facts], bytes_max: u64) -> Option<Range<usize>> {
    if files.len() > 1 && garbage(files) >= live(files) && bytes_of(files) <= bytes_max {
        return Some(0..files.len());
    }
    choose_alike(files, bytes_max)
}

/// The same among some of the files, and so by their sizes alone.
pub(super) fn choose_alike(files: &[Facts], bytes_max: u64) -> Option<Range<usize>> {
    let highest = files.iter().map(|file| tier(file.bytes)).max()?;
    (0..=highest).filter_map(|tier| alike(files, tier)).find(|chosen| bytes_of(&files[chosen.clone()]) <= bytes_max)
}

pub(super) fn bytes_of(files: &[Facts]) -> u64 {
    files.iter().map(|file| file.bytes).sum()
}

fn garbage(files: &[Facts]) -> u64 {
    files.iter().map(|file| file.garbage).sum()
}

fn live(files: &[Facts]) -> u64 {
    bytes_of(files).saturating_sub(garbage(files))
}

/// The first files of this tier that are enough, with smaller ones between them.
fn alike(files: &[Facts], tier_wanted: u32) -> Option<Range<usize>> {
    let mut found: Vec<usize> = Vec::new();
    for (at, file) in files.iter().enumerate() {
        match tier(file.bytes).cmp(&tier_wanted) {
            Ordering::Less => {}
            Ordering::Equal => found.push(at),
            Ordering::Greater if found.len() >= FANOUT => break,
            Ordering::Greater => found.clear(),
        }
    }
    (found.len() >= FANOUT).then(|| found[0]..found[found.len() - 1] + 1)
}

fn tier(bytes: u64) -> u32 {
    (bytes / SMALL_BYTES).max(1).ilog(FANOUT as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FLUSH_BYTES: u64 = 36 << 20;

    fn file(bytes: u64) -> Facts {
        Facts { bytes, rows: bytes.div_ceil(100), garbage: 0 }
    }

    #[test]
    fn rows_are_written_again_once_for_each_factor_of_eight() {
        let mut files: Vec<Facts> = Vec::new();
        let (mut written, mut most) = (0, 0);
        for _ in 0..512 {
            files.insert(0, file(FLUSH_BYTES));
            written += FLUSH_BYTES;
            while let Some(range) = choose(&files, u64::MAX) {
                let merged: u64 = files[range.clone()].iter().map(|file| file.bytes).sum();
                written += merged;
                files.splice(range, [file(merged)]);
            }
            most = most.max(files.len());
        }
        assert_eq!(files.len(), 1);
        assert_eq!(written, 512 * FLUSH_BYTES * 4);
        assert_eq!(most, 3 * 7);
    }

    #[test]
    fn neighbours_of_like_size_are_merged() {
        let (big, small) = (file(FLUSH_BYTES), file(100));
        let mut files = [big, small].repeat(7);
        assert_eq!(choose(&files, u64::MAX), None);
        files.push(big);
        assert_eq!(choose(&files, u64::MAX), Some(0..15), "with what is between them");
        let mut files = vec![small; 8];
        files.insert(3, big);
        assert_eq!(choose(&files, u64::MAX), None, "a big one is not written again for small ones");
        files.extend([small; 3]);
        assert_eq!(choose(&files, u64::MAX), Some(4..12));
    }

    #[test]
    fn a_setback_ends_with_more_room_or_less_to_keep_or_time() {
        let flushes = |bytes, free| {
            let mut setback = Setback::new(8000, &[file(8000)], 800);
            (1..1000).find(|_| setback.is_over(&[file(bytes)], free))
        };
        assert_eq!([flushes(8000, 900), flushes(7000, 800), flushes(7100, 899)], [1, 1, SETBACK_FLUSHES].map(Some));
        assert!(Setback::new(400, &[file(8000)], 800).is_over(&[file(8000)], 800));
    }

    #[test]
    fn what_is_hidden_goes_once_it_is_half() {
        let old = file(1000);
        let new = |garbage| Facts { garbage, ..file(200) };
        assert_eq!(choose(&[new(200), new(399), old], u64::MAX), None);
        assert_eq!(choose(&[new(300), new(400), old], u64::MAX), Some(0..3));
        assert_eq!(choose(&[new(200)], u64::MAX), None, "there is nothing below");
    }
}
