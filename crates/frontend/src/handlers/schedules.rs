//! Schedules. Requests are checked here and answered by the shard of the schedule id; lists are
//! made of the rows that schedules have among workflows.

use std::sync::Arc;

use api::Error;
use api::internal::CountExecutions;
use api::internal::history_request::Request;
use api::internal::visibility_request::Ask;
use base::condition::{self, Operand, Term, Tree};
use base::{DIVISION_ATTRIBUTE, SCHEDULE_DIVISION, SCHEDULE_INFO_FIELD, SCHEDULE_PAUSED_ATTRIBUTE};
use bytes::Bytes;
use cluster::Namespace;
use prost::Message;
use temporalio_protos::temporal::api::common::v1::SearchAttributes;
use temporalio_protos::temporal::api::schedule::v1::{ScheduleListEntry, ScheduleListInfo};
use temporalio_protos::temporal::api::workflow::v1::WorkflowExecutionInfo;
use temporalio_protos::temporal::api::workflowservice::v1::{
    CountSchedulesRequest, CountSchedulesResponse, CountWorkflowExecutionsResponse, CreateScheduleRequest,
    DeleteScheduleRequest, DescribeScheduleRequest, ListScheduleMatchingTimesRequest, ListSchedulesRequest,
    ListSchedulesResponse, ListWorkflowExecutionsResponse, PatchScheduleRequest, UpdateScheduleRequest,
    count_schedules_response,
};

use super::visibility;
use crate::call::{Call, encoded};
use crate::validate::{self, invalid, not_longer};

const NOTES_BYTES_MAX: usize = 1000;

pub(super) async fn create(
    call: Call,
    namespace: Arc<Namespace>,
    mut request: CreateScheduleRequest,
) -> Result<Bytes, Error> {
    let limits = call.limits();
    if request.schedule_id.is_empty() {
        return Err(invalid("Can't load workflow execution.  WorkflowId not set."));
    }
    validate::schedule_id(&request.schedule_id, limits)?;
    if request.request_id.is_empty() {
        return Err(invalid("RequestId is not set on request."));
    }
    not_longer(&request.request_id, limits.id_bytes_max, "RequestId length exceeds limit.")?;
    validate::scheduled_workflow(request.schedule.as_mut(), limits)?;
    validate::search_attributes(request.search_attributes.as_ref(), limits)?;
    let id = request.schedule_id.clone();
    call.history(&namespace, &id, Request::CreateSchedule(Box::new(request))).await
}

pub(super) async fn describe(
    call: Call,
    namespace: Arc<Namespace>,
    request: DescribeScheduleRequest,
) -> Result<Bytes, Error> {
    let id = request.schedule_id.clone();
    call.history(&namespace, &id, Request::DescribeSchedule(request)).await
}

pub(super) async fn update(
    call: Call,
    namespace: Arc<Namespace>,
    mut request: UpdateScheduleRequest,
) -> Result<Bytes, Error> {
    let limits = call.limits();
    not_longer(&request.request_id, limits.id_bytes_max, "RequestId length exceeds limit.")?;
    validate::scheduled_workflow(request.schedule.as_mut(), limits)?;
    validate::search_attributes(request.search_attributes.as_ref(), limits)?;
    let is_action = request.schedule.as_ref().and_then(|schedule| schedule.action.as_ref()?.action.as_ref()).is_some();
    if !is_action {
        return Err(invalid("Only StartWorkflow action is supported for schedules"));
    }
    let id = request.schedule_id.clone();
    call.history(&namespace, &id, Request::UpdateSchedule(Box::new(request))).await
}

pub(super) async fn patch(
    call: Call,
    namespace: Arc<Namespace>,
    request: PatchScheduleRequest,
) -> Result<Bytes, Error> {
    let limits = call.limits();
    let Some(patch) = &request.patch else { return Err(invalid("Patch is not set on request.")) };
    not_longer(&request.request_id, limits.id_bytes_max, "RequestId length exceeds limit.")?;
    for notes in [&patch.pause, &patch.unpause] {
        not_longer(notes, NOTES_BYTES_MAX, "Schedule notes exceeds limit.")?;
    }
    validate::blob(patch.encoded_len(), limits.blob_bytes_max)?;
    let id = request.schedule_id.clone();
    call.history(&namespace, &id, Request::PatchSchedule(request)).await
}

pub(super) async fn matching_times(
    call: Call,
    namespace: Arc<Namespace>,
    request: ListScheduleMatchingTimesRequest,
) -> Result<Bytes, Error> {
    let id = request.schedule_id.clone();
    call.history(&namespace, &id, Request::ListScheduleMatchingTimes(request)).await
}

pub(super) async fn delete(
    call: Call,
    namespace: Arc<Namespace>,
    request: DeleteScheduleRequest,
) -> Result<Bytes, Error> {
    let id = request.schedule_id.clone();
    call.history(&namespace, &id, Request::DeleteSchedule(request)).await
}

pub(super) async fn list(call: Call, namespace: Arc<Namespace>, request: ListSchedulesRequest) -> Result<Bytes, Error> {
    let query = within_division(&request.query)?;
    let page = visibility::page(&call, &namespace, query, request.maximum_page_size, request.next_page_token).await?;
    let page = ListWorkflowExecutionsResponse::decode(page).map_err(|error| Error::Internal(error.to_string()))?;
    encoded(&ListSchedulesResponse {
        schedules: page.executions.into_iter().map(entry).collect(),
        next_page_token: page.next_page_token,
    })
}

pub(super) async fn count(
    call: Call,
    namespace: Arc<Namespace>,
    request: CountSchedulesRequest,
) -> Result<Bytes, Error> {
    let query = within_division(&request.query)?;
    let counts = visibility::ask(&call, &namespace, query, Ask::Count(CountExecutions {})).await?;
    let counts = CountWorkflowExecutionsResponse::decode(counts).map_err(|error| Error::Internal(error.to_string()))?;
    let groups = counts.groups.into_iter();
    encoded(&CountSchedulesResponse {
        count: counts.count,
        groups: groups
            .map(|group| count_schedules_response::AggregationGroup {
                group_values: group.group_values,
                count: group.count,
            })
            .collect(),
    })
}

/// The same query of schedules only. What a schedule has as a workflow is not for queries.
fn within_division(query: &str) -> Result<String, Error> {
    let division = format!("{DIVISION_ATTRIBUTE} = '{SCHEDULE_DIVISION}'");
    if query.trim().is_empty() {
        return Ok(division);
    }
    // What cannot be read is refused by whoever answers the query, who shows it as it came.
    let Ok(parsed) = condition::parse(query) else { return Ok(query.to_owned()) };
    let mut names = Vec::new();
    parsed.condition.iter().for_each(|tree| columns(tree, &mut names));
    let is_reserved = |name: &&String| {
        let is_known = base::builtin_attribute(name).is_some() || name.starts_with("Temporal");
        is_known && *name != SCHEDULE_PAUSED_ATTRIBUTE
    };
    match names.iter().find(is_reserved) {
        Some(name) => Err(invalid(format!("invalid query filter for schedules: cannot filter on {name:?}"))),
        None => Ok(format!("{division} AND ({query})")),
    }
}

fn columns(tree: &Tree, names: &mut Vec<String>) {
    let operand = match tree {
        Tree::And(parts) | Tree::Or(parts) => return parts.iter().for_each(|part| columns(part, names)),
        Tree::Not(inner) => return columns(inner, names),
        Tree::Compare { left, .. }
        | Tree::Between { left, .. }
        | Tree::IsNull { left, .. }
        | Tree::IsOther { left } => left,
        Tree::Alone(operand) => operand,
    };
    match operand {
        Operand { term: Term::Column(name), .. } => names.push(name.clone()),
        Operand { term: Term::Inner(inner), .. } => columns(inner, names),
        _ => {}
    }
}

fn entry(row: WorkflowExecutionInfo) -> ScheduleListEntry {
    let mut memo = row.memo.unwrap_or_default();
    let info = memo.fields.remove(SCHEDULE_INFO_FIELD);
    let mut attributes = row.search_attributes.unwrap_or_default();
    for name in [SCHEDULE_PAUSED_ATTRIBUTE, DIVISION_ATTRIBUTE] {
        attributes.indexed_fields.remove(name);
    }
    ScheduleListEntry {
        schedule_id: row.execution.unwrap_or_default().workflow_id,
        memo: Some(memo),
        search_attributes: Some(attributes).filter(|kept: &SearchAttributes| !kept.indexed_fields.is_empty()),
        info: info.and_then(|info| ScheduleListInfo::decode(info.data.as_slice()).ok()),
    }
}
