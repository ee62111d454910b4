//! What queries have read, within a budget. One that goes through all segments does not push out what others use often.

use bytes::Bytes;
use quick_cache::{OptionsBuilder, Weighter};

use super::numbers::Numbers;
use super::texts::Texts;

/// What an item takes here beside its values. The columns of a segment with a few rows are little else.
const ENTRY_BYTES: usize = 512;

/// See the module.
pub(super) type Cache<K, V> = quick_cache::sync::Cache<K, V, BySize>;

/// Segment, which of its columns, and which piece of that if they are used one by one.
pub(super) type Place = (u64, usize, Option<u32>);

#[derive(Clone)]
pub(super) enum Column {
    Numbers(Numbers),
    Texts(Texts),
    /// As it is stored.
    Piece(Bytes),
}

/// Says what it takes in a cache.
pub(super) trait Size {
    fn size_bytes(&self) -> usize;
}

#[derive(Clone)]
pub(super) struct BySize;

impl<K, V: Size> Weighter<K, V> for BySize {
    fn weight(&self, _: &K, value: &V) -> u64 {
        value.size_bytes() as u64
    }
}

impl Size for Column {
    fn size_bytes(&self) -> usize {
        let values = match self {
            Self::Numbers(numbers) => numbers.packed.size(),
            Self::Texts(texts) => texts.size(),
            Self::Piece(piece) => piece.len(),
        };
        values + ENTRY_BYTES
    }
}

/// Not split by cores, as is usual: on a large machine a column would not fit its part.
pub(super) fn cache<K: Eq + std::hash::Hash, V: Size + Clone>(bytes_max: usize, bytes_usual: usize) -> Cache<K, V> {
    let mut options = OptionsBuilder::new();
    options.shards(1).estimated_items_capacity(bytes_max / bytes_usual).weight_capacity(bytes_max as u64);
    let options = options.build().expect("both capacities are given");
    Cache::with_options(options, BySize, Default::default(), Default::default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_of_columns_take_room_and_one_that_is_used_outlasts_a_pass_over_all() {
        let (column, cache) = (Column::Numbers(Numbers::of(&[Some(1)])), cache(100 * ENTRY_BYTES, ENTRY_BYTES));
        cache.insert(0, column.clone());
        assert!(cache.get(&0).is_some());
        (1..1000).for_each(|segment| cache.insert(segment, column.clone()));
        assert!(cache.get(&0).is_some() && cache.len() < 100);
    }
}
