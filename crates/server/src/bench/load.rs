//! The load: a fixed number of loops, each doing one operation after the other, as soon as
//! the one before has ended or, at a rate, when its time has come.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use temporalio_protos::temporal::api::common::v1::{Payload, Payloads};
use temporalio_protos::temporal::api::enums::v1::HistoryEventFilterType;
use temporalio_protos::temporal::api::history::v1::history_event::Attributes as Event;
use temporalio_protos::temporal::api::workflowservice::v1::{
    GetWorkflowExecutionHistoryRequest, GetWorkflowExecutionHistoryResponse, StartWorkflowExecutionRequest,
};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tonic::Status;

use super::meter::{Meter, Ticket};
use super::remote::Remote;
use super::scenario::{Call, Plan, number, payloads};
use super::signals::Targets;
use super::verify::Verdict;

/// A little more than the server's own history long poll.
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(30);
/// Between attempts after a failed long poll.
const LONG_POLL_BACKOFF: Duration = Duration::from_millis(100);

pub(super) struct Load {
    pub(super) remote: Arc<Remote>,
    pub(super) meter: Arc<Meter>,
    plan: Plan,
    pub(super) timeout: Duration,
    pub(super) targets: Targets,
    /// Workflows whose fate is unknown to us: an operation on them failed.
    failed: Mutex<BTreeSet<u64>>,
    terminated: AtomicU64,
    verdict: Mutex<Verdict>,
    starts: Starts,
}

/// What each workflow is started with.
pub(super) struct Starts {
    /// Goes with its input, and with that of its signals.
    pub(super) ballast: Option<Payload>,
    pub(super) delay: Option<Duration>,
}

impl Load {
    pub(super) fn new(
        remote: Arc<Remote>,
        meter: Arc<Meter>,
        plan: Plan,
        timeout: Duration,
        targets: Targets,
        starts: Starts,
    ) -> Self {
        Self {
            starts,
            remote,
            meter,
            plan,
            timeout,
            targets,
            failed: Mutex::default(),
            terminated: AtomicU64::new(0),
            verdict: Mutex::default(),
        }
    }

    /// Runs until the meter has issued enough and everything issued has ended.
    pub(super) async fn drive(self: Arc<Self>, in_flight: u32) {
        let mut loops = JoinSet::new();
        for _ in 0..in_flight {
            let load = Arc::clone(&self);
            loops.spawn(async move {
                while let Some(ticket) = load.meter.next() {
                    load.operate(ticket).await;
                }
            });
        }
        while loops.join_next().await.is_some() {}
    }

    async fn operate(&self, ticket: Ticket) {
        if let Some(due) = ticket.due {
            tokio::time::sleep_until(due).await;
        }
        let begun = ticket.due.unwrap_or_else(Instant::now);
        let deadline = Instant::now() + self.timeout;
        let done = match self.plan {
            Plan::Signals => self.signal(ticket.number, deadline).await,
            Plan::Nothing => self.start(ticket.number, deadline).await,
            Plan::Calls(Call::Greet) => self.remote.greet(deadline).await,
            Plan::Calls(Call::Drain) => self.remote.complete_next(ticket.number, deadline).await,
            Plan::Calls(Call::History { workflows, newest_first }) => {
                self.remote.read_any(workflows, newest_first, deadline).await
            }
            Plan::Activities { .. } | Plan::Timer { .. } => self.round_trip(ticket.number, deadline).await,
        };
        match done {
            Ok(()) => self.meter.complete(ticket, begun.elapsed()),
            Err(status) => self.fail(self.workflow_of(ticket.number), &status),
        }
    }

    /// How many workflows there are to verify: each has a number below this.
    pub(super) fn issued(&self) -> u64 {
        match self.plan {
            Plan::Signals => self.targets.count(),
            Plan::Calls(_) => 0,
            _ => self.meter.issued(),
        }
    }

    /// How many workflows should have completed.
    pub(super) fn workflows(&self) -> u64 {
        if self.plan.has_worker() { self.issued() - self.failed().len() as u64 } else { 0 }
    }

    pub(super) fn failed(&self) -> BTreeSet<u64> {
        self.failed.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Ends what the scenario leaves open, and returns what was found wrong on the way.
    pub(super) async fn finish(&self) -> Verdict {
        if self.plan == Plan::Signals {
            self.finish_targets().await;
        }
        std::mem::take(&mut self.verdict.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(super) fn problem(&self, problem: String) {
        self.verdict.lock().unwrap_or_else(PoisonError::into_inner).problem(problem);
    }

    pub(super) fn fail(&self, workflow: u64, status: &Status) {
        self.failed.lock().unwrap_or_else(PoisonError::into_inner).insert(workflow);
        let mut verdict = self.verdict.lock().unwrap_or_else(PoisonError::into_inner);
        verdict.failed_operations += 1;
        verdict.problem(format!("{}: {:?}: {}", self.remote.workflow_id(workflow), status.code(), status.message()));
    }

    fn workflow_of(&self, number: u64) -> u64 {
        if self.plan == Plan::Signals { self.targets.workflow_of(number) } else { number }
    }

    pub(super) fn input(&self, number: i64) -> Payloads {
        let mut input = payloads(number);
        input.payloads.extend(self.starts.ballast.clone());
        input
    }

    pub(super) async fn start(&self, workflow: u64, deadline: Instant) -> Result<(), Status> {
        let input = self.input(seed(workflow));
        let workflow_start_delay = self.starts.delay.and_then(|delay| delay.try_into().ok());
        let request = StartWorkflowExecutionRequest { input: Some(input), workflow_start_delay, ..Default::default() };
        self.remote.start(workflow, request, deadline).await
    }

    async fn round_trip(&self, workflow: u64, deadline: Instant) -> Result<(), Status> {
        self.start(workflow, deadline).await?;
        let result = self.result(workflow, deadline).await?;
        let expected = self.plan.expected(seed(workflow));
        if result != Some(expected) {
            self.problem(format!("{} ended with {result:?} instead of {expected}", self.remote.workflow_id(workflow)));
        }
        Ok(())
    }

    /// Waits for the end; `None` when it was no completion.
    pub(super) async fn result(&self, workflow: u64, deadline: Instant) -> Result<Option<i64>, Status> {
        let mut request = GetWorkflowExecutionHistoryRequest {
            namespace: self.remote.namespace_of(workflow),
            execution: Some(self.remote.execution(workflow)),
            wait_new_event: true,
            history_event_filter_type: HistoryEventFilterType::CloseEvent.into(),
            ..Default::default()
        };
        let mut failures = 0;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(Status::deadline_exceeded("the workflow did not end in time"));
            }
            let polled: Result<GetWorkflowExecutionHistoryResponse, Status> =
                self.remote.once("GetWorkflowExecutionHistory", &request, left.min(LONG_POLL_TIMEOUT)).await;
            match polled {
                Ok(page) => {
                    let events = page.history.unwrap_or_default().events;
                    if let Some(event) = events.into_iter().next_back() {
                        return Ok(match event.attributes {
                            Some(Event::WorkflowExecutionCompletedEventAttributes(done)) => {
                                Some(number(done.result.as_ref()))
                            }
                            _ => None,
                        });
                    }
                    request.next_page_token = page.next_page_token;
                    failures = 0;
                }
                Err(status) => {
                    failures += 1;
                    if self.remote.gives_up_after(failures) {
                        return Err(status);
                    }
                    tokio::time::sleep(LONG_POLL_BACKOFF).await;
                }
            }
        }
    }

    /// Cleans up after `start`, as well as it goes.
    pub(super) async fn terminate_all(self: &Arc<Self>, in_flight: u32) {
        let mut loops = JoinSet::new();
        for _ in 0..in_flight {
            let load = Arc::clone(self);
            loops.spawn(async move {
                loop {
                    let workflow = load.terminated.fetch_add(1, Ordering::Relaxed);
                    if workflow >= load.issued() {
                        return;
                    }
                    let _ = load.remote.terminate(workflow, Instant::now() + load.timeout).await;
                }
            });
        }
        while loops.join_next().await.is_some() {}
    }
}

fn seed(workflow: u64) -> i64 {
    i64::try_from(workflow).unwrap_or(i64::MAX)
}
