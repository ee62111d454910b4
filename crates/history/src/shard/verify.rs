//! The law of the overlay, checked where it is asked for (tests, simulation): the rows of a run say what the cached state says.
//!
//! A run is checked as soon as it is proposed, by the store with the proposals that it lacks. If it is still in the cache when the
//! store has caught up, which on a busy shard is seldom, it is checked by that alone, too. The check asks nothing of the store,
//! so that a shard which is checked naps like any other.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::ops::Range;

use base::Reached;
use bytes::Bytes;
use consensus::Writes;
use execution::workflow::{RowKey, State};
use storage::{Batch, KvError, Op, Scan};

use super::excerpts;
use super::leader::{Fault, Leader};
use crate::run::RunKey;
use crate::table::{pending, state};

/// Empty unless anybody checks.
#[derive(Default)]
pub(super) struct Unchecked {
    /// Since the last check.
    pub(super) written: BTreeSet<RunKey>,
    /// Checked, but not by the store alone.
    unstored: BTreeSet<RunKey>,
    /// What the store may lack, each with its proposal: the last write of each key, and the ranges deleted before those.
    rows: BTreeMap<Bytes, (u64, Option<Bytes>)>,
    ranges: Vec<(u64, Range<Bytes>)>,
    applied_seq: u64,
}

impl Unchecked {
    pub(super) fn note_proposed(&mut self, seq: u64, writes: &Writes) {
        for op in Batch::from(writes).ops {
            match op {
                Op::Put { key, value } => drop(self.rows.insert(key, (seq, Some(value)))),
                Op::Delete { key } => drop(self.rows.insert(key, (seq, None))),
                Op::DeleteRange { start, end } => {
                    self.rows.extract_if(start.clone()..end.clone(), |_, _| true).for_each(drop);
                    self.ranges.push((seq, start..end));
                }
            }
        }
    }

    fn note_applied(&mut self, applied_seq: u64) {
        if mem::replace(&mut self.applied_seq, applied_seq) != applied_seq {
            self.rows.retain(|_, (seq, _)| *seq > applied_seq);
            self.ranges.retain(|(seq, _)| *seq > applied_seq);
        }
    }

    /// The rows with this prefix when all is applied. It does not matter how much of that `stored` has already.
    fn complete(&self, prefix: &[u8], stored: impl IntoIterator<Item = (Bytes, Bytes)>) -> BTreeMap<Bytes, Bytes> {
        let is_deleted = |key: &Bytes| self.ranges.iter().any(|(_, range)| range.contains(key));
        let mut rows: BTreeMap<_, _> = stored.into_iter().filter(|(key, _)| !is_deleted(key)).collect();
        let proposed = self.rows.range(Bytes::copy_from_slice(prefix)..);
        for (key, (_, value)) in proposed.take_while(|(key, _)| key.starts_with(prefix)) {
            match value {
                Some(value) => rows.insert(key.clone(), value.clone()),
                None => rows.remove(key),
            };
        }
        rows
    }
}

impl Leader {
    /// Panics when the rows of a run that was written differ from its cached state.
    pub(super) fn verify(&mut self) -> Result<(), Fault> {
        if !self.context.config.verify_rows || !self.building.is_empty() {
            return Ok(());
        }
        self.unchecked.note_applied(self.applied_seq);
        let mut runs = mem::take(&mut self.unchecked.written);
        if self.applied_seq == self.written_seq() {
            runs.append(&mut self.unchecked.unstored);
        } else {
            self.unchecked.unstored.extend(runs.iter().cloned());
        }
        runs.iter().try_for_each(|run| self.verify_run(run))
    }

    fn verify_run(&self, run: &RunKey) -> Result<(), Fault> {
        let Some(entry) = self.cache.get(run) else { return Ok(()) };
        let get = |key: Vec<u8>| {
            let key = Bytes::from(key);
            let stored = self.context.kv.get(&key)?.map(|row| (key.clone(), row));
            Ok::<_, KvError>(self.unchecked.complete(&key, stored).remove(&key))
        };
        let pending = get(pending::key(run))?;
        assert_eq!(pending.is_some(), entry.pending.exists, "the PENDING row of {run:?}");
        if let (Some(row), Some(state)) = (pending.filter(|row| !row.is_empty()), &entry.state) {
            assert_eq!(row, pending::encode(&state.durable_tasks()), "the PENDING row of {run:?}");
        }
        let prefix = state::prefix(run);
        let stored = self.context.kv.scan(&Scan::prefix(prefix.clone(), usize::MAX))?;
        let rows = self.unchecked.complete(&prefix, stored).into_iter();
        let mut rows: BTreeMap<_, _> =
            rows.map(|(key, value)| (state::row(&key[prefix.len()..]).expect("row keys decode"), value)).collect();
        match Reached::unnoted(|| excerpts::make_whole(run, rows.iter_mut(), get)) {
            Err(Fault::Caller(error)) => panic!("the excerpts of {run:?}: {error}"),
            other => other?,
        };
        match &entry.state {
            None => assert!(rows.is_empty(), "a deleted run has rows: {run:?}"),
            Some(state) => check(run, State::clone(state), rows),
        }
        Ok(())
    }
}

fn check(run: &RunKey, mut state: State, rows: BTreeMap<RowKey, Bytes>) {
    if let Some(inventory) = rows.get(&RowKey::Core).and_then(|core| State::inventory(core)) {
        let is_named = |row: &RowKey| *row == RowKey::Core || inventory.contains(row);
        let (named, others): (Vec<_>, Vec<_>) = rows.clone().into_iter().partition(|(row, _)| is_named(row));
        let lean = State::decode(&named).expect("rows decode");
        assert!(others.iter().all(|(row, _)| lean.may_lack(row)), "the inventory of {run:?} hides rows");
    }
    for (row, value) in &rows {
        state.recall(row, value).expect("receipts decode");
        // Maps have no order in their encoding, so bytes may differ where values do not.
        let inventory = if *row == RowKey::Core { State::inventory_bytes(value) } else { 0 };
        let length = state.encode_row(row).map(|value| value.len() + inventory);
        assert_eq!(length, Some(value.len()), "row {row:?} of {run:?}");
    }
    let rows: Vec<_> = rows.into_iter().collect();
    let decoded = State::decode(&rows).expect("rows decode");
    assert_eq!(decoded, state.durable(), "{run:?}");
    assert_eq!(decoded.tasks(), state.durable_tasks(), "{run:?}");
    assert_eq!(decoded.next_event_id(), state.next_event_id(), "{run:?}");
    assert_eq!(decoded.deadline(), state.deadline(), "{run:?}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proposals_count_until_the_store_has_them() {
        let mut unchecked = Unchecked::default();
        let (mut first, mut second) = (Writes::default(), Writes::default());
        first.put(b"a1", b"proposed");
        first.put(b"a3", b"proposed");
        first.put(b"b", b"proposed");
        second.delete(b"a2");
        second.delete_range(b"a3", b"a6");
        second.put(b"a5", b"proposed");
        unchecked.note_proposed(1, &first);
        unchecked.note_proposed(2, &second);
        let told = [0, 1, 2].map(|applied_seq| {
            unchecked.note_applied(applied_seq);
            let stored = ["a1", "a2", "a4", "a6"].map(|key| (Bytes::from(key), Bytes::from("stored")));
            let rows = unchecked.complete(b"a", stored).into_iter();
            rows.map(|(key, value)| format!("{}{} ", char::from(key[1]), char::from(value[0]))).collect::<String>()
        });
        assert_eq!(told, ["1p 5p 6s ", "1s 5p 6s ", "1s 2s 4s 6s "]);
    }
}
