//! What is kept of workflows when their retention time is over: objects in directories and buckets.
//!
//! ```text
//! URI of a namespace ─▶ Archives ─▶ Archive ─▶ Store (seam) ─▶ directory, S3-compatible bucket, memory
//!
//! NAMESPACE/histories/WORKFLOW/RUN        the events: an encoded `temporal.api.history.v1.History`
//! NAMESPACE/closed/SPAN/WHEN-RUN          what lists show: an encoded `WorkflowExecutionInfo`
//! ```
//! Names say what an object is, so writing one again changes nothing. Nothing is ever deleted here.
//!
//! **Invariant:** knows bytes and names. What has to be archived, and when, is decided elsewhere.

mod name;
mod store;

mod closed;
mod history;

mod directory;
mod memory;
mod open;
mod s3;
mod sign;

pub use closed::{Closed, ClosedList, place_of};
pub use history::{HistoryPage, HistoryUpload, events};
pub use memory::MemoryStore;
pub use open::{Outside, open};
pub use s3::S3;
pub use sign::Credentials;
pub use store::{Part, Store, StoreError, Upload};

use std::fmt;
use std::sync::Arc;

use tokio::sync::Semaphore;

/// What all uploads of a node keep in memory at most, in units of [`PERMIT_BYTES`].
const PERMITS: usize = 1024;
const PERMIT_BYTES: u64 = 64 << 10;

/// All places where this node may keep histories. None: archival is off. Cheap to clone.
#[derive(Clone)]
pub struct Archives {
    places: Arc<Vec<(String, Arc<dyn Store>)>>,
    permits: Arc<Semaphore>,
}

/// Where one namespace keeps its own.
#[derive(Clone)]
pub struct Archive {
    store: Arc<dyn Store>,
    /// Before every name: empty, or ends with a slash.
    prefix: String,
    permits: Arc<Semaphore>,
}

impl Archives {
    /// Each with its URI. The first is for namespaces that name none.
    #[must_use]
    pub fn new(places: Vec<(String, Arc<dyn Store>)>) -> Self {
        let places = places.into_iter().map(|(uri, store)| (uri.trim_end_matches('/').to_owned(), store));
        Self { places: Arc::new(places.collect()), permits: Arc::new(Semaphore::new(PERMITS)) }
    }

    /// None: archival is off.
    #[must_use]
    pub fn default_uri(&self) -> Option<&str> {
        self.places.first().map(|(uri, _)| uri.as_str())
    }

    /// Of a namespace: one of the places, or a path below it. None: this node may not write there.
    #[must_use]
    pub fn open(&self, uri: &str) -> Option<Archive> {
        let uri = uri.trim_end_matches('/');
        self.places.iter().find_map(|(place, store)| {
            let below = uri.strip_prefix(place.as_str())?;
            let prefix = match below.strip_prefix('/') {
                Some(path) if path.split('/').all(name::is_plain) => format!("{path}/"),
                None if below.is_empty() => String::new(),
                _ => return None,
            };
            Some(Archive { store: Arc::clone(store), prefix, permits: Arc::clone(&self.permits) })
        })
    }
}

impl Default for Archives {
    fn default() -> Self {
        Self::new(Vec::new())
    }
}

impl fmt::Debug for Archives {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.places.iter().map(|(uri, _)| uri)).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn namespaces_keep_their_histories_in_or_below_a_place_of_the_node() {
        let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
        let archives = Archives::new(vec![("s3://a/b/".to_owned(), Arc::clone(&store)), ("s3://c".to_owned(), store)]);
        assert_eq!(archives.default_uri(), Some("s3://a/b"));
        let prefix = |uri| archives.open(uri).map(|archive| archive.prefix);
        assert_eq!(prefix("s3://a/b"), Some(String::new()));
        assert_eq!(prefix("s3://c/x/y/"), Some("x/y/".to_owned()));
        for elsewhere in ["s3://a", "s3://a/bc", "s3://a/b/../c", "s3://a/b//c", "file:///a/b", ""] {
            assert_eq!(prefix(elsewhere), None, "{elsewhere}");
        }
        assert_eq!(Archives::default().default_uri(), None);
    }
}
