//! Group 0: what every node of the cluster knows. Its leader decides changes one after
//! the other; every node keeps a copy in memory, fed by what is applied to the KV.

mod proposer;
mod record;
mod roster;
mod table;

use std::sync::{Arc, RwLock};

use base::ShardId;
use storage::{Batch, Kv};
use tokio::sync::{broadcast, watch};

/// Messages of `proto/perpetuo/cluster/v1`.
pub(crate) mod proto {
    #![expect(unreachable_pub, reason = "generated code")]
    include!(concat!(env!("OUT_DIR"), "/perpetuo.cluster.v1.rs"));
}

pub(crate) use proposer::{Birth, Proposer};
pub(crate) use record::{from_record, to_record};
pub(crate) use roster::{joined, keep_joined, keep_roster, roster};
pub(crate) use table::{LoadError, Table, check_directory, directory, put_node};

use crate::dynamic::{self, Layer};
use crate::{Namespace, TaskQueueName, TaskQueueSettings};

/// The metadata group.
pub(crate) const GROUP: ShardId = ShardId(0);

/// Changes of task queues that wait for who follows them. One who has missed any has to look at all queues.
const QUEUE_CHANGES_MAX: usize = 256;

/// The `[start, end)` of everything that group 0 replicates. Cells end at `0x0fff`.
pub(crate) fn key_range() -> (Vec<u8>, Vec<u8>) {
    (vec![0xF0, 0x00], vec![0xF0, 0x01])
}

/// The node's copy of group 0.
pub(crate) struct Registry {
    table: RwLock<Table>,
    /// Counts changes of the copy.
    version: watch::Sender<u64>,
    queue_changes: broadcast::Sender<TaskQueueName>,
    pub(crate) dynamic: dynamic::Layers,
}

impl Registry {
    pub(crate) fn load(kv: &dyn Kv) -> Result<Arc<Self>, LoadError> {
        let table = Table::load(kv)?;
        let dynamic = dynamic::Layers::of_cluster(table.dynamic());
        let (version, queue_changes) = (watch::Sender::new(0), broadcast::Sender::new(QUEUE_CHANGES_MAX));
        Ok(Arc::new(Self { table: RwLock::new(table), version, queue_changes, dynamic }))
    }

    /// Takes over what was applied to the KV.
    pub(crate) fn apply(&self, batch: &Batch) {
        let mut table = self.table.write().expect("no panic while held");
        let touched = table.apply(batch);
        if touched.dynamic {
            self.dynamic.set(Layer::Cluster, table.dynamic());
        }
        drop(table);
        for queue in touched.task_queues {
            // Nobody follows them yet while the node starts.
            let _ = self.queue_changes.send(queue);
        }
        self.version.send_modify(|version| *version += 1);
    }

    /// Nothing else may be locked in it: a change that waits for it keeps out those who read the
    /// table under that other lock, and nobody goes on.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&Table) -> T) -> T {
        read(&self.table.read().expect("no panic while held"))
    }

    pub(crate) fn by_name(&self, name: &str) -> Option<Arc<Namespace>> {
        self.read(|table| table.by_name(name).cloned())
    }

    pub(crate) fn by_id(&self, id: &str) -> Option<Arc<Namespace>> {
        self.read(|table| table.by_id(id).cloned())
    }

    pub(crate) fn task_queue(&self, namespace_id: &str, name: &str) -> Option<Arc<TaskQueueSettings>> {
        self.read(|table| table.task_queue(namespace_id, name).cloned())
    }

    pub(crate) fn queue_changes(&self) -> broadcast::Receiver<TaskQueueName> {
        self.queue_changes.subscribe()
    }

    pub(crate) fn version(&self) -> watch::Receiver<u64> {
        self.version.subscribe()
    }
}
