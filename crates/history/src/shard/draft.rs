//! A run while a request works on it: several commands may be decided one on top of the
//! other, and either all of them are recorded or none.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use base::Timestamp;
use execution::workflow::{Change, Command, Decision, NewRun, Reply, RowKey, State, Task, decide};
use execution::{Limits, Rejection};
use temporalio_protos::temporal::api::history::v1::HistoryEvent;

use super::cache::EventBatch;
use crate::run::RunKey;
use crate::wire;

/// Why a command had no effect.
pub(super) enum StepError {
    Rejected(Rejection),
    /// A defect of ours. The draft must not be recorded.
    Panicked,
}

pub(super) struct Draft {
    pub(super) run: RunKey,
    pub(super) state: Arc<State>,
    pub(super) changes: Vec<Change>,
    /// Rows that the changes touched, some of them more than once.
    pub(super) rows: Vec<RowKey>,
    pub(super) tasks: Vec<Task>,
    pub(super) new_run: Option<Box<NewRun>>,
}

impl Draft {
    pub(super) fn new(run: RunKey, state: Arc<State>) -> Self {
        Self { run, state, changes: Vec::new(), rows: Vec::new(), tasks: Vec::new(), new_run: None }
    }

    /// Decides one command and takes what follows. The core never panics for a caller's fault, so a
    /// panic costs this run its service, not the shard.
    pub(super) fn step(&mut self, command: Command, now: Timestamp, limits: &Limits) -> Result<Reply, StepError> {
        let Decision { changes, state, rows, tasks, reply, new_run } =
            guarded(|| decide(&self.state, command, now, limits))?;
        self.state = state;
        append(&mut self.changes, changes);
        append(&mut self.rows, rows);
        append(&mut self.tasks, tasks);
        if new_run.is_some() {
            self.new_run = new_run;
        }
        Ok(reply)
    }

    /// The first draft of a run that another one starts.
    pub(super) fn of_new_run(run: RunKey, new_run: NewRun) -> Self {
        let Decision { changes, state, rows, tasks, .. } = new_run.decision;
        Self { run, state, changes, rows, tasks, new_run: None }
    }

    /// The events among the changes.
    pub(super) fn events(&self) -> impl Iterator<Item = &HistoryEvent> + Clone {
        self.changes.iter().filter_map(|change| match change {
            Change::Event(event) => Some(&**event),
            _ => None,
        })
    }

    /// The same as one value, for that proposal. None without any.
    pub(super) fn batch(&self, seq: u64) -> Option<EventBatch> {
        let first = self.events().next()?.event_id;
        Some(EventBatch { first, next: self.state.next_event_id(), bytes: wire::encode_history(self.events()), seq })
    }

    /// Whether anything has to be replicated.
    pub(super) fn is_durable(&self) -> bool {
        self.changes.iter().any(|change| !matches!(change, Change::Soft(_)))
    }
}

/// Most drafts have one step, of which nothing is copied.
fn append<T>(all: &mut Vec<T>, mut more: Vec<T>) {
    if all.is_empty() { *all = more } else { all.append(&mut more) }
}

/// A panic is an error of this one step. What it leaves behind is thrown away.
pub(super) fn guarded<T>(step: impl FnOnce() -> Result<T, Rejection>) -> Result<T, StepError> {
    catch_unwind(AssertUnwindSafe(step)).map_err(|_| StepError::Panicked)?.map_err(StepError::Rejected)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use execution::workflow::Start;

    use super::*;
    use crate::run::WorkflowKey;

    #[test]
    fn a_panic_of_the_core_is_an_error_of_the_step() {
        let mut draft = Draft::new(WorkflowKey::new("ns", "w").run("r"), Arc::default());
        let start = Command::Start(Box::new(Start {
            namespace_id: "ns".into(),
            workflow_id: "w".into(),
            run_id: "r".into(),
            namespace_name: "default".into(),
            request: Default::default(),
            signal: None,
            previous_run_id: None,
            retention: Duration::ZERO,
            parent: None,
            schedule_id: String::new(),
        }));
        let (now, limits) = (Timestamp::from_millis(1), Limits::default());
        assert!(draft.step(start.clone(), now, &limits).is_ok());
        let before = (Arc::clone(&draft.state), draft.changes.len());
        // Nobody starts a run twice.
        assert!(matches!(draft.step(start, now, &limits), Err(StepError::Panicked)));
        assert_eq!((draft.state, draft.changes.len()), before);
    }
}
