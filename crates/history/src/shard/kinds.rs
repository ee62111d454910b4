//! Executions that are no workflows: a few rows and no history. Rows to state, decision to rows.
//!
//! ```text
//! request, due wake-up, answer to an errand ─▶ load ─▶ decide ─▶ rows, next wake-up
//!                                                           └─▶ at commit: errands
//! ```

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use api::Error;
use bytes::Bytes;
use execution::kind::{Change, Decision};
use storage::Scan;

use super::cache;
use super::draft::{StepError, guarded};
use super::errands::Errand;
use super::leader::{Fault, Leader};
use super::timers::Due;
use super::waiting::Found;
use crate::error;
use crate::run::{RunKey, WorkflowKey};
use crate::table::key::Table;
use crate::table::timer::Lane;
use crate::table::{pending, small, visible};

/// Executions of a kind in memory. One that acts each minute is worth keeping, a thousand more are not.
const CACHED_MAX: usize = 1000;
/// However large they are.
const CACHED_MIN: usize = 2;

/// What the shard knows of a kind of the core.
pub(super) trait Kind: execution::Kind {
    const TABLE: Table;

    fn kept(leader: &mut Leader) -> &mut Kept<Self>;
    /// Its name in tables and books of what is to be done, which know runs only.
    fn run(&self, key: &WorkflowKey) -> RunKey;
    fn errand(errand: Self::Errand) -> Errand;

    fn wanted_errands(&self) -> Vec<Errand> {
        self.errands().into_iter().map(Self::errand).collect()
    }
}

/// What other runs of the loop have made of an execution, committed or not.
struct Entry<K> {
    state: K,
    /// The last proposal that wrote to it.
    last_seq: u64,
    is_quarantined: bool,
    /// Of its rows.
    weights: BTreeMap<u8, usize>,
}

impl<K> Entry<K> {
    fn bytes(&self) -> usize {
        cache::ENTRY_BYTES + self.weights.values().sum::<usize>()
    }
}

fn weight<K: Kind>(key: u8, row: &[u8]) -> usize {
    cache::weight(row.len(), K::Change::footprint(key, row))
}

/// Those in memory.
pub(super) struct Kept<K> {
    entries: HashMap<WorkflowKey, Entry<K>>,
    /// In the order of loading.
    order: VecDeque<WorkflowKey>,
    bytes: usize,
}

impl<K> Default for Kept<K> {
    fn default() -> Self {
        Self { entries: HashMap::new(), order: VecDeque::new(), bytes: 0 }
    }
}

impl<K> Kept<K> {
    /// One that was loaded.
    pub(super) fn get(&self, key: &WorkflowKey) -> Option<&K> {
        self.entries.get(key).map(|entry| &entry.state)
    }

    fn insert(&mut self, key: &WorkflowKey, entry: Entry<K>) {
        self.bytes += entry.bytes();
        match self.entries.insert(key.clone(), entry) {
            Some(before) => self.bytes -= before.bytes(),
            None => self.order.push_back(key.clone()),
        }
    }

    /// Drops the oldest, up to one of which the KV does not have all yet.
    pub(super) fn evict(&mut self, applied_seq: u64, bytes_max: usize) {
        while self.order.len() > if self.bytes > bytes_max { CACHED_MIN } else { CACHED_MAX }
            && let Some(key) = self.order.pop_front()
        {
            if self.entries[&key].last_seq > applied_seq {
                return self.order.push_back(key);
            }
            self.bytes -= self.entries.remove(&key).map_or(0, |entry| entry.bytes());
        }
    }
}

impl Leader {
    /// Brings the execution into memory. None: there is none.
    pub(super) fn load_kind<K: Kind>(&mut self, key: &WorkflowKey) -> Result<Option<&K>, Fault> {
        if !K::kept(self).entries.contains_key(key) {
            let prefix = small::prefix(K::TABLE, key);
            let (mut state, mut weights) = (K::default(), BTreeMap::new());
            for (row_key, row) in self.context.kv.scan(&Scan::prefix(prefix.clone(), K::Change::ROWS))? {
                let row_key = small::row(&row_key[prefix.len()..]);
                let Some(row_key) = row_key.filter(|row_key| state.read_row(*row_key, &row)) else {
                    tracing::error!(execution = ?key, "its rows cannot be read");
                    return Err(Error::Internal("rows of an execution cannot be read".into()).into());
                };
                weights.insert(row_key, weight::<K>(row_key, &row));
            }
            if !state.exists() {
                return Ok(None);
            }
            K::kept(self).insert(key, Entry { state, last_seq: 0, is_quarantined: false, weights });
        }
        let last_seq = K::kept(self).entries[key].last_seq;
        self.depends = self.depends.max(last_seq);
        let entry = &K::kept(self).entries[key];
        if entry.is_quarantined {
            return Err(error::quarantined().into());
        }
        Ok(Some(&entry.state).filter(|state| state.exists()))
    }

    /// The execution that this name was given to. None: it is gone, whoever has its id now.
    pub(super) fn kind_behind<K: Kind>(&mut self, run: &RunKey) -> Result<Option<&K>, Fault> {
        let state = self.load_kind::<K>(&run.workflow)?;
        Ok(state.filter(|state| state.run(&run.workflow) == *run))
    }

    /// Decides, and puts what changed into the batch.
    pub(super) fn kind_command<K: Kind>(&mut self, key: &WorkflowKey, command: K::Command) -> Result<K::Reply, Fault> {
        let before = self.load_kind::<K>(key)?.cloned().unwrap_or_default();
        let now = self.read_clock();
        let limits = self.context.limits.of_namespace(&self.context.namespaces, key.namespace_id.as_str());
        let decided = guarded(|| {
            let Decision { changes, reply } = before.decide(command, now, &limits)?;
            let mut state = before.clone();
            changes.iter().for_each(|change| state.apply(change));
            Ok((changes, reply, state))
        });
        match decided {
            Ok((changes, reply, state)) => {
                if !changes.is_empty() {
                    self.record_kind(key, &before, state, &changes);
                }
                Ok(reply)
            }
            Err(StepError::Rejected(rejection)) => Err(error::rejected(rejection).into()),
            Err(StepError::Panicked) => {
                tracing::error!(execution = ?key, "the core panicked, the execution is quarantined");
                if let Some(entry) = K::kept(self).entries.get_mut(key) {
                    entry.is_quarantined = true;
                }
                Err(error::quarantined().into())
            }
        }
    }

    /// A wake-up that is older than the execution, or than its last decision, finds nothing to do.
    pub(super) fn wake_kind<K: Kind>(&mut self, due: &Due, command: K::Command) -> Result<(), Fault> {
        let key = &due.run.workflow;
        let is_wanted = self.kind_behind::<K>(&due.run)?.is_some_and(|state| state.wake_time() == Some(due.at));
        if is_wanted {
            self.kind_command::<K>(key, command)?;
            if K::kept(self).get(key).and_then(K::wake_time) == Some(due.at) {
                // It would be woken again at once, for ever.
                return Err(Error::Internal("a wake-up that is due does nothing".into()).into());
            }
        }
        Ok(())
    }

    /// What is to be done for an execution that a scan found.
    pub(super) fn find_kind_errands<K: Kind>(&mut self, run: &RunKey) -> Result<Found, Fault> {
        let errands = self.kind_behind::<K>(run)?.map(K::wanted_errands).unwrap_or_default();
        let last_seq = K::kept(self).entries.get(&run.workflow).map_or(0, |entry| entry.last_seq);
        Ok(Found::of_kind(errands, last_seq))
    }

    /// Of a namespace that was deleted.
    pub(super) fn remove_kind<K: Kind>(&mut self, key: &WorkflowKey, command: K::Command) -> Result<(), Fault> {
        if self.load_kind::<K>(key)?.is_some() { self.kind_command::<K>(key, command).map(drop) } else { Ok(()) }
    }

    fn record_kind<K: Kind>(&mut self, key: &WorkflowKey, before: &K, state: K, changes: &[K::Change]) {
        self.wrote = true;
        self.depends = self.next_seq;
        let exists = state.exists();
        let run = if exists { state.run(key) } else { before.run(key) };
        let mut weights = K::kept(self).entries.get(key).map(|entry| entry.weights.clone()).unwrap_or_default();
        for change in changes {
            match change.row() {
                Some((row_key, row)) => {
                    weights.insert(row_key, weight::<K>(row_key, &row));
                    self.building.put(small::key(K::TABLE, key, row_key), row);
                }
                None => {
                    weights.clear();
                    self.building.delete_prefix(small::prefix(K::TABLE, key));
                    self.building.deletions += 1;
                }
            }
        }
        let (shown_before, shown) = (before.exists().then(|| before.list_info()), exists.then(|| state.list_info()));
        match shown {
            None => self.building.delete(visible::key(&run)),
            Some(shown) if Some(&shown) != shown_before.as_ref() => {
                self.building.put(visible::key(&run), visible::encode(&run, shown));
            }
            Some(_) => {}
        }
        if before.wake_time() != state.wake_time() {
            if let Some(at) = before.wake_time() {
                self.disarm(Lane::Timer.at(at), &run);
            }
            if let Some(at) = state.wake_time() {
                self.arm(Lane::Timer.at(at), &run);
            }
        }
        let (errands_before, errands) = (BTreeSet::from_iter(before.errands()), state.errands());
        match (errands_before.is_empty(), errands.is_empty()) {
            (true, false) => self.building.put(pending::key(&run), Bytes::new()),
            (false, true) => self.building.delete(pending::key(&run)),
            _ => {}
        }
        let new = errands.into_iter().filter(|errand| !errands_before.contains(errand));
        self.building.after.errands.extend(new.map(|errand| (run.clone(), K::errand(errand))));
        let last_seq = self.next_seq;
        K::kept(self).insert(key, Entry { state, last_seq, is_quarantined: false, weights });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn as_many_are_kept_as_fit() {
        let left = |weight, last_seq| {
            let mut kept = Kept::default();
            for number in (0..1500).chain(0..1500) {
                let entry = Entry { state: (), last_seq, is_quarantined: false, weights: [(1, weight)].into() };
                kept.insert(&WorkflowKey::new("ns", &number.to_string()), entry);
            }
            kept.evict(7, 50 * (cache::ENTRY_BYTES + 200_000));
            kept.entries.len()
        };
        assert_eq!([40, 200_000, 36_000_000].map(|bytes| left(bytes, 7)), [CACHED_MAX, 50, CACHED_MIN]);
        assert_eq!(left(200_000, 8), 1500, "not applied");
    }
}
