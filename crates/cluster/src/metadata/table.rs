//! The rows of group 0, and the decisions over them. Pure: no group, no clock.
//!
//! ```text
//! f0 00 01                    ClusterRecord
//! f0 00 02 <namespace id>     NamespaceRecord
//! f0 00 03 <shard id: u32 BE> ShardRecord; 0 is group 0 itself, which has no cells
//! f0 00 04 <namespace id> 00 <queue name> TaskQueueRecord
//! f0 00 05 <node id: u64 BE>  NodeRecord
//! f0 00 09                    PlacementRecord
//! f0 00 10 <key>              DynamicRecord
//! f1 00 01                    DirectoryRecord, of this node alone
//! f1 00 02                    the mark of the log (see the storage crate)
//! f1 00 03                    Roster (of `internal/v1`), not replicated
//! f1 00 04 <node id: u64 BE>  that node's last start, as this node saw it: start, incarnation (u64 BE)
//! f1 00 05                    JoinResponse (of `internal/v1`), of a node that joined later
//! ```
//! Table ids are never reused.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use api::Error;
use base::{NodeId, ShardId};
use bytes::Bytes;
use prost::Message;
use storage::{Batch, Kv, KvError, Op, Scan, StoreId};
use temporalio_protos::temporal::api::enums::v1::NamespaceState;

use super::proto::metadata_request::Change;
use super::proto::{
    ClusterRecord, DirectoryRecord, DynamicRecord, JoinNode, NamespaceRecord, NodeRecord, NodeState, PlaceShard,
    PlacementRecord, SettleShard, ShardRecord, TaskQueueRecord, UpdateNamespace,
};
use super::{from_record, to_record};
use crate::placement::{ShardMap, record};
use crate::{Namespace, TaskQueueName, TaskQueueSettings, about, dynamic, task_queue};

const PREFIX: [u8; 2] = [0xF0, 0x00];
const CLUSTER: u8 = 1;
const NAMESPACE: u8 = 2;
const SHARD: u8 = 3;
const TASK_QUEUE: u8 = 4;
const NODE: u8 = 5;
const PLACEMENT: u8 = 9;
const DYNAMIC: u8 = 0x10;
const DIRECTORY_KEY: [u8; 3] = [0xF1, 0x00, 1];
/// Rows read at a time.
const PAGE: usize = 1000;

#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum LoadError {
    #[error(transparent)]
    Kv(#[from] KvError),
    #[error("metadata row {0:?} is damaged or of a later version")]
    Row(Bytes),
    #[error("{0}")]
    Mismatch(String),
}

/// Everything group 0 says.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Table {
    cluster: Option<ClusterRecord>,
    /// Every request asks these two. Their order is never seen.
    by_id: foldhash::HashMap<String, Arc<Namespace>>,
    by_name: foldhash::HashMap<String, Arc<Namespace>>,
    ids: BTreeSet<String>,
    /// The ids of those that are deleted, and not yet removed.
    deleted: BTreeSet<String>,
    shards: BTreeMap<u32, ShardRecord>,
    task_queues: task_queue::Settings,
    nodes: BTreeMap<u64, NodeRecord>,
    dynamic: BTreeMap<String, DynamicRecord>,
    placement: PlacementRecord,
}

/// What a batch has touched, of all that is too much to be looked through with each.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Touched {
    pub(crate) dynamic: bool,
    pub(crate) task_queues: Vec<TaskQueueName>,
}

impl Touched {
    fn note(&mut self, key: &[u8]) {
        match key.strip_prefix(&PREFIX) {
            Some([DYNAMIC, ..]) => self.dynamic = true,
            Some([TASK_QUEUE, rest @ ..]) => self.task_queues.extend(task_queue_of(rest)),
            _ => {}
        }
    }
}

/// What a change writes.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Row {
    Namespace(Box<NamespaceRecord>),
    /// None of this namespace, nor of its task queues.
    NoNamespace(String),
    TaskQueue(TaskQueueRecord),
    Node(NodeRecord),
    Cluster(ClusterRecord),
    Dynamic(DynamicRecord),
    Shard(ShardRecord),
    Placement(PlacementRecord),
}

impl Row {
    pub(crate) fn write(&self, batch: &mut Batch) {
        match self {
            Self::Namespace(record) => put_namespace(batch, record),
            Self::NoNamespace(id) => {
                batch.delete(key(NAMESPACE, id.as_bytes()));
                let queues = |after_id| key(TASK_QUEUE, &[id.as_bytes(), &[after_id]].concat());
                batch.delete_range(queues(0), queues(1));
            }
            Self::TaskQueue(record) => {
                batch.put(task_queue_key(&record.namespace_id, &record.name), record.encode_to_vec());
            }
            Self::Node(record) => put_node(batch, record),
            Self::Cluster(record) => batch.put(key(CLUSTER, &[]), record.encode_to_vec()),
            Self::Dynamic(record) => batch.put(key(DYNAMIC, record.key.as_bytes()), record.encode_to_vec()),
            Self::Shard(record) => put_shard(batch, record),
            Self::Placement(record) => batch.put(key(PLACEMENT, &[]), record.encode_to_vec()),
        }
    }
}

impl Table {
    pub(crate) fn load(kv: &dyn Kv) -> Result<Self, LoadError> {
        let mut table = Self::default();
        let mut scan = Scan::prefix(PREFIX.to_vec(), PAGE);
        loop {
            let page = kv.scan(&scan)?;
            let Some((last, _)) = page.last().cloned() else { return Ok(table) };
            for (key, value) in page {
                if !table.put(&key, &value) {
                    return Err(LoadError::Row(key));
                }
            }
            scan.start = Bound::Excluded(last);
        }
    }

    pub(crate) fn apply(&mut self, batch: &Batch) -> Touched {
        let mut touched = Touched::default();
        for op in &batch.ops {
            match op {
                Op::Put { key, value } => {
                    touched.note(key);
                    if !self.put(key, value) {
                        // The row is safe in the KV; a node of the right version reads it.
                        tracing::error!(?key, "metadata row is damaged or of a later version");
                    }
                }
                Op::Delete { key } => {
                    touched.note(key);
                    self.delete(key);
                }
                Op::DeleteRange { start, end } => {
                    for key in self.keys(start, end) {
                        touched.note(&key);
                        self.delete(&key);
                    }
                }
            }
        }
        touched
    }

    pub(crate) fn cluster(&self) -> Option<&ClusterRecord> {
        self.cluster.as_ref()
    }

    pub(crate) fn by_id(&self, id: &str) -> Option<&Arc<Namespace>> {
        self.by_id.get(id)
    }

    pub(crate) fn by_name(&self, name: &str) -> Option<&Arc<Namespace>> {
        self.by_name.get(name)
    }

    /// Those whose id comes after this one, in the order of their ids. No id is empty.
    pub(crate) fn namespaces_after(&self, id: &str) -> impl Iterator<Item = &Arc<Namespace>> {
        self.ids.range::<str, _>((Bound::Excluded(id), Bound::Unbounded)).map(|id| &self.by_id[id])
    }

    pub(crate) fn deleted_namespaces(&self) -> &BTreeSet<String> {
        &self.deleted
    }

    /// What to write for a change; `None` when it is there already, so that a caller who
    /// does not know the outcome of a change may ask again.
    pub(crate) fn decide(&self, change: Change) -> Result<Option<Row>, Error> {
        let row = match change {
            Change::RegisterNamespace(record) => Row::Namespace(Box::new(self.register(record)?)),
            Change::UpdateNamespace(UpdateNamespace { namespace, version }) => {
                let record = namespace.ok_or_else(|| Error::InvalidArgument("Namespace is not set.".to_owned()))?;
                Row::Namespace(Box::new(self.update(record, version)?))
            }
            Change::RemoveNamespace(removed) => {
                if self.by_id(&removed.id).is_some_and(|found| found.state != NamespaceState::Deleted) {
                    return Err(Error::FailedPrecondition("Namespace is not deleted.".to_owned()));
                }
                Row::NoNamespace(removed.id)
            }
            Change::UpdateTaskQueue(update) => Row::TaskQueue(task_queue::decide(&self.task_queues, update)?),
            Change::JoinNode(join) => Row::Node(self.join(join)?),
            Change::FinalizeUpgrade(_) => Row::Cluster(self.finalize()?),
            Change::SetDynamic(set) => Row::Dynamic(dynamic::record::decide(self.dynamic.get(&set.key), set)?),
            Change::ChangeNode(change) => Row::Node(self.change_node(change)?),
            Change::SetPlacement(record) => Row::Placement(record),
            Change::PlaceShard(PlaceShard { shard }) => Row::Shard(self.place(shard.unwrap_or_default())?),
            Change::MoveReplica(wish) => Row::Shard(self.move_replica(&wish)?),
            Change::SettleShard(SettleShard { shard_id, version }) => match self.shards.get(&shard_id) {
                Some(shard) if shard.version == version => Row::Shard(record::settled(shard)),
                _ => return Ok(None),
            },
        };
        Ok((!self.has(&row)).then_some(row))
    }

    pub(crate) fn has(&self, row: &Row) -> bool {
        match row {
            Row::Namespace(record) => self.by_id(&record.id).is_some_and(|stored| to_record(stored) == **record),
            Row::NoNamespace(id) => {
                self.by_id(id).is_none() && self.task_queues_from(id).next().is_none_or(|next| next.namespace_id != *id)
            }
            Row::TaskQueue(record) => self
                .task_queue(&record.namespace_id, &record.name)
                .is_some_and(|stored| task_queue::to_record(stored) == *record),
            Row::Node(record) => self.nodes.get(&record.id) == Some(record),
            Row::Cluster(record) => self.cluster.as_ref() == Some(record),
            Row::Dynamic(record) => self.dynamic.get(&record.key) == Some(record),
            Row::Shard(record) => self.shards.get(&record.shard_id) == Some(record),
            Row::Placement(record) => self.placement == *record,
        }
    }

    /// What is switched on.
    pub(crate) fn features(&self) -> Vec<String> {
        self.cluster.as_ref().map(|cluster| cluster.features.clone()).unwrap_or_default()
    }

    /// Everything that all nodes know is on from now on; what only some know must wait.
    fn finalize(&self) -> Result<ClusterRecord, Error> {
        let Some(mut cluster) = self.cluster.clone() else {
            return Err(Error::Unavailable("the cluster is not born yet".to_owned()));
        };
        let present = || self.nodes.values().filter(|node| node.state() != NodeState::Removed);
        for feature in present().flat_map(|node| &node.features).filter(|feature| !self.is_on(feature)) {
            if let Some(node) = present().find(|node| !node.features.contains(feature)) {
                let version = if node.version.is_empty() { "an older version" } else { &node.version };
                return Err(Error::FailedPrecondition(format!(
                    "node {} {:?} runs {version}, which does not know {feature:?}: upgrade it first",
                    node.id, node.name
                )));
            }
            if !cluster.features.contains(feature) {
                cluster.features.push(feature.clone());
            }
        }
        Ok(cluster)
    }

    pub(crate) fn is_on(&self, feature: &str) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| cluster.features.iter().any(|active| active == feature))
    }

    /// What operators set of the dynamic configuration.
    pub(crate) fn dynamic(&self) -> dynamic::Settings {
        dynamic::record::settings(self.dynamic.values())
    }

    pub(crate) fn node(&self, id: NodeId) -> Option<&NodeRecord> {
        self.nodes.get(&id.0)
    }

    /// All that are or were of the cluster, ordered by id.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &NodeRecord> {
        self.nodes.values()
    }

    pub(crate) fn node_of_store(&self, store: &[u8]) -> Option<&NodeRecord> {
        self.nodes.values().find(|node| node.store_id == store)
    }

    /// The same store is the same node, however often it asks. A new one gets the next id:
    /// records stay for ever, so that none is given twice.
    fn join(&self, join: JoinNode) -> Result<NodeRecord, Error> {
        let JoinNode { store_id, peer_address, about } = join;
        let describe = |record| match &about {
            Some(about) => about::describe(record, about, self.nodes.values()),
            None => Ok(record),
        };
        let known = self.node_of_store(&store_id);
        if store_id.len() != size_of::<StoreId>() || peer_address.is_empty() && known.is_none() {
            return Err(Error::InvalidArgument("a node joins with a store and a peer address".to_owned()));
        }
        if let Some(node) = known {
            return match node.state() {
                NodeState::Removed => Err(Error::FailedPrecondition(format!(
                    "node {} was removed from the cluster, and its data directory with it: start with an empty one",
                    node.id
                ))),
                // One that is alone needs no address, and is upgraded like any other.
                _ if peer_address.is_empty() => describe(node.clone()),
                _ => describe(NodeRecord { peer_address, ..node.clone() }),
            };
        }
        let present = |node: &&NodeRecord| node.state() != NodeState::Removed;
        if let Some(other) = self.nodes.values().filter(present).find(|node| node.peer_address == peer_address) {
            return Err(Error::FailedPrecondition(format!(
                "{peer_address} is the address of node {}, which has another data directory: remove that node first, \
                 or give this one an address of its own",
                other.id
            )));
        }
        let Some(last) = self.nodes.keys().last() else {
            return Err(Error::Unavailable("the nodes of the cluster are not written down yet".to_owned()));
        };
        let state = NodeState::Active.into();
        describe(NodeRecord { id: last + 1, store_id, peer_address, state, ..NodeRecord::default() })
    }

    /// The copies of a shard, or who votes in group 0.
    pub(crate) fn shard(&self, id: ShardId) -> Option<&ShardRecord> {
        self.shards.get(&id.0)
    }

    /// Group 0 first, if it is written down.
    pub(crate) fn shards(&self) -> impl Iterator<Item = &ShardRecord> {
        self.shards.values()
    }

    pub(crate) fn placement(&self) -> &PlacementRecord {
        &self.placement
    }

    pub(crate) fn task_queue(&self, namespace_id: &str, name: &str) -> Option<&Arc<TaskQueueSettings>> {
        self.task_queues.get(&TaskQueueName::new(namespace_id, name))
    }

    /// Those of this namespace and of all later ones, in the order of their keys.
    fn task_queues_from(&self, namespace_id: &str) -> impl Iterator<Item = &TaskQueueName> {
        self.task_queues.range(TaskQueueName::new(namespace_id, "")..).map(|(queue, _)| queue)
    }

    fn register(&self, record: NamespaceRecord) -> Result<NamespaceRecord, Error> {
        if record.id.is_empty() || record.name.is_empty() {
            return Err(Error::InvalidArgument("Namespace has no name.".to_owned()));
        }
        let record = NamespaceRecord { version: 1, ..record };
        let rival = self.by_name(&record.name).or_else(|| self.by_id(&record.id));
        match rival {
            Some(rival) if to_record(rival) != record => {
                Err(Error::NamespaceAlreadyExists("Namespace already exists.".to_owned()))
            }
            _ => Ok(record),
        }
    }

    fn update(&self, record: NamespaceRecord, version: u64) -> Result<NamespaceRecord, Error> {
        let Some(stored) = self.by_id(&record.id) else {
            return Err(Error::NamespaceNotFound(record.name));
        };
        if self.by_name(&record.name).is_some_and(|other| other.id != stored.id) {
            return Err(Error::NamespaceAlreadyExists("Namespace already exists.".to_owned()));
        }
        let record = NamespaceRecord { version: version.saturating_add(1), ..record };
        if stored.version != version && to_record(stored) != record {
            return Err(Error::FailedPrecondition("Namespace was changed by someone else.".to_owned()));
        }
        Ok(record)
    }

    fn put(&mut self, key: &[u8], value: &[u8]) -> bool {
        match key.strip_prefix(&PREFIX) {
            Some([CLUSTER]) => ClusterRecord::decode(value).map(|record| self.cluster = Some(record)).is_ok(),
            Some([NAMESPACE, ..]) => {
                NamespaceRecord::decode(value).map(|record| self.put_namespace(from_record(record))).is_ok()
            }
            Some([SHARD, ..]) => {
                ShardRecord::decode(value).map(|record| self.shards.insert(record.shard_id, record)).is_ok()
            }
            Some([TASK_QUEUE, ..]) => TaskQueueRecord::decode(value).map(|record| self.put_task_queue(record)).is_ok(),
            Some([PLACEMENT]) => PlacementRecord::decode(value).map(|record| self.placement = record).is_ok(),
            Some([NODE, ..]) => NodeRecord::decode(value).map(|record| self.nodes.insert(record.id, record)).is_ok(),
            Some([DYNAMIC, ..]) => {
                DynamicRecord::decode(value).map(|record| self.dynamic.insert(record.key.clone(), record)).is_ok()
            }
            _ => false,
        }
    }

    fn put_task_queue(&mut self, record: TaskQueueRecord) {
        let settings = task_queue::from_record(record);
        let key = TaskQueueName::new(settings.namespace_id.as_str(), &settings.name);
        self.task_queues.insert(key, Arc::new(settings));
    }

    fn put_namespace(&mut self, namespace: Namespace) {
        let namespace = Arc::new(namespace);
        let id = namespace.id.as_str().to_owned();
        if namespace.state == NamespaceState::Deleted {
            self.deleted.insert(id.clone());
        } else {
            self.deleted.remove(&id);
        }
        self.ids.insert(id.clone());
        if let Some(older) = self.by_id.insert(id, Arc::clone(&namespace)) {
            self.by_name.remove(&older.name);
        }
        self.by_name.insert(namespace.name.clone(), namespace);
    }

    fn delete(&mut self, key: &[u8]) {
        match key.strip_prefix(&PREFIX) {
            Some([CLUSTER]) => self.cluster = None,
            Some([PLACEMENT]) => self.placement = PlacementRecord::default(),
            Some([NAMESPACE, id @ ..]) => {
                if let Ok(id) = std::str::from_utf8(id)
                    && let Some(gone) = self.by_id.remove(id)
                {
                    self.by_name.remove(&gone.name);
                    self.ids.remove(id);
                    self.deleted.remove(id);
                }
            }
            Some([SHARD, id @ ..]) => {
                if let Ok(id) = id.try_into() {
                    self.shards.remove(&u32::from_be_bytes(id));
                }
            }
            Some([TASK_QUEUE, rest @ ..]) => {
                if let Some(queue) = task_queue_of(rest) {
                    self.task_queues.remove(&queue);
                }
            }
            Some([NODE, id @ ..]) => {
                if let Ok(id) = id.try_into() {
                    self.nodes.remove(&u64::from_be_bytes(id));
                }
            }
            Some([DYNAMIC, name @ ..]) => self.dynamic.retain(|key, _| key.as_bytes() != name),
            _ => {}
        }
    }

    /// Those in `[start, end)`. Namespaces and task queues are many, and not looked at if they are outside of it.
    fn keys(&self, start: &Bytes, end: &Bytes) -> Vec<Bytes> {
        let mut keys = vec![key(CLUSTER, &[]), key(PLACEMENT, &[])];
        keys.extend(self.shards.keys().map(|id| key(SHARD, &id.to_be_bytes())));
        keys.extend(self.nodes.keys().map(|id| key(NODE, &id.to_be_bytes())));
        keys.extend(self.dynamic.keys().map(|name| key(DYNAMIC, name.as_bytes())));
        if *start < key(NAMESPACE + 1, &[]) {
            keys.extend(self.ids.iter().map(|id| key(NAMESPACE, id.as_bytes())));
        }
        let first = start.strip_prefix(&*key(TASK_QUEUE, &[])).and_then(task_queue_of);
        let queues = self.task_queues_from(first.as_ref().map_or("", |first| &first.namespace_id));
        keys.extend(queues.map(|queue| task_queue_key(&queue.namespace_id, &queue.name)).take_while(|key| key < end));
        keys.retain(|key| start <= key && key < end);
        keys
    }
}

/// The writes that make a cluster of an empty group 0.
pub(crate) fn bootstrap(cluster: &ClusterRecord, nodes: &[NodeRecord], namespaces: &[Namespace]) -> Batch {
    let mut batch = Batch::default();
    batch.put(key(CLUSTER, &[]), cluster.encode_to_vec());
    let replicas = record::founding(nodes.iter().map(|node| node.id));
    let group_0 = ShardRecord { version: 1, replicas: replicas.clone(), ..ShardRecord::default() };
    let map = ShardMap::even(cluster.shards);
    let shards = map.shards().iter().map(|&(shard, cells)| ShardRecord {
        shard_id: shard.0,
        cell_start: cells.start.into(),
        cell_end: cells.end.into(),
        epoch: 1,
        replicas: replicas.clone(),
        version: 1,
        last_generation: 0,
    });
    shards.chain([group_0]).for_each(|record| put_shard(&mut batch, &record));
    nodes.iter().for_each(|node| put_node(&mut batch, node));
    for namespace in namespaces {
        put_namespace(&mut batch, &to_record(namespace));
    }
    batch
}

pub(crate) fn put_node(batch: &mut Batch, record: &NodeRecord) {
    batch.put(key(NODE, &record.id.to_be_bytes()), record.encode_to_vec());
}

fn put_shard(batch: &mut Batch, record: &ShardRecord) {
    batch.put(key(SHARD, &record.shard_id.to_be_bytes()), record.encode_to_vec());
}

pub(crate) fn put_namespace(batch: &mut Batch, record: &NamespaceRecord) {
    batch.put(key(NAMESPACE, record.id.as_bytes()), record.encode_to_vec());
}

/// Whose the data directory is; nobody's when it is new.
pub(crate) fn directory(kv: &dyn Kv) -> Result<Option<DirectoryRecord>, LoadError> {
    let stored = kv.get(&DIRECTORY_KEY)?.map(DirectoryRecord::decode).transpose();
    stored.map_err(|_| LoadError::Row(Bytes::from_static(&DIRECTORY_KEY)))
}

/// Whether the data directory is this node's; an empty one becomes it.
pub(crate) fn check_directory(kv: &dyn Kv, mine: &DirectoryRecord) -> Result<(), LoadError> {
    let Some(stored) = directory(kv)? else {
        let mut batch = Batch::default();
        batch.put(DIRECTORY_KEY.to_vec(), mine.encode_to_vec());
        kv.write(batch)?;
        return Ok(kv.checkpoint()?);
    };
    let mismatch = if stored.cluster_id != mine.cluster_id {
        format!("the data directory belongs to cluster {:?}, not to {:?}", stored.cluster_id, mine.cluster_id)
    } else if stored.node_id != mine.node_id {
        format!("the data directory belongs to node {}, not to node {}", stored.node_id, mine.node_id)
    } else if stored.shards != mine.shards {
        format!("the data directory has {} shards, the configuration {}", stored.shards, mine.shards)
    } else {
        return Ok(());
    };
    Err(LoadError::Mismatch(mismatch))
}

/// Namespace ids contain no zero byte, so that no two queues share a key.
fn task_queue_key(namespace_id: &str, name: &str) -> Bytes {
    key(TASK_QUEUE, &[namespace_id.as_bytes(), &[0], name.as_bytes()].concat())
}

/// From what follows the table id in its key.
fn task_queue_of(rest: &[u8]) -> Option<TaskQueueName> {
    let (namespace_id, name) = std::str::from_utf8(rest).ok()?.split_once('\0')?;
    Some(TaskQueueName::new(namespace_id, name))
}

fn key(table: u8, rest: &[u8]) -> Bytes {
    let mut key = Vec::with_capacity(3 + rest.len());
    key.extend_from_slice(&PREFIX);
    key.push(table);
    key.extend_from_slice(rest);
    key.into()
}

mod place;
#[cfg(test)]
mod tests;
