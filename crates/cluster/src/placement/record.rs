//! What group 0 says of the copies of a shard, and how steps change it. Pure.

use base::{NodeId, Planted, ShardId};

use super::plan::{Copies, Standing, Step};
use crate::metadata::proto::replica_record::State;
use crate::metadata::proto::{ReplicaRecord, ShardRecord};

/// Copies that are there from the founding.
pub(crate) fn founding(nodes: impl IntoIterator<Item = u64>) -> Vec<ReplicaRecord> {
    let replica = |node_id| ReplicaRecord { node_id, generation: 0, state: State::Voter.into() };
    nodes.into_iter().map(replica).collect()
}

/// The record once `step` is decided. A node that gets a copy again gets another replica.
pub(crate) fn after(record: &ShardRecord, step: &Step) -> ShardRecord {
    let mut next = ShardRecord { version: record.version + 1, ..record.clone() };
    for replica in &mut next.replicas {
        let node = NodeId(replica.node_id);
        if step.leaves.contains(&node) {
            replica.set_state(State::Outgoing);
        } else if let Some((_, standing)) = step.stays.iter().find(|(stays, _)| *stays == node) {
            replica.set_state(match standing {
                Standing::Voter => State::Voter,
                Standing::Incoming => State::Incoming,
                Standing::Outgoing => State::Outgoing,
            });
        }
    }
    if let Some(node) = step.enters {
        // Every node has a replica of the metadata, for ever; here it becomes a voter.
        next.last_generation += u32::from(record.shard_id != 0);
        let generation = if Planted::ReuseReplicaId.is_on() { 0 } else { next.last_generation };
        next.replicas.push(ReplicaRecord { node_id: node.0, generation, state: State::Incoming.into() });
    }
    next
}

/// The record once the group has become what it says.
pub(crate) fn settled(record: &ShardRecord) -> ShardRecord {
    let mut next = ShardRecord { version: record.version + 1, ..record.clone() };
    next.replicas.retain(|replica| replica.state() != State::Outgoing);
    next.replicas.iter_mut().for_each(|replica| replica.set_state(State::Voter));
    next
}

pub(crate) fn is_at_rest(record: &ShardRecord) -> bool {
    record.replicas.iter().all(|replica| replica.state() == State::Voter)
}

/// The record as the planner sees it.
pub(crate) fn copies(record: &ShardRecord, wanted: usize) -> Copies {
    let standing = |replica: &ReplicaRecord| match replica.state() {
        State::Voter => Standing::Voter,
        State::Incoming => Standing::Incoming,
        State::Outgoing => Standing::Outgoing,
    };
    Copies {
        shard: ShardId(record.shard_id),
        copies: record.replicas.iter().map(|replica| (NodeId(replica.node_id), standing(replica))).collect(),
        wanted,
        is_heavy: record.shard_id != 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::plan::Why;

    #[test]
    fn a_node_that_comes_back_has_another_replica() {
        let first = ShardRecord { shard_id: 3, version: 1, replicas: founding([1, 2, 3]), ..ShardRecord::default() };
        let step = |leaves: u64, enters: u64| Step {
            shard: ShardId(3),
            enters: Some(NodeId(enters)),
            leaves: vec![NodeId(leaves)],
            stays: vec![],
            why: Why::Asked,
        };
        let mut record = first.clone();
        for (at, step) in [step(3, 4), step(4, 3)].iter().enumerate() {
            let moving = after(&record, step);
            assert!(is_at_rest(&record) && !is_at_rest(&moving));
            assert_eq!((moving.replicas.len(), moving.version), (4, record.version + 1));
            record = settled(&moving);
            assert_eq!(record.replicas[2].generation, at as u32 + 1);
        }
        let nodes: Vec<_> = record.replicas.iter().map(|replica| (replica.node_id, replica.generation)).collect();
        assert_eq!(nodes, [(1, 0), (2, 0), (3, 2)]);
        // Undone, nothing is left of it.
        let undo =
            Step { enters: None, leaves: vec![NodeId(4)], stays: vec![(NodeId(3), Standing::Voter)], ..step(3, 4) };
        let undone = settled(&after(&after(&first, &step(3, 4)), &undo));
        assert_eq!(undone.replicas, first.replicas);
    }

    /// Node 4 was given up on its way, maybe before it had anything.
    #[test]
    fn who_stays_for_another_one_is_to_get_a_copy() {
        let replica = |node_id, state: State| ReplicaRecord { node_id, generation: 1, state: state.into() };
        let rest = [replica(1, State::Voter), replica(2, State::Voter)];
        let record = |third, fourth| ShardRecord {
            replicas: [&rest[..], &[replica(3, third), replica(4, fourth)]].concat(),
            ..ShardRecord::default()
        };
        let (leaves, stays) = (vec![NodeId(3)], vec![(NodeId(4), Standing::Incoming)]);
        let step = Step { shard: ShardId(3), enters: None, leaves, stays, why: Why::Replaced };
        let after = after(&record(State::Voter, State::Outgoing), &step);
        assert_eq!(after.replicas, record(State::Outgoing, State::Incoming).replicas);
    }
}
