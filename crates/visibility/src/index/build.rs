//! Getting the index after a start: read from where it is kept, or else made from the rows
//! that are there, beside the changes that go on.
//!
//! What changes meanwhile comes by the inbox and is newer than what is read here, so a row is
//! taken only where nothing is known of its run; and one that was deleted must not come back.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::Error;
use base::CELLS;
use bytes::Bytes;
use storage::{Batch, Op};

use super::part::Part;
use super::recent::RecentRow;
use super::runs::RunName;
use super::settle::Change;
use super::shelf::{Shelf, ShelfError};
use super::{Index, State, cell_of};

const AWAKE: &str = "no segment rests while the index is built";

/// How far it has come.
pub(super) struct Building {
    /// Changes from this number on come by the inbox.
    from: u64,
    /// The index that is kept may be good.
    may_be_kept: bool,
    is_begun: bool,
    cursor: Option<Bytes>,
    rows: u64,
    /// Deleted since the beginning.
    gone: BTreeSet<Bytes>,
    /// The same, as `start..end`.
    gone_ranges: Vec<(Bytes, Bytes)>,
}

/// How much of the rows the index has taken in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Progress {
    pub rows: u64,
    pub percent: u32,
}

impl Building {
    pub(super) fn new(from: u64) -> Self {
        Self { may_be_kept: true, ..Self::anew(from) }
    }

    pub(super) fn anew(from: u64) -> Self {
        let (gone, gone_ranges) = (BTreeSet::new(), Vec::new());
        Self { from, may_be_kept: false, is_begun: false, cursor: None, rows: 0, gone, gone_ranges }
    }

    pub(super) fn forget(&mut self, key: &[u8]) {
        self.gone.insert(Bytes::copy_from_slice(key));
    }

    pub(super) fn forget_range(&mut self, start: &[u8], end: &[u8]) {
        self.gone_ranges.push((Bytes::copy_from_slice(start), Bytes::copy_from_slice(end)));
    }

    fn is_gone(&self, key: &Bytes) -> bool {
        self.gone.contains(key) || self.gone_ranges.iter().any(|(start, end)| start <= key && key < end)
    }
}

impl Index {
    /// None: complete.
    #[must_use]
    pub fn progress(&self) -> Option<Progress> {
        let state = self.locked();
        let building = state.building.as_ref()?;
        let cell = building.cursor.as_deref().and_then(cell_of).map_or(0, |cell| u32::from(cell.index()));
        Some(Progress { rows: building.rows, percent: cell * 100 / u32::from(CELLS) })
    }

    /// Nothing else may be done before it is known what is kept.
    pub(super) fn has_to_begin(&self) -> bool {
        self.locked().building.as_ref().is_some_and(|building| !building.is_begun)
    }

    /// Does a little more of it. False: the index is complete.
    pub(super) fn build(&self) -> Result<bool, Error> {
        let (from, cursor) = match &self.locked().building {
            None => return Ok(false),
            Some(building) if building.is_begun => (None, building.cursor.clone()),
            Some(building) => (Some((building.from, building.may_be_kept)), None),
        };
        match from {
            Some((from, may_be_kept)) => self.begin(from, may_be_kept),
            None => self.take_page(cursor),
        }
    }

    fn begin(&self, from: u64, may_be_kept: bool) -> Result<bool, Error> {
        if may_be_kept {
            match self.recover(from) {
                Ok(true) => return Ok(false),
                Ok(false) => {}
                Err(ShelfError::Kv(error)) => return Err(ShelfError::Kv(error).into()),
                Err(error) => tracing::warn!(%error, "the index is made anew"),
            }
        }
        let mut state = self.locked();
        state.spaces.clear_parts();
        if let Some(building) = &mut state.building {
            building.is_begun = true;
        }
        drop(state);
        self.inner.shelf.clear(from)?;
        Ok(true)
    }

    /// Takes what is kept, and what was written since it was. False: there is nothing of use.
    fn recover(&self, from: u64) -> Result<bool, ShelfError> {
        let shelf = &self.inner.shelf;
        let Some(segments) = shelf.segments()? else { return Ok(false) };
        // With the last list that has each.
        let (mut keys, mut numbers) = (BTreeMap::new(), Vec::new());
        for (number, noted) in shelf.changes()?.into_iter().filter(|(number, _)| *number < from) {
            if !noted.ranges.is_empty() {
                // What was deleted, and what was written there again, cannot be told apart.
                return Ok(false);
            }
            keys.extend(noted.keys.into_iter().map(|key| (key, number)));
            numbers.push(number);
        }
        let mut changes = Vec::new();
        for (key, number) in keys {
            let row = shelf.row(&key)?.map(|value| RecentRow::new(&*self.inner.rows, &key, &value));
            changes.push((number, key, row));
        }
        shelf.sweep(|id| segments.iter().any(|(stored, _)| stored.id == id))?;
        let mut state = self.settled()?;
        let Some(building) = state.building.take() else { return Ok(true) };
        for (stored, alive) in segments {
            state.next_segment = state.next_segment.max(stored.id + 1);
            let namespace_id = stored.namespace_id().to_owned();
            state.spaces.change(&namespace_id, |space| space.parts.push(Part::kept(stored, alive)));
        }
        numbers.into_iter().for_each(|number| state.noted.mention(number));
        let result = self.catch_up(&mut state, &building, changes);
        if result.is_err() {
            state.begin_anew(from);
        }
        result.map(|()| true)
    }

    /// What came by the inbox found no segments to put out of date.
    fn catch_up(
        &self,
        state: &mut State,
        building: &Building,
        changes: Vec<(u64, Bytes, Option<RecentRow>)>,
    ) -> Result<(), ShelfError> {
        let rows = &self.inner.rows;
        for (start, end) in &building.gone_ranges {
            state.outdate_range(&self.inner, start, end)?;
        }
        let recent: Vec<Bytes> =
            state.spaces.with_heads().flat_map(|(_, space)| space.head.rows().keys().cloned()).collect();
        state
            .unsettled
            .extend(recent.iter().chain(&building.gone).filter_map(|key| rows.run(key)).map(Change::Outdated));
        for (number, key, row) in changes {
            let Some(run) = rows.run(&key) else { continue };
            let space = state.spaces.get(&run.namespace_id);
            if !space.is_some_and(|space| space.head.rows().contains_key(&key)) && !building.is_gone(&key) {
                state.unsettled.push_back(match row {
                    Some(row) => Change::Found(number, key, Arc::new(row)),
                    None => Change::Written(number, Op::Delete { key }),
                });
            }
        }
        Ok(())
    }

    fn take_page(&self, cursor: Option<Bytes>) -> Result<bool, Error> {
        let rows = &*self.inner.rows;
        let page = rows.page(None, cursor.clone())?;
        let number = self.next_number();
        let mut state = self.settled()?;
        let Some(mut building) = state.building.take() else { return Ok(false) };
        if !building.is_begun || building.cursor != cursor {
            // It was begun anew meanwhile.
            state.building = Some(building);
            return Ok(true);
        }
        for (run, info) in page.rows {
            let key = rows.key(&run);
            let name = RunName::from(&run);
            let is_known =
                state.spaces.get(&run.namespace_id).is_some_and(|space| space.holds(&key, name).expect(AWAKE));
            if !is_known && !building.is_gone(&key) {
                state.put(&key, &run, Arc::new(RecentRow::decoded(info)), number).expect(AWAKE);
            }
            building.rows += 1;
        }
        building.cursor = page.next;
        if building.cursor.is_some() {
            state.building = Some(building);
            return Ok(true);
        }
        // What is in heads was not noted when it was written, or is so no more.
        let keys = state.spaces.with_heads().flat_map(|(_, space)| space.head.rows().keys());
        let keys: Vec<Op> = keys.map(|key| Op::Delete { key: key.clone() }).collect();
        state.spaces.set_noted(number);
        state.noted.replace_all(number, keys.len());
        let mut batch = Batch::default();
        state.write_down(&mut batch);
        drop(state);
        Shelf::note(&mut batch, number, &keys);
        self.inner.shelf.write(batch)?;
        self.inner.shelf.note_complete()?;
        tracing::info!(rows = building.rows, "the index of executions is complete");
        Ok(false)
    }
}
