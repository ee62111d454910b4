//! A few neighbouring rows in memory, among which a key is found by looking at one other.
//!
//! Keys lie all over the arena and begin alike, with the ids of a namespace and a workflow: a binary search would wait for
//! memory at each of its steps. So each slot says where its key *branches* off the one before. The branches are a trie, which
//! leads to the key that begins most like the wanted one (the blind search of Ferragina and Grossi's string B-tree).

use std::hint::select_unpredictable;

use super::arena::{Arena, Place};
use super::key::{Row, shared_bytes};
use crate::kv::KEY_BYTES_MAX;

const _: () = assert!(KEY_BYTES_MAX <= u16::MAX as usize, "a branch has room for any place in a key");

/// Pages are about two thirds full.
pub(super) const ROW_BYTES: usize = size_of::<Slot>() * 3 / 2;

#[derive(Default)]
pub(super) struct Page {
    slots: Vec<Slot>,
}

#[derive(Clone, Copy)]
pub(super) struct Slot {
    /// That of a page's first slot means nothing.
    branch: Branch,
    pub(super) key: Place,
    value: Option<Place>,
}

/// A key has `shared` bytes in common with a lesser one, and goes on with `byte`.
#[derive(Clone, Copy, Default)]
struct Branch {
    shared: u16,
    byte: u8,
}

/// Where a key belongs that is not there.
pub(super) struct Gap {
    pub(super) at: usize,
    /// Between the key and the neighbour that is most like it.
    branch: Branch,
    is_neighbour_behind: bool,
}

impl Slot {
    pub(super) fn row<'a>(&self, arena: &'a Arena) -> Row<'a> {
        (arena.get(self.key), self.value.map(|value| arena.get(value)))
    }
}

impl Page {
    /// In the order of their keys.
    pub(super) fn slots(&self) -> &[Slot] {
        &self.slots
    }

    pub(super) fn search(&self, key: &[u8], arena: &Arena) -> Result<usize, Gap> {
        let likest = self.likest(key);
        let Some(slot) = self.slots.get(likest) else {
            return Err(Gap { at: 0, branch: Branch::default(), is_neighbour_behind: false });
        };
        let other = arena.get(slot.key);
        let shared = shared_bytes(key, other);
        let Some(byte) = key.get(shared).max(other.get(shared)).copied() else { return Ok(likest) };
        let branch = Branch { shared: shared as u16, byte };
        // Keys that branch off later are on the same side of the wanted one.
        let is_alike = |slot: &&Slot| slot.branch.shared > branch.shared;
        let is_neighbour_behind = other.get(shared) == Some(&byte);
        let at = if is_neighbour_behind {
            likest - self.slots[1..=likest].iter().rev().take_while(is_alike).count()
        } else {
            likest + 1 + self.slots[likest + 1..].iter().take_while(is_alike).count()
        };
        Err(Gap { at, branch, is_neighbour_behind })
    }

    /// No other key here has more of its beginning in common with this one.
    fn likest(&self, key: &[u8]) -> usize {
        // Deeper branches behind one that was not taken grow from it.
        let (mut likest, mut not_taken) = (0, usize::MAX);
        for (at, slot) in self.slots.iter().enumerate().skip(1) {
            let shared = usize::from(slot.branch.shared);
            // Without jumps: which branches a key takes is as good as chance.
            let is_taken =
                (shared < not_taken) & (key.get(shared).map_or(-1, |byte| i16::from(*byte)) >= slot.branch.byte.into());
            likest = select_unpredictable(is_taken, at, likest);
            not_taken = select_unpredictable(is_taken, usize::MAX, not_taken.min(shared));
        }
        likest
    }

    /// True: the key is new.
    pub(super) fn insert(&mut self, (key, value): Row<'_>, arena: &mut Arena) -> bool {
        match self.search(key, arena) {
            Ok(at) => {
                let old = &mut self.slots[at].value;
                *old = value.map(|value| arena.replace(*old, value));
                false
            }
            Err(Gap { at, mut branch, is_neighbour_behind }) => {
                if is_neighbour_behind {
                    std::mem::swap(&mut branch, &mut self.slots[at].branch);
                }
                self.slots
                    .insert(at, Slot { branch, key: arena.push(key), value: value.map(|value| arena.push(value)) });
                true
            }
        }
    }

    /// True: the key was there.
    pub(super) fn remove(&mut self, key: &[u8], arena: &Arena) -> bool {
        let Ok(at) = self.search(key, arena) else { return false };
        let gone = self.slots.remove(at).branch;
        if let Some(next) = self.slots.get_mut(at).filter(|next| gone.shared < next.branch.shared) {
            next.branch = gone;
        }
        true
    }

    /// Gives the greater half of the keys away.
    pub(super) fn split(&mut self) -> Self {
        let mut upper = Vec::with_capacity(self.slots.len());
        upper.extend(self.slots.drain(self.slots.len() / 2..));
        Self { slots: upper }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    /// Of few letters, so that they branch at every depth, and some are the beginnings of others.
    fn key() -> impl Strategy<Value = Vec<u8>> {
        let ends = proptest::collection::vec(prop_oneof![Just(0), Just(7), Just(255)], 0..5);
        (prop_oneof![Just(0), Just(6), Just(17)], ends).prop_map(|(common, end)| [vec![7; common], end].concat())
    }

    proptest! {
        #[test]
        fn a_search_ends_where_a_binary_one_does(steps in proptest::collection::vec((key(), key(), 0..3), 1..150)) {
            let (mut page, mut arena, mut model) = (Page::default(), Arena::default(), BTreeSet::new());
            for (changed, wanted, what) in steps {
                if what == 0 {
                    let gone = model.range(changed.clone()..).next().cloned().unwrap_or(changed);
                    prop_assert_eq!(page.remove(&gone, &arena), model.remove(&gone));
                } else {
                    prop_assert_eq!(page.insert((&changed, None), &mut arena), model.insert(changed));
                }
                let keys: Vec<_> = model.iter().cloned().collect();
                for key in keys.iter().chain([&wanted]) {
                    prop_assert_eq!(page.search(key, &arena).map_err(|gap| gap.at), keys.binary_search(key));
                }
            }
        }
    }
}
