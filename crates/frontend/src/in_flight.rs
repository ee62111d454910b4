//! Large requests, from their first bytes until they are answered. A burst of them would take more memory than a node
//! has, so that beyond a budget they are refused, and SDKs try again.
//!
//! A connection gets more while it holds less than is free. So one alone gets half, and cannot keep the others out.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use api::Error;
use temporalio_protos::temporal::api::enums::v1::{ResourceExhaustedCause, ResourceExhaustedScope};

/// Smaller requests are neither counted nor refused.
const LARGE_BYTES_MIN: usize = 32 << 10;

/// Of a node.
pub(crate) struct Budget {
    bytes_max: usize,
    bytes: AtomicUsize,
}

/// What one connection holds of it.
pub(crate) struct Account {
    budget: Arc<Budget>,
    bytes: AtomicUsize,
}

/// Counts a large request until it is dropped.
pub(crate) struct Charge(Option<(Arc<Account>, usize)>);

impl Budget {
    pub(crate) fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self { bytes_max, bytes: AtomicUsize::new(0) })
    }

    pub(crate) fn account(self: &Arc<Self>) -> Arc<Account> {
        Arc::new(Account { budget: Arc::clone(self), bytes: AtomicUsize::new(0) })
    }
}

impl Account {
    /// Its own size is not held against a request: none is too large for an idle node.
    pub(crate) fn admit(self: &Arc<Self>, bytes: usize) -> Result<Charge, Error> {
        let held = || self.budget.bytes.load(Ordering::Relaxed) + self.bytes.load(Ordering::Relaxed);
        if bytes < LARGE_BYTES_MIN || held() < self.budget.bytes_max {
            return Ok(self.count(bytes));
        }
        Err(Error::ResourceExhausted {
            message: format!(
                "too many large requests are under way at this node (limits.in-flight-size is {} bytes, half of it for one connection)",
                self.budget.bytes_max
            ),
            cause: ResourceExhaustedCause::SystemOverloaded.into(),
            scope: ResourceExhaustedScope::System.into(),
        })
    }

    /// For what cannot be refused any more.
    pub(crate) fn count(self: &Arc<Self>, bytes: usize) -> Charge {
        Charge((bytes >= LARGE_BYTES_MIN).then(|| {
            self.bytes.fetch_add(bytes, Ordering::Relaxed);
            self.budget.bytes.fetch_add(bytes, Ordering::Relaxed);
            (Arc::clone(self), bytes)
        }))
    }
}

impl Charge {
    pub(crate) fn is_large(&self) -> bool {
        self.0.is_some()
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        if let Some((account, bytes)) = &self.0 {
            account.bytes.fetch_sub(*bytes, Ordering::Relaxed);
            account.budget.bytes.fetch_sub(*bytes, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_connection_gets_half_of_what_the_others_leave() {
        let budget = Budget::new(8 * LARGE_BYTES_MIN);
        let fill = || {
            let account = budget.account();
            std::iter::from_fn(|| account.admit(LARGE_BYTES_MIN).ok()).collect::<Vec<_>>()
        };
        let all = [(); 5].map(|()| fill());
        assert_eq!(all.each_ref().map(Vec::len), [4, 2, 1, 1, 0]);
        assert!(budget.account().admit(LARGE_BYTES_MIN - 1).is_ok());
        drop(all);
        assert!(budget.account().admit(100 * LARGE_BYTES_MIN).is_ok());
    }
}
