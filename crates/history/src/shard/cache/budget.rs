//! What the caches of a node have together. It is divided among the shards that the node leads, so that a cluster with
//! more nodes keeps more runs.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Semaphore;

use super::loans::Loans;
use crate::Config;

pub(crate) struct Budget {
    runs: usize,
    bytes: usize,
    shares: AtomicUsize,
    reserve: Arc<Semaphore>,
}

/// Of one cache, until it is dropped.
pub(super) struct Share(Arc<Budget>);

impl Budget {
    /// `config` is that of the node.
    pub(crate) fn new(config: &Config) -> Arc<Self> {
        let (runs, bytes) = (config.cache_runs_max, config.cache_bytes_max);
        let reserve = Arc::new(Semaphore::new(config.loans_bytes_max.min(Semaphore::MAX_PERMITS)));
        Arc::new(Self { runs, bytes, shares: AtomicUsize::new(0), reserve })
    }

    pub(super) fn share(self: &Arc<Self>) -> Share {
        self.shares.fetch_add(1, Ordering::Relaxed);
        Share(Arc::clone(self))
    }

    pub(super) fn loans(&self) -> Loans {
        Loans::new(Arc::clone(&self.reserve))
    }
}

impl Share {
    /// As it is now.
    pub(super) fn runs_and_bytes(&self) -> (usize, usize) {
        let shares = self.0.shares.load(Ordering::Relaxed);
        (self.0.runs / shares, self.0.bytes / shares)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.0.shares.fetch_sub(1, Ordering::Relaxed);
    }
}
