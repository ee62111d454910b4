//! What comes into the loop, and what goes back to the task that asked.

use std::sync::Arc;

use api::Error;
use api::internal::history_request::Request;
use api::internal::{HistoryRequest, HistoryResponse, PartitionKey};
use base::{ShardId, Term};
use bytes::Bytes;
use consensus::Claim;
use prost::Message;
use temporalio_protos::temporal::api::query::v1::WorkflowQueryResult;
use temporalio_protos::temporal::api::update::v1::Outcome;
use temporalio_protos::temporal::api::workflowservice::v1::{
    GetWorkflowExecutionHistoryRequest, StartWorkflowExecutionResponse,
};
use tokio::sync::{oneshot, watch};
use traces::{Kind, Span};

use super::linger::Queue;
use crate::run::RunKey;

pub(crate) type ReplyTo = oneshot::Sender<Result<Answer, Error>>;

/// One request and the way back. A dropped way back means that the term ended.
pub(crate) struct Input {
    pub(crate) ask: Ask,
    pub(crate) reply: ReplyTo,
}

pub(crate) struct Ask {
    pub(crate) request: Box<HistoryRequest>,
    pub(crate) attempt: Attempt,
    /// If it is a start, and only once.
    pub(crate) may_linger: bool,
}

impl Ask {
    /// That for which it may linger.
    pub(super) fn queue_of_start(&self) -> Option<Queue> {
        match &self.request.request {
            Some(Request::Start(start)) if self.may_linger => Queue::of_start(&self.request.namespace_id, start),
            _ => None,
        }
    }

    /// The decision as a step of its trace, if it has one.
    pub(crate) fn trace(&self, shard: ShardId, term: Term) -> Span {
        let mut step = Span::within(&self.request.trace, "decide", Kind::Internal);
        step.note("shard", u64::from(shard.0));
        step.note("term", term.0);
        step
    }
}

/// Why a request is put before its shard once more, where that matters.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Attempt {
    First,
    /// A query has found no worker in the sticky queue: forget that.
    WithoutSticky,
    /// A reader or a poll has waited for room, and has it.
    WithRoom,
}

/// What the asking task does next.
pub(crate) enum Answer {
    Response(HistoryResponse),
    /// Nothing new for a reader of history. `wake` has its answer, or is dropped: then it asks again.
    WaitForEvents {
        run: RunKey,
        next_event_id: i64,
        wake: oneshot::Receiver<Bytes>,
    },
    /// The answer of a read is large, and too many others are under way.
    WaitForRoom(Claim),
    /// The same for the task of a poll, which has not begun. This is its request.
    WaitToBegin(Claim, Box<HistoryRequest>),
    /// A reset has much to read. It is asked for again once this is closed.
    WaitForReset(watch::Receiver<()>),
    /// The update is on its way.
    Update(Box<UpdateWait>),
    /// The query rides on the next workflow task.
    QueryBuffered {
        run_id: String,
        outcome: oneshot::Receiver<QueryOutcome>,
    },
    /// Nothing is in progress: ask a worker directly.
    QueryNow(Box<QueryDispatch>),
}

/// How far an update is.
#[derive(Clone, Debug)]
pub(crate) enum Progress {
    Admitted,
    Accepted,
    /// One for all who have waited.
    Completed(Arc<Outcome>),
    Failed(Error),
    /// It never reached the run; the request is made again.
    Lost,
}

/// An update for whose next stages somebody waits.
pub(crate) struct UpdateWait {
    pub(crate) run_id: String,
    pub(crate) now: Progress,
    pub(crate) next: Option<watch::Receiver<Progress>>,
    /// What came of the start, if one came with the update.
    pub(crate) start: Option<StartWorkflowExecutionResponse>,
    /// Room for the outcome that it has `now`, if that is large.
    pub(crate) claim: Option<Claim>,
}

pub(crate) enum QueryOutcome {
    Answered(Box<WorkflowQueryResult>),
    /// The answer is larger than a blob may be.
    TooLarge,
    /// No workflow task is in the way any more: ask again.
    Unblocked,
}

/// A query as a task for matching.
pub(crate) struct QueryDispatch {
    pub(crate) run_id: String,
    pub(crate) partition: PartitionKey,
    /// An encoded `PollWorkflowTaskQueueResponse` without its token.
    pub(crate) task: Bytes,
    /// In the place of its history.
    pub(crate) first_page: Option<Box<GetWorkflowExecutionHistoryRequest>>,
}

impl Answer {
    pub(crate) fn body(body: impl Into<Bytes>) -> Self {
        Self::Response(HistoryResponse { body: body.into(), ..HistoryResponse::default() })
    }

    pub(crate) fn message(message: &impl Message) -> Self {
        Self::body(message.encode_to_vec())
    }

    /// What was copied to make it, about.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Response(response) => response.body.len(),
            Self::QueryNow(query) => query.task.len(),
            Self::Update(wait) => match &wait.now {
                Progress::Completed(outcome) => outcome.encoded_len(),
                Progress::Admitted | Progress::Accepted | Progress::Failed(_) | Progress::Lost => 0,
            },
            Self::WaitForEvents { .. }
            | Self::WaitForRoom(_)
            | Self::WaitToBegin(..)
            | Self::WaitForReset(_)
            | Self::QueryBuffered { .. } => 0,
        }
    }

    pub(crate) fn task_gone() -> Self {
        Self::Response(HistoryResponse { task_gone: true, ..HistoryResponse::default() })
    }

    /// The request has to wait, and must be sent again with the run that it is about.
    pub(crate) fn bound_to(run: &RunKey) -> Self {
        let bind_run_id = run.run_id.as_str().to_owned();
        Self::Response(HistoryResponse { bind_run_id, ..HistoryResponse::default() })
    }
}
