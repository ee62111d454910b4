//! The lists of changes in the store, by their numbers: which of them rows of heads still depend on.

use std::collections::{BTreeMap, BTreeSet};

/// See the module.
#[derive(Default)]
pub(super) struct Noted {
    /// How many rows of heads are there because of each. Never none.
    held: BTreeMap<u64, usize>,
    /// The others. They can go as soon as it is written down what they have put out of date.
    spent: BTreeSet<u64>,
}

impl Noted {
    /// There is such a list.
    pub(super) fn mention(&mut self, number: u64) {
        if !self.held.contains_key(&number) {
            self.spent.insert(number);
        }
    }

    /// One more row of a head depends on it.
    pub(super) fn hold(&mut self, number: u64) {
        self.spent.remove(&number);
        *self.held.entry(number).or_default() += 1;
    }

    /// One less does.
    pub(super) fn release(&mut self, number: u64) {
        let Some(count) = self.held.get_mut(&number) else { return };
        *count -= 1;
        if *count == 0 {
            self.held.remove(&number);
            self.spent.insert(number);
        }
    }

    /// All `rows` of the heads depend on this one from now on.
    pub(super) fn replace_all(&mut self, number: u64, rows: usize) {
        self.spent.extend(std::mem::take(&mut self.held).into_keys());
        self.spent.insert(number);
        (0..rows).for_each(|_| self.hold(number));
    }

    pub(super) fn spent(&self) -> usize {
        self.spent.len()
    }

    pub(super) fn take_spent(&mut self) -> BTreeSet<u64> {
        std::mem::take(&mut self.spent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_spent_when_no_row_depends_on_it() {
        let mut noted = Noted::default();
        for number in [1, 2, 2, 3] {
            noted.mention(number);
            noted.hold(number);
        }
        noted.mention(3);
        noted.mention(4);
        noted.release(1);
        noted.release(2);
        assert_eq!((noted.spent(), noted.take_spent(), noted.spent()), (2, [1, 4].into(), 0));
        noted.replace_all(5, 2);
        noted.release(5);
        assert_eq!(noted.take_spent(), [2, 3].into());
        noted.replace_all(6, 0);
        assert_eq!(noted.take_spent(), [5, 6].into());
    }
}
