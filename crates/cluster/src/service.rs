//! What the services of a node offer to the others, local or one hop away.

use std::sync::Arc;

use api::Error;
use api::internal::{
    HistoryRequest, HistoryResponse, MatchingRequest, MatchingResponse, PartitionKey, TaskRef, VisibilityRequest,
    VisibilityResponse,
};
use async_trait::async_trait;
use bytes::Bytes;
use temporalio_protos::temporal::api::workflowservice::v1::{
    PollActivityTaskQueueRequest, PollWorkflowTaskQueueRequest,
};
use tokio::sync::oneshot;
use tokio::time::Instant;

/// The shards of a node. Requests are as large as the largest of their kinds and pass through
/// several futures: boxed, they are not copied on their way.
#[async_trait]
pub trait HistoryService: Send + Sync + 'static {
    /// Answers [`Error::NotLeader`] when another node leads the shard of the cell.
    async fn call(&self, request: Box<HistoryRequest>, deadline: Instant) -> Result<HistoryResponse, Error>;
}

/// What a worker waits for, in its own words.
#[derive(Clone, PartialEq, Debug)]
pub enum Poll {
    Workflow(Arc<PollWorkflowTaskQueueRequest>),
    Activity(Arc<PollActivityTaskQueueRequest>),
}

impl Poll {
    #[must_use]
    pub fn identity(&self) -> &str {
        match self {
            Self::Workflow(poll) => &poll.identity,
            Self::Activity(poll) => &poll.identity,
        }
    }

    #[must_use]
    pub fn worker_instance_key(&self) -> &str {
        match self {
            Self::Workflow(poll) => &poll.worker_instance_key,
            Self::Activity(poll) => &poll.worker_instance_key,
        }
    }

    /// Tasks per second that the worker wants for the whole queue.
    #[must_use]
    pub fn rate(&self) -> Option<f64> {
        match self {
            Self::Workflow(_) => None,
            Self::Activity(poll) => poll.task_queue_metadata.as_ref()?.max_tasks_per_second,
        }
    }
}

/// A parked poller, taken out of its queue for one task that is being committed.
/// Dropping it puts the poller back.
pub struct Reservation {
    pub poll: Poll,
    pub deliver: oneshot::Sender<FusedTask>,
}

/// A task that was started for a reserved poller.
#[derive(Debug)]
pub struct FusedTask {
    pub task: TaskRef,
    /// Of its start: who repeats that with this id gets the same answer.
    pub request_id: String,
    /// The encoded answer to the poll. `None` when the term ended first: whether the
    /// task has started is known to the next leader.
    pub response: Option<Bytes>,
}

/// The task-queue partitions of a node.
#[async_trait]
pub trait MatchingService: Send + Sync + 'static {
    /// Dropping the future ends a poll: the poller leaves its queue.
    async fn call(&self, request: Box<MatchingRequest>, deadline: Instant) -> Result<MatchingResponse, Error>;

    /// A poller for fused dispatch, if one is parked here and no older task waits.
    fn reserve_poller(&self, partition: &PartitionKey) -> Option<Reservation>;

    /// For the next poller: the one that it was started for has left.
    fn take_back(&self, partition: &PartitionKey, task: FusedTask);
}

/// What operators ask of a node. Only who serves it knows the messages.
#[async_trait]
pub trait AdminService: Send + Sync + 'static {
    async fn call(&self, request: Bytes, deadline: Instant) -> Result<Bytes, Error>;
}

/// Lists and counts over the executions whose rows a node has.
#[async_trait]
pub trait VisibilityService: Send + Sync + 'static {
    async fn call(&self, request: VisibilityRequest, deadline: Instant) -> Result<VisibilityResponse, Error>;
}
