//! Who should lead which shard. Every node comes to the same answer from what all of them know,
//! so nobody has to count, or to tell others what it leads. Pure.

use std::collections::BTreeMap;

use base::{NodeId, ShardId};

use super::rank;

/// Who may lead a shard.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Candidates {
    pub(crate) shard: ShardId,
    pub(crate) nodes: Vec<NodeId>,
}

/// The last answer of [`assign`], whose cost grows faster than the shards. It is asked all the time, and seldom another.
#[derive(Default)]
pub(crate) struct Assignment {
    shards: Vec<Candidates>,
    leaders: BTreeMap<ShardId, NodeId>,
}

impl Assignment {
    pub(crate) fn of(&mut self, shards: Vec<Candidates>) -> &BTreeMap<ShardId, NodeId> {
        if shards != self.shards {
            *self = Self { leaders: assign(&shards), shards };
        }
        &self.leaders
    }
}

/// Each shard has an order of its own among its nodes, so that little changes when one of them
/// comes or goes. Where that leaves a node with two more than another one could have, one of them
/// goes there.
fn assign(shards: &[Candidates]) -> BTreeMap<ShardId, NodeId> {
    let first = |candidates: &Candidates| {
        let nodes = &candidates.nodes;
        let first = nodes.iter().copied().min_by_key(|node| rank(candidates.shard.0.into(), *node, nodes));
        first.map(|node| (candidates.shard, node))
    };
    let mut leaders: BTreeMap<ShardId, NodeId> = shards.iter().filter_map(first).collect();
    let mut counts: BTreeMap<NodeId, usize> =
        shards.iter().flat_map(|candidates| &candidates.nodes).map(|node| (*node, 0)).collect();
    for leader in leaders.values() {
        *counts.entry(*leader).or_default() += 1;
    }
    // Each turn evens something out, so it ends.
    loop {
        let gain = |candidates: &Candidates| {
            let from = leaders.get(&candidates.shard)?;
            let to = candidates.nodes.iter().min_by_key(|node| (counts[*node], **node))?;
            let gain = counts[from].checked_sub(counts[to] + 1).filter(|gain| *gain > 0)?;
            Some((gain, candidates.shard, *from, *to))
        };
        let Some((_, shard, from, to)) = shards.iter().filter_map(gain).max() else { return leaders };
        leaders.insert(shard, to);
        counts.entry(from).and_modify(|count| *count -= 1);
        counts.entry(to).and_modify(|count| *count += 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shards(count: u32, nodes: u64) -> Vec<Candidates> {
        let nodes: Vec<_> = (1..=nodes).map(NodeId).collect();
        (0..count).map(|id| Candidates { shard: ShardId(id), nodes: nodes.clone() }).collect()
    }

    fn counts(leaders: &BTreeMap<ShardId, NodeId>, nodes: u64) -> Vec<usize> {
        (1..=nodes).map(|node| leaders.values().filter(|leader| leader.0 == node).count()).collect()
    }

    #[test]
    fn everybody_leads_as_much_as_the_others() {
        for nodes in 1..9 {
            for count in [0, 1, 5, 64, 65, 257] {
                let leaders = assign(&shards(count, nodes));
                assert_eq!(leaders.len(), count as usize);
                let counts = counts(&leaders, nodes);
                assert!(counts.iter().max().unwrap() - counts.iter().min().unwrap() <= 1, "{counts:?}");
            }
        }
    }

    #[test]
    fn an_assignment_follows_its_candidates() {
        let mut assignment = Assignment::default();
        for (count, nodes) in [(0, 3), (9, 3), (9, 3), (9, 2), (10, 2)] {
            assert_eq!(*assignment.of(shards(count, nodes)), assign(&shards(count, nodes)));
        }
    }

    #[test]
    fn little_moves_when_a_node_goes() {
        let before = assign(&shards(64, 4));
        let after = assign(&shards(64, 3));
        let moved = before.iter().filter(|(shard, leader)| leader.0 != 4 && after[shard] != **leader).count();
        assert!(moved <= 16, "{moved} moved that had no reason to");
    }

    #[test]
    fn only_those_with_a_copy_lead() {
        let mut all = shards(30, 2);
        for (at, candidates) in all.iter_mut().enumerate().take(20) {
            candidates.nodes = vec![NodeId(1 + at as u64 % 2), NodeId(3)];
        }
        all.push(Candidates { shard: ShardId(99), nodes: vec![] });
        let leaders = assign(&all);
        assert!(all.iter().all(|one| leaders.get(&one.shard).is_none_or(|leader| one.nodes.contains(leader))));
        assert_eq!((leaders.len(), counts(&leaders, 3)), (30, vec![10; 3]));
    }
}
