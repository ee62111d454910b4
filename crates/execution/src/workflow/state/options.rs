//! What can be changed of an open run, as it is now: its priority and its versioning override.

use temporalio_protos::temporal::api::common::v1::Priority;
use temporalio_protos::temporal::api::enums::v1::VersioningBehavior;
use temporalio_protos::temporal::api::history::v1::history_event::Attributes;
use temporalio_protos::temporal::api::history::v1::{HistoryEvent, WorkflowExecutionOptionsUpdatedEventAttributes};
use temporalio_protos::temporal::api::workflow::v1::versioning_override::Override;
use temporalio_protos::temporal::api::workflow::v1::{VersioningOverride, WorkflowExecutionVersioningInfo};

use crate::workflow::state::{State, activities};

/// Folds in the event. An absent priority says nothing: once set it cannot be taken away.
pub(crate) fn apply(state: &mut State, updated: &WorkflowExecutionOptionsUpdatedEventAttributes) {
    let taken_away = updated.unset_versioning_override && state.versioning_override().is_some();
    if taken_away || updated.versioning_override.is_some() {
        state.core.versioning_override_changed = true;
        state.core.versioning_override = updated.versioning_override.clone().map(Box::new);
    }
    if updated.priority.is_none() || updated.priority.as_ref() == state.priority() {
        return;
    }
    state.core.priority.clone_from(&updated.priority);
    // Tasks are offered again, with the new priority.
    state.core.workflow_task_stamp += i64::from(state.core.workflow_task.is_some());
    activities::offer_again(state);
}

/// Whether pending tasks are offered again because of this event, which is not folded in yet.
pub(crate) fn reprioritizes(state: &State, event: &HistoryEvent) -> bool {
    use Attributes as A;
    match &event.attributes {
        Some(A::WorkflowExecutionOptionsUpdatedEventAttributes(a)) => {
            a.priority.is_some() && a.priority.as_ref() != state.priority()
        }
        _ => false,
    }
}

/// Whether the event may have touched all pending activities.
pub(crate) fn changes_priority(event: &HistoryEvent) -> bool {
    use Attributes as A;
    matches!(&event.attributes, Some(A::WorkflowExecutionOptionsUpdatedEventAttributes(a)) if a.priority.is_some())
}

impl State {
    /// As the run was started or as it was changed to.
    pub(crate) fn priority(&self) -> Option<&Priority> {
        self.core.priority.as_ref().or_else(|| self.start().priority.as_ref())
    }

    /// As the run was started or as it was changed to.
    pub(crate) fn versioning_override(&self) -> Option<&VersioningOverride> {
        if self.core.versioning_override_changed {
            self.core.versioning_override.as_deref()
        } else {
            self.start().versioning_override.as_ref()
        }
    }

    /// Present once there was an override.
    pub(crate) fn versioning_info(&self) -> Option<WorkflowExecutionVersioningInfo> {
        let now = self.versioning_override();
        let ever = self.core.versioning_override_changed || now.is_some();
        #[expect(deprecated, reason = "old clients still read it")]
        let shown = now.map(|over| VersioningOverride { behavior: behavior(over).into(), ..over.clone() });
        ever.then(|| WorkflowExecutionVersioningInfo {
            versioning_override: shown,
            ..WorkflowExecutionVersioningInfo::default()
        })
    }
}

fn behavior(over: &VersioningOverride) -> VersioningBehavior {
    match &over.r#override {
        Some(Override::AutoUpgrade(_)) => VersioningBehavior::AutoUpgrade,
        _ => VersioningBehavior::Pinned,
    }
}
