//! One beat for all groups of a node, in the place of a timer of each: heartbeats that leave together travel together.
//!
//! With each pulse a leader that is awake sends one, unless entries do as well. See `docs/rfd/0024-pulse.md`.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use openraft::rt::WatchReceiver as _;
use tokio::task::unconstrained;
use tokio::time::{MissedTickBehavior, interval};

use crate::handler::Receiver;

/// Beats once in each `period`, until there are no `replicas` any more.
pub(crate) async fn beat(replicas: impl Fn() -> Option<Vec<Arc<Receiver>>>, period: Duration) {
    let mut pulses = interval(period);
    pulses.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        pulses.tick().await;
        let Some(replicas) = replicas() else { return };
        for replica in replicas.iter().filter(|replica| replica.sleeper.trust().is_none()) {
            if replica.raft.server_metrics().borrow_watched().state.is_leader() {
                replica.send_heartbeat(period / 2);
            }
        }
    }
}

impl Receiver {
    /// Raft is not even woken if all followers have answered what was sent within `silence_max`.
    fn send_heartbeat(&self, silence_max: Duration) {
        let is_needed = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            let mut followers = metrics.heartbeat.iter().flatten().filter(|(id, _)| **id != self.node);
            followers.any(|(_, acked)| acked.is_none_or(|acked| self.sleeper.clock.elapsed(*acked) >= silence_max))
        };
        if is_needed {
            // One group whose queue is full must not cost all others their heartbeats.
            let _ = unconstrained(self.raft.trigger().heartbeat()).now_or_never();
        }
    }
}
