//! The archive: where namespaces keep what they want to keep, histories whose time here is over, and lists of them.

use std::sync::Arc;

use api::Error;
use api::internal::visibility_request::Ask;
use api::internal::{HistoryPageToken, ListArchived};
use archive::{Archive, Archives, HistoryPage, StoreError};
use base::Reached;
use bytes::Bytes;
use cluster::{Feature, Namespace};
use prost::Message;
use temporalio_protos::temporal::api::enums::v1::ArchivalState;
use temporalio_protos::temporal::api::history::v1::History;
use temporalio_protos::temporal::api::workflowservice::v1::{
    GetWorkflowExecutionHistoryRequest, GetWorkflowExecutionHistoryResponse, ListArchivedWorkflowExecutionsRequest,
};

use super::visibility;
use crate::call::{Call, encoded};
use crate::upgrade;
use crate::validate::invalid;

/// The most executions on a page, as on the official server.
const PAGE_SIZE_MAX: i32 = 10_000;

/// Whether a namespace uses its archive, and where that is: known for ever once it was used.
pub(super) type Place = (ArchivalState, String);

/// What becomes of one of a namespace's two archives by a request. Where archival is off it can only end.
pub(super) fn changed(call: &Call, now: Place, (state, uri): Place) -> Result<Place, Error> {
    let archives = call.backend().archives();
    let Some(default_uri) = archives.default_uri() else {
        let ends = state == ArchivalState::Disabled;
        return Ok(if ends { (state, now.1) } else { now });
    };
    if state == ArchivalState::Unspecified && uri.is_empty() {
        return Ok(now);
    }
    let (is, place) = now;
    if !place.is_empty() && !uri.is_empty() && uri != place {
        return Err(invalid("Cannot update existing archival URI"));
    }
    let state = if state == ArchivalState::Unspecified { is } else { state };
    let is_new = place.is_empty();
    let is_on = state == ArchivalState::Enabled;
    let place = match (place.is_empty(), uri.is_empty()) {
        (false, _) => place,
        (true, false) => uri,
        (true, true) if is_on => default_uri.to_owned(),
        (true, true) => String::new(),
    };
    if is_on {
        upgrade::demand(Feature::Archival, call.backend())?;
    }
    if is_on || is_new {
        check(&archives, &place)?;
    }
    Ok((if is_on { state } else { ArchivalState::Disabled }, place))
}

fn check(archives: &Archives, uri: &str) -> Result<(), Error> {
    if uri.is_empty() || archives.open(uri).is_some() {
        return Ok(());
    }
    let text = format!("{uri}: the archive of a namespace must lie in one of the server's archive.locations");
    Err(invalid(text))
}

/// A history that may be in the archive, and where it is read from.
pub(super) struct Archived {
    archive: Archive,
    namespace_id: String,
    workflow_id: String,
    events_max: usize,
    /// Of the pages before, which may have come from the shard.
    token: HistoryPageToken,
}

impl Archived {
    /// None: it is asked for what is here only, or with a token that the shard will refuse.
    pub(super) fn of(call: &Call, namespace: &Namespace, request: &GetWorkflowExecutionHistoryRequest) -> Option<Self> {
        let uri = &namespace.config.history_archival_uri;
        let execution = request.execution.as_ref()?;
        if uri.is_empty() || request.skip_archival {
            return None;
        }
        let mut token = HistoryPageToken::decode(&request.next_page_token[..]).ok()?;
        if request.next_page_token.is_empty() {
            token.run_id.clone_from(&execution.run_id);
        }
        if token.run_id.is_empty() || !execution.run_id.is_empty() && execution.run_id != token.run_id {
            return None;
        }
        Some(Self {
            archive: call.backend().archives().open(uri)?,
            namespace_id: namespace.id.as_str().to_owned(),
            workflow_id: execution.workflow_id.clone(),
            events_max: usize::try_from(request.maximum_page_size).unwrap_or(1),
            token,
        })
    }

    pub(super) fn is_begun(&self) -> bool {
        self.token.archived_from > 0
    }

    /// None: it is not there.
    pub(super) async fn page(&self) -> Result<Option<Bytes>, Error> {
        let mut from = self.token.archived_from;
        // Events are numbered from 1, without a gap.
        let mut seen = usize::try_from(self.token.first_event_id.saturating_sub(1)).unwrap_or(0);
        while seen > 0 {
            Reached::ReadOnInArchive.note();
            let Some(page) = self.read(from, seen).await? else { return Ok(None) };
            let Some(next) = page.next else { return self.answer(History::default(), None).map(Some) };
            (from, seen) = (next, seen - archive::events(&page.history).count());
        }
        let Some(page) = self.read(from, self.events_max).await? else { return Ok(None) };
        let history = History::decode(page.history).map_err(|error| Error::Internal(error.to_string()))?;
        self.answer(history, page.next).map(Some)
    }

    async fn read(&self, from: u64, events_max: usize) -> Result<Option<HistoryPage>, Error> {
        let run = (self.namespace_id.as_str(), self.workflow_id.as_str(), self.token.run_id.as_str());
        self.archive.read_history(run, from, events_max).await.map_err(unavailable)
    }

    fn answer(&self, history: History, next: Option<u64>) -> Result<Bytes, Error> {
        let token = next.map(|next| HistoryPageToken {
            run_id: self.token.run_id.clone(),
            archived_from: next,
            ..HistoryPageToken::default()
        });
        encoded(&GetWorkflowExecutionHistoryResponse {
            history: Some(history),
            next_page_token: token.map(|token| token.encode_to_vec()).unwrap_or_default(),
            archived: true,
            ..GetWorkflowExecutionHistoryResponse::default()
        })
    }
}

fn unavailable(error: StoreError) -> Error {
    Error::Unavailable(error.to_string())
}

pub(super) async fn list(
    call: Call,
    namespace: Arc<Namespace>,
    request: ListArchivedWorkflowExecutionsRequest,
) -> Result<Bytes, Error> {
    if request.page_size > PAGE_SIZE_MAX {
        return Err(invalid(format!("PageSize is larger than allowed {PAGE_SIZE_MAX}.")));
    }
    if call.backend().archives().default_uri().is_none() {
        return Err(invalid("Cluster is not configured for visibility archival."));
    }
    if namespace.config.visibility_archival_state() != ArchivalState::Enabled {
        return Err(invalid("Namespace is not configured for visibility archival."));
    }
    let size = if request.page_size <= 0 { PAGE_SIZE_MAX } else { request.page_size };
    let list = ListArchived {
        uri: namespace.config.visibility_archival_uri.clone(),
        page_size: size.unsigned_abs(),
        next_page_token: request.next_page_token.into(),
    };
    // Lists and lists of what is archived have the same form.
    visibility::ask(&call, &namespace, request.query, Ask::Archived(list)).await
}
