//! What a command is decided by: the node's limits, what operators have set for the cluster
//! and for the namespace, what the namespace has registered and how long it keeps closed runs.

use std::sync::{Arc, PoisonError, RwLock};

use cluster::{Dynamic, Namespace, Namespaces, Place};
use execution::Limits;
use execution::workflow::Command;

use crate::run::RunKey;

/// Namespaces remembered, also those that were deleted since; then all are made anew.
const NAMESPACES_MAX: usize = 50_000;

/// One for all shards of a node: each of them has runs of every namespace.
pub(crate) struct NamespaceLimits {
    common: Arc<Limits>,
    known: RwLock<Known>,
}

#[derive(Default)]
struct Known {
    /// By namespace id, with the version that was looked at. Its order is never seen.
    limits: foldhash::HashMap<String, (u64, Arc<Limits>)>,
    /// What they were made with.
    dynamic: Dynamic,
}

impl NamespaceLimits {
    pub(crate) fn new(common: Limits) -> Self {
        Self { common: Arc::new(common), known: RwLock::default() }
    }

    pub(super) fn of(&self, namespaces: &Namespaces, run: &RunKey, command: &Command) -> Arc<Limits> {
        let is_start = matches!(command, Command::StartWorkflowTask(_) | Command::StartActivityTask(_));
        if is_start && namespaces.dynamic().is_empty() {
            // They write no attribute and close nothing.
            return Arc::clone(&self.common);
        }
        self.of_namespace(namespaces, run.workflow.namespace_id.as_str())
    }

    pub(super) fn of_namespace(&self, namespaces: &Namespaces, id: &str) -> Arc<Limits> {
        let Some(namespace) = namespaces.by_id(id) else { return Arc::clone(&self.common) };
        let dynamic = namespaces.dynamic();
        let known = self.known.read().unwrap_or_else(PoisonError::into_inner);
        match known.limits.get(id) {
            Some((version, limits)) if *version == namespace.version && dynamic.is_same(&known.dynamic) => {
                Arc::clone(limits)
            }
            _ => {
                drop(known);
                self.make(&namespace, dynamic)
            }
        }
    }

    /// Another shard may have newer ones already. Then the next that asks makes those again.
    fn make(&self, namespace: &Namespace, dynamic: Dynamic) -> Arc<Limits> {
        let custom = base::custom_attributes(&namespace.config.custom_search_attribute_aliases);
        let mut limits = Limits {
            search_attributes: Some(Arc::new(custom)),
            retention: Some(namespace.retention),
            ..(*self.common).clone()
        };
        tune(&mut limits, &dynamic, &namespace.name);
        let limits = Arc::new(limits);
        let mut known = self.known.write().unwrap_or_else(PoisonError::into_inner);
        // What is replaced is freed when other shards need not wait for that.
        let is_void = !dynamic.is_same(&known.dynamic) || known.limits.len() >= NAMESPACES_MAX;
        let _void = is_void.then(|| std::mem::replace(&mut *known, Known { dynamic, ..Known::default() }));
        known.limits.insert(namespace.id.as_str().to_owned(), (namespace.version, Arc::clone(&limits)));
        drop(known);
        limits
    }
}

/// Puts what operators have set in the place of the defaults.
fn tune(limits: &mut Limits, dynamic: &Dynamic, namespace: &str) {
    if dynamic.is_empty() {
        return;
    }
    let place = Place { namespace, ..Place::default() };
    for (key, target) in [
        ("limit.maxIDLength", &mut limits.id_bytes_max),
        ("limit.blobSize.error", &mut limits.blob_bytes_max),
        ("limit.memoSize.error", &mut limits.memo_bytes_max),
        ("limit.historySize.error", &mut limits.history_size_bytes_max),
        ("limit.historySize.suggestContinueAsNew", &mut limits.history_size_bytes_suggest_continue_as_new),
        ("limit.mutableStateSize.error", &mut limits.state_bytes_max),
        ("limit.mutableStateActivityFailureSize.error", &mut limits.activity_failure_bytes_max),
        ("limit.numPendingActivities.error", &mut limits.pending_activities_max),
        ("limit.numPendingChildExecutions.error", &mut limits.pending_children_max),
        ("limit.numPendingSignals.error", &mut limits.pending_signals_max),
        ("limit.numPendingCancelRequests.error", &mut limits.pending_cancels_max),
        ("system.transactionSizeLimit", &mut limits.transaction_bytes_max),
        ("system.maxCallbacksPerWorkflow", &mut limits.callbacks_max),
        ("history.maxInFlightUpdates", &mut limits.updates_in_flight_max),
        ("history.maxInFlightUpdatePayloads", &mut limits.updates_in_flight_bytes_max),
        ("history.maxTotalUpdates", &mut limits.updates_max),
    ] {
        dynamic.count(key, &place, target);
    }
    for (key, target) in [
        ("limit.historyCount.error", &mut limits.history_events_max),
        ("limit.historyCount.suggestContinueAsNew", &mut limits.history_events_suggest_continue_as_new),
        ("history.maximumSignalsPerExecution", &mut limits.signals_max),
    ] {
        if let Some(number) = dynamic.number(key, &place) {
            *target = i64::try_from(number).unwrap_or(i64::MAX);
        }
    }
    // Nine tenths, as the default is.
    limits.updates_suggest_continue_as_new = limits.updates_max / 10 * 9;
    for (key, target) in [
        ("history.defaultWorkflowTaskTimeout", &mut limits.workflow_task_timeout_default),
        ("history.workflowIdReuseMinimalInterval", &mut limits.continue_as_new_interval_min),
    ] {
        *target = dynamic.duration(key, &place).unwrap_or(*target);
    }
}
