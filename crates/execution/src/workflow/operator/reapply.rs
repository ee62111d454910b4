//! What the run that a [reset](super::reset) makes gets from behind its fork: what clients sent, and what came of what it had asked.

use std::collections::VecDeque;

use base::Planted;
use prost::Message;
use temporalio_protos::temporal::api::enums::v1::{
    ResetReapplyExcludeType, ResetReapplyType, UpdateAdmittedEventOrigin,
};
use temporalio_protos::temporal::api::history::v1::history_event::Attributes;
use temporalio_protos::temporal::api::history::v1::{HistoryEvent, WorkflowExecutionUpdateAdmittedEventAttributes};

use crate::workflow::decision::Reply;
use crate::workflow::draft::draft;
use crate::workflow::state::{Note, outgoing, updates};
use crate::workflow::step::Step;
use crate::workflow::tasks::{buffer, workflow_task};

/// Of [`LastSignals`]: as many as one run takes by default,
const LAST_SIGNALS_MAX: usize = 10_000;
/// and an eighth of what its state may have.
const LAST_SIGNALS_BYTES_MAX: usize = 1 << 20;

/// A reset from its fork on. Only this makes what its further steps take, so that no event passes unfiltered or unnoted.
#[derive(Debug)]
pub struct Reapplier {
    base_run_id: String,
    excluded: Excluded,
    signals: LastSignals,
}

/// Events of an old run that the new one sees again; at least one.
#[derive(Clone, Debug)]
pub struct Reapplied(pub(crate) Vec<HistoryEvent>);

/// Which events after the fork the new run does not see.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Excluded {
    pub signals: bool,
    pub updates: bool,
    pub nexus: bool,
    /// Never seen again, but it counts for "everything".
    pub cancel_requests: bool,
}

/// The request ids of the newest signals that the new run has from others. A sender may have got no answer; if it names no run, its
/// repetition comes to the new one. The incumbent takes that for another signal, unless it has `history.enableCHASMSignalBacklinks`.
///
/// Not all: each is a row of the step that ends the reset, and those of a chain need not fit one state.
#[derive(Clone, Debug)]
pub struct LastSignals {
    request_ids: VecDeque<String>,
    bytes: usize,
}

impl Reapplier {
    pub(super) fn new(base_run_id: String, excluded: Excluded) -> Self {
        Self { base_run_id, excluded, signals: LastSignals::none() }
    }

    /// The next event before the fork.
    pub(super) fn note_copied(&mut self, event: &HistoryEvent) {
        self.signals.note(event);
    }

    /// Then the events behind the fork need not be read.
    #[must_use]
    pub fn keeps_nothing(&self) -> bool {
        self.excluded.everything()
    }

    /// Of the next events behind the fork, which are of the base or of a run that followed on it.
    pub fn keep(&mut self, run_id: &str, events: impl Iterator<Item = HistoryEvent>) -> Option<Reapplied> {
        let keeps = if run_id == self.base_run_id { Excluded::keeps } else { Excluded::keeps_of_later_run };
        let kept: Vec<_> = events.filter(|event| keeps(self.excluded, event)).collect();
        kept.iter().for_each(|event| self.signals.note(event));
        (!kept.is_empty()).then_some(Reapplied(kept))
    }

    /// For the last step.
    #[must_use]
    pub fn finish(self) -> LastSignals {
        self.signals
    }

    /// What it holds.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.signals.bytes
    }
}

impl Reapplied {
    /// Encoded.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.0.iter().map(Message::encoded_len).sum()
    }
}

impl LastSignals {
    fn none() -> Self {
        Self { request_ids: VecDeque::new(), bytes: 0 }
    }

    /// The next event that is copied or sent again.
    fn note(&mut self, event: &HistoryEvent) {
        let Some(Attributes::WorkflowExecutionSignaledEventAttributes(signal)) = &event.attributes else { return };
        if signal.request_id.is_empty() || Planted::ResetForgetsSignals.is_on() {
            return;
        }
        self.bytes += signal.request_id.len();
        self.request_ids.push_back(signal.request_id.clone());
        while self.request_ids.len() > LAST_SIGNALS_MAX || self.bytes > LAST_SIGNALS_BYTES_MAX {
            self.bytes -= self.request_ids.pop_front().map_or(0, |id| id.len());
        }
    }
}

impl Excluded {
    /// `reapply` is the deprecated way to say what is included.
    #[must_use]
    pub fn new(excluded: impl Iterator<Item = ResetReapplyExcludeType>, reapply: ResetReapplyType) -> Self {
        let mut result = match reapply {
            ResetReapplyType::Unspecified | ResetReapplyType::AllEligible => Self::default(),
            ResetReapplyType::Signal => Self { updates: true, ..Self::default() },
            ResetReapplyType::None => Self { signals: true, updates: true, ..Self::default() },
        };
        for kind in excluded {
            match kind {
                ResetReapplyExcludeType::Unspecified => {}
                ResetReapplyExcludeType::Signal => result.signals = true,
                ResetReapplyExcludeType::Update => result.updates = true,
                ResetReapplyExcludeType::Nexus => result.nexus = true,
                ResetReapplyExcludeType::CancelRequest => result.cancel_requests = true,
            }
        }
        result
    }

    /// Then even what cannot be excluded by itself is left out.
    fn everything(self) -> bool {
        self.signals && self.updates && self.nexus && self.cancel_requests
    }

    /// Whether the new run sees this event of an old one again.
    fn keeps(self, event: &HistoryEvent) -> bool {
        use Attributes as A;
        match &event.attributes {
            _ if self.everything() => false,
            Some(A::WorkflowExecutionSignaledEventAttributes(_)) => !self.signals,
            Some(A::WorkflowExecutionOptionsUpdatedEventAttributes(_)) => true,
            Some(A::WorkflowExecutionUpdateAdmittedEventAttributes(_)) => !self.updates,
            // Without its request it follows on an event that has it.
            Some(A::WorkflowExecutionUpdateAcceptedEventAttributes(a)) => !self.updates && a.accepted_request.is_some(),
            Some(attributes) => is_answer(attributes),
            None => false,
        }
    }

    /// The same of an event of a run that followed on the base: what it asked of other runs is
    /// nothing that the new run asked.
    fn keeps_of_later_run(self, event: &HistoryEvent) -> bool {
        self.keeps(event) && !event.attributes.as_ref().is_some_and(is_answer)
    }
}

/// Events of old runs happen again.
pub(crate) fn reapply(step: &mut Step<'_>, Reapplied(events): Reapplied) -> Reply {
    use Attributes as A;
    for old in events {
        let Some(mut attributes) = old.attributes.map(asked_again) else { continue };
        if let Some(initiated_event_id) = about_child(&attributes)
            && !fits_child(step, initiated_event_id, &mut attributes)
        {
            continue;
        }
        if let Some(errand) = outgoing::answered(&attributes)
            && !step.state.outgoing.errands.contains(&errand)
        {
            continue;
        }
        if updates::id_of(&attributes).is_some_and(|id| step.state.updates.contains_key(id)) {
            // A run before or after the fork took it, too: it is asked once.
            continue;
        }
        if let A::WorkflowExecutionOptionsUpdatedEventAttributes(a) = &attributes
            && !a.attached_completion_callbacks.is_empty()
            && step.state.request_ids.contains_key(a.attached_request_id.as_str())
        {
            continue;
        }
        let mut event = draft(step.now, attributes);
        event.links = old.links;
        event.worker_may_ignore = old.worker_may_ignore;
        step.happened(event);
    }
    Reply::Empty
}

/// Whether the event tells what came of something that the run asked of another one.
fn is_answer(attributes: &Attributes) -> bool {
    about_child(attributes).is_some() || outgoing::answered(attributes).is_some()
}

/// The initiating event of the child that an event is about.
fn about_child(attributes: &Attributes) -> Option<i64> {
    match attributes {
        Attributes::ChildWorkflowExecutionStartedEventAttributes(a) => Some(a.initiated_event_id),
        attributes => outgoing::ended_child(attributes),
    }
}

/// Whether the event of an old run is news to the child of this one. The end of a child
/// learns the id of the start here.
fn fits_child(step: &Step<'_>, initiated_event_id: i64, attributes: &mut Attributes) -> bool {
    let Some(child) = step.state.outgoing.children.get(&initiated_event_id) else { return false };
    if let Some((_, started_event_id)) = buffer::end_of_item(attributes) {
        *started_event_id = child.row.started_event_id;
        return child.row.started_event_id != 0;
    }
    child.row.started_run_id.is_empty()
}

/// An update that the old run accepted is put to the new one, which may reject it.
fn asked_again(attributes: Attributes) -> Attributes {
    match attributes {
        Attributes::WorkflowExecutionUpdateAcceptedEventAttributes(accepted) => {
            Attributes::WorkflowExecutionUpdateAdmittedEventAttributes(WorkflowExecutionUpdateAdmittedEventAttributes {
                request: accepted.accepted_request,
                origin: UpdateAdmittedEventOrigin::Reapply.into(),
            })
        }
        attributes => attributes,
    }
}

/// The last step: a worker gets its turn.
pub(crate) fn finish(step: &mut Step<'_>, signals: LastSignals) -> Reply {
    for request_id in signals.request_ids {
        step.note(Note::SignalRequested { request_id });
    }
    workflow_task::schedule(step);
    step.note(Note::ResetFinished);
    Reply::Empty
}

#[cfg(test)]
mod tests {
    use temporalio_protos::temporal::api::history::v1::WorkflowExecutionSignaledEventAttributes;

    use super::*;

    #[test]
    fn the_oldest_signals_are_forgotten_beyond_ten_thousand_or_a_mebibyte() {
        for (count, width, kept) in [(10_000, 36, 10_000), (10_001, 36, 10_000), (2_000, 1024, 1024)] {
            let ids: Vec<_> = (0..count).map(|number| format!("{number:0width$}")).collect();
            let mut last = LastSignals::none();
            for request_id in ids.iter().cloned().chain([String::new()]) {
                let signal = WorkflowExecutionSignaledEventAttributes { request_id, ..Default::default() };
                let attributes = Some(Attributes::WorkflowExecutionSignaledEventAttributes(signal));
                last.note(&HistoryEvent { attributes, ..HistoryEvent::default() });
            }
            assert!(last.request_ids.iter().eq(&ids[count - kept..]));
            assert_eq!(last.bytes, kept * width);
        }
    }
}
