//! Updates: those that history tells of, and those on their way to a worker.

use std::sync::Arc;

use temporalio_protos::temporal::api::failure::v1::failure::FailureInfo;
use temporalio_protos::temporal::api::failure::v1::{ApplicationFailureInfo, Failure};
use temporalio_protos::temporal::api::history::v1::WorkflowExecutionUpdateAcceptedEventAttributes;
use temporalio_protos::temporal::api::history::v1::history_event::Attributes;

use crate::stored;
use crate::workflow::state::{Admitted, Delivery, State, attached, receipts};

/// How far an update is.
#[derive(Clone, PartialEq, Debug)]
pub enum UpdateStage {
    Unknown,
    Admitted,
    Accepted,
    /// The event that holds the outcome.
    Completed {
        event_id: i64,
    },
    /// Accepted, and then the run was closed.
    Failed(Box<Failure>),
}

impl State {
    /// How far the update with this id is. See [`State::may_lack`].
    #[must_use]
    pub fn update_stage(&self, id: &str) -> UpdateStage {
        match self.updates.get(id) {
            Some(row) if row.completed_event_id != 0 => UpdateStage::Completed { event_id: row.completed_event_id },
            Some(row) if row.accepted_event_id != 0 && self.is_running() => UpdateStage::Accepted,
            Some(row) if row.accepted_event_id != 0 => UpdateStage::Failed(Box::new(closed_before_completion())),
            _ if self.is_running() && find(self, id).is_some() => UpdateStage::Admitted,
            _ => UpdateStage::Unknown,
        }
    }
}

/// The update that an event is about.
pub(crate) fn id_of(attributes: &Attributes) -> Option<&str> {
    use Attributes as A;
    match attributes {
        A::WorkflowExecutionUpdateAdmittedEventAttributes(a) => {
            a.request.as_ref()?.meta.as_ref().map(|meta| meta.update_id.as_str())
        }
        A::WorkflowExecutionUpdateAcceptedEventAttributes(a) => Some(&a.protocol_instance_id),
        A::WorkflowExecutionUpdateCompletedEventAttributes(a) => a.meta.as_ref().map(|meta| meta.update_id.as_str()),
        _ => None,
    }
}

pub(crate) fn apply(state: &mut State, event_id: i64, attributes: &Attributes) {
    use Attributes as A;
    let Some(id) = id_of(attributes) else { return };
    let mut row = state.updates.get(id).copied().unwrap_or_default();
    match attributes {
        A::WorkflowExecutionUpdateAdmittedEventAttributes(_) => row.admitted_event_id = event_id,
        A::WorkflowExecutionUpdateAcceptedEventAttributes(a) => {
            row.accepted_event_id = event_id;
            forget(state, id);
            attached::remember(state, request_id(a), Some(event_id));
        }
        _ => row.completed_event_id = event_id,
    }
    put(state, id, row);
    receipts::count_updates(state);
}

/// The request id that a client gave its update, if any.
pub(crate) fn request_id(accepted: &WorkflowExecutionUpdateAcceptedEventAttributes) -> &str {
    accepted.accepted_request.as_ref().map_or("", |request| &request.request_id)
}

/// Takes in a row, stored or new.
pub(crate) fn put(state: &mut State, id: &str, row: stored::Update) {
    let id: Arc<str> = id.into();
    if row.accepted_event_id == 0 {
        let update = Admitted::new(Arc::clone(&id), None, row.admitted_event_id);
        Arc::make_mut(&mut state.admitted).push(Arc::new(update));
    } else if row.completed_event_id == 0 {
        state.open_updates.insert_mut(Arc::clone(&id));
    } else {
        state.open_updates.remove_mut(&id);
    }
    state.updates.insert_mut(id, row);
}

/// After all rows were taken in, in whatever order.
pub(crate) fn order_admitted(state: &mut State) {
    if state.admitted.is_empty() {
        return;
    }
    Arc::make_mut(&mut state.admitted).sort_by_key(|update| update.admitted_event_id);
}

/// All that are at `from` get to `to`.
pub(crate) fn advance(state: &mut State, from: Delivery, to: Delivery) {
    for update in Arc::make_mut(&mut state.admitted).iter_mut().filter(|update| update.delivery == from) {
        Arc::make_mut(update).delivery = to;
    }
}

/// It waits for a task again.
pub(crate) fn overlooked(state: &mut State, id: &str) {
    if let Some(update) = find_mut(state, id) {
        update.delivery = Delivery::Unsent;
        update.resends += 1;
    }
}

/// Its callers are answered. If an event has admitted it, the next task shows it all the same: only a note ends that one.
pub(crate) fn ended(state: &mut State, id: &str) {
    match find_mut(state, id) {
        Some(update) if update.admitted_event_id != 0 => update.delivery = Delivery::Unsent,
        _ => forget(state, id),
    }
}

/// It is no longer on its way to a worker.
pub(crate) fn forget(state: &mut State, id: &str) {
    if find(state, id).is_some() {
        Arc::make_mut(&mut state.admitted).retain(|update| &*update.id != id);
    }
}

pub(crate) fn find<'a>(state: &'a State, id: &str) -> Option<&'a Arc<Admitted>> {
    state.admitted.iter().find(|update| &*update.id == id)
}

fn find_mut<'a>(state: &'a mut State, id: &str) -> Option<&'a mut Admitted> {
    Arc::make_mut(&mut state.admitted).iter_mut().find(|update| &*update.id == id).map(Arc::make_mut)
}

fn closed_before_completion() -> Failure {
    final_failure(
        "Workflow Update failed because the Workflow completed before the Update completed.",
        "AcceptedUpdateCompletedWorkflow",
    )
}

pub(crate) fn final_failure(message: &str, kind: &str) -> Failure {
    let info = ApplicationFailureInfo { r#type: kind.into(), non_retryable: true, ..ApplicationFailureInfo::default() };
    Failure {
        message: message.into(),
        source: "Server".into(),
        failure_info: Some(FailureInfo::ApplicationFailureInfo(info)),
        ..Failure::default()
    }
}
