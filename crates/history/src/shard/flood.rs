//! Chores that somebody waits for, when there are far more than one piece: timers at midnight, or a backlog that a new leader reads.
//!
//! Such a shard queues at the node's turnstile for each further piece. Unlike the time slots of the sweep that leaves no core idle.
//! See `docs/rfd/0028-floods.md`.

use base::Timestamp;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt as _};

use super::leader::{Leader, Stop};
use crate::table::timer::Lane;

/// What a piece of a chore has left.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Remains {
    Nothing,
    /// Cells to look at, of which the last ones had little. That is soon over, and a new leader should not have to queue for it.
    Cells,
    /// The piece was full.
    Flood,
}

/// Of one shard. It holds up all others unless [`Flood::passed`] is awaited: only the loop may keep it.
#[derive(Default)]
pub(super) struct Flood {
    /// One at most. In a set it has its own waker: no commit or request cuts its yield short.
    passing: FuturesUnordered<BoxFuture<'static, ()>>,
    is_of_timers: bool,
    is_of_tasks: bool,
    /// Since the last piece. Each may have armed a timer or taken a task, and a busy node must keep up with that.
    pub(super) requests: usize,
}

impl Flood {
    pub(super) fn is_queued(&self) -> bool {
        !self.passing.is_empty()
    }

    /// They wait for the turnstile, and need not wake the shard.
    pub(super) fn holds_timers(&self) -> bool {
        self.is_of_timers && self.is_queued()
    }

    /// The same for the search.
    pub(super) fn holds_tasks(&self) -> bool {
        self.is_of_tasks && self.is_queued()
    }

    /// None if it is not queued. It stays in the queue when this is dropped.
    pub(super) async fn passed(&mut self) -> Option<()> {
        self.passing.next().await
    }
}

impl Leader {
    /// One piece of the search and one of the timers, unless they have to wait. Says whether there is another one that need not queue.
    pub(super) fn search_and_fire(&mut self, flood: &mut Flood, now: Timestamp) -> Result<bool, Stop> {
        let piece = self.context.config.timers_per_turn_max;
        let may_go_on = !flood.is_queued() || flood.requests >= piece;
        let requests = if may_go_on { std::mem::take(&mut flood.requests) } else { 0 };
        let mut has_cells = false;
        if may_go_on || !flood.is_of_tasks {
            let remains = self.scan_pending()?;
            (flood.is_of_tasks, has_cells) = (remains == Remains::Flood, remains == Remains::Cells);
        }
        if may_go_on || !flood.is_of_timers {
            let has_rows = self.timers.scan_slice(Lane::Timer, &*self.context.kv, now)?;
            flood.is_of_timers = self.fire_due(Lane::Timer, piece.max(requests))?;
            has_cells |= has_rows && !flood.is_of_timers;
        }
        match (flood.is_of_timers || flood.is_of_tasks, flood.is_queued()) {
            (true, false) => flood.passing.push(self.context.gates.chores.pass()),
            (false, true) => flood.passing.clear(),
            (true, true) | (false, false) => {}
        }
        Ok(has_cells)
    }
}
