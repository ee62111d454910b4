//! The steps by which a state changes: what a decision returns and `apply` folds in.

use std::sync::Arc;

use temporalio_protos::temporal::api::common::v1::{Payload, Payloads};
use temporalio_protos::temporal::api::failure::v1::Failure;
use temporalio_protos::temporal::api::history::v1::HistoryEvent;

use crate::workflow::state::{Admitted, Errand, Started};
use crate::{Rejection, stored};

/// One step of the state. The delta is the value: there are no dirty flags.
#[derive(Clone, PartialEq, Debug)]
pub enum Change {
    /// Appended to history. Never edited.
    Event(Box<HistoryEvent>),
    /// Replicated state that history does not show (attempts, heartbeats, sticky queue,
    /// buffered events, request ids).
    Note(Note),
    /// State of the leader only: lost with it, never written (workflow task start).
    Soft(Soft),
}

/// Replicated state that history does not show.
#[derive(Clone, PartialEq, Debug)]
pub enum Note {
    /// Who the run is. The first change of every run; the start event follows.
    Created(Box<stored::Run>),
    /// An event that waits for the workflow task in progress to end. What it does to the
    /// state, it does now.
    Buffered {
        sequence: u64,
        event: Box<HistoryEvent>,
    },
    /// A buffered event that a command made void (the firing of a timer that was cancelled).
    Unbuffered {
        sequence: u64,
    },
    /// All buffered events are gone: written next, or void because the run is closed.
    Flushed {
        first: u64,
        next: u64,
    },
    SignalRequested {
        request_id: String,
    },
    /// A search attribute that the server keeps on its own; none removes it.
    SearchAttribute {
        name: String,
        value: Option<Box<Payload>>,
    },
    /// The retry of a failed workflow task: it has no event until it completes.
    TransientTaskScheduled(stored::WorkflowTask),
    /// A heartbeat's new task inherits when the first one was scheduled.
    TaskHeartbeat {
        original_scheduled_time: u64,
    },
    /// An attempt after the first failed or timed out: history shows only the first.
    TransientTaskFailed {
        closing: bool,
    },
    StickySet {
        queue: String,
        schedule_to_start_timeout: Option<prost_types::Duration>,
    },
    StickyCleared,
    /// The run closed: how long it is kept from now on.
    Retained {
        retention: prost_types::Duration,
    },
    /// The task was started in time; should its start be lost, it waits until then again.
    StickyDeferred {
        deadline: u64,
    },
    ActivityStarted(Box<ActivityStarted>),
    /// An attempt failed; another follows at `scheduled_time`.
    ActivityRetried {
        scheduled_event_id: i64,
        failed_time: u64,
        scheduled_time: u64,
        failure: Option<Box<Failure>>,
    },
    /// The poller it was started for never got it: as if it had not been started.
    ActivityReturned {
        scheduled_event_id: i64,
    },
    /// The time of the next attempt has come.
    ActivityReady {
        scheduled_event_id: i64,
    },
    ActivityHeartbeat {
        scheduled_event_id: i64,
        time: u64,
        identity: String,
        details: Option<Payloads>,
    },
    /// A step that has no event and counts for the users who watch the count of transitions.
    Transition,
    /// Someone other than its worker changed the activity; a paused attempt ended.
    ActivitySet {
        scheduled_event_id: i64,
        row: Box<stored::Activity>,
    },
    /// It waits since `time`, as if it had just been scheduled.
    ActivityRescheduled {
        scheduled_event_id: i64,
        time: u64,
    },
    /// The run that a reset made out of this one.
    ResetTo {
        run_id: String,
    },
    /// This closing event is reported after all: the reset that it is due to goes on with another chain.
    ChainEnded(Box<HistoryEvent>),
    /// All that a reset does to the new run is one transition.
    ResetFinished,
    /// The run is paused, or goes on.
    PauseSet(Option<Box<stored::Pause>>),
    /// The run may be removed from this time on.
    DeleteRequested {
        time: u64,
    },
    /// A reset copied the initiation of the child.
    ChildCopied {
        initiated_event_id: i64,
    },
    /// Something was done at another run that no event tells of.
    ErrandDone {
        errand: Errand,
    },
    /// Follows on the `Scheduled` of a workflow task that was not meant to be written.
    SpeculativeWritten {
        /// When it gives up on its queue; 0 when it ends now.
        deadline: u64,
        /// Its `Started` is written with it, or will be when it ends.
        started: bool,
    },
    /// A worker has held the workflow task for a while: from now on the next leader knows it, too.
    StartKept(Arc<Started>),
    /// An update that history admitted was rejected.
    UpdateForgotten {
        id: String,
    },
}

#[derive(Clone, PartialEq, Debug)]
pub struct ActivityStarted {
    pub scheduled_event_id: i64,
    pub time: u64,
    pub request_id: String,
    pub identity: String,
}

/// State of the leader only.
#[derive(Clone, PartialEq, Debug)]
pub enum Soft {
    /// A worker took the workflow task.
    TaskStarted(Arc<Started>),
    /// A workflow task that is written only when there is a reason.
    SpeculativeScheduled(stored::WorkflowTask),
    /// It ended, and history need not know.
    SpeculativeDropped,
    UpdateAdmitted(Arc<Admitted>),
    /// All admitted updates are with the worker that holds the workflow task.
    UpdatesSent,
    /// A reader has seen the start of the task that carried them.
    UpdatesPreviewed,
    /// The worker has said nothing of a previewed update: the next task carries it again.
    UpdateOverlooked {
        id: String,
    },
    UpdateEnded {
        id: String,
        end: UpdateEnd,
    },
}

/// How an update ends that was never accepted.
#[derive(Clone, PartialEq, Debug)]
pub enum UpdateEnd {
    Rejected(Box<Failure>),
    /// The caller gets an error.
    Refused(Rejection),
    /// It did not reach the workflow; the caller's request is made again.
    Lost,
}
