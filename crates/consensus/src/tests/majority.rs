//! Whatever a group has been through, a majority is enough: one replica stays dead, and the others commit.
//!
//! Tests that heal everything before they ask for progress cannot see a group that waits for one of its replicas.

use std::collections::BTreeSet;
use std::time::Duration;

use base::{Entropy, NodeId, SeededEntropy, Term};
use openraft::rt::WatchReceiver;
use tokio::time::{sleep, timeout};

use super::harness::*;
use crate::{Former, Group, ProposeError, ReplicaId, Role};

const SEEDS: u64 = 100;
const NODES: u64 = 4;
/// Within one exchange, one heartbeat, an election, and until an idle group sleeps.
const PAUSES_MS: [u64; 6] = [0, 1, 50, 500, 2_000, 8_000];

/// A group to which things happen by chance.
struct Life {
    cluster: Cluster,
    entropy: SeededEntropy,
}

impl Life {
    fn below(&self, end: u64) -> u64 {
        self.entropy.next_u64() % end
    }

    fn node(&self) -> u64 {
        1 + self.below(NODES)
    }

    fn pause(&self) -> Duration {
        Duration::from_millis(PAUSES_MS[self.below(PAUSES_MS.len() as u64) as usize])
    }

    async fn begin(seed: u64) -> Self {
        let founders = if seed.is_multiple_of(2) { 1 } else { 3 };
        let mut life = Self { cluster: Cluster::seeded(founders, config(), seed), entropy: SeededEntropy::new(seed) };
        if founders > 1 && life.below(2) == 0 {
            life.cluster.net.silence_after(1, life.below(8) as u32);
        }
        for id in (1..=founders).rev() {
            life.cluster.restart(id).await;
        }
        for id in founders + 1..=NODES {
            life.cluster.add(ReplicaId { node: NodeId(id), generation: 1 }).await.unwrap();
        }
        life
    }

    /// Of those that believe to lead, the last.
    fn leader(&self) -> Option<(Term, u64)> {
        let led = |id| match *self.cluster.group(id).role().borrow() {
            Role::Leader { term, ready: true } => Some((term, id)),
            _ => None,
        };
        self.cluster.up().into_iter().filter_map(led).max()
    }

    async fn step(&mut self) {
        let (node, net) = (self.node(), &self.cluster.net);
        match self.below(10) {
            0 | 1 => {
                self.cluster.crash(node).await;
                sleep(self.pause()).await;
                self.cluster.restart(node).await;
            }
            2 => net.cut(node, self.node()),
            3 => net.silence_after(node, self.below(8) as u32),
            4 => net.heal(),
            // Refused, done or broken off half way: each is a past.
            _ => drop(timeout(self.pause(), self.ask_the_leader()).await),
        }
        sleep(self.pause()).await;
    }

    async fn ask_the_leader(&self) -> Result<(), ProposeError> {
        let Some((term, leader)) = self.leader() else { return Ok(()) };
        let group = self.cluster.group(leader);
        match self.below(4) {
            0 => write(&group, term).await,
            1 => group.transfer_leader(NodeId(self.node())).await,
            _ => {
                let mut voters = BTreeSet::new();
                for id in (1..=NODES).filter(|id| *id == leader || self.below(5) > 0) {
                    let replica = self.cluster.group(id).id();
                    group.add_learner(term, replica).await?;
                    voters.insert(replica);
                }
                group.change_voters(term, &voters, Former::Follows).await
            }
        }
    }

    /// Whether the others are a majority of each set of voters that any replica goes by.
    fn can_do_without(&self, id: u64) -> bool {
        let lost = self.cluster.group(id).id().to_raft();
        (1..=NODES).all(|node| {
            let metrics = self.cluster.group(node).shared.raft.metrics().borrow_watched().clone();
            let known = [metrics.membership_config, metrics.committed_membership_config];
            let mut sets = known.iter().flat_map(|known| known.membership().get_joint_config());
            sets.all(|voters| voters.len() > 2 || !voters.contains(&lost))
        })
    }

    async fn commit(&self) {
        loop {
            if let Some((term, leader)) = self.leader()
                && write(&self.cluster.group(leader), term).await.is_ok()
            {
                return;
            }
            sleep(Duration::from_millis(100)).await;
        }
    }
}

async fn write(group: &Group, term: Term) -> Result<(), ProposeError> {
    let seq = group.next_seq(term).await?;
    group.propose(proposal(term, seq, put("key", "value"))).await.map(drop)
}

/// Returns whether it was the leader that died.
async fn live(seed: u64) -> bool {
    let mut life = Life::begin(seed).await;
    for _ in 0..life.below(16) {
        life.step().await;
    }
    // Time goes on only when all have done what they can, and their metrics tell it.
    sleep(Duration::from_millis(1)).await;
    let leader = life.leader();
    if let Some((term, leader)) = leader {
        // Who misses the last entry cannot be elected, which may leave only one that can.
        life.cluster.net.cut(leader, life.node());
        if life.below(2) == 0 {
            drop(timeout(life.pause(), write(&life.cluster.group(leader), term)).await);
        }
    }
    let leader = leader.map(|(_, id)| id);
    let dead = leader.into_iter().chain(1..=NODES).find(|id| life.can_do_without(*id));
    if let Some(dead) = dead {
        life.cluster.crash(dead).await;
    }
    life.cluster.net.heal();
    if timeout(PATIENCE, life.commit()).await.is_err() {
        let groups = life.cluster.up().into_iter().map(|id| life.cluster.group(id));
        let left: Vec<_> = groups.map(|group| (group.id(), group.status(), group.members())).collect();
        panic!("seed {seed}: nothing is committed without node {dead:?}: {left:?}");
    }
    dead.is_some() && dead == leader
}

#[test]
fn a_majority_commits_whatever_came_before() {
    // A runtime each, with which the tasks of a seed end.
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    let leaders_lost = (0..SEEDS).filter(|seed| runtime().block_on(live(*seed))).count();
    assert!(leaders_lost as u64 > SEEDS / 4, "only {leaders_lost} runs lost their leader");
}
