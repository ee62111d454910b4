//! Each metric moves when its thing happens, and the pages for probes say how it stands.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use futures_util::StreamExt as _;
use temporalio_protos::temporal::api::command::v1::command::Attributes;
use temporalio_protos::temporal::api::command::v1::{
    CancelWorkflowExecutionCommandAttributes, Command, CompleteWorkflowExecutionCommandAttributes,
    ContinueAsNewWorkflowExecutionCommandAttributes, FailWorkflowExecutionCommandAttributes,
    ModifyWorkflowPropertiesCommandAttributes, RecordMarkerCommandAttributes, ScheduleActivityTaskCommandAttributes,
    SignalExternalWorkflowExecutionCommandAttributes, StartChildWorkflowExecutionCommandAttributes,
    StartTimerCommandAttributes, UpsertWorkflowSearchAttributesCommandAttributes,
};
use temporalio_protos::temporal::api::common::v1::{
    ActivityType, Memo, Payload, Payloads, RetryPolicy, SearchAttributes, WorkflowExecution, WorkflowType,
};
use temporalio_protos::temporal::api::enums::v1::{CommandType, WorkflowTaskFailedCause};
use temporalio_protos::temporal::api::taskqueue::v1::TaskQueue;
use temporalio_protos::temporal::api::workflowservice::v1::{
    DescribeWorkflowExecutionRequest, ListWorkflowExecutionsRequest, PollActivityTaskQueueRequest,
    PollActivityTaskQueueResponse, PollWorkflowTaskQueueRequest, PollWorkflowTaskQueueResponse,
    RequestCancelWorkflowExecutionRequest, ResetWorkflowExecutionRequest, RespondWorkflowTaskCompletedRequest,
    RespondWorkflowTaskFailedRequest, StartWorkflowExecutionRequest, TerminateWorkflowExecutionRequest,
};

use crate::process;
use crate::start_dev::{Server, start};

/// What only a cluster, certificates or trouble can move; `e2e/python/ops/monitoring.py` has those. Archives are in
/// `e2e/python/archive.py`, stalls in `e2e/python/ops/stalled.py`, cold reads in `crates/storage/tests/suite/disk.rs`,
/// garbage in `crates/server/tests/disk/small.rs`, lingering and lines in `crates/history/tests/shard` (`linger.rs`, `large_errands.rs`, `large_tasks.rs`, `queries.rs`),
/// shortened errors in `crates/frontend/tests/suite/http2.rs`. Resets have a test of their own here.
const ELSEWHERE: &[&str] = &[
    "archiver_archive_target_latency",
    "cache_miss",
    "certificates_expiring",
    "membership_changed_count",
    "perpetuo_certificate_expiry_timestamp_seconds",
    "perpetuo_disk_shortage",
    "perpetuo_disk_stall",
    "perpetuo_errors_shortened",
    "perpetuo_raft_heartbeat_seconds",
    "perpetuo_raft_log_lag_entries",
    "perpetuo_raft_proposals_pending",
    "perpetuo_shard_errands_in_line",
    "perpetuo_shard_failover_seconds",
    "perpetuo_shard_lingered_starts",
    "perpetuo_shard_queries_repeated",
    "perpetuo_shard_resets_in_line",
    "perpetuo_shard_tasks_in_line",
    "perpetuo_shards_unavailable",
    "perpetuo_shards_under_replicated",
    "perpetuo_store_cold_read_seconds",
    "perpetuo_store_garbage_bytes",
    "persistence_errors",
    "service_errors_resource_exhausted",
    "shard_closed_count",
    "sharditem_removed_count",
    "task_errors",
];

/// What the official dashboard looks for.
const OFFICIAL: &str = include_str!("../../../metrics/testdata/official-dashboard.txt");

/// An answer, not looked into.
#[derive(Clone, PartialEq, prost::Message)]
struct Answer {}

/// A page of the metrics port: its status line and its text.
fn page(address: &str, path: &str) -> (String, String) {
    let mut stream = TcpStream::connect(address).expect("the port is open");
    write!(stream, "GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").expect("it listens");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("text");
    let (head, body) = answer.split_once("\r\n\r\n").expect("a head");
    (head.lines().next().unwrap_or_default().to_owned(), body.to_owned())
}

fn metrics_address(server: &Server) -> String {
    let line = server.banner.lines().find(|line| line.starts_with("Temporal Metrics:")).expect("it is told");
    line.split("http://").nth(1).and_then(|url| url.strip_suffix("/metrics")).expect("a URL").to_owned()
}

/// The sum of all series of each name.
fn sums(address: &str) -> BTreeMap<String, f64> {
    let mut sums = BTreeMap::new();
    for line in page(address, "/metrics").1.lines().filter(|line| !line.starts_with('#')) {
        let (series, value) = line.rsplit_once(' ').expect("a value");
        let name = series.split('{').next().unwrap_or_default();
        *sums.entry(name.to_owned()).or_default() += value.parse::<f64>().expect("a number");
    }
    sums
}

fn queue(name: &str) -> Option<TaskQueue> {
    Some(TaskQueue { name: name.to_owned(), ..TaskQueue::default() })
}

fn seconds(seconds: i64) -> Option<prost_types::Duration> {
    Some(prost_types::Duration { seconds, nanos: 0 })
}

fn command(attributes: Attributes) -> Command {
    let command_type = match attributes {
        Attributes::CompleteWorkflowExecutionCommandAttributes(_) => CommandType::CompleteWorkflowExecution,
        Attributes::FailWorkflowExecutionCommandAttributes(_) => CommandType::FailWorkflowExecution,
        Attributes::CancelWorkflowExecutionCommandAttributes(_) => CommandType::CancelWorkflowExecution,
        Attributes::ContinueAsNewWorkflowExecutionCommandAttributes(_) => CommandType::ContinueAsNewWorkflowExecution,
        Attributes::SignalExternalWorkflowExecutionCommandAttributes(_) => CommandType::SignalExternalWorkflowExecution,
        Attributes::StartTimerCommandAttributes(_) => CommandType::StartTimer,
        Attributes::RecordMarkerCommandAttributes(_) => CommandType::RecordMarker,
        Attributes::UpsertWorkflowSearchAttributesCommandAttributes(_) => CommandType::UpsertWorkflowSearchAttributes,
        Attributes::ModifyWorkflowPropertiesCommandAttributes(_) => CommandType::ModifyWorkflowProperties,
        Attributes::StartChildWorkflowExecutionCommandAttributes(_) => CommandType::StartChildWorkflowExecution,
        _ => CommandType::ScheduleActivityTask,
    };
    Command { command_type: command_type.into(), attributes: Some(attributes), ..Command::default() }
}

/// An activity that fails for good when one of its times is over.
fn activity(id: &str, limits: [i64; 4]) -> Command {
    let [schedule_to_close, schedule_to_start, start_to_close, heartbeat] =
        limits.map(|limit| if limit == 0 { None } else { seconds(limit) });
    command(Attributes::ScheduleActivityTaskCommandAttributes(ScheduleActivityTaskCommandAttributes {
        activity_id: id.to_owned(),
        activity_type: Some(ActivityType { name: id.to_owned() }),
        task_queue: queue(if start_to_close.is_some() { "taken" } else { "left" }),
        schedule_to_close_timeout: schedule_to_close,
        schedule_to_start_timeout: schedule_to_start,
        start_to_close_timeout: start_to_close.or(seconds(100)),
        heartbeat_timeout: heartbeat,
        retry_policy: Some(RetryPolicy { maximum_attempts: 1, ..RetryPolicy::default() }),
        ..ScheduleActivityTaskCommandAttributes::default()
    }))
}

fn continue_as_new(id: &str) -> Command {
    command(Attributes::ContinueAsNewWorkflowExecutionCommandAttributes(
        ContinueAsNewWorkflowExecutionCommandAttributes {
            workflow_type: Some(WorkflowType { name: "Deed".to_owned() }),
            task_queue: queue(id),
            ..ContinueAsNewWorkflowExecutionCommandAttributes::default()
        },
    ))
}

fn start_request(id: &str, timeout_seconds: i64) -> StartWorkflowExecutionRequest {
    StartWorkflowExecutionRequest {
        namespace: "default".to_owned(),
        workflow_id: id.to_owned(),
        workflow_type: Some(WorkflowType { name: "Deed".to_owned() }),
        task_queue: queue(id),
        request_id: id.to_owned(),
        workflow_execution_timeout: seconds(timeout_seconds),
        ..StartWorkflowExecutionRequest::default()
    }
}

/// One command of each kind that is counted by itself and ends nothing.
fn commands() -> Vec<Command> {
    let note = Payload {
        metadata: [("encoding".to_owned(), b"json/plain".to_vec())].into(),
        data: b"\"1\"".to_vec(),
        ..Payload::default()
    };
    let fields = || [("Note".to_owned(), note.clone())].into();
    [
        Attributes::StartTimerCommandAttributes(StartTimerCommandAttributes {
            timer_id: "t".to_owned(),
            start_to_fire_timeout: seconds(1),
        }),
        Attributes::RecordMarkerCommandAttributes(RecordMarkerCommandAttributes {
            marker_name: "m".to_owned(),
            ..RecordMarkerCommandAttributes::default()
        }),
        Attributes::UpsertWorkflowSearchAttributesCommandAttributes(UpsertWorkflowSearchAttributesCommandAttributes {
            search_attributes: Some(SearchAttributes { indexed_fields: fields() }),
        }),
        Attributes::ModifyWorkflowPropertiesCommandAttributes(ModifyWorkflowPropertiesCommandAttributes {
            upserted_memo: Some(Memo { fields: fields() }),
        }),
        Attributes::StartChildWorkflowExecutionCommandAttributes(StartChildWorkflowExecutionCommandAttributes {
            workflow_id: "child".to_owned(),
            workflow_type: Some(WorkflowType { name: "Deed".to_owned() }),
            task_queue: queue("child"),
            ..StartChildWorkflowExecutionCommandAttributes::default()
        }),
    ]
    .map(command)
    .into()
}

struct Client(Server);

impl Client {
    async fn start(&self, id: &str, timeout_seconds: i64) {
        let _: Answer = self.0.call("StartWorkflowExecution", &start_request(id, timeout_seconds)).await;
    }

    /// So many that the index of executions writes down a part of itself.
    async fn start_thousands(&self) {
        let start = |number| async move {
            let id = format!("many-{number}");
            let request = StartWorkflowExecutionRequest { task_queue: queue("many"), ..start_request(&id, 3600) };
            let _: Answer = self.0.call("StartWorkflowExecution", &request).await;
        };
        futures_util::stream::iter(0..4_200).for_each_concurrent(16, start).await;
    }

    async fn poll(&self, id: &str) -> PollWorkflowTaskQueueResponse {
        let namespace = "default".to_owned();
        let request = PollWorkflowTaskQueueRequest {
            namespace,
            task_queue: queue(id),
            ..PollWorkflowTaskQueueRequest::default()
        };
        self.0.call("PollWorkflowTaskQueue", &request).await
    }

    /// Starts a workflow whose first task ends with these commands.
    async fn perform(&self, id: &str, commands: Vec<Command>) {
        self.start(id, 3600).await;
        self.complete(self.poll(id).await, commands).await;
    }

    async fn complete(&self, task: PollWorkflowTaskQueueResponse, commands: Vec<Command>) {
        let request = RespondWorkflowTaskCompletedRequest {
            namespace: "default".to_owned(),
            task_token: task.task_token,
            commands,
            ..RespondWorkflowTaskCompletedRequest::default()
        };
        let _: Answer = self.0.call("RespondWorkflowTaskCompleted", &request).await;
    }

    async fn ends(&self) {
        self.perform(
            "complete",
            vec![command(Attributes::CompleteWorkflowExecutionCommandAttributes(
                CompleteWorkflowExecutionCommandAttributes::default(),
            ))],
        )
        .await;
        self.perform(
            "fail",
            vec![command(Attributes::FailWorkflowExecutionCommandAttributes(FailWorkflowExecutionCommandAttributes {
                failure: Some(Default::default()),
            }))],
        )
        .await;
        self.perform("again", vec![continue_as_new("again")]).await;
        let execution = |id: &str| Some(WorkflowExecution { workflow_id: id.to_owned(), run_id: String::new() });
        let namespace = || "default".to_owned();
        self.start("cancel", 3600).await;
        let request = RequestCancelWorkflowExecutionRequest {
            namespace: namespace(),
            workflow_execution: execution("cancel"),
            ..RequestCancelWorkflowExecutionRequest::default()
        };
        let _: Answer = self.0.call("RequestCancelWorkflowExecution", &request).await;
        let cancel =
            Attributes::CancelWorkflowExecutionCommandAttributes(CancelWorkflowExecutionCommandAttributes::default());
        self.complete(self.poll("cancel").await, vec![command(cancel)]).await;
        // Nobody works for these.
        self.start("late", 1).await;
        self.start("terminate", 3600).await;
        let request = TerminateWorkflowExecutionRequest {
            namespace: namespace(),
            workflow_execution: execution("terminate"),
            ..TerminateWorkflowExecutionRequest::default()
        };
        let _: Answer = self.0.call("TerminateWorkflowExecution", &request).await;
        let request = DescribeWorkflowExecutionRequest { namespace: namespace(), execution: execution("nobody") };
        self.0.try_call::<Answer>("DescribeWorkflowExecution", &request).await.expect_err("there is none");
        let request =
            ListWorkflowExecutionsRequest { namespace: namespace(), ..ListWorkflowExecutionsRequest::default() };
        let _: Answer = self.0.call("ListWorkflowExecutions", &request).await;
    }

    /// Tasks that fail, and activities that are late in every way there is.
    async fn failures(&self) {
        let again =
            StartWorkflowExecutionRequest { request_id: "another".to_owned(), ..start_request("commands", 3600) };
        self.0.try_call::<Answer>("StartWorkflowExecution", &again).await.expect_err("it runs");
        let slow = StartWorkflowExecutionRequest { workflow_task_timeout: seconds(1), ..start_request("slow", 3600) };
        let _: Answer = self.0.call("StartWorkflowExecution", &slow).await;
        // Its worker takes the task, and is never heard of again.
        self.poll("slow").await;
        self.start("broken", 3600).await;
        let request = RespondWorkflowTaskFailedRequest {
            namespace: "default".to_owned(),
            task_token: self.poll("broken").await.task_token,
            cause: WorkflowTaskFailedCause::WorkflowWorkerUnhandledFailure.into(),
            ..RespondWorkflowTaskFailedRequest::default()
        };
        let _: Answer = self.0.call("RespondWorkflowTaskFailed", &request).await;
        let activities = [[10, 0, 100, 0], [0, 1, 0, 0], [0, 0, 1, 0], [0, 0, 100, 1]];
        let commands = activities.into_iter().enumerate().map(|(id, limits)| activity(&format!("a{id}"), limits));
        let signal = command(Attributes::SignalExternalWorkflowExecutionCommandAttributes(
            SignalExternalWorkflowExecutionCommandAttributes {
                execution: Some(WorkflowExecution { workflow_id: "broken".to_owned(), run_id: String::new() }),
                signal_name: "hello".to_owned(),
                ..SignalExternalWorkflowExecutionCommandAttributes::default()
            },
        ));
        self.perform("activities", commands.chain([signal]).collect()).await;
        for _ in 0..3 {
            let request = PollActivityTaskQueueRequest {
                namespace: "default".to_owned(),
                task_queue: queue("taken"),
                ..PollActivityTaskQueueRequest::default()
            };
            let task: PollActivityTaskQueueResponse = self.0.call("PollActivityTaskQueue", &request).await;
            assert!(!task.task_token.is_empty());
        }
    }

    /// Makes a chain whose first run has an input of that size, and resets it to its first task.
    async fn reset(&self, id: &str, input_bytes: usize, later_runs: usize) {
        let input = Some(Payloads { payloads: vec![Payload { data: vec![7; input_bytes], ..Payload::default() }] });
        let start = StartWorkflowExecutionRequest { input, ..start_request(id, 3600) };
        let _: Answer = self.0.call("StartWorkflowExecution", &start).await;
        let mut task = self.poll(id).await;
        let workflow_execution = task.workflow_execution.clone();
        for _ in 0..later_runs {
            self.complete(task, vec![continue_as_new(id)]).await;
            task = self.poll(id).await;
        }
        self.complete(task, Vec::new()).await;
        let request = ResetWorkflowExecutionRequest {
            namespace: "default".to_owned(),
            workflow_execution,
            workflow_task_finish_event_id: 4,
            request_id: "reset".to_owned(),
            ..ResetWorkflowExecutionRequest::default()
        };
        let _: Answer = self.0.call("ResetWorkflowExecution", &request).await;
    }

    /// Polls that wait in vain, for ever.
    async fn idle(&self) {
        let namespace = "default".to_owned();
        let request = PollWorkflowTaskQueueRequest {
            namespace,
            task_queue: queue("idle"),
            ..PollWorkflowTaskQueueRequest::default()
        };
        loop {
            let polled: Result<PollWorkflowTaskQueueResponse, _> =
                self.0.call_within("PollWorkflowTaskQueue", &request, Duration::from_secs(4)).await;
            assert!(polled.is_ok_and(|task| task.task_token.is_empty()), "nothing is there");
        }
    }

    /// A poll that waits for its task.
    async fn polls(&self, metrics: &str) {
        let waiting = async {
            while sums(metrics).get("pending_polls").is_none_or(|polls| *polls < 1.0) {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            self.start("awaited", 3600).await;
        };
        let (task, ()) = tokio::join!(self.poll("awaited"), waiting);
        assert!(!task.task_token.is_empty());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_metric_moves() {
    let dir = tempfile::tempdir().expect("a directory");
    // The pragma is worth a warning, which counts.
    let server = start(&[
        "--db-filename",
        process::path(dir.path()),
        "--sqlite-pragma",
        "x=y",
        "--search-attribute",
        "Note=Keyword",
    ]);
    let address = metrics_address(&server);
    let mut stranger = TcpStream::connect(&server.address).expect("the port is open");
    stranger.write_all(b"hello").expect("it listens");
    let client = Client(server);
    client.polls(&address).await;
    client.ends().await;
    client.perform("commands", commands()).await;
    client.failures().await;
    client.start_thousands().await;
    let all_moved = wait_until_all_moved(&address);
    tokio::select! {
        () = client.idle() => {}
        () = all_moved => {}
    }
    assert_eq!(page(&address, "/livez"), ("HTTP/1.1 200 OK".to_owned(), "ok\n".to_owned()));
    assert!(page(&address, "/readyz?verbose").1.contains("[+] quorum: ok\n"));
    assert_eq!(page(&address, "/nothing").0, "HTTP/1.1 404 Not Found");
}

/// The bounds are those that `docs/compatibility.md` tells.
#[tokio::test(flavor = "multi_thread")]
async fn a_long_reset_counts_once_and_a_short_one_does_not() {
    let client = Client(start(&["--dynamic-config-value", "history.workflowIdReuseMinimalInterval=\"0s\""]));
    let address = metrics_address(&client.0);
    for (input_kib, later_runs, so_far) in [(100, 0, 0.0), (128, 0, 1.0), (0, 10, 1.0), (0, 16, 2.0)] {
        let id = format!("{input_kib} KiB and {later_runs} later runs");
        client.reset(&id, input_kib << 10, later_runs).await;
        assert_eq!(sums(&address).get("perpetuo_shard_resets_in_line").copied().unwrap_or(0.0), so_far, "{id}");
    }
}

/// Series of the official dashboard that are not on the page.
fn not_found(page: &str) -> Vec<&'static str> {
    let wanted = OFFICIAL.lines().filter(|line| line.ends_with('}'));
    let is_there = |wanted: &str| {
        let (name, labels) = wanted.trim_end_matches('}').split_once('{').expect("a series");
        let of_name =
            page.lines().filter_map(|line| line.strip_prefix(name)).filter(|rest| rest.starts_with(['{', ' ']));
        of_name.into_iter().any(|rest| labels.split(',').all(|label| rest.contains(label)))
    };
    wanted.filter(|wanted| !is_there(wanted)).collect()
}

async fn wait_until_all_moved(address: &str) {
    let moved = |sums: &BTreeMap<String, f64>, metric: &metrics::Metric| {
        let name = if metric.bounds().is_empty() { metric.name.to_owned() } else { format!("{}_count", metric.name) };
        sums.get(&name).is_some_and(|sum| *sum > 0.0)
    };
    let all = metrics::sections().iter().flat_map(|section| section.metrics);
    let expected: Vec<_> = all.filter(|metric| !ELSEWHERE.contains(&metric.name)).collect();
    let deadline = tokio::time::Instant::now() + Duration::from_secs(100);
    loop {
        let sums = sums(address);
        let mut still: Vec<_> =
            expected.iter().filter(|metric| !moved(&sums, metric)).map(|metric| metric.name).collect();
        still.extend(not_found(&page(address, "/metrics").1));
        if still.is_empty() {
            return;
        }
        assert!(tokio::time::Instant::now() < deadline, "these did not move: {still:?}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}
