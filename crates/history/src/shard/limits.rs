//! What a command is decided by: the node's limits, what operators have set for the cluster
//! and for the namespace, what the namespace has registered and how long it keeps closed runs.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::{Dynamic, Namespaces, Place};
use execution::Limits;
use execution::workflow::Command;

use crate::run::RunKey;

/// Namespaces remembered; the rest is looked up again.
const NAMESPACES_MAX: usize = 1000;

pub(super) struct NamespaceLimits {
    common: Arc<Limits>,
    /// By namespace id, with the version that was looked at.
    known: BTreeMap<String, (u64, Arc<Limits>)>,
    /// What `known` was made with.
    dynamic: Dynamic,
}

impl NamespaceLimits {
    pub(super) fn new(common: Limits) -> Self {
        Self { common: Arc::new(common), known: BTreeMap::new(), dynamic: Dynamic::default() }
    }

    pub(super) fn of(&mut self, namespaces: &Namespaces, run: &RunKey, command: &Command) -> Arc<Limits> {
        let is_start = matches!(command, Command::StartWorkflowTask(_) | Command::StartActivityTask(_));
        if is_start && namespaces.dynamic().is_empty() {
            // They write no attribute and close nothing.
            return Arc::clone(&self.common);
        }
        self.of_namespace(namespaces, run.workflow.namespace_id.as_str())
    }

    pub(super) fn of_namespace(&mut self, namespaces: &Namespaces, id: &str) -> Arc<Limits> {
        let Some(namespace) = namespaces.by_id(id) else { return Arc::clone(&self.common) };
        let dynamic = namespaces.dynamic();
        if !dynamic.is_same(&self.dynamic) {
            self.known.clear();
            self.dynamic = dynamic;
        }
        if let Some((version, limits)) = self.known.get(id)
            && *version == namespace.version
        {
            return Arc::clone(limits);
        }
        let custom = base::custom_attributes(&namespace.config.custom_search_attribute_aliases);
        let mut limits = Limits {
            search_attributes: Some(Arc::new(custom)),
            retention: Some(namespace.retention),
            ..(*self.common).clone()
        };
        tune(&mut limits, &self.dynamic, &namespace.name);
        let limits = Arc::new(limits);
        if self.known.len() >= NAMESPACES_MAX {
            self.known.clear();
        }
        self.known.insert(id.to_owned(), (namespace.version, Arc::clone(&limits)));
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
