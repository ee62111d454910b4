//! Reset: a new run that begins with a copy of the first part of another run's history and
//! does the rest again.
//!
//! ```text
//!  base run     1 .. fork-1 | fork ..          (+ reset run id; terminated if it is current)
//!                 │ copied       │ what clients sent, also to runs it continued as
//!                 ▼              ▼
//!  new run      1 .. fork-1 | WorkflowTaskFailed (ResetWorkflow) | sent again | WorkflowTaskScheduled
//! ```
//!
//! The fork must lie within a workflow task: after it was scheduled, before its outcome. The
//! copied events are folded into a state as if the new run had lived them; what history does
//! not show (attempts, heartbeats, sticky queue) starts over. Activities that were pending at
//! the fork are offered again, timers keep their time, and the timeouts of the run count from
//! the reset. The [last signals](super::reapply::LastSignals) that are copied or sent again come with their receipts.

use std::collections::BTreeSet;

use base::{RunId, Timestamp};
use temporalio_protos::temporal::api::enums::v1::WorkflowTaskFailedCause;
use temporalio_protos::temporal::api::failure::v1::failure::FailureInfo;
use temporalio_protos::temporal::api::failure::v1::{Failure, ResetWorkflowFailureInfo};
use temporalio_protos::temporal::api::history::v1::history_event::Attributes;
use temporalio_protos::temporal::api::history::v1::{
    HistoryEvent, WorkflowTaskFailedEventAttributes, WorkflowTaskStartedEventAttributes,
};
use temporalio_protos::temporal::api::workflowservice::v1::TerminateWorkflowExecutionRequest;

use crate::workflow::decision::Reply;
use crate::workflow::operator::reapply::{Excluded, Reapplier};
use crate::workflow::operator::terminate;
use crate::workflow::state::reset::RESETTER_IDENTITY;
use crate::workflow::state::{Change, Note, RowKey, State, apply};
use crate::workflow::step::Step;
use crate::workflow::tasks::predefined;
use crate::workflow::tasks::workflow_task::{SERVER_IDENTITY, held};
use crate::{Limits, Rejection, stored};

/// The request id of a workflow task's start that no worker asked for.
const NO_REQUEST_ID: &str = "emptyUuid";

/// The new run: what is known before its history is copied.
#[derive(Clone, Debug)]
pub struct Fork {
    pub run_id: RunId,
    /// Of the reset, so that its repetition finds the run.
    pub request_id: String,
    pub reason: String,
    pub excluded: Excluded,
    pub now: Timestamp,
}

/// The state of the new run while the copied events are folded into it.
#[derive(Debug)]
pub struct Rebuild {
    state: State,
    rows: BTreeSet<RowKey>,
    now: Timestamp,
    reset: Reset,
    reapplier: Reapplier,
}

/// What was rebuilt.
#[derive(Debug)]
pub struct Rebuilt {
    pub state: State,
    /// Every row that exists.
    pub rows: BTreeSet<RowKey>,
    /// For the first step.
    pub reset: Reset,
    /// For the others.
    pub reapplier: Reapplier,
}

/// Fails the workflow task at the fork.
#[derive(Clone, Debug)]
pub struct Reset {
    base_run_id: String,
    reason: String,
    /// Of the task's start if that was copied, else 0.
    started_event_id: i64,
}

/// Ends the current run, whose place a reset takes.
#[derive(Clone, Debug)]
pub struct Displace {
    pub reason: String,
    /// The first run of the chain that is reset.
    pub by_chain: String,
}

impl Rebuild {
    #[must_use]
    pub fn new(base: &State, fork: Fork) -> Self {
        let run = stored::Run {
            run_id: fork.run_id.as_str().to_owned(),
            reset_time: fork.now.as_nanos(),
            reset_request_id: fork.request_id,
            start_event: None,
            ..(*base.run).clone()
        };
        let reset = Reset { base_run_id: base.run.run_id.clone(), reason: fork.reason, started_event_id: 0 };
        let reapplier = Reapplier::new(base.run.run_id.clone(), fork.excluded);
        let mut rebuild = Self { state: State::new(), rows: BTreeSet::new(), now: fork.now, reset, reapplier };
        rebuild.change(&Change::Note(Note::Created(Box::new(run))));
        rebuild
    }

    /// The next event of the base run.
    pub fn fold(&mut self, event: HistoryEvent, limits: &Limits) {
        use Attributes as A;
        let mut completed = None;
        match &event.attributes {
            Some(A::WorkflowTaskStartedEventAttributes(_)) => self.reset.started_event_id = event.event_id,
            Some(A::WorkflowTaskCompletedEventAttributes(a)) => completed = Some(a.clone()),
            Some(A::WorkflowTaskScheduledEventAttributes(_)) => self.reset.started_event_id = 0,
            _ => {}
        }
        self.reapplier.note_copied(&event);
        self.change(&Change::Event(Box::new(event)));
        let Some(completed) = completed else { return };
        // What the server keeps on its own has no event: it is derived again.
        let mut step = Step::new(&self.state, self.now, limits);
        predefined::task_completed(&mut step, &completed);
        for change in step.finish(Reply::Empty).changes {
            self.change(&change);
        }
    }

    #[must_use]
    pub fn finish(self) -> Rebuilt {
        let Self { state, rows, reset, reapplier, .. } = self;
        // Most items that came also went.
        let rows = rows.into_iter().filter(|row| state.encode_row(row).is_some()).collect();
        Rebuilt { state, rows, reset, reapplier }
    }

    fn change(&mut self, change: &Change) {
        apply(&mut self.state, change);
        let mut rows = Vec::new();
        self.state.note_touched(change, &mut rows);
        self.rows.extend(rows);
    }
}

/// The first step of the new run.
pub(crate) fn begin(step: &mut Step<'_>, command: Reset) -> Result<Reply, Rejection> {
    let Some(task) = step.state.core.workflow_task else {
        return Err(Rejection::InvalidArgument(format!(
            "Can only reset workflow to event ID in range [WorkflowTaskScheduled +1, WorkflowTaskStarted + 1]: {}",
            step.state.core.next_event_id
        )));
    };
    let started_event_id = if command.started_event_id == 0 {
        let reasons = held::suggest_continue_as_new(step);
        step.event(Attributes::WorkflowTaskStartedEventAttributes(WorkflowTaskStartedEventAttributes {
            scheduled_event_id: task.scheduled_event_id,
            identity: SERVER_IDENTITY.to_owned(),
            request_id: NO_REQUEST_ID.to_owned(),
            history_size_bytes: i64::try_from(step.state.core.history_size_bytes).unwrap_or(i64::MAX),
            suggest_continue_as_new: !reasons.is_empty(),
            suggest_continue_as_new_reasons: reasons,
            ..WorkflowTaskStartedEventAttributes::default()
        }))
    } else {
        command.started_event_id
    };
    let failure = Failure {
        message: command.reason,
        failure_info: Some(FailureInfo::ResetWorkflowFailureInfo(ResetWorkflowFailureInfo::default())),
        ..Failure::default()
    };
    step.event(Attributes::WorkflowTaskFailedEventAttributes(WorkflowTaskFailedEventAttributes {
        scheduled_event_id: task.scheduled_event_id,
        started_event_id,
        cause: WorkflowTaskFailedCause::ResetWorkflow.into(),
        failure: Some(failure),
        identity: SERVER_IDENTITY.to_owned(),
        base_run_id: command.base_run_id,
        new_run_id: step.state.run.run_id.clone(),
        ..WorkflowTaskFailedEventAttributes::default()
    }));
    let time = step.state.run.reset_time;
    let pending: Vec<i64> = step.state.activities.keys().copied().collect();
    for scheduled_event_id in pending {
        step.note(Note::ActivityRescheduled { scheduled_event_id, time });
    }
    let children: Vec<i64> = step.state.outgoing.children.keys().copied().collect();
    for initiated_event_id in children {
        step.note(Note::ChildCopied { initiated_event_id });
    }
    Ok(Reply::Empty)
}

/// Who waits for the chain goes on waiting for the new run. If that is of another chain, a schedule hears of the end; a
/// parent does not, as at the incumbent.
pub(crate) fn displace(step: &mut Step<'_>, command: Displace) -> Result<Reply, Rejection> {
    let Displace { reason, by_chain } = command;
    let identity = RESETTER_IDENTITY.to_owned();
    let reply =
        terminate::terminate(step, TerminateWorkflowExecutionRequest { reason, identity, ..Default::default() })?;
    if !step.state.run.schedule_id.is_empty()
        && step.state.first_execution_run_id() != by_chain
        && let Some(closing) = step.last_event()
    {
        step.note(Note::ChainEnded(Box::new(closing.clone())));
    }
    Ok(reply)
}
