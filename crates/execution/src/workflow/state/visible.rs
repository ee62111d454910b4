//! What lists show of a run: less than a description, and written only when it changes.

use std::sync::Arc;

use prost::Message as _;
use prost::encoding::message;
use temporalio_protos::temporal::api::common::v1::{Memo, SearchAttributes};

use crate::workflow::state::State;

/// Of `WorkflowExecutionInfo`.
const MEMO_FIELD: u32 = 10;
const SEARCH_ATTRIBUTES_FIELD: u32 = 11;
const ROW_BYTES_USUAL: usize = 256;

impl State {
    /// Whether lists show this state as another one than `before`; none: it is new.
    #[must_use]
    pub fn is_seen_changed(&self, before: Option<&Self>) -> bool {
        let Some(before) = before else { return true };
        self.status() != before.status()
            || !is_same(self.memo.as_ref(), before.memo.as_ref())
            || !is_same(self.search_attributes.as_ref(), before.search_attributes.as_ref())
    }

    /// The row of a list: an encoded `WorkflowExecutionInfo` that names neither the run nor, unless it has another one, its
    /// root. Sizes are told once they are final.
    #[must_use]
    pub fn list_row(&self) -> Vec<u8> {
        let mut info = self.outline();
        if info.close_time.is_none() {
            info.history_length = 0;
            info.history_size_bytes = 0;
            info.state_transition_count = 0;
        }
        let mut row = Vec::with_capacity(ROW_BYTES_USUAL);
        info.encode_raw(&mut row);
        // From where they are: a copy of a map costs more than its encoding.
        message::encode(MEMO_FIELD, self.memo().unwrap_or(&Memo::default()), &mut row);
        let none = SearchAttributes::default();
        message::encode(SEARCH_ATTRIBUTES_FIELD, self.search_attributes().unwrap_or(&none), &mut row);
        row
    }
}

/// Values are replaced, never edited in place, so the same place is the same value.
fn is_same<T>(left: Option<&Arc<T>>, right: Option<&Arc<T>>) -> bool {
    match (left, right) {
        (None, None) => true,
        (Some(left), Some(right)) => Arc::ptr_eq(left, right),
        _ => false,
    }
}
