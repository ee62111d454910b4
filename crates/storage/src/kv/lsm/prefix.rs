//! What the store is told of its keys, so that a read can pass over most files. Otherwise it costs a block or a filter of each,
//! and so grows with the store.

use std::ops::Bound;

use xxhash_rust::xxh3::xxh3_64;

use super::timelines::TimelineName;
use crate::kv::{KeyRange, behind_prefix};

/// Tells which rows belong together, since when they are there, and which are read without any other.
#[derive(Clone, Copy, Debug)]
pub struct PrefixExtractor {
    /// Files remember it, and their filters count only for the same. Other prefixes, dates or timelines need another name.
    pub name: &'static str,
    /// The beginning of a key, if it is of such rows. All bytes that begin so must have the same answer.
    pub prefix_of: fn(&[u8]) -> Option<&[u8]>,
    /// Of a key or a prefix, from its bytes alone: a number that is greater for those that come into use later. Any gives
    /// right answers; one like that keeps new keys away from old files.
    pub date_of: fn(&[u8]) -> Option<u64>,
    /// Whether the row with this key and value is often read when it is old, with no others than those of its prefix that follow.
    /// It gets a small block; no answer depends on that. A deletion has an empty value.
    pub is_read_alone: fn(&[u8], &[u8]) -> bool,
    /// Whether the rows whose keys begin so are read and deleted in the order of the next eight bytes. Any gives right
    /// answers; each such timeline takes 32 bytes of memory for each file that has some of it.
    pub is_timeline: fn(TimelineName) -> bool,
}

/// What filters want to know of a key or a prefix.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Digest {
    pub(super) hash: u64,
    pub(super) date: Option<u64>,
    pub(super) is_prefix: bool,
}

impl PrefixExtractor {
    /// No rows belong together, and none has a date.
    pub const NONE: Self =
        Self { name: "", prefix_of: |_| None, date_of: |_| None, is_read_alone: |_, _| false, is_timeline: |_| false };

    pub(super) fn digest(&self, key: &[u8]) -> Digest {
        Digest { hash: xxh3_64(key), date: (self.date_of)(key), is_prefix: false }
    }

    pub(super) fn of_prefix(&self, prefix: &[u8]) -> Digest {
        Digest { is_prefix: true, ..self.digest(prefix) }
    }

    /// The prefix that it has.
    pub(super) fn of_key(&self, key: &[u8]) -> Option<Digest> {
        (self.prefix_of)(key).map(|prefix| self.of_prefix(prefix))
    }

    /// The prefix that all keys within the bounds have.
    pub(super) fn of_range(&self, (start, end): KeyRange<'_>) -> Option<Digest> {
        let (Bound::Included(start) | Bound::Excluded(start)) = start else { return None };
        let prefix = (self.prefix_of)(start)?;
        ends_within(prefix, end).then(|| self.of_prefix(prefix))
    }
}

/// Whether all keys from the prefix on and up to `end` have it.
pub(super) fn ends_within(prefix: &[u8], end: Bound<&[u8]>) -> bool {
    match end {
        Bound::Included(end) => end.starts_with(prefix),
        Bound::Excluded(end) => end.starts_with(prefix) || behind_prefix(prefix).as_deref() == Some(end),
        Bound::Unbounded => false,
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
            assert_eq!(of(start, end), Some(TWO.of_prefix(b"ab")), "{start:?} {end:?}");
        }
        for end in [Included("ac"), Excluded("ac\0"), Excluded("b"), Unbounded] {
            assert_eq!(of(Included("ab"), end), None, "{end:?}");
        }
        for start in [Included("a"), Unbounded] {
            assert_eq!(of(start, Excluded("ab1")), None, "{start:?}");
        }
    }
}
