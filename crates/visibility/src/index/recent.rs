//! A row that has changed lately. It stays as the store has it until a list looks at it, or is likely to: most are replaced before, or go
//! into a segment unseen, and a decoded one is a dozen allocations that are cold by then.

use std::borrow::Cow;
use std::sync::OnceLock;

use temporalio_protos::temporal::api::workflow::v1::WorkflowExecutionInfo;

use crate::document::Document;
use crate::rows::Rows;

/// A larger one is decoded at once, which leaves its memo behind: that may have megabytes, and a head has thousands of rows.
const STORED_BYTES_MAX: usize = 2 << 10;

/// See the module.
pub(super) struct RecentRow {
    /// The key, then the value.
    stored: Box<[u8]>,
    key_bytes: usize,
    /// `Some(None)`: it cannot be read.
    document: OnceLock<Option<Box<Document>>>,
}

impl RecentRow {
    pub(super) fn new(rows: &dyn Rows, key: &[u8], value: &[u8]) -> Self {
        if value.len() > STORED_BYTES_MAX {
            return Self::without_bytes(decode(rows, key, value));
        }
        Self { stored: [key, value].concat().into(), key_bytes: key.len(), document: OnceLock::new() }
    }

    #[cfg(test)]
    pub(super) fn stored_bytes(&self) -> usize {
        self.stored.len()
    }

    /// One that somebody has read already.
    pub(super) fn decoded(info: WorkflowExecutionInfo) -> Self {
        Self::without_bytes(Some(document_of(info)))
    }

    fn without_bytes(document: Option<Document>) -> Self {
        Self { stored: Box::default(), key_bytes: 0, document: document.map(Box::new).into() }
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
    Document { info }
}
