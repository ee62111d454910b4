//! Where the runs of a segment are, to find the one that has changed.
//!
//! Of a run that has changed nearly all segments have nothing to say. Run ids begin with the time, so
//! that most can tell from the least and the greatest of theirs, and need not have this in memory.

use api::internal::IndexRunIds;
use xxhash_rust::xxh3::xxh3_64;

use super::packed::Packed;
use super::segment::first_row;
use crate::rows::Run;

/// Of the beginnings of a segment's hashes, for each row. One in so many is found in vain.
const BEGINNINGS_PER_ROW: usize = 16;

/// The first eight bytes of a run id, which change about once a minute.
pub(super) type Minute = u64;

/// Names a run within its namespace.
#[derive(Clone, Copy, Debug)]
pub(super) struct RunName {
    hash: u64,
    minute: Minute,
}

impl RunName {
    pub(super) fn of(workflow_id: &str, run_id: &str) -> Self {
        let hash = xxh3_64([run_id, workflow_id].concat().as_bytes());
        Self { hash, minute: run_id.as_bytes().first_chunk().copied().map_or(0, u64::from_be_bytes) }
    }

    pub(super) fn minute(self) -> Minute {
        self.minute
    }
}

impl From<&Run> for RunName {
    fn from(run: &Run) -> Self {
        Self::of(&run.workflow_id, &run.run_id)
    }
}

/// Whether its minute is one. Any UUID passes.
pub(super) fn begins_with_time(run_id: &str) -> bool {
    run_id
        .as_bytes()
        .first_chunk::<{ size_of::<Minute>() }>()
        .is_some_and(|first| first.iter().all(u8::is_ascii_hexdigit))
}

/// The least and the greatest minute of these.
pub(super) fn span_of(names: &[RunName]) -> Option<IndexRunIds> {
    let minutes = names.iter().map(|name| name.minute);
    minutes.clone().min().zip(minutes.max()).map(|(least, greatest)| IndexRunIds { least, greatest })
}

/// See the module.
#[derive(Debug)]
pub(super) struct Runs {
    /// Of each run, in order.
    pub(super) hashes: Packed,
    /// Where it is.
    pub(super) rows: Packed,
    /// Which beginnings of hashes there are, a bit each.
    beginnings: Box<[u64]>,
}

impl Runs {
    /// One name for each row.
    pub(super) fn of(names: &[RunName]) -> Self {
        let mut runs: Vec<(u64, u64)> = names.iter().map(|name| name.hash).zip(0..).collect();
        runs.sort_unstable();
        let (hashes, rows): (Vec<u64>, Vec<u64>) = runs.into_iter().unzip();
        Self::new(Packed::of(&hashes), Packed::of(&rows))
    }

    pub(super) fn new(hashes: Packed, rows: Packed) -> Self {
        let words = (hashes.rows() * BEGINNINGS_PER_ROW / 64).next_power_of_two();
        let mut beginnings = vec![0; words];
        for hash in (0..hashes.rows()).map(|row| hashes.get(row)) {
            let (word, bit) = beginning_of(hash, words);
            beginnings[word] |= bit;
        }
        Self { hashes, rows, beginnings: beginnings.into() }
    }

    fn may_hold(&self, name: RunName) -> bool {
        let (word, bit) = beginning_of(name.hash, self.beginnings.len());
        self.beginnings[word] & bit != 0
    }

    /// The row of a run. That two runs have one hash is less likely than that the disk lies.
    pub(super) fn find(&self, name: RunName) -> Option<usize> {
        if !self.may_hold(name) {
            return None;
        }
        let start = first_row(0..self.hashes.rows(), |row| self.hashes.get(row) >= name.hash);
        let is_there = start < self.hashes.rows() && self.hashes.get(start) == name.hash;
        is_there.then(|| usize::try_from(self.rows.get(start)).unwrap_or(0))
    }
}

/// The word and the bit for a hash among `words`, which are a power of two.
fn beginning_of(hash: u64, words: usize) -> (usize, u64) {
    let place = hash.rotate_left(words.trailing_zeros() + 6);
    ((place >> 6) as usize & (words - 1), 1 << (place & 63))
}

#[cfg(test)]
mod tests {
    use base::{Entropy, SeededEntropy, Timestamp};

    use super::*;
    use crate::index::segment::ROWS_MAX;

    /// A run for each second from this hour on.
    fn names(workflow_id: &str, hour: u64, count: usize) -> Vec<RunName> {
        let entropy = SeededEntropy::new(hour);
        let run_ids = (hour * 3600..).map(|second| entropy.uuid_at(Timestamp::from_millis(second * 1000)));
        run_ids.take(count).map(|run_id| RunName::of(workflow_id, &run_id)).collect()
    }

    #[test]
    fn names_have_the_hashes_that_stores_hold() {
        for workflow_id in [String::new(), "w".repeat(100), "w".repeat(1000)] {
            let mut stored = xxhash_rust::xxh3::Xxh3::new();
            stored.update(b"run");
            stored.update(workflow_id.as_bytes());
            assert_eq!(RunName::of(&workflow_id, "run").hash, stored.digest());
        }
    }

    #[test]
    fn a_segment_finds_its_runs_and_no_others() {
        for rows in [0, 1, 3, 4, 5, 1000, ROWS_MAX] {
            let own = names("w", 1, rows);
            let runs = Runs::of(&own);
            let read_again = Runs::new(runs.hashes.clone(), runs.rows.clone());
            for runs in [runs, read_again] {
                assert!(own.iter().enumerate().all(|(row, name)| runs.find(*name) == Some(row)));
                assert!(names("another", 1, 1000).into_iter().all(|name| runs.find(name).is_none()));
            }
        }
    }
}
