//! A few seats, and who waits for them: a semaphore whose waiters choose their places.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::oneshot;
use tokio::time::Instant;

/// See the module.
pub(super) struct Line(Mutex<State>);

struct State {
    /// None while somebody waits.
    free: usize,
    /// By their places, and then as they came. Who has given up is passed over when it is the first.
    waiting: BTreeMap<(Instant, u64), oneshot::Sender<Seat>>,
    arrivals: u64,
}

/// Goes to the first in its line when it is dropped, also by one who gave up before it knew of it.
pub(super) struct Seat(Option<Arc<Line>>);

impl Line {
    pub(super) fn new(seats: usize) -> Arc<Self> {
        Arc::new(Self(Mutex::new(State { free: seats, waiting: BTreeMap::new(), arrivals: 0 })))
    }

    /// Stands in line as if it came at that time.
    pub(super) async fn seat(self: &Arc<Self>, place: Instant) -> Seat {
        let given = {
            let mut state = self.locked();
            if state.free > 0 {
                state.free -= 1;
                return Seat(Some(Arc::clone(self)));
            }
            let ((giver, given), arrival) = (oneshot::channel(), state.arrivals);
            state.arrivals += 1;
            state.waiting.insert((place, arrival), giver);
            given
        };
        given.await.expect("nobody is taken out of the line without a seat")
    }

    #[cfg(test)]
    pub(super) fn free(&self) -> usize {
        self.locked().free
    }

    fn locked(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Who gets a seat that was left. None: it is free now.
    fn next(&self) -> Option<oneshot::Sender<Seat>> {
        let mut state = self.locked();
        let first = state.waiting.pop_first();
        state.free += usize::from(first.is_none());
        first.map(|(_, giver)| giver)
    }
}

impl Seat {
    pub(super) fn is_of(&self, line: &Arc<Line>) -> bool {
        self.0.as_ref().is_some_and(|own| Arc::ptr_eq(own, line))
    }

    pub(super) fn is_waited_for(&self) -> bool {
        self.0.as_ref().is_some_and(|line| !line.locked().waiting.is_empty())
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        let Some(line) = self.0.take() else { return };
        while let Some(giver) = line.next() {
            let Err(mut refused) = giver.send(Self(Some(Arc::clone(&line)))) else { return };
            // Else it would go on from its own `drop`, one call deeper for each who has given up.
            refused.0 = None;
        }
    }
}
