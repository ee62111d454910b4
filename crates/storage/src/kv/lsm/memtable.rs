//! Rows in memory that are not in a file yet: the newest of each key, and the ranges that
//! were deleted.

use std::ops::Bound;

use super::key::Row;
use super::layer::{Found, Span};
use super::rows::Rows;
use crate::kv::{KeyRange, Scan};

/// Everybody waits while rows are removed.
const REMOVED_MAX: usize = 4096;

#[derive(Default)]
pub(super) struct Memtable {
    rows: Rows,
    /// Each from its key to its value, and none touches another. They hide what older layers hold; rows of this one are newer.
    ranges: Rows,
}

impl Memtable {
    pub(super) fn is_empty(&self) -> bool {
        self.rows.len() == 0 && self.ranges.len() == 0
    }

    /// What it takes in memory, about; also when it is empty again.
    pub(super) fn bytes(&self) -> usize {
        self.rows.bytes() + self.ranges.bytes()
    }

    pub(super) fn rows(&self) -> &Rows {
        &self.rows
    }

    /// Each from its key to its value.
    pub(super) fn ranges(&self) -> &Rows {
        &self.ranges
    }

    pub(super) fn put(&mut self, key: &[u8], value: &[u8]) {
        self.rows.insert((key, Some(value)));
    }

    pub(super) fn delete(&mut self, key: &[u8]) {
        self.rows.insert((key, None));
    }

    /// Deletes a key that no older layer holds: nothing has to be remembered of it.
    pub(super) fn forget(&mut self, key: &[u8]) {
        self.rows.remove(key);
    }

    /// Whether there are more rows in `start <= key < end` than are removed in no time.
    pub(super) fn holds_many(&self, start: &[u8], end: &[u8]) -> bool {
        self.rows.range((Bound::Included(start), Bound::Excluded(end))).nth(REMOVED_MAX).is_some()
    }

    /// Deletes `start <= key < end`, which must not be empty; `is_hiding` when older layers
    /// may hold something there.
    pub(super) fn delete_range(&mut self, start: &[u8], end: &[u8], is_hiding: bool) {
        let within = self.rows.range((Bound::Included(start), Bound::Excluded(end)));
        let gone: Vec<Box<[u8]>> = within.map(|(key, _)| key.into()).collect();
        for key in gone {
            self.rows.remove(&key);
        }
        if is_hiding {
            self.hide(start.into(), end.into());
        }
    }

    /// Adds a deleted range, joined with those that it touches.
    fn hide(&mut self, mut from: Box<[u8]>, mut until: Box<[u8]>) {
        while let Some((start, end)) = self.range_before(&until).filter(|(_, end)| **end >= *from) {
            let (start, end): (Box<[u8]>, Box<[u8]>) = (start.into(), end.into());
            self.ranges.remove(&start);
            (from, until) = (from.min(start), until.max(end));
        }
        self.ranges.insert((&from, Some(&until)));
    }

    pub(super) fn find(&self, key: &[u8]) -> Found<'_> {
        match self.rows.get(key) {
            Some((_, value)) => value.map_or(Found::Deleted, Found::Value),
            None if self.hides(key) => Found::Deleted,
            None => Found::Nothing,
        }
    }

    /// Whether the key is in a deleted range.
    pub(super) fn hides(&self, key: &[u8]) -> bool {
        self.range_before(key).is_some_and(|(_, end)| key < end)
    }

    /// The last deleted range that does not begin behind the key.
    fn range_before<'a>(&'a self, key: &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
        let (start, end) = self.ranges.range((Bound::Unbounded, Bound::Included(key))).next_back()?;
        Some((start, end?))
    }

    /// The surroundings of the key that are deleted, or not, like it.
    pub(super) fn span(&self, key: &[u8]) -> Span {
        let before = self.range_before(key);
        if let Some((start, end)) = before
            && key < end
        {
            return Span { from: Some(start.into()), until: Some(end.into()), is_deleted: true };
        }
        let next = self.ranges.range((Bound::Excluded(key), Bound::Unbounded)).next();
        Span { from: before.map(|(_, end)| end.into()), until: next.map(|(start, _)| start.into()), is_deleted: false }
    }

    /// A copy of what lies within the bounds, from where the scan begins until it fills a page by itself, or has `rows_max`
    /// rows with its deletions; and the key of the last row when there may be more.
    pub(super) fn part(&self, scan: &Scan, bounds: KeyRange<'_>, rows_max: usize) -> (Self, Option<Box<[u8]>>) {
        let mut part = Self::default();
        let (mut pairs, mut bytes) = (0, 0);
        // Says whether it was the last one for which there is room.
        let copy = |&(key, value): &Row<'_>| {
            let value = value.map(|value| scan.wanted(value));
            part.rows.insert((key, value));
            if let Some(value) = value {
                (pairs, bytes) = (pairs + 1, bytes + key.len() + value.len());
            }
            part.rows.len() >= rows_max || scan.is_full(pairs, bytes)
        };
        let mut within = self.rows.range(bounds);
        let last = if scan.reverse { within.rfind(copy) } else { within.find(copy) };
        if self.ranges.len() > 0 {
            part.ranges = self.ranges_touching(bounds);
        }
        (part, last.map(|(key, _)| key.into()))
    }

    fn ranges_touching(&self, (start, end): KeyRange<'_>) -> Rows {
        let first = match start {
            Bound::Unbounded => None,
            Bound::Included(start) | Bound::Excluded(start) => {
                self.range_before(start).filter(|(_, end)| start < *end).map(|(key, _)| key)
            }
        };
        let mut touching = Rows::default();
        self.ranges.range((first.map_or(start, Bound::Included), end)).for_each(|range| touching.insert(range));
        touching
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_has_no_more_values_than_its_page() {
        let mut table = Memtable::default();
        (0..9).for_each(|key| if key % 3 == 0 { table.delete(&[key]) } else { table.put(&[key], b"value") });
        let copied = |scan: Scan| {
            let (part, edge) = table.part(&scan, (Bound::Unbounded, Bound::Unbounded), 100);
            (part.rows.all().filter_map(|(_, value)| value).flatten().count(), edge.map(|key| key[0]))
        };
        assert_eq!(copied(Scan::prefix("", 3)), (15, Some(4)));
        assert_eq!(copied(Scan::prefix("", 1).reversed()), (5, Some(8)));
        assert_eq!(copied(Scan::prefix("", 7).without_values()), (0, None));
    }

    fn ranges(table: &Memtable) -> String {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let ranges = table.ranges.all().map(|(start, end)| text(start) + "-" + &text(end.unwrap()));
        ranges.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn deleted_ranges_are_joined_where_they_touch() {
        let mut table = Memtable::default();
        for (start, end) in [("b", "c"), ("g", "h"), ("e", "f")] {
            table.delete_range(start.as_bytes(), end.as_bytes(), true);
        }
        assert_eq!(ranges(&table), "b-c e-f g-h");
        table.delete_range(b"c", b"d", true);
        assert_eq!(ranges(&table), "b-d e-f g-h");
        table.delete_range(b"a", b"g", true);
        assert_eq!(ranges(&table), "a-h");
        table.delete_range(b"b", b"c", true);
        assert_eq!(ranges(&table), "a-h");
        let span = table.span(b"b");
        assert!(span.is_deleted && span.holds(b"a") && !span.holds(b"h"));
        let span = table.span(b"h");
        assert!(!span.is_deleted && span.holds(b"z") && !span.holds(b"g"));
    }

    #[test]
    fn memory_is_accounted_for() {
        let mut table = Memtable::default();
        table.put(b"a", b"1");
        table.put(b"a", b"");
        table.delete(b"b");
        table.put(b"c", b"3");
        table.delete_range(b"b", b"d", true);
        table.delete_range(b"b", b"e", true);
        table.forget(b"a");
        assert_eq!(table.bytes(), "a1bc3".len() + "bdbe".len() + super::super::page::ROW_BYTES);
    }
}
