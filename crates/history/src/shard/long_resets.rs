//! A small request can have a shard copy 50 MB, or read a hundred thousand runs; and a batch job sends it to all shards at once.
//!
//! ```text
//! reset ─▶ one piece is all ───────────────────────────────────────────────▶ decided
//!   └─▶ a chore, piece by piece; the request waits ─▶ asks again ─▶ the rest ─▶ decided
//! ```
//! A shard prepares one at a time, and a node two. No piece is read until the one before is applied, nor while the store is short of
//! room. The chore goes on when its request has run out of time, so that the repetition finds it done. See `docs/rfd/0076-long-resets.md`.

use std::time::Duration;

use api::Error;
use base::Reached;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use storage::ROOM_POLL;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::gates::ResetPlace;
use super::input::Answer;
use super::leader::{Fault, Leader, Stop};
use super::resetting::{Order, Resetting};
use crate::error;
use crate::run::{RunKey, WorkflowKey};

/// That a shard has as chores, or keeps. More are told to come back.
const RESETS_MAX: usize = 64;
/// One that is prepared waits so long for its request. A batch job repeats it within ten seconds.
const KEPT_FOR: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct LongResets {
    /// Oldest first.
    line: Vec<Chore>,
    prepared: Vec<Prepared>,
    /// For the first in line.
    place: Option<ResetPlace>,
    /// The last proposal in which rows went ahead.
    written_seq: u64,
    /// Wakes the loop for the place, or to look at the room.
    pub(super) awaited: FuturesUnordered<BoxFuture<'static, ()>>,
}

struct Chore {
    order: Order,
    /// Nothing is held of one that has not been the first in line.
    begun: Option<Box<Resetting>>,
    /// They wait until this is dropped.
    requests: watch::Sender<()>,
}

/// The store has all that went ahead.
struct Prepared {
    order: Order,
    at: Instant,
    bytes: usize,
    outcome: Result<Box<Resetting>, Error>,
}

/// What a piece leaves.
enum Progress {
    /// It needs another one, if only to see its rows applied.
    Unfinished(Box<Resetting>),
    Prepared(Box<Resetting>),
}

impl LongResets {
    /// What the request has to do if it is in line.
    pub(super) fn wait(&self, order: &Order) -> Option<Answer> {
        let chore = self.line.iter().find(|chore| chore.order == *order)?;
        Some(Answer::WaitForReset(chore.requests.subscribe()))
    }

    pub(super) fn take(&mut self, order: &Order) -> Result<Option<Box<Resetting>>, Error> {
        let index = self.prepared.iter().position(|prepared| prepared.order == *order);
        index.map(|index| self.prepared.remove(index).outcome).transpose()
    }

    /// One that was prepared, and has fallen behind its base, goes first.
    pub(super) fn enter(&mut self, order: Order, begun: Option<Box<Resetting>>) -> Result<Answer, Error> {
        if self.line.len() + self.prepared.len() >= RESETS_MAX {
            return Err(error::shard_busy());
        }
        let (requests, waiting) = watch::channel(());
        let place = if begun.is_some() { 0 } else { self.line.len() };
        self.line.insert(place, Chore { order, begun, requests });
        Ok(Answer::WaitForReset(waiting))
    }

    /// Those of the workflow that are in line, or prepared.
    pub(super) fn orders<'a>(&'a self, workflow: &'a WorkflowKey) -> impl Iterator<Item = &'a Order> {
        let prepared = self.prepared.iter().map(|prepared| &prepared.order);
        self.line.iter().map(|chore| &chore.order).chain(prepared).filter(|order| order.base.workflow == *workflow)
    }

    /// What went ahead for this run is removed, so that its reset has to begin anew.
    pub(super) fn forget(&mut self, run: &RunKey) {
        self.prepared.retain(|prepared| !prepared.outcome.as_ref().is_ok_and(|resetting| resetting.new.run == *run));
        for chore in &mut self.line {
            chore.begun.take_if(|resetting| resetting.new.run == *run);
        }
    }

    /// Those before it have waited for their requests in vain so far. The last of them may have been prepared just now.
    fn keep(&mut self, order: Order, outcome: Result<Box<Resetting>, Error>, bytes_max: usize) {
        self.place = None;
        let bytes = outcome.as_ref().map_or(0, |resetting| resetting.bytes());
        self.prepared.push(Prepared { order, at: Instant::now(), bytes, outcome });
        while self.prepared.len() > 2 && self.prepared.iter().map(|kept| kept.bytes).sum::<usize>() > bytes_max {
            self.prepared.remove(0);
        }
    }
}

impl Leader {
    /// One piece of the chore. Says whether there may be another at once.
    pub(super) fn prepare_resets(&mut self) -> Result<bool, Stop> {
        self.resets.prepared.retain(|prepared| prepared.at.elapsed() < KEPT_FOR);
        if !self.may_prepare() {
            return Ok(false);
        }
        let Chore { order, begun, requests } = self.resets.line.remove(0);
        let bytes_max = self.context.config.limits.history_size_bytes_max;
        self.begin();
        match self.prepare(&order, begun) {
            Ok(Progress::Unfinished(so_far)) => {
                self.resets.line.insert(0, Chore { order, begun: Some(so_far), requests })
            }
            Ok(Progress::Prepared(resetting)) => self.resets.keep(order, Ok(resetting), bytes_max),
            Err(Fault::Caller(error)) => self.resets.keep(order, Err(error), bytes_max),
            Err(Fault::Stop(stop)) => return Err(stop),
        }
        Ok(true)
    }

    /// If not, the loop is woken when that changes.
    fn may_prepare(&mut self) -> bool {
        if self.resets.line.is_empty() || !self.store_has(self.resets.written_seq) {
            return false;
        }
        let place = self.resets.place.get_or_insert_with(|| self.context.gates.place_for_reset());
        let is_held = place.try_hold();
        // Rows that the store had no room for would use up what the shard may be ahead of it, and stop its requests until the flush ends.
        if is_held && !self.context.kv.is_short_of_room() {
            return true;
        }
        if is_held {
            Reached::ResetLeftRoom.note();
        }
        if self.resets.awaited.is_empty() {
            self.resets.awaited.push(if is_held { Box::pin(sleep(ROOM_POLL)) } else { place.granted() });
        }
        false
    }

    fn prepare(&mut self, order: &Order, begun: Option<Box<Resetting>>) -> Result<Progress, Fault> {
        let mut resetting = begun.map_or_else(|| self.begin_reset(order), Ok)?;
        let has_more = self.reset_piece(order, &mut resetting)?;
        if resetting.unwritten_bytes() < self.ahead_bytes_min() {
            return Ok(if has_more { Progress::Unfinished(resetting) } else { Progress::Prepared(resetting) });
        }
        Reached::ResetWentAhead.note();
        if resetting.batches.last().is_some_and(|batch| batch.first >= order.fork()) {
            Reached::ReappliedWentAhead.note();
        }
        self.write_ahead(&mut resetting);
        self.resets.written_seq = self.next_seq;
        Ok(Progress::Unfinished(resetting))
    }
}
