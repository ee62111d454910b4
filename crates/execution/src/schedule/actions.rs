//! From a time that has come to a workflow that has ended.

use base::Planted;
use temporalio_protos::temporal::api::common::v1::{Payloads, WorkflowExecution};
use temporalio_protos::temporal::api::enums::v1::WorkflowExecutionStatus as Status;
use temporalio_protos::temporal::api::failure::v1::Failure;
use temporalio_protos::temporal::api::history::v1::HistoryEvent;
use temporalio_protos::temporal::api::history::v1::history_event::Attributes as A;
use temporalio_protos::temporal::api::schedule::v1::{Schedule, ScheduleActionResult, schedule_action};
use temporalio_protos::temporal::api::workflow::v1::NewWorkflowExecutionInfo;

use super::command::Reply;
use super::errand::{Errand, ErrandOutcome};
use super::overlap::{self, Plan};
use super::state::State;
use super::step::Step;
use crate::stored::starting_action::Outcome;
use crate::stored::{BufferedAction, RunningAction, StartedAction, StartingAction, StopMode};
use crate::workflow::ActionClosed;

/// Actions that are remembered once they are taken.
const RECENT_MAX: usize = 10;

/// Lets the overlap policy decide over what is buffered. What starts is settled before anything else is looked at,
/// since whether it runs makes the difference.
pub(crate) fn begin(step: &mut Step<'_>) {
    if step.state.action().is_none() && !step.state.progress.buffered.is_empty() {
        step.progress().buffered.clear();
    }
    while step.state.progress.starting.is_empty() && !step.state.progress.buffered.is_empty() {
        let is_running = !step.state.progress.running.is_empty() && !Planted::OverlapActions.is_on();
        let policy = step.state.overlap_policy();
        let buffered = std::mem::take(&mut step.progress().buffered);
        let Plan { beside, next, waiting, stop, skipped } = overlap::plan(buffered, is_running, policy);
        step.progress().buffered = waiting;
        step.progress().overlap_skipped += skipped;
        let mut was_held = false;
        let beside = beside.into_iter().map(|action| (action, true));
        for (action, beside) in beside.chain(next.map(|action| (action, false))) {
            if may_begin(step, &action) {
                let number = step.state.progress.starts + 1;
                step.progress().starts = number;
                let start = StartingAction { number, action: Some(action), beside, ..StartingAction::default() };
                step.progress().starting.push(start);
            } else {
                was_held = true;
            }
        }
        if stop != StopMode::Unspecified {
            stop_running(step, stop);
        }
        if !was_held {
            return;
        }
    }
}

/// The schedule called its workflows `before` until this step. Those that are starting may be there under that id already.
pub(crate) fn keep_workflow_ids(step: &mut Step<'_>, before: &str) {
    if step.state.workflow_id_prefix() != before && !step.state.progress.starting.is_empty() {
        for start in &mut step.progress().starting {
            start.former_workflow_id.get_or_insert_with(|| before.to_owned());
        }
    }
}

/// What came of errands.
pub(crate) fn finish(step: &mut Step<'_>, outcomes: Vec<(Errand, ErrandOutcome)>) -> Reply {
    for (errand, outcome) in outcomes {
        finish_one(step, errand, outcome);
    }
    Reply::Empty
}

fn finish_one(step: &mut Step<'_>, errand: Errand, outcome: ErrandOutcome) {
    match (errand, outcome) {
        (Errand::Start(number), ErrandOutcome::Started { run_id }) => {
            let time = step.now.as_nanos();
            settle(step, number, Outcome::Started(StartedAction { run_id, time }));
        }
        (Errand::Start(number), ErrandOutcome::Refused { reason }) => settle(step, number, Outcome::Refused(reason)),
        (Errand::Stop(number), _) => {
            if let Some(run) = step.progress().running.iter_mut().find(|run| run.number == number) {
                run.stop_sent = true;
            }
        }
        (Errand::Start(_), ErrandOutcome::Stopped) => panic!("a start does not end with a stop"),
    }
}

/// A workflow has ended. Those that others may run beside count for nothing but what is told of them.
pub(crate) fn closed(step: &mut Step<'_>, closed: &ActionClosed) -> Reply {
    let id = &closed.execution.workflow_id;
    if step.state.is_starting(id) {
        return Reply::TooEarly;
    }
    let run_id = &closed.first_execution_run_id;
    let end = End::of(&closed.closing_event);
    let is_same = |action: &ScheduleActionResult| {
        action.start_workflow_result.as_ref().is_some_and(|execution| execution.run_id == *run_id)
    };
    if let Some(index) = step.state.progress.recent_actions.iter().position(is_same) {
        step.progress().recent_actions[index].set_start_workflow_status(end.status);
    }
    let Some(index) = step.state.progress.running.iter().position(|run| run.run_id == *run_id) else {
        return Reply::Empty;
    };
    step.progress().running.remove(index);
    pause_on_failure(step, id, &end);
    if end.result.is_some() {
        step.outcome().last_completion_result = end.result;
        step.outcome().continued_failure = None;
    } else if end.failure.is_some() {
        step.outcome().continued_failure = end.failure;
    }
    Reply::Empty
}

/// How a workflow ended.
struct End {
    status: Status,
    result: Option<Payloads>,
    failure: Option<Failure>,
}

impl End {
    fn of(event: &HistoryEvent) -> Self {
        let end = |status| Self { status, result: None, failure: None };
        match &event.attributes {
            Some(A::WorkflowExecutionCompletedEventAttributes(a)) => {
                Self { result: a.result.clone(), ..end(Status::Completed) }
            }
            Some(A::WorkflowExecutionFailedEventAttributes(a)) => {
                Self { failure: a.failure.clone(), ..end(Status::Failed) }
            }
            Some(A::WorkflowExecutionTimedOutEventAttributes(_)) => end(Status::TimedOut),
            Some(A::WorkflowExecutionCanceledEventAttributes(_)) => end(Status::Canceled),
            Some(A::WorkflowExecutionTerminatedEventAttributes(_)) => end(Status::Terminated),
            _ => end(Status::Unspecified),
        }
    }
}

fn pause_on_failure(step: &mut Step<'_>, workflow_id: &str, end: &End) {
    let notes = match end.status {
        Status::Failed => {
            let message = end.failure.as_ref().map_or("", |failure| &failure.message);
            format!("paused due to workflow failure: {workflow_id}: {message}")
        }
        Status::TimedOut => format!("paused due to workflow timeout: {workflow_id}"),
        _ => return,
    };
    let is_wanted = step.state.schedule().policies.as_ref().is_some_and(|policies| policies.pause_on_failure);
    if is_wanted && !step.state.schedule_state().paused {
        step.set_paused(true, notes);
    }
}

/// Whether the action may begin now; if it counts, there is one less.
fn may_begin(step: &mut Step<'_>, action: &BufferedAction) -> bool {
    if action.manual {
        return true;
    }
    if !step.state.may_act() {
        return false;
    }
    if step.state.schedule_state().limited_actions {
        step.progress().remaining_actions -= 1;
        step.changed();
    }
    true
}

fn stop_running(step: &mut Step<'_>, stop: StopMode) {
    let is_weaker = |run: &RunningAction| (run.stop() as i32) < stop as i32;
    if !step.state.progress.running.iter().any(is_weaker) {
        return;
    }
    for run in step.progress().running.iter_mut().filter(|run| is_weaker(run)) {
        run.set_stop(stop);
        run.stop_sent = false;
    }
}

/// Actions are recorded in the order in which they began, whoever answers first.
fn settle(step: &mut Step<'_>, number: u64, outcome: Outcome) {
    let is_open = |start: &&mut StartingAction| start.number == number && start.outcome.is_none();
    let Some(start) = step.progress().starting.iter_mut().find(is_open) else { return };
    start.outcome = Some(outcome);
    while step.state.progress.starting.first().is_some_and(|start| start.outcome.is_some()) {
        let start = step.progress().starting.remove(0);
        record(step, start);
    }
}

/// Unless it was refused.
fn record(step: &mut Step<'_>, start: StartingAction) {
    let (workflow_id, number, beside) = (step.state.workflow_id(&start), start.number, start.beside);
    let (Some(Outcome::Started(started)), Some(action)) = (start.outcome, start.action) else { return };
    let time = |nanos| Some(base::Timestamp::from_nanos(nanos).to_proto());
    let StartedAction { run_id, time: started_time } = started;
    let progress = step.progress();
    progress.action_count += 1;
    progress.recent_actions.push(ScheduleActionResult {
        schedule_time: time(action.actual_time),
        actual_time: time(started_time),
        start_workflow_result: Some(WorkflowExecution { workflow_id: workflow_id.clone(), run_id: run_id.clone() }),
        start_workflow_status: Status::Running.into(),
    });
    let surplus = progress.recent_actions.len().saturating_sub(RECENT_MAX);
    progress.recent_actions.drain(..surplus);
    if !beside {
        let stop = StopMode::Unspecified.into();
        progress.running.push(RunningAction { number, workflow_id, run_id, stop, stop_sent: false });
    }
}

impl State {
    /// The workflow that it starts.
    pub(crate) fn action(&self) -> Option<&NewWorkflowExecutionInfo> {
        started_by(self.definition.schedule.as_ref()?)
    }
}

/// The workflow that a schedule starts.
pub(crate) fn started_by(schedule: &Schedule) -> Option<&NewWorkflowExecutionInfo> {
    let schedule_action::Action::StartWorkflow(workflow) = schedule.action.as_ref()?.action.as_ref()?;
    Some(workflow)
}
