//! Bounds the old entries that are on their way to a node, of all groups together.
//!
//! A node that returns lacks entries of every group. Sent as fast as each group could, they would stand for seconds before
//! all else in the stream between the two: heartbeats, gossip, and the requests of clients.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use base::NodeId;
use openraft::base::BoxFuture;
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};

/// What a follower works through in some tens of milliseconds, and 40 MB a second where a round trip takes 50.
pub(crate) const WINDOW_BYTES: u32 = 2 << 20;

/// Those of one node, to each other one.
#[derive(Default)]
pub(crate) struct Windows(Mutex<BTreeMap<NodeId, Arc<Semaphore>>>);

/// Where the requests of one group wait for their turn, one at a time.
pub(crate) struct Gate<T> {
    window: Arc<Semaphore>,
    waiting: Option<(T, BoxFuture<'static, Result<Share, AcquireError>>)>,
}

/// Of a window, until it is dropped.
pub(crate) type Share = OwnedSemaphorePermit;

impl Windows {
    pub(crate) fn gate<T>(&self, node: NodeId) -> Gate<T> {
        let mut windows = self.0.lock().expect("no panic while held");
        let window = windows.entry(node).or_insert_with(|| Arc::new(Semaphore::new(WINDOW_BYTES as usize)));
        Gate { window: Arc::clone(window), waiting: None }
    }
}

impl<T> Gate<T> {
    /// A request that is larger than the window takes all of it.
    pub(crate) fn enter(&mut self, request: T, bytes: u64) {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(WINDOW_BYTES);
        self.waiting = Some((request, Box::pin(Arc::clone(&self.window).acquire_many_owned(bytes))));
    }

    /// `None` when nobody waits.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<(T, Share)>> {
        let Some((_, turn)) = &mut self.waiting else { return Poll::Ready(None) };
        let share = ready!(turn.as_mut().poll(cx)).expect("a window is never closed");
        Poll::Ready(self.waiting.take().map(|(request, _)| (request, share)))
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    #[test]
    fn groups_take_turns_to_one_node_and_hold_up_nothing_to_another() {
        let windows = Windows::default();
        let mut gates = [1, 1, 1, 2].map(|node| windows.gate(NodeId(node)));
        gates.iter_mut().zip([1, u64::MAX, 1, 1]).for_each(|(gate, bytes)| gate.enter((), bytes));
        let mut passed = || gates.each_mut().map(|gate| gate.poll(&mut Context::from_waker(Waker::noop())));
        // Each round is over, and has given back its shares, before the next.
        let rounds = [(); 3].map(|()| passed().map(|poll| matches!(poll, Poll::Ready(Some(_)))));
        assert_eq!(rounds, [[true, false, false, true], [false, true, false, false], [false, false, true, false]]);
    }
}
