//! Runs in memory: the state as of the last evaluated decision, committed or not, and the
//! history that readers are likely to want next.
//!
//! An entry may be dropped only when the KV has all that was written to it and it holds
//! nothing that lives in memory alone; otherwise a reload would show the past. Only a full cache gives up
//! updates that no worker takes and nobody waits for: while workers are away there is no end to them.

mod budget;
mod loans;

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use execution::workflow::{RowKey, State};

pub(crate) use self::budget::Budget;
use self::budget::Share;
use self::loans::Loans;
use super::wake::WakeUps;
use crate::Config;
use crate::run::{RunHash, RunKey, WorkflowKey};

/// Entries looked at in one eviction, unless more have come since the last: a cache full of pinned runs costs little,
/// and none is filled faster than it is emptied.
const EVICTION_PROBES: usize = 32;
/// Of cold runs, in one eviction: a queue that is cut makes thousands at once, and requests wait.
const COLD_PROBES_MAX: usize = 1024;
/// A larger run is kept although a task of it waits for long. It may have many more, and would be read again for each.
const SMALL_BYTES_MAX: usize = 32 << 10;
/// A run that takes more than one such part of the cache is large, and borrows its room.
const LARGE_PARTS: usize = 8;
/// What an entry takes beside its rows and its history: the state, its keys, and the first nodes of what keeps the books.
pub(super) const ENTRY_BYTES: usize = State::EMPTY_FOOTPRINT + 1024;
/// A row in `Entry::weights`.
const WEIGHT_BYTES: usize = 80;
/// Payloads weigh so many times what they take. To read them again is little more than a copy, so the room is better spent on others.
const LENGTH_FACTOR: usize = 4;

/// What a row of that length and footprint counts in a cache. See `docs/rfd/0059-what-a-run-weighs.md`.
pub(super) fn weight(length: usize, footprint: usize) -> usize {
    WEIGHT_BYTES + footprint.max(LENGTH_FACTOR * length)
}

/// The events of one decision.
#[derive(Clone, Debug)]
pub(super) struct EventBatch {
    pub(super) first: i64,
    pub(super) next: i64,
    pub(super) bytes: Bytes,
    /// The proposal it is in.
    pub(super) seq: u64,
}

/// What is known of the PENDING row of a run.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(super) struct PendingRow {
    pub(super) exists: bool,
    /// It may list tasks. Then it does not outlive them.
    pub(super) may_list: bool,
    /// It lists none: it will, should the run wait for so long that it leaves the cache.
    pub(super) wants_list: bool,
}

impl PendingRow {
    pub(super) const EMPTY: Self = Self { exists: true, may_list: false, wants_list: true };
}

pub(super) struct Entry {
    /// `None`: deleted by a batch that may not be applied yet.
    pub(super) state: Option<Arc<State>>,
    /// The last proposal that wrote to the run; 0 when none of this term did.
    pub(super) last_seq: u64,
    /// The newest batches of history, without a gap up to the state's next event id.
    pub(super) recent: VecDeque<EventBatch>,
    recent_bytes: usize,
    weights: BTreeMap<RowKey, usize>,
    /// Their sum.
    rows_bytes: usize,
    /// Excerpts that the next step stores whole.
    pub(super) remnants: Box<[RowKey]>,
    pub(super) wake_ups: WakeUps,
    pub(super) pending: PendingRow,
    pub(super) is_quarantined: bool,
    /// Its key in the order of the cache.
    place: u64,
    /// Since it got its place. It gets a new one instead of being dropped.
    was_used: bool,
}

impl Entry {
    pub(super) fn new(state: Option<Arc<State>>) -> Self {
        Self {
            state,
            last_seq: 0,
            recent: VecDeque::new(),
            recent_bytes: 0,
            weights: BTreeMap::new(),
            rows_bytes: 0,
            remnants: Box::default(),
            wake_ups: WakeUps::default(),
            pending: PendingRow::default(),
            is_quarantined: false,
            place: 0,
            was_used: false,
        }
    }

    /// Those that are stored, or will be, and their weights. Receipts that were not read are not among them.
    pub(super) fn rows(&self) -> &BTreeMap<RowKey, usize> {
        &self.weights
    }

    /// The value of a stored row; none: it is deleted.
    pub(super) fn weigh(&mut self, row: RowKey, value: Option<&[u8]>) {
        let bytes = value.map(|value| weight(value.len(), row.footprint(value)) + row.id().map_or(0, str::len));
        let before = match bytes {
            Some(bytes) => self.weights.insert(row, bytes),
            None => self.weights.remove(&row),
        };
        self.rows_bytes = self.rows_bytes + bytes.unwrap_or(0) - before.unwrap_or(0);
    }

    /// Keeps the batch, and forgets old ones beyond `bytes_max` that the KV has.
    pub(super) fn remember(&mut self, batch: EventBatch, applied_seq: u64, bytes_max: usize) {
        debug_assert!(self.recent.back().is_none_or(|last| last.next == batch.first), "events of a stale draft");
        self.recent_bytes += batch.bytes.len();
        self.recent.push_back(batch);
        while self.recent_bytes > bytes_max
            && let Some(oldest) = self.recent.front()
            && oldest.seq <= applied_seq
        {
            self.recent_bytes -= oldest.bytes.len();
            self.recent.pop_front();
        }
    }

    fn bytes(&self) -> usize {
        let admitted = self.state.as_deref().map_or(0, State::admitted_footprint);
        ENTRY_BYTES + self.rows_bytes + self.recent_bytes + admitted
    }

    fn is_worth_a_loan(&self) -> bool {
        self.state.as_ref().is_some_and(|state| {
            // One that has ended may have thousands of children to close.
            (state.delete_after().is_none() || self.pending.exists) && !state.has_stalled_updates()
        })
    }

    fn may_go(&self, applied_seq: u64) -> bool {
        self.last_seq <= applied_seq && self.state.as_ref().is_none_or(|state| !state.is_soft())
    }

    fn may_go_but_for_updates(&self, applied_seq: u64) -> bool {
        self.last_seq <= applied_seq && self.state.as_deref().is_some_and(State::has_stalled_updates)
    }
}

/// The current run of a workflow id as of the last evaluated decision.
struct Current {
    run_id: Option<String>,
    last_seq: u64,
}

pub(super) struct Cache {
    /// This and `bytes_max` hold on a node that leads all shards; on another, `share` is more.
    runs_max: usize,
    cold_runs_max: usize,
    bytes_max: usize,
    /// Boxed: entries are large, and a map that grows moves all of them.
    runs: hashbrown::HashMap<RunKey, Box<Entry>, foldhash::fast::RandomState>,
    /// Those that came first go first, unless they were used meanwhile.
    order: BTreeMap<u64, RunKey>,
    bytes: usize,
    share: Share,
    loans: Loans,
    clock: u64,
    /// Runs that hardly anybody will ask for, oldest first. Some may be gone.
    cold: VecDeque<RunKey>,
    /// Runs whose result is told, and the proposal that closed each.
    told: VecDeque<(u64, RunKey)>,
    /// How many were inserted, and how many were added to `cold`, that no eviction has made up for.
    newly_inserted: usize,
    newly_cold: usize,
    currents: foldhash::HashMap<WorkflowKey, Current>,
    currents_order: VecDeque<(u64, WorkflowKey)>,
}

impl Cache {
    pub(super) fn new(config: &Config, budget: &Arc<Budget>) -> Self {
        Self {
            runs_max: config.cache_runs_max,
            cold_runs_max: config.cache_cold_runs_max,
            bytes_max: config.cache_bytes_max,
            runs: hashbrown::HashMap::default(),
            order: BTreeMap::new(),
            bytes: 0,
            share: budget.share(),
            loans: budget.loans(),
            clock: 0,
            cold: VecDeque::new(),
            told: VecDeque::new(),
            newly_inserted: 0,
            newly_cold: 0,
            currents: HashMap::default(),
            currents_order: VecDeque::new(),
        }
    }

    /// For [`base::Planted::KeepOldCache`]: as if all of it were committed and applied.
    pub(super) fn forget_term(&mut self) {
        for entry in self.runs.values_mut() {
            (entry.last_seq, entry.wake_ups.armed, entry.wake_ups.soft) = (0, None, None);
            for batch in &mut entry.recent {
                batch.seq = 0;
            }
        }
        for current in self.currents.values_mut() {
            current.last_seq = 0;
        }
    }

    pub(super) fn contains(&self, run: &RunKey) -> bool {
        self.runs.contains_key(run)
    }

    pub(super) fn get(&self, run: &RunKey) -> Option<&Entry> {
        self.runs.get(run).map(|entry| &**entry)
    }

    pub(super) fn own_key(&self, run: &RunKey) -> Option<&RunKey> {
        self.runs.get_key_value(run).map(|(run, _)| run)
    }

    /// Most likely the run with that id. Neither its ids nor its entry are read.
    pub(super) fn guess(&self, run_id: &str) -> Option<(&RunKey, &Entry)> {
        self.runs.get_key_value(&RunHash::of(run_id)).map(|(run, entry)| (run, &**entry))
    }

    /// Marks the run as used now.
    pub(super) fn touch(&mut self, run: &RunKey) -> Option<&Entry> {
        let entry = self.runs.get_mut(run)?;
        entry.was_used = true;
        Some(entry)
    }

    /// Changes the entry, which must be there, and keeps the books.
    pub(super) fn update<T>(&mut self, run: &RunKey, change: impl FnOnce(&mut Entry) -> T) -> T {
        let entry = self.runs.get_mut(run).expect("callers load the run first");
        let before = entry.bytes();
        let result = change(entry);
        let after = entry.bytes();
        self.bytes = self.bytes + after - before;
        if self.is_large(before.max(after)) {
            self.fit_loan(run);
        }
        result
    }

    fn is_large(&self, bytes: usize) -> bool {
        bytes > self.bytes_max / LARGE_PARTS
    }

    fn fit_loan(&mut self, run: &RunKey) {
        match self.runs.get(run).filter(|entry| self.is_large(entry.bytes()) && entry.is_worth_a_loan()) {
            Some(entry) => self.loans.borrow(run, entry.bytes()),
            None => self.loans.give_back(run),
        }
    }

    pub(super) fn insert(&mut self, run: RunKey, mut entry: Entry) {
        self.remove(&run);
        self.newly_inserted += 1;
        self.clock += 1;
        entry.place = self.clock;
        self.bytes += entry.bytes();
        self.order.insert(self.clock, run.clone());
        if self.is_large(entry.bytes()) && entry.is_worth_a_loan() {
            self.loans.borrow(&run, entry.bytes());
        }
        self.runs.insert(run, Box::new(entry));
    }

    /// The run is closed or deleted, for example: hardly anybody will ask for it for long.
    pub(super) fn note_cold(&mut self, run: &RunKey) {
        // Should they come faster than they go, the rest leaves like any other run.
        if self.cold.len() < self.cold_runs_max + self.runs_max {
            self.cold.push_back(run.clone());
            self.newly_cold += 1;
        }
    }

    /// Who waited for the run has its result. It goes as soon as it may, while the processor still has it at hand.
    pub(super) fn note_told(&mut self, run: RunKey, seq: u64) {
        self.told.push_back((seq, run));
    }

    /// A task of the run is so far back in its queue that the run would be pushed out before its turn, and would push
    /// out others meanwhile.
    pub(super) fn note_left(&mut self, run: &RunKey) {
        if self.runs.get(run).is_some_and(|entry| entry.bytes() <= SMALL_BYTES_MAX) {
            self.note_cold(run);
        }
    }

    /// `Some(None)`: there is surely no current run.
    pub(super) fn current(&self, workflow: &WorkflowKey) -> Option<(Option<&str>, u64)> {
        self.currents.get(workflow).map(|current| (current.run_id.as_deref(), current.last_seq))
    }

    pub(super) fn set_current(&mut self, workflow: &WorkflowKey, run_id: Option<String>, seq: u64) {
        self.currents.insert(workflow.clone(), Current { run_id, last_seq: seq });
        self.currents_order.push_back((seq, workflow.clone()));
    }

    /// Drops what was not used for long until the limits hold, or nothing more may go. Returns the
    /// runs whose PENDING row wants a list. `give_up` is asked before a run goes with its updates.
    pub(super) fn evict(
        &mut self,
        applied_seq: u64,
        mut give_up: impl FnMut(&RunKey) -> bool,
    ) -> Vec<(RunKey, Arc<State>)> {
        let mut unlisted = self.end_idle_loans(applied_seq);
        let mut probes = EVICTION_PROBES.max(mem::take(&mut self.newly_inserted));
        let (runs, bytes) = self.share.runs_and_bytes();
        let (runs_max, bytes_max) = (self.runs_max.max(runs), self.bytes_max.max(bytes));
        while (self.runs.len() > runs_max || self.bytes - self.loans.bytes() > bytes_max) && probes > 0 {
            let Some((_, run)) = self.order.pop_first() else { break };
            // Its going would make no room.
            let is_lent = self.runs.len() <= runs_max && self.loans.has(&run);
            let entry = self.runs.get_mut(&run).expect("every place has its entry");
            // That is no probe: it happens once for each use at most.
            let was_used = !is_lent && mem::take(&mut entry.was_used);
            probes -= usize::from(!was_used);
            if is_lent
                || was_used
                || !(entry.may_go(applied_seq) || entry.may_go_but_for_updates(applied_seq) && give_up(&run))
            {
                self.clock += 1;
                entry.place = self.clock;
                self.order.insert(self.clock, run);
            } else {
                unlisted.extend(self.let_go(run));
            }
        }
        let probes = self.newly_cold.clamp(EVICTION_PROBES, COLD_PROBES_MAX);
        self.newly_cold = self.newly_cold.saturating_sub(probes);
        for _ in 0..probes.min(self.cold.len().saturating_sub(self.cold_runs_max)) {
            let Some(run) = self.cold.pop_front() else { break };
            match self.runs.get(&run) {
                Some(entry) if entry.may_go(applied_seq) => unlisted.extend(self.let_go(run)),
                Some(_) => self.cold.push_back(run),
                None => {}
            }
        }
        while let Some((_, run)) = self.told.pop_front_if(|(seq, _)| *seq <= applied_seq) {
            if self.runs.get(&run).is_some_and(|entry| entry.may_go(applied_seq) && !entry.pending.exists) {
                self.remove(&run);
            }
        }
        // The rows of applied batches say the same.
        while let Some((seq, _)) = self.currents_order.front()
            && *seq <= applied_seq
        {
            let (_, workflow) = self.currents_order.pop_front().expect("just seen");
            if self.currents.get(&workflow).is_some_and(|current| current.last_seq <= applied_seq) {
                self.currents.remove(&workflow);
            }
        }
        unlisted
    }

    /// Their runs leave, or they would push out others now.
    fn end_idle_loans(&mut self, applied_seq: u64) -> Vec<(RunKey, Arc<State>)> {
        let mut due = self.loans.due();
        due.retain(|run| {
            let entry = self.runs.get_mut(run).expect("a loan ends with its entry");
            !mem::take(&mut entry.was_used) && entry.may_go(applied_seq)
        });
        due.into_iter().filter_map(|run| self.let_go(run)).collect()
    }

    /// With its state, if its PENDING row wants a list.
    fn let_go(&mut self, run: RunKey) -> Option<(RunKey, Arc<State>)> {
        let entry = self.remove(&run).filter(|entry| entry.pending.wants_list)?;
        Some((run, entry.state?))
    }

    fn remove(&mut self, run: &RunKey) -> Option<Box<Entry>> {
        let entry = self.runs.remove(run)?;
        self.order.remove(&entry.place);
        self.bytes -= entry.bytes();
        self.loans.give_back(run);
        Some(entry)
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use temporalio_protos::temporal::api::common::v1::{Memo, Payload};

    use super::*;

    fn run(number: usize) -> RunKey {
        WorkflowKey::new("ns", &format!("w{number}")).run("r")
    }

    fn kept(cache: &Cache, runs: usize) -> Vec<usize> {
        (0..runs).filter(|number| cache.contains(&run(*number))).collect()
    }

    fn alone(config: &Config) -> Cache {
        Cache::new(config, &Budget::new(config))
    }

    #[test]
    fn a_run_is_guessed_by_its_id_alone() {
        let mut cache = alone(&Config::default());
        let runs = [0, 1].map(|number| WorkflowKey::new("ns", "w").run(&format!("run number {number}")));
        runs.iter().for_each(|run| cache.insert(run.clone(), Entry::new(None)));
        let guessed = [0, 1, 2].map(|number| cache.guess(&format!("run number {number}")).map(|(run, _)| run));
        assert_eq!(guessed, [Some(&runs[0]), Some(&runs[1]), None]);
    }

    #[test]
    fn the_fewer_shards_a_node_leads_the_more_each_keeps() {
        let config = Config { cache_runs_max: 600, ..Config::default() };
        let (budget, config) = (Budget::new(&config), config.per_shard(64));
        let mut cache = Cache::new(&config, &budget);
        let mut kept_beside = |others| {
            let _others: Vec<_> = (0..others).map(|_| Cache::new(&config, &budget)).collect();
            (0..1000).for_each(|number| cache.insert(run(number), Entry::new(Some(Arc::default()))));
            cache.evict(0, |_| false);
            kept(&cache, 1000).len()
        };
        assert_eq!([63, 2, 0].map(&mut kept_beside), [64, 200, 600]);
    }

    #[test]
    fn a_receipt_counts_with_its_id() {
        let mut entry = Entry::new(None);
        let (row, empty) = (RowKey::SignalRequest("0".repeat(36)), entry.bytes());
        entry.weigh(row.clone(), Some(&[8, 1]));
        assert_eq!(entry.bytes() - empty, 248);
        entry.weigh(row, None);
        assert_eq!(entry.bytes(), empty);
    }

    #[test]
    fn a_row_weighs_what_it_takes_or_four_times_its_length() {
        let weight_by_length = |fields: usize, bytes| {
            let field = |number: usize| (number.to_string(), Payload { data: vec![1; bytes], ..Payload::default() });
            let memo = Memo { fields: (0..fields).map(field).collect() };
            let row = [vec![1 << 3 | 2], memo.encode_length_delimited_to_vec()].concat();
            let mut entry = Entry::new(None);
            entry.weigh(RowKey::Memo, Some(&row));
            (entry.bytes() - ENTRY_BYTES) / row.len()
        };
        assert_eq!([weight_by_length(1, 10_000), weight_by_length(1000, 1)], [4, 11]);
    }

    #[test]
    fn as_many_go_in_a_turn_as_have_come() {
        let mut cache = alone(&Config { cache_runs_max: 200, cache_cold_runs_max: 2, ..Config::default() });
        for number in 0..500 {
            cache.insert(run(number), Entry::new(Some(Arc::default())));
        }
        cache.evict(0, |_| false);
        assert_eq!(kept(&cache, 500), (300..500).collect::<Vec<_>>());
        for number in 300..500 {
            cache.note_cold(&run(number));
        }
        cache.evict(0, |_| false);
        assert_eq!(kept(&cache, 500), [498, 499]);
    }

    #[test]
    fn small_runs_whose_tasks_are_left_go_a_piece_at_a_time() {
        const RUNS: usize = 2 * COLD_PROBES_MAX;
        let mut cache = alone(&Config { cache_cold_runs_max: 0, ..Config::default() });
        for number in 0..=RUNS {
            let mut entry = Entry::new(Some(Arc::default()));
            entry.pending = PendingRow::EMPTY;
            entry.rows_bytes = if number == 0 { SMALL_BYTES_MAX } else { 100 };
            cache.insert(run(number), entry);
            cache.note_left(&run(number));
        }
        assert_eq!([(); 3].map(|()| cache.evict(0, |_| false).len()), [COLD_PROBES_MAX, COLD_PROBES_MAX, 0]);
        assert_eq!(kept(&cache, RUNS + 1), [0]);
    }

    #[test]
    fn cold_runs_that_cannot_go_are_not_listed_without_end() {
        let mut cache = alone(&Config { cache_runs_max: 3, cache_cold_runs_max: 2, ..Config::default() });
        let mut entry = Entry::new(Some(Arc::default()));
        entry.last_seq = 9;
        cache.insert(run(0), entry);
        for _ in 0..100 {
            cache.note_cold(&run(0));
            cache.evict(8, |_| false);
        }
        assert_eq!(cache.cold.len(), 5);
    }

    #[test]
    fn what_was_used_stays_longer() {
        let mut cache = alone(&Config { cache_runs_max: 3, ..Config::default() });
        let come = |cache: &mut Cache, numbers: std::ops::Range<usize>| {
            numbers.for_each(|number| cache.insert(run(number), Entry::new(Some(Arc::default()))));
            cache.evict(0, |_| false);
        };
        come(&mut cache, 0..3);
        cache.touch(&run(0));
        come(&mut cache, 3..5);
        assert_eq!(kept(&cache, 9), [0, 3, 4]);
        come(&mut cache, 5..8);
        assert_eq!(kept(&cache, 9), [5, 6, 7]);
    }

    #[test]
    fn closed_runs_go_before_open_ones() {
        let mut cache = alone(&Config { cache_cold_runs_max: 2, ..Config::default() });
        for number in 0..6 {
            let mut entry = Entry::new(Some(Arc::default()));
            // The last write to run 2 is not applied yet.
            entry.last_seq = if number == 2 { 9 } else { 1 };
            cache.insert(run(number), entry);
        }
        for number in 1..6 {
            cache.note_cold(&run(number));
        }
        for _ in 0..3 {
            cache.evict(8, |_| false);
        }
        assert_eq!(kept(&cache, 6), [0, 2, 5]);
        cache.evict(9, |_| false);
        assert_eq!(kept(&cache, 6), [0, 2, 5], "two may stay");
        cache.note_cold(&run(6));
        cache.evict(9, |_| false);
        assert_eq!(cache.cold.len(), 2);
    }
}
