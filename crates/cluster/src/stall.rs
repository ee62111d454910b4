//! A node whose disk is stalled would go on leading, and its shards would wait however well all others are. So it *stands
//! aside*: it speaks to no other node until its disk has caught up, and they go on as without a dead one. Handing over
//! would need the disk, for the votes. See `docs/rfd/0032-standing-aside.md`.
//!
//! ```text
//!         something has waited           for the other half, too, and all that time
//!         for half of the timeout        each of its groups had a sound majority
//! none ──────────────────────────▶ told ─────────────────────────────────────────▶ aside
//!   ▲                               │                                                │
//!   └───────────────────────────────┴────── nothing has waited so long ──────────────┘
//! ```

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use base::{NodeId, Reached};
use consensus::Host;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::liveness::Liveness;
use crate::peer::Peers;
use crate::replicas::Replicas;

/// In half of the timeout. Looks are counted, and not seconds: a process that was paused has not waited for its disk.
const LOOKS: u32 = 5;

/// How it is with the disk of a node that has peers. The numbers are those of the metric `perpetuo_disk_stall`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Stall {
    #[default]
    None = 0,
    /// The others know of it, and do not count on this node. When all are overloaded, all stay.
    Told = 1,
    Aside = 2,
}

pub(crate) struct StallWatch {
    pub(crate) this: NodeId,
    pub(crate) host: Host,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) liveness: Arc<Liveness>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) stall: watch::Sender<Stall>,
}

#[derive(Default)]
struct Judge {
    /// The numbers that were next at the last looks, the oldest first.
    ends: VecDeque<[u64; 2]>,
    /// Looks in a row at which the node was stalled, and not needed.
    dispensable: u32,
}

impl StallWatch {
    pub(crate) async fn run(self, timeout: Duration) {
        let mut judge = Judge::default();
        loop {
            sleep(timeout / (2 * LOOKS)).await;
            let now = judge.look(self.host.disk_waits(), || self.is_dispensable());
            if now == *self.stall.borrow() {
                continue;
            }
            self.liveness.report_stall(now != Stall::None);
            self.peers.stand_aside(now == Stall::Aside);
            let before = self.stall.send_replace(now);
            // Nothing is logged earlier: the line may go to the same disk.
            if now == Stall::Aside {
                Reached::StoodAside.note();
                tracing::error!(?timeout, "the disk is stalled, and this node stands aside");
            } else if before == Stall::Aside {
                tracing::warn!("the disk has caught up, and this node is back");
            }
        }
    }

    fn is_dispensable(&self) -> bool {
        let sound = self.liveness.sound();
        self.replicas.all().values().all(|replica| {
            let voters = replica.group.voters();
            !voters.contains(&self.this) || 2 * sound.iter().filter(|node| voters.contains(node)).count() > voters.len()
        })
    }
}

impl Judge {
    /// `waits` are those of [`Host::disk_waits`].
    fn look(&mut self, waits: [Range<u64>; 2], is_dispensable: impl FnOnce() -> bool) -> Stall {
        let then = if self.ends.len() == LOOKS as usize { self.ends.pop_front() } else { None };
        self.ends.push_back(waits.each_ref().map(|waits| waits.end));
        if !then.is_some_and(|ends| waits.iter().zip(ends).any(|(waits, end)| waits.start < end)) {
            self.dispensable = 0;
            return Stall::None;
        }
        // Who stands aside sees nobody.
        if self.dispensable <= LOOKS {
            self.dispensable = if is_dispensable() { self.dispensable + 1 } else { 0 };
        }
        if self.dispensable > LOOKS { Stall::Aside } else { Stall::Told }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A letter for each look. It is given the number of the look.
    fn story(waits: impl Fn(u64) -> Range<u64>, is_dispensable: impl Fn(u64) -> bool) -> String {
        let [of_log, of_store] = [0, 1].map(|which| {
            let mut judge = Judge::default();
            let look = |at| {
                let mut both = [0..0, 0..0];
                both[which] = waits(at);
                match judge.look(both, || is_dispensable(at)) {
                    Stall::None => '.',
                    Stall::Told => 't',
                    Stall::Aside => 'A',
                }
            };
            (0..20).map(look).collect::<String>()
        });
        assert_eq!(of_log, of_store);
        of_log
    }

    #[test]
    fn a_disk_is_stalled_by_the_age_of_what_waits() {
        let stuck = |at| if at < 15 { 7..8 } else { 8..8 };
        assert_eq!(story(stuck, |_| true), ".....tttttAAAAA.....");
        let busy = |at| 100 * at..100 * at + 500;
        assert_eq!(story(busy, |_| true), "....................");
        let ever_later = |at| 50 * at..100 * at + 1;
        assert_eq!(story(ever_later, |_| true), "..........tttttAAAAA");
    }

    #[test]
    fn a_node_stays_that_is_needed_or_was_lately() {
        assert_eq!(story(|_| 7..8, |_| false), ".....ttttttttttttttt");
        assert_eq!(story(|_| 7..8, |at| at != 9), ".....ttttttttttAAAAA");
        assert_eq!(story(|_| 7..8, |at| at <= 10), ".....tttttAAAAAAAAAA");
    }
}
