//! From a decision to the rows that replicate it.

use std::cell::LazyCell;
use std::mem;

use base::{Planted, Reached};
use bytes::Bytes;
use cluster::Feature;
use execution::workflow::{RowKey, State};

use super::cache::{Entry, EventBatch, PendingRow};
use super::count;
use super::draft::Draft;
use super::input::QueryOutcome;
use super::leader::{Fault, Leader};
use super::readers::Come;
use super::update;
use crate::heat;
use crate::run::RunKey;
use crate::table::{current, event, excerpt, expired, pending, state, visible};

impl Leader {
    /// Makes the draft the state of its run, and puts what changed into the batch.
    pub(super) fn record(&mut self, mut draft: Draft) {
        let new_run = draft.new_run.take();
        let run = draft.run.clone();
        self.record_run(draft);
        if let Some(new_run) = new_run {
            let next = run.workflow.run(new_run.run_id.as_str());
            self.record_current(&next);
            self.record_run(Draft::of_new_run(next, *new_run));
        }
    }

    /// The run becomes the current one of its workflow id.
    pub(super) fn record_current(&mut self, run: &RunKey) {
        let run_id = run.run_id.as_str();
        self.building.put(current::key(&run.workflow), current::encode(run_id));
        self.cache.set_current(&run.workflow, Some(run_id.to_owned()), self.next_seq);
    }

    fn record_run(&mut self, draft: Draft) {
        let (is_durable, batch) = (draft.is_durable(), draft.batch(self.next_seq));
        let Draft { run, state, changes, rows, tasks, .. } = draft;
        let news = self.update_news(&run, &state, &changes);
        let namespace = LazyCell::new(|| self.context.namespaces.by_id(run.workflow.namespace_id.as_str()));
        count::changes(&state, &changes, || namespace.as_ref().map_or(metrics::UNKNOWN, |namespace| &namespace.name));
        drop(namespace);
        if !self.cache.contains(&run) {
            self.cache.insert(run.clone(), Entry::new(None));
        }
        if is_durable {
            self.wrote = true;
            self.depends = self.next_seq;
            heat::note(&run.workflow);
            if self.context.config.verify_rows {
                self.unchecked.written.insert(run.clone());
            }
            let entry = self.cache.get(&run).expect("inserted above");
            let is_seen_changed = state.is_seen_changed(entry.state.as_deref());
            let was_open = entry.state.as_ref().is_none_or(|before| before.delete_after().is_none());
            if let Some(before) = &entry.state {
                let ended = before.tasks_ended_by(&state, &rows);
                self.building.after.withdrawn.extend(ended.into_iter().map(|task| (run.clone(), task)));
            }
            self.record_rows(&run, &state, rows, batch.as_ref());
            if was_open && state.delete_after().is_some() {
                self.cache.note_cold(&run);
            }
            if is_seen_changed {
                self.building.put(visible::key(&run), state.list_row());
            }
        }
        if let Some(batch) = batch {
            self.record_events(&run, &state, batch);
        }
        self.building.after.tasks.extend(tasks.into_iter().map(|task| (run.clone(), task)));
        self.cache.update(&run, |entry| entry.state = Some(state));
        if is_durable {
            self.record_pending(&run);
        }
        self.rearm(&run);
        self.unblock_queries(&run);
        self.publish(news);
    }

    /// `batch` is written with them.
    fn record_rows(&mut self, run: &RunKey, state: &State, mut rows: Vec<RowKey>, batch: Option<&EventBatch>) {
        let bytes_min = self.context.config.excerpt_bytes_min;
        let source = batch
            .filter(|batch| batch.bytes.len() >= bytes_min && self.context.namespaces.has_feature(Feature::Excerpts))
            .map(|batch| excerpt::Source::new(batch.first, &batch.bytes, bytes_min));
        let excerpt = |row: &RowKey, value: &[u8]| source.as_ref()?.excerpt(value, state.event_in(row)?);
        let mut keys = state::Keys::of(run);
        let is_long = state.next_event_id() > self.context.config.inventory_events_min;
        let mut writes_core = rows.extract_if(.., |row| *row == RowKey::Core).count() > 0;
        self.cache.update(run, |entry| {
            entry.last_seq = self.next_seq;
            if !entry.remnants.is_empty() {
                Reached::RemnantStored.note();
                rows.extend(mem::take(&mut entry.remnants));
            }
            rows.sort_unstable();
            rows.dedup();
            for row in rows {
                let (value, exists) = (state.encode_row(&row), entry.rows().contains_key(&row));
                match &value {
                    Some(value) => {
                        self.building.put(keys.of_row(&row), excerpt(&row, value).as_deref().unwrap_or(value))
                    }
                    None if exists => self.building.delete(keys.of_row(&row)),
                    // A row that never was, or is gone, needs no delete.
                    None => continue,
                }
                // An inventory that lacks the row would hide it.
                writes_core |= !exists;
                entry.weigh(row, value.as_deref());
            }
            if writes_core {
                let core = state.encode_core(is_long.then_some(entry.rows()));
                entry.weigh(RowKey::Core, Some(&core));
                self.building.put(keys.of_row(&RowKey::Core), core);
            }
        });
    }

    fn record_events(&mut self, run: &RunKey, state: &State, batch: EventBatch) {
        self.building.put(event::key(run, batch.first), &batch.bytes);
        let come = if state.delete_after().is_some() { Come::End(batch.clone()) } else { Come::Events };
        self.building.after.changed.push((run.clone(), come));
        let (applied_seq, bytes_max) = (self.applied_seq, self.context.config.cache_history_bytes_max);
        self.cache.update(run, |entry| entry.remember(batch, applied_seq, bytes_max));
    }

    /// Keeps the PENDING row true: after a failover a started workflow task is not.
    fn record_pending(&mut self, run: &RunKey) {
        let Some(entry) = self.cache.get(run) else { return };
        let is_pending = entry.state.as_deref().is_some_and(is_pending);
        let PendingRow { exists, may_list, .. } = entry.pending;
        let row = match (is_pending, exists) {
            (true, true) if !may_list => return,
            (false, false) => return,
            (true, _) => {
                self.building.put(pending::key(run), Bytes::new());
                PendingRow::EMPTY
            }
            (false, true) => {
                self.building.delete(pending::key(run));
                PendingRow::default()
            }
        };
        self.cache.update(run, |entry| entry.pending = row);
    }

    /// Forgets runs that were not used for long. Where one waits for workers all the time, its PENDING
    /// row says for what: the next leader need not read it, and there may be very many.
    pub(super) fn evict(&mut self) {
        self.dispatch.take_left().iter().for_each(|run| self.cache.note_left(run));
        let unlisted = self.cache.evict(self.applied_seq, |run| update::give_up(&mut self.updates, run));
        if unlisted.is_empty() || !self.context.namespaces.has_feature(Feature::PendingTasks) {
            return;
        }
        for (run, state) in unlisted {
            let tasks = pending::encode(&state.durable_tasks());
            if !tasks.is_empty() {
                self.building.put(pending::key(&run), tasks);
            }
        }
    }

    /// Queries that waited for a workflow task go on without one when none is left.
    fn unblock_queries(&mut self, run: &RunKey) {
        let has_task = self
            .cache
            .get(run)
            .and_then(|entry| entry.state.as_ref())
            .is_some_and(|state| state.delete_after().is_none() && state.pending_workflow_task().is_some());
        if has_task {
            return;
        }
        for query in self.queries.remove(run).unwrap_or_default() {
            // The asking task may have given up.
            let _ = query.result.send(QueryOutcome::Unblocked);
        }
    }

    /// Removes a closed run and all its rows.
    pub(super) fn delete_run(&mut self, run: &RunKey) -> Result<(), Fault> {
        let is_current = self.current_run_id(&run.workflow)?.as_deref() == Some(run.run_id.as_str());
        if is_current || Planted::RemoveCurrent.is_on() {
            self.building.delete(current::key(&run.workflow));
            self.cache.set_current(&run.workflow, None, self.next_seq);
        }
        self.building.delete_prefix(state::prefix(run));
        if !Planted::LeaveHistory.is_on() || self.cache.contains(run) {
            self.building.delete_prefix(event::prefix(run));
        }
        self.building.delete(pending::key(run));
        self.building.delete(visible::key(run));
        if self.context.config.archives.default_uri().is_some() {
            self.building.delete(expired::key(run));
        }
        self.disarm_all(run);
        // Those of a deleted namespace may be open.
        if let Some(state) = self.cache.get(run).and_then(|entry| entry.state.as_ref()) {
            self.building.after.withdrawn.extend(state.worker_tasks().map(|task| (run.clone(), task)));
        }
        self.building.deletions += 1;
        let mut gone = Entry::new(None);
        gone.last_seq = self.next_seq;
        self.cache.insert(run.clone(), gone);
        self.cache.note_cold(run);
        self.building.after.changed.push((run.clone(), Come::Removal));
        // Who waits for an update or a query asks again, and learns that it is gone.
        self.updates.remove(run);
        self.unblock_queries(run);
        Ok(())
    }

    /// For those who watch; a namespace that is gone has none.
    pub(super) fn namespace_name(&self, run: &RunKey) -> String {
        let namespace = self.context.namespaces.by_id(run.workflow.namespace_id.as_str());
        namespace.map_or_else(|| metrics::UNKNOWN.to_owned(), |namespace| namespace.name.clone())
    }
}

/// Whether a new leader would have to dispatch something for the run.
pub(super) fn is_pending(state: &State) -> bool {
    let is_open = state.delete_after().is_none();
    state.has_errands() || is_open && state.has_durable_tasks()
}
