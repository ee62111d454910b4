//! The service against shards that answer by script, on tokio's paused clock.

mod demands;
mod leaving;
mod polls;
mod queries;
mod queues;
mod reserved;

use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

use api::internal::demand_tasks::Demand;
use api::internal::{
    DispatchQuery, DispatchQueryResponse, HistoryResponse, QueryTaskToken, RespondQuery, ShardBacklog, TaskKind,
};
use base::{NodeId, SeededEntropy, Timestamp};
use cluster::{FusedTask, Poll};
use prost::Message;
use temporalio_protos::temporal::api::enums::v1::{RateLimitSource, TaskQueueType};
use temporalio_protos::temporal::api::taskqueue::v1::{
    ConfigMetadata, RateLimit, RateLimitConfig, TaskQueueConfig, TaskQueueMetadata,
};
use temporalio_protos::temporal::api::workflowservice::v1::{
    DescribeTaskQueueRequest, DescribeTaskQueueResponse, PollActivityTaskQueueRequest, PollActivityTaskQueueResponse,
    PollWorkflowTaskQueueRequest, PollWorkflowTaskQueueResponse, RespondQueryTaskCompletedRequest,
};
use tokio::sync::{Notify, broadcast, watch};
use tokio::task::{JoinHandle, LocalSet};

use super::*;
use crate::parting::OVERTAKES;

/// What a shard says to one attempt.
enum Script {
    Start,
    /// The same, with this answer.
    Give(Bytes),
    Gone,
    Fail(Error),
    /// Waits for `Shards::release` before it starts the task.
    Hold,
    /// The same, and then the task is gone.
    HoldGone,
}

struct Shards {
    /// Attempts by run id; a run without script starts.
    scripts: Mutex<BTreeMap<String, VecDeque<Script>>>,
    /// Requests in order: `start RUN REQUEST_ID` or `sticky RUN`.
    log: Mutex<Vec<String>>,
    /// Of each start, in milliseconds.
    lags: Mutex<Vec<u32>>,
    /// Cell, queue and room of each.
    demands: Mutex<Vec<(u32, String, u32)>>,
    /// Demands fail.
    is_away: AtomicBool,
    release: Notify,
    owned: AtomicBool,
    live: Mutex<Vec<NodeId>>,
    membership: watch::Sender<u64>,
    /// What an operator set for activities.
    api_rate: Mutex<Option<f32>>,
    settings: broadcast::Sender<TaskQueueName>,
}

#[async_trait]
impl Upstream for Shards {
    async fn history(&self, request: Box<HistoryRequest>, _deadline: Instant) -> Result<HistoryResponse, Error> {
        let (task, line, lag) = match request.request.unwrap() {
            history_request::Request::StartWorkflowTask(start) => {
                (start.task.unwrap(), start.request_id, start.lag_millis)
            }
            history_request::Request::StartActivityTask(start) => {
                (start.task.unwrap(), start.request_id, start.lag_millis)
            }
            history_request::Request::StickyQueueUnavailable(sticky) => {
                let run = sticky.task.unwrap().run_id;
                self.log.lock().unwrap().push(format!("sticky {run}"));
                return Ok(HistoryResponse::default());
            }
            history_request::Request::DemandTasks(asked) => {
                let told = |demand: Demand| (request.cell, demand.task_queue, demand.room);
                self.demands.lock().unwrap().extend(asked.demands.into_iter().map(told));
                let is_away = self.is_away.load(Ordering::Relaxed);
                return if is_away { Err(Error::DeadlineExceeded) } else { Ok(HistoryResponse::default()) };
            }
            history_request::Request::GetHistory(asked) => {
                let execution = asked.execution.unwrap();
                assert_eq!(request.cell, u32::from(base::cell_of("ns", &execution.workflow_id).index()));
                self.log.lock().unwrap().push(format!("page {}", execution.run_id));
                return match self.scripts.lock().unwrap().get_mut(&execution.run_id).and_then(VecDeque::pop_front) {
                    Some(Script::Fail(error)) => Err(error),
                    Some(Script::Give(body)) => Ok(HistoryResponse { body, ..Default::default() }),
                    _ => Ok(HistoryResponse { body: queries::page().encode_to_vec().into(), ..Default::default() }),
                };
            }
            _ => unreachable!("matching asks for nothing else"),
        };
        self.log.lock().unwrap().push(format!("start {} {line}", task.run_id));
        self.lags.lock().unwrap().push(lag);
        let script = self.scripts.lock().unwrap().get_mut(&task.run_id).and_then(VecDeque::pop_front);
        match script.unwrap_or(Script::Start) {
            Script::Start => {}
            Script::Give(body) => return Ok(HistoryResponse { body, ..Default::default() }),
            Script::Gone => return Ok(HistoryResponse { task_gone: true, ..Default::default() }),
            Script::Fail(error) => return Err(error),
            Script::Hold => self.release.notified().await,
            Script::HoldGone => {
                self.release.notified().await;
                return Ok(HistoryResponse { task_gone: true, ..Default::default() });
            }
        }
        Ok(HistoryResponse { body: task.run_id.into(), ..HistoryResponse::default() })
    }

    fn owns(&self, _partition: &PartitionKey) -> bool {
        self.owned.load(Ordering::Relaxed)
    }

    fn this_node(&self) -> NodeId {
        NodeId(7)
    }

    fn live_nodes(&self) -> Vec<NodeId> {
        self.live.lock().unwrap().clone()
    }

    async fn matching_at(
        &self,
        node: NodeId,
        request: MatchingRequest,
        _deadline: Instant,
    ) -> Result<MatchingResponse, Error> {
        let Some(Request::CancelPolls(cancel)) = request.request else { unreachable!("matching tells nothing else") };
        let worker = cancel.worker_instance_key;
        self.log.lock().unwrap().push(format!("tell {node} {} {worker}", request.namespace_id));
        Ok(MatchingResponse::default())
    }

    fn membership(&self) -> watch::Receiver<u64> {
        self.membership.subscribe()
    }

    fn long_poll(&self, _: &str, _: &PartitionKey) -> Option<Duration> {
        None
    }

    fn queue_config(&self, _: &str, task_queue: &str, kind: TaskQueueType) -> Option<TaskQueueConfig> {
        let rate = (*self.api_rate.lock().unwrap()).filter(|_| task_queue == "q" && kind == TaskQueueType::Activity)?;
        let limit = RateLimitConfig {
            rate_limit: Some(RateLimit { requests_per_second: rate }),
            metadata: Some(ConfigMetadata { reason: "calm".to_owned(), ..Default::default() }),
        };
        Some(TaskQueueConfig { queue_rate_limit: Some(limit), ..Default::default() })
    }

    fn settings(&self) -> broadcast::Receiver<TaskQueueName> {
        self.settings.subscribe()
    }
}

/// The clock of what is told to people; it stands still.
struct StillClock;

impl Clock for StillClock {
    fn now(&self) -> Timestamp {
        Timestamp::from_millis(1_000_000)
    }
}

struct Bed {
    shards: Arc<Shards>,
    handle: Handle,
    shutdown: CancellationToken,
}

/// Runs `test` beside a service, on one thread and the paused clock.
async fn with_service<F: Future<Output = ()>>(test: impl FnOnce(Bed) -> F) {
    with_config(Config { tasks_per_partition_max: 3, ..Config::default() }, test).await;
}

async fn with_config<F: Future<Output = ()>>(config: Config, test: impl FnOnce(Bed) -> F) {
    let shards = Arc::new(Shards {
        scripts: Mutex::default(),
        log: Mutex::default(),
        lags: Mutex::default(),
        demands: Mutex::default(),
        is_away: AtomicBool::new(false),
        release: Notify::new(),
        owned: AtomicBool::new(true),
        live: Mutex::default(),
        membership: watch::Sender::new(0),
        api_rate: Mutex::default(),
        settings: broadcast::Sender::new(1),
    });
    config.validate().unwrap();
    let upstream: Arc<dyn Upstream> = Arc::clone(&shards) as _;
    let service = Service::new(config, upstream, Arc::new(StillClock), Arc::new(SeededEntropy::new(1)));
    let handle = service.handle();
    let shutdown = CancellationToken::new();
    let local = LocalSet::new();
    local.spawn_local(service.run(shutdown.clone()));
    local.run_until(test(Bed { shards, handle, shutdown })).await;
}

fn key(kind: TaskKind, sticky: bool) -> PartitionKey {
    let task_queue = if sticky { "sticky-q" } else { "q" };
    PartitionKey { namespace_id: "ns".into(), task_queue: task_queue.into(), kind: kind.into(), partition: 0, sticky }
}

fn task(run: &str) -> TaskRef {
    TaskRef { namespace_id: "ns".into(), workflow_id: "w".into(), run_id: run.into(), ..Default::default() }
}

/// What a shard tells a reserved poller.
fn fused(run: &str, response: Option<&'static str>) -> FusedTask {
    FusedTask { task: task(run), request_id: "first".into(), response: response.map(Into::into) }
}

impl Bed {
    async fn call(&self, partition: PartitionKey, request: Request) -> Result<Response, Error> {
        call(self.handle.clone(), partition, request, Duration::from_secs(70)).await
    }

    /// A poll that goes on by itself; it has parked when this returns.
    async fn poll(&self, kind: TaskKind, sticky: bool, worker: &str) -> JoinHandle<Result<Bytes, Error>> {
        self.poll_as(0, kind, sticky, worker).await
    }

    async fn poll_as(
        &self,
        poll_id: u64,
        kind: TaskKind,
        sticky: bool,
        worker: &str,
    ) -> JoinHandle<Result<Bytes, Error>> {
        let (identity, worker_instance_key) = (format!("id-{worker}"), worker.to_owned());
        let request = match kind {
            TaskKind::Activity => Request::PollActivity(Box::new(PollActivityTaskQueueRequest {
                identity,
                worker_instance_key,
                ..Default::default()
            })),
            _ => Request::PollWorkflow(Box::new(PollWorkflowTaskQueueRequest {
                identity,
                worker_instance_key,
                ..Default::default()
            })),
        };
        let handle = self.handle.clone();
        let poll = tokio::task::spawn_local(async move {
            match call_as(poll_id, handle, key(kind, sticky), request, Duration::from_secs(70)).await? {
                Response::Body(body) => Ok(body),
                other => panic!("a poll was answered with {other:?}"),
            }
        });
        settle().await;
        poll
    }

    async fn offer(&self, kind: TaskKind, sticky: bool, runs: &[&str]) -> OfferTasksResponse {
        let tasks = runs.iter().map(|run| task(run)).collect();
        let offer = OfferTasks { tasks, added: vec![0, 0, runs.len() as u64], ..Default::default() };
        match self.call(key(kind, sticky), Request::Offer(offer)).await.unwrap() {
            Response::Offer(response) => response,
            other => panic!("an offer was answered with {other:?}"),
        }
    }

    fn script(&self, run: &str, script: impl IntoIterator<Item = Script>) {
        self.shards.scripts.lock().unwrap().insert(run.to_owned(), script.into_iter().collect());
    }

    /// What the shards were asked, without request ids.
    fn log(&self) -> Vec<String> {
        let log = self.shards.log.lock().unwrap();
        log.iter().map(|line| line.split(' ').take(2).collect::<Vec<_>>().join(" ")).collect()
    }

    fn owned(&self, owned: bool, membership: u64) {
        self.shards.owned.store(owned, Ordering::Relaxed);
        self.shards.membership.send_replace(membership);
    }

    fn reserve(&self) -> Option<Reservation> {
        self.handle.reserve_poller(&key(TaskKind::Activity, false))
    }
}

async fn call(handle: Handle, partition: PartitionKey, request: Request, wait: Duration) -> Result<Response, Error> {
    call_as(0, handle, partition, request, wait).await
}

async fn call_as(
    poll_id: u64,
    handle: Handle,
    partition: PartitionKey,
    request: Request,
    wait: Duration,
) -> Result<Response, Error> {
    let request = MatchingRequest {
        namespace_id: "ns".into(),
        namespace: "default".into(),
        partition: Some(partition),
        poll_id,
        request: Some(request),
    };
    let response = MatchingService::call(&handle, Box::new(request), Instant::now() + wait).await?;
    Ok(response.response.unwrap())
}

/// Lets every other future go as far as it can without time passing.
async fn settle() {
    for _ in 0..20 {
        tokio::task::yield_now().await;
    }
}

async fn pass(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
    settle().await;
}

/// On the paused clock a poll that was forgotten would end as well, and look like one that was ended.
async fn answer(poll: JoinHandle<Result<Bytes, Error>>) -> String {
    let body = tokio::time::timeout(Config::default().long_poll / 2, poll).await;
    let body = body.expect("an answer before its time is over").unwrap().unwrap();
    // Our shards answer with plain text; what follows it tells how many polls to make.
    let text = body.iter().position(|byte| !byte.is_ascii()).unwrap_or(body.len());
    String::from_utf8(body[..text].to_vec()).unwrap()
}

#[expect(deprecated, reason = "older tools read the old fields")]
async fn described(bed: &Bed, kind: TaskKind) -> DescribeTaskQueueResponse {
    let request = DescribeTaskQueueRequest {
        report_stats: true,
        report_config: true,
        include_task_queue_status: true,
        ..Default::default()
    };
    let Ok(Response::Body(body)) = bed.call(key(kind, false), Request::Describe(request)).await else { panic!() };
    DescribeTaskQueueResponse::decode(body).unwrap()
}

const WF: TaskKind = TaskKind::Workflow;
const ACT: TaskKind = TaskKind::Activity;
