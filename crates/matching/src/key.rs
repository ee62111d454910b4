//! Which partition, as an ordered map key.

use std::collections::BTreeMap;

use api::internal::{PartitionKey, TaskKind};
use base::placement_hash;
use cluster::TaskQueueName;
use temporalio_protos::temporal::api::enums::v1::TaskQueueType;

/// [`PartitionKey`] with an order; equal keys mean the same partition.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Key {
    // Compared in this order. A poll looks for its partition some ten times, and the names are elsewhere in memory.
    pub activity: bool,
    pub sticky: bool,
    pub partition: u32,
    /// Of the names.
    hash: u64,
    pub task_queue: String,
    pub namespace_id: String,
}

/// A [`Key`] without its names. Keys that share one are neighbours, and there are next to none.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Stem {
    activity: bool,
    sticky: bool,
    partition: u32,
    hash: u64,
}

impl Key {
    /// Of the first partition, for workflow tasks.
    fn named(namespace_id: String, task_queue: String) -> Self {
        let hash = placement_hash([namespace_id.as_bytes(), task_queue.as_bytes()]);
        Self { activity: false, sticky: false, partition: 0, hash, task_queue, namespace_id }
    }

    /// The sticky queue of a worker; it has one partition, of workflow tasks.
    pub(crate) fn sticky(namespace_id: &str, task_queue: &str) -> Self {
        Self { sticky: true, ..Self::named(namespace_id.to_owned(), task_queue.to_owned()) }
    }

    pub(crate) fn stem(&self) -> Stem {
        Stem { activity: self.activity, sticky: self.sticky, partition: self.partition, hash: self.hash }
    }

    pub(crate) fn task_queue_type(&self) -> TaskQueueType {
        if self.activity { TaskQueueType::Activity } else { TaskQueueType::Workflow }
    }

    pub(crate) fn to_proto(&self) -> PartitionKey {
        let kind = if self.activity { TaskKind::Activity } else { TaskKind::Workflow };
        PartitionKey {
            namespace_id: self.namespace_id.clone(),
            task_queue: self.task_queue.clone(),
            kind: kind.into(),
            partition: self.partition,
            sticky: self.sticky,
        }
    }
}

impl From<PartitionKey> for Key {
    fn from(key: PartitionKey) -> Self {
        let activity = key.kind() == TaskKind::Activity;
        let PartitionKey { namespace_id, task_queue, partition, sticky, .. } = key;
        Self { activity, sticky, partition, ..Self::named(namespace_id, task_queue) }
    }
}

pub(crate) fn with_stem<T>(all: &BTreeMap<Key, T>, stem: Stem) -> impl Iterator<Item = (&Key, &T)> {
    let Stem { activity, sticky, partition, hash } = stem;
    let first = Key { activity, sticky, partition, hash, task_queue: String::new(), namespace_id: String::new() };
    all.range(first..).take_while(move |(key, _)| key.stem() == stem)
}

/// Those of a queue that is not sticky, without a look at those of others.
pub(crate) fn of_queue<T>(all: &BTreeMap<Key, T>, queue: &TaskQueueName) -> Vec<Key> {
    let key =
        |activity, partition| Key { activity, partition, ..Key::named(queue.namespace_id.clone(), queue.name.clone()) };
    let mut found = Vec::new();
    for activity in [false, true] {
        let mut next = Some(0);
        while let Some(partition) = next {
            let wanted = key(activity, partition);
            next = match all.range(&wanted..).next().map(|(first, _)| first) {
                Some(first) if first.activity != activity || first.sticky => None,
                // The numbers between are of no queue.
                Some(first) if first.partition > partition => Some(first.partition),
                Some(first) => {
                    found.extend((*first == wanted).then_some(wanted));
                    partition.checked_add(1)
                }
                None => None,
            };
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stem_has_all_keys_of_its_hash_and_no_others() {
        let [one, other] = ["p", "q"].map(|name| Key::sticky("n", name));
        let twin = Key { task_queue: "r".to_owned(), ..one.clone() };
        let all = BTreeMap::from([(Key { activity: true, ..one.clone() }, 0), (one.clone(), 1), (twin, 2), (other, 3)]);
        assert_eq!(with_stem(&all, one.stem()).map(|(_, number)| *number).collect::<Vec<_>>(), [1, 2]);
    }

    #[test]
    fn the_keys_of_a_queue_are_found_among_any_others() {
        let key = |activity, sticky, partition, namespace_id: &str, task_queue: &str| Key {
            activity,
            sticky,
            partition,
            ..Key::named(namespace_id.to_owned(), task_queue.to_owned())
        };
        let own = [(false, 0), (false, 3), (true, 0), (true, 1), (true, u32::MAX)];
        let mut keys = own.map(|(activity, partition)| key(activity, false, partition, "n", "q")).to_vec();
        keys.extend([key(false, true, 0, "n", "q"), key(false, false, 0, "o", "q"), key(true, false, 1, "m", "q")]);
        keys.extend([key(false, false, 3, "n", "p"), key(false, false, 2, "n", "r"), key(true, false, 0, "n", "r")]);
        for subset in 0..1 << keys.len() {
            let chosen = |keys: &[Key]| -> Vec<Key> {
                keys.iter().enumerate().filter(|(at, _)| subset >> at & 1 == 1).map(|(_, key)| key.clone()).collect()
            };
            let all = chosen(&keys).into_iter().map(|key| (key, ())).collect();
            assert_eq!(of_queue(&all, &TaskQueueName::new("n", "q")), chosen(&keys[..own.len()]));
        }
    }
}
