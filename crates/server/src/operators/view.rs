//! What the reports of all nodes come to: who lives, who leads, and what is missing. Pure.

use std::collections::{BTreeMap, BTreeSet};

use consensus::CAUGHT_UP_LAG_MAX;

use crate::admin::proto::{GetClusterStatusResponse, GetStatusResponse, NodeStatus, ShardStatus};

/// Entries that a copy may lack before anybody should wonder.
const BEHIND_MAX: u64 = 10_000;
const CATCHING_UP: &str = "still catching up:";

/// The cluster as the nodes that answered describe it.
#[derive(Clone, Debug)]
pub(super) struct Cluster {
    /// Whose list of nodes this is.
    pub(super) asked: u64,
    pub(super) nodes: Vec<Node>,
    pub(super) shards: Vec<Shard>,
    /// The group of the cluster's own facts: namespaces, nodes, where shards are.
    pub(super) facts: Shard,
}

#[derive(Clone, Debug)]
pub(super) struct Node {
    pub(super) known: NodeStatus,
    /// What it does, in its own word; `dead` or `silent` when it says nothing.
    pub(super) state: String,
    pub(super) leads: usize,
    pub(super) copies: usize,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Shard {
    pub(super) id: u32,
    pub(super) leader: Option<u64>,
    pub(super) term: u64,
    pub(super) voters: BTreeSet<u64>,
    pub(super) learners: BTreeSet<u64>,
    /// By node, of those that answered.
    pub(super) copies: BTreeMap<u64, ShardStatus>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, clap::ValueEnum)]
pub(super) enum Problem {
    /// So many copies are gone that nothing can be written.
    NoMajority,
    /// Nobody leads it at the moment.
    NoLeader,
    /// A copy is gone.
    UnderReplicated,
    /// A copy is far behind.
    Lagging,
}

impl Problem {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::NoMajority => "no-majority",
            Self::NoLeader => "no-leader",
            Self::UnderReplicated => "under-replicated",
            Self::Lagging => "lagging",
        }
    }
}

impl Cluster {
    pub(super) fn of(response: GetClusterStatusResponse) -> Self {
        let reports = &response.reports;
        let shard = |&id| Shard::of(id, reports, |report| report.shards.iter().find(|shard| shard.shard == id));
        let shards: Vec<Shard> = response.shards.iter().map(shard).collect();
        let facts = Shard::of(0, reports, |report| report.facts.as_ref());
        let node = |known: NodeStatus| {
            let report = reports.iter().find(|report| report.node_id == known.id);
            let state = match report {
                Some(report) => report.phase.clone(),
                None if known.alive => "silent".to_owned(),
                None => "dead".to_owned(),
            };
            Node {
                state,
                leads: shards.iter().filter(|shard| shard.leader == Some(known.id)).count(),
                copies: shards.iter().filter(|shard| shard.copies.contains_key(&known.id)).count(),
                known,
            }
        };
        Self { asked: response.asked_node, nodes: response.nodes.into_iter().map(node).collect(), shards, facts }
    }

    fn groups(&self) -> impl Iterator<Item = &Shard> {
        self.shards.iter().chain([&self.facts])
    }

    /// Whether a group lacks a leader that has the majority to elect one.
    pub(super) fn is_electing(&self) -> bool {
        self.groups().any(|group| group.has(Problem::NoLeader) && !group.has(Problem::NoMajority))
    }

    /// Nodes that say nothing.
    pub(super) fn missing(&self) -> Vec<u64> {
        let is_missing = |node: &&Node| node.state == "dead" || node.state == "silent";
        self.nodes.iter().filter(is_missing).map(|node| node.known.id).collect()
    }

    /// How many more nodes may be lost, whichever they are. None: something has stopped already.
    fn spare(&self) -> Option<usize> {
        let spare = |shard: &Shard| shard.up_to_date().count().checked_sub(shard.majority());
        self.groups().map(spare).min().unwrap_or_default()
    }

    pub(super) fn health(&self) -> Health {
        let stopped = |shard: &&Shard| shard.has(Problem::NoMajority) || shard.has(Problem::NoLeader);
        let stopped_shards = self.shards.iter().filter(stopped).count();
        let is_under = |shard: &&Shard| shard.has(Problem::UnderReplicated);
        Health {
            shards: self.shards.len(),
            stopped: stopped_shards,
            without_majority: self.shards.iter().filter(|shard| shard.has(Problem::NoMajority)).count(),
            under_replicated: self.shards.iter().filter(is_under).count(),
            facts_stopped: stopped(&&self.facts),
            facts_under: is_under(&&self.facts),
            missing: self.missing(),
            lagging: self.groups().flat_map(Shard::lagging).collect(),
            spare: self.spare(),
        }
    }

    /// Why a node must not be stopped now.
    pub(super) fn harm_of_stopping(&self, node: u64) -> Option<String> {
        if !self.nodes.iter().any(|known| known.known.id == node) {
            return Some(format!("there is no node {node}"));
        }
        let health = self.health();
        if health.stopped > 0 || health.facts_stopped {
            return Some(format!("the cluster is not well already: {}", health.sentence()));
        }
        let needs = |shard: &&Shard| {
            shard.is_alive(node) && shard.up_to_date().filter(|other| *other != node).count() < shard.majority()
        };
        let (stopped, facts) = (self.shards.iter().filter(needs).count(), needs(&&self.facts));
        let harm = match (stopped, facts) {
            (0, false) => return None,
            (0, true) => format!("without node {node} the cluster's own facts have no majority"),
            (stopped, _) => format!("without node {node}, {stopped} of {} shards have no majority", self.shards.len()),
        };
        Some(harm + &clause(CATCHING_UP, &health.lagging))
    }
}

impl Shard {
    fn of<'a>(
        id: u32,
        reports: &'a [GetStatusResponse],
        find: impl Fn(&'a GetStatusResponse) -> Option<&'a ShardStatus>,
    ) -> Self {
        let copies: BTreeMap<u64, ShardStatus> =
            reports.iter().filter_map(|report| Some((report.node_id, find(report)?.clone()))).collect();
        // Who is ahead knows best who has a copy.
        let newest = copies.values().max_by_key(|copy| (copy.term, copy.applied_index)).cloned().unwrap_or_default();
        let leader = copies.iter().find(|(_, copy)| copy.role == "leader" && copy.term == newest.term);
        Self {
            id,
            leader: leader.map(|(node, _)| *node),
            term: newest.term,
            voters: newest.voters.iter().copied().collect(),
            learners: newest.learners.iter().copied().collect(),
            copies,
        }
    }

    fn majority(&self) -> usize {
        self.voters.len() / 2 + 1
    }

    fn is_alive(&self, node: u64) -> bool {
        self.voters.contains(&node) && self.copies.contains_key(&node)
    }

    /// Voters that answered.
    fn live(&self) -> usize {
        self.voters.iter().filter(|voter| self.copies.contains_key(voter)).count()
    }

    /// Voters that answered, and are far behind. Nothing is committed with them until they have caught up.
    fn lagging(&self) -> impl Iterator<Item = u64> {
        self.voters.iter().copied().filter(|voter| self.is_far_behind(*voter) == Some(true))
    }

    /// The other voters that answered.
    fn up_to_date(&self) -> impl Iterator<Item = u64> {
        self.voters.iter().copied().filter(|voter| self.is_far_behind(*voter) == Some(false))
    }

    fn is_far_behind(&self, node: u64) -> Option<bool> {
        Some(self.committed().saturating_sub(self.copies.get(&node)?.last_log_index) > CAUGHT_UP_LAG_MAX)
    }

    pub(super) fn committed(&self) -> u64 {
        self.copies.values().map(|copy| copy.committed_index).max().unwrap_or_default()
    }

    /// Entries that the slowest copy has still to apply.
    pub(super) fn behind(&self) -> u64 {
        let slowest = self.copies.values().map(|copy| copy.applied_index).min().unwrap_or_default();
        self.committed().saturating_sub(slowest)
    }

    fn has(&self, problem: Problem) -> bool {
        match problem {
            Problem::NoMajority => self.live() < self.majority(),
            // A leader that has lost the majority may not know it yet.
            Problem::NoLeader => self.leader.is_none(),
            Problem::UnderReplicated => self.live() < self.voters.len(),
            Problem::Lagging => self.behind() > BEHIND_MAX,
        }
    }

    pub(super) fn problems(&self) -> Vec<Problem> {
        let all = [Problem::NoMajority, Problem::NoLeader, Problem::UnderReplicated, Problem::Lagging];
        all.into_iter().filter(|&problem| self.has(problem)).collect()
    }
}

/// One verdict over everything.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Health {
    pub(super) shards: usize,
    pub(super) stopped: usize,
    without_majority: usize,
    pub(super) under_replicated: usize,
    facts_stopped: bool,
    facts_under: bool,
    missing: Vec<u64>,
    lagging: BTreeSet<u64>,
    spare: Option<usize>,
}

impl Health {
    pub(super) fn is_good(&self) -> bool {
        self.word() == "healthy"
    }

    pub(super) fn word(&self) -> &'static str {
        if self.stopped > 0 || self.facts_stopped {
            "unavailable"
        } else if self.under_replicated > 0 || self.facts_under || !self.missing.is_empty() || !self.lagging.is_empty()
        {
            "degraded"
        } else {
            "healthy"
        }
    }

    pub(super) fn sentence(&self) -> String {
        let Self { shards, stopped, without_majority, missing, lagging, spare, .. } = self;
        let missing = clause("no answer from", missing) + &clause(CATCHING_UP, lagging);
        if *without_majority > 0 {
            return format!("{without_majority} of {shards} shards have lost the majority of their copies{missing}");
        }
        if *stopped > 0 {
            return format!("{stopped} of {shards} shards have no leader{missing}");
        }
        if self.facts_stopped {
            return format!("the cluster's own facts have no leader: nothing about it can be changed{missing}");
        }
        match spare {
            None | Some(0) => {
                format!("all {shards} shards have leaders, and the loss of one more node may stop some{missing}")
            }
            Some(spare) => format!("all {shards} shards have leaders, and {spare} more node(s) may be lost{missing}"),
        }
    }
}

/// What a sentence goes on with, if there are any such nodes.
fn clause<'a>(words: &str, nodes: impl IntoIterator<Item = &'a u64>) -> String {
    let nodes: Vec<_> = nodes.into_iter().map(|id| format!("node {id}")).collect();
    if nodes.is_empty() { String::new() } else { format!("; {words} {}", nodes.join(", ")) }
}

#[cfg(test)]
mod tests;
