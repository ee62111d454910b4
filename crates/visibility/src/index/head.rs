//! The rows of one namespace that changed lately, and are in no segment yet.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use bytes::Bytes;

use super::recent::RecentRow;

/// See the module.
#[derive(Default)]
pub(super) struct Head {
    rows: BTreeMap<Bytes, Recent>,
    /// Of all of them.
    weight: usize,
}

pub(super) struct Recent {
    pub(super) row: Arc<RecentRow>,
    /// By which list of changes.
    pub(super) noted: u64,
}

impl Head {
    /// By their keys.
    pub(super) fn rows(&self) -> &BTreeMap<Bytes, Recent> {
        &self.rows
    }

    /// See [`weight`](super::weight). Only an empty one has none.
    pub(super) fn weight(&self) -> usize {
        self.weight
    }

    /// Gives back what it replaces. A row that is new here comes only if `admit` succeeds.
    pub(super) fn put<E>(
        &mut self,
        key: &[u8],
        recent: Recent,
        admit: impl FnOnce() -> Result<(), E>,
    ) -> Result<Option<Recent>, E> {
        let weight = recent.row.weight();
        // The key may be part of something larger, which must not be kept for its sake.
        let before = match self.rows.entry(Bytes::copy_from_slice(key)) {
            Entry::Occupied(mut entry) => Some(entry.insert(recent)),
            Entry::Vacant(entry) => {
                admit()?;
                entry.insert(recent);
                None
            }
        };
        self.weight = self.weight + weight - before.as_ref().map_or(0, |before| before.row.weight());
        Ok(before)
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Option<Recent> {
        self.rows.remove(key).inspect(|recent| self.weight -= recent.row.weight())
    }

    /// Of all its rows.
    pub(super) fn set_noted(&mut self, number: u64) {
        self.rows.values_mut().for_each(|recent| recent.noted = number);
    }

    /// Those that weigh no more than that together; but one at least.
    pub(super) fn first(&self, weight_max: usize) -> Vec<(Bytes, Arc<RecentRow>)> {
        let mut weight = 0;
        let fitting = self.rows.iter().enumerate().take_while(|(at, (_, recent))| {
            weight += recent.row.weight();
            weight <= weight_max || *at == 0
        });
        fitting.map(|(_, (key, recent))| (key.clone(), Arc::clone(&recent.row))).collect()
    }
}
