//! What one replica knows of copies of its state: the one that it sends to followers whose
//! log is too old, and the one that it receives.
//!
//! A view that is being sent is kept, so that a transfer whose stream broke goes on where it
//! was. Meanwhile the log is not purged: it has to go on where the view ends.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use base::NodeId;
use tokio::time::{Instant, sleep_until};

use crate::machine::Store;
use crate::replica;
use crate::snapshot::SnapshotView;
use crate::types::LogId;

/// How long a view is kept after the last sign of somebody who receives it.
const KEEP: Duration = Duration::from_secs(60);

/// The copies of one replica.
#[derive(Default)]
pub(crate) struct Copies {
    sending: Mutex<Option<Sending>>,
    /// Bytes of an incoming copy so far; 0 when there is none.
    pub(crate) received: AtomicU64,
}

struct Sending {
    view: Arc<SnapshotView>,
    /// When somebody last took a part of it.
    moved: Instant,
    /// Bytes so far, by receiver.
    sent: BTreeMap<u64, u64>,
}

/// Copies of a group's state that are under way from or to this replica.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CopyStatus {
    /// Bytes that each of these nodes has received so far.
    pub sent_bytes: BTreeMap<NodeId, u64>,
    /// Bytes that this replica has received so far of a copy that is not complete.
    pub received_bytes: Option<u64>,
}

impl Copies {
    fn sending(&self) -> MutexGuard<'_, Option<Sending>> {
        self.sending.lock().expect("no panic while held")
    }

    /// The view that is being sent, or a new one; `None` when nothing is applied yet.
    pub(crate) fn view(&self, store: &Store) -> Result<Option<Arc<SnapshotView>>, io::Error> {
        let mut sending = self.sending();
        if let Some(kept) = sending.as_ref().filter(|kept| kept.moved.elapsed() < KEEP) {
            return Ok(Some(Arc::clone(&kept.view)));
        }
        *sending = SnapshotView::open(store)?.map(|view| Sending {
            view: Arc::new(view),
            moved: Instant::now(),
            sent: BTreeMap::new(),
        });
        Ok(sending.as_ref().map(|kept| Arc::clone(&kept.view)))
    }

    /// Lets go of a view that nobody takes, such as the one that Raft asks for at each start. It holds on to all files
    /// that the node's store had then.
    pub(crate) fn forget_stale(&self) {
        self.sending().take_if(|kept| kept.moved.elapsed() >= KEEP);
    }

    /// Whether the log has to stay as it is, since somebody has a part of the view.
    pub(crate) fn need_the_log(&self) -> bool {
        self.forget_stale();
        self.sending().as_ref().is_some_and(|kept| !kept.sent.is_empty())
    }

    /// The log begins behind `through` now. What ends before that leads nowhere: who gets it needs the next
    /// one at once, and would be given the same.
    pub(crate) fn log_is_purged(&self, through: LogId) {
        self.sending().take_if(|kept| kept.view.record.log_id < Some(through));
    }

    /// `node` has so many bytes of `view`.
    pub(crate) fn moved(&self, view: &SnapshotView, node: u64, bytes: u64) {
        if let Some(kept) = self.sending().as_mut().filter(|kept| std::ptr::eq(&*kept.view, view)) {
            kept.moved = Instant::now();
            kept.sent.insert(node, bytes);
        }
    }

    /// `node` has all of `view`. The last one to have it lets go of it.
    pub(crate) fn arrived(&self, view: &SnapshotView, node: u64) {
        let mut sending = self.sending();
        if let Some(kept) = sending.as_mut().filter(|kept| std::ptr::eq(&*kept.view, view)) {
            kept.sent.remove(&node);
            if kept.sent.is_empty() {
                *sending = None;
            }
        }
    }

    pub(crate) fn status(&self) -> CopyStatus {
        let sent = self.sending().as_ref().map(|kept| kept.sent.clone()).unwrap_or_default();
        let received = self.received.load(Ordering::Relaxed);
        CopyStatus {
            sent_bytes: sent.into_iter().map(|(node, bytes)| (replica::node(node), bytes)).collect(),
            received_bytes: (received > 0).then_some(received),
        }
    }
}

/// Spaces out what a node sends of all copies together: not faster than configured, and at least
/// two thirds of the time nothing, so that copies take what busy machines have left.
pub(crate) struct Pace {
    bytes_per_second: u64,
    free_at: Mutex<Instant>,
}

impl Pace {
    pub(crate) fn new(bytes_per_second: u64) -> Arc<Self> {
        Arc::new(Self { bytes_per_second: bytes_per_second.max(1), free_at: Mutex::new(Instant::now()) })
    }

    /// Ready when these bytes have had their time, and a pause twice as long as it `took` to send them.
    pub(crate) async fn spend(&self, bytes: u64, took: Duration) {
        let time = Duration::from_micros(bytes.saturating_mul(1_000_000) / self.bytes_per_second).max(2 * took);
        let until = {
            let mut free_at = self.free_at.lock().expect("no panic while held");
            *free_at = (*free_at).max(Instant::now()) + time;
            *free_at
        };
        sleep_until(until).await;
    }
}
