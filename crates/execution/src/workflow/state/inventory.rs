//! The *inventory*: the core row of a long run names its other rows, but for receipts. Such a run has left an old core in file after file,
//! and who has the newest need not look into those.
//!
//! Who adds a row writes the core, too. So an inventory may name a row that is gone, and lacks none. See `docs/rfd/0055-inventories.md`.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;

use crate::stored;
use crate::workflow::state::{RowKey, State};

/// Each is looked up by itself. More cost less if they are read together, from all files.
const ROWS_MAX: usize = 8;

impl State {
    /// The core row. It has an inventory if there are `rows`, which are few, and all receipts can stay unread. `rows` are those that are
    /// stored with this state; receipts may be missing among them.
    #[must_use]
    pub fn encode_core<V>(&self, rows: Option<&BTreeMap<RowKey, V>>) -> Bytes {
        let mut core = self.core.encode_to_vec();
        if let Some(others) = rows.map(|rows| rows.range(RowKey::Start..).map(|(row, _)| row))
            && others.clone().nth(ROWS_MAX).is_none()
            && self.may_leave_all_receipts()
        {
            let inventory = stored::Inventory { rows: others.map(RowKey::to_bytes).collect() };
            inventory.encode(&mut core).expect("a vector grows");
        }
        core.into()
    }

    /// Of a core row: with these, as far as they exist, it is enough for [`State::decode`].
    #[must_use]
    pub fn inventory(core: &[u8]) -> Option<Vec<RowKey>> {
        let rows = Some(stored::Inventory::decode(core).ok()?.rows).filter(|rows| !rows.is_empty())?;
        rows.iter().map(|row| RowKey::from_bytes(row)).collect()
    }

    /// How much of a core row is its inventory.
    #[must_use]
    pub fn inventory_bytes(core: &[u8]) -> usize {
        stored::Inventory::decode(core).map_or(0, |inventory| inventory.encoded_len())
    }
}
