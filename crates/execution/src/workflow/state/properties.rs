//! Memo and search attributes, as upserts leave them: a value of null, or of an empty list,
//! removes the field.

use std::sync::Arc;

use temporalio_protos::temporal::api::common::v1::{Memo, Payload, SearchAttributes};
use temporalio_protos::temporal::api::history::v1::{
    UpsertWorkflowSearchAttributesEventAttributes, WorkflowPropertiesModifiedEventAttributes,
};

use crate::workflow::state::State;

/// `UpsertWorkflowSearchAttributes`.
pub(crate) fn search_attributes(state: &mut State, event: &UpsertWorkflowSearchAttributesEventAttributes) {
    let Some(upserted) = &event.search_attributes else { return };
    let merged = merged_search_attributes(state, upserted);
    state.search_attributes = Some(Arc::new(merged));
    state.properties_changed();
}

/// `WorkflowPropertiesModified`.
pub(crate) fn memo(state: &mut State, event: &WorkflowPropertiesModifiedEventAttributes) {
    let Some(upserted) = &event.upserted_memo else { return };
    let merged = merged_memo(state, upserted);
    state.memo = Some(Arc::new(merged));
    state.properties_changed();
}

/// One search attribute that the server sets on its own; none removes it.
pub(crate) fn search_attribute(state: &mut State, name: &str, value: Option<&Payload>) {
    let mut attributes = state.search_attributes().cloned().unwrap_or_default();
    match value {
        Some(value) => attributes.indexed_fields.insert(name.to_owned(), value.clone()),
        None => attributes.indexed_fields.remove(name),
    };
    state.search_attributes = Some(Arc::new(attributes));
    state.properties_changed();
}

/// What a start keeps: fields without a value are left out.
pub(crate) fn without_nil_memo(memo: Option<Memo>) -> Option<Memo> {
    let mut memo = memo?;
    memo.fields.retain(|_, value| !is_nil(value));
    Some(memo).filter(|memo| !memo.fields.is_empty())
}

/// As [`without_nil_memo`].
pub(crate) fn without_nil_search_attributes(attributes: Option<SearchAttributes>) -> Option<SearchAttributes> {
    let mut attributes = attributes?;
    attributes.indexed_fields.retain(|_, value| !is_nil(value));
    Some(attributes).filter(|attributes| !attributes.indexed_fields.is_empty())
}

fn merged_search_attributes(state: &State, upserted: &SearchAttributes) -> SearchAttributes {
    let mut merged = state.search_attributes().cloned().unwrap_or_default();
    for (name, value) in &upserted.indexed_fields {
        if is_nil(value) {
            merged.indexed_fields.remove(name);
        } else {
            merged.indexed_fields.insert(name.clone(), value.clone());
        }
    }
    merged
}

pub(crate) fn merged_memo(state: &State, upserted: &Memo) -> Memo {
    let mut merged = state.memo().cloned().unwrap_or_default();
    for (name, value) in &upserted.fields {
        if is_nil(value) {
            merged.fields.remove(name);
        } else {
            merged.fields.insert(name.clone(), value.clone());
        }
    }
    merged
}

/// Null in any encoding, or the empty list.
fn is_nil(value: &Payload) -> bool {
    matches!(value.data.as_slice(), b"" | b"null" | b"[]")
}
