//! Updates on their way to a worker and back: what a workflow task carries, and what becomes of
//! it when the task ends.

use std::sync::Arc;

use prost::{Message, Name};
use prost_types::Any;
use temporalio_protos::temporal::api::failure::v1::Failure;
use temporalio_protos::temporal::api::protocol::v1 as protocol;
use temporalio_protos::temporal::api::update::v1::Request;

use crate::Rejection;
use crate::workflow::state::{Admitted, Delivery, Note, Soft, State, UpdateEnd, updates};
use crate::workflow::step::Step;
use crate::workflow::tasks::workflow_task::held::Resend;

const TYPE_URL_PREFIX: &str = "type.googleapis.com/";
/// Or a worker that does not know of updates would be asked for as long as somebody keeps reading the history.
const RESENDS_MAX: u8 = 3;

/// The updates that a task carries.
pub(crate) fn messages(state: &State, started_event_id: i64, resend: Resend) -> Vec<protocol::Message> {
    let sent_now = state.admitted.iter().filter(|update| resend == Resend::Yes || !update.is_sent());
    let with_request = sent_now.filter_map(|update| Some((update, update.request.as_ref()?)));
    with_request
        .map(|(update, request)| protocol::Message {
            id: request_message_id(&update.id),
            protocol_instance_id: update.id.to_string(),
            body: Some(prost_types::Any {
                type_url: format!("{TYPE_URL_PREFIX}{}", Request::full_name()),
                value: request.encode_to_vec(),
            }),
            // All that happened before the task started comes before the update.
            sequencing_id: Some(protocol::message::SequencingId::EventId(started_event_id - 1)),
        })
        .collect()
}

/// The task that starts carries all updates.
pub(crate) fn note_sent(step: &mut Step<'_>) {
    if has_unsent(&step.state) {
        step.soft(Soft::UpdatesSent);
    }
}

/// A reader is shown the start of the task that is held.
pub(crate) fn note_previewed(step: &mut Step<'_>) {
    if has_unpreviewed(&step.state) {
        step.soft(Soft::UpdatesPreviewed);
    }
}

/// Updates went with a task whose start no reader has seen.
pub(crate) fn has_unpreviewed(state: &State) -> bool {
    state.admitted.iter().any(|update| update.delivery == Delivery::Sent)
}

/// Updates came that no task has carried yet.
pub(crate) fn has_unsent(state: &State) -> bool {
    state.admitted.iter().any(|update| !update.is_sent())
}

/// Updates wait that an event has admitted. Nobody would ask for them again if their task were lost.
pub(crate) fn has_written(state: &State) -> bool {
    state.admitted.iter().any(|update| update.admitted_event_id != 0)
}

/// A worker must answer the updates that its task carried. One that does not know of updates
/// would be asked for ever. One that may have overlooked them is asked again.
pub(crate) fn settle_unanswered(step: &mut Step<'_>) {
    let sent: Vec<_> = step.state.admitted.iter().filter(|update| update.is_sent()).cloned().collect();
    for update in sent {
        if update.delivery == Delivery::Previewed && update.resends < RESENDS_MAX {
            step.soft(Soft::UpdateOverlooked { id: update.id.to_string() });
        } else {
            reject(step, &update, unprocessed());
        }
    }
}

/// The server did not accept what the worker answered. An update that the worker has seen
/// must not be tried again by the server for ever; the others were not to blame.
pub(crate) fn lose_all(step: &mut Step<'_>) {
    for update in step.state.admitted.iter().cloned().collect::<Vec<_>>() {
        step.soft(Soft::UpdateEnded { id: update.id.to_string(), end: UpdateEnd::Lost });
    }
}

pub(crate) fn abort_for_failed_task(step: &mut Step<'_>) {
    for update in step.state.admitted.iter().cloned().collect::<Vec<_>>() {
        let end = if update.is_sent() {
            UpdateEnd::Refused(Rejection::WorkflowNotReady(
                "Unable to perform workflow execution update due to unexpected workflow task failure.".into(),
            ))
        } else {
            UpdateEnd::Lost
        };
        step.soft(Soft::UpdateEnded { id: update.id.to_string(), end });
    }
}

pub(crate) fn remember(step: &mut Step<'_>, id: Arc<str>, request: Option<Request>) {
    step.soft(Soft::UpdateAdmitted(Arc::new(Admitted::new(id, request.map(Arc::new), 0))));
}

pub(crate) fn reject(step: &mut Step<'_>, update: &Admitted, failure: Failure) {
    if update.admitted_event_id != 0 {
        step.note(Note::UpdateForgotten { id: update.id.to_string() });
    }
    step.soft(Soft::UpdateEnded { id: update.id.to_string(), end: UpdateEnd::Rejected(Box::new(failure)) });
}

/// The id of the message that carries the request.
pub(crate) fn request_message_id(id: &str) -> String {
    format!("{id}/request")
}

fn unprocessed() -> Failure {
    updates::final_failure(
        "Workflow Update is rejected because it wasn't processed by worker. Probably, Workflow Update is not supported \
         by the worker.",
        "UnprocessedUpdate",
    )
}

/// The full name of the message in there.
pub(crate) fn type_name(any: &Any) -> &str {
    any.type_url.rsplit('/').next().unwrap_or_default()
}
