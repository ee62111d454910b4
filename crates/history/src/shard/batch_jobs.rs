//! Batch jobs of this shard, and how fast they work.

use std::collections::BTreeMap;
use std::time::Duration;

use api::internal::visibility_request::Ask;
use api::internal::{CountExecutions, ListExecutions, StartBatch, VisibilityRequest};
use cluster::{Dynamic, Place};
use execution::Kind as _;
use execution::batch::{Command, Errand, ErrandRequest, Start, State};
use temporalio_protos::temporal::api::workflowservice::v1 as wf;
use tokio::time::Instant;

use super::errands::{self, Lane, Request};
use super::input::Answer;
use super::kinds::{Kept, Kind};
use super::leader::{Fault, Leader, Stop};
use super::requests::Caller;
use crate::errand::wire_of_operation;
use crate::error;
use crate::run::{RunKey, WorkflowKey};
use crate::table::key::Table;

/// Defaults of the official server.
const CONCURRENCY: u64 = 5;
const OPERATIONS_PER_SECOND: u64 = 50;
/// So slow is nobody's wish.
const OPERATIONS_PER_SECOND_MIN: f64 = 0.001;
/// Jobs whose pace is remembered, unless they all are held back.
const PACES_MAX: usize = 1000;

impl Kind for State {
    const TABLE: Table = Table::Batch;

    fn kept(leader: &mut Leader) -> &mut Kept<Self> {
        &mut leader.batches
    }

    fn run(&self, key: &WorkflowKey) -> RunKey {
        key.batch(self.incarnation())
    }

    fn errand(errand: Errand) -> errands::Errand {
        errands::Errand::Batch(errand)
    }
}

impl Leader {
    pub(super) fn start_batch(&mut self, caller: &Caller, request: StartBatch) -> Result<Answer, Fault> {
        let StartBatch { request, is_full } = request;
        let request = *request.unwrap_or_default();
        let key = caller.workflow(&request.job_id);
        let place = Place { namespace: &caller.namespace, ..Place::default() };
        let concurrency = self.context.namespaces.dynamic().number("worker.batcherConcurrency", &place);
        let start = Start {
            incarnation: self.fresh_ids().run_id.as_str().to_owned(),
            request,
            is_full,
            concurrency: u32::try_from(concurrency.unwrap_or(CONCURRENCY)).unwrap_or(u32::MAX),
        };
        self.kind_command::<State>(&key, Command::Start(Box::new(start)))?;
        Ok(Answer::message(&wf::StartBatchOperationResponse {}))
    }

    pub(super) fn stop_batch(
        &mut self,
        caller: &Caller,
        request: &wf::StopBatchOperationRequest,
    ) -> Result<Answer, Fault> {
        let key = caller.workflow(&request.job_id);
        self.batch_job(&key)?;
        self.kind_command::<State>(&key, Command::Stop)?;
        let wf::StopBatchOperationRequest { job_id, reason, identity, .. } = request;
        tracing::info!(namespace = caller.namespace, job_id, reason, identity, "a batch job is stopped");
        Ok(Answer::message(&wf::StopBatchOperationResponse {}))
    }

    pub(super) fn describe_batch(
        &mut self,
        caller: &Caller,
        request: &wf::DescribeBatchOperationRequest,
    ) -> Result<Answer, Fault> {
        let job = self.batch_job(&caller.workflow(&request.job_id))?;
        Ok(Answer::message(&job.describe()))
    }

    /// One that must exist.
    fn batch_job(&mut self, key: &WorkflowKey) -> Result<&State, Fault> {
        self.load_kind::<State>(key)?.ok_or_else(|| error::no_current_run(key).into())
    }

    /// None: it is not wanted any more.
    pub(super) fn batch_request(&mut self, lane: &Lane, errand: Errand) -> Result<Option<Request>, Stop> {
        let request = self.wanted::<State, _>(&lane.run, |state| state.errand_request(errand))?;
        Ok(request.map(|request| match request {
            ErrandRequest::Operate(operation) => {
                let (cell, request) = wire_of_operation(lane.run.workflow.namespace_id.as_str(), *operation);
                Request::History(cell, Box::new(request))
            }
            ErrandRequest::Count { query } => self.visible(lane, query, Ask::Count(CountExecutions {})),
            ErrandRequest::List { query, page_size, next_page_token } => {
                let list = ListExecutions { page_size, next_page_token: next_page_token.into() };
                self.visible(lane, query, Ask::List(list))
            }
        }))
    }

    fn visible(&self, lane: &Lane, query: String, ask: Ask) -> Request {
        let namespace_id = lane.run.workflow.namespace_id.as_str().to_owned();
        let namespace = self.context.namespaces.by_id(&namespace_id);
        let custom = namespace.map(|found| base::custom_attributes(&found.config.custom_search_attribute_aliases));
        let custom = custom.unwrap_or_default().into_iter();
        Request::Visibility(VisibilityRequest {
            namespace_id,
            query,
            custom_attributes: custom.map(|(name, kind)| (name, kind as i32)).collect(),
            ask: Some(ask),
            ..VisibilityRequest::default()
        })
    }

    /// Lets a job do this operation now, or says until when it has to wait. One that is not wanted any more does not.
    pub(super) fn pace(&mut self, job: &RunKey, operation: Errand) -> Result<Option<Instant>, Stop> {
        let rate = |state: &State| state.errands().contains(&operation).then(|| state.operations_per_second_max());
        let Some(asked) = self.wanted::<State, _>(job, rate)? else { return Ok(None) };
        let namespace = self.context.namespaces.by_id(job.workflow.namespace_id.as_str());
        let name = namespace.as_ref().map_or("", |namespace| namespace.name.as_str());
        let interval = interval(asked, &self.context.namespaces.dynamic(), name);
        Ok(self.paces.take(job, Instant::now(), interval).err())
    }
}

/// Between two operations of a job: its user can make it slower than the server does.
fn interval(asked: f32, dynamic: &Dynamic, namespace: &str) -> Duration {
    let allowed = dynamic.float("worker.batcherRPS", &Place { namespace, ..Place::default() });
    #[expect(clippy::cast_precision_loss, reason = "a small constant")]
    let allowed = allowed.unwrap_or(OPERATIONS_PER_SECOND as f64);
    let rate = if asked > 0.0 { allowed.min(asked.into()) } else { allowed };
    Duration::from_secs_f64(1.0 / rate.max(OPERATIONS_PER_SECOND_MIN))
}

/// When each job may do its next operation. The leader's memory only.
#[derive(Default)]
pub(super) struct Paces {
    next: BTreeMap<RunKey, Instant>,
}

impl Paces {
    fn take(&mut self, job: &RunKey, now: Instant, interval: Duration) -> Result<(), Instant> {
        let next = self.next.get(job).copied();
        if let Some(next) = next.filter(|next| *next > now) {
            return Err(next);
        }
        if self.next.len() >= PACES_MAX {
            self.next.retain(|_, next| *next > now);
        }
        // One that was woken a little late makes up for it.
        let next = next.map_or(now + interval, |next| (next + interval).max(now));
        self.next.insert(job.clone(), next);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_keeps_its_pace_though_it_is_woken_late() {
        let mut paces = Paces::default();
        let job = WorkflowKey::new("ns", "job").batch("i");
        let start = Instant::now();
        let (mut now, mut taken) = (start, 0);
        while now < start + Duration::from_secs(10) {
            match paces.take(&job, now, Duration::from_millis(20)) {
                Ok(()) => taken += 1,
                Err(next) => now = next + Duration::from_millis(3),
            }
        }
        assert!((495..=502).contains(&taken), "{taken}");
    }

    #[test]
    fn users_can_only_be_slower_than_the_server() {
        let none = Dynamic::default();
        for (asked, millis) in [(0.0, 20), (-1.0, 20), (10.0, 100), (1000.0, 20)] {
            assert_eq!(interval(asked, &none, "default"), Duration::from_millis(millis), "{asked}");
        }
    }
}
