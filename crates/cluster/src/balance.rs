//! Spreads leaders over the nodes. After failures they pile up on few of them: who was
//! elected stays.
//!
//! Every node knows who should lead what (see [`crate::placement::leaders`]) and hands over what
//! it leads and another one should, as soon as that one is there and has been for a while.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{NodeId, ShardId, Term};
use tokio::time::Instant;

use crate::Services;
use crate::metadata::Registry;
use crate::metadata::proto::replica_record::State;
use crate::placement::leaders::{Assignment, Candidates};
use crate::replicas::Replicas;

/// How long a node must have been eligible before leaders go there: one that dies again at
/// once would take them with it.
const SETTLED_AFTER: Duration = Duration::from_secs(3);
/// How long a leader stays at least. Nodes that see each other differently would otherwise hand
/// it to and fro.
const TENURE: Duration = Duration::from_secs(2);
/// Leaders that one node hands over at a time. Each stops its group for some milliseconds.
const MOVES_MAX: usize = 4;

pub(crate) struct Balance {
    pub(crate) this: NodeId,
    pub(crate) services: Arc<Services>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) replicas: Arc<Replicas>,
}

impl Balance {
    /// Looks at what this node leads at every `interval`.
    pub(crate) async fn run(self, interval: Duration) {
        let mut ticks = tokio::time::interval(interval);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut eligible_since: BTreeMap<NodeId, Instant> = BTreeMap::new();
        let mut led_since: BTreeMap<ShardId, (Term, Instant)> = BTreeMap::new();
        let mut assignment = Assignment::default();
        loop {
            let now = ticks.tick().await;
            let is_old = |since: Instant, age| now.saturating_duration_since(since) >= age;
            let eligible = self.services.liveness.view().eligible.clone();
            eligible_since.retain(|node, _| eligible.contains(node));
            for node in eligible {
                eligible_since.entry(node).or_insert(now);
            }
            let replicas = self.replicas.all();
            let led: BTreeMap<ShardId, Term> =
                replicas.iter().filter_map(|(shard, replica)| Some((*shard, replica.led()?))).collect();
            led_since.retain(|shard, (term, _)| led.get(shard) == Some(term));
            for (&shard, &term) in &led {
                led_since.entry(shard).or_insert((term, now));
            }
            let settled = eligible_since.iter().filter(|(_, since)| is_old(**since, SETTLED_AFTER));
            let settled: Vec<NodeId> = settled.map(|(node, _)| *node).collect();
            let due = led_since.iter().filter(|(_, (_, since))| is_old(*since, TENURE)).map(|(shard, _)| *shard);
            for (shard, target) in self.moves(due, &settled, &mut assignment) {
                let Some(replica) = replicas.get(&shard) else { continue };
                match replica.group.transfer_leader(target).await {
                    Ok(()) => tracing::info!(%shard, %target, "leadership handed over to spread it"),
                    Err(error) => tracing::debug!(%shard, %target, %error, "leadership stays for now"),
                }
            }
        }
    }

    /// Which of the shards that this node leads another one of `nodes` should lead.
    fn moves(
        &self,
        led: impl Iterator<Item = ShardId>,
        nodes: &[NodeId],
        assignment: &mut Assignment,
    ) -> Vec<(ShardId, NodeId)> {
        let candidates = self.registry.read(|table| {
            let shards = table.shards().map(|record| {
                let voters = record.replicas.iter().filter(|replica| replica.state() == State::Voter);
                let voters = voters.map(|replica| NodeId(replica.node_id)).filter(|node| nodes.contains(node));
                Candidates { shard: ShardId(record.shard_id), nodes: voters.collect() }
            });
            shards.collect::<Vec<_>>()
        });
        let leaders = assignment.of(candidates);
        let moves = led.filter_map(|shard| Some((shard, *leaders.get(&shard)?)));
        moves.filter(|(_, leader)| *leader != self.this).take(MOVES_MAX).collect()
    }
}
