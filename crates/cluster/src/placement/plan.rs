//! Which copy of which shard goes where next. Pure: what is in, the next steps out.
//!
//! | what is wrong, most urgent first | what helps |
//! |---|---|
//! | a copy is on its way to a node that died or is to leave | it is given up |
//! | a copy was to leave, and one that stays is on a node that is dead for long | it stays in its place |
//! | a copy is on a node that is to leave, or is dead for long | another node gets one in its place |
//! | too few copies | one more |
//! | too many copies | the worst of them go |
//! | more copies in one zone than there must be | one moves to another zone |
//! | a node has two copies more than another one | one moves |
//!
//! At most one step per shard, and the next one only when that is done; so whatever goes wrong in
//! between is seen by the next plan. No step takes a copy away before its successor votes, and
//! nothing moves that would not be better for it: a plan for a cluster that is well is empty.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use base::{NodeId, Planted, Reached, ShardId};

/// A node that can have copies.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Site {
    pub(crate) id: NodeId,
    /// What fails together. Nodes that do not say are in one zone.
    pub(crate) zone: String,
    /// All its copies are to go elsewhere.
    pub(crate) is_leaving: bool,
    pub(crate) health: Health,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Health {
    Live,
    /// Alive, and no place for more: it drains, or has no room.
    Full,
    /// Dead, and likely to come back.
    Away,
    /// Dead for so long that its copies are replaced.
    Lost,
}

/// How a node stands to a shard of which it has, gets or loses a copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Standing {
    Voter,
    /// On its way: votes once it has caught up.
    Incoming,
    /// Leaves once the incoming ones vote.
    Outgoing,
}

/// The copies of one shard.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Copies {
    pub(crate) shard: ShardId,
    pub(crate) copies: Vec<(NodeId, Standing)>,
    /// How many there should be.
    pub(crate) wanted: usize,
    /// Whether they are a burden. The metadata is everywhere anyway, and only votes move.
    pub(crate) is_heavy: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Why {
    GivenUp,
    Replaced,
    TooFew,
    TooMany,
    Zones,
    Balance,
    /// An operator wants it.
    Asked,
}

impl fmt::Display for Why {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::GivenUp => "the node that was to get the copy is gone",
            Self::Replaced => "the node is to leave, or dead for long",
            Self::TooFew => "there are too few copies",
            Self::TooMany => "there are too many copies",
            Self::Zones => "one zone has more copies than it must",
            Self::Balance => "the node has more copies than others",
            Self::Asked => "an operator wants it",
        })
    }
}

/// What to do with one shard next.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Step {
    pub(crate) shard: ShardId,
    pub(crate) enters: Option<NodeId>,
    pub(crate) leaves: Vec<NodeId>,
    /// They were to leave, and stand so instead.
    pub(crate) stays: Vec<(NodeId, Standing)>,
    pub(crate) why: Why,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// Copies that may be on their way to one node.
    pub(crate) incoming_max: usize,
    /// Whether copies move that are safe where they are.
    pub(crate) is_rebalancing: bool,
}

/// Copies that may be on their way in a cluster of so many nodes. Each is work for who sends it and for who gets it,
/// and leaves as many nodes alone as it keeps busy.
fn under_way_max(nodes: usize) -> usize {
    (nodes / 2).max(1)
}

pub(crate) fn plan(sites: &[Site], shards: &[Copies], limits: Limits) -> Vec<Step> {
    let mut board = Board::new(sites, shards, limits);
    board.each(shards, Board::give_up);
    board.each(shards, Board::keep);
    board.each(shards, Board::replace);
    board.each(shards, Board::add);
    board.each(shards, Board::trim);
    if limits.is_rebalancing {
        board.each(shards, Board::spread);
        while let Some(step) = board.even_out(shards) {
            board.take(step, true);
        }
    }
    board.steps
}

impl Copies {
    fn with(&self, standing: Standing) -> impl Iterator<Item = NodeId> {
        self.copies.iter().filter(move |(_, is)| *is == standing).map(|(node, _)| *node)
    }

    fn has(&self, node: NodeId) -> bool {
        self.copies.iter().any(|(copy, _)| *copy == node)
    }

    fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.copies.iter().map(|(node, _)| *node)
    }

    fn is_at_rest(&self) -> bool {
        self.copies.iter().all(|(_, standing)| *standing == Standing::Voter)
    }
}

/// The cluster as it will be after the steps so far.
struct Board<'a> {
    sites: BTreeMap<NodeId, &'a Site>,
    limits: Limits,
    /// Copies that each node has or gets, those left out that leave.
    loads: BTreeMap<NodeId, usize>,
    incoming: BTreeMap<NodeId, usize>,
    busy: BTreeSet<ShardId>,
    steps: Vec<Step>,
}

impl<'a> Board<'a> {
    fn new(sites: &'a [Site], shards: &[Copies], limits: Limits) -> Self {
        let sites: BTreeMap<_, _> = sites.iter().map(|site| (site.id, site)).collect();
        let (mut loads, mut incoming) = (BTreeMap::new(), BTreeMap::new());
        for &(node, standing) in shards.iter().filter(|shard| shard.is_heavy).flat_map(|shard| &shard.copies) {
            *loads.entry(node).or_default() += usize::from(standing != Standing::Outgoing);
            *incoming.entry(node).or_default() += usize::from(standing == Standing::Incoming);
        }
        Self { sites, limits, loads, incoming, busy: BTreeSet::new(), steps: Vec::new() }
    }

    fn each(&mut self, shards: &[Copies], rule: impl Fn(&Self, &Copies) -> Option<Step>) {
        for shard in shards {
            if !self.busy.contains(&shard.shard)
                && let Some(step) = rule(self, shard)
            {
                self.take(step, shard.is_heavy);
            }
        }
    }

    fn take(&mut self, step: Step, is_heavy: bool) {
        if is_heavy {
            for node in &step.leaves {
                self.loads.entry(*node).and_modify(|load| *load = load.saturating_sub(1));
            }
            if let Some(node) = step.enters {
                *self.loads.entry(node).or_default() += 1;
                *self.incoming.entry(node).or_default() += 1;
            }
        }
        self.busy.insert(step.shard);
        self.steps.push(step);
    }

    /// A move to a node that cannot take part in it is undone.
    fn give_up(&self, shard: &Copies) -> Option<Step> {
        let is_hopeless = |node: NodeId| self.is_dead(node) || self.is_leaving(node);
        let leaves: Vec<NodeId> = shard.with(Standing::Incoming).filter(|node| is_hopeless(*node)).collect();
        let stays = shard.with(Standing::Outgoing).map(|node| (node, Standing::Voter)).collect();
        if !leaves.is_empty() {
            Reached::MoveGivenUp.note();
        }
        (!leaves.is_empty()).then_some(Step { shard: shard.shard, enters: None, leaves, stays, why: Why::GivenUp })
    }

    /// Who was to leave stays for one that is lost: it may be the copy that the group has in its stead.
    fn keep(&self, shard: &Copies) -> Option<Step> {
        let lost = shard.with(Standing::Voter).find(|node| self.health(*node) == Health::Lost)?;
        let is_due = self.has_majority(shard)
            && shard.with(Standing::Incoming).next().is_none()
            && shard.with(Standing::Outgoing).next().is_some()
            && shard.with(Standing::Outgoing).all(|node| self.health(node) != Health::Away);
        // It may have been given up on its way, before it had a whole copy.
        let alive = shard.with(Standing::Outgoing).filter(|node| !self.is_dead(*node));
        let stays = alive.map(|node| (node, Standing::Incoming)).collect();
        is_due.then_some(Step { shard: shard.shard, enters: None, leaves: vec![lost], stays, why: Why::Replaced })
    }

    fn replace(&self, shard: &Copies) -> Option<Step> {
        let from = shard.nodes().filter(|node| self.is_gone(*node)).max_by_key(|node| (self.health(*node), *node))?;
        // Of too many copies this one will be the first to go, unless the others are not all there.
        let is_spare = shard.copies.len() > shard.wanted && (self.is_dead(from) || self.alive(shard) > shard.wanted);
        let is_due = !is_spare && self.is_movable(shard);
        let enters = is_due.then(|| self.target(shard, Some(from))).flatten()?;
        Some(self.swap(shard, from, enters, Why::Replaced))
    }

    fn add(&self, shard: &Copies) -> Option<Step> {
        if shard.copies.len() >= shard.wanted || !self.is_movable(shard) {
            return None;
        }
        let enters = Some(self.target(shard, None)?);
        Some(Step { shard: shard.shard, enters, leaves: vec![], stays: vec![], why: Why::TooFew })
    }

    /// Those go first that are worth the least.
    fn trim(&self, shard: &Copies) -> Option<Step> {
        let surplus = shard.copies.len().checked_sub(shard.wanted).filter(|surplus| *surplus > 0)?;
        // Who is away may come back with a copy that is worth more than that of another one.
        let is_uncertain = shard.nodes().any(|node| self.health(node) == Health::Away && !self.is_leaving(node));
        if !self.is_movable(shard) {
            return None;
        }
        let mut left: Vec<NodeId> = shard.nodes().collect();
        let mut leaves = Vec::new();
        for _ in 0..surplus {
            let worth = |node: &NodeId| {
                (self.is_gone(*node), self.is_dead(*node), self.crowd(*node, &left), self.load(*node), *node)
            };
            let worst = left.iter().copied().max_by_key(worth)?;
            let alive = left.iter().filter(|node| !self.is_dead(**node)).count();
            let is_needed = !self.is_dead(worst) && alive <= shard.wanted;
            if is_uncertain && (is_needed || !self.is_gone(worst)) {
                break;
            }
            left.retain(|node| *node != worst);
            leaves.push(worst);
        }
        let step = Step { shard: shard.shard, enters: None, leaves, stays: vec![], why: Why::TooMany };
        Some(step).filter(|step| !step.leaves.is_empty())
    }

    fn spread(&self, shard: &Copies) -> Option<Step> {
        let copies: Vec<NodeId> = shard.nodes().collect();
        let from = copies.iter().copied().max_by_key(|node| (self.crowd(*node, &copies), self.load(*node), *node))?;
        let enters = self.is_well(shard).then(|| self.target(shard, Some(from))).flatten()?;
        let is_better = self.crowd(from, &copies) > self.crowd(enters, &copies) + 1;
        is_better.then(|| self.swap(shard, from, enters, Why::Zones))
    }

    /// One move from who has the most to who has the least, as far as they share a shard that
    /// may move.
    fn even_out(&self, shards: &[Copies]) -> Option<Step> {
        let mut by_load: Vec<(usize, NodeId)> =
            self.sites.keys().filter(|node| !self.is_gone(**node)).map(|node| (self.load(*node), *node)).collect();
        by_load.sort_unstable();
        for &(most, from) in by_load.iter().rev() {
            for &(_, to) in by_load.iter().take_while(|(least, _)| least + 2 <= most) {
                let moves = |shard: &&Copies| {
                    let copies: Vec<NodeId> = shard.nodes().collect();
                    let is_no_worse =
                        self.zone(from) == self.zone(to) || self.crowd(from, &copies) > self.crowd(to, &copies);
                    is_no_worse && shard.has(from) && !shard.has(to) && self.is_well(shard)
                };
                if self.is_open(to)
                    && let Some(shard) =
                        shards.iter().filter(|shard| shard.is_heavy && !self.busy.contains(&shard.shard)).find(moves)
                {
                    return Some(self.swap(shard, from, to, Why::Balance));
                }
            }
        }
        None
    }

    fn swap(&self, shard: &Copies, from: NodeId, to: NodeId, why: Why) -> Step {
        Step { shard: shard.shard, enters: Some(to), leaves: vec![from], stays: vec![], why }
    }

    /// Where one more copy serves best, once the one of `without` has left.
    fn target(&self, shard: &Copies, without: Option<NodeId>) -> Option<NodeId> {
        let rest: Vec<NodeId> = shard.nodes().filter(|node| Some(*node) != without).collect();
        let may = |node: &NodeId| !shard.has(*node) && (self.is_open(*node) || !shard.is_heavy && self.is_fit(*node));
        let nodes = self.sites.keys().copied().filter(may);
        nodes.min_by_key(|node| (self.crowd(*node, &rest), self.load(*node), *node))
    }

    fn is_movable(&self, shard: &Copies) -> bool {
        shard.is_at_rest() && self.has_majority(shard)
    }

    /// Nobody else can change who is of the group. Of a group that was recovered without its
    /// majority, those that were given up do not count.
    fn has_majority(&self, shard: &Copies) -> bool {
        let lost = shard.nodes().filter(|node| self.is_gone(*node) && self.is_dead(*node)).count();
        self.alive(shard) * 2 > shard.copies.len() - lost
    }

    fn is_well(&self, shard: &Copies) -> bool {
        shard.is_at_rest() && self.alive(shard) == shard.copies.len()
    }

    fn alive(&self, shard: &Copies) -> usize {
        shard.nodes().filter(|node| !self.is_dead(*node)).count()
    }

    fn is_dead(&self, node: NodeId) -> bool {
        self.health(node) >= Health::Away
    }

    fn is_open(&self, node: NodeId) -> bool {
        self.is_fit(node)
            && self.incoming.get(&node).is_none_or(|count| *count < self.limits.incoming_max)
            && self.under_way() < under_way_max(self.sites.len())
    }

    /// What waits for a node without room makes no work.
    fn under_way(&self) -> usize {
        self.incoming.iter().filter(|(node, _)| self.is_fit(**node)).map(|(_, count)| count).sum()
    }

    fn is_fit(&self, node: NodeId) -> bool {
        self.health(node) == Health::Live && !self.is_leaving(node)
    }

    fn is_gone(&self, node: NodeId) -> bool {
        self.is_leaving(node) || self.health(node) == Health::Lost
    }

    fn is_leaving(&self, node: NodeId) -> bool {
        self.sites.get(&node).is_none_or(|site| site.is_leaving)
    }

    fn health(&self, node: NodeId) -> Health {
        self.sites.get(&node).map_or(Health::Lost, |site| site.health)
    }

    fn load(&self, node: NodeId) -> usize {
        self.loads.get(&node).copied().unwrap_or_default()
    }

    fn zone(&self, node: NodeId) -> Option<&str> {
        self.sites.get(&node).map(|site| site.zone.as_str())
    }

    /// How many of `copies` are in the zone of the node.
    fn crowd(&self, node: NodeId, copies: &[NodeId]) -> usize {
        if Planted::OneZone.is_on() {
            return 0;
        }
        copies.iter().filter(|copy| self.zone(**copy) == self.zone(node)).count()
    }
}

#[cfg(test)]
mod tests;
