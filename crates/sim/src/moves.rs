//! Nodes that come and go while faults strike. All of it follows from the seed.

use std::time::Duration;

use base::{NodeId, ShardId};
use cluster::Placement;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::Instant;

use crate::clock::elapsed;
use crate::record::Record;
use crate::run::FOUNDERS;

const ASK_TIMEOUT: Duration = Duration::from_secs(2);
const ASK_PAUSE: Duration = Duration::from_millis(400);

/// What changes in a run with one node more than it began with.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Moves {
    /// When the new node asks to be let in.
    pub(crate) joins_at: Duration,
    /// Which founder is to leave, and when. `None` in a run that may lose a disk: two copies less
    /// of three are not a minority.
    pub(crate) leaves: Option<(usize, Duration)>,
    /// When an operator moves a copy to the new node and back.
    pub(crate) moves_at: Duration,
    /// After which a dead node is replaced.
    pub(crate) patience: Duration,
}

impl Moves {
    /// In every second run.
    pub(crate) fn of(seed: u64, loses_disk: bool) -> Option<Self> {
        let mut rng = StdRng::seed_from_u64(seed ^ 0x6d6f_7665_7321_2121);
        let mut millis = |range: std::ops::Range<u64>| Duration::from_millis(rng.random_range(range));
        let joins_at = millis(0..8_000);
        let leaves_at = joins_at + millis(500..8_000);
        let (moves_at, patience) = (joins_at + millis(500..8_000), millis(1_500..8_000));
        let leaver = rng.random_range(0..FOUNDERS);
        let leaves = (!loses_disk && rng.random_bool(0.7)).then_some((leaver, leaves_at));
        rng.random_bool(0.5).then_some(Self { joins_at, leaves, moves_at, patience })
    }

    /// What operators do by way of node `index`.
    pub(crate) async fn operate(self, placement: Placement, index: usize, record: &Record) {
        let leave = async {
            let Some((leaver, at)) = self.leaves.filter(|(leaver, _)| *leaver != index) else { return };
            sleep_until(at).await;
            let node = NodeId(leaver as u64 + 1);
            while let Err(error) = placement.decommission(node, Instant::now() + ASK_TIMEOUT).await {
                record.trace(&format!("node {node} stays for now: {error}"));
                tokio::time::sleep(ASK_PAUSE).await;
            }
        };
        let shuffle = async {
            let new = NodeId(FOUNDERS as u64 + 1);
            for (turn, shard) in [(0, ShardId(1)), (1, ShardId(1)), (2, ShardId(2))] {
                sleep_until(self.moves_at + Duration::from_secs(2) * turn).await;
                let other = NodeId(index as u64 + 1);
                let (from, to) = if turn == 1 { (new, other) } else { (other, new) };
                // Refused more often than not: others move copies, too.
                let moved = placement.move_replica(shard, from, to, Instant::now() + ASK_TIMEOUT).await;
                record.trace(&format!("shard {shard} from node {from} to node {to}: {moved:?}"));
            }
        };
        tokio::join!(leave, shuffle);
    }
}

async fn sleep_until(at: Duration) {
    tokio::time::sleep(at.saturating_sub(elapsed())).await;
}
