//! `ResetWorkflowExecution`: the new run's history is copied batch by batch, its state is
//! folded on the way, and everything else is decided by the core.
//!
//! ```text
//!  [rows of the copied events] ... [rows of the copied events] [base, current and new run]
//!        not seen by anybody                                     one batch: all or nothing
//! ```
//! A long history does not fit into one proposal. Its rows go ahead under the new run's id,
//! which nobody knows; should the leader be lost before the last batch, a wake-up of a run
//! that does not exist removes them.

use std::time::Duration;

use api::Error;
use execution::workflow::{
    Change, Command, Displace, Excluded, Fork, Rebuild, Rebuilt, Reply, Reset, State, UpdateOptions,
};
use temporalio_protos::temporal::api::history::v1::HistoryEvent;
use temporalio_protos::temporal::api::history::v1::history_event::Attributes;
use temporalio_protos::temporal::api::workflow::v1::PostResetOperation;
use temporalio_protos::temporal::api::workflow::v1::post_reset_operation::Variant;
use temporalio_protos::temporal::api::workflowservice::v1::{
    ResetWorkflowExecutionRequest, ResetWorkflowExecutionResponse,
};

use super::cache::{Entry, EventBatch};
use super::chains::{Chain, Followed};
use super::draft::Draft;
use super::events::decode;
use super::input::Answer;
use super::leader::{Fault, Leader};
use super::requests::{Caller, named};
use crate::run::{RunKey, WorkflowKey};
use crate::table::timer::Lane;
use crate::table::{event, timer};
use crate::wire;

/// Rows of a reset that was not finished are removed after this time.
const ORPHANED_AFTER: Duration = Duration::from_secs(600);

/// A reset while it is decided. Nothing of it is in the batch yet.
struct Resetting {
    base: RunKey,
    /// The state of the base before the reset.
    before: State,
    fork: i64,
    excluded: Excluded,
    new: Draft,
    /// History of the new run that is not among the changes of its draft.
    batches: Vec<EventBatch>,
    /// About how much was reapplied since the last of those.
    reapplied_bytes: usize,
}

impl Resetting {
    /// Those events of a run that the new one sees again.
    fn kept(&self, run: &RunKey, events: impl Iterator<Item = HistoryEvent>) -> Vec<HistoryEvent> {
        let keeps = if *run == self.base { Excluded::keeps } else { Excluded::keeps_of_later_run };
        events.filter(|event| keeps(self.excluded, event)).collect()
    }
}

impl Leader {
    pub(super) fn reset(&mut self, caller: &Caller, request: ResetWorkflowExecutionRequest) -> Result<Answer, Fault> {
        let execution = named(request.workflow_execution.clone())?;
        let workflow = caller.workflow(&execution.workflow_id);
        let base = self.resolve(&workflow, &execution.run_id)?;
        let before = self.state(&base).clone();
        let fork = request.workflow_task_finish_event_id;
        if fork <= 1 || fork >= before.reset_end() {
            return Err(invalid("Workflow task finish ID must be > 1 && <= workflow last event ID."));
        }
        let operations = operations(request.post_reset_operations.clone())?;
        if let Some(answer) = self.was_reset(&workflow, |current| current.was_made_by(&request.request_id))? {
            return Ok(answer);
        }
        let excluded = Excluded::new(request.reset_reapply_exclude_types(), request.reset_reapply_type());
        let chain = match (!excluded.everything()).then(|| self.follow_chain(&base, excluded)).transpose()? {
            Some(Followed::NotYet(reading)) => return Ok(Answer::WaitForChain(reading)),
            Some(Followed::Whole(chain)) => Some(chain),
            None => None,
        };
        let current = self.current_of(&workflow)?;
        let (rebuilt, batches, run) = self.rebuild(&base, &before, fork, &request)?;
        let new = Draft { rows: rebuilt.rows.into_iter().collect(), ..Draft::new(run, rebuilt.state.into()) };
        let mut resetting = Resetting { base, before, fork, excluded, new, batches, reapplied_bytes: 0 };
        let reset = Reset {
            base_run_id: resetting.base.run_id.as_str().to_owned(),
            reason: request.reason.clone(),
            started_event_id: rebuilt.started_event_id,
        };
        self.step(&mut resetting.new, Command::Reset(Box::new(reset)))?;
        let (base, ended) = self.ended(&resetting, current.as_ref(), &request.reason)?;
        if let Some(chain) = chain {
            self.reapply_all(&mut resetting, chain, ended.as_ref())?;
        }
        for operation in operations {
            self.step(&mut resetting.new, Command::UpdateOptions(Box::new(operation)))?;
        }
        let reply = self.step(&mut resetting.new, Command::FinishReset)?;
        if let Reply::Refused(rejection) = reply {
            return Err(crate::error::rejected(rejection).into());
        }
        Ok(self.record_reset(resetting, base, ended))
    }

    /// The answer to a request that was carried out already.
    pub(super) fn was_reset(
        &mut self,
        workflow: &WorkflowKey,
        shows_it: impl Fn(&State) -> bool,
    ) -> Result<Option<Answer>, Fault> {
        let current = self.current_of(workflow)?;
        Ok(current.filter(|current| shows_it(self.state(current))).map(|current| answer(&current)))
    }

    /// The current run of the id, loaded, if there is one.
    fn current_of(&mut self, workflow: &WorkflowKey) -> Result<Option<RunKey>, Fault> {
        let Some(run_id) = self.current_run_id(workflow)? else { return Ok(None) };
        let run = workflow.run(&run_id);
        Ok(if self.load(&run)? { Some(run) } else { None })
    }

    /// Copies the history before `fork` and folds it.
    fn rebuild(
        &mut self,
        base: &RunKey,
        before: &State,
        fork: i64,
        request: &ResetWorkflowExecutionRequest,
    ) -> Result<(Rebuilt, Vec<EventBatch>, RunKey), Fault> {
        let run_id = self.fresh_ids().run_id;
        let now = self.read_clock();
        let run = base.workflow.run(run_id.as_str());
        let mut rebuild = Rebuild::new(before, Fork { run_id, request_id: request.request_id.clone(), now });
        let mut batches = Vec::new();
        let mut next = 1;
        while next < fork {
            for batch in self.batches(base, next..fork)? {
                let mut events = decode(base, &batch.bytes)?;
                events.retain(|event| event.event_id < fork);
                let mut bytes = batch.bytes;
                if batch.next > fork {
                    check_boundary(events.last(), fork)?;
                    bytes = wire::encode_history(events.iter());
                }
                next = batch.next.min(fork);
                batches.push(EventBatch { first: batch.first, next, bytes, seq: 0 });
                for event in events {
                    rebuild.fold(event, &self.context.config.limits);
                }
            }
        }
        Ok((rebuild.finish(), batches, run))
    }

    /// The base run tells where it went, and the current run makes room if it is open; two
    /// drafts unless they are the same run.
    fn ended(
        &mut self,
        resetting: &Resetting,
        current: Option<&RunKey>,
        reason: &str,
    ) -> Result<(Option<Draft>, Option<Draft>), Fault> {
        let mut base = self.draft(&resetting.base)?;
        self.step(&mut base, Command::ResetTo(resetting.new.run.run_id.as_str().to_owned()))?;
        let by_chain = resetting.before.first_execution_run_id().to_owned();
        let terminate = Command::Displace(Box::new(Displace { reason: reason.to_owned(), by_chain }));
        match current.filter(|current| self.state(current).delete_after().is_none()) {
            None => Ok((Some(base), None)),
            Some(current) if *current == base.run => {
                self.step(&mut base, terminate)?;
                Ok((None, Some(base)))
            }
            Some(current) => {
                let mut ended = self.draft(current)?;
                self.step(&mut ended, terminate)?;
                Ok((Some(base), Some(ended)))
            }
        }
    }

    /// What happened to the base after the fork, and to the runs it continued as.
    fn reapply_all(&mut self, resetting: &mut Resetting, mut chain: Chain, ended: Option<&Draft>) -> Result<(), Fault> {
        let base = resetting.base.clone();
        self.reapply_run(resetting, &base, resetting.fork)?;
        let mut has_more = true;
        while has_more {
            has_more = self.read_piece(&mut chain)?;
            for kept in chain.take_kept() {
                self.reapply(resetting, decode(&base, &kept)?)?;
            }
        }
        let Some(open) = chain.open_run() else { return Ok(()) };
        if open != base {
            self.reapply_run(resetting, &open, 1)?;
        }
        let Some(ended) = ended.filter(|ended| ended.run == open) else { return Ok(()) };
        self.reapply(resetting, resetting.kept(&open, ended.events().cloned()))
    }

    /// From the event `first` on. The run is loaded.
    fn reapply_run(&mut self, resetting: &mut Resetting, run: &RunKey, first: i64) -> Result<(), Fault> {
        let (mut next, end) = (first, self.state(run).next_event_id());
        while next < end {
            for batch in self.batches(run, next..end)? {
                next = batch.next;
                let events = decode(run, &batch.bytes)?.into_iter().filter(|event| event.event_id >= first);
                self.reapply(resetting, resetting.kept(run, events))?;
            }
        }
        Ok(())
    }

    fn reapply(&mut self, resetting: &mut Resetting, events: Vec<HistoryEvent>) -> Result<(), Fault> {
        if events.is_empty() {
            return Ok(());
        }
        resetting.reapplied_bytes += events.iter().map(prost::Message::encoded_len).sum::<usize>();
        if let Reply::Refused(rejection) = self.step(&mut resetting.new, Command::Reapply(events))? {
            return Err(crate::error::rejected(rejection).into());
        }
        if resetting.reapplied_bytes >= self.context.config.batch_bytes_max {
            resetting.reapplied_bytes = 0;
            resetting.batches.extend(take_events(&mut resetting.new));
        }
        Ok(())
    }

    fn record_reset(&mut self, resetting: Resetting, base: Option<Draft>, ended: Option<Draft>) -> Answer {
        let Resetting { mut new, batches, .. } = resetting;
        let run = new.run.clone();
        self.cache.insert(run.clone(), Entry::new(None));
        let orphaned = timer::key(Lane::Timer.at(self.read_clock() + ORPHANED_AFTER), &run);
        let is_long =
            batches.iter().map(|batch| batch.bytes.len()).sum::<usize>() >= self.context.config.batch_bytes_max;
        if is_long {
            // Not armed: only another leader can find it still there.
            self.building.put(orphaned.clone(), bytes::Bytes::new());
        }
        let (applied_seq, bytes_max) = (self.applied_seq, self.context.config.cache_history_bytes_max);
        for batch in batches {
            self.building.put(event::key(&run, batch.first), batch.bytes.clone());
            let batch = EventBatch { seq: self.next_seq, ..batch };
            self.cache.update(&run, |entry| entry.remember(batch, applied_seq, bytes_max));
            if is_long && self.building.bytes >= self.context.config.batch_bytes_max {
                self.propose_piece();
            }
        }
        if is_long {
            self.building.delete(orphaned);
        }
        for draft in [base, ended].into_iter().flatten() {
            self.record(draft);
        }
        self.record_current(&run);
        new.tasks = new.state.tasks();
        self.record(new);
        answer(&run)
    }
}

/// What is done to the new run before a worker gets it.
fn operations(operations: Vec<PostResetOperation>) -> Result<Vec<UpdateOptions>, Fault> {
    let operations = operations.into_iter().map(|operation| match operation.variant {
        Some(Variant::UpdateWorkflowOptions(update)) => Ok(UpdateOptions {
            options: update.workflow_execution_options.unwrap_or_default(),
            paths: update.update_mask.unwrap_or_default().paths,
            identity: String::new(),
        }),
        Some(Variant::SignalWorkflow(_)) => {
            Err(invalid("unsupported post reset operation: *workflow.PostResetOperation_SignalWorkflow_"))
        }
        None => Err(invalid("unsupported post reset operation: <nil>")),
    });
    operations.collect()
}

/// The incumbent can rebuild a run only up to where one of its own batches ends; our batches
/// are the same, but that it writes the start of a workflow task on its own.
fn check_boundary(last: Option<&HistoryEvent>, fork: i64) -> Result<(), Fault> {
    let started = last.and_then(|event| event.attributes.as_ref());
    if matches!(started, Some(Attributes::WorkflowTaskStartedEventAttributes(_))) {
        return Ok(());
    }
    Err(invalid(&format!(
        "StateRebuilder unable to Rebuild mutable state to event ID: {}, version: 0, this event must be at the boundary",
        fork - 1
    )))
}

/// Moves the events among the draft's changes into a batch of their own.
fn take_events(draft: &mut Draft) -> Option<EventBatch> {
    let first = draft.events().next()?.event_id;
    let bytes = wire::encode_history(draft.events());
    draft.changes.retain(|change| !matches!(change, Change::Event(_)));
    Some(EventBatch { first, next: draft.state.next_event_id(), bytes, seq: 0 })
}

fn answer(run: &RunKey) -> Answer {
    Answer::message(&ResetWorkflowExecutionResponse { run_id: run.run_id.as_str().to_owned() })
}

fn invalid(message: &str) -> Fault {
    Error::InvalidArgument(message.to_owned()).into()
}
