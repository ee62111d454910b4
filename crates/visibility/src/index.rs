//! An index over the rows of this node's replicas, made from them alone.
//!
//! ```text
//! KV write ─▶ inbox ─▶ head: rows that changed lately, by key
//!                        │ full: sealed                  (in the background)
//!                        ▼
//!                      segments: columns in the order of lists ─▶ merged, 16 into one
//! ```
//! Writers only put what they wrote into the inbox. Whoever asks takes it out first, so what
//! is applied is found at once. A row that changes is out of date where it was, and is in the
//! head again. Segments are kept in the store; what is in none yet is noted there with the
//! writes themselves, and read again after a crash.

mod numbers;
mod packed;
mod texts;

mod bloom;
mod cache;
mod runs;
mod segment;
mod shelf;
mod zones;

mod named;
mod narrow;
mod noted;
mod part;
mod parts;
mod recent;
mod select;
mod spaces;
mod tally;
mod view;

mod build;
mod demand;
mod feed;
mod upkeep;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use api::Error;
use base::Cell;
use bytes::Bytes;
use storage::{Kv, Op};

pub use self::build::Progress;
pub use self::feed::IndexedKv;
pub(crate) use self::shelf::ShelfError;
pub(crate) use self::tally::Question;
pub(crate) use self::view::{Found, View};

use self::build::Building;
use self::demand::Demand;
use self::noted::Noted;
use self::recent::RecentRow;
use self::segment::{CELL, ROWS_MAX, RUN_ID, WORKFLOW_ID};
use self::shelf::Shelf;
use self::spaces::{Recent, Space, Spaces};
use self::tally::Tallies;
use crate::rows::{Rows, Run};

/// See [`Inner::head_rows`].
const HEAD_ROWS: usize = 4096;

/// Changes that may wait before a writer has to take them out itself.
const INBOX_MAX: usize = 1 << 16;

/// See the module. Cheap to clone.
#[derive(Clone)]
pub struct Index {
    inner: Arc<Inner>,
}

struct Inner {
    rows: Arc<dyn Rows>,
    shelf: Shelf,
    tallies: Tallies,
    /// A head with as many rows becomes a segment.
    head_rows: usize,
    inbox: Mutex<Inbox>,
    /// Locked before the inbox, so that changes stay in order.
    state: Mutex<State>,
}

#[derive(Default)]
struct Inbox {
    changes: Vec<(u64, Op)>,
    /// Of the next list of changes in the store.
    number: u64,
}

#[derive(Default)]
struct State {
    spaces: Spaces,
    noted: Noted,
    /// One of the lists of changes in the store has a range. A start that finds it there has to build the index anew.
    has_noted_range: bool,
    /// Of the next segment.
    next_segment: u64,
    /// None: complete.
    building: Option<Building>,
    demand: Demand,
}

impl Index {
    /// The index of what is in `kv`: to be built, or read from there, by [`Index::run`]. What lists have read of it
    /// stays in memory, up to `cache_bytes_max`.
    pub fn new(kv: Arc<dyn Kv>, rows: Arc<dyn Rows>, cache_bytes_max: usize) -> Result<Self, Error> {
        Self::with_heads(kv, rows, HEAD_ROWS, cache_bytes_max)
    }

    fn with_heads(
        kv: Arc<dyn Kv>,
        rows: Arc<dyn Rows>,
        head_rows: usize,
        cache_bytes_max: usize,
    ) -> Result<Self, Error> {
        assert!(head_rows <= ROWS_MAX / 2, "a head becomes one segment");
        let shelf = Shelf::new(kv, cache_bytes_max, head_rows / 4);
        let number = shelf.next_number()?;
        let inbox = Mutex::new(Inbox { changes: Vec::new(), number });
        let state = Mutex::new(State { building: Some(Building::new(number)), ..State::default() });
        Ok(Self { inner: Arc::new(Inner { rows, shelf, tallies: Tallies::new(), head_rows, inbox, state }) })
    }

    fn inbox(&self) -> MutexGuard<'_, Inbox> {
        self.inner.inbox.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The number of one more list of changes.
    fn next_number(&self) -> u64 {
        let mut inbox = self.inbox();
        inbox.number += 1;
        inbox.number - 1
    }

    /// What was written, for each key in order, and under which number it is noted.
    fn take_in(&self, number: u64, changes: Vec<Op>) {
        let waiting = {
            let mut inbox = self.inbox();
            inbox.changes.extend(changes.into_iter().map(|change| (number, change)));
            inbox.changes.len()
        };
        if waiting > INBOX_MAX {
            drop(self.settled());
        }
    }

    fn locked(&self) -> MutexGuard<'_, State> {
        self.inner.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The state with everything that was written before the call.
    fn settled(&self) -> MutexGuard<'_, State> {
        let mut state = self.locked();
        let changes = std::mem::take(&mut self.inbox().changes);
        // A run that starts and ends within moments is looked at once.
        let last: foldhash::HashMap<&Bytes, usize> =
            changes.iter().enumerate().filter_map(|(at, (_, change))| Some((key_of(change)?, at))).collect();
        for (at, (number, change)) in changes.iter().enumerate() {
            state.noted.mention(*number);
            if key_of(change).is_none_or(|key| last.get(key) == Some(&at)) {
                state.take(&self.inner, *number, change);
            }
        }
        state
    }

    /// What its segments take in the store, before that compresses them.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.locked().spaces.parts().map(|part| part.stored.size_bytes()).sum()
    }

    /// What is kept cannot be used: lists look at every row until there is another index.
    pub(crate) fn give_up(&self, error: &ShelfError) {
        let mut state = self.locked();
        // Who still looks at an old one finds nothing there.
        if matches!(error, ShelfError::Damaged(_)) && state.building.is_none() {
            tracing::error!(%error, "the index of executions is made anew");
            state.begin_anew(self.next_number());
        }
    }

    /// None: the index is not complete yet.
    pub(crate) fn view(&self, namespace_id: &str) -> Option<View> {
        let mut state = self.settled();
        if state.building.is_some() {
            return None;
        }
        state.demand.note_list();
        let index = Arc::clone(&self.inner);
        let Some(space) = state.spaces.get(namespace_id) else {
            return Some(View { index, head: Vec::new(), parts: Vec::new() });
        };
        let head = space.head.iter().filter_map(|(key, recent)| Some((cell_of(key)?, Arc::clone(&recent.row))));
        Some(View { index, head: head.collect(), parts: space.parts.as_slice().to_vec() })
    }
}

fn key_of(change: &Op) -> Option<&Bytes> {
    match change {
        Op::Put { key, .. } | Op::Delete { key } => Some(key),
        Op::DeleteRange { .. } => None,
    }
}

/// Every key of a row begins with its cell.
fn cell_of(key: &[u8]) -> Option<Cell> {
    Cell::new(u16::from_be_bytes(*key.first_chunk()?))
}

impl State {
    fn take(&mut self, inner: &Inner, number: u64, change: &Op) {
        match change {
            Op::Put { key, value } => {
                let Some(run) = inner.rows.run(key) else { return };
                self.put(key, run, RecentRow::new(&*inner.rows, key, value), number);
            }
            Op::Delete { key } => {
                if let Some(building) = &mut self.building {
                    building.forget(key);
                }
                let Some(run) = inner.rows.run(key) else { return };
                let recent = self.spaces.change(&run.namespace_id, |space| {
                    space.outdate(&run);
                    space.head.remove(key)
                });
                if let Some(recent) = recent {
                    self.noted.release(recent.noted);
                }
            }
            Op::DeleteRange { start, end } => {
                self.has_noted_range = true;
                if let Some(building) = &mut self.building {
                    building.forget_range(start, end);
                }
                for (namespace_id, key) in self.head_keys(start, end) {
                    self.leave_head(&namespace_id, &key);
                }
                if let Err(error) = self.outdate_range(inner, start, end) {
                    tracing::error!(%error, "the index of executions is made anew");
                    self.begin_anew(number);
                }
            }
        }
    }

    /// Without the segments. Nothing that is written from `number` on can be missed.
    fn begin_anew(&mut self, number: u64) {
        self.spaces.clear_parts();
        self.building = Some(Building::anew(number));
    }

    fn head_keys(&self, start: &Bytes, end: &Bytes) -> Vec<(String, Bytes)> {
        let range = (start.clone()..end.clone(), start < end);
        let keys = self
            .spaces
            .with_heads()
            .filter(|_| range.1)
            .flat_map(|(id, space)| space.head.range(range.0.clone()).map(|(key, _)| (id.to_owned(), key.clone())));
        keys.collect()
    }

    /// In the segments. Lists wait meanwhile.
    fn outdate_range(&mut self, inner: &Inner, start: &[u8], end: &[u8]) -> Result<(), ShelfError> {
        self.spaces.change_all(|space| outdate_range(space, inner, start, end))
    }

    /// What the segments say of the run is so no more.
    fn outdate(&mut self, run: &Run) {
        self.spaces.change(&run.namespace_id, |space| space.outdate(run));
    }

    fn put(&mut self, key: &[u8], run: Run, row: RecentRow, noted: u64) {
        let before = self.spaces.change(&run.namespace_id, |space| {
            // The key may be part of something larger, which must not be kept for its sake.
            let before = space.head.insert(Bytes::copy_from_slice(key), Recent { row: Arc::new(row), noted });
            if before.is_none() {
                space.outdate(&run);
            }
            before
        });
        self.noted.hold(noted);
        if let Some(before) = before {
            self.noted.release(before.noted);
        }
        self.demand.note_row();
    }

    fn leave_head(&mut self, namespace_id: &str, key: &[u8]) {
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

#[cfg(test)]
mod tests;
