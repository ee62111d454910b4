//! Memo and search attributes, as upserts leave them: a value of null, or of an empty list,
//! removes the field.

use std::sync::Arc;

use prost::Message;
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
    state.search_attributes_changed();
}

/// `WorkflowPropertiesModified`.
pub(crate) fn memo(state: &mut State, event: &WorkflowPropertiesModifiedEventAttributes) {
    let Some(upserted) = &event.upserted_memo else { return };
    state.memo_bytes = memo_bytes_with(state, upserted);
    // Copied for the first of a step only: a task may have thousands.
    let mut memo = state.memo.take().unwrap_or_else(|| Arc::new(state.memo().cloned().unwrap_or_default()));
    let fields = &mut Arc::make_mut(&mut memo).fields;
    for (name, value) in &upserted.fields {
        if is_nil(value) {
            fields.remove(name);
        } else {
            fields.insert(name.clone(), value.clone());
        }
    }
    state.memo = Some(memo);
}

/// One search attribute that the server sets on its own; none removes it.
pub(crate) fn search_attribute(state: &mut State, name: &str, value: Option<&Payload>) {
    let mut attributes = state.search_attributes().cloned().unwrap_or_default();
    match value {
        Some(value) => attributes.indexed_fields.insert(name.to_owned(), value.clone()),
        None => attributes.indexed_fields.remove(name),
    };
    state.search_attributes = Some(Arc::new(attributes));
    state.search_attributes_changed();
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

/// Of the encoded memo after the upsert. Once there was one, only the fields that it names are looked at.
pub(crate) fn memo_bytes_with(state: &State, upserted: &Memo) -> usize {
    let memo = state.memo();
    let before = if state.memo.is_some() { state.memo_bytes } else { memo.map_or(0, Message::encoded_len) };
    upserted.fields.iter().fold(before, |bytes, (name, value)| {
        let replaced = memo.and_then(|memo| memo.fields.get(name)).map_or(0, |old| field_bytes(name, old));
        bytes - replaced + if is_nil(value) { 0 } else { field_bytes(name, value) }
    })
}

/// What a field takes of an encoded memo.
fn field_bytes(name: &str, value: &Payload) -> usize {
    // A key of one byte, and a length.
    let framed = |bytes: usize| 1 + prost::length_delimiter_len(bytes) + bytes;
    framed([name.len(), value.encoded_len()].into_iter().filter(|bytes| *bytes > 0).map(framed).sum())
}

/// Null in any encoding, or the empty list.
fn is_nil(value: &Payload) -> bool {
    matches!(value.data.as_slice(), b"" | b"null" | b"[]")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn upsert(state: &mut State, fields: &[(&str, usize)]) {
        let field = |(name, bytes): &(&str, usize)| {
            ((*name).to_owned(), Payload { data: vec![1; *bytes], ..Payload::default() })
        };
        let upserted_memo = Some(Memo { fields: fields.iter().map(field).collect() });
        memo(state, &WorkflowPropertiesModifiedEventAttributes { upserted_memo, ..Default::default() });
    }

    fn with_empty_memo() -> State {
        State { memo: Some(Arc::default()), ..State::new() }
    }

    #[test]
    fn the_size_of_a_memo_follows_its_upserts() {
        let mut state = with_empty_memo();
        let steps: [&[_]; 5] =
            [&[("a", 1), ("", 120)], &[("a", 20_000)], &[("b", 0), ("c", 126)], &[("a", 0)], &[("", 0), ("c", 0)]];
        for fields in steps {
            upsert(&mut state, fields);
            assert_eq!(Some(state.memo_bytes), state.memo().map(Message::encoded_len), "{fields:?}");
        }
        assert_eq!(state.memo_bytes, 0);
    }

    #[test]
    fn a_memo_is_copied_only_while_another_state_has_it() {
        let place = |state: &State| state.memo().expect("a memo").fields["large"].data.as_ptr();
        let mut state = with_empty_memo();
        upsert(&mut state, &[("large", 1000)]);
        let before = state.clone();
        upsert(&mut state, &[("a", 1)]);
        let copy = place(&state);
        upsert(&mut state, &[("b", 1)]);
        assert_eq!(place(&state), copy);
        assert_eq!(before.memo().map(|memo| memo.fields.len()), Some(1));
    }
}
