//! A row that has changed lately. It stays as the store has it until a list looks at it, or is likely to: most are replaced before, or go
//! into a segment unseen, and a decoded one is a dozen allocations that are cold by then.

use std::borrow::Cow;
use std::sync::OnceLock;

use prost::Message;
use temporalio_protos::temporal::api::common::v1::Payload;
use temporalio_protos::temporal::api::workflow::v1::WorkflowExecutionInfo;

use super::weight;
use crate::document::Document;
use crate::rows::Rows;

/// A larger one is decoded at once, which leaves its memo behind: that may have megabytes.
const STORED_BYTES_MAX: usize = 2 << 10;

/// See the module.
pub(super) struct RecentRow {
    /// The key, then the value.
    stored: Box<[u8]>,
    key_bytes: usize,
    weight: usize,
    /// `Some(None)`: it cannot be read.
    document: OnceLock<Option<Box<Document>>>,
}

impl RecentRow {
    pub(super) fn new(rows: &dyn Rows, key: &[u8], value: &[u8]) -> Self {
        let weight = weight::of_row(value.len());
        if value.len() > STORED_BYTES_MAX {
            return Self::without_bytes(weight, decode(rows, key, value));
        }
        Self { stored: [key, value].concat().into(), key_bytes: key.len(), weight, document: OnceLock::new() }
    }

    #[cfg(test)]
    pub(super) fn stored_bytes(&self) -> usize {
        self.stored.len()
    }

    /// One that somebody has read already.
    pub(super) fn decoded(info: WorkflowExecutionInfo) -> Self {
        Self::without_bytes(weight::of_row(info.encoded_len()), Some(document_of(info)))
    }

    fn without_bytes(weight: usize, document: Option<Document>) -> Self {
        Self { stored: Box::default(), key_bytes: 0, weight, document: document.map(Box::new).into() }
    }

    /// See [`weight`].
    pub(super) fn weight(&self) -> usize {
        self.weight
    }

    pub(super) fn is_decoded(&self) -> bool {
        self.document.get().is_some()
    }

    /// Kept for the next list.
    pub(super) fn document(&self, rows: &dyn Rows) -> Option<&Document> {
        self.document.get_or_init(|| self.decode(rows).map(Box::new)).as_deref()
    }

    /// For who is the last to look.
    pub(super) fn document_once(&self, rows: &dyn Rows) -> Option<Cow<'_, Document>> {
        match self.document.get() {
            Some(document) => document.as_deref().map(Cow::Borrowed),
            None => self.decode(rows).map(Cow::Owned),
        }
    }

    fn decode(&self, rows: &dyn Rows) -> Option<Document> {
        let (key, value) = self.stored.split_at(self.key_bytes);
        decode(rows, key, value)
    }
}

fn decode(rows: &dyn Rows, key: &[u8], value: &[u8]) -> Option<Document> {
    let run = rows.run(key)?;
    let info = rows.info(&run, value);
    if info.is_none() {
        // A list that lacks one is better than none.
        tracing::error!(?run, "the row of an execution cannot be read and is not indexed");
    }
    info.map(document_of)
}

fn document_of(mut info: WorkflowExecutionInfo) -> Document {
    // Shown, but never looked for: pages are made from the rows.
    info.memo = None;
    // Nor is their metadata, which takes many times its bytes.
    for payload in info.search_attributes.iter_mut().flat_map(|attributes| attributes.indexed_fields.values_mut()) {
        *payload = Payload { data: std::mem::take(&mut payload.data), ..Payload::default() };
    }
    Document { info }
}
