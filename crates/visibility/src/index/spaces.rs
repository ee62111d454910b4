//! The executions of each namespace, and which namespaces the upkeep has to look at. There may be thousands, and the
//! more of them are in use, the smaller are its steps: so none of those looks at all.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::head::Head;
use super::part::{Part, Resting};
use super::parts::Parts;
use super::runs::RunName;

/// By the id of their namespace. None is empty.
#[derive(Default)]
pub(super) struct Spaces {
    all: BTreeMap<Arc<str>, Space>,
    /// Those with rows in their head, by its weight.
    heads: BTreeSet<(usize, Arc<str>)>,
    /// Of all heads together.
    head_weight: usize,
    /// Whose segments have changed since they were written down.
    unwritten: BTreeSet<Arc<str>>,
    /// The same since they were found to have nothing to merge.
    unmerged: BTreeSet<Arc<str>>,
}

/// The executions of one namespace.
#[derive(Default)]
pub(super) struct Space {
    pub(super) head: Head,
    pub(super) parts: Parts,
}

impl Spaces {
    pub(super) fn get(&self, id: &str) -> Option<&Space> {
        self.all.get(id)
    }

    /// The only way to change one. It is empty if there was none.
    pub(super) fn change<T>(&mut self, id: &str, change: impl FnOnce(&mut Space) -> T) -> T {
        let id = self.all.get_key_value(id).map_or_else(|| Arc::from(id), |(id, _)| Arc::clone(id));
        let space = self.all.entry(Arc::clone(&id)).or_default();
        let before = space.head.weight();
        let result = change(space);
        let after = space.head.weight();
        if after != before {
            self.head_weight = self.head_weight + after - before;
            self.heads.remove(&(before, Arc::clone(&id)));
            self.heads.extend((after > 0).then(|| (after, Arc::clone(&id))));
        }
        if after == 0 && space.parts.as_slice().is_empty() {
            self.all.remove(&id);
        } else if space.parts.take_is_changed() {
            self.unwritten.insert(Arc::clone(&id));
            self.unmerged.insert(id);
        }
        result
    }

    /// For what is rare.
    pub(super) fn change_all<E>(&mut self, mut change: impl FnMut(&mut Space) -> Result<(), E>) -> Result<(), E> {
        let ids: Vec<Arc<str>> = self.all.keys().cloned().collect();
        ids.iter().try_for_each(|id| self.change(id, &mut change))
    }

    /// Looks at all segments, so that it is not for each step.
    pub(super) fn rest_if_quiet(&mut self) {
        self.all.values_mut().for_each(|space| space.parts.rest_if_quiet());
    }

    pub(super) fn clear_parts(&mut self) {
        self.all.retain(|_, space| {
            space.parts = Parts::default();
            !space.head.rows().is_empty()
        });
    }

    pub(super) fn parts(&self) -> impl Iterator<Item = &Part> {
        self.all.values().flat_map(|space| space.parts.as_slice())
    }

    /// Those with rows in their head, the heaviest first.
    pub(super) fn with_heads(&self) -> impl Iterator<Item = (&str, &Space)> {
        self.heads.iter().rev().map(|(_, id)| (&**id, &self.all[id]))
    }

    pub(super) fn head_weight(&self) -> usize {
        self.head_weight
    }

    /// Of all rows in heads.
    pub(super) fn set_noted(&mut self, number: u64) {
        self.all.values_mut().for_each(|space| space.head.set_noted(number));
    }

    /// Calls `write` for each part of which rows went out of date since the last time.
    pub(super) fn write_down(&mut self, mut write: impl FnMut(&Part)) {
        for id in std::mem::take(&mut self.unwritten) {
            if let Some(space) = self.all.get_mut(&id) {
                space.parts.write_down(&mut write);
            }
        }
    }

    /// The first for which `due` finds something. It is not asked again of the others until they change.
    pub(super) fn first_to_merge<T>(&mut self, mut due: impl FnMut(&Space) -> Option<T>) -> Option<(String, T)> {
        while let Some(id) = self.unmerged.first() {
            if let Some(found) = self.all.get(id).and_then(&mut due) {
                return Some((id.to_string(), found));
            }
            self.unmerged.pop_first();
        }
        None
    }
}

impl Space {
    pub(super) fn holds(&self, key: &[u8], name: RunName) -> Result<bool, Resting> {
        let mut found = self.parts.as_slice().iter().filter_map(|part| part.row_of(name).transpose());
        Ok(self.head.rows().contains_key(key) || found.next().transpose()?.is_some())
    }
}
