//! Namespaces: facts of group 0, with a copy on every node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api::Error;
use api::internal::frame::Body;
use base::{NamespaceId, Timestamp};
use bytes::Bytes;
use prost::Message;
use temporalio_protos::temporal::api::enums::v1::NamespaceState;
use temporalio_protos::temporal::api::namespace::v1::NamespaceConfig;
use tokio::sync::{broadcast, watch};
use tokio::time::{Instant, sleep, timeout_at};

use crate::metadata::proto::metadata_request::Change;
use crate::metadata::proto::{
    FinalizeUpgrade, MetadataRequest, MetadataResponse, RemoveNamespace, UpdateNamespace, UpdateTaskQueue,
};
use crate::metadata::{self, Registry, to_record};
use crate::router::Repeat;
use crate::{
    Constraints, Dynamic, Feature, Layer, Router, Setting, Settings, TaskQueueName, TaskQueueSettings, dynamic,
    task_queue,
};

/// The server's own, which nobody can delete.
pub const SYSTEM_NAMESPACE: &str = "temporal-system";

/// How often a change whose outcome is unknown is asked for again.
const ATTEMPTS_MAX: u32 = 3;
const ATTEMPT_PAUSE: Duration = Duration::from_millis(50);

/// One namespace as every node knows it.
#[derive(Clone, PartialEq, Debug)]
pub struct Namespace {
    pub id: NamespaceId,
    pub name: String,
    pub state: NamespaceState,
    pub description: String,
    pub owner_email: String,
    pub data: std::collections::BTreeMap<String, String>,
    pub retention: Duration,
    pub config: NamespaceConfig,
    /// Grows by one with each change; a change must name the one it was made from.
    pub version: u64,
    /// Once it is deleted: its record stays until then.
    pub remove_time: Option<Timestamp>,
}

/// A write to the registry.
#[derive(Clone, PartialEq, Debug)]
pub enum NamespaceChange {
    /// Fails with [`Error::NamespaceAlreadyExists`] when the name is taken.
    Register(Namespace),
    /// Replaces the namespace with this id if its version is still `version`.
    Update { namespace: Namespace, version: u64 },
}

/// Which namespaces are asked for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NamespacePage<'a> {
    /// Empty: from the first.
    pub after_id: &'a str,
    /// At most.
    pub size: usize,
    pub deleted_too: bool,
}

/// The local copy, and the way to change it. Cheap to clone.
#[derive(Clone)]
pub struct Namespaces {
    registry: Arc<Registry>,
    router: Router,
}

impl Namespaces {
    pub(crate) fn new(registry: Arc<Registry>, router: Router) -> Self {
        Self { registry, router }
    }

    #[must_use]
    pub fn by_name(&self, name: &str) -> Option<Arc<Namespace>> {
        self.registry.by_name(name)
    }

    #[must_use]
    pub fn by_id(&self, id: &str) -> Option<Arc<Namespace>> {
        self.registry.by_id(id)
    }

    /// A cluster is born with namespaces: a node that knows of none has only just started.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.registry.read(|table| table.namespaces_after("").next().is_none())
    }

    /// All namespaces, ordered by id. There may be very many: this is not for requests.
    #[must_use]
    pub fn list(&self) -> Vec<Arc<Namespace>> {
        self.page(NamespacePage { after_id: "", size: usize::MAX, deleted_too: true })
    }

    /// Ordered by id.
    #[must_use]
    pub fn page(&self, page: NamespacePage<'_>) -> Vec<Arc<Namespace>> {
        let is_wanted = |namespace: &&Arc<Namespace>| page.deleted_too || namespace.state != NamespaceState::Deleted;
        self.registry
            .read(|table| table.namespaces_after(page.after_id).filter(is_wanted).take(page.size).cloned().collect())
    }

    /// The ids of those that are deleted, and not yet removed.
    #[must_use]
    pub fn deleted(&self) -> BTreeSet<String> {
        self.registry.read(|table| table.deleted_namespaces().clone())
    }

    /// Counts the changes of the local copy.
    #[must_use]
    pub fn version(&self) -> watch::Receiver<u64> {
        self.registry.version()
    }

    /// Commits the change in group 0, wherever its leader is; the local copy has it when
    /// the call returns. An update from another version than the current one is
    /// [`Error::FailedPrecondition`].
    pub async fn change(&self, change: NamespaceChange, deadline: Instant) -> Result<(), Error> {
        let change = match change {
            NamespaceChange::Register(namespace) => Change::RegisterNamespace(to_record(&namespace)),
            NamespaceChange::Update { namespace, version } => {
                Change::UpdateNamespace(UpdateNamespace { namespace: Some(to_record(&namespace)), version })
            }
        };
        self.commit(change, deadline).await
    }

    /// Forgets a deleted namespace of which nothing else is left, and what operators set for its task queues.
    pub async fn remove(&self, id: &str, deadline: Instant) -> Result<(), Error> {
        self.commit(Change::RemoveNamespace(RemoveNamespace { id: id.to_owned() }), deadline).await
    }

    /// Returns when the local copy has all that was acknowledged before the call.
    pub async fn catch_up(&self, deadline: Instant) -> Result<(), Error> {
        // No id is empty. Leaders of all versions write nothing for that, prove that they lead, and say how far they are.
        self.remove("", deadline).await
    }

    /// What operators set for a task queue.
    #[must_use]
    pub fn task_queue(&self, namespace_id: &str, name: &str) -> Option<Arc<TaskQueueSettings>> {
        self.registry.task_queue(namespace_id, name)
    }

    /// Names each queue whose settings have changed, once they are here. Who lags has to look at all.
    #[must_use]
    pub fn task_queue_changes(&self) -> broadcast::Receiver<TaskQueueName> {
        self.registry.queue_changes()
    }

    /// Replaces the settings of a task queue if their version is still `version`, 0 for
    /// none; otherwise as [`Self::change`].
    pub async fn update_task_queue(
        &self,
        settings: &TaskQueueSettings,
        version: u64,
        deadline: Instant,
    ) -> Result<(), Error> {
        let task_queue = Some(task_queue::to_record(settings));
        self.commit(Change::UpdateTaskQueue(UpdateTaskQueue { task_queue, version }), deadline).await
    }

    /// Whether all nodes know this, and an operator has said that none goes back.
    #[must_use]
    pub fn has_feature(&self, feature: Feature) -> bool {
        self.registry.read(|table| table.is_on(feature.name()))
    }

    /// What is switched on, by [`Feature::name`].
    #[must_use]
    pub fn features(&self) -> Vec<String> {
        self.registry.read(|table| table.features())
    }

    /// Switches on what all nodes know, for ever. [`Error::FailedPrecondition`] names those
    /// that lack what others know.
    pub async fn finalize_upgrade(&self, deadline: Instant) -> Result<(), Error> {
        self.commit(Change::FinalizeUpgrade(FinalizeUpgrade {}), deadline).await
    }

    pub(crate) fn registry(&self) -> &Registry {
        &self.registry
    }

    /// What is in force of the dynamic configuration now.
    #[must_use]
    pub fn dynamic(&self) -> Dynamic {
        self.registry.dynamic.current()
    }

    /// The same, and its changes.
    #[must_use]
    pub fn watch_dynamic(&self) -> watch::Receiver<Dynamic> {
        self.registry.dynamic.subscribe()
    }

    /// What this node was told for itself. [`Layer::Cluster`] belongs to group 0.
    pub fn set_local_dynamic(&self, layer: Layer, settings: Settings) {
        assert!(layer != Layer::Cluster, "only group 0 speaks for the cluster");
        self.registry.dynamic.set(layer, settings);
    }

    /// Sets the value under exactly these constraints for the whole cluster. `key` is spelled
    /// as in the table, see [`crate::check_dynamic`].
    pub async fn set_dynamic(&self, key: &str, setting: &Setting, deadline: Instant) -> Result<(), Error> {
        self.commit(Change::SetDynamic(dynamic::record::to_change(key, setting, false)), deadline).await
    }

    /// Removes what was set under exactly these constraints.
    pub async fn unset_dynamic(&self, key: &str, constraints: &Constraints, deadline: Instant) -> Result<(), Error> {
        let setting = Setting { value: serde_json::Value::Null, constraints: constraints.clone() };
        self.commit(Change::SetDynamic(dynamic::record::to_change(key, &setting, true)), deadline).await
    }

    pub(crate) async fn commit(&self, change: Change, deadline: Instant) -> Result<(), Error> {
        let request = Bytes::from(MetadataRequest { change: Some(change) }.encode_to_vec());
        let mut attempt = 1;
        let index = loop {
            match self.attempt(request.clone(), deadline).await {
                // The same change again is recognised, so an unknown outcome is settled
                // by asking once more.
                Err(Error::Unavailable(_)) if attempt < ATTEMPTS_MAX && Instant::now() < deadline => {
                    sleep(ATTEMPT_PAUSE).await
                }
                result => break result?,
            }
            attempt += 1;
        };
        timeout_at(deadline, self.router.metadata_group().applied(index))
            .await
            .map_err(|_| Error::Unavailable("the change is made, but has not arrived at this node in time".to_owned()))
    }

    async fn attempt(&self, request: Bytes, deadline: Instant) -> Result<u64, Error> {
        let answer =
            self.router.at_leader(metadata::GROUP, Body::Metadata(request), Repeat::Harmless, deadline).await?;
        let Body::MetadataResponse(response) = answer else {
            return Err(Error::Internal("an answer of another kind".to_owned()));
        };
        let response = MetadataResponse::decode(response)
            .map_err(|error| Error::Internal(format!("metadata response: {error}")))?;
        Ok(response.index)
    }
}
