//! The commands that change search attributes and memo.

use temporalio_protos::temporal::api::command::v1::{
    ModifyWorkflowPropertiesCommandAttributes, UpsertWorkflowSearchAttributesCommandAttributes,
};
use temporalio_protos::temporal::api::common::v1::SearchAttributes;
use temporalio_protos::temporal::api::enums::v1::WorkflowTaskFailedCause as Cause;
use temporalio_protos::temporal::api::history::v1::history_event::Attributes;
use temporalio_protos::temporal::api::history::v1::{
    UpsertWorkflowSearchAttributesEventAttributes, WorkflowPropertiesModifiedEventAttributes,
};

use crate::policy;
use crate::policy::search_attributes::Problem;
use crate::workflow::completion::commands::{Fail, Turn};
use crate::workflow::state::properties;
use crate::workflow::step::Step;

pub(crate) fn upsert_search_attributes(
    turn: &mut Turn<'_, '_>,
    command: UpsertWorkflowSearchAttributesCommandAttributes,
) -> Result<(), Fail> {
    let cause = Cause::BadSearchAttributes;
    let name = "UpsertWorkflowSearchAttributesCommand";
    let Some(mut upserted) = command.search_attributes else {
        return Err(Fail::task(cause, format!("SearchAttributes is not set on {name}.")));
    };
    if upserted.indexed_fields.is_empty() {
        return Err(Fail::task(cause, format!("IndexedFields is not set on {name}.")));
    }
    check(&mut upserted, turn.step).map_err(|problem| Fail::task(cause, problem.to_string()))?;
    let bytes: usize = upserted.indexed_fields.iter().map(|(name, value)| name.len() + value.data.len()).sum();
    if bytes > turn.step.limits.blob_bytes_max {
        let message = "UpsertWorkflowSearchAttributesCommandAttributes exceeds size limit.";
        return Err(Fail::run(cause, message));
    }
    turn.event(Attributes::UpsertWorkflowSearchAttributesEventAttributes(
        UpsertWorkflowSearchAttributesEventAttributes {
            workflow_task_completed_event_id: turn.completed_event_id,
            search_attributes: Some(upserted),
        },
    ));
    Ok(())
}

/// Names and types, by what the namespace has registered.
pub(crate) fn check(attributes: &mut SearchAttributes, step: &Step<'_>) -> Result<(), Problem> {
    match &step.limits.search_attributes {
        Some(custom) => policy::search_attributes::check(attributes, custom, &step.state.run.namespace_name),
        None => Ok(()),
    }
}

pub(crate) fn modify_properties(
    turn: &mut Turn<'_, '_>,
    command: ModifyWorkflowPropertiesCommandAttributes,
) -> Result<(), Fail> {
    let cause = Cause::BadModifyWorkflowPropertiesAttributes;
    let name = "ModifyWorkflowPropertiesCommand";
    let Some(upserted) = command.upserted_memo else {
        return Err(Fail::task(cause, format!("UpsertedMemo is not set on {name}.")));
    };
    if upserted.fields.is_empty() {
        return Err(Fail::task(cause, format!("UpsertedMemo.Fields is not set on {name}.")));
    }
    let bytes: usize = upserted.fields.iter().map(|(name, value)| name.len() + value.data.len()).sum();
    if bytes > turn.step.limits.blob_bytes_max {
        return Err(Fail::run(cause, "ModifyWorkflowPropertiesCommandAttributes exceeds size limit."));
    }
    if properties::memo_bytes_with(&turn.step.state, &upserted) > turn.step.limits.memo_bytes_max {
        return Err(Fail::run(cause, "ModifyWorkflowPropertiesCommandAttributes. Memo exceeds size limit."));
    }
    turn.event(Attributes::WorkflowPropertiesModifiedEventAttributes(WorkflowPropertiesModifiedEventAttributes {
        workflow_task_completed_event_id: turn.completed_event_id,
        upserted_memo: Some(upserted),
    }));
    Ok(())
}
