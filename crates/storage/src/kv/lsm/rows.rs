//! Rows in memory, in the order of their keys.
//!
//! ```text
//! first two bytes of the key ─▶ bucket: pages ─▶ page: up to 32 slots ─▶ key and value, in the arena
//! ```
//! What a write costs is the places of memory that it has to wait for. Keys begin with their cell, of which there are
//! thousands, so that a bucket has a few pages, and the writes of one step all go to the same bucket.

use std::collections::BTreeMap;
use std::ops::Bound;

use super::arena::{Arena, Place};
use super::key::{Row, head_of};
use super::page::{Page, ROW_BYTES};
use crate::kv::KeyRange;

const PAGE_ROWS: usize = 32;

#[derive(Default)]
pub(super) struct Rows {
    /// No bucket and no page is empty.
    buckets: BTreeMap<u16, Vec<Fenced>>,
    arena: Arena,
    len: usize,
}

/// A page, and the least key that belongs there; the first of a bucket also takes all before.
#[derive(Default)]
struct Fenced {
    head: u64,
    from: Option<Place>,
    page: Page,
}

/// A key with its first bytes as a number: many comparisons end there, without a look into the arena.
#[derive(Clone, Copy)]
struct Key<'a> {
    head: u64,
    bytes: &'a [u8],
}

impl<'a> Key<'a> {
    fn new(bytes: &'a [u8]) -> Self {
        Self { head: head_of(bytes), bytes }
    }

    fn bucket(self) -> u16 {
        (self.head >> 48) as u16
    }

    /// Where it belongs.
    fn page(self, pages: &[Fenced], arena: &Arena) -> usize {
        pages[1..].partition_point(|Fenced { head, from, .. }| {
            head.cmp(&self.head).then_with(|| from.map(|from| arena.get(from)).cmp(&Some(self.bytes))).is_le()
        })
    }

    /// The page and the place at which rows are cut in two, just behind the key or just before it.
    fn cut(self, pages: &[Fenced], arena: &Arena, is_behind: bool) -> (usize, usize) {
        let page = self.page(pages, arena);
        (page, pages[page].page.search(self.bytes, arena).map_or_else(|gap| gap.at, |at| at + usize::from(is_behind)))
    }
}

impl Rows {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// What they take in memory, about. Bytes that were removed or replaced stay.
    pub(super) fn bytes(&self) -> usize {
        self.arena.bytes() + self.len * ROW_BYTES
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<Row<'_>> {
        let key = Key::new(key);
        let pages = self.buckets.get(&key.bucket())?;
        let page = &pages[key.page(pages, &self.arena)].page;
        Some(page.slots()[page.search(key.bytes, &self.arena).ok()?].row(&self.arena))
    }

    pub(super) fn insert(&mut self, row: Row<'_>) {
        let (key, arena) = (Key::new(row.0), &mut self.arena);
        let pages = self.buckets.entry(key.bucket()).or_insert_with(|| vec![Fenced::default()]);
        let at = key.page(pages, arena);
        let page = &mut pages[at].page;
        self.len += usize::from(page.insert(row, arena));
        if page.slots().len() == PAGE_ROWS {
            let page = page.split();
            // Its bytes stay, should the row be removed.
            let from = page.slots()[0].key;
            pages.insert(at + 1, Fenced { head: head_of(arena.get(from)), from: Some(from), page });
        }
    }

    pub(super) fn remove(&mut self, key: &[u8]) {
        let key = Key::new(key);
        let Some(pages) = self.buckets.get_mut(&key.bucket()) else { return };
        let at = key.page(pages, &self.arena);
        self.len -= usize::from(pages[at].page.remove(key.bytes, &self.arena));
        if pages[at].page.slots().is_empty() {
            pages.remove(at);
        }
        if pages.is_empty() {
            self.buckets.remove(&key.bucket());
        }
    }

    /// Those within the bounds, which must not exclude each other.
    pub(super) fn range<'a>(&'a self, (start, end): KeyRange<'a>) -> impl DoubleEndedIterator<Item = Row<'a>> {
        let key_of = |bound| match bound {
            Bound::Included(key) | Bound::Excluded(key) => Some(Key::new(key)),
            Bound::Unbounded => None,
        };
        let (first, last) = (key_of(start), key_of(end));
        let buckets = self.buckets.range(first.map_or(0, Key::bucket)..=last.map_or(u16::MAX, Key::bucket));
        let slots = buckets.flat_map(move |(_, pages)| {
            let slots_of = |page: usize| pages[page].page.slots();
            let all = || (pages.len() - 1, slots_of(pages.len() - 1).len());
            let from = first.map_or((0, 0), |key| key.cut(pages, &self.arena, matches!(start, Bound::Excluded(_))));
            let until = last.map_or_else(all, |key| key.cut(pages, &self.arena, matches!(end, Bound::Included(_))));
            (from.0..=until.0).flat_map(move |page| {
                let slots = if page == until.0 { &slots_of(page)[..until.1] } else { slots_of(page) };
                if page == from.0 { &slots[from.1..] } else { slots }
            })
        });
        slots.map(|slot| slot.row(&self.arena))
    }

    /// For who reads all of them. Their bytes lie in the order in which they came, all over the arena.
    pub(super) fn all(&self) -> impl Iterator<Item = Row<'_>> {
        self.buckets.values().flatten().flat_map(|Fenced { page, .. }| {
            let rows = page.slots().iter().map(|slot| slot.row(&self.arena));
            rows.clone().flat_map(|(key, value)| [key, value.unwrap_or_default()]).for_each(prefetch::value);
            rows
        })
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Bound::{Excluded, Included, Unbounded};

    use base::{Entropy, SeededEntropy};

    use super::*;

    #[test]
    fn they_behave_like_a_map_while_pages_come_and_go() {
        let entropy = SeededEntropy::new(1);
        let below = |end: usize| usize::try_from(entropy.next_u64() % end as u64).unwrap();
        // Short keys that differ only by zeros at their ends, and long ones that have the same head.
        let key = || {
            let head: &[u8] = [&b""[..], b"\0", b"\xff\xff", b"same head"][below(4)];
            head.iter().copied().chain((0..below(6)).map(|_| [0, 1, 255][below(3)])).collect::<Vec<u8>>()
        };
        let (mut rows, mut model) = (Rows::default(), BTreeMap::<Vec<u8>, Option<Vec<u8>>>::new());
        let mut pages_max = 0;
        for step in 0..12_000 {
            let (one, other) = (key(), key());
            if step / 3000 % 2 == 0 {
                let value = below(9).checked_sub(1).map(|len| vec![step as u8; len]);
                rows.insert((&one, value.as_deref()));
                model.insert(one.clone(), value);
            } else {
                let gone = model.range(one.clone()..).next().map_or(other.clone(), |(key, _)| key.clone());
                rows.remove(&gone);
                model.remove(&gone);
            }
            pages_max = rows.buckets.values().map(Vec::len).fold(pages_max, usize::max);
            assert_eq!(rows.len(), model.len());
            assert_eq!(rows.get(&other).map(|(_, value)| value), model.get(&other).map(Option::as_deref));
            if one < other && step % 8 == 0 {
                let [start, end] = [&one, &other].map(|key| [Included(&key[..]), Excluded(key), Unbounded][below(3)]);
                let expected = model.range::<[u8], _>((start, end)).map(|(key, value)| (&key[..], value.as_deref()));
                assert!(rows.range((start, end)).eq(expected.clone()));
                assert!(rows.range((start, end)).rev().eq(expected.rev()));
                assert!(rows.all().eq(rows.range((Unbounded, Unbounded))));
            }
        }
        assert!(pages_max > 4 && rows.buckets.is_empty(), "{pages_max} pages at most, {} rows left", rows.len());
    }
}
