//! What is done for the index in the background: it is built, full heads become segments, and
//! many small segments [a large one](super::merge). Costly steps work on what cannot change; what comes of
//! them is put in place under the lock, and in the store by one batch.

use std::sync::Arc;
use std::time::Duration;

use storage::Batch;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::part::Part;
use super::runs::RunName;
use super::segment::Segment;
use super::shelf::{Shelf, ShelfError, Stored};
use super::{Index, State};

/// Between two looks at what there is to do.
const INTERVAL: Duration = Duration::from_millis(200);
/// A round for segments that may [rest](super::part) has so many: half a minute, and longer if there is other work.
pub(super) const ROUND_LOOKS: u32 = 150;
/// After a failed read.
const PAUSE: Duration = Duration::from_secs(1);
/// How often the log tells how far the index is.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// All heads together have room for so many full ones. Nor is more sealed at once, when the upkeep is late.
pub(super) const HEADS: usize = 4;
/// Only so many are decoded ahead. The others have a small part of all rows each, and may be thousands that nobody lists.
const DECODED_HEADS: usize = 16;
/// So many lists of changes that nothing of is left are removed from the store.
const NOTED_MAX: usize = 1024;

impl Index {
    /// Does what is due until `stop`.
    pub async fn run(self, stop: CancellationToken) {
        let mut told = Instant::now();
        // Segments that are none of the index any more, until nobody reads them.
        let mut retired = Vec::new();
        loop {
            let index = self.clone();
            let step = move || (index.step(&mut retired), retired);
            let (done, left) = aside(step).await;
            retired = left;
            let pause = match done {
                Ok(true) => Duration::ZERO,
                Ok(false) => INTERVAL,
                Err(error) => {
                    tracing::warn!(%error, "the index of executions has to wait");
                    PAUSE
                }
            };
            if told.elapsed() >= PROGRESS_INTERVAL {
                told = Instant::now();
                if let Some(progress) = self.progress() {
                    tracing::info!(progress.rows, progress.percent, "indexing executions; lists are slow until then");
                }
            }
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = tokio::time::sleep(pause), if !pause.is_zero() => {}
                () = tokio::task::yield_now(), if pause.is_zero() => {}
            }
        }
    }

    /// One bounded piece of work. False: there was none.
    pub(super) fn step(&self, retired: &mut Vec<Arc<Stored>>) -> Result<bool, api::Error> {
        if let Some(index) = retired.iter().position(|stored| Arc::strong_count(stored) == 1) {
            self.inner.shelf.remove(&retired.swap_remove(index))?;
        }
        if self.has_to_begin() {
            return self.build();
        }
        let has_worked = self.seal()? || self.merge(retired)? || self.tidy()? || self.build()?;
        if !has_worked {
            self.decode_heads()?;
            self.count_look();
        }
        Ok(has_worked)
    }

    /// Only where the index is complete: building it asks all segments for all runs.
    fn count_look(&self) {
        let mut state = self.locked();
        state.looks = (state.looks + 1) % ROUND_LOOKS;
        if state.looks == 0 && state.building.is_none() {
            state.spaces.rest_if_quiet();
        }
    }

    /// So that a list does not have to. A pause follows.
    fn decode_heads(&self) -> Result<(), ShelfError> {
        let mut state = self.settled()?;
        if !state.demand.look() {
            return Ok(());
        }
        let fullest = state.spaces.with_heads().take(DECODED_HEADS);
        let rows = fullest.flat_map(|(_, space)| space.head.rows().values()).map(|recent| &recent.row);
        let rows: Vec<_> = rows.filter(|row| !row.is_decoded()).map(Arc::clone).collect();
        drop(state);
        for row in rows {
            row.document(&*self.inner.rows);
        }
        Ok(())
    }

    /// Makes a segment of the heaviest head, if it is full or all together are.
    fn seal(&self) -> Result<bool, ShelfError> {
        let (namespace_id, head, id) = {
            let mut state = self.settled()?;
            let Some((namespace_id, space)) = state.spaces.with_heads().next() else { return Ok(false) };
            let head_rows = self.inner.head_rows;
            if space.head.weight() < head_rows && state.spaces.head_weight() < HEADS * head_rows {
                return Ok(false);
            }
            let (namespace_id, head) = (namespace_id.to_owned(), space.head.first(HEADS * head_rows));
            (namespace_id, head, state.new_segment_id())
        };
        let rows = &*self.inner.rows;
        let documents = head.iter().filter_map(|(_, row)| row.document_once(rows));
        let (stored, runs) = self.inner.shelf.put(id, &namespace_id, &Segment::of(&namespace_id, documents))?;
        let (mut batch, mut changed) = (Batch::default(), Vec::new());
        Shelf::place(&mut batch, &stored);
        let mut state = self.locked();
        for (key, sealed) in head {
            let space = state.spaces.get(&namespace_id);
            let now = space.and_then(|space| space.head.rows().get(&key));
            if now.is_some_and(|now| Arc::ptr_eq(&now.row, &sealed)) {
                state.leave_head(&namespace_id, &key);
            } else if let Some(run) = rows.run(&key) {
                changed.extend(runs.find(RunName::from(&run)));
            }
        }
        let mut part = Part::new((stored, runs));
        changed.into_iter().for_each(|row| part.outdate(row));
        state.spaces.change(&namespace_id, |space| space.parts.push(part));
        state.write_down(&mut batch);
        drop(state);
        self.inner.shelf.write(batch)?;
        Ok(true)
    }

    /// Deletions alone fill no head.
    fn tidy(&self) -> Result<bool, ShelfError> {
        let mut state = self.settled()?;
        if !state.has_noted_range && state.noted.spent() < NOTED_MAX {
            return Ok(false);
        }
        let mut batch = Batch::default();
        state.write_down(&mut batch);
        drop(state);
        self.inner.shelf.write(batch)?;
        Ok(true)
    }
}

impl State {
    pub(super) fn new_segment_id(&mut self) -> u64 {
        self.next_segment += 1;
        self.next_segment - 1
    }

    /// Which rows of segments are out of date. Lists of changes that say no more than that
    /// are not needed from now on.
    pub(super) fn write_down(&mut self, batch: &mut Batch) {
        self.spaces.write_down(|part| Shelf::put_alive(batch, part.stored.id, &part.alive));
        if !self.unsettled.is_empty() {
            // Any of them may have more.
            return;
        }
        self.has_noted_range = false;
        self.noted.take_spent().into_iter().for_each(|number| Shelf::forget_changes(batch, number));
    }
}

/// Runs what takes the processor for some milliseconds in a thread of its own. The workers of a server stay what they are:
/// `block_in_place` would have each call replaced by a thread with cold caches and an empty heap. A simulation has one
/// thread, where it just runs.
async fn aside<T: Send + 'static>(call: impl FnOnce() -> T + Send + 'static) -> T {
    if Handle::current().runtime_flavor() != RuntimeFlavor::MultiThread {
        return call();
    }
    match tokio::task::spawn_blocking(call).await {
        Ok(value) => value,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The runtime ends, and this task with it.
            Err(_) => std::future::pending().await,
        },
    }
}
