//! One run of a workflow: what can be asked of it, what follows, and how its state changes.
//!
//! Reading order: the contract (`command`, `decision`, `state`), then how a decision is made
//! (`step`, `apply`), then one machine per file.

#![allow(deprecated, reason = "old workers still send the fields that the protocol calls deprecated")]

mod command;
mod decision;

mod state;
mod step;

mod tasks;

mod client;
mod completion;
mod operator;
mod runs;

mod draft;
mod fire;

pub mod replay;

pub use client::update::{aborted_by_closing, aborted_by_continuing, update_id};
pub use command::{
    ActivityTarget, AdoptWorkflowTask, ByWorkflow, CancelActivity, ChildClosed, Command, CompleteActivity,
    CompleteWorkflowTask, FailActivity, FailWorkflowTask, FinishErrand, FreshIds, Heartbeat, Parent,
    ReturnActivityTask, Start, StartActivityTask, StartWorkflowTask, WorkflowTaskToken,
};
pub use decision::{ActivityTaskStarted, Decision, NewRun, Reply, WorkflowTaskStarted};
pub use operator::options::{UpdateOptions, check_mask};
pub use operator::reapply::{Excluded, LastSignals, Reapplied, Reapplier};
pub use operator::reset::{Displace, Fork, Rebuild, Rebuilt, Reset};
pub use runs::errand_request::{ActionClosed, ErrandOutcome, ErrandRequest, StartChild};
pub use state::reset::ResetPoint;
pub use state::{
    ActivityStarted, ActivityTaskRef, Change, Errand, Note, RowKey, Soft, Started, State, Task, UpdateEnd, UpdateStage,
    WorkflowTaskRef, apply,
};

pub use crate::stored::{Activity as StoredActivity, Run, WorkflowTask};

use base::Timestamp;

use crate::{Limits, Rejection};
use client::{attach, signal, start, update};
use operator::{options, pause, reapply, reset, terminate};
use runs::{by_workflow, child, errand_request};
use step::Step;
use tasks::activity::worker;
use tasks::workflow_task::held;
use tasks::{buffer, end, workflow_task};

#[cfg(test)]
mod tests;

/// What `command` does to the run: nothing but the returned decision.
pub fn decide(state: &State, command: Command, now: Timestamp, limits: &Limits) -> Result<Decision, Rejection> {
    let completes_task = matches!(command, Command::CompleteWorkflowTask(_));
    let mut step = Step::new(state, now, limits);
    buffer::recover(&mut step);
    let reply = match command {
        Command::Start(command) => start::start(&mut step, *command)?,
        Command::StartWorkflowTask(command) => held::start(&mut step, &command),
        Command::AdoptWorkflowTask(command) => held::adopt(&mut step, *command),
        Command::KeepWorkflowTask => held::keep(&mut step),
        Command::PreviewWorkflowTask => held::preview(&mut step),
        // Done above.
        Command::ReleaseBuffered => Reply::Empty,
        Command::CompleteWorkflowTask(command) => completion::complete(&mut step, state, *command)?,
        Command::FailWorkflowTask(command) => workflow_task::fail_by_worker(&mut step, *command)?,
        Command::StartActivityTask(command) => worker::start(&mut step, &command),
        Command::ReturnActivityTask(command) => worker::give_back(&mut step, &command),
        Command::CompleteActivity(command) => worker::complete(&mut step, *command)?,
        Command::FailActivity(command) => worker::fail(&mut step, *command)?,
        Command::CancelActivity(command) => worker::cancel(&mut step, *command)?,
        Command::Heartbeat(command) => worker::heartbeat(&mut step, *command)?,
        Command::Signal(request) => signal::signal(&mut step, *request, signal::Delay::Respected)?,
        Command::SignalSkippingDelay(request) => signal::signal(&mut step, *request, signal::Delay::Skipped)?,
        Command::Attach(attach) => attach::attach(&mut step, *attach)?,
        Command::RequestCancel(request) => signal::request_cancel(&mut step, *request)?,
        Command::Terminate(request) => terminate::terminate(&mut step, *request)?,
        Command::PauseActivity(request) => operator::activity::pause(&mut step, *request)?,
        Command::UnpauseActivity(request, jitter) => operator::activity::unpause(&mut step, *request, jitter)?,
        Command::ResetActivity(request, jitter) => operator::activity::reset(&mut step, *request, jitter)?,
        Command::UpdateActivityOptions(request) => operator::activity::update_options(&mut step, *request)?,
        Command::AdmitUpdate(request) => update::admit(&mut step, *request)?,
        Command::FireTimers(fresh) => {
            fire::fire(&mut step, &fresh);
            Reply::Empty
        }
        Command::ClearSticky => workflow_task::clear_sticky(&mut step),
        Command::UpdateOptions(command) => options::update(&mut step, *command)?,
        Command::Pause(request) => pause::pause(&mut step, *request)?,
        Command::Unpause(request) => pause::unpause(&mut step, *request)?,
        Command::Delete => terminate::delete(&mut step),
        Command::Reset(command) => reset::begin(&mut step, *command)?,
        Command::Reapply(events) => reapply::reapply(&mut step, events),
        Command::FinishReset(signals) => reapply::finish(&mut step, *signals),
        Command::ResetTo(run_id) => {
            step.note(Note::ResetTo { run_id });
            Reply::Empty
        }
        Command::Displace(command) => reset::displace(&mut step, *command)?,
        Command::SignalByWorkflow(command) => by_workflow::signal(&mut step, *command)?,
        Command::CancelByWorkflow(command) => by_workflow::request_cancel(&mut step, *command)?,
        Command::TerminateByWorkflow(command) => by_workflow::terminate(&mut step, *command)?,
        Command::ScheduleFirstTask => by_workflow::schedule_first_task(&mut step),
        Command::ChildClosed(command) => child::closed(&mut step, &command)?,
        Command::FinishErrand(command) => errand_request::finish(&mut step, *command),
    };
    Ok(end::within_limits(state, step, completes_task, reply))
}
