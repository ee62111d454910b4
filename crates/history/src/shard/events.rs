//! From rows to the events of a loaded run. A row is a batch, under the id of its first event; the newest ones are in the cache.
//!
//! Batches may have megabytes, and a shard stands still while it reads. So each scan is bounded by the events and by the
//! bytes that are still wanted.
//!
//! A long history is in many files, and a page in one or two. Batches never change and follow each other without a gap: so a scan is
//! of one layer of the store, as far as that goes, and the next one goes on from there.

use std::ops::Range;

use bytes::Bytes;
use execution::workflow::State;
use prost::Message;
use storage::{Depth, Scan};
use temporalio_protos::temporal::api::history::v1::{History, HistoryEvent};

use super::cache::{Entry, EventBatch};
use super::leader::{Fault, Leader};
use super::reads::unreadable;
use crate::run::RunKey;
use crate::table::event;
use crate::wire;

/// Where the first event that is wanted is likely to be. Either gives the same events.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Begin {
    /// Its batch is looked up by its key.
    WithBatch,
    /// Its batch is looked for, from the newest layer on.
    WithinBatch,
}

/// Events as encoded histories that can be joined.
#[derive(Default)]
pub(super) struct Page {
    pub(super) pieces: Vec<Bytes>,
    /// Where the next page begins, or ends if they go back.
    pub(super) next: i64,
}

impl Leader {
    /// As far as a page goes. Ends between two batches, unless the events end within one.
    pub(super) fn page(
        &self,
        run: &RunKey,
        events: Range<i64>,
        begin: Begin,
        events_max: usize,
    ) -> Result<Page, Fault> {
        let Range { start: first, end } = events;
        let bytes_max = self.context.config.history_page_bytes_max;
        let enough = end.min(first.saturating_add_unsigned(events_max as u64));
        let (mut page, mut bytes) = (Page { pieces: Vec::new(), next: first }, 0);
        while page.next < enough && bytes < bytes_max {
            let begin = if page.next == first && first > 1 { begin } else { Begin::WithBatch };
            for batch in self.batches_ahead(run, page.next..enough, begin, bytes_max - bytes)? {
                if bytes >= bytes_max {
                    break;
                }
                let to = batch.next.min(end);
                let piece = part(run, batch, page.next..to)?;
                bytes += piece.len();
                page.next = to;
                page.pieces.push(piece);
            }
        }
        Ok(page)
    }

    /// The events before `end`, newest first, as far as a page goes. Ends between two batches.
    pub(super) fn page_back(&self, run: &RunKey, end: i64, events_max: usize) -> Result<Page, Fault> {
        let bytes_max = self.context.config.history_page_bytes_max;
        let enough = end.saturating_sub_unsigned(events_max as u64).max(1);
        let (mut page, mut bytes) = (Page { pieces: Vec::new(), next: end }, 0);
        while page.next > enough && bytes < bytes_max {
            for batch in self.batches_back(run, enough..page.next, bytes_max - bytes)? {
                if bytes >= bytes_max {
                    break;
                }
                let from = batch.first;
                let piece = part(run, batch, from..page.next)?;
                bytes += piece.len();
                page.next = from;
                page.pieces.push(wire::reversed(&piece).ok_or_else(|| unreadable(run, "a batch of history"))?);
            }
        }
        Ok(page)
    }

    pub(super) fn event(&self, run: &RunKey, event_id: i64) -> Result<HistoryEvent, Fault> {
        let page = self.page(run, event_id..event_id + 1, Begin::WithinBatch, 1)?;
        let event = page.pieces.first().map(|piece| decode(run, piece)).transpose()?.and_then(|mut one| one.pop());
        event.ok_or_else(|| unreadable(run, "an event is missing"))
    }

    /// The first of the batches that have these events, in order: one at least, and no more than a page's bytes need.
    pub(super) fn batches(&self, run: &RunKey, events: Range<i64>) -> Result<Vec<EventBatch>, Fault> {
        self.batches_ahead(run, events, Begin::WithBatch, self.context.config.history_page_bytes_max)
    }

    fn batches_ahead(
        &self,
        run: &RunKey,
        events: Range<i64>,
        begin: Begin,
        bytes_max: usize,
    ) -> Result<Vec<EventBatch>, Fault> {
        let (entry, cached_from) = self.recent(run);
        let mut batches = if events.start >= cached_from {
            let from = entry.recent.partition_point(|batch| batch.next <= events.start);
            entry.recent.range(from..).take_while(|batch| batch.first < events.end).cloned().collect()
        } else if begin == Begin::WithinBatch {
            Vec::new()
        } else {
            let scan = rows(run, events.start..events.end.min(cached_from)).up_to_bytes(bytes_max);
            self.stored(run, scan.to_depth(Depth::OfStart))?
        };
        if batches.first().is_none_or(|batch| batch.first > events.start) {
            batches.insert(0, self.stored_with(run, events.start)?);
        }
        batches.truncate(1 + batches.windows(2).take_while(|pair| pair[0].next == pair[1].first).count());
        Ok(batches)
    }

    /// The last of them, newest first.
    fn batches_back(&self, run: &RunKey, events: Range<i64>, bytes_max: usize) -> Result<Vec<EventBatch>, Fault> {
        let (entry, cached_from) = self.recent(run);
        let mut batches = if events.end > cached_from {
            let to = entry.recent.partition_point(|batch| batch.first < events.end);
            entry.recent.range(..to).rev().take_while(|batch| batch.next > events.start).cloned().collect()
        } else {
            self.stored(run, rows(run, events.clone()).reversed().up_to_bytes(bytes_max).to_depth(Depth::Newest))?
        };
        if batches.first().is_none_or(|batch| batch.next < events.end) {
            batches.insert(0, self.stored_with(run, events.end - 1)?);
        }
        batches.truncate(1 + batches.windows(2).take_while(|pair| pair[0].first == pair[1].next).count());
        Ok(batches)
    }

    /// The run in the cache, and the first event that is there. The store has all before it.
    fn recent(&self, run: &RunKey) -> (&Entry, i64) {
        let entry = self.cache.get(run).expect("callers load the run first");
        let end = entry.state.as_deref().map_or(1, State::next_event_id);
        (entry, entry.recent.front().map_or(end, |batch| batch.first))
    }

    fn stored_with(&self, run: &RunKey, event_id: i64) -> Result<EventBatch, Fault> {
        let last = Scan { limit: 1, ..rows(run, 1..event_id + 1).reversed() };
        // Batches are written in their order, so that the newest of them is the last.
        for scan in [last.clone().to_depth(Depth::Newest), last] {
            if let Some(batch) = self.stored(run, scan)?.pop().filter(|batch| batch.next > event_id) {
                return Ok(batch);
            }
        }
        Err(unreadable(run, "history has a gap"))
    }

    fn stored(&self, run: &RunKey, scan: Scan) -> Result<Vec<EventBatch>, Fault> {
        let prefix = event::prefix(run).len();
        let batch = |(key, bytes): (Bytes, Bytes)| {
            let first = event::first_event_id(&key[prefix..]).ok_or_else(|| unreadable(run, "event key"))?;
            let count = wire::count_events(&bytes).filter(|count| *count > 0);
            let count = count.ok_or_else(|| unreadable(run, "a batch of history"))?;
            Ok(EventBatch { first, next: first.saturating_add(count), bytes, seq: 0 })
        };
        self.context.kv.scan(&scan)?.into_iter().map(batch).collect()
    }
}

/// Of the batches that begin with one of these events.
fn rows(run: &RunKey, events: Range<i64>) -> Scan {
    let limit = usize::try_from(events.end - events.start).unwrap_or(0);
    Scan::range(event::key(run, events.start), event::key(run, events.end), limit)
}

fn part(run: &RunKey, batch: EventBatch, events: Range<i64>) -> Result<Bytes, Fault> {
    if events == (batch.first..batch.next) {
        return Ok(batch.bytes);
    }
    let count = |events: i64| usize::try_from(events).ok();
    let (skip, take) = (count(events.start - batch.first), count(events.end - events.start));
    let piece = skip.zip(take).and_then(|(skip, take)| wire::some_events(&batch.bytes, skip, take));
    piece.ok_or_else(|| unreadable(run, "a batch of history"))
}

pub(super) fn decode(run: &RunKey, history: &Bytes) -> Result<Vec<HistoryEvent>, Fault> {
    let history = History::decode(history.clone()).map_err(|error| unreadable(run, &error.to_string()))?;
    Ok(history.events)
}
