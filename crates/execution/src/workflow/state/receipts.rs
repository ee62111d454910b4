//! *Receipts*: rows that only say that something was done, so that it is not done twice. They are the request ids of signals and
//! the updates that are completed. They never change, and a run that lives for long has thousands.
//!
//! A state need not be read with them: its core row has their totals, and a command names those that it asks for
//! ([`Command::receipts`](crate::workflow::Command::receipts)). Older versions drop the totals whenever they add a row, and then
//! all are read. See `docs/rfd/0053-runs-that-live-long.md`.

use bytes::Bytes;
use prost::{DecodeError, Message};

use crate::stored;
use crate::workflow::state::{RowKey, State};

/// Of the receipts that a state lacks.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct Unread {
    pub(crate) signal_request_bytes: usize,
    updates: usize,
}

impl Unread {
    /// Of a state that was just decoded.
    pub(crate) fn of(state: &State) -> Self {
        Self {
            signal_request_bytes: (state.core.signal_request_bytes as usize).saturating_sub(known_bytes(state)),
            updates: (state.core.update_receipts as usize).saturating_sub(state.updates.size()),
        }
    }
}

impl State {
    /// For who has read `rows`, in the order of their keys. If all further ones of the last one's kind are receipts that can stay
    /// unread: the key below the run from which to read on.
    #[must_use]
    pub fn behind_receipts(rows: &[(RowKey, Bytes)]) -> Option<Vec<u8>> {
        let [(RowKey::Core, core), .., (last, _)] = rows else { return None };
        let core = || stored::Core::decode(core.as_ref()).ok();
        let may_stay = match last {
            RowKey::SignalRequest(_) => core()?.signal_request_bytes > 0,
            // A description tells by all updates which request ids are theirs.
            RowKey::Update(_) => {
                core()?.update_receipts > 0 && !rows.iter().any(|(row, _)| matches!(row, RowKey::RequestId(_)))
            }
            _ => false,
        };
        may_stay.then(|| last.behind_kind())
    }

    /// What [`State::behind_receipts`] would say of both kinds, as far as there are any.
    pub(crate) fn may_leave_all_receipts(&self) -> bool {
        (self.core.signal_request_bytes > 0 || self.signal_requests.is_empty())
            && (self.update_count() == 0 || self.core.update_receipts > 0 && self.request_ids.is_empty())
    }

    /// Whether it was read without some of its receipts.
    #[must_use]
    pub fn lacks_receipts(&self) -> bool {
        self.unread != Unread::default()
    }

    /// Whether that row may be one of those.
    #[must_use]
    pub fn may_lack(&self, row: &RowKey) -> bool {
        match row {
            RowKey::SignalRequest(id) => self.unread.signal_request_bytes > 0 && !self.has_seen(id),
            RowKey::Update(id) => self.unread.updates > 0 && !self.updates.contains_key(id.as_str()),
            _ => false,
        }
    }

    /// Takes in a stored row, if it is a receipt that was not read.
    pub fn recall(&mut self, row: &RowKey, value: &[u8]) -> Result<(), DecodeError> {
        match row {
            RowKey::SignalRequest(id) if self.may_lack(row) => {
                self.signal_requests.insert_mut(id.as_str().into());
                self.unread.signal_request_bytes = self.unread.signal_request_bytes.saturating_sub(id.len());
            }
            RowKey::Update(id) if self.may_lack(row) => {
                self.updates.insert_mut(id.as_str().into(), stored::Update::decode(value)?);
                self.unread.updates -= 1;
            }
            _ => {}
        }
        Ok(())
    }

    /// Whether a signal or a request of another workflow with this id was carried out here. See [`State::may_lack`].
    #[must_use]
    pub fn has_seen(&self, request_id: &str) -> bool {
        self.signal_requests.contains(request_id)
    }

    /// Of how many history tells.
    pub(crate) fn update_count(&self) -> usize {
        self.updates.size() + self.unread.updates
    }
}

pub(crate) fn add_signal_request(state: &mut State, id: &str) {
    if state.has_seen(id) {
        return;
    }
    let before = match state.core.signal_request_bytes {
        0 => known_bytes(state) as u64,
        total => total,
    };
    state.core.signal_request_bytes = before + id.len() as u64;
    state.item_added(id.len());
    state.signal_requests.insert_mut(id.into());
}

/// After an event about an update. Rows are not kept by their stage: one that is no receipt has all of them read.
pub(crate) fn count_updates(state: &mut State) {
    let is_admitted_by_event = state.admitted.iter().any(|update| update.admitted_event_id != 0);
    let are_all_completed = state.open_updates.is_empty() && !is_admitted_by_event;
    state.core.update_receipts = if are_all_completed { state.update_count() as u64 } else { 0 };
}

/// Of the request ids that it has.
pub(crate) fn known_bytes(state: &State) -> usize {
    state.signal_requests.iter().map(|id| id.len()).sum()
}
