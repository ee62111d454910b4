//! The keys that are known, and what becomes of each.

/// What values a key takes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DynamicKind {
    Number,
    Float,
    Duration,
    Boolean,
    /// A list of texts.
    Texts,
    /// Not looked at.
    Other,
}

/// What a key does, in a sentence, and by what its values may differ; or why it does nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Effect {
    Cluster(&'static str),
    Namespace(&'static str),
    TaskQueue(&'static str),
    None(&'static str),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DynamicKey {
    /// As the official server spells it.
    pub name: &'static str,
    pub kind: DynamicKind,
    /// As people write it.
    pub default: &'static str,
    pub effect: Effect,
}

const fn key(name: &'static str, kind: DynamicKind, default: &'static str, effect: Effect) -> DynamicKey {
    DynamicKey { name, kind, default, effect }
}

/// Of a key that does nothing.
const fn idle(name: &'static str, reason: &'static str) -> DynamicKey {
    DynamicKey { name, kind: DynamicKind::Other, default: "", effect: Effect::None(reason) }
}

const ALWAYS_ON: &str = "always on";
const NOT_YET: &str = "what it switches is not built yet, see docs/compatibility.md";
const NO_WARNING: &str = "nothing is said before the limit itself: watch `history_size` and `history_count`";
const STAYS: &str =
    "a connection stays until the client or the node leaves; one that is silent is asked whether it lives";
const RECLAIMED: &str = "each shard removes what it has of a deleted namespace, a little at a time";
const OWN_WAY: &str = "about a part that is built in another way here";

use DynamicKind::{Duration, Float, Number, Texts};
use Effect::{Cluster, Namespace, TaskQueue};

pub const DYNAMIC_KEYS: &[DynamicKey] = &[
    key(
        "frontend.rps",
        Float,
        "0",
        Cluster("Calls per second that one node takes. 0: any number, unlike the official 2400."),
    ),
    key(
        "frontend.namespaceRPS",
        Float,
        "0",
        Namespace("Calls per second that one node takes for a namespace. 0: any number, unlike the official 2400."),
    ),
    key(
        "frontend.namespaceBurstRatio",
        Float,
        "2",
        Namespace("How many seconds' worth of `frontend.namespaceRPS` may come at once."),
    ),
    key(
        "frontend.namespaceRPS.visibility",
        Float,
        "0",
        Namespace(
            "Lists and counts per second that one node takes for a namespace. 0: any number, unlike the official 10.",
        ),
    ),
    key(
        "frontend.namespaceCount",
        Number,
        "0",
        Namespace("Polls of a namespace that may wait at one node. 0: any number, unlike the official 1200."),
    ),
    key("limit.maxIDLength", Number, "1000", Cluster("The longest id or name, in bytes.")),
    key("limit.blobSize.error", Number, "2097152", Namespace("The largest payload of one field, in bytes.")),
    key("limit.memoSize.error", Number, "2097152", Namespace("The largest memo, in bytes.")),
    key(
        "limit.historySize.error",
        Number,
        "52428800",
        Namespace("The largest history, in bytes. A run that reaches it is terminated."),
    ),
    key(
        "limit.historyCount.error",
        Number,
        "51200",
        Namespace("The most events of a run. One that reaches it is terminated."),
    ),
    key(
        "limit.historySize.suggestContinueAsNew",
        Number,
        "4194304",
        Namespace("From this size on workers are told to continue as new."),
    ),
    key(
        "limit.historyCount.suggestContinueAsNew",
        Number,
        "4096",
        Namespace("From so many events on workers are told to continue as new."),
    ),
    key(
        "limit.mutableStateSize.error",
        Number,
        "8388608",
        Cluster("What a run may keep besides its history, in bytes."),
    ),
    key(
        "limit.mutableStateActivityFailureSize.error",
        Number,
        "4096",
        Namespace("What is kept of the failure of an activity that is tried again, in bytes."),
    ),
    key("limit.numPendingActivities.error", Number, "2000", Namespace("Activities of one run at once.")),
    key("limit.numPendingChildExecutions.error", Number, "2000", Namespace("Children of one run at once.")),
    key("limit.numPendingSignals.error", Number, "2000", Namespace("Signals of one run on their way to others.")),
    key(
        "limit.numPendingCancelRequests.error",
        Number,
        "2000",
        Namespace("Requests of one run to cancel others that are on their way."),
    ),
    key("limit.historyMaxPageSize", Number, "256", Namespace("Events on one page of a history.")),
    key("limit.workerBuildIdSize", Number, "255", Cluster("The longest build id, in bytes.")),
    key("system.transactionSizeLimit", Number, "4194304", Cluster("The events of one step, in bytes.")),
    key("system.maxCallbacksPerWorkflow", Number, "2000", Namespace("Completion callbacks of one run.")),
    key("worker.protectedNamespaces", Texts, "[]", Cluster("Namespaces that cannot be deleted.")),
    key(
        "system.namespaceMinRetentionLocal",
        Duration,
        "1h",
        Cluster("The shortest retention that a namespace may have."),
    ),
    key("history.maximumSignalsPerExecution", Number, "10000", Namespace("Signals that one run takes in its life.")),
    key("history.maxInFlightUpdates", Number, "10", Namespace("Updates of one run that are not completed.")),
    key("history.maxInFlightUpdatePayloads", Number, "20971520", Namespace("Their arguments together, in bytes.")),
    key("history.maxTotalUpdates", Number, "2000", Namespace("Updates that one run takes in its life.")),
    key(
        "history.defaultWorkflowTaskTimeout",
        Duration,
        "10s",
        Namespace("How long a worker may take for a workflow task, unless the start says."),
    ),
    key(
        "history.workflowIdReuseMinimalInterval",
        Duration,
        "1s",
        Namespace(
            "A run that continues or retries another begins no sooner after that one did. Starts are not held back.",
        ),
    ),
    key(
        "history.longPollExpirationInterval",
        Duration,
        "20s",
        Namespace("How long a reader waits for new events before it gets an empty page."),
    ),
    key(
        "matching.longPollExpirationInterval",
        Duration,
        "1m",
        TaskQueue("How long a poll waits for a task before it gets an empty answer."),
    ),
    key("frontend.searchAttributesNumberOfKeysLimit", Number, "100", Namespace("Search attributes of one request.")),
    key("frontend.searchAttributesSizeOfValueLimit", Number, "2048", Namespace("One search attribute, in bytes.")),
    key(
        "frontend.searchAttributesTotalSizeLimit",
        Number,
        "40960",
        Namespace("All search attributes of one request, in bytes."),
    ),
    key("frontend.maxlinksPerRequest", Number, "10", Namespace("Links of one request.")),
    key("frontend.linkMaxSize", Number, "4000", Namespace("One link, in bytes.")),
    key("frontend.callbackURLMaxLength", Number, "1000", Namespace("The longest URL of a completion callback.")),
    key(
        "frontend.callbackHeaderMaxLength",
        Number,
        "8192",
        Namespace("The header of a completion callback, in bytes."),
    ),
    key("frontend.maxBadBinaries", Number, "10", Namespace("Build ids that a namespace may mark as bad.")),
    key(
        "frontend.MaxConcurrentBatchOperationPerNamespace",
        Number,
        "1",
        Namespace("Batch jobs that may be under way at once."),
    ),
    key("worker.batcherRPS", Float, "50", Namespace("Operations per second of one batch job.")),
    key(
        "worker.batcherConcurrency",
        Number,
        "5",
        Namespace("Operations of one batch job at once, for those that begin."),
    ),
    idle("frontend.globalRPS", "limits are per node: share them out yourself, or set `frontend.rps`"),
    idle("frontend.globalNamespaceRPS", "limits are per node: share them out yourself, or set `frontend.namespaceRPS`"),
    idle("frontend.enableServerVersionCheck", "nothing is asked of the outside"),
    idle("frontend.enableUpdateWorkflowExecution", ALWAYS_ON),
    idle("frontend.enableUpdateWorkflowExecutionAsyncAccepted", ALWAYS_ON),
    idle("frontend.enableExecuteMultiOperation", ALWAYS_ON),
    idle("frontend.activityAPIsEnabled", ALWAYS_ON),
    idle("frontend.enableBatcher", ALWAYS_ON),
    idle("frontend.ListWorkersEnabled", ALWAYS_ON),
    idle("frontend.WorkerHeartbeatsEnabled", ALWAYS_ON),
    idle("frontend.enableCancelWorkerPollsOnShutdown", ALWAYS_ON),
    idle("frontend.WorkerCommandsEnabled", NOT_YET),
    idle("frontend.workerVersioningDataAPIs", NOT_YET),
    idle("frontend.workerVersioningRuleAPIs", NOT_YET),
    idle("frontend.workerVersioningWorkflowAPIs", NOT_YET),
    idle("frontend.shutdownDrainDuration", "of the node's file: `drain.timeout`"),
    idle("frontend.shutdownFailHealthCheckDuration", "of the node's file: `drain.initial-wait`"),
    idle("limit.blobSize.warn", NO_WARNING),
    idle("limit.memoSize.warn", NO_WARNING),
    idle("limit.historySize.warn", NO_WARNING),
    idle("limit.historyCount.warn", NO_WARNING),
    idle("frontend.keepAliveMinTime", STAYS),
    idle("frontend.keepAlivePermitWithoutStream", STAYS),
    idle("frontend.keepAliveMaxConnectionIdle", STAYS),
    idle("frontend.keepAliveMaxConnectionAge", STAYS),
    idle("frontend.keepAliveMaxConnectionAgeGrace", STAYS),
    idle("frontend.keepAliveTime", STAYS),
    idle("frontend.keepAliveTimeout", STAYS),
    idle("frontend.deleteNamespaceDeleteActivityRPS", RECLAIMED),
    idle("frontend.deleteNamespaceDeletePageSize", RECLAIMED),
    idle("frontend.deleteNamespacePagesPerExecution", RECLAIMED),
    idle("frontend.deleteNamespaceConcurrentDeleteExecutionsActivities", RECLAIMED),
    idle("frontend.deleteNamespaceNamespaceDeleteDelay", RECLAIMED),
    idle("worker.deleteNamespaceActivityLimitsConfig", RECLAIMED),
    idle("system.namespaceMinRetentionGlobal", "there are no global namespaces"),
    idle("system.enableActivityEagerExecution", ALWAYS_ON),
    idle("system.enableEagerWorkflowStart", ALWAYS_ON),
    idle("system.enableDeployments", NOT_YET),
    idle("system.enableDeploymentVersions", NOT_YET),
    idle("system.enableCancelActivityWorkerCommand", NOT_YET),
    idle(
        "system.forceSearchAttributesCacheRefreshOnRead",
        "search attributes are there once the call that added them returns",
    ),
    idle("system.refreshNexusEndpointsMinWait", NOT_YET),
    idle("history.rps", OWN_WAY),
    idle("history.enableChasm", OWN_WAY),
    idle("history.enableCHASMCallbacks", OWN_WAY),
    idle("history.enableCHASMSignalBacklinks", OWN_WAY),
    idle("history.enableTransitionHistory", OWN_WAY),
    idle("history.enableRequestIdRefLinks", ALWAYS_ON),
    idle("history.enableUpdateCallbacks", NOT_YET),
    idle("history.enableSignalWithStartFromWorkflow", NOT_YET),
    idle("matching.rps", OWN_WAY),
    idle("matching.useNewMatcher", "there is one matcher"),
    idle("matching.enableFairness", NOT_YET),
    idle("matching.numTaskqueueReadPartitions", "a task queue has one partition, so its order holds"),
    idle("matching.numTaskqueueWritePartitions", "a task queue has one partition, so its order holds"),
    idle("matching.wv.VersionDrainageStatusRefreshInterval", NOT_YET),
    idle("matching.wv.VersionDrainageStatusVisibilityGracePeriod", NOT_YET),
    idle("frontend.enableBatchOperationsForStandaloneActivities", NOT_YET),
    idle("frontend.MaxExecutionCountBatchOperationPerNamespace", "the official server does not look at it, either"),
    idle("worker.enableNamespaceBatcher", OWN_WAY),
    idle("worker.buildIdScavengerEnabled", OWN_WAY),
    idle("worker.removableBuildIdDurationSinceDefault", OWN_WAY),
    idle("activity.enableStandalone", NOT_YET),
    idle("activity.enableCallbacks", NOT_YET),
    idle("activity.startDelayEnabled", NOT_YET),
    idle("activity.longPollTimeout", NOT_YET),
    idle("nexusoperation.enableStandalone", NOT_YET),
    idle("nexusoperation.useSystemCallbackURL", NOT_YET),
    idle("nexusoperation.callback.endpoint.template", NOT_YET),
    idle("component.nexusoperations.recordCancelRequestCompletionEvents", NOT_YET),
    idle("component.nexusoperations.useSystemCallbackURL", NOT_YET),
    idle("component.nexusoperations.callback.endpoint.template", NOT_YET),
    idle("callback.allowedAddresses", "of the node's file: `callbacks.addresses`"),
];

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn the_table_is_sound() {
        for key in DYNAMIC_KEYS {
            let same = DYNAMIC_KEYS.iter().filter(|other| other.name.eq_ignore_ascii_case(key.name));
            assert_eq!(same.count(), 1, "{}", key.name);
            if !matches!(key.effect, Effect::None(_)) {
                let value = serde_json::from_str(key.default).unwrap_or_else(|_| Value::from(key.default));
                assert!(key.kind.admits(&value), "{}: {value}", key.name);
            }
        }
    }

    /// What people tune and what the test suites of SDKs set: see the head of the file.
    #[test]
    fn keys_that_are_in_use_are_known() {
        let lines = include_str!("../../testdata/dynamic-keys.txt").lines();
        for name in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
            assert!(
                DYNAMIC_KEYS.iter().any(|key| key.name.eq_ignore_ascii_case(name)),
                "{name} neither acts nor says why it does not"
            );
        }
    }

    /// Somebody asks for each key that is said to act.
    #[test]
    fn no_key_is_forgotten() {
        let crates = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
        let mut sources = String::new();
        for name in ["frontend", "history", "matching"] {
            read_sources(&std::path::Path::new(crates).join(name).join("src"), &mut sources);
        }
        for key in DYNAMIC_KEYS.iter().filter(|key| !matches!(key.effect, Effect::None(_))) {
            assert!(sources.contains(&format!("\"{}\"", key.name)), "nobody asks for {}", key.name);
        }
    }

    fn read_sources(folder: &std::path::Path, sources: &mut String) {
        for entry in std::fs::read_dir(folder).expect("a folder") {
            let path = entry.expect("an entry").path();
            if path.is_dir() {
                read_sources(&path, sources);
            } else {
                *sources += &std::fs::read_to_string(path).expect("text");
            }
        }
    }

    #[test]
    fn the_documentation_is_current() {
        let mut text = INTRODUCTION.to_owned();
        for key in DYNAMIC_KEYS {
            let (by, doc) = match key.effect {
                Effect::Cluster(doc) => ("–", doc),
                Effect::Namespace(doc) => ("namespace", doc),
                Effect::TaskQueue(doc) => ("namespace, task queue, type", doc),
                Effect::None(_) => continue,
            };
            text += &format!("| `{}` | {} | {by} | {doc} |\n", key.name, key.default);
        }
        text += "\n## Taken, and without effect\n\n| key | why |\n|---|---|\n";
        for key in DYNAMIC_KEYS {
            if let Effect::None(reason) = key.effect {
                text += &format!("| `{}` | {reason} |\n", key.name);
            }
        }
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/dynamic-config.md");
        if std::env::var_os("UPDATE_EXPECT").is_some() {
            std::fs::write(path, &text).expect("written");
        }
        let written = std::fs::read_to_string(path).unwrap_or_default();
        assert!(
            written == text,
            "docs/reference/dynamic-config.md is stale: UPDATE_EXPECT=1 cargo test -p cluster dynamic"
        );
    }

    const INTRODUCTION: &str = "# Dynamic configuration

<!-- Generated from crates/cluster/src/dynamic/keys.rs: UPDATE_EXPECT=1 cargo test -p cluster dynamic -->

Limits and times that change while the cluster runs, under the names of the official server:

    perpetuo config set limit.blobSize.error=4194304 --namespace orders
    perpetuo config list
    perpetuo config unset limit.blobSize.error --namespace orders

The cluster keeps such a change, and it holds on all nodes at once. A node may also read a file in the official form, which
`dynamic-config.file` names, and reads it again when it changes; `config diff FILE` says how cluster and file differ:

```yaml
limit.blobSize.error:
  - value: 4194304
  - value: 8388608
    constraints: { namespace: orders }
```

`server start-dev` takes `--dynamic-config-value KEY=JSON`, too. The value with the closest constraints holds: a namespace counts more
than a task queue. A key that is not listed here is worth a warning, never an error.

| key | default | may differ by | |
|---|---|---|---|
";
}
