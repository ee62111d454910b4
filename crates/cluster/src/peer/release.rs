//! A node bounds the large answers that it makes by those that are under way. If they stopped counting once they are sent to another
//! node, that one would get them as fast as they are made, however slowly its clients take them.
//!
//! ```text
//! asked node:   answer ─▶ its ties are kept ─────────────────────────▶ dropped
//!                  ▼                                                      ▲ cancel; or the connection ends, or they lapse
//! asking node:  answer ─▶ passed on to a client, or to another node ─▶ dropped
//! ```
//! See `docs/rfd/0073-large-tasks.md`.

use std::sync::{Arc, Weak};

use api::internal::frame::Body;
use api::internal::matching_response::Response;
use api::internal::{Hello, MatchingResponse};
use bytes::Bytes;

use super::connection::Connection;

/// Which of the answers that it gets a node has promised to release.
#[derive(Clone, Copy)]
pub(super) struct Promise {
    /// 0: none, as older nodes say.
    bytes_min: u64,
}

impl Promise {
    pub(super) fn of(hello: &Hello) -> Self {
        Self { bytes_min: hello.released_bytes_min }
    }

    /// The encoded public response in `answer`, if it is one of those.
    pub(super) fn covers(self, answer: &mut Body) -> Option<&mut Bytes> {
        let response = match answer {
            Body::HistoryResponse(response) => &mut response.body,
            Body::MatchingResponse(MatchingResponse { response: Some(Response::Body(body)) }) => body,
            _ => return None,
        };
        (1..=response.len() as u64).contains(&self.bytes_min).then_some(response)
    }

    /// For the answer to the request `id` of this node.
    pub(super) fn honour(self, answer: &mut Body, id: u64, connection: &Arc<Connection>) {
        if let Some(response) = self.covers(answer) {
            *response = api::tied(std::mem::take(response), Release { connection: Arc::downgrade(connection), id });
        }
    }
}

struct Release {
    connection: Weak<Connection>,
    id: u64,
}

impl Drop for Release {
    fn drop(&mut self) {
        if let Some(connection) = self.connection.upgrade() {
            connection.tell(Body::Cancel(self.id));
        }
    }
}
