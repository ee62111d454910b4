//! Which requests may be sent again when nobody knows what became of them.

use api::Error;
use api::internal::{HistoryRequest, MatchingRequest, history_request, matching_request};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Repeat {
    /// The caller must decide: a second execution would be seen.
    Never,
    /// A second execution is refused, but nobody can say whether that is because of the first.
    Doubtful,
    /// A second execution changes nothing, or is refused as the duplicate it is.
    Harmless,
}

/// Whether the request may be sent again when nobody knows what became of it.
#[must_use]
pub fn is_repeatable(request: &HistoryRequest) -> bool {
    Repeat::of_history(request) == Repeat::Harmless
}

impl Repeat {
    pub(crate) fn of_history(request: &HistoryRequest) -> Self {
        use history_request::Request;
        match &request.request {
            Some(
                Request::Describe(_)
                | Request::GetHistory(_)
                | Request::GetHistoryReverse(_)
                | Request::Query(_)
                | Request::PollUpdate(_)
                | Request::DescribeSchedule(_)
                | Request::ListScheduleMatchingTimes(_)
                // Whoever asks with the same ids joins.
                | Request::Update(_)
                | Request::UpdateWithStart(_)
                // Their request ids make the second answer the first one.
                | Request::StartWorkflowTask(_)
                | Request::StartActivityTask(_)
                // A task that is no longer where it was is left alone.
                | Request::StickyQueueUnavailable(_)
                // It brings an offer, which can be refused.
                | Request::DemandTasks(_),
            ) => Self::Harmless,
            Some(Request::Start(start)) if !start.request_id.is_empty() => Self::Harmless,
            Some(Request::SignalWithStart(start)) if !start.request_id.is_empty() => Self::Harmless,
            Some(Request::Signal(signal)) if !signal.request_id.is_empty() => Self::Harmless,
            // The task is in nobody's hands any more once one of them has arrived.
            Some(
                Request::CompleteWorkflowTask(_)
                | Request::FailWorkflowTask(_)
                | Request::CompleteActivity(_)
                | Request::FailActivity(_)
                | Request::CancelActivity(_)
                | Request::Terminate(_),
            ) => Self::Doubtful,
            _ => Self::Never,
        }
    }

    /// What the caller is told once a request was answered that had been `lost` before.
    pub(crate) fn told<T>(self, lost: Option<&str>, answer: Result<T, Error>) -> Result<T, Error> {
        match (self, lost, answer) {
            (Self::Doubtful, Some(reason), Err(_)) => Err(Error::Unavailable(reason.to_owned())),
            (_, _, answer) => answer,
        }
    }

    pub(crate) fn of_matching(request: &MatchingRequest) -> Self {
        use matching_request::Request;
        match &request.request {
            // A worker polls again anyway, and a task that was lost on its way times out;
            // a task that is offered twice is refused at its shard.
            Some(
                Request::PollWorkflow(_)
                | Request::PollActivity(_)
                | Request::Offer(_)
                | Request::Describe(_)
                | Request::CancelPolls(_)
                // The same heartbeat twice is the same worker.
                | Request::RecordHeartbeat(_)
                | Request::ListWorkers(_)
                | Request::CountWorkers(_)
                | Request::DescribeWorker(_),
            ) => Self::Harmless,
            _ => Self::Never,
        }
    }
}
