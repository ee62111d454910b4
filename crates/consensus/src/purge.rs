//! How far a group's log is purged at a checkpoint, and for how long a follower may hold that up.
//!
//! Raft purges nothing while a follower that answers needs any of what is to go. If each checkpoint asked for more, one that
//! stays behind would hold up all purging for ever. So no more is asked for until the last is done. A follower that is
//! slower than the log grows is *overtaken* in the end: its stream is broken, and it gets a copy of the state.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::rt::WatchReceiver as _;
use tokio::time::timeout;

use crate::Config;
use crate::host::Replica;

/// Checkpoints for which any follower may hold up a purge.
const PATIENCE_MIN: u32 = 16;
/// A state machine that is busy for longer has its log purged with the next checkpoint.
const SNAPSHOT_WAIT: Duration = Duration::from_secs(1);

/// Of one replica.
#[derive(Default)]
pub(crate) struct Purges {
    last: Mutex<Asked>,
    /// A follower that has not got to this index is not waited for.
    overdue: AtomicU64,
}

#[derive(Default)]
struct Asked {
    through: Option<u64>,
    /// Checkpoints since.
    age: u32,
    /// As many checkpoints as it took to write those entries: after a long copy there is much to catch up with.
    patience: u32,
}

/// Who may hold up a purge.
#[derive(Clone, Copy)]
enum Hold {
    Nobody,
    Followers {
        purged: Option<u64>,
    },
    /// The log has to go on where the copy ends.
    Copy,
}

impl Purges {
    pub(crate) fn has_overtaken(&self, matched: u64) -> bool {
        matched < self.overdue.load(Ordering::Relaxed)
    }

    /// Counts a checkpoint. Says whether Raft is to be asked for the purge `through`.
    fn ask(&self, through: Option<u64>, hold: Hold) -> bool {
        let mut last = self.last.lock().expect("no panic while held");
        last.age = last.age.saturating_add(1);
        match hold {
            Hold::Copy => return false,
            Hold::Followers { purged } if purged < last.through => {
                if last.age < last.patience {
                    return false;
                }
                self.overdue.store(last.through.unwrap_or(0), Ordering::Relaxed);
            }
            Hold::Followers { .. } | Hold::Nobody => {}
        }
        *last = Asked { through: through.max(last.through), age: 0, patience: last.age.max(PATIENCE_MIN) };
        true
    }
}

impl Replica {
    /// A checkpoint has made the state durable up to the index `durable`.
    pub(crate) async fn purge(&self, durable: u64, config: &Config) {
        let (raft, store) = (&self.group.shared.raft, &self.group.shared.store);
        // Raft purges only what is in a snapshot. To ask it fails only when the group has stopped.
        if raft.trigger().snapshot().await.is_err() {
            return;
        }
        let mut metrics = raft.metrics();
        let built = async {
            while metrics.borrow_watched().snapshot.is_none_or(|id| id.index < durable)
                && metrics.changed().await.is_ok()
            {}
        };
        timeout(SNAPSHOT_WAIT, built).await.ok();
        let (purged, snapshot, leads) = {
            let metrics = metrics.borrow_watched();
            (metrics.purged.map(|id| id.index), metrics.snapshot.map(|id| id.index), metrics.state.is_leader())
        };
        // Fewer entries are not worth a write.
        let least = purged.unwrap_or(0) + config.log_keep_entries / 8;
        let by_entries = durable.checked_sub(config.log_keep_entries).filter(|index| *index >= least);
        let through = by_entries.max(self.log.behind_last(config.log_keep_bytes)).min(snapshot);
        let hold = match (store.copies.need_the_log(), leads) {
            (true, _) => Hold::Copy,
            (false, true) => Hold::Followers { purged },
            (false, false) => Hold::Nobody,
        };
        if store.purges.ask(through, hold)
            && let Some(index) = through
        {
            raft.trigger().purge_log(index).await.ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_copy_a_follower_has_as_long_to_catch_up_as_that_took() {
        let (purges, behind) = (Purges::default(), Hold::Followers { purged: None });
        assert!((1..100).all(|_| !purges.ask(Some(5), Hold::Copy)));
        assert!(purges.ask(Some(1000), behind));
        assert!((1..100).all(|_| !purges.ask(Some(2000), behind) && !purges.has_overtaken(0)));
        assert!(purges.ask(Some(2000), behind));
        assert_eq!([999, 1000].map(|matched| purges.has_overtaken(matched)), [true, false]);
    }
}
