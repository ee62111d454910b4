//! Lists of what is in the archive: the same queries, over all that is there, the newest first.

use api::Error;
use api::internal::ListArchived;
use archive::{Archive, Archives, StoreError};
use base::CustomAttributes;
use bytes::Bytes;
use prost::Message;
use temporalio_protos::temporal::api::workflow::v1::WorkflowExecutionInfo;
use temporalio_protos::temporal::api::workflowservice::v1::ListArchivedWorkflowExecutionsResponse;
use tokio::time::{Duration, Instant};

use crate::document::Document;
use crate::list::PAGE_BYTES_MAX;
use crate::query::Query;
use crate::service::shown;
use crate::turn::Seats;

/// Executions read at a time.
const READ: usize = 256;
/// A page that finds little ends this long before its caller gives up, and goes on with the next one.
const MARGIN: Duration = Duration::from_secs(2);

/// Where a page begins.
pub(crate) struct Place {
    archive: Archive,
    after: String,
}

impl Place {
    /// Reads nothing, so that a list which cannot be answered need not wait for its turn.
    pub(crate) fn of(archives: &Archives, query: &Query, asked: &ListArchived) -> Result<Self, Error> {
        if !query.order_by.is_empty() || query.group_by.is_some() {
            let text = "what is archived is listed by close time: ORDER BY and GROUP BY are not supported";
            return Err(Error::InvalidArgument(text.to_owned()));
        }
        let archive = archives.open(&asked.uri).ok_or_else(|| {
            Error::Unavailable(format!("this node has no access to the archive in {}", asked.uri)) //
        })?;
        let mut after = String::from_utf8(asked.next_page_token.to_vec()).map_err(|_| bad_token())?;
        if after.is_empty()
            && let (_, Some(latest)) = query.filter.closed_between()
        {
            after = archive::place_of(u64::try_from(latest.max(0)).unwrap_or(u64::MAX));
        }
        Ok(Self { archive, after })
    }
}

/// One page. It may have fewer executions than were asked for, or none, and a next page all the same.
pub(crate) async fn list(
    (Place { archive, mut after }, seats): (Place, &Seats),
    namespace_id: &str,
    query: &Query,
    asked: &ListArchived,
    custom: &CustomAttributes,
    deadline: Instant,
) -> Result<Bytes, Error> {
    let (earliest, _) = query.filter.closed_between();
    let size = usize::try_from(asked.page_size).unwrap_or(usize::MAX).max(1);
    let (mut executions, mut bytes) = (Vec::new(), 0);
    let mut list = archive.list_closed(namespace_id, &after).await.map_err(unavailable)?;
    loop {
        let found = list.next(READ).await.map_err(unavailable)?;
        if found.is_empty() {
            return Ok(response(executions, String::new()));
        }
        let (mut places, mut documents) = (Vec::new(), Vec::new());
        for closed in found {
            let info = WorkflowExecutionInfo::decode(closed.info);
            documents.push(Document { info: info.map_err(|error| Error::Internal(error.to_string()))? });
            places.push(closed.place);
        }
        let matching = seats.serve(async |turn| {
            turn.pause().await;
            query.filter.matching(&Vec::from_iter(&documents), turn).await
        });
        let matching = matching.await;
        for (row, (place, document)) in places.into_iter().zip(documents).enumerate() {
            if earliest.is_some_and(|earliest| document.close_nanos() < Some(earliest)) {
                return Ok(response(executions, String::new()));
            }
            after = place;
            if matching.has(row) {
                bytes += document.info.encoded_len();
                executions.push(shown(document.info, custom));
                if executions.len() >= size || bytes >= PAGE_BYTES_MAX {
                    return Ok(response(executions, after));
                }
            }
        }
        if Instant::now() + MARGIN >= deadline {
            return Ok(response(executions, after));
        }
    }
}

fn response(executions: Vec<WorkflowExecutionInfo>, next_page_token: String) -> Bytes {
    let response = ListArchivedWorkflowExecutionsResponse { executions, next_page_token: next_page_token.into_bytes() };
    response.encode_to_vec().into()
}

fn bad_token() -> Error {
    Error::InvalidArgument("invalid page token".to_owned())
}

fn unavailable(error: StoreError) -> Error {
    Error::Unavailable(error.to_string())
}
