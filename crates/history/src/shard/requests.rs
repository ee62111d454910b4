//! One request, one answer: which file handles what.

use std::borrow::Borrow;

use api::internal::HistoryRequest;
use api::internal::history_request::Request;
use base::Sight;
use temporalio_protos::temporal::api::common::v1::WorkflowExecution;

use super::input::{Answer, Ask, Attempt};
use super::large_tasks::gives_task;
use super::leader::{Fault, Leader};
use crate::error;
use crate::run::WorkflowKey;

/// Whose request it is.
pub(super) struct Caller {
    pub(super) namespace_id: String,
    pub(super) namespace: String,
    pub(super) sight: Sight,
    /// A request that has to wait is sent again with the run that it is about.
    pub(super) can_bind: bool,
}

impl Caller {
    pub(super) fn workflow(&self, workflow_id: &str) -> WorkflowKey {
        WorkflowKey::new(&self.namespace_id, workflow_id)
    }
}

/// The execution that a request must name.
pub(super) fn named<E: Borrow<WorkflowExecution>>(execution: Option<E>) -> Result<E, Fault> {
    execution.ok_or_else(|| error::malformed("Execution").into())
}

/// Whether it makes an execution that was not there, whatever else there is.
fn begins(request: &Request) -> bool {
    matches!(
        request,
        Request::Start(_)
            | Request::SignalWithStart(_)
            | Request::UpdateWithStart(_)
            | Request::StartChild(_)
            | Request::StartScheduled(_)
            | Request::CreateSchedule(_)
            | Request::StartBatch(_)
    )
}

/// Whether an answer may be dropped and made again. An update has an outcome at once only if it was completed before, and
/// then it has changed nothing.
pub(crate) fn waits_for_room(request: &Request) -> bool {
    matches!(
        request,
        Request::Describe(_)
            | Request::DescribeSchedule(_)
            | Request::GetHistory(_)
            | Request::GetHistoryReverse(_)
            | Request::Update(_)
            | Request::PollUpdate(_)
            | Request::UpdateWithStart(_)
    )
}

impl Leader {
    /// The way in for every request. Who asks again has brought room for its task along.
    pub(super) fn answer(&mut self, Ask { request, attempt, .. }: Ask) -> Result<Answer, Fault> {
        if attempt == Attempt::First && request.request.as_ref().is_some_and(gives_task) {
            self.answer_with_task(request)
        } else {
            self.answer_now(*request, attempt)
        }
    }

    pub(super) fn answer_now(&mut self, request: HistoryRequest, attempt: Attempt) -> Result<Answer, Fault> {
        let sight = request.sight();
        let HistoryRequest { namespace_id, namespace, request, can_bind, .. } = request;
        let caller = Caller { namespace_id, namespace, sight, can_bind };
        let request = request.ok_or_else(|| error::malformed("Request"))?;
        if begins(&request) {
            self.check_namespace(&caller)?;
        }
        let may_wait = waits_for_room(&request);
        let answer = self.answer_of_kind(caller, request, attempt)?;
        Ok(if may_wait { self.in_room(answer, attempt) } else { answer })
    }

    fn answer_of_kind(&mut self, caller: Caller, request: Request, attempt: Attempt) -> Result<Answer, Fault> {
        match request {
            Request::Start(request) => self.start(&caller, *request),
            Request::SignalWithStart(request) => self.signal_with_start(&caller, *request),
            Request::Signal(request) => self.signal(&caller, request),
            Request::RequestCancel(request) => self.request_cancel(&caller, request),
            Request::Terminate(request) => self.terminate(&caller, request),
            Request::ResetSticky(request) => self.reset_sticky(&caller, request),
            Request::Describe(request) => self.describe(&caller, request),
            Request::GetHistory(request) => self.get_history(&caller, &request),
            Request::GetHistoryReverse(request) => self.get_history_reverse(&caller, request),
            Request::Query(request) => self.query(&caller, request, attempt),
            Request::Update(request) => self.update(&caller, request),
            Request::PollUpdate(request) => self.poll_update(&caller, &request),
            Request::UpdateWithStart(request) => self.update_with_start(&caller, *request),
            Request::StartWorkflowTask(request) => self.start_workflow_task(request),
            Request::CompleteWorkflowTask(request) => self.complete_workflow_task(request),
            Request::FailWorkflowTask(request) => self.fail_workflow_task(*request),
            Request::StickyQueueUnavailable(request) => self.sticky_queue_unavailable(request),
            Request::DemandTasks(request) => self.demand_tasks(request),
            Request::StartActivityTask(request) => self.start_activity_task(request),
            Request::CompleteActivity(request) => self.complete_activity(&caller, request),
            Request::FailActivity(request) => self.fail_activity(&caller, *request),
            Request::CancelActivity(request) => self.cancel_activity(&caller, request),
            Request::PauseActivity(request) => self.pause_activity(&caller, request),
            Request::UnpauseActivity(request) => self.unpause_activity(&caller, request),
            Request::ResetActivity(request) => self.reset_activity(&caller, request),
            Request::UpdateActivityOptions(request) => self.update_activity_options(&caller, request),
            Request::Heartbeat(request) => self.heartbeat(&caller, request),
            Request::Reset(request) => self.reset(&caller, request),
            Request::Delete(request) => self.delete(&caller, request),
            Request::UpdateOptions(request) => self.update_options(&caller, request),
            Request::Pause(request) => self.pause(&caller, request),
            Request::Unpause(request) => self.unpause(&caller, request),
            Request::StartChild(request) => self.start_child(&caller, request),
            Request::ScheduleFirstTask(request) => self.schedule_first_task(&caller, request),
            Request::SignalByWorkflow(request) => self.signal_by_workflow(&caller, request),
            Request::CancelByWorkflow(request) => self.cancel_by_workflow(&caller, request),
            Request::TerminateByWorkflow(request) => self.terminate_by_workflow(&caller, request),
            Request::DropChild(request) => self.drop_child(&caller, &request),
            Request::ChildClosed(request) => self.child_closed(&caller, request),
            Request::AskChild(request) => self.ask_child(&caller, &request),
            Request::CreateSchedule(request) => self.create_schedule(&caller, *request),
            Request::DescribeSchedule(request) => self.describe_schedule(&caller, &request),
            Request::UpdateSchedule(request) => self.update_schedule(&caller, *request),
            Request::PatchSchedule(request) => self.patch_schedule(&caller, request),
            Request::ListScheduleMatchingTimes(request) => self.schedule_matching_times(&caller, &request),
            Request::DeleteSchedule(request) => self.delete_schedule(&caller, &request),
            Request::StartScheduled(request) => self.start_scheduled(&caller, request),
            Request::ActionClosed(request) => self.action_closed(&caller, request),
            Request::StartBatch(request) => self.start_batch(&caller, request),
            Request::StopBatch(request) => self.stop_batch(&caller, &request),
            Request::DescribeBatch(request) => self.describe_batch(&caller, &request),
            Request::ResetTo(request) => self.reset_to(&caller, request),
            Request::IsReclaimed(_) => self.is_reclaimed(&caller),
        }
    }

    fn in_room(&mut self, read: Answer, attempt: Attempt) -> Answer {
        let bytes = read.bytes();
        let answer = if attempt == Attempt::WithRoom { read } else { self.context.answers.admit(read) };
        // One that is dropped was made all the same.
        self.toll.add(bytes - answer.bytes());
        answer
    }
}
