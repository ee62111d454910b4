//! A fleet of workers can ask for more large tasks at once than a node has memory for. Unlike the answer of a read, a task cannot
//! be dropped once it is made: it has begun, and its time runs. So it waits before that.
//!
//! ```text
//! there is room ───────────────────────────────────────────────────────▶ begun ─▶ counted ─▶ sent
//! there is none ─▶ tried on a draft ─▶ small ──────────────────────────▶ begun ────────────▶ sent
//!                        └───────────▶ large: its poll waits in line ──▶ begun ─▶ counted ─▶ sent
//! ```
//! See `docs/rfd/0073-large-tasks.md`.

use api::internal::HistoryRequest;
use api::internal::history_request::Request;
use consensus::Claim;
use execution::workflow::{Command, Reply, State};
use prost::Message as _;

use super::events::Begin;
use super::input::{Answer, Attempt};
use super::leader::{Fault, Leader};
use super::worker::run_of;
use super::{activity, worker};
use crate::run::RunKey;

/// Whether its answer may have a task. Only those of polls can wait; the others are counted.
pub(super) fn gives_task(request: &Request) -> bool {
    matches!(
        request,
        Request::StartWorkflowTask(_)
            | Request::StartActivityTask(_)
            | Request::CompleteWorkflowTask(_)
            | Request::Start(_)
    )
}

impl Leader {
    /// A task that goes with the answer has room.
    pub(super) fn answer_with_task(&mut self, request: Box<HistoryRequest>) -> Result<Answer, Fault> {
        if let Some(claim) = self.line_for_task(request.request.as_ref())? {
            return Ok(Answer::WaitToBegin(claim, request));
        }
        let mut answer = self.answer_now(*request, Attempt::First)?;
        if let Answer::Response(response) = &mut answer {
            response.body = self.context.tasks.counted(std::mem::take(&mut response.body));
        }
        Ok(answer)
    }

    /// The place in line of a poll that cannot have its task yet. Nothing has changed then.
    fn line_for_task(&mut self, request: Option<&Request>) -> Result<Option<Claim>, Fault> {
        let (run, command) = match request {
            Some(Request::StartWorkflowTask(start)) if self.context.tasks.is_short() => {
                (start.task.as_ref().map(run_of), worker::start_of(start.clone()))
            }
            Some(Request::StartActivityTask(start)) if self.context.tasks.is_short() => {
                (start.task.as_ref().map(run_of), activity::start_of(start.clone()))
            }
            _ => return Ok(None),
        };
        let Some(run) = run else { return Ok(None) };
        if !self.load(&run)? {
            return Ok(None);
        }
        let bytes = self.task_bytes(&run, command)?;
        self.toll.add(bytes);
        Ok(self.context.tasks.claim(bytes).filter(|claim| !claim.is_granted()))
    }

    /// About as many as the task would have. Where the start will fail, that is for itself to say.
    fn task_bytes(&mut self, run: &RunKey, start: Command) -> Result<usize, Fault> {
        let mut draft = self.draft(run)?;
        let written = draft.state.next_event_id();
        Ok(match self.step(&mut draft, start) {
            Ok(Reply::ActivityTaskStarted(started)) => started.response.encoded_len(),
            Ok(Reply::WorkflowTaskStarted(started)) => {
                let events = started.history_first_event_id..started.history_next_event_id.min(written);
                let page = self.page(run, events, Begin::WithinBatch, self.context.config.history_page_events_max)?;
                started.response.encoded_len() + page.pieces.iter().map(|piece| piece.len()).sum::<usize>()
            }
            Ok(_) | Err(Fault::Caller(_)) => 0,
            Err(stop) => return Err(stop),
        })
    }

    /// A task that is begun with its batch cannot wait. While room is short, those of such a run are left to polls, which can.
    pub(super) fn may_have_large_tasks(&self, state: &State) -> bool {
        self.context.tasks.is_large(state.history_bytes())
    }
}
