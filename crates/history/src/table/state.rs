//! Table STATE: `cell | 2 | ns | workflow id | run id | row key -> row`. The core gives both
//! the row key and the row; a large row may be stored as an [excerpt](super::excerpt).

use execution::workflow::{RowKey, State};

use super::key::{Table, row_of_state, run_prefix};
use crate::run::RunKey;

/// Of all rows of a run.
pub(crate) fn prefix(run: &RunKey) -> Vec<u8> {
    run_prefix(Table::State, run)
}

/// Makes the keys of one run's rows, one after the other in the same place.
pub(crate) struct Keys {
    key: Vec<u8>,
    prefix_bytes: usize,
}

impl Keys {
    pub(crate) fn of(run: &RunKey) -> Self {
        let key = prefix(run);
        Self { prefix_bytes: key.len(), key }
    }

    pub(crate) fn of_row(&mut self, row: &RowKey) -> &[u8] {
        self.key.truncate(self.prefix_bytes);
        row.append_to(&mut self.key);
        &self.key
    }
}

/// `rest` is what follows the run's prefix.
pub(crate) fn row(rest: &[u8]) -> Option<RowKey> {
    RowKey::from_bytes(rest)
}

/// Whether it is a core that names the other rows of its run.
pub(crate) fn has_inventory(key: &[u8], value: &[u8]) -> bool {
    State::inventory(value).is_some() && row_of_state(key).and_then(row) == Some(RowKey::Core)
}
