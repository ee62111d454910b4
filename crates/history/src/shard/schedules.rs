//! Schedules of this shard, and the workflows that they start.

use api::Error;
use api::internal::{ActionClosed, HistoryResponse, StartScheduled};
use execution::policy::start_policy::{StartDecision, decide_start};
use execution::schedule::{Command, Create, Errand, Reply, State};
use execution::{Kind as _, Rejection};
use temporalio_protos::temporal::api::workflowservice::v1 as wf;

use super::errands;
use super::input::Answer;
use super::kinds::{Kept, Kind};
use super::leader::{Fault, Leader};
use super::requests::Caller;
use super::start::Begin;
use crate::error;
use crate::run::{RunKey, WorkflowKey};
use crate::table::key::Table;

impl Kind for State {
    const TABLE: Table = Table::Schedule;

    fn kept(leader: &mut Leader) -> &mut Kept<Self> {
        &mut leader.schedules
    }

    fn run(&self, key: &WorkflowKey) -> RunKey {
        key.schedule(self.incarnation())
    }

    fn errand(errand: Errand) -> errands::Errand {
        errands::Errand::Schedule(errand)
    }
}

impl Leader {
    pub(super) fn create_schedule(
        &mut self,
        caller: &Caller,
        request: wf::CreateScheduleRequest,
    ) -> Result<Answer, Fault> {
        let key = caller.workflow(&request.schedule_id);
        let create = Create {
            namespace_id: caller.namespace_id.clone(),
            namespace: caller.namespace.clone(),
            incarnation: self.fresh_ids().run_id.as_str().to_owned(),
            request,
        };
        self.kind_command::<State>(&key, Command::Create(Box::new(create)))?;
        let conflict_token = self.schedules.get(&key).map(State::conflict_token);
        Ok(Answer::message(&wf::CreateScheduleResponse { conflict_token: conflict_token.unwrap_or_default() }))
    }

    pub(super) fn describe_schedule(
        &mut self,
        caller: &Caller,
        request: &wf::DescribeScheduleRequest,
    ) -> Result<Answer, Fault> {
        let limits = self.context.limits.of_namespace(&self.context.namespaces, &caller.namespace_id);
        let state = self.schedule(&caller.workflow(&request.schedule_id))?;
        Ok(Answer::message(&state.describe(limits.search_attributes.as_deref())))
    }

    pub(super) fn update_schedule(
        &mut self,
        caller: &Caller,
        request: wf::UpdateScheduleRequest,
    ) -> Result<Answer, Fault> {
        let key = caller.workflow(&request.schedule_id);
        self.kind_command::<State>(&key, Command::Update(Box::new(request)))?;
        Ok(Answer::message(&wf::UpdateScheduleResponse {}))
    }

    pub(super) fn patch_schedule(
        &mut self,
        caller: &Caller,
        request: wf::PatchScheduleRequest,
    ) -> Result<Answer, Fault> {
        let key = caller.workflow(&request.schedule_id);
        self.kind_command::<State>(&key, Command::Patch(Box::new(request)))?;
        Ok(Answer::message(&wf::PatchScheduleResponse {}))
    }

    pub(super) fn schedule_matching_times(
        &mut self,
        caller: &Caller,
        request: &wf::ListScheduleMatchingTimesRequest,
    ) -> Result<Answer, Fault> {
        let state = self.schedule(&caller.workflow(&request.schedule_id))?;
        // There it is a query of a workflow.
        let failed = |rejection: Rejection| Error::QueryFailed { message: rejection.to_string(), failure: Vec::new() };
        Ok(Answer::message(&state.matching_times(request).map_err(failed)?))
    }

    pub(super) fn delete_schedule(
        &mut self,
        caller: &Caller,
        request: &wf::DeleteScheduleRequest,
    ) -> Result<Answer, Fault> {
        self.kind_command::<State>(&caller.workflow(&request.schedule_id), Command::Delete)?;
        Ok(Answer::message(&wf::DeleteScheduleResponse {}))
    }

    /// Starts the workflow of a schedule, unless this very request did already.
    pub(super) fn start_scheduled(&mut self, caller: &Caller, request: StartScheduled) -> Result<Answer, Fault> {
        let StartScheduled { request, schedule_id } = request;
        let request = *request.unwrap_or_default();
        let workflow = caller.workflow(&request.workflow_id);
        let current = self.current_run(&workflow)?;
        if let Some(first) = self.started_before(&workflow, current.as_ref(), &request.request_id)? {
            return self.existing(caller, &workflow, &first, true, None);
        }
        let replaced = match decide_start(current.as_ref(), &request).map_err(error::rejected)? {
            StartDecision::ReturnExisting { run_id, started } => {
                return self.existing(caller, &workflow, &run_id, started, None);
            }
            StartDecision::UseExisting { .. } => return Err(Error::Internal("a schedule joins no run".into()).into()),
            StartDecision::CreateNew => None,
            StartDecision::TerminateThenCreate { run_id } => Some(run_id),
        };
        self.begin_and_answer(caller, &workflow, current, replaced, Begin { schedule_id, ..Begin::of(request) })
    }

    /// A workflow that a schedule started has ended. If the schedule is gone, nobody wants to know.
    pub(super) fn action_closed(&mut self, caller: &Caller, request: ActionClosed) -> Result<Answer, Fault> {
        let ActionClosed { schedule_id, execution, first_execution_run_id, closing_event } = request;
        let key = caller.workflow(&schedule_id);
        if self.load_kind::<State>(&key)?.is_some() {
            let closed = execution::workflow::ActionClosed {
                schedule_id,
                execution: execution.unwrap_or_default(),
                first_execution_run_id,
                closing_event: *closing_event.unwrap_or_default(),
            };
            let reply = self.kind_command::<State>(&key, Command::ActionClosed(Box::new(closed)))?;
            if reply == Reply::TooEarly {
                return Err(Error::Unavailable("the schedule does not know yet that it started this".into()).into());
            }
        }
        Ok(Answer::Response(HistoryResponse::default()))
    }

    /// One that must exist.
    fn schedule(&mut self, key: &WorkflowKey) -> Result<&State, Fault> {
        self.load_kind::<State>(key)?.ok_or_else(|| Error::NotFound("schedule not found".into()).into())
    }
}
