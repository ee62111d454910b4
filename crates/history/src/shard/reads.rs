//! From rows to runs.

use std::ops::Bound;
use std::sync::Arc;

use api::Error;
use base::Planted;
use bytes::Bytes;
use execution::workflow::{Command, Reply, RowKey, State};
use storage::Scan;

use super::cache::{Entry, PendingRow};
use super::draft::{Draft, StepError};
use super::leader::{Fault, Leader};
use super::record::is_pending;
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
        let rows = self.state_rows(run)?;
        if rows.is_empty() {
            return Ok(None);
        }
        self.toll.add(rows.iter().map(|(_, value)| value.len()).sum());
        let mut decoded = Vec::with_capacity(rows.len());
        let prefix = state::prefix(run).len();
        for (key, value) in rows {
            let row = state::row(&key[prefix..]).ok_or_else(|| unreadable(run, "row key"))?;
            decoded.push((row, value));
        }
        if Planted::ForgetRequests.is_on() {
            decoded.retain(|(row, _)| !matches!(row, RowKey::SignalRequest(_)));
        }
        let state = State::decode(&decoded).map_err(|error| unreadable(run, &error.to_string()))?;
        if state.delete_after().is_some() {
            self.cache.note_cold(run);
        }
        let mut entry = Entry::new(None);
        entry.pending = PendingRow { exists: is_pending(&state), may_list: true, wants_list: false };
        entry.presumed = self.wake_up_of(&state);
        entry.state = Some(Arc::new(state));
        for (row, value) in decoded {
            entry.size(row, Some(value.len()));
        }
        Ok(Some(entry))
    }

    pub(super) fn state_rows(&self, run: &RunKey) -> Result<Vec<(Bytes, Bytes)>, Fault> {
        let prefix = state::prefix(run);
        let mut scan = Scan::prefix(prefix, ROWS_PER_SCAN);
        let mut rows = Vec::new();
        loop {
            let page = self.context.kv.scan(&scan)?;
            let is_last = page.len() < ROWS_PER_SCAN;
            rows.extend(page);
            match rows.last() {
                Some((key, _)) if !is_last => scan.start = Bound::Excluded(key.clone()),
                _ => return Ok(rows),
            }
        }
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
