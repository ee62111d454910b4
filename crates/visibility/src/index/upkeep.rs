//! What is done for the index in the background: it is built, full heads become segments, and
//! many small segments a large one. Costly steps work on what cannot change; what comes of
//! them is put in place under the lock, and in the store by one batch.

use std::sync::Arc;
use std::time::Duration;

use storage::Batch;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::part::Part;
use super::runs::RunName;
use super::segment::{ROWS_MAX, Segment};
use super::shelf::{Shelf, ShelfError, Stored};
use super::{Index, Space, State};

/// Between two looks at what there is to do.
const INTERVAL: Duration = Duration::from_millis(200);
/// A round for segments that may [rest](super::part) has so many: half a minute, and longer if there is other work.
pub(super) const ROUND_LOOKS: u32 = 150;
/// After a failed read.
const PAUSE: Duration = Duration::from_secs(1);
/// How often the log tells how far the index is.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// All heads together have room for so many full ones.
const HEADS: usize = 4;
/// Only so many are decoded ahead. The others have a small part of all rows each, and may be thousands that nobody lists.
const DECODED_HEADS: usize = 16;
/// As many segments of about the same size become one.
const MERGED: usize = 16;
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
        let rows = fullest.flat_map(|(_, space)| space.head.values()).map(|recent| &recent.row);
        let rows: Vec<_> = rows.filter(|row| !row.is_decoded()).map(Arc::clone).collect();
        drop(state);
        for row in rows {
            row.document(&*self.inner.rows);
        }
        Ok(())
    }

    /// Makes a segment of the largest head, if there are too many rows in heads.
    fn seal(&self) -> Result<bool, ShelfError> {
        let (namespace_id, head, id) = {
            let mut state = self.settled()?;
            let Some((namespace_id, space)) = state.spaces.with_heads().next() else { return Ok(false) };
            let head_rows = self.inner.head_rows;
            if space.head.len() < head_rows && state.spaces.head_rows() < HEADS * head_rows {
                return Ok(false);
            }
            let head = space.head.iter().take(ROWS_MAX);
            let head: Vec<_> = head.map(|(key, recent)| (key.clone(), Arc::clone(&recent.row))).collect();
            let namespace_id = namespace_id.to_owned();
            state.next_segment += 1;
            (namespace_id, head, state.next_segment - 1)
        };
        let rows = &*self.inner.rows;
        let documents = head.iter().filter_map(|(_, row)| row.document_once(rows));
        let (stored, runs) = self.inner.shelf.put(id, &namespace_id, &Segment::of(&namespace_id, documents))?;
        let (mut batch, mut changed) = (Batch::default(), Vec::new());
        Shelf::place(&mut batch, &stored);
        let mut state = self.locked();
        for (key, sealed) in head {
            let space = state.spaces.get(&namespace_id);
            let now = space.and_then(|space| space.head.get(&key));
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

    fn merge(&self, retired: &mut Vec<Arc<Stored>>) -> Result<bool, ShelfError> {
        let (namespace_id, old, id) = {
            let mut state = self.locked();
            let Some((namespace_id, old)) = state.spaces.first_to_merge(Space::due) else { return Ok(false) };
            state.next_segment += 1;
            (namespace_id, old, state.next_segment - 1)
        };
        let segments = old.iter().map(|part| self.inner.shelf.read(&part.stored, |_, _| true));
        let segments: Vec<Segment> = segments.collect::<Result<_, _>>()?;
        let (merged, origins) = Segment::merged(&segments, |segment, row| old[segment].is_alive(row));
        let mut part = Part::new(self.inner.shelf.put(id, &namespace_id, &merged)?);
        let mut batch = Batch::default();
        let mut state = self.locked();
        let is_old = |part: &mut Part| old.iter().any(|old| Arc::ptr_eq(&old.stored, &part.stored));
        let gone: Vec<Part> = state.spaces.change(&namespace_id, |space| space.parts.take_those(is_old));
        // Otherwise the index is made anew.
        let is_wanted = gone.len() == old.len();
        for (row, (segment, old_row)) in origins.into_iter().enumerate().filter(|_| is_wanted) {
            // What went out of date meanwhile. The segments are still in the same order.
            if !gone[segment].is_alive(old_row) {
                part.outdate(row);
            }
        }
        if is_wanted && part.rows_alive() > 0 {
            Shelf::place(&mut batch, &part.stored);
            state.spaces.change(&namespace_id, |space| space.parts.push(part));
        } else {
            retired.push(part.stored);
        }
        for part in gone {
            Shelf::displace(&mut batch, &part.stored);
            retired.push(part.stored);
        }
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

impl Space {
    /// The segments to be merged next, in their order.
    fn due(&self) -> Option<Vec<Part>> {
        if let Some(part) = self.parts.as_slice().iter().find(|part| part.rows_alive() * 2 <= part.stored.rows()) {
            return Some(vec![part.clone()]);
        }
        // Sizes that differ by less than a factor of 16.
        let class = |part: &Part| (2 * part.rows_alive()).max(1).ilog(MERGED);
        let mut due = (0..=(2 * ROWS_MAX).ilog(MERGED)).filter_map(|wanted| {
            let parts: Vec<&Part> = self.parts.as_slice().iter().filter(|part| class(part) == wanted).collect();
            let mut rows = 0;
            let fits = |part: &&&Part| {
                rows += part.rows_alive();
                rows <= ROWS_MAX
            };
            let fitting: Vec<Part> = parts.iter().take(MERGED).take_while(fits).map(|part| (*part).clone()).collect();
            (parts.len() >= MERGED && fitting.len() > 1).then_some(fitting)
        });
        due.next()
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
