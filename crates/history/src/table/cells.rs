//! A set of cells that is small when it has few: there may be one for each of a hundred thousand queues.

use base::Cell;

const CELLS_PER_WORD: u16 = 64;

/// Words of a bitmap by their numbers, ascending. None is zero.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct CellSet(Vec<(u16, u64)>);

impl CellSet {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn insert(&mut self, cell: Cell) {
        self.insert_word(cell.index() / CELLS_PER_WORD, 1 << (cell.index() % CELLS_PER_WORD));
    }

    pub(crate) fn insert_all(&mut self, other: &Self) {
        other.0.iter().for_each(|&(number, bits)| self.insert_word(number, bits));
    }

    /// The least index of a member that is `start` or more.
    pub(crate) fn first_from(&self, start: u16) -> Option<u16> {
        let later = &self.0[self.0.partition_point(|(number, _)| *number < start / CELLS_PER_WORD)..];
        later.iter().find_map(|&(number, bits)| {
            let first = start.max(number * CELLS_PER_WORD);
            let bits = bits >> (first % CELLS_PER_WORD);
            u16::try_from(bits.trailing_zeros()).ok().filter(|_| bits != 0).map(|unset| first + unset)
        })
    }

    fn insert_word(&mut self, number: u16, bits: u64) {
        match self.0.binary_search_by_key(&number, |(number, _)| *number) {
            Ok(place) => self.0[place].1 |= bits,
            Err(place) => {
                self.0.reserve_exact(1);
                self.0.insert(place, (number, bits));
            }
        }
    }
}

#[cfg(test)]
impl FromIterator<u16> for CellSet {
    fn from_iter<I: IntoIterator<Item = u16>>(indexes: I) -> Self {
        let mut set = Self::default();
        indexes.into_iter().for_each(|index| set.insert(Cell::new(index).unwrap()));
        set
    }
}

#[cfg(test)]
mod tests {
    use base::CELLS;
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_has_what_was_put_in(some in vec(0..CELLS, 0..40), others in vec(0..200_u16, 0..40)) {
            let mut set: CellSet = some.iter().copied().collect();
            set.insert_all(&others.iter().copied().collect());
            for start in (0..300).chain(some.iter().flat_map(|index| [*index, index + 1])) {
                let first = some.iter().chain(&others).copied().filter(|index| *index >= start).min();
                prop_assert_eq!(set.first_from(start), first);
            }
        }
    }
}
