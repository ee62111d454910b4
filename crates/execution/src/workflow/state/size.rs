//! How much a run keeps besides its history: what its limit is compared to.
//!
//! The large items are counted as they come and go, and memo and search attributes when they change, so that the sum
//! costs nothing to know.

use prost::Message;

use crate::workflow::state::{State, receipts};

/// Bytes of everything that can become large: activities with their failures and heartbeat
/// details, buffered events, request ids of signals, memo and search attributes. Inputs of
/// activities are part of history.
pub(crate) fn state_bytes(state: &State) -> usize {
    state.items_bytes + state.memo_bytes + state.search_attributes_bytes
}

/// Of all items, from nothing.
pub(crate) fn items_bytes(state: &State) -> usize {
    let activities: usize = state.activities.values().map(|activity| activity.row.encoded_len()).sum();
    let buffered: usize = state.buffered.values().map(|event| event.encoded_len()).sum();
    activities + buffered + receipts::known_bytes(state) + state.unread.signal_request_bytes
}

impl State {
    /// Of all events so far.
    #[must_use]
    pub fn history_bytes(&self) -> u64 {
        self.core.history_size_bytes
    }

    /// Steps that were written so far.
    #[must_use]
    pub fn transitions(&self) -> u64 {
        self.core.state_transition_count.unsigned_abs()
    }

    pub(crate) fn search_attributes_changed(&mut self) {
        self.search_attributes_bytes = self.search_attributes.as_deref().map_or(0, Message::encoded_len);
    }

    pub(crate) fn item_added(&mut self, bytes: usize) {
        self.items_bytes += bytes;
    }

    pub(crate) fn item_removed(&mut self, bytes: usize) {
        self.items_bytes -= bytes;
    }
}
