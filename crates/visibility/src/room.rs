//! A page may have megabytes, and so may each node's share of it. Only so many are under way from the node that is asked.
//!
//! ```text
//! there is room ──────────────────────────────────▶ any shares ─▶ sent
//! there is none ─▶ small shares only ─▶ all were small ─────────▶ sent
//!                          └─▶ waits in line ─▶ room ─▶ any shares ─▶ sent
//! ```
//! Nobody waits for room while it has any, or for that of another node. See `docs/rfd/0040-waiting-callers.md`.

use std::sync::Arc;

use api::Error;
use bytes::Bytes;
use cluster::{Allowance, Claim, Terms};

use crate::list::PAGE_BYTES_MAX;

/// More than a full page of usual executions, so that those never wait.
const LARGE_BYTES_MIN: usize = 1 << 20;
/// Decoded, and encoded.
const LIST_BYTES: usize = 2 * PAGE_BYTES_MAX;

#[derive(Clone)]
pub(crate) struct Room(Arc<Allowance>);

impl Room {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self(Allowance::new(Terms::of_answers(bytes_max, LARGE_BYTES_MIN)))
    }

    pub(crate) fn large_bytes_min(&self) -> u64 {
        self.0.large_bytes_min()
    }

    /// For a page of any size. It may not be granted yet.
    pub(crate) fn claim(&self) -> Claim {
        self.0.claim(LIST_BYTES, || 1).expect("that is large")
    }

    /// For a page that cannot be kept small, as that of an archive: only what was read tells its size.
    pub(crate) async fn in_turn(&self, page: impl Future<Output = Result<Bytes, Error>>) -> Result<Bytes, Error> {
        let claim = self.claim();
        claim.decided().await;
        Ok(self.holding(page.await?, claim))
    }

    /// Only a large page keeps its claim.
    pub(crate) fn holding(&self, page: Bytes, claim: Claim) -> Bytes {
        if (page.len() as u64) < self.large_bytes_min() { page } else { api::tied(page, claim) }
    }
}
