//! A busy shard applies several commits at once. Callers have their answers at commit, and the leader decides by what it
//! has in memory, so that mostly nobody waits for the store; and each round of the state machine costs more than the rows in it.
//!
//! ```text
//! applied ─▶ more is committed within NAP ─▶ the task naps until NAP is over, or until
//!                                              ├─ somebody waits for an entry
//!                                              ├─ enough is appended for one write
//!                                              └─ an entry is no proposal: a new leader, or other members
//! ```
//! The whole task of openraft's state machine naps, with its stages before ours. See `docs/rfd/0044-naps-and-gaps.md`.

use std::cell::Cell;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::task::ready;
use std::time::Duration;

use base::Reached;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use crate::types::{Entry, Payload};

/// From one write to the next, at most.
pub(crate) const NAP: Duration = Duration::from_millis(200);
/// More would save little, and its write would hold up a thread for longer than a sync takes.
const BYTES_MAX: usize = 64 << 10;
/// Counted for each entry at least, so that a nap is over long before the queue of the state machine is full.
const ENTRY_BYTES_MIN: usize = 1 << 10;

tokio::task_local! {
    static NEXT: Cell<Option<Nap>>;
}

/// Of one replica.
#[derive(Default)]
pub(crate) struct Naps {
    committed: AtomicU64,
    /// There is no nap until this entry is applied.
    wanted: AtomicU64,
    /// Appended since the last entry that was wanted for that reason, or since the last write.
    appended_bytes: AtomicUsize,
    alarm: Notify,
}

/// One that a task takes when there is more to apply.
struct Nap {
    naps: Arc<Naps>,
    applied: u64,
    until: Instant,
}

impl Naps {
    /// Everything up to this entry is applied as soon as it is committed.
    pub(crate) fn want(&self, index: u64) {
        if self.wanted.fetch_max(index, SeqCst) < index {
            self.alarm.notify_waiters();
        }
    }

    /// The replica is about to stop.
    pub(crate) fn end(&self) {
        self.want(u64::MAX);
    }

    pub(crate) fn note_appended(&self, entry: &Entry) {
        let bytes = match &entry.payload {
            Payload::Normal(command) => command.bytes.len().max(ENTRY_BYTES_MIN),
            Payload::Blank | Payload::Membership(_) => BYTES_MAX,
        };
        if self.appended_bytes.fetch_add(bytes, SeqCst) + bytes >= BYTES_MAX {
            self.appended_bytes.store(0, SeqCst);
            self.want(entry.log_id.index);
        }
    }

    pub(crate) fn note_committed(&self, index: u64) {
        self.committed.store(index, SeqCst);
    }

    /// By the task that has applied the log up to here. Without effect unless that runs in [`allow`].
    pub(crate) fn note_applied(self: &Arc<Self>, applied: u64) {
        self.appended_bytes.store(0, SeqCst);
        let nap = Nap { naps: Arc::clone(self), applied, until: Instant::now() + NAP };
        let _ = NEXT.try_with(|next| next.set(Some(nap)));
    }
}

impl Nap {
    /// Whatever else wakes the task goes on at once, and a replica to which nothing comes sets no timer.
    fn is_due(&self) -> bool {
        self.naps.committed.load(SeqCst) > self.applied
    }

    async fn take(self) {
        let Self { naps, applied, until } = self;
        loop {
            let alarm = naps.alarm.notified();
            if naps.wanted.load(SeqCst) > applied || Instant::now() >= until {
                return;
            }
            Reached::ApplyPutOff.note();
            if timeout_at(until, alarm).await.is_err() {
                return;
            }
        }
    }
}

/// Runs a task that may take naps.
pub(crate) fn allow<F: Future>(task: F) -> impl Future<Output = F::Output> {
    let mut task = Box::pin(task);
    let (mut next, mut napping): (Option<Nap>, Option<BoxFuture<'static, ()>>) = (None, None);
    let polls = poll_fn(move |cx| {
        if let Some(nap) = next.take_if(|nap| nap.is_due()) {
            napping = Some(nap.take().boxed());
        }
        if let Some(nap) = &mut napping {
            ready!(nap.as_mut().poll(cx));
            napping = None;
        }
        let polled = task.as_mut().poll(cx);
        next = NEXT.with(Cell::take).or(next.take());
        polled
    });
    NEXT.scope(Cell::new(None), polls)
}
