//! A thread that has nothing else to do writes the log itself. That spares two wake-ups for each sync: the writer's, and
//! then its own. See `docs/rfd/0025-help.md`.
//!
//! ```text
//! writer's thread:  at work ─ idle, and help was offered ─▶ dozes: nobody wakes it, it looks after a while ─▶ at work
//!                                                             │ lends the writer
//! helper:                                                     └─▶ one small batch ─▶ gives it back
//! ```
//! Whatever may take long is left to the writer's thread: large batches, new segments, tidying up, and a slow disk.

use std::ops::ControlFlow;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use super::writer::Writer;
use super::{Shared, StopOnPanic, lock};

/// When threads help.
#[derive(Clone, Copy, Debug)]
pub struct HelpConfig {
    /// What a sync usually takes at most. A helper does nothing else meanwhile.
    pub sync_max: Duration,
    /// What no helper comes for waits so long at most.
    pub look: Duration,
}

/// For threads that submit to the log, and say each time that they run out of work whether they help. Does not keep the
/// log open.
pub struct Helper {
    pub(super) desk: Weak<Desk>,
    pub(super) config: HelpConfig,
}

/// Where the writer is while its thread dozes.
pub(super) struct Desk {
    shared: Arc<Shared>,
    /// Locked by who writes. A writer that has failed is not put back.
    lent: Mutex<Option<Writer>>,
}

impl Helper {
    /// Writes and syncs what waits, and calls its completions; or has the writer's thread do that. Small submissions
    /// wake nobody from now on, for as long as such calls keep coming.
    pub fn help(&self) {
        let Some(desk) = self.desk.upgrade() else { return };
        let Shared { queue, counters, .. } = &*desk.shared;
        if counters.usual_sync() > self.config.sync_max {
            return queue.rouse();
        }
        // A panic has stopped the log, which ends the node in good order. That needs this thread.
        if queue.offer_help(self.config.look) && !catch_unwind(AssertUnwindSafe(|| desk.write())).unwrap_or(false) {
            queue.rouse();
        }
    }

    /// Leaves what waits to the writer's thread, and what comes later.
    pub fn decline(&self) {
        if let Some(desk) = self.desk.upgrade() {
            desk.shared.queue.rouse();
        }
    }
}

impl Desk {
    pub(super) fn new(shared: Arc<Shared>) -> Arc<Self> {
        Arc::new(Self { shared, lent: Mutex::new(None) })
    }

    /// Lends the writer until its thread is needed, or for `look`. `None`: it has failed meanwhile.
    pub(super) fn doze(&self, writer: Writer, look: Duration) -> Option<Writer> {
        *lock(&self.lent) = Some(writer);
        self.shared.queue.doze(look);
        let writer = lock(&self.lent).take();
        self.shared.queue.set_writer_thread();
        writer
    }

    /// Says whether it did.
    fn write(&self) -> bool {
        let Ok(mut lent) = self.lent.try_lock() else { return false };
        let Some(mut writer) = lent.take() else { return false };
        let _guard = StopOnPanic(&self.shared);
        let ControlFlow::Continue(has_written) = writer.write_small() else { return false };
        *lent = Some(writer);
        has_written
    }
}
