//! Where things live: cells on shards, shards and task-queue partitions on nodes. Pure.

pub(crate) mod leaders;
pub(crate) mod plan;
pub(crate) mod record;

use api::internal::PartitionKey;
use base::{Cell, CellRange, NodeId, ShardId, placement_hash};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The cells of every history shard; shard ids count from 1, 0 is the metadata group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ShardMap {
    shards: Vec<(ShardId, CellRange)>,
}

impl ShardMap {
    /// `count` equal shards.
    pub(crate) fn even(count: u32) -> Self {
        let shards = (0..count).map(|index| (ShardId(index + 1), CellRange::part(index, count))).collect();
        Self { shards }
    }

    pub(crate) fn shards(&self) -> &[(ShardId, CellRange)] {
        &self.shards
    }

    pub(crate) fn cells(&self, shard: ShardId) -> Option<CellRange> {
        self.shards.binary_search_by_key(&shard, |(id, _)| *id).ok().map(|at| self.shards[at].1)
    }

    /// Those that have any of these cells.
    pub(crate) fn shards_in(&self, cells: CellRange) -> impl Iterator<Item = ShardId> {
        let first = self.shards.partition_point(|(_, range)| range.end <= cells.start);
        self.shards[first..].iter().take_while(move |(_, range)| range.start < cells.end).map(|(shard, _)| *shard)
    }

    pub(crate) fn shard_of(&self, cell: Cell) -> ShardId {
        let at = self.shards.partition_point(|(_, range)| range.end <= cell.index());
        self.shards[at].0
    }
}

/// The keys of a shard in the KV: those that begin with one of its cells.
pub(crate) fn key_range(cells: CellRange) -> (Vec<u8>, Vec<u8>) {
    (cells.start.to_be_bytes().to_vec(), cells.end.to_be_bytes().to_vec())
}

/// The node that a partition belongs to: the one whose hash with it is the highest.
/// When a node leaves, only its own partitions move.
pub(crate) fn owner(partition: &PartitionKey, nodes: &[NodeId]) -> Option<NodeId> {
    if let [only] = nodes {
        return Some(*only);
    }
    let key = hash(partition);
    nodes.iter().copied().max_by_key(|node| (score(key, *node), *node))
}

/// Orders nodes for a numbered thing, differently for each: see the elections.
pub(crate) fn rank(number: u64, node: NodeId, nodes: &[NodeId]) -> usize {
    let mine = (score(number, node), node);
    nodes.iter().filter(|&&other| (score(number, other), other) > mine).count()
}

fn score(key: u64, node: NodeId) -> u64 {
    xxh3_64_with_seed(&key.to_be_bytes(), node.0)
}

fn hash(partition: &PartitionKey) -> u64 {
    let PartitionKey { namespace_id, task_queue, kind, partition, sticky } = partition;
    let length = |text: &str| (text.len() as u64).to_be_bytes();
    placement_hash([
        &length(namespace_id),
        namespace_id.as_bytes(),
        &length(task_queue),
        task_queue.as_bytes(),
        &kind.to_be_bytes(),
        &partition.to_be_bytes(),
        &[u8::from(*sticky)],
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_cell_has_the_shard_that_contains_it() {
        for count in [1, 3, 4, 64, 4096] {
            let map = ShardMap::even(count);
            assert_eq!(map.shards().len(), count as usize);
            for &(shard, range) in map.shards() {
                assert!(range.cells().all(|cell| map.shard_of(cell) == shard));
                assert_eq!(map.cells(shard), Some(range));
                assert!(map.shards_in(range).eq([shard]));
            }
            assert_eq!(map.cells(ShardId(count + 1)), None);
        }
    }

    #[test]
    fn cells_are_in_all_shards_that_they_overlap() {
        let shards = |start, end| ShardMap::even(4).shards_in(CellRange { start, end }).map(|shard| shard.0).collect();
        let found: [Vec<u32>; 3] = [shards(1023, 1025), shards(1500, 1501), shards(0, 4096)];
        assert_eq!(found, [vec![1, 2], vec![2], vec![1, 2, 3, 4]]);
    }

    fn partition(queue: u32) -> PartitionKey {
        PartitionKey { namespace_id: "ns".into(), task_queue: format!("queue-{queue}"), ..PartitionKey::default() }
    }

    #[test]
    fn partitions_spread_and_move_only_from_a_node_that_left() {
        let nodes = [NodeId(1), NodeId(2), NodeId(3)];
        let mut owned = [0; 3];
        for queue in 0..300 {
            let before = owner(&partition(queue), &nodes).unwrap();
            owned[before.0 as usize - 1] += 1;
            let after = owner(&partition(queue), &nodes[..2]).unwrap();
            assert!(before == after || before == NodeId(3));
        }
        assert!(owned.iter().all(|&count| count > 70), "{owned:?}");
        assert_eq!(owner(&partition(0), &[]), None);
    }

    /// Nodes of two versions must find the same owner: never edit the numbers.
    #[test]
    fn the_hash_of_a_partition_is_fixed() {
        let key =
            |task_queue| PartitionKey { namespace_id: "ns".into(), task_queue, kind: 1, partition: 2, sticky: true };
        assert_eq!([5, 300].map(|bytes| hash(&key("q".repeat(bytes)))), [0x4386_f1e7_195d_f384, 0xc309_e4d7_9c5d_233c]);
    }

    #[test]
    fn ranks_are_an_order() {
        let nodes = [NodeId(1), NodeId(2), NodeId(3)];
        for number in 0..20 {
            let mut ranks = nodes.map(|node| rank(number, node, &nodes));
            ranks.sort_unstable();
            assert_eq!(ranks, [0, 1, 2]);
        }
    }
}
