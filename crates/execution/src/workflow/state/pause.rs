//! Whether the run is paused, and what that does to its tasks.

use crate::stored;
use crate::workflow::state::{State, activities};

/// Folds in a pause or its end. References to tasks that were offered become stale.
pub(crate) fn set(state: &mut State, pause: Option<&stored::Pause>) {
    state.core.pause = pause.cloned().map(Box::new);
    activities::offer_again(state);
    if pause.is_some() {
        return;
    }
    if state.core.workflow_task.is_some() {
        // One that a worker held when its leader was lost is offered again.
        state.core.workflow_task_stamp += 1;
    } else {
        // Whatever made the last attempts fail, the next one is for news.
        state.core.workflow_task_attempt = 1;
    }
}

impl State {
    /// Nothing is given to workers.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.core.pause.is_some() && self.is_running()
    }
}
