//! Schedules: workflows that start at certain times.
//!
//! ```text
//!  its time comes ─▶ buffered ──overlap policy──▶ starting ──the run exists──▶ running ──closed──▶ recent
//!  trigger, backfill ──▲  │ └─▶ dropped               └──refused──▶ dropped        │ may be asked to stop
//!                         └─────────── waits for the end of what runs ◀────────────┘
//!
//!  active ──pause, failure of an action──▶ paused ──unpause──▶ active
//!  nothing left to do for a week, or deleted ─▶ gone
//! ```
//! A schedule is an execution of its own kind: it has no history and no worker. What it is in memory and on disk are
//! three messages, one per row; a decision gives those that it changed anew.
//!
//! Nothing is started twice: which run is to start is written down before anybody is asked, with the id of the
//! request, and whoever is asked again recognises it. Nothing is skipped: times are looked at in order, and how far
//! that went is part of the state.

mod command;
mod state;
mod step;

mod times;

mod calendar;
mod fingerprint;
mod spec;
mod text;

mod actions;
mod overlap;

mod describe;
mod errand;
mod update;

pub use command::{Command, Create, Decision, Reply};
pub use errand::{Errand, ErrandOutcome, ErrandRequest};
pub use state::{Change, State};

use std::sync::Arc;

use base::Timestamp;
use temporalio_protos::temporal::api::workflow::v1::WorkflowExecutionInfo;

use crate::{Kind, Limits, Rejection, stored};
use step::Step;

impl Kind for State {
    type Command = Command;
    type Change = Change;
    type Reply = Reply;
    type Errand = Errand;

    fn decide(&self, command: Command, now: Timestamp, limits: &Limits) -> Result<Decision, Rejection> {
        let mut step = Step::new(self, now, limits);
        if !matches!(command, Command::Create(_)) {
            if !self.exists() {
                return Err(Rejection::NotFound("schedule not found".into()));
            }
            step.catch_up();
        }
        let reply = match command {
            Command::Create(command) => update::create(&mut step, *command)?,
            Command::Update(request) => update::update(&mut step, *request)?,
            Command::Patch(request) => update::patch(&mut step, *request),
            Command::Delete => return Ok(Decision { changes: vec![Change::Removed], reply: Reply::Empty }),
            Command::Wake => Reply::Empty,
            Command::FinishErrands(outcomes) => actions::finish(&mut step, outcomes),
            Command::ActionClosed(closed) => actions::closed(&mut step, &closed),
        };
        actions::keep_workflow_ids(&mut step, self.workflow_id_prefix());
        step.fill_back();
        actions::begin(&mut step);
        Ok(step.finish(reply))
    }

    fn apply(&mut self, change: &Change) {
        match change {
            Change::Definition(definition) => self.define(Arc::clone(definition)),
            Change::Progress(progress) => self.progress = Arc::clone(progress),
            Change::Outcome(outcome) => self.outcome = Arc::clone(outcome),
            Change::Removed => *self = Self::default(),
        }
    }

    fn exists(&self) -> bool {
        !self.definition.schedule_id.is_empty()
    }

    fn incarnation(&self) -> &str {
        &self.definition.incarnation
    }

    fn wake_time(&self) -> Option<Timestamp> {
        stored::time(self.progress.wake_time)
    }

    fn errands(&self) -> Vec<Errand> {
        self.open_errands()
    }

    fn list_info(&self) -> WorkflowExecutionInfo {
        self.shown_in_lists()
    }
}
