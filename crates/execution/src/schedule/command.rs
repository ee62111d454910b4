//! What can be asked of a schedule, and what it leads to.

use temporalio_protos::temporal::api::workflowservice::v1 as wf;

use super::errand::{Errand, ErrandOutcome};
use super::state::Change;
use crate::kind;
use crate::workflow::ActionClosed;

/// Requests arrive as the public API's own messages, already checked by the frontend for form.
#[derive(Clone, Debug)]
pub enum Command {
    Create(Box<Create>),
    Update(Box<wf::UpdateScheduleRequest>),
    Patch(Box<wf::PatchScheduleRequest>),
    Delete,
    /// A time has come that `wake_time` of the state told of.
    Wake,
    /// What came of some errands. It costs about the same for many as for one.
    FinishErrands(Vec<(Errand, ErrandOutcome)>),
    /// A workflow that the schedule started has ended for good.
    ActionClosed(Box<ActionClosed>),
}

#[derive(Clone, Debug)]
pub struct Create {
    pub namespace_id: String,
    pub namespace: String,
    /// A fresh UUID.
    pub incarnation: String,
    pub request: wf::CreateScheduleRequest,
}

pub type Decision = kind::Decision<Change, Reply>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reply {
    Empty,
    /// The end of a workflow whose start is not recorded yet: to be told again.
    TooEarly,
}
