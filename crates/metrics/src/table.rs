//! Every metric there is: its name, its labels, and what it says. The documentation, the
//! dashboards and the code that counts are all made from this. One that would never move
//! is not in here.
//!
//! Names without a prefix are Temporal's, so that its dashboards find them.

use crate::buckets::{BYTES, COUNTS, FINE, SECONDS};
use crate::instrument::{Counter, Gauge, Histogram, Timer};
use crate::render::{Metric, Section};

macro_rules! table {
    ($($title:literal => {
        $($(#[doc = $help:literal])+ $id:ident: $kind:ident = $name:literal [$($label:ident),*] $($bounds:ident)?;)+
    })+) => {
        $($(
            $(#[doc = $help])+
            pub static $id: $kind<{ <[&str]>::len(&[$(stringify!($label)),*]) }> =
                $kind::new([$(stringify!($label)),*], table!(@bounds $($bounds)?));
        )+)+

        pub(crate) static SECTIONS: &[Section] = &[$(Section {
            title: $title,
            metrics: &[$(Metric::new($name, concat!($($help),+), &$id)),+],
        }),+];
    };
    (@bounds) => { &[] };
    (@bounds $bounds:ident) => { $bounds };
}

table! {
    "Requests" => {
        /// Calls that clients made, by the name of the RPC (`service_name="frontend"`). Tasks that were scheduled and started are counted beside them, as the official server's inner services do (`matching`, `history`).
        SERVICE_REQUESTS: Counter = "service_requests" [service_name, operation, namespace];
        /// Calls that ended with an error of any kind.
        SERVICE_ERRORS: Counter = "service_errors" [service_name, operation];
        /// The same by gRPC code. Many of them are the caller's own, as `NotFound`.
        SERVICE_ERROR_WITH_TYPE: Counter = "service_error_with_type" [service_name, operation, error_type];
        /// Calls refused because a limit was reached, by the limit.
        SERVICE_ERRORS_RESOURCE_EXHAUSTED: Counter = "service_errors_resource_exhausted"
            [operation, namespace, resource_exhausted_cause, resource_exhausted_scope];
        /// From the arrival of a call to its answer. Polls wait for work, so theirs is long.
        SERVICE_LATENCY: Timer = "service_latency" [service_name, operation] SECONDS;
        /// Calls being served now, parked polls among them.
        SERVICE_PENDING_REQUESTS: Gauge = "service_pending_requests" [service_name, operation];
        /// Connections of clients that are open now.
        SERVICE_GRPC_CONN_ACTIVE: Gauge = "service_grpc_conn_active" [service_name];
        /// Connections that were closed before they were let in: beyond a limit, silent, of another protocol, or without a good certificate. The log says which.
        CONNECTIONS_REFUSED: Counter = "perpetuo_connections_refused" [port];
        /// Errors that lost the failure of a query, or had their texts cut: for the `headers` that their client takes, or since large ones had used up their `ration`.
        ERRORS_SHORTENED: Counter = "perpetuo_errors_shortened" [reason];
    }
    "Workflows" => {
        /// Runs that completed.
        WORKFLOW_SUCCESS: Counter = "workflow_success" [operation, namespace, workflowType];
        /// Runs that failed.
        WORKFLOW_FAILED: Counter = "workflow_failed" [operation, namespace, workflowType];
        /// Runs whose time was over.
        WORKFLOW_TIMEOUT: Counter = "workflow_timeout" [operation, namespace, workflowType];
        /// Runs that were canceled.
        WORKFLOW_CANCEL: Counter = "workflow_cancel" [operation, namespace, workflowType];
        /// Runs that were terminated.
        WORKFLOW_TERMINATE: Counter = "workflow_terminate" [operation, namespace, workflowType];
        /// Runs that went on as new ones.
        WORKFLOW_CONTINUED_AS_NEW: Counter = "workflow_continued_as_new" [operation, namespace, workflowType];
        /// Tasks whose worker did not answer in time, by kind of task.
        START_TO_CLOSE_TIMEOUT: Counter = "start_to_close_timeout" [namespace, operation];
        /// Tasks that no worker took in time, by kind of task.
        SCHEDULE_TO_START_TIMEOUT: Counter = "schedule_to_start_timeout" [namespace, operation];
        /// Activities that were not done in time, all attempts together.
        SCHEDULE_TO_CLOSE_TIMEOUT: Counter = "schedule_to_close_timeout" [namespace, operation];
        /// Activities whose worker stopped sending heartbeats.
        HEARTBEAT_TIMEOUT: Counter = "heartbeat_timeout" [namespace, operation];
        /// Workflow tasks that failed, by the cause that the history names. Workflows that make no progress are among these.
        FAILED_WORKFLOW_TASKS: Counter = "failed_workflow_tasks" [namespace, reason];
        /// Bytes of the histories of runs that closed.
        HISTORY_SIZE: Histogram = "history_size" [namespace] BYTES;
        /// Events in the histories of runs that closed.
        HISTORY_COUNT: Histogram = "history_count" [namespace] COUNTS;
        /// Steps that closed runs had taken.
        STATE_TRANSITION_COUNT: Histogram = "state_transition_count" [namespace] COUNTS;
    }
    "Archive" => {
        /// What was written to the archive of a run whose time was over: its `history`, or what lists show of it (`visibility`). With `status="err"` it was not, and stays here until it is.
        ARCHIVER_ARCHIVE_TARGET_LATENCY: Timer = "archiver_archive_target_latency" [target, status] SECONDS;
    }
    "Task queues" => {
        /// Polls that got a task.
        POLL_SUCCESS: Counter = "poll_success" [namespace, taskqueue, task_type];
        /// Those of them that were waiting when the task came.
        POLL_SUCCESS_SYNC: Counter = "poll_success_sync" [namespace, taskqueue, task_type];
        /// Polls that ended without a task.
        POLL_TIMEOUTS: Counter = "poll_timeouts" [namespace, taskqueue, task_type];
        /// Polls that wait now.
        PENDING_POLLS: Gauge = "pending_polls" [namespace, task_type];
        /// From the moment a task was due to its worker, when a poll was waiting for it.
        SYNCMATCH_LATENCY: Timer = "syncmatch_latency" [operation, task_type] SECONDS;
        /// The same when the task had to wait for a poll.
        ASYNCMATCH_LATENCY: Timer = "asyncmatch_latency" [operation, task_type] SECONDS;
        /// Tasks that wait for a worker. Those of runs that have ended count until their turn has come.
        APPROXIMATE_BACKLOG_COUNT: Gauge = "approximate_backlog_count" [namespace, taskqueue, task_type];
        /// For how long the oldest of them has waited.
        APPROXIMATE_BACKLOG_AGE: Gauge = "approximate_backlog_age_seconds" [namespace, taskqueue, task_type];
        /// Tasks that came to a queue at which nobody was polling.
        NO_POLLER_TASKS: Counter = "no_poller_tasks" [namespace, taskqueue, task_type];
        /// From the moment a task was due to its start by a worker.
        TASK_SCHEDULE_TO_START_LATENCY: Timer = "task_schedule_to_start_latency" [namespace, task_type] SECONDS;
        /// Task queues that this node's matching holds now.
        LOADED_TASK_QUEUE_PARTITION_COUNT: Gauge = "loaded_task_queue_partition_count" [];
    }
    "Tasks of the shards" => {
        /// What shards did of themselves: tasks handed to matching (`transfer`), errands at other workflows (`transfer`), timers that fired (`timer`).
        TASK_REQUESTS: Counter = "task_requests" [operation, task_category];
        /// Tries of those that have to be repeated.
        TASK_ERRORS: Counter = "task_errors" [operation, task_category];
        /// How long after its time a task was taken up.
        TASK_LATENCY_QUEUE: Timer = "task_latency_queue" [operation, task_category] SECONDS;
        /// How long one try took.
        TASK_LATENCY_PROCESSING: Timer = "task_latency_processing" [operation, task_category] SECONDS;
        /// Tries that a task took.
        TASK_ATTEMPT: Histogram = "task_attempt" [operation, task_category] COUNTS;
        /// Looks at a workflow's state.
        CACHE_REQUESTS: Counter = "cache_requests" [cache_type, operation];
        /// Those that had to read it from the store.
        CACHE_MISS: Counter = "cache_miss" [cache_type, operation];
    }
    "Cluster" => {
        /// Always 1; says what runs here.
        BUILD_INFO: Gauge = "perpetuo_build_info" [version, commit];
        /// Nodes of the cluster as this node sees them: `alive` or `dead`.
        CLUSTER_NODES: Gauge = "perpetuo_cluster_nodes" [state];
        /// Shards of which this node has a copy, by its part in them: `leader`, `follower`, `learner`, `candidate`, `stopped`.
        SHARDS: Gauge = "perpetuo_shards" [role];
        /// Shards for which this node knows no living leader.
        SHARDS_UNAVAILABLE: Gauge = "perpetuo_shards_unavailable" [];
        /// Shards with voters that are dead.
        SHARDS_UNDER_REPLICATED: Gauge = "perpetuo_shards_under_replicated" [];
        /// 1 while this node knows a leader of the metadata group, without which nothing of the cluster can change.
        METADATA_LEADER_KNOWN: Gauge = "perpetuo_metadata_leader_known" [];
        /// 1 when `/readyz` says yes.
        READY: Gauge = "perpetuo_ready" [];
    }
    "Raft" => {
        /// Times that this node became the leader of a group: `metadata` or `shard`.
        RAFT_LEADER_CHANGES: Counter = "perpetuo_raft_leader_changes" [group_kind];
        /// Entries that this node proposed. `ok`: committed. `not_leader`: surely not. `unknown`: the leader changed meanwhile.
        RAFT_PROPOSALS: Counter = "perpetuo_raft_proposals" [group_kind, result];
        /// Entries that are proposed and not committed yet.
        RAFT_PROPOSALS_PENDING: Gauge = "perpetuo_raft_proposals_pending" [group_kind];
        /// From proposing an entry to its commit: the disks and the network of a majority.
        RAFT_COMMIT_SECONDS: Timer = "perpetuo_raft_commit_seconds" [group_kind] SECONDS;
        /// One write of committed entries to the state.
        RAFT_APPLY_SECONDS: Timer = "perpetuo_raft_apply_seconds" [group_kind] FINE;
        /// From sending heartbeats, or requests to sleep, to another node to their answers, which count within 0.39 s: the network, and how busy both nodes are. One that is not answered is recorded with that time.
        RAFT_HEARTBEAT_SECONDS: Timer = "perpetuo_raft_heartbeat_seconds" [] SECONDS;
        /// Entries that a follower is behind, over the followers of all groups that this node leads, looked at with each scrape.
        RAFT_LOG_LAG_ENTRIES: Histogram = "perpetuo_raft_log_lag_entries" [] COUNTS;
        /// From the loss of a shard's leader to the next one that serves, counted by the new leader.
        SHARD_FAILOVER_SECONDS: Timer = "perpetuo_shard_failover_seconds" [] SECONDS;
        /// Starts of workflows that have waited for others, up to 64 ms, since commits queued and their workers lagged.
        SHARD_LINGERED_STARTS: Counter = "perpetuo_shard_lingered_starts" [];
        /// Times that a task of 32 KiB or more has had to wait before it began, since others on their way to workers had half of `limits.in-flight-size`.
        TASKS_IN_LINE: Counter = "perpetuo_shard_tasks_in_line" [];
        /// Times that a request for a reset has had to wait while it, or others before it, were prepared in pieces: for about 128 KiB of history or more, where each run counts for at least 8 KiB.
        RESETS_IN_LINE: Counter = "perpetuo_shard_resets_in_line" [];
        /// Times that a request of 12 KiB or more from a workflow, a schedule or a batch job to another workflow has had to wait, since its node had 4 MiB of those under way. Each counts once for each copy of a shard.
        ERRANDS_IN_LINE: Counter = "perpetuo_shard_errands_in_line" [];
        /// Results of queries of 32 KiB or more that were dropped, since others on their way to callers had a quarter of `limits.in-flight-size`. A worker is asked once more.
        QUERIES_REPEATED: Counter = "perpetuo_shard_queries_repeated" [];
    }
    "Storage" => {
        /// Calls of the store that keeps the state.
        PERSISTENCE_REQUESTS: Counter = "persistence_requests" [operation];
        /// Those that failed.
        PERSISTENCE_ERRORS: Counter = "persistence_errors" [operation, error_type];
        /// How long they took.
        PERSISTENCE_LATENCY: Timer = "persistence_latency" [operation] FINE;
        /// Answers to lists and counts of workflows.
        VISIBILITY_PERSISTENCE_LATENCY: Timer = "visibility_persistence_latency" [operation] SECONDS;
        /// One write with its sync: `log` with each commit, `state` with each checkpoint, including its pauses.
        STORE_FSYNC_SECONDS: Timer = "perpetuo_store_fsync_seconds" [kind] FINE;
        /// Reads that were not in the page cache, so that a shard or a list had to wait for the device.
        STORE_COLD_READ_SECONDS: Timer = "perpetuo_store_cold_read_seconds" [] FINE;
        /// Bytes that were written to the log.
        STORE_LOG_WRITTEN_BYTES: Counter = "perpetuo_store_log_written_bytes" [];
        /// What the data takes on the disk, by directory.
        STORE_BYTES: Gauge = "perpetuo_store_bytes" [directory];
        /// What the files of the state have that was deleted or overwritten, and goes when they are cleaned. An estimate, as of the last checkpoint.
        STORE_GARBAGE_BYTES: Gauge = "perpetuo_store_garbage_bytes" [];
        /// What the index of executions takes of the state, before the store compresses it.
        VISIBILITY_INDEX_BYTES: Gauge = "perpetuo_visibility_index_bytes" [];
        /// Room that is left on the file system of a directory.
        DISK_FREE_BYTES: Gauge = "perpetuo_disk_free_bytes" [directory];
        /// The size of that file system.
        DISK_TOTAL_BYTES: Gauge = "perpetuo_disk_total_bytes" [directory];
        /// 0: everything is served. 1: nothing new begins. 2: only reads, ends and deletions.
        DISK_SHORTAGE: Gauge = "perpetuo_disk_shortage" [];
        /// Of a node of a cluster. 1: a write has waited for half of `storage.stall-timeout`. 2: the node stands aside.
        DISK_STALL: Gauge = "perpetuo_disk_stall" [];
        /// Certificates in use that expire within 21 days, by port.
        CERTIFICATES_EXPIRING: Gauge = "certificates_expiring" [purpose];
        /// When the certificate of a port expires, in seconds since 1970.
        CERTIFICATE_EXPIRY: Gauge = "perpetuo_certificate_expiry_timestamp_seconds" [purpose];
    }
    "For the official dashboards" => {
        /// Errors that say that something is not there.
        SERVICE_ERRORS_ENTITY_NOT_FOUND: Counter = "service_errors_entity_not_found" [service_name, operation];
        /// Starts that found their workflow running.
        SERVICE_ERRORS_EXECUTION_ALREADY_STARTED: Counter = "service_errors_execution_already_started" [service_name, operation];
        /// What users of a cloud would pay for: starts, signals, activities, timers and the like.
        ACTION: Counter = "action" [service_name, namespace];
        /// What calls of clients asked of shards (`History`) and of task queues (`Matching`), on whatever node.
        CLIENT_REQUESTS: Counter = "client_requests" [service_name, operation];
        /// Those that failed.
        CLIENT_ERRORS: Counter = "client_errors" [service_name, operation];
        /// How long they took. Polls wait for work.
        CLIENT_LATENCY: Timer = "client_latency" [service_name, operation] SECONDS;
        /// Timers that workflows started.
        START_TIMER_COMMAND: Counter = "start_timer_command" [service_name];
        /// Signals that workflows sent to others.
        SIGNAL_EXTERNAL_WORKFLOW_COMMAND: Counter = "signal_external_workflow_command" [service_name];
        /// Markers that workers left: local activities, versions, side effects.
        RECORD_MARKER_COMMAND: Counter = "record_marker_command" [service_name];
        /// Runs that went on as new ones.
        CONTINUE_AS_NEW_COMMAND: Counter = "continue_as_new_command" [service_name];
        /// Children that workflows started.
        CHILD_WORKFLOW_COMMAND: Counter = "child_workflow_command" [service_name];
        /// Times that workflows changed their search attributes.
        UPSERT_SEARCH_ATTRIBUTES_COMMAND: Counter = "upsert_workflow_search_attributes_command" [service_name];
        /// Times that workflows changed their memos.
        MODIFY_PROPERTIES_COMMAND: Counter = "modify_workflow_properties_command" [service_name];
        /// Shards that this node leads.
        NUMSHARDS: Gauge = "numshards_gauge" [];
        /// Times that this node began to lead a shard.
        SHARDITEM_CREATED: Counter = "sharditem_created_count" [];
        /// Times that it ceased to.
        SHARDITEM_REMOVED: Counter = "sharditem_removed_count" [];
        /// The same under another name.
        SHARD_CLOSED: Counter = "shard_closed_count" [];
        /// Times that a node came, went or was about to leave.
        MEMBERSHIP_CHANGED: Counter = "membership_changed_count" [];
        /// Starts of this process: always 1.
        RESTARTS: Counter = "restarts" [service_name];
        /// Tasks that are alive, which are what goroutines are elsewhere.
        NUM_GOROUTINES: Gauge = "num_goroutines" [];
        /// Memory that the allocator holds.
        MEMORY_ALLOCATED: Gauge = "memory_allocated" [];
        /// The same: there is one heap.
        MEMORY_HEAP: Gauge = "memory_heap" [];
    }
    "Process" => {
        /// Processor time that was used.
        PROCESS_CPU: Gauge = "process_cpu_seconds_total" [];
        /// Memory in use.
        PROCESS_RESIDENT_MEMORY: Gauge = "process_resident_memory_bytes" [];
        /// The part of it that is no file: what the allocator holds.
        PROCESS_ANONYMOUS_MEMORY: Gauge = "perpetuo_process_anonymous_memory_bytes" [];
        /// Address space.
        PROCESS_VIRTUAL_MEMORY: Gauge = "process_virtual_memory_bytes" [];
        /// Open files and sockets.
        PROCESS_OPEN_FDS: Gauge = "process_open_fds" [];
        /// The most there may be.
        PROCESS_MAX_FDS: Gauge = "process_max_fds" [];
        /// When the process started, in seconds since 1970.
        PROCESS_START_TIME: Gauge = "process_start_time_seconds" [];
        /// Threads that run the server's tasks.
        RUNTIME_WORKERS: Gauge = "perpetuo_runtime_workers" [];
        /// Tasks that are alive.
        RUNTIME_TASKS: Gauge = "perpetuo_runtime_tasks" [];
        /// Time that those threads were busy.
        RUNTIME_BUSY: Gauge = "perpetuo_runtime_busy_seconds_total" [];
        /// How much later than wanted a sleeping task was woken. Much of it: the machine is too small or too busy, and elections follow.
        RUNTIME_DELAY: Timer = "perpetuo_runtime_delay_seconds" [] SECONDS;
        /// Warnings and errors in the log.
        LOG_MESSAGES: Counter = "perpetuo_log_messages" [level];
    }
}
