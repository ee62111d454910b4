//! An index over the rows of this node's replicas, made from them alone.
//!
//! ```text
//! KV write ─▶ inbox ─▶ head: rows that changed lately, by key
//!                        │ full: sealed                  (in the background)
//!                        ▼
//!                      segments: columns in the order of lists ─▶ merged, 16 into one, and one of stragglers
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
mod weight;
mod zones;

mod head;
mod named;
mod names;
mod narrow;
mod noted;
mod part;
mod parts;
mod recent;
mod select;
mod spaces;
mod stragglers;
mod tally;
mod view;

mod build;
mod demand;
mod feed;
mod merge;
mod settle;
mod upkeep;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use api::Error;
use base::Cell;
use storage::{Kv, Op};

pub use self::build::Progress;
pub use self::feed::IndexedKv;
pub(crate) use self::shelf::ShelfError;
pub(crate) use self::tally::Question;
pub(crate) use self::view::{Found, View};

use self::build::Building;
use self::demand::Demand;
use self::noted::Noted;
use self::part::Resting;
use self::segment::ROWS_MAX;
use self::settle::Change;
use self::shelf::{Shelf, Sizes};
use self::spaces::{Space, Spaces};
use self::tally::Tallies;
use crate::rows::Rows;
use crate::turn::Turn;

/// A head of so many usual rows becomes a segment.
pub const HEAD_ROWS: usize = 4096;

/// The [`weight`] of the changes that may wait before a writer has to take them out itself.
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
    /// A head of this [`weight`] becomes a segment.
    head_rows: usize,
    inbox: Mutex<Inbox>,
    /// Locked before the inbox, so that changes stay in order.
    state: Mutex<State>,
}

#[derive(Default)]
struct Inbox {
    changes: Vec<(u64, Op)>,
    /// Of all of them.
    weight: usize,
    /// Of the next list of changes in the store.
    number: u64,
}

impl Inbox {
    fn take(&mut self) -> Vec<(u64, Op)> {
        self.weight = 0;
        std::mem::take(&mut self.changes)
    }
}

#[derive(Default)]
struct State {
    spaces: Spaces,
    /// Out of the inbox, and not in the spaces yet: the first has to wait for a segment that rests.
    unsettled: VecDeque<Change>,
    noted: Noted,
    /// One of the lists of changes in the store has a range. A start that finds it there has to build the index anew.
    has_noted_range: bool,
    /// Of the next segment.
    next_segment: u64,
    /// None: complete.
    building: Option<Building>,
    demand: Demand,
    /// Of the upkeep, since segments were last put to rest.
    looks: u32,
}

impl Index {
    /// The index of what is in `kv`: to be built, or read from there, by [`Index::run`]. What lists have read of it
    /// stays in memory, up to `cache_bytes_max`. `head_rows` is [`HEAD_ROWS`], or less so that few executions fill segments.
    pub fn new(kv: Arc<dyn Kv>, rows: Arc<dyn Rows>, head_rows: usize, cache_bytes_max: usize) -> Result<Self, Error> {
        assert!(upkeep::HEADS * head_rows <= ROWS_MAX, "what is sealed becomes one segment");
        // A piece is as large as a block of the store. Tests have smaller heads, and so meet both in small segments.
        let shelf =
            Shelf::new(kv, cache_bytes_max, Sizes { zoned_weight_min: head_rows / 4, piece_bytes: 8 * head_rows });
        let number = shelf.next_number()?;
        let inbox = Mutex::new(Inbox { number, ..Inbox::default() });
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
        let weight = |change: &Op| if let Op::Put { value, .. } = change { weight::of_row(value.len()) } else { 1 };
        let waiting = {
            let mut inbox = self.inbox();
            inbox.weight += changes.iter().map(weight).sum::<usize>();
            inbox.changes.extend(changes.into_iter().map(|change| (number, change)));
            inbox.weight
        };
        if waiting > INBOX_MAX
            && let Err(error) = self.settled().map(drop)
        {
            // Writes do not wait for the index, and the inbox is not to grow.
            self.locked().begin_anew_after(&error, self.next_number());
        }
    }

    fn locked(&self) -> MutexGuard<'_, State> {
        self.inner.state.lock().unwrap_or_else(PoisonError::into_inner)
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
            state.begin_anew_after(error, self.next_number());
        }
    }

    /// None: the index is not complete yet.
    pub(crate) async fn view(&self, namespace_id: &str, turn: &mut Turn) -> Result<Option<View>, ShelfError> {
        loop {
            match self.try_settled().map(|state| self.view_of(state, namespace_id)) {
                Ok(view) => return Ok(view),
                Err(Resting(stored)) => self.wake(&stored)?,
            }
            turn.pause().await;
        }
    }

    fn view_of(&self, mut state: MutexGuard<'_, State>, namespace_id: &str) -> Option<View> {
        if state.building.is_some() {
            return None;
        }
        state.demand.note_list();
        let index = Arc::clone(&self.inner);
        let Some(space) = state.spaces.get(namespace_id) else {
            return Some(View { index, head: Vec::new(), parts: Vec::new() });
        };
        let head = space.head.rows().iter().filter_map(|(key, recent)| Some((cell_of(key)?, Arc::clone(&recent.row))));
        Some(View { index, head: head.collect(), parts: space.parts.as_slice().to_vec() })
    }
}

/// Every key of a row begins with its cell.
fn cell_of(key: &[u8]) -> Option<Cell> {
    Cell::new(u16::from_be_bytes(*key.first_chunk()?))
}

#[cfg(test)]
mod tests;
