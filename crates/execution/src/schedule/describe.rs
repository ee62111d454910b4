//! What clients see of a schedule.

use base::{
    CustomAttributes, DIVISION_ATTRIBUTE, SCHEDULE_DIVISION, SCHEDULE_INFO_FIELD, SCHEDULE_PAUSED_ATTRIBUTE, Timestamp,
};
use prost::Message;
use temporalio_protos::temporal::api::common::v1::{Payload, SearchAttributes, WorkflowExecution, WorkflowType};
use temporalio_protos::temporal::api::enums::v1::WorkflowExecutionStatus;
use temporalio_protos::temporal::api::schedule::v1::{Schedule, ScheduleInfo, ScheduleListInfo, schedule_action};
use temporalio_protos::temporal::api::workflow::v1::WorkflowExecutionInfo;
use temporalio_protos::temporal::api::workflowservice::v1 as wf;

use super::spec;
use super::state::State;
use super::times::Times;
use crate::Rejection;
use crate::policy::search_attributes;
use crate::stored::time;

const WORKFLOW_TYPE: &str = "temporal-sys-scheduler-workflow";

const FUTURE_TIMES: usize = 10;
const FUTURE_TIMES_LISTED: usize = 5;
const RECENT_LISTED: usize = 5;
/// Parts of a spec that a list shows.
const SPEC_PARTS_LISTED: usize = 10;
const MATCHING_TIMES_MAX: usize = 1000;

impl State {
    /// Without `custom`, search attributes are shown as they came.
    #[must_use]
    pub fn describe(&self, custom: Option<&CustomAttributes>) -> wf::DescribeScheduleResponse {
        let mut schedule = self.shown_schedule();
        schedule.spec = schedule.spec.map(spec::shown);
        if let Some(schedule_action::Action::StartWorkflow(workflow)) =
            schedule.action.as_mut().and_then(|action| action.action.as_mut())
        {
            workflow.search_attributes = typed(workflow.search_attributes.take(), custom);
        }
        wf::DescribeScheduleResponse {
            schedule: Some(schedule),
            info: Some(self.info()),
            memo: self.definition.memo.clone().filter(|memo| !memo.fields.is_empty()),
            search_attributes: typed(self.definition.search_attributes.clone(), custom),
            conflict_token: self.conflict_token(),
        }
    }

    /// `ListScheduleMatchingTimes`.
    pub fn matching_times(
        &self,
        request: &wf::ListScheduleMatchingTimesRequest,
    ) -> Result<wf::ListScheduleMatchingTimesResponse, Rejection> {
        let (Some(start), Some(end)) = (&request.start_time, &request.end_time) else {
            return Err(Rejection::InvalidArgument("missing or invalid query".into()));
        };
        let (mut at, end) = (Timestamp::from_proto(start), Timestamp::from_proto(end));
        let mut response = wf::ListScheduleMatchingTimesResponse::default();
        let Some(mut search) = self.times.as_deref().map(Times::search) else { return Ok(response) };
        while response.start_time.len() < MATCHING_TIMES_MAX {
            let next = search.next(at).map_err(|fault| Rejection::InvalidArgument(fault.to_string()))?;
            let Some(next) = next.filter(|next| next.actual <= end) else { break };
            response.start_time.push(next.actual.to_proto());
            at = next.actual;
        }
        Ok(response)
    }

    pub(crate) fn shown_in_lists(&self) -> WorkflowExecutionInfo {
        let mut memo = self.definition.memo.clone().unwrap_or_default();
        let info = payload("binary/plain", self.schedule_list_info().encode_to_vec());
        memo.fields.insert(SCHEDULE_INFO_FIELD.to_owned(), info);
        let mut attributes = self.definition.search_attributes.clone().unwrap_or_default();
        let paused = self.schedule_state().paused.to_string();
        let own = [(SCHEDULE_PAUSED_ATTRIBUTE, paused), (DIVISION_ATTRIBUTE, format!("{SCHEDULE_DIVISION:?}"))];
        attributes
            .indexed_fields
            .extend(own.map(|(name, json)| (name.to_owned(), payload("json/plain", json.into_bytes()))));
        let created = time(self.definition.create_time).map(Timestamp::to_proto);
        WorkflowExecutionInfo {
            execution: Some(WorkflowExecution {
                workflow_id: self.definition.schedule_id.clone(),
                run_id: self.definition.incarnation.clone(),
            }),
            r#type: Some(WorkflowType { name: WORKFLOW_TYPE.to_owned() }),
            start_time: created,
            execution_time: created,
            status: WorkflowExecutionStatus::Running.into(),
            memo: Some(memo),
            search_attributes: Some(attributes),
            ..WorkflowExecutionInfo::default()
        }
    }

    fn schedule_list_info(&self) -> ScheduleListInfo {
        let schedule = self.schedule();
        let mut spec = schedule.spec.clone().unwrap_or_default();
        spec.timezone_data.clear();
        spec.structured_calendar.truncate(SPEC_PARTS_LISTED);
        spec.exclude_structured_calendar.truncate(SPEC_PARTS_LISTED);
        spec.interval.truncate(SPEC_PARTS_LISTED);
        let state = self.schedule_state();
        let recent = &self.progress.recent_actions;
        ScheduleListInfo {
            spec: Some(spec::shown(spec)),
            workflow_type: self.action().and_then(|workflow| workflow.workflow_type.clone()),
            notes: state.notes,
            paused: state.paused,
            recent_actions: recent[recent.len().saturating_sub(RECENT_LISTED)..].to_vec(),
            future_action_times: self.future_times(FUTURE_TIMES_LISTED),
            state_size_bytes: 0,
        }
    }

    fn shown_schedule(&self) -> Schedule {
        let mut schedule = self.schedule().clone();
        schedule.state.get_or_insert_default().remaining_actions = self.progress.remaining_actions;
        schedule.action.get_or_insert_default();
        schedule
    }

    fn info(&self) -> ScheduleInfo {
        let progress = &self.progress;
        let running = progress.running.iter();
        ScheduleInfo {
            action_count: progress.action_count,
            missed_catchup_window: progress.missed_catchup_window,
            overlap_skipped: progress.overlap_skipped,
            buffer_dropped: progress.buffer_dropped,
            buffer_size: i64::try_from(progress.buffered.len()).unwrap_or(i64::MAX),
            running_workflows: running
                .map(|run| WorkflowExecution { workflow_id: run.workflow_id.clone(), run_id: run.run_id.clone() })
                .collect(),
            recent_actions: progress.recent_actions.clone(),
            future_action_times: self.future_times(FUTURE_TIMES),
            create_time: time(self.definition.create_time).map(Timestamp::to_proto),
            update_time: time(self.definition.update_time).map(Timestamp::to_proto),
            ..ScheduleInfo::default()
        }
    }

    fn future_times(&self, count: usize) -> Vec<prost_types::Timestamp> {
        let Some(mut search) = self.times.as_deref().map(Times::search) else { return Vec::new() };
        let remaining = usize::try_from(self.progress.remaining_actions).unwrap_or(0);
        let count = if self.schedule_state().limited_actions { count.min(remaining) } else { count };
        let updated = Timestamp::from_nanos(self.definition.update_time);
        let mut at = Timestamp::from_nanos(self.progress.processed_time);
        let next = || {
            at = search.next(at).ok()??.actual;
            Some(at)
        };
        std::iter::from_fn(next).filter(|time| *time >= updated).take(count).map(Timestamp::to_proto).collect()
    }
}

/// Labelled with their types, by which SDKs decode them.
fn typed(attributes: Option<SearchAttributes>, custom: Option<&CustomAttributes>) -> Option<SearchAttributes> {
    let mut attributes = attributes?;
    if let Some(custom) = custom {
        search_attributes::shown(&mut attributes, custom);
    }
    Some(attributes).filter(|attributes| !attributes.indexed_fields.is_empty())
}

fn payload(encoding: &str, data: Vec<u8>) -> Payload {
    let metadata = [("encoding".to_owned(), encoding.as_bytes().to_vec())];
    Payload { metadata: metadata.into_iter().collect(), data, ..Payload::default() }
}
