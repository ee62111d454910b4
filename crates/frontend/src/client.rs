//! What the metadata of a call say of its client. Read when the call arrives: they are not kept while it waits.

use api::Error;
use http::HeaderMap;

use crate::{handlers, header, version};

/// The SDKs that are built on sdk-core.
const OF_CORE: [&str; 5] =
    ["temporal-python", "temporal-typescript", "temporal-dotnet", "temporal-ruby", "temporal-rust"];

pub(crate) struct Client {
    /// The CLI and the Web UI show only what is written.
    pub(crate) written_events_only: bool,
    /// Its worker would keep a speculative or transient task that it has read for a query, and needs none. RFD 46.
    pub(crate) written_tasks_only: bool,
    /// It finds the next run of a chain by itself, whatever the event that names it.
    pub(crate) follows_next_run: bool,
    /// Why its version and ours do not go together. Other faults of the call are told first.
    pub(crate) refusal: Option<Box<Error>>,
}

impl Client {
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        let name = name(headers).unwrap_or_default();
        Self {
            written_events_only: matches!(name, "temporal-cli" | "temporal-ui"),
            written_tasks_only: OF_CORE.contains(&name),
            follows_next_run: handlers::follows_next_run(headers),
            refusal: version::check(headers).err().map(Box::new),
        }
    }
}

pub(crate) fn name(headers: &HeaderMap) -> Option<&str> {
    headers.get(&header::CLIENT_NAME).and_then(|name| name.to_str().ok())
}
