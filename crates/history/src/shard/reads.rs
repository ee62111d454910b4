//! From rows to runs.

use std::ops::Bound;
use std::sync::Arc;

use api::Error;
use base::{Planted, Reached};
use bytes::Bytes;
use execution::workflow::{Command, Reply, RowKey, State, UpdateStage};
use storage::{Depth, Scan};

use super::cache::{Entry, PendingRow};
use super::draft::{Draft, StepError};
use super::excerpts;
use super::leader::{Fault, Leader};
use super::record::is_pending;
use super::wake::WakeUps;
use crate::error;
use crate::run::{RunKey, WorkflowKey};
use crate::table::{current, state};

/// Rows read at once.
const ROWS_PER_SCAN: usize = 256;

/// Of the metrics of the cache.
const CACHE: [&str; 2] = ["mutablestate", "Load"];

/// Counts how often the cache is asked. No miss is a number, too.
pub(super) fn count_loads() -> metrics::Tally {
    metrics::CACHE_MISS.add(CACHE, 0);
    metrics::CACHE_REQUESTS.tally(CACHE)
}

impl Leader {
    /// Brings the run into the cache. Says whether it exists.
    pub(super) fn load(&mut self, run: &RunKey) -> Result<bool, Fault> {
        Ok(self.find(run)?.is_some())
    }

    /// The same, with the key that the cache has for it. Each later look is cheaper with that one: see [`RunKey`].
    pub(super) fn find(&mut self, run: &RunKey) -> Result<Option<RunKey>, Fault> {
        self.loads.add(1);
        let run = match self.cache.own_key(run) {
            Some(own) => own.clone(),
            None => {
                metrics::CACHE_MISS.add(CACHE, 1);
                let Some(entry) = self.read_entry(run)? else { return Ok(None) };
                self.cache.insert(run.clone(), entry);
                run.clone()
            }
        };
        let entry = self.cache.touch(&run).expect("loaded above");
        if !Planted::ReadUncommitted.is_on() {
            self.depends = self.depends.max(entry.last_seq);
        }
        if entry.is_quarantined {
            return Err(error::quarantined().into());
        }
        Ok(entry.state.is_some().then_some(run))
    }

    fn read_entry(&mut self, run: &RunKey) -> Result<Option<Entry>, Fault> {
        let mut decoded = self.state_rows(run)?;
        if decoded.is_empty() {
            return Ok(None);
        }
        let mut bytes = decoded.iter().map(|(_, value)| value.len()).sum();
        let remnants = excerpts::make_whole(run, decoded.iter_mut().map(|(row, value)| (&*row, value)), |key| {
            Ok(self.context.kv.get(&key)?.inspect(|batch| bytes += batch.len()))
        })?;
        self.toll.add(bytes);
        if Planted::ForgetRequests.is_on() {
            decoded.retain(|(row, _)| !matches!(row, RowKey::SignalRequest(_)));
        }
        let state = State::decode(&decoded).map_err(|error| unreadable(run, &error.to_string()))?;
        if state.delete_after().is_some() {
            self.cache.note_cold(run);
        }
        let mut entry = Entry::new(None);
        entry.pending = PendingRow { exists: is_pending(&state), may_list: true, wants_list: false };
        entry.wake_ups = WakeUps::of_read_run(self.wake_up_of(&state));
        entry.state = Some(Arc::new(state));
        entry.remnants = remnants.into();
        for (row, value) in decoded {
            entry.weigh(row, Some(&value));
        }
        Ok(Some(entry))
    }

    /// All but most of its receipts.
    fn state_rows(&self, run: &RunKey) -> Result<Vec<(RowKey, Bytes)>, Fault> {
        let (prefix, first_rows) = (state::prefix(run), self.context.config.load_first_rows);
        let prefix_bytes = prefix.len();
        let mut scan = Scan::prefix(prefix, first_rows).to_depth(Depth::Until(state::has_inventory));
        let mut rows = Vec::new();
        loop {
            let page = self.context.kv.scan(&scan)?;
            let last = page.get(scan.limit - 1).map(|(key, _)| key.clone());
            rows.reserve(page.len());
            for (key, value) in page {
                rows.push((state::row(&key[prefix_bytes..]).ok_or_else(|| unreadable(run, "row key"))?, value));
            }
            if let [(RowKey::Core, core), ..] = &rows[..]
                && let Some(inventory) = State::inventory(core)
            {
                return self.with_inventory(run, rows, inventory);
            }
            let Some(last) = last else { return Ok(rows) };
            (scan.start, scan.limit) = match State::behind_receipts(&rows) {
                Some(behind) => (Bound::Included([&last[..prefix_bytes], &behind].concat().into()), first_rows),
                None => (Bound::Excluded(last), ROWS_PER_SCAN),
            };
        }
    }

    /// Adds those that are older than the scan has gone.
    fn with_inventory(
        &self,
        run: &RunKey,
        mut rows: Vec<(RowKey, Bytes)>,
        inventory: Vec<RowKey>,
    ) -> Result<Vec<(RowKey, Bytes)>, Fault> {
        let mut keys = state::Keys::of(run);
        for row in inventory {
            if rows.iter().all(|(found, _)| *found != row) {
                Reached::InventoryFollowed.note();
                rows.extend(self.context.kv.get(keys.of_row(&row))?.map(|value| (row, value)));
            }
        }
        Ok(rows)
    }

    /// Adds the receipt to a state of the run, if that lacks it. The store has all that were there when the run was read.
    fn recall(&self, run: &RunKey, state: &mut Arc<State>, receipt: &RowKey) -> Result<(), Fault> {
        if !state.may_lack(receipt) || Planted::ForgetRequests.is_on() {
            return Ok(());
        }
        Reached::ReceiptLookedUp.note();
        let Some(value) = self.context.kv.get(state::Keys::of(run).of_row(receipt))? else { return Ok(()) };
        Arc::make_mut(state).recall(receipt, &value).map_err(|error| unreadable(run, &error.to_string()))
    }

    /// The state of a run that is loaded and exists, for a question about this receipt.
    fn state_with(&self, run: &RunKey, receipt: &RowKey) -> Result<Arc<State>, Fault> {
        let mut state = self.cache.get(run).and_then(|entry| entry.state.clone()).expect("callers load the run first");
        self.recall(run, &mut state, receipt)?;
        Ok(state)
    }

    /// See [`State::has_seen`].
    pub(super) fn has_seen(&self, run: &RunKey, request_id: &str) -> Result<bool, Fault> {
        Ok(self.state_with(run, &RowKey::SignalRequest(request_id.to_owned()))?.has_seen(request_id))
    }

    /// See [`State::update_stage`].
    pub(super) fn update_stage(&self, run: &RunKey, id: &str) -> Result<UpdateStage, Fault> {
        Ok(self.state_with(run, &RowKey::Update(id.to_owned()))?.update_stage(id))
    }

    /// The state of a run that is loaded and exists.
    pub(super) fn state(&self, run: &RunKey) -> &State {
        let entry = self.cache.get(run).expect("callers load the run first");
        entry.state.as_ref().expect("callers saw that it exists")
    }

    pub(super) fn draft(&mut self, run: &RunKey) -> Result<Draft, Fault> {
        let run = self.find(run)?.ok_or_else(|| error::no_such_run(run))?;
        let state = self.cache.get(&run).and_then(|entry| entry.state.clone()).expect("it exists");
        Ok(Draft::new(run, state))
    }

    /// One command on top of the draft. A panic in the core quarantines the run.
    pub(super) fn step(&mut self, draft: &mut Draft, command: Command) -> Result<Reply, Fault> {
        if draft.state.lacks_receipts() {
            command.receipts().iter().try_for_each(|receipt| self.recall(&draft.run, &mut draft.state, receipt))?;
        }
        let now = self.read_clock();
        let limits = self.context.limits.of(&self.context.namespaces, &draft.run, &command);
        match draft.step(command, now, &limits) {
            Ok(reply) => Ok(reply),
            Err(StepError::Rejected(rejection)) => Err(error::rejected(rejection).into()),
            Err(StepError::Panicked) => {
                tracing::error!(run = ?draft.run, "the core panicked, the execution is quarantined");
                if self.cache.contains(&draft.run) {
                    self.cache.update(&draft.run, |entry| entry.is_quarantined = true);
                }
                Err(error::quarantined().into())
            }
        }
    }

    pub(super) fn current_run_id(&mut self, workflow: &WorkflowKey) -> Result<Option<String>, Fault> {
        if let Some((run_id, seq)) = self.cache.current(workflow) {
            let run_id = run_id.map(ToOwned::to_owned);
            self.depends = self.depends.max(seq);
            return Ok(run_id);
        }
        if Planted::ForgetCurrentRun.is_on() {
            return Ok(None);
        }
        let Some(value) = self.context.kv.get(&current::key(workflow))? else { return Ok(None) };
        let run_id = current::decode(&value).map_err(|error| {
            tracing::error!(?workflow, %error, "the current run's row does not decode");
            Error::Internal("the current run's row does not decode".into())
        })?;
        Ok(Some(run_id))
    }

    /// The run that a request means; an empty id means the current one. It is loaded.
    pub(super) fn resolve(&mut self, workflow: &WorkflowKey, run_id: &str) -> Result<RunKey, Fault> {
        let run = if run_id.is_empty() {
            let run_id = self.current_run_id(workflow)?.ok_or_else(|| error::no_current_run(workflow))?;
            workflow.run(&run_id)
        } else {
            workflow.run(run_id)
        };
        Ok(self.find(&run)?.ok_or_else(|| error::no_such_run(&run))?)
    }

    /// The same for who wants to look at the run, which hides nothing then.
    pub(super) fn resolve_to_show(&mut self, workflow: &WorkflowKey, run_id: &str) -> Result<RunKey, Fault> {
        let run = self.resolve(workflow, run_id)?;
        if self.state(&run).hides_events() {
            let mut draft = self.draft(&run)?;
            self.step(&mut draft, Command::ReleaseBuffered)?;
            self.record(draft);
        }
        Ok(run)
    }
}

/// The rows of one run are damaged: its callers are told, the shard goes on.
pub(super) fn unreadable(run: &RunKey, what: &str) -> Fault {
    tracing::error!(?run, what, "rows of an execution cannot be read");
    Error::Internal(format!("rows of an execution cannot be read: {what}")).into()
}
