//! `monitoring/dashboards/*.json`, for Grafana.

use serde_json::{Value, json};

use crate::queries;

struct Dashboard {
    file: &'static str,
    title: &'static str,
    panels: Vec<Panel>,
}

#[derive(Clone)]
struct Panel {
    title: &'static str,
    unit: &'static str,
    /// What to think of it.
    about: &'static str,
    /// Legend and query. `$rate` stands for the interval of rates.
    queries: Vec<(&'static str, &'static str)>,
    shape: Shape,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Shape {
    /// One number.
    Number,
    Lines,
}

fn lines(
    title: &'static str,
    unit: &'static str,
    about: &'static str,
    queries: &[(&'static str, &'static str)],
) -> Panel {
    Panel { title, unit, about, queries: queries.to_vec(), shape: Shape::Lines }
}

fn number(title: &'static str, unit: &'static str, about: &'static str, query: &'static str) -> Panel {
    Panel { title, unit, about, queries: vec![("", query)], shape: Shape::Number }
}

fn dashboards() -> Vec<Dashboard> {
    vec![overview(), nodes(), shards(), storage(), queues(), namespaces(), workers()]
}

#[expect(clippy::too_many_lines, reason = "a list")]
fn overview() -> Dashboard {
    let panels = vec![
        number("Nodes up", "none", "Nodes that Prometheus reaches.", "sum(up{job=~\"$job\"})"),
        number("Nodes ready", "none", "Nodes that say that clients may come.", "sum(perpetuo_ready{job=~\"$job\"})"),
        number(
            "Shards without a leader",
            "none",
            "Workflows in them stand still. Must be 0.",
            "max(perpetuo_shards_unavailable{job=~\"$job\"})",
        ),
        number(
            "Shards that lack a copy",
            "none",
            "The next loss may stop them. Must be 0 but while a node restarts.",
            "max(perpetuo_shards_under_replicated{job=~\"$job\"})",
        ),
        lines(
            "Ready, by node",
            "none",
            "The ill one is at 0, or has no line.",
            &[("{{instance}}", "perpetuo_ready{job=~\"$job\"}")],
        ),
        lines(
            "Late wake-ups, p99, by node",
            "s",
            "A node that is far above the others has too little processor, or shares it with somebody. Above 0.1 s it loses its leaders.",
            &[(
                "{{instance}}",
                "histogram_quantile(0.99, sum by (le, instance) (rate(perpetuo_runtime_delay_seconds_bucket{job=~\"$job\"}[$rate])))",
            )],
        ),
        lines(
            "Sync of the log, p99, by node",
            "s",
            "A node that is far above the others has a slow disk. Every commit waits for the disks of a majority.",
            &[(
                "{{instance}}",
                "histogram_quantile(0.99, sum by (le, instance) (rate(perpetuo_store_fsync_seconds_bucket{job=~\"$job\", kind=\"log\"}[$rate])))",
            )],
        ),
        lines(
            "Errors of the server, by node",
            "ops",
            "What clients did not cause. They repeat these calls by themselves.",
            &[(
                "{{instance}}",
                "sum by (instance) (rate(service_error_with_type{job=~\"$job\", error_type=~\"Internal|Unavailable|DeadlineExceeded|ResourceExhausted\"}[$rate])) or sum by (instance) (rate(service_requests{job=~\"$job\", service_name=\"frontend\"}[$rate]) * 0)",
            )],
        ),
        lines(
            "Calls, by node",
            "reqps",
            "Clients should spread over the nodes.",
            &[(
                "{{instance}}",
                "sum by (instance) (rate(service_requests{job=~\"$job\", service_name=\"frontend\"}[$rate]))",
            )],
        ),
        lines(
            "Start of a workflow",
            "s",
            "What a client waits for: one commit.",
            &[
                (
                    "p50",
                    "histogram_quantile(0.5, sum by (le) (rate(service_latency_bucket{job=~\"$job\", operation=\"StartWorkflowExecution\"}[$rate])))",
                ),
                (
                    "p99",
                    "histogram_quantile(0.99, sum by (le) (rate(service_latency_bucket{job=~\"$job\", operation=\"StartWorkflowExecution\"}[$rate])))",
                ),
            ],
        ),
        lines(
            "Workflows that ended",
            "ops",
            "",
            &[
                ("completed", "sum(rate(workflow_success{job=~\"$job\"}[$rate]))"),
                ("failed", "sum(rate(workflow_failed{job=~\"$job\"}[$rate]))"),
                ("timed out", "sum(rate(workflow_timeout{job=~\"$job\"}[$rate]))"),
                ("terminated", "sum(rate(workflow_terminate{job=~\"$job\"}[$rate]))"),
                ("canceled", "sum(rate(workflow_cancel{job=~\"$job\"}[$rate]))"),
            ],
        ),
        lines(
            "Oldest task that waits for a worker",
            "s",
            "Rising: there are too few workers, or none.",
            &[("{{namespace}}", "max by (namespace) (approximate_backlog_age_seconds{job=~\"$job\"})")],
        ),
    ];
    Dashboard { file: "overview", title: "Perpetuo: overview", panels }
}

fn nodes() -> Dashboard {
    let panels = vec![
        lines(
            "Processor",
            "percentunit",
            "1 is one core.",
            &[("{{instance}}", "rate(process_cpu_seconds_total{job=~\"$job\"}[$rate])")],
        ),
        lines("Memory", "bytes", "", &[("{{instance}}", "process_resident_memory_bytes{job=~\"$job\"}")]),
        lines(
            "Memory of the allocator",
            "bytes",
            "Without files that are mapped.",
            &[("{{instance}}", "perpetuo_process_anonymous_memory_bytes{job=~\"$job\"}")],
        ),
        lines(
            "Open files and sockets",
            "none",
            "",
            &[
                ("{{instance}}", "process_open_fds{job=~\"$job\"}"),
                ("{{instance}} at most", "process_max_fds{job=~\"$job\"}"),
            ],
        ),
        lines("Connections of clients", "none", "", &[("{{instance}}", "service_grpc_conn_active{job=~\"$job\"}")]),
        lines(
            "Calls under way",
            "none",
            "Parked polls are most of them.",
            &[("{{instance}}", "sum by (instance) (service_pending_requests{job=~\"$job\"})")],
        ),
        lines(
            "Busy threads",
            "percentunit",
            "Share of the runtime's threads that work.",
            &[(
                "{{instance}}",
                "rate(perpetuo_runtime_busy_seconds_total{job=~\"$job\"}[$rate]) / perpetuo_runtime_workers{job=~\"$job\"}",
            )],
        ),
        lines("Tasks of the runtime", "none", "", &[("{{instance}}", "perpetuo_runtime_tasks{job=~\"$job\"}")]),
        lines(
            "Late wake-ups",
            "s",
            "",
            &[(
                "{{instance}} p99",
                "histogram_quantile(0.99, sum by (le, instance) (rate(perpetuo_runtime_delay_seconds_bucket{job=~\"$job\"}[$rate])))",
            )],
        ),
        lines("Uptime", "s", "", &[("{{instance}}", "time() - process_start_time_seconds{job=~\"$job\"}")]),
        lines(
            "Warnings and errors in the log",
            "ops",
            "",
            &[(
                "{{instance}} {{level}}",
                "sum by (instance, level) (rate(perpetuo_log_messages{job=~\"$job\"}[$rate]))",
            )],
        ),
        lines(
            "Versions",
            "none",
            "More than one only while the cluster is upgraded.",
            &[("{{version}} {{commit}}", "count by (version, commit) (perpetuo_build_info{job=~\"$job\"})")],
        ),
    ];
    Dashboard { file: "nodes", title: "Perpetuo: nodes", panels }
}

#[expect(clippy::too_many_lines, reason = "a list")]
fn shards() -> Dashboard {
    let panels = vec![
        lines(
            "Nodes alive, as each node sees it",
            "none",
            "Nodes that disagree are cut off from each other.",
            &[("{{instance}}", "perpetuo_cluster_nodes{job=~\"$job\", state=\"alive\"}")],
        ),
        lines(
            "Leaders",
            "none",
            "Should be spread evenly.",
            &[("{{instance}}", "perpetuo_shards{job=~\"$job\", role=\"leader\"}")],
        ),
        lines("Shards without a leader", "none", "", &[("{{instance}}", "perpetuo_shards_unavailable{job=~\"$job\"}")]),
        lines(
            "Shards that lack a copy",
            "none",
            "",
            &[("{{instance}}", "perpetuo_shards_under_replicated{job=~\"$job\"}")],
        ),
        lines(
            "Changes of leaders",
            "ops",
            "Each costs its shard a moment.",
            &[("{{instance}} {{group_kind}}", "rate(perpetuo_raft_leader_changes{job=~\"$job\"}[$rate])")],
        ),
        lines(
            "Time without a leader, p99",
            "s",
            "As the next leader saw it.",
            &[(
                "",
                "histogram_quantile(0.99, sum by (le) (rate(perpetuo_shard_failover_seconds_bucket{job=~\"$job\"}[1h])))",
            )],
        ),
        lines(
            "Entries",
            "ops",
            "",
            &[("{{result}}", "sum by (result) (rate(perpetuo_raft_proposals{job=~\"$job\"}[$rate]))")],
        ),
        lines(
            "Entries that wait for their commit",
            "none",
            "",
            &[("{{instance}}", "sum by (instance) (perpetuo_raft_proposals_pending{job=~\"$job\"})")],
        ),
        lines(
            "Commit",
            "s",
            "The disks and the network of a majority.",
            &[
                (
                    "{{instance}} p50",
                    "histogram_quantile(0.5, sum by (le, instance) (rate(perpetuo_raft_commit_seconds_bucket{job=~\"$job\"}[$rate])))",
                ),
                (
                    "{{instance}} p99",
                    "histogram_quantile(0.99, sum by (le, instance) (rate(perpetuo_raft_commit_seconds_bucket{job=~\"$job\"}[$rate])))",
                ),
            ],
        ),
        lines(
            "Apply, p99",
            "s",
            "",
            &[(
                "{{instance}}",
                "histogram_quantile(0.99, sum by (le, instance) (rate(perpetuo_raft_apply_seconds_bucket{job=~\"$job\"}[$rate])))",
            )],
        ),
        lines(
            "Heartbeats, p99",
            "s",
            "The way to other nodes and back. From 0.39 s on their answers do not count.",
            &[(
                "{{instance}}",
                "histogram_quantile(0.99, sum by (le, instance) (rate(perpetuo_raft_heartbeat_seconds_bucket{job=~\"$job\"}[5m])))",
            )],
        ),
        lines(
            "Entries that followers lack, p99",
            "none",
            "A follower that stays far behind has a slow disk or network.",
            &[(
                "{{instance}}",
                "histogram_quantile(0.99, sum by (le, instance) (rate(perpetuo_raft_log_lag_entries_bucket{job=~\"$job\"}[5m])))",
            )],
        ),
    ];
    Dashboard { file: "shards", title: "Perpetuo: shards and Raft", panels }
}

/// What there is on disks, and what is left of them.
fn room() -> Vec<Panel> {
    vec![
        lines(
            "Free room",
            "percentunit",
            "",
            &[(
                "{{instance}} {{directory}}",
                "perpetuo_disk_free_bytes{job=~\"$job\"} / perpetuo_disk_total_bytes{job=~\"$job\"}",
            )],
        ),
        lines(
            "Data",
            "bytes",
            "",
            &[
                ("{{instance}} {{directory}}", "perpetuo_store_bytes{job=~\"$job\"}"),
                ("{{instance}} garbage", "perpetuo_store_garbage_bytes{job=~\"$job\"}"),
                ("{{instance}} index of executions", "perpetuo_visibility_index_bytes{job=~\"$job\"}"),
            ],
        ),
        lines(
            "Short of room",
            "none",
            "1: nothing new begins. 2: only reads, ends and deletions.",
            &[("{{instance}}", "perpetuo_disk_shortage{job=~\"$job\"}")],
        ),
        lines(
            "Stalled",
            "none",
            "1: a write has been waiting for seconds. 2: the node leaves its work to the others.",
            &[("{{instance}}", "perpetuo_disk_stall{job=~\"$job\"}")],
        ),
    ]
}

fn storage() -> Dashboard {
    let writes = vec![
        lines(
            "Sync, p99",
            "s",
            "",
            &[(
                "{{instance}} {{kind}}",
                "histogram_quantile(0.99, sum by (le, instance, kind) (rate(perpetuo_store_fsync_seconds_bucket{job=~\"$job\"}[$rate])))",
            )],
        ),
        lines(
            "Syncs",
            "ops",
            "",
            &[("{{instance}} {{kind}}", "rate(perpetuo_store_fsync_seconds_count{job=~\"$job\"}[$rate])")],
        ),
        lines(
            "Written to the log",
            "Bps",
            "",
            &[("{{instance}}", "rate(perpetuo_store_log_written_bytes{job=~\"$job\"}[$rate])")],
        ),
        lines(
            "Calls of the store",
            "ops",
            "",
            &[("{{operation}}", "sum by (operation) (rate(persistence_requests{job=~\"$job\"}[$rate]))")],
        ),
        lines(
            "Calls of the store, p99",
            "s",
            "",
            &[(
                "{{operation}}",
                "histogram_quantile(0.99, sum by (le, operation) (rate(persistence_latency_bucket{job=~\"$job\"}[$rate])))",
            )],
        ),
        lines(
            "Reads that wait for the device",
            "none",
            "How many at a time, on average. Each holds up one shard or list: more memory for the page cache, or a faster disk, helps.",
            &[("{{instance}}", "rate(perpetuo_store_cold_read_seconds_sum{job=~\"$job\"}[$rate])")],
        ),
        lines(
            "Looks at a workflow that had to read the store",
            "percentunit",
            "",
            &[("{{instance}}", "rate(cache_miss{job=~\"$job\"}[$rate]) / rate(cache_requests{job=~\"$job\"}[$rate])")],
        ),
        lines(
            "Lists and counts, p99",
            "s",
            "",
            &[(
                "{{operation}}",
                "histogram_quantile(0.99, sum by (le, operation) (rate(visibility_persistence_latency_bucket{job=~\"$job\"}[$rate])))",
            )],
        ),
    ];
    Dashboard { file: "storage", title: "Perpetuo: storage", panels: [room(), writes].concat() }
}

#[expect(clippy::too_many_lines, reason = "a list")]
fn queues() -> Dashboard {
    let panels = vec![
        lines(
            "Tasks that wait",
            "none",
            "",
            &[(
                "{{namespace}} {{taskqueue}} {{task_type}}",
                "topk(20, sum by (namespace, taskqueue, task_type) (approximate_backlog_count{job=~\"$job\"}))",
            )],
        ),
        lines(
            "Age of the oldest",
            "s",
            "",
            &[(
                "{{namespace}} {{taskqueue}} {{task_type}}",
                "topk(20, max by (namespace, taskqueue, task_type) (approximate_backlog_age_seconds{job=~\"$job\"}))",
            )],
        ),
        lines(
            "Polls that wait",
            "none",
            "None: all workers are busy, or there are none.",
            &[("{{namespace}} {{task_type}}", "sum by (namespace, task_type) (pending_polls{job=~\"$job\"})")],
        ),
        lines(
            "Tasks taken",
            "ops",
            "",
            &[(
                "{{namespace}} {{taskqueue}} {{task_type}}",
                "topk(20, sum by (namespace, taskqueue, task_type) (rate(poll_success{job=~\"$job\"}[$rate])))",
            )],
        ),
        lines(
            "Tasks for which a poll was waiting",
            "percentunit",
            "Below 1: more pollers or workers would help.",
            &[(
                "{{namespace}} {{task_type}}",
                "sum by (namespace, task_type) (rate(poll_success_sync{job=~\"$job\"}[$rate])) / sum by (namespace, task_type) (rate(poll_success{job=~\"$job\"}[$rate]))",
            )],
        ),
        lines(
            "From due to started",
            "s",
            "",
            &[
                (
                    "{{task_type}} p50",
                    "histogram_quantile(0.5, sum by (le, task_type) (rate(task_schedule_to_start_latency_bucket{job=~\"$job\"}[$rate])))",
                ),
                (
                    "{{task_type}} p99",
                    "histogram_quantile(0.99, sum by (le, task_type) (rate(task_schedule_to_start_latency_bucket{job=~\"$job\"}[$rate])))",
                ),
            ],
        ),
        lines(
            "Tasks for queues without workers",
            "ops",
            "",
            &[(
                "{{namespace}} {{taskqueue}} {{task_type}}",
                "sum by (namespace, taskqueue, task_type) (rate(no_poller_tasks{job=~\"$job\"}[$rate]))",
            )],
        ),
        lines(
            "Task queues in memory",
            "none",
            "",
            &[("{{instance}}", "loaded_task_queue_partition_count{job=~\"$job\"}")],
        ),
    ];
    Dashboard { file: "task-queues", title: "Perpetuo: task queues", panels }
}

#[expect(clippy::too_many_lines, reason = "a list")]
fn namespaces() -> Dashboard {
    let panels = vec![
        lines(
            "Calls",
            "reqps",
            "",
            &[(
                "{{namespace}}",
                "sum by (namespace) (rate(service_requests{job=~\"$job\", service_name=\"frontend\"}[$rate]))",
            )],
        ),
        lines(
            "Workflows completed",
            "ops",
            "",
            &[(
                "{{namespace}} {{workflowType}}",
                "topk(20, sum by (namespace, workflowType) (rate(workflow_success{job=~\"$job\"}[$rate])))",
            )],
        ),
        lines(
            "Workflows failed",
            "ops",
            "",
            &[(
                "{{namespace}} {{workflowType}}",
                "topk(20, sum by (namespace, workflowType) (rate(workflow_failed{job=~\"$job\"}[$rate])))",
            )],
        ),
        lines(
            "Workflow tasks that failed",
            "ops",
            "A workflow whose tasks fail makes no progress until its code is repaired.",
            &[(
                "{{namespace}} {{reason}}",
                "sum by (namespace, reason) (rate(failed_workflow_tasks{job=~\"$job\"}[$rate]))",
            )],
        ),
        lines(
            "Activities and tasks too late",
            "ops",
            "",
            &[
                (
                    "{{namespace}} {{operation}} not done",
                    "sum by (namespace, operation) (rate(start_to_close_timeout{job=~\"$job\"}[$rate]))",
                ),
                (
                    "{{namespace}} {{operation}} not taken",
                    "sum by (namespace, operation) (rate(schedule_to_start_timeout{job=~\"$job\"}[$rate]))",
                ),
                (
                    "{{namespace}} {{operation}} silent",
                    "sum by (namespace, operation) (rate(heartbeat_timeout{job=~\"$job\"}[$rate]))",
                ),
            ],
        ),
        lines(
            "Refused for a limit",
            "ops",
            "",
            &[(
                "{{namespace}} {{resource_exhausted_cause}}",
                "sum by (namespace, resource_exhausted_cause) (rate(service_errors_resource_exhausted{job=~\"$job\"}[$rate]))",
            )],
        ),
        lines(
            "Events of a history, p99",
            "none",
            "Beyond 10,000 a workflow should continue as new.",
            &[(
                "{{namespace}}",
                "histogram_quantile(0.99, sum by (le, namespace) (rate(history_count_bucket{job=~\"$job\"}[$rate])))",
            )],
        ),
        lines(
            "Bytes of a history, p99",
            "bytes",
            "",
            &[(
                "{{namespace}}",
                "histogram_quantile(0.99, sum by (le, namespace) (rate(history_size_bucket{job=~\"$job\"}[$rate])))",
            )],
        ),
    ];
    Dashboard { file: "namespaces", title: "Perpetuo: namespaces", panels }
}

fn workers() -> Dashboard {
    let panels = vec![
        lines(
            "Requests of clients",
            "reqps",
            "Told by the SDKs in your processes, once their metrics are on.",
            &[("{{operation}}", "sum by (operation) (rate(temporal_request[$rate]))")],
        ),
        lines(
            "Workflow tasks: due to started, p99",
            "s",
            "",
            &[(
                "{{task_queue}}",
                "histogram_quantile(0.99, sum by (le, task_queue) (rate(temporal_workflow_task_schedule_to_start_latency_bucket[$rate])))",
            )],
        ),
        lines(
            "Activities: due to started, p99",
            "s",
            "",
            &[(
                "{{task_queue}}",
                "histogram_quantile(0.99, sum by (le, task_queue) (rate(temporal_activity_schedule_to_start_latency_bucket[$rate])))",
            )],
        ),
        lines(
            "Free slots",
            "none",
            "At 0 a worker takes no more.",
            &[(
                "{{worker_type}} {{instance}}",
                "min by (worker_type, instance) (temporal_worker_task_slots_available)",
            )],
        ),
        lines(
            "Pollers",
            "none",
            "",
            &[("{{poller_type}} {{instance}}", "sum by (poller_type, instance) (temporal_num_pollers)")],
        ),
        lines(
            "Workflows completed",
            "ops",
            "",
            &[("{{workflow_type}}", "sum by (workflow_type) (rate(temporal_workflow_completed[$rate]))")],
        ),
        lines(
            "Workflows in the cache",
            "none",
            "",
            &[("{{instance}}", "sum by (instance) (temporal_sticky_cache_size)")],
        ),
    ];
    Dashboard { file: "workers", title: "Perpetuo: workers (SDK)", panels }
}

/// Four numbers or two charts in a row.
fn places(panels: &[Panel]) -> Vec<Value> {
    let (mut x, mut y, mut height) = (0, 0, 0);
    let mut place = |panel: &Panel| {
        let (w, h) = if panel.shape == Shape::Number { (6, 4) } else { (12, 8) };
        if x + w > 24 || (h != height && x > 0) {
            (x, y) = (0, y + height);
        }
        let at = json!({ "x": x, "y": y, "w": w, "h": h });
        (x, height) = (x + w, h);
        at
    };
    panels.iter().map(&mut place).collect()
}

fn render(dashboard: &Dashboard) -> String {
    let panel = |(index, (panel, place)): (usize, (&Panel, Value))| {
        let target = |(number, (legend, query)): (usize, &(&str, &str))| {
            queries::check(query);
            let letter = char::from(b'A' + u8::try_from(number).expect("a few"));
            json!({ "refId": letter, "expr": query.replace("$rate", "$__rate_interval"), "legendFormat": legend })
        };
        json!({
            "id": index + 1,
            "title": panel.title,
            "description": panel.about,
            "type": if panel.shape == Shape::Number { "stat" } else { "timeseries" },
            "datasource": { "type": "prometheus", "uid": "$datasource" },
            "gridPos": place,
            "fieldConfig": { "defaults": { "unit": panel.unit, "min": 0 }, "overrides": [] },
            "targets": panel.queries.iter().enumerate().map(target).collect::<Vec<_>>(),
        })
    };
    let panels = dashboard.panels.iter().zip(places(&dashboard.panels)).enumerate().map(panel);
    let datasource =
        json!({ "name": "datasource", "type": "datasource", "query": "prometheus", "label": "Prometheus" });
    let job = json!({
        "name": "job", "type": "query", "label": "Cluster", "refresh": 1, "includeAll": true, "allValue": ".*",
        "current": { "text": "All", "value": "$__all" },
        "datasource": { "type": "prometheus", "uid": "$datasource" },
        "query": "label_values(perpetuo_build_info, job)",
    });
    // To the others, at the same time and with the same choices.
    let link = json!({
        "type": "dashboards", "tags": ["perpetuo"], "title": "Perpetuo", "icon": "external link", "tooltip": "",
        "asDropdown": true, "targetBlank": false, "includeVars": true, "keepTime": true,
    });
    let document = json!({
        "uid": format!("perpetuo-{}", dashboard.file),
        "title": dashboard.title,
        "tags": ["perpetuo"],
        "schemaVersion": 39,
        "editable": true,
        "refresh": "10s",
        "time": { "from": "now-1h", "to": "now" },
        "annotations": { "list": [] },
        "links": [link],
        "templating": { "list": [datasource, job] },
        "panels": panels.collect::<Vec<_>>(),
    });
    format!("{document:#}\n")
}

#[test]
fn the_dashboards_are_current() {
    for dashboard in dashboards() {
        super::check(&format!("monitoring/dashboards/{}.json", dashboard.file), &render(&dashboard));
    }
}
