//! Some rows of a table: one bit for each.

use std::ops::Range;

use crate::turn::Turn;

/// Rows are tested so many words at a time.
pub(crate) const BLOCK_WORDS: usize = 64;

/// See the module. No bit is set behind the last row.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Marks(Vec<u64>);

impl Marks {
    pub(crate) fn all(rows: usize) -> Self {
        let mut words = vec![u64::MAX; rows / 64];
        words.extend((!rows.is_multiple_of(64)).then_some((1 << (rows % 64)) - 1));
        Self(words)
    }

    pub(crate) fn of_words(words: Vec<u64>) -> Self {
        Self(words)
    }

    pub(crate) fn into_words(self) -> Vec<u64> {
        self.0
    }

    pub(crate) fn has(&self, row: usize) -> bool {
        self.0[row / 64] >> (row % 64) & 1 == 1
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.iter().all(|word| *word == 0)
    }

    pub(crate) fn len(&self) -> usize {
        self.0.iter().map(|word| word.count_ones() as usize).sum()
    }

    pub(crate) fn clear(&mut self) {
        self.0.fill(0);
    }

    pub(crate) fn add(&mut self, others: &Self) {
        self.0.iter_mut().zip(&others.0).for_each(|(word, other)| *word |= other);
    }

    pub(crate) fn remove(&mut self, others: &Self) {
        self.0.iter_mut().zip(&others.0).for_each(|(word, other)| *word &= !other);
    }

    /// Ascending, from `first` on.
    pub(crate) fn from(&self, first: usize) -> impl Iterator<Item = usize> {
        let words = self.0.iter().enumerate().skip(first / 64);
        let rows = words.flat_map(|(index, word)| ones(*word).map(move |bit| index * 64 + bit));
        rows.skip_while(move |row| *row < first)
    }

    /// Shows them all, ascending: where there are many, a loop is several times as fast as an iterator.
    pub(crate) fn each(&self, mut see: impl FnMut(usize)) {
        for (index, word) in self.0.iter().enumerate() {
            for bit in ones(*word) {
                see(index * 64 + bit);
            }
        }
    }

    /// Keeps the rows that pass a test which costs so many `looks`.
    pub(crate) async fn keep(&mut self, turn: &mut Turn, looks: usize, passes: impl Fn(usize) -> bool) {
        for (index, word) in self.0.iter_mut().enumerate() {
            for bit in ones(*word) {
                if !passes(index * 64 + bit) {
                    *word &= !(1 << bit);
                }
                if turn.is_over_after(looks) {
                    turn.pause().await;
                }
            }
        }
    }

    /// Keeps the rows that `mark` finds. It is given a range of words, and as many to write; blocks without a row are left out.
    pub(crate) fn keep_marked(&mut self, mark: impl Fn(Range<usize>, &mut [u64])) {
        for (start, words) in (0..).step_by(BLOCK_WORDS).zip(self.0.chunks_mut(BLOCK_WORDS)) {
            if words.iter().any(|word| *word != 0) {
                let found = &mut [0; BLOCK_WORDS][..words.len()];
                mark(start..start + words.len(), found);
                words.iter_mut().zip(found).for_each(|(word, found)| *word &= *found);
            }
        }
    }
}

/// The places of the bits that are set, ascending.
fn ones(mut left: u64) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let bit = left.trailing_zeros() as usize;
        left &= left.wrapping_sub(1);
        (bit < 64).then_some(bit)
    })
}
