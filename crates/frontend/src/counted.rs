//! What is counted of each call, by the name of its RPC.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use api::Error;
use metrics::{Held, Level, Meter, Tally};
use tokio::time::Instant;
use tonic::Code;

/// As Temporal calls this part of a server.
const SERVICE: &str = "frontend";

/// Calls that are actions; what workers ask for in their answers is counted where it becomes events.
const ACTIONS: [&str; 15] = [
    "CreateSchedule",
    "DeleteSchedule",
    "ExecuteMultiOperation",
    "PatchSchedule",
    "QueryWorkflow",
    "RecordActivityTaskHeartbeat",
    "RecordActivityTaskHeartbeatById",
    "ResetWorkflowExecution",
    "RespondActivityTaskCompleted",
    "RespondActivityTaskFailed",
    "SignalWithStartWorkflowExecution",
    "SignalWorkflowExecution",
    "StartWorkflowExecution",
    "UpdateSchedule",
    "UpdateWorkflowExecution",
];

/// Those of one RPC that do not depend on the call: looking them up each time would cost more than counting.
pub(crate) struct Series {
    operation: &'static str,
    is_action: bool,
    pending: Level,
    latency: Arc<Meter>,
}

/// A call under way.
pub(crate) struct Counted<'a> {
    series: &'a Series,
    _pending: Held,
}

/// What calls ask of shards or of task queues, wherever these are.
pub(crate) struct Asked {
    of: &'static str,
    series: OnceLock<(Tally, Arc<Meter>)>,
}

pub(crate) static HISTORY: Asked = Asked { of: "History", series: OnceLock::new() };
pub(crate) static MATCHING: Asked = Asked { of: "Matching", series: OnceLock::new() };

impl Series {
    pub(crate) fn of(operation: &'static str) -> Self {
        Self {
            operation,
            is_action: ACTIONS.contains(&operation),
            pending: metrics::SERVICE_PENDING_REQUESTS.level([SERVICE, operation]),
            latency: metrics::SERVICE_LATENCY.meter([SERVICE, operation]),
        }
    }

    pub(crate) fn begin(&self) -> Counted<'_> {
        Counted { series: self, _pending: self.pending.clone().hold() }
    }
}

impl Counted<'_> {
    pub(crate) fn end(self, namespace: &str, took: Duration, error: Option<&Error>) {
        let operation = self.series.operation;
        metrics::SERVICE_REQUESTS.add([SERVICE, operation, namespace], 1);
        self.series.latency.time(took);
        let Some(error) = error else {
            if self.series.is_action {
                metrics::ACTION.add([SERVICE, namespace], 1);
            }
            return;
        };
        match error {
            Error::AlreadyStarted { .. } => {
                metrics::SERVICE_ERRORS_EXECUTION_ALREADY_STARTED.add([SERVICE, operation], 1)
            }
            error if error.code() == Code::NotFound => {
                metrics::SERVICE_ERRORS_ENTITY_NOT_FOUND.add([SERVICE, operation], 1);
            }
            _ => {}
        }
        metrics::SERVICE_ERRORS.add([SERVICE, operation], 1);
        metrics::SERVICE_ERROR_WITH_TYPE.add([SERVICE, operation, &format!("{:?}", error.code())], 1);
        exhausted(operation, namespace, error);
    }
}

/// If the error is of that kind.
pub(crate) fn exhausted(operation: &str, namespace: &str, error: &Error) {
    if let Some((cause, scope)) = error.exhausted() {
        metrics::SERVICE_ERRORS_RESOURCE_EXHAUSTED.add([operation, namespace, &cause, &scope], 1);
    }
}

/// A connection, until it is dropped.
pub(crate) fn connected() -> Held {
    metrics::SERVICE_GRPC_CONN_ACTIVE.hold([SERVICE])
}

impl Asked {
    pub(crate) fn answered(&self, started: Instant, error: Option<&Error>) {
        let labels = [SERVICE, self.of];
        let (requests, latency) =
            self.series.get_or_init(|| (metrics::CLIENT_REQUESTS.tally(labels), metrics::CLIENT_LATENCY.meter(labels)));
        requests.add(1);
        latency.time(started.elapsed());
        if error.is_some() {
            metrics::CLIENT_ERRORS.add(labels, 1);
        }
    }
}
