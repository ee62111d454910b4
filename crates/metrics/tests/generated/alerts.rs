//! `monitoring/alerts.yml` for Prometheus, and the runbooks that it links to.

use std::fmt::Write as _;

use crate::queries;

/// Where the runbooks can be read, in the repository.
const RUNBOOKS: &str = "docs/operations/alerts.md";

struct Alert {
    name: &'static str,
    /// Somebody has to get up.
    is_critical: bool,
    /// For how long it must be so.
    lasts: &'static str,
    query: &'static str,
    summary: &'static str,
    /// What it means for users, and what to do.
    runbook: &'static str,
}

const ALERTS: &[Alert] = &[
    Alert {
        name: "PerpetuoNodeDown",
        is_critical: false,
        lasts: "2m",
        query: "up{job=~\"perpetuo.*\"} == 0",
        summary: "{{ $labels.instance }} does not answer",
        runbook: "Clients notice nothing as long as a majority of the nodes lives. Look at the process and its last log lines: they \
say why it ended, and so does its exit code ([disk.md](disk.md)). Start it again; it catches up by itself. If its disk is lost, \
`perpetuo cluster status` on another node says what is left.",
    },
    Alert {
        name: "PerpetuoNodeNotReady",
        is_critical: false,
        lasts: "5m",
        query: "perpetuo_ready == 0",
        summary: "{{ $labels.instance }} runs and does not serve",
        runbook: "`curl NODE/readyz?verbose` says what is missing: others to form a majority with (are they up, can they reach each \
other's peer ports?), or a disk that does not answer.",
    },
    Alert {
        name: "PerpetuoNoMetadataLeader",
        is_critical: true,
        lasts: "30s",
        query: "max by (job) (perpetuo_metadata_leader_known) == 0",
        summary: "no node knows a leader of the metadata group",
        runbook: "Too few nodes live, or they cannot reach each other. Workflows whose shards have leaders go on; namespaces, \
settings and nodes cannot change. Bring nodes back until there is a majority.",
    },
    Alert {
        name: "PerpetuoShardsUnavailable",
        is_critical: true,
        lasts: "1m",
        query: "max by (job) (perpetuo_shards_unavailable) > 0",
        summary: "{{ $value }} shards have no leader: their workflows stand still",
        runbook: "Nothing is lost, and clients repeat their calls. `perpetuo shard list` names the shards and `perpetuo node list` the \
dead nodes. Bring back enough nodes for a majority. If all live: look for `PerpetuoDiskSlow` and `PerpetuoBusy`, which make \
elections fail.",
    },
    Alert {
        name: "PerpetuoShardsUnderReplicated",
        is_critical: false,
        lasts: "15m",
        query: "max by (job) (perpetuo_shards_under_replicated) > 0",
        summary: "{{ $value }} shards lack a copy: the next loss may stop them",
        runbook: "A node has been dead for a quarter of an hour. Bring it back, or replace it.",
    },
    Alert {
        name: "PerpetuoLeadersChange",
        is_critical: false,
        lasts: "5m",
        query: "sum by (job) (increase(perpetuo_raft_leader_changes{group_kind=\"shard\"}[10m])) > 3 * max by (job) (sum by (job, instance) (perpetuo_shards))",
        summary: "shards change their leaders again and again",
        runbook: "Each change costs its shard about a second. Causes, most frequent first: a processor that is too busy \
(`PerpetuoBusy`), a slow disk (`PerpetuoDiskSlow`), a network that loses packets. The dashboard *overview* shows which node differs.",
    },
    Alert {
        name: "PerpetuoCommitsSlow",
        is_critical: false,
        lasts: "10m",
        query: "histogram_quantile(0.99, sum by (le, job) (rate(perpetuo_raft_commit_seconds_bucket[5m]))) > 0.25",
        summary: "one commit in a hundred takes longer than {{ $value | humanizeDuration }}",
        runbook: "Every step of every workflow waits for commits. They are as fast as the second fastest of three disks, and the \
network between them. Compare *Sync of the log* of the nodes; if all are fast, the nodes have too much to do: add one.",
    },
    Alert {
        name: "PerpetuoDiskSlow",
        is_critical: false,
        lasts: "5m",
        query: "histogram_quantile(0.99, sum by (le, instance) (rate(perpetuo_store_fsync_seconds_bucket{kind=\"log\"}[5m]))) > 0.1",
        summary: "the disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }} for a sync",
        runbook: "Something else writes to this disk, its credits are used up, or it is failing. Move the neighbour away, or the node.",
    },
    Alert {
        name: "PerpetuoBusy",
        is_critical: false,
        lasts: "5m",
        query: "histogram_quantile(0.99, sum by (le, instance) (rate(perpetuo_runtime_delay_seconds_bucket[5m]))) > 0.1",
        summary: "{{ $labels.instance }} wakes up too late by {{ $value | humanizeDuration }}",
        runbook: "The processor is overloaded, or throttled by a limit of its container. Beyond 0.4 s the node loses its leaders. Give \
it more, or add a node.",
    },
    Alert {
        name: "PerpetuoFollowersBehind",
        is_critical: false,
        lasts: "15m",
        query: "histogram_quantile(0.99, sum by (le, instance) (rate(perpetuo_raft_log_lag_entries_bucket[5m]))) > 1000",
        summary: "followers of {{ $labels.instance }} are {{ $value }} entries behind",
        runbook: "A follower that cannot keep up is no help when its leader dies. Look which node has the slowest disk.",
    },
    Alert {
        name: "PerpetuoDiskFillsUp",
        is_critical: false,
        lasts: "5m",
        query: "perpetuo_disk_free_bytes / perpetuo_disk_total_bytes < 0.2",
        summary: "{{ $labels.directory }} of {{ $labels.instance }} has {{ $value | humanizePercentage }} left",
        runbook: "Nothing happens yet. Make the volume larger, shorten the retention of namespaces, or delete workflows.",
    },
    Alert {
        name: "PerpetuoDiskFull",
        is_critical: true,
        lasts: "0s",
        query: "perpetuo_disk_shortage > 0",
        summary: "{{ $labels.instance }} has no room: new work is refused",
        runbook: "[disk.md](disk.md) says what is served still, and how to make room. The node goes on by itself once there is some.",
    },
    Alert {
        name: "PerpetuoFileHandles",
        is_critical: false,
        lasts: "5m",
        query: "process_open_fds{job=~\"perpetuo.*\"} / process_max_fds > 0.8",
        summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file handles",
        runbook: "Every connection is one. Raise `LimitNOFILE`, or find the client that opens so many.",
    },
    Alert {
        name: "PerpetuoRestarts",
        is_critical: false,
        lasts: "0s",
        query: "changes(process_start_time_seconds{job=~\"perpetuo.*\"}[30m]) > 3",
        summary: "{{ $labels.instance }} starts again and again",
        runbook: "The last line that it logs before it ends says why. A node that was refused by its cluster must not be restarted \
with the same data.",
    },
    Alert {
        name: "PerpetuoVersionsDiffer",
        is_critical: false,
        lasts: "4h",
        query: "count by (job) (count by (job, version, commit) (perpetuo_build_info)) > 1",
        summary: "nodes run different versions for hours",
        runbook: "An upgrade was not finished. Finish it, or go back.",
    },
    Alert {
        name: "PerpetuoCertificateExpires",
        is_critical: false,
        lasts: "10m",
        query: "perpetuo_certificate_expiry_timestamp_seconds - time() < 21 * 86400",
        summary: "the certificate for {{ $labels.purpose }} of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}",
        runbook: "Put new files in the place of the old ones: the node uses them within `tls.refresh-interval`, open connections stay.",
    },
    Alert {
        name: "PerpetuoCertificateExpiresNow",
        is_critical: true,
        lasts: "0s",
        query: "perpetuo_certificate_expiry_timestamp_seconds - time() < 3 * 86400",
        summary: "the certificate for {{ $labels.purpose }} of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}",
        runbook: "As `PerpetuoCertificateExpires`, today. Once it has expired nobody connects to this port any more; for `peer` that is \
a dead node.",
    },
    Alert {
        name: "PerpetuoErrors",
        is_critical: false,
        lasts: "5m",
        query: "sum by (job) (rate(service_error_with_type{error_type=~\"Internal|Unavailable|DeadlineExceeded\"}[5m])) > 0.01 * sum by (job) (rate(service_requests{service_name=\"frontend\"}[5m]))",
        summary: "one call in a hundred fails for a fault of the server",
        runbook: "Clients repeat these calls. *Errors of the server, by node* shows where. `Internal` is a defect: its log line has the \
hash that the client was shown; please report it.",
    },
    Alert {
        name: "PerpetuoStartsSlow",
        is_critical: false,
        lasts: "10m",
        query: "histogram_quantile(0.99, sum by (le, job) (rate(service_latency_bucket{operation=\"StartWorkflowExecution\"}[5m]))) > 1",
        summary: "clients wait {{ $value | humanizeDuration }} for the start of a workflow",
        runbook: "A start is one commit. If `PerpetuoCommitsSlow` is quiet, the nodes are too busy to get to it. Those that `perpetuo_shard_lingered_starts` counts are held for 64 ms at most, which does not explain a second.",
    },
    Alert {
        name: "PerpetuoCallsRefused",
        is_critical: false,
        lasts: "5m",
        query: "sum by (job, namespace, resource_exhausted_cause) (rate(service_errors_resource_exhausted[5m])) > 1",
        summary: "calls in {{ $labels.namespace }} are refused: {{ $labels.resource_exhausted_cause }}",
        runbook: "A limit does its work. Find out who calls so often before you raise it.",
    },
    Alert {
        name: "PerpetuoTasksWait",
        is_critical: false,
        lasts: "5m",
        query: "max by (job, namespace, taskqueue, task_type) (approximate_backlog_age_seconds) > 300",
        summary: "{{ $labels.task_type }} tasks of {{ $labels.taskqueue }} ({{ $labels.namespace }}) wait for {{ $value | humanizeDuration }}",
        runbook: "There are too few workers for this queue, or none, or none of them is free. `temporal task-queue describe` shows who polls. When the oldest tasks of a queue without workers end, its age may stay too high: for about ten minutes with a million tasks on a node.",
    },
    Alert {
        name: "PerpetuoNoWorkers",
        is_critical: false,
        lasts: "5m",
        query: "max by (job, namespace, taskqueue, task_type) (approximate_backlog_age_seconds{taskqueue!=\"__sticky__\"}) > 60 \
unless (sum by (job, namespace, taskqueue, task_type) (increase(poll_success[5m])) > 0 \
or sum by (job, namespace, taskqueue, task_type) (increase(poll_timeouts[5m])) > 0)",
        summary: "nobody works for {{ $labels.taskqueue }} ({{ $labels.namespace }})",
        runbook: "Tasks wait in a queue at which no worker polls: one that is not deployed, or ended, or a name with a typing error.",
    },
    Alert {
        name: "PerpetuoWorkflowTasksFail",
        is_critical: false,
        lasts: "15m",
        // A run that is broken for long fails every ten minutes.
        query: "sum by (job, namespace) (increase(failed_workflow_tasks{reason=\"Repeated\"}[30m])) > 1",
        summary: "workflows in {{ $labels.namespace }} make no progress: their tasks fail",
        runbook: "The code of a workflow raises an error outside of its logic, or was changed while runs were open (`NonDeterministicError`). \
List them with `temporal workflow list -q 'TemporalReportedProblems IS NOT NULL'`; they go on once a repaired worker is deployed.",
    },
    Alert {
        name: "PerpetuoArchiveFails",
        is_critical: false,
        lasts: "15m",
        query: "sum by (job) (increase(archiver_archive_target_latency_count{status=\"err\"}[10m])) > 0",
        summary: "workflows whose time is over cannot be archived, and stay",
        runbook: "Nothing is lost, but the disks of the nodes fill up. The log says `not archived` and why: the store is away, the credentials are not \
right, or a node is not told of it ([archival.md](archival.md)).",
    },
];

#[test]
fn the_rules_are_current() {
    let mut text = "# Generated from crates/metrics/tests/generated/alerts.rs: UPDATE_EXPECT=1 cargo test -p metrics\n\
        groups:\n  - name: perpetuo\n    rules:\n"
        .to_owned();
    for alert in ALERTS {
        queries::check(alert.query);
        let quoted = |text: &str| format!("'{}'", text.replace('\'', "''"));
        let severity = if alert.is_critical { "critical" } else { "warning" };
        let _ = write!(
            text,
            "      - alert: {}\n        expr: {}\n        for: {}\n        labels:\n          severity: {severity}\n        \
             annotations:\n          summary: {}\n          runbook: '{RUNBOOKS}#{}'\n",
            alert.name,
            quoted(alert.query),
            alert.lasts,
            quoted(alert.summary),
            alert.name.to_lowercase()
        );
    }
    super::check("monitoring/alerts.yml", &text);
}

#[test]
fn the_runbooks_are_current() {
    let mut text = "# Alerts\n\n<!-- Generated from crates/metrics/tests/generated/alerts.rs: UPDATE_EXPECT=1 cargo test -p metrics -->\n\n\
        The rules are in `monitoring/alerts.yml`; [monitoring.md](monitoring.md) says how to use them. *Critical*: users are hit, get up.\n\
        *Warning*: look at it by day.\n"
        .to_owned();
    for alert in ALERTS {
        let severity = if alert.is_critical { "Critical" } else { "Warning" };
        let _ = write!(
            text,
            "\n## {}\n*{severity}*, after {}: `{}`\n\n{}\n",
            alert.name, alert.lasts, alert.query, alert.runbook
        );
    }
    super::check("docs/operations/alerts.md", &text);
}
