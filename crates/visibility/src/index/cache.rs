//! The columns that were used last, within a budget.

use std::collections::BTreeMap;

use super::numbers::Numbers;
use super::texts::Texts;

/// What a column takes here beside its values. Those of a segment with a few rows are little else.
const ENTRY_BYTES: usize = 512;

/// Segment, and which of its columns.
type Place = (u64, usize);

#[derive(Clone)]
pub(super) enum Column {
    Numbers(Numbers),
    Texts(Texts),
}

/// See the module.
#[derive(Default)]
pub(super) struct Cache {
    /// Each with its last use. Their order is never seen.
    columns: foldhash::HashMap<Place, (Column, u64)>,
    by_use: BTreeMap<u64, Place>,
    uses: u64,
    bytes: usize,
    bytes_max: usize,
}

impl Column {
    fn size(&self) -> usize {
        let values = match self {
            Self::Numbers(numbers) => numbers.packed.size(),
            Self::Texts(texts) => texts.size(),
        };
        values + ENTRY_BYTES
    }
}

impl Cache {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    pub(super) fn get(&mut self, place: Place) -> Option<Column> {
        let (column, used) = self.columns.get_mut(&place)?;
        self.uses += 1;
        self.by_use.remove(used);
        *used = self.uses;
        self.by_use.insert(self.uses, place);
        Some(column.clone())
    }

    pub(super) fn put(&mut self, place: Place, column: Column) {
        self.forget(place);
        self.uses += 1;
        self.bytes += column.size();
        self.columns.insert(place, (column, self.uses));
        self.by_use.insert(self.uses, place);
        while self.bytes > self.bytes_max
            && let Some((_, oldest)) = self.by_use.pop_first()
        {
            self.forget(oldest);
        }
    }

    pub(super) fn forget(&mut self, place: Place) {
        if let Some((column, used)) = self.columns.remove(&place) {
            self.by_use.remove(&used);
            self.bytes -= column.size();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_of_columns_take_room_and_those_used_last_stay() {
        let column = Column::Numbers(Numbers::of(&[Some(1)]));
        let mut cache = Cache::new(3 * ENTRY_BYTES + 100);
        for segment in [1, 2, 3, 3] {
            cache.put((segment, 0), column.clone());
        }
        assert!(cache.get((1, 0)).is_some());
        cache.put((4, 0), column);
        assert_eq!([1, 2, 3, 4].map(|segment| cache.get((segment, 0)).is_some()), [true, false, true, true]);
        (1..=4).for_each(|segment| cache.forget((segment, 0)));
        assert_eq!((cache.bytes, cache.by_use.len()), (0, 0));
    }
}
