//! The memory that a state takes, row by row. `tests/support/world.rs` holds it to what the allocator counts.

use crate::stored::{self, Shaped};
use crate::workflow::state::{Admitted, RowKey, State};

/// A place in one of the trees of a state, with a small key and value.
const NODE_BYTES: usize = 96;

impl RowKey {
    /// About how many bytes a state takes for the row with this value, beside [`State::EMPTY_FOOTPRINT`].
    #[must_use]
    pub fn footprint(&self, value: &[u8]) -> usize {
        // With the number of trees in which it has a place.
        let (message, trees) = match self {
            Self::Core => (value.len(), 0),
            Self::Start => (stored::Run::footprint(value), 0),
            Self::Memo => (stored::Memo::footprint(value), 0),
            Self::SearchAttributes => (stored::SearchAttributes::footprint(value), 0),
            Self::ResetPoints => (stored::ResetPoints::footprint(value), 0),
            Self::Activity(_) => (stored::Activity::footprint(value), 4),
            Self::ActivityInput(_) => (stored::ActivityInput::footprint(value), 0),
            Self::Timer(_) => (stored::Timer::footprint(value), 3),
            Self::Buffered(_) => (stored::Buffered::footprint(value), 1),
            Self::SignalRequest(_) | Self::RequestId(_) => (0, 1),
            Self::Update(_) => (stored::Update::footprint(value), 2),
            Self::Child(_) => (stored::Child::footprint(value), 2),
            Self::ChildInput(_) => (stored::ChildInput::footprint(value), 0),
            Self::SignalExternal(_) => (stored::SignalExternal::footprint(value), 2),
            Self::CancelExternal(_) => (stored::CancelExternal::footprint(value), 2),
            Self::Report => (stored::Report::footprint(value), 1),
            Self::Callbacks(_) => (stored::Callbacks::footprint(value), 1),
        };
        message + trees * NODE_BYTES + self.id().map_or(0, str::len)
    }
}

impl State {
    /// Of one without rows.
    pub const EMPTY_FOOTPRINT: usize = size_of::<Self>();

    /// Of admitted updates, which are in no row.
    #[must_use]
    pub fn admitted_footprint(&self) -> usize {
        self.admitted.iter().map(|update| size_of::<Admitted>() + update.request_footprint).sum()
    }
}
