//! From the inbox into heads and segments, in the order of the writes.
//!
//! A change puts its run out of date in the segments of its time. One of those may [rest](super::part): then nothing
//! is read under the lock. The change and all behind it wait, and whoever needs them wakes the segment and goes on.

use std::sync::{Arc, MutexGuard};

use bytes::Bytes;
use storage::{KvError, Op};

use super::build::Building;
use super::head::Recent;
use super::part::Resting;
use super::recent::RecentRow;
use super::runs::RunName;
use super::segment::{CELL, RUN_ID, WORKFLOW_ID};
use super::shelf::{ShelfError, Stored};
use super::spaces::Space;
use super::{Index, Inner, State};
use crate::rows::Run;

/// What the index has yet to take.
pub(super) enum Change {
    /// With the number of the list in which it is noted.
    Written(u64, Op),
    /// A start has read the row of this key, which is noted in that list.
    Found(u64, Bytes, Arc<RecentRow>),
    /// The head took that when there were no segments.
    Outdated(Run),
}

impl Index {
    /// The state with everything that was written before the call.
    pub(super) fn settled(&self) -> Result<MutexGuard<'_, State>, ShelfError> {
        loop {
            match self.try_settled() {
                Ok(state) => return Ok(state),
                Err(Resting(stored)) => self.wake(&stored)?,
            }
        }
    }

    pub(super) fn try_settled(&self) -> Result<MutexGuard<'_, State>, Resting> {
        let mut state = self.locked();
        // No more is taken out before that: it is the inbox that has a bound.
        state.take_unsettled(&self.inner)?;
        let changes = self.inbox().take();
        state.queue(changes);
        state.take_unsettled(&self.inner)?;
        Ok(state)
    }

    /// Afterwards the segment is awake, or it is none of the index. An error is one that passes.
    pub(super) fn wake(&self, stored: &Stored) -> Result<(), ShelfError> {
        let runs = match self.inner.shelf.runs(stored) {
            Err(error @ ShelfError::Kv(KvError::Busy(_))) => return Err(error),
            runs => runs,
        };
        let mut state = self.locked();
        let woken = state.spaces.change(stored.namespace_id(), |space| match space.parts.resting(stored.id) {
            Some(part) => runs.map(|runs| part.wake(runs)),
            None => Ok(()),
        });
        if let Err(error) = woken {
            state.begin_anew_after(&error, self.next_number());
        }
        Ok(())
    }
}

fn key_of(change: &Op) -> Option<&Bytes> {
    match change {
        Op::Put { key, .. } | Op::Delete { key } => Some(key),
        Op::DeleteRange { .. } => None,
    }
}

impl State {
    fn queue(&mut self, changes: Vec<(u64, Op)>) {
        // A run that starts and ends within moments is looked at once.
        let mut later = foldhash::HashSet::<&Bytes>::default();
        let are_last: Vec<bool> =
            changes.iter().rev().map(|(_, change)| key_of(change).is_none_or(|key| later.insert(key))).collect();
        for ((number, change), is_last) in changes.into_iter().zip(are_last.into_iter().rev()) {
            self.noted.mention(number);
            self.unsettled.extend(is_last.then_some(Change::Written(number, change)));
        }
    }

    fn take_unsettled(&mut self, inner: &Inner) -> Result<(), Resting> {
        let mut changes = std::mem::take(&mut self.unsettled);
        while let Some(change) = changes.front() {
            if let Err(resting) = self.take(inner, change) {
                self.unsettled = changes;
                return Err(resting);
            }
            changes.pop_front();
        }
        Ok(())
    }

    /// After an error it is to be done again.
    fn take(&mut self, inner: &Inner, change: &Change) -> Result<(), Resting> {
        match change {
            Change::Outdated(run) => {
                self.spaces.change(&run.namespace_id, |space| space.parts.outdate(RunName::from(run)))
            }
            Change::Written(number, Op::Put { key, value }) => match inner.rows.run(key) {
                Some(run) => self.put(key, &run, Arc::new(RecentRow::new(&*inner.rows, key, value)), *number),
                None => Ok(()),
            },
            Change::Found(number, key, row) => {
                inner.rows.run(key).map_or(Ok(()), |run| self.put(key, &run, Arc::clone(row), *number))
            }
            Change::Written(_, Op::Delete { key }) => self.delete(key, inner.rows.run(key)),
            Change::Written(number, Op::DeleteRange { start, end }) => {
                self.delete_range(inner, *number, start, end);
                Ok(())
            }
        }
    }

    fn delete(&mut self, key: &[u8], run: Option<Run>) -> Result<(), Resting> {
        if let Some(building) = &mut self.building {
            building.forget(key);
        }
        let Some(run) = run else { return Ok(()) };
        // What is in the head went out of date in the segments when it came there.
        let recent = self.spaces.change(&run.namespace_id, |space| match space.head.remove(key) {
            None => space.parts.outdate(RunName::from(&run)).map(|()| None),
            recent => Ok(recent),
        })?;
        if let Some(recent) = recent {
            self.noted.release(recent.noted);
        }
        Ok(())
    }

    fn delete_range(&mut self, inner: &Inner, number: u64, start: &Bytes, end: &Bytes) {
        self.has_noted_range = true;
        if let Some(building) = &mut self.building {
            building.forget_range(start, end);
        }
        for (namespace_id, key) in self.head_keys(start, end) {
            self.leave_head(&namespace_id, &key);
        }
        if let Err(error) = self.outdate_range(inner, start, end) {
            self.begin_anew_after(&error, number);
        }
    }

    pub(super) fn begin_anew_after(&mut self, error: &ShelfError, number: u64) {
        tracing::error!(%error, "the index of executions is made anew");
        self.begin_anew(number);
    }

    /// Without the segments. Nothing that is written from `number` on can be missed.
    pub(super) fn begin_anew(&mut self, number: u64) {
        self.spaces.clear_parts();
        self.building = Some(Building::anew(number));
    }

    fn head_keys(&self, start: &Bytes, end: &Bytes) -> Vec<(String, Bytes)> {
        let range = (start.clone()..end.clone(), start < end);
        let keys = self.spaces.with_heads().filter(|_| range.1).flat_map(|(id, space)| {
            space.head.rows().range(range.0.clone()).map(|(key, _)| (id.to_owned(), key.clone()))
        });
        keys.collect()
    }

    /// In the segments. Lists wait meanwhile.
    pub(super) fn outdate_range(&mut self, inner: &Inner, start: &[u8], end: &[u8]) -> Result<(), ShelfError> {
        self.spaces.change_all(|space| outdate_range(space, inner, start, end))
    }

    pub(super) fn put(&mut self, key: &[u8], run: &Run, row: Arc<RecentRow>, noted: u64) -> Result<(), Resting> {
        let before = self.spaces.change(&run.namespace_id, |Space { head, parts }| {
            head.put(key, Recent { row, noted }, || parts.outdate(RunName::from(run)))
        })?;
        self.noted.hold(noted);
        if let Some(before) = before {
            self.noted.release(before.noted);
        }
        self.demand.note_row();
        Ok(())
    }

    pub(super) fn leave_head(&mut self, namespace_id: &str, key: &[u8]) {
        if let Some(recent) = self.spaces.change(namespace_id, |space| space.head.remove(key)) {
            self.noted.release(recent.noted);
        }
    }
}

/// A replica is whole cells, for which two bytes of each row are enough.
fn outdate_range(space: &mut Space, inner: &Inner, start: &[u8], end: &[u8]) -> Result<(), ShelfError> {
    for part in space.parts.change_each() {
        let stored = Arc::clone(&part.stored);
        if let [Ok(start), Ok(end)] = [start, end].map(|cell| cell.try_into().map(u16::from_be_bytes)) {
            let segment = inner.shelf.read(&stored, |name, is_of_numbers| name == CELL && is_of_numbers)?;
            let cells = segment.numbers.get(CELL).ok_or(ShelfError::Damaged("a column"))?;
            let is_gone = |row: &usize| cells.get(*row).is_some_and(|cell| (start.into()..end.into()).contains(&cell));
            (0..segment.rows).filter(is_gone).for_each(|row| part.outdate(row));
            continue;
        }
        let segment = inner.shelf.read(&stored, |name, _| [WORKFLOW_ID, RUN_ID].contains(&name))?;
        for row in 0..segment.rows {
            let namespace_id = stored.namespace_id().to_owned();
            let run = Run { namespace_id, workflow_id: segment.workflow_id(row), run_id: segment.run_id(row) };
            if (start..end).contains(&&inner.rows.key(&run)[..]) {
                part.outdate(row);
            }
        }
    }
    Ok(())
}
