//! The law of the overlay, checked where it is asked for (tests, simulation): once every
//! batch is applied, the rows of a run say what the cached state says.

use std::collections::BTreeMap;

use bytes::Bytes;
use execution::workflow::{RowKey, State};

use super::leader::{Fault, Leader};
use crate::run::RunKey;
use crate::table::{pending, state};

impl Leader {
    /// Panics when the rows of a run that was written differ from its cached state.
    pub(super) fn verify(&mut self) -> Result<(), Fault> {
        if !self.context.config.verify_rows || !self.building.is_empty() {
            return Ok(());
        }
        // Each commit is asked for, or a busy shard would hardly be checked; but only in every other term, or no shard
        // that is checked would ever nap.
        let last = self.next_seq - 1;
        let is_applied = if self.term.0 % 2 == 1 { self.store_has(last) } else { self.applied_seq == last };
        if !is_applied {
            return Ok(());
        }
        for run in std::mem::take(&mut self.written) {
            let prefix = state::prefix(&run).len();
            let rows: BTreeMap<RowKey, Bytes> = self
                .state_rows(&run)?
                .into_iter()
                .map(|(key, value)| (state::row(&key[prefix..]).expect("row keys decode"), value))
                .collect();
            let pending = self.context.kv.get(&pending::key(&run))?;
            let Some(entry) = self.cache.get(&run) else { continue };
            assert_eq!(pending.is_some(), entry.pending.exists, "the PENDING row of {run:?}");
            if let (Some(row), Some(state)) = (pending.filter(|row| !row.is_empty()), &entry.state) {
                assert_eq!(row, pending::encode(&state.durable_tasks()), "the PENDING row of {run:?}");
            }
            match &entry.state {
                None => assert!(rows.is_empty(), "a deleted run has rows: {run:?}"),
                Some(state) => check(&run, state, rows),
            }
        }
        Ok(())
    }
}

fn check(run: &RunKey, state: &State, rows: BTreeMap<RowKey, Bytes>) {
    for (row, value) in &rows {
        // Maps have no order in their encoding, so bytes may differ where values do not.
        let length = state.encode_row(row).map(|value| value.len());
        assert_eq!(length, Some(value.len()), "row {row:?} of {run:?}");
    }
    let rows: Vec<_> = rows.into_iter().collect();
    let decoded = State::decode(&rows).expect("rows decode");
    assert_eq!(decoded, state.durable(), "{run:?}");
    assert_eq!(decoded.tasks(), state.durable_tasks(), "{run:?}");
    assert_eq!(decoded.next_event_id(), state.next_event_id(), "{run:?}");
    assert_eq!(decoded.deadline(), state.deadline(), "{run:?}");
}
