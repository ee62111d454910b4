//! How far the logs of a node are purged. An entry goes once it is durable in the state, unless a follower lacks it: what
//! that one has missed is usually far less than a copy of the state. The leader tells the others, since they may lead next.
//!
//! ```text
//!   purged │ lacking, kept within the node's budget │ not durable in the state yet │
//!      keep_from
//! ```
//! Beyond the budget Raft is asked to purge anyway, and puts that off while a follower that answers needs any of it. If each
//! checkpoint asked for more, one that stays behind would hold up all purging for ever. So no more is asked for until the last is
//! done. A follower that is slower than the log grows is *overtaken* in the end: its stream is broken, and it gets a copy.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::join_all;
use openraft::LogIdOptionExt as _;
use openraft::metrics::RaftMetrics;
use openraft::rt::WatchReceiver as _;
use tokio::time::timeout;

use crate::host::Replica;
use crate::types::{LogId, TypeConfig};

/// Checkpoints for which any follower may hold up a purge.
const PATIENCE_MIN: u32 = 16;
/// A state machine that is busy for longer has its log purged the next time.
const SNAPSHOT_WAIT: Duration = Duration::from_secs(1);

/// Of one replica.
#[derive(Default)]
pub(crate) struct Purges {
    /// The first entry that some follower lacks, as the leader said last.
    keep_from: AtomicU64,
    /// Where the copies end that followers have installed. Raft hears of that a moment later.
    copied: Mutex<BTreeMap<u64, Option<LogId>>>,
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

/// What is in the log of a replica, and durable in its state.
struct Purgeable {
    entries: Range<u64>,
    /// The end of them that some follower lacks.
    lacking: Range<u64>,
    hold: Hold,
}

impl Purges {
    pub(crate) fn keep_from(&self) -> u64 {
        self.keep_from.load(Ordering::Relaxed)
    }

    /// 0 is from a leader that does not know yet, or of a version that does not tell.
    pub(crate) fn hear(&self, keep_from: u64) {
        if keep_from > 0 {
            self.keep_from.store(keep_from, Ordering::Relaxed);
        }
    }

    /// Who leads works out what it tells.
    pub(crate) fn note_followers(&self, metrics: &RaftMetrics<TypeConfig>) {
        let Some(followers) = &metrics.replication else { return };
        let mut copied = lock(&self.copied);
        copied.retain(|_, through| *through >= metrics.purged);
        let matched = followers.iter().map(|(id, matched)| copied.get(id).copied().flatten().max(*matched));
        let lacking = matched.filter_map(|matched| first_lacking(matched, metrics.purged, metrics.current_term));
        self.keep_from.store(lacking.min().unwrap_or(0), Ordering::Relaxed);
    }

    pub(crate) fn note_copied(&self, follower: u64, through: Option<LogId>) {
        lock(&self.copied).insert(follower, through);
    }

    pub(crate) fn count_checkpoint(&self) {
        let mut last = lock(&self.last);
        last.age = last.age.saturating_add(1);
    }

    pub(crate) fn has_overtaken(&self, matched: u64) -> bool {
        matched < self.overdue.load(Ordering::Relaxed)
    }

    /// Says whether Raft is to be asked for the purge `through`.
    fn ask(&self, through: u64, hold: Hold) -> bool {
        let mut last = lock(&self.last);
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
        *last = Asked { through: last.through.max(Some(through)), age: 0, patience: last.age.max(PATIENCE_MIN) };
        true
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no panic while held")
}

/// Purges the logs of all `replicas` of a node, but for `budget` bytes that followers lack.
pub(crate) async fn purge_logs(replicas: &[Replica], budget: u64) {
    let purgeable: Vec<_> = replicas.iter().map(Replica::purgeable).collect();
    let bytes = replicas.iter().zip(&purgeable).map(|(replica, of)| replica.log().bytes(of.lacking.clone()));
    let bytes: Vec<_> = bytes.collect();
    let bytes_max = kept_bytes_max(&bytes, budget);
    let purges = replicas.iter().zip(purgeable).zip(bytes).filter_map(|((replica, of), bytes)| {
        // The rest of a log is of no use without its beginning.
        let end = if bytes <= bytes_max { of.lacking.start } else { of.entries.end };
        (of.entries.start < end).then(|| replica.purge(end - 1, of.hold))
    });
    join_all(purges).await;
}

/// Beyond the budget all logs go that are not short. One by one, the last would stay for as long as it takes to fill the budget
/// alone, and be moved from segment to segment all that time.
fn kept_bytes_max(bytes: &[u64], budget: u64) -> u64 {
    if bytes.iter().sum::<u64>() <= budget { budget } else { budget / 2 / bytes.len() as u64 }
}

/// The first entry that is of use to a follower which has `matched` the leader of `term`. None is, if it needs a copy anyway.
fn first_lacking(matched: Option<LogId>, purged: Option<LogId>, term: u64) -> Option<u64> {
    match matched {
        Some(_) => (matched >= purged).then(|| matched.next_index()),
        // It has not answered this leader yet, and so has nothing of this term.
        None => purged.is_none_or(|id| id.leader_id.term < term).then(|| purged.next_index()),
    }
}

impl Replica {
    fn purgeable(&self) -> Purgeable {
        let (raft, store) = (&self.group.shared.raft, &self.group.shared.store);
        // First: a copy that is over by now is among those that were noted.
        let is_copying = store.copies.need_the_log();
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let purged = metrics.purged;
        store.purges.note_followers(&metrics);
        let start = purged.next_index();
        let end = store.durable.borrow().as_ref().and_then(|meta| meta.last_log_id).next_index().max(start);
        let hold = match (is_copying, metrics.state.is_leader()) {
            (true, _) => Hold::Copy,
            (false, true) => Hold::Followers { purged: purged.index() },
            (false, false) => Hold::Nobody,
        };
        Purgeable { entries: start..end, lacking: store.purges.keep_from().clamp(start, end)..end, hold }
    }

    async fn purge(&self, through: u64, hold: Hold) {
        let (raft, store) = (&self.group.shared.raft, &self.group.shared.store);
        let mut metrics = raft.metrics();
        // Raft purges only what is in a snapshot. To ask it fails only when the group has stopped.
        if metrics.borrow_watched().snapshot.index() < Some(through) && raft.trigger().snapshot().await.is_err() {
            return;
        }
        let built = async {
            while metrics.borrow_watched().snapshot.index() < Some(through) {
                metrics.changed().await.ok()?;
            }
            Some(())
        };
        if timeout(SNAPSHOT_WAIT, built).await == Ok(Some(())) && store.purges.ask(through, hold) {
            raft.trigger().purge_log(through).await.ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::log_id;

    #[test]
    fn after_a_copy_a_follower_has_as_long_to_catch_up_as_that_took() {
        let (purges, behind) = (Purges::default(), Hold::Followers { purged: None });
        let after_a_checkpoint = |through, hold| {
            purges.count_checkpoint();
            purges.ask(through, hold)
        };
        assert!((1..100).all(|_| !after_a_checkpoint(5, Hold::Copy)));
        assert!(after_a_checkpoint(1000, behind));
        assert!((1..100).all(|_| !after_a_checkpoint(2000, behind) && !purges.has_overtaken(0)));
        assert!((1..100).all(|_| !purges.ask(2000, behind)), "a log that does not grow overtakes nobody");
        assert!(after_a_checkpoint(2000, behind));
        assert_eq!([999, 1000].map(|matched| purges.has_overtaken(matched)), [true, false]);
    }

    #[test]
    fn beyond_the_budget_only_short_logs_stay() {
        let kept = |budget| [28, 0, 40, 30, 2].map(|bytes| bytes <= kept_bytes_max(&[28, 0, 40, 30, 2], budget));
        assert_eq!(kept(100), [true; 5]);
        assert_eq!(kept(99), [false, true, false, false, true]);
        assert_eq!(kept(0), [false, true, false, false, false]);
    }

    #[test]
    fn nothing_is_kept_for_a_follower_that_needs_a_copy_anyway() {
        let purged = Some(log_id(2, 10));
        let of = |matched| first_lacking(Some(log_id(2, matched)), purged, 2);
        assert_eq!([9, 10, 15].map(of), [None, Some(11), Some(16)]);
        assert_eq!([2, 3].map(|term| first_lacking(None, purged, term)), [None, Some(11)]);
        assert_eq!(first_lacking(None, None, 2), Some(0));
    }
}
