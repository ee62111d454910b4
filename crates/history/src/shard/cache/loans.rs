//! Room that shards borrow from their node for large runs, as long as those are used.
//!
//! With many shards one run can be larger than the share of its shard. It would push out all others and then leave
//! itself, to be read whole for each of its steps.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::run::RunKey;

/// A loan ends unless its run was used within such a period.
const PERIOD: Duration = Duration::from_secs(30);

/// Of one cache. They are given back when it is dropped.
pub(super) struct Loans {
    /// A permit is a byte.
    reserve: Arc<Semaphore>,
    by_run: BTreeMap<RunKey, OwnedSemaphorePermit>,
    bytes: usize,
    reviewed: Instant,
}

impl Loans {
    pub(super) fn new(reserve: Arc<Semaphore>) -> Self {
        Self { reserve, by_run: BTreeMap::new(), bytes: 0, reviewed: Instant::now() }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn has(&self, run: &RunKey) -> bool {
        self.by_run.contains_key(run)
    }

    /// In place of what the run had. It has nothing if there is not as much.
    pub(super) fn borrow(&mut self, run: &RunKey, bytes: usize) {
        self.give_back(run);
        let Ok(permits) = u32::try_from(bytes) else { return };
        if let Ok(loan) = Arc::clone(&self.reserve).try_acquire_many_owned(permits) {
            self.bytes += bytes;
            self.by_run.insert(run.clone(), loan);
        }
    }

    pub(super) fn give_back(&mut self, run: &RunKey) {
        self.bytes -= self.by_run.remove(run).map_or(0, |loan| loan.num_permits());
    }

    /// Once in a period, all runs that have a loan.
    pub(super) fn due(&mut self) -> Vec<RunKey> {
        if self.by_run.is_empty() || self.reviewed.elapsed() < PERIOD {
            return Vec::new();
        }
        self.reviewed = Instant::now();
        self.by_run.keys().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::WorkflowKey;

    #[test]
    fn shards_together_borrow_no_more_than_there_is() {
        let (reserve, run) = (Arc::new(Semaphore::new(100)), WorkflowKey::new("ns", "w").run("r"));
        let (mut one, mut other) = (Loans::new(reserve.clone()), Loans::new(reserve));
        one.borrow(&run, 60);
        one.borrow(&run, 70);
        other.borrow(&run, 31);
        assert_eq!((one.bytes(), other.bytes(), other.has(&run)), (70, 0, false));
        drop(one);
        other.borrow(&run, 100);
        assert_eq!(other.bytes(), 100);
    }
}
