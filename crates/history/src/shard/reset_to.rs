//! A reset whose user names no event: to the first workflow task, to the last, or to before a bad build.

use api::Error;
use api::internal::ResetTo;
use execution::workflow::ResetPoint;
use temporalio_protos::temporal::api::common::v1::ResetOptions;
use temporalio_protos::temporal::api::common::v1::reset_options::Target;
use temporalio_protos::temporal::api::history::v1::history_event::Attributes;

use super::events::decode;
use super::input::Answer;
use super::leader::{Fault, Leader};
use super::requests::{Caller, named};
use crate::run::RunKey;

/// The first task is mostly among the first few, and sometimes behind thousands of signals.
const EVENTS_PER_READ: i64 = 64;

impl Leader {
    pub(super) fn reset_to(&mut self, caller: &Caller, request: ResetTo) -> Result<Answer, Fault> {
        let options = request.options.unwrap_or_default();
        let mut request = *request.request.unwrap_or_default();
        let execution = named(request.workflow_execution.clone())?;
        let workflow = caller.workflow(&execution.workflow_id);
        // A job may come back to a workflow: after a change of leader, and for each of its runs that the query finds.
        if let Some(answer) = self.was_reset(&workflow, |current| current.follows_reset(&request.request_id))? {
            return Ok(answer);
        }
        // The last task of a run that goes on is another one each time.
        let under_way = self.resets.orders(&workflow).find(|order| order.request.request_id == request.request_id);
        if let Some(order) = under_way {
            return self.reset(caller, order.request.clone());
        }
        let base = self.resolve(&workflow, &execution.run_id)?;
        let (run_id, event_id) = self.reset_event(&base, &options)?;
        request.workflow_execution.get_or_insert_default().run_id = run_id;
        request.workflow_task_finish_event_id = event_id;
        self.reset(caller, request)
    }

    /// The run to go back to, and the event.
    fn reset_event(&mut self, base: &RunKey, options: &ResetOptions) -> Result<(String, i64), Fault> {
        let run_id = base.run_id.as_str().to_owned();
        let state = self.state(base);
        let event_id = match &options.target {
            Some(Target::WorkflowTaskId(event_id)) => *event_id,
            Some(Target::BuildId(build_id)) => {
                let now = self.read_clock();
                let point = self.state(base).reset_point(build_id, now);
                let point = point.filter(|point| !options.current_run_only || point.run_id == run_id);
                let ResetPoint { run_id, event_id } =
                    point.ok_or_else(|| invalid(format!("Can't find reset point for {build_id}")))?;
                return Ok((run_id, event_id));
            }
            Some(Target::LastWorkflowTask(())) if state.last_completed_task().is_some() => {
                state.last_completed_task().unwrap_or_default()
            }
            Some(Target::FirstWorkflowTask(()) | Target::LastWorkflowTask(())) | None => self.first_task(base)?,
        };
        Ok((run_id, event_id))
    }

    /// The end of the first workflow task that was completed; if none was, of the first there was.
    fn first_task(&mut self, run: &RunKey) -> Result<i64, Fault> {
        let end = self.state(run).next_event_id();
        let (mut next, mut scheduled) = (1, None);
        while next < end {
            for batch in self.batches(run, next..end.min(next + EVENTS_PER_READ))? {
                next = batch.next;
                for event in decode(run, &batch.bytes)? {
                    match event.attributes {
                        Some(Attributes::WorkflowTaskCompletedEventAttributes(_)) => return Ok(event.event_id),
                        Some(Attributes::WorkflowTaskScheduledEventAttributes(_)) => {
                            scheduled = scheduled.or(Some(event.event_id));
                        }
                        _ => {}
                    }
                }
            }
        }
        let none = || invalid("unable to find any scheduled or completed task".to_owned());
        scheduled.map(|event_id| event_id + 1).ok_or_else(none)
    }
}

fn invalid(message: String) -> Fault {
    Error::InvalidArgument(message).into()
}
