//! The new run of a reset while it is made, in pieces between which the shard may do anything else.
//!
//! ```text
//!  the base up to the fork: copied ─▶ the rest of it, and the runs it continued as: reapplied ─▶ as far as they are now
//! ```
//! Events never change, so that no piece is ever undone. Their rows may go ahead under the new run's id, which nobody knows. Should
//! the reset not be finished, a wake-up of a run that does not exist removes them.

use std::collections::BTreeSet;
use std::mem::take;
use std::time::Duration;

use api::Error;
use base::Planted;
use execution::workflow::{Change, Command, Excluded, Fork, Reapplier, Rebuild, Rebuilt, Reply};
use temporalio_protos::temporal::api::history::v1::HistoryEvent;
use temporalio_protos::temporal::api::history::v1::history_event::Attributes;
use temporalio_protos::temporal::api::workflowservice::v1::ResetWorkflowExecutionRequest;

use super::cache::EventBatch;
use super::draft::Draft;
use super::events::decode;
use super::leader::{Fault, Leader};
use crate::run::RunKey;
use crate::table::event;
use crate::table::timer::{Lane, WakeUp};
use crate::{error, wire};

/// Rows of a reset that was not finished are removed after this time.
const ORPHANED_AFTER: Duration = Duration::from_secs(600);
/// What a read counts for beside its events: it may have to find a run.
const READ_BYTES: usize = 8 << 10;
const EVENTS_PER_READ: i64 = 1024;
const PIECES_PER_WRITE: usize = 8;

/// A request, and the run that it meant when it came. Its fork is within that.
#[derive(PartialEq)]
pub(super) struct Order {
    pub(super) base: RunKey,
    pub(super) request: ResetWorkflowExecutionRequest,
}

#[derive(Default)]
enum Stage {
    /// Until the fork. Then the new run gets its state.
    Copying(Box<Rebuild>),
    Reapplying(Reapplier),
    /// The last step is taken.
    #[default]
    Finished,
}

pub(super) struct Resetting {
    stage: Stage,
    pub(super) new: Draft,
    /// The run and the event that are read next; None at the end.
    next: Option<(RunKey, i64)>,
    /// History of the new run that has neither gone ahead nor is among the changes of its draft.
    pub(super) batches: Vec<EventBatch>,
    /// About how much was reapplied since the last of those.
    reapplied_bytes: usize,
    /// Once rows have gone ahead.
    pub(super) removal: Option<WakeUp>,
}

impl Order {
    pub(super) fn fork(&self) -> i64 {
        self.request.workflow_task_finish_event_id
    }
}

impl Resetting {
    pub(super) fn unwritten_bytes(&self) -> usize {
        self.batches.iter().map(|batch| batch.bytes.len()).sum()
    }

    /// What it holds, by its length when it is written.
    pub(super) fn bytes(&self) -> usize {
        let rows: BTreeSet<_> = self.new.rows.iter().collect();
        let state: usize = rows.into_iter().filter_map(|row| self.new.state.encode_row(row)).map(|row| row.len()).sum();
        let remembered = if let Stage::Reapplying(reapplier) = &self.stage { reapplier.bytes() } else { 0 };
        state + remembered + self.unwritten_bytes() + self.reapplied_bytes
    }

    /// Just after its last piece: whether it has followed the base up to this run, which is open.
    pub(super) fn follows(&self, run: &RunKey) -> bool {
        self.next.as_ref().is_some_and(|(open, _)| open == run)
    }
}

impl Leader {
    pub(super) fn begin_reset(&mut self, Order { base, request }: &Order) -> Result<Box<Resetting>, Fault> {
        self.find(base)?.ok_or_else(|| error::no_such_run(base))?;
        let run_id = self.fresh_ids().run_id;
        let run = base.workflow.run(run_id.as_str());
        let fork = Fork {
            run_id,
            request_id: request.request_id.clone(),
            reason: request.reason.clone(),
            excluded: Excluded::new(request.reset_reapply_exclude_types(), request.reset_reapply_type()),
            now: self.read_clock(),
        };
        Ok(Box::new(Resetting {
            stage: Stage::Copying(Box::new(Rebuild::new(self.state(base), fork))),
            new: Draft::new(run, self.unborn.clone()),
            next: Some((base.clone(), 1)),
            batches: Vec::new(),
            reapplied_bytes: 0,
            removal: None,
        }))
    }

    /// Says whether there is more to read. It writes nothing.
    pub(super) fn reset_piece(&mut self, order: &Order, resetting: &mut Resetting) -> Result<bool, Fault> {
        let mut bytes = 0;
        while let Some((run, first)) = resetting.next.clone() {
            if !self.load(&run)? {
                if run == order.base {
                    return Err(error::no_such_run(&run).into());
                }
                resetting.next = None;
                break;
            }
            let is_copied = matches!(resetting.stage, Stage::Copying(_));
            let end = if is_copied { order.fork() } else { self.state(&run).next_event_id() };
            if first >= end {
                let is_missed = Planted::ResetMissesLatecomers.is_on() && resetting.removal.is_some();
                resetting.next.take_if(|_| self.state(&run).delete_after().is_some() || is_missed);
                break;
            }
            if bytes >= self.context.config.reset_piece_bytes {
                return Ok(true);
            }
            bytes += READ_BYTES;
            for batch in self.batches(&run, first..end.min(first + EVENTS_PER_READ))? {
                bytes += batch.bytes.len();
                self.toll.add(batch.bytes.len());
                if is_copied {
                    self.copy(order, resetting, batch)?;
                } else {
                    self.reapply_batch(resetting, (&run, first), &batch)?;
                }
            }
        }
        Ok(false)
    }

    /// Of the base, as far as the fork.
    fn copy(&mut self, order: &Order, resetting: &mut Resetting, mut batch: EventBatch) -> Result<(), Fault> {
        let fork = order.fork();
        let mut events = decode(&order.base, &batch.bytes)?;
        if batch.next > fork {
            events.retain(|event| event.event_id < fork);
            check_boundary(events.last(), fork)?;
            (batch.bytes, batch.next) = (wire::encode_history(events.iter()), fork);
        }
        let Stage::Copying(mut rebuild) = take(&mut resetting.stage) else {
            unreachable!("the batch with the fork is the last that is copied")
        };
        events.into_iter().for_each(|event| rebuild.fold(event, &self.context.config.limits));
        let next = batch.next;
        resetting.batches.push(batch);
        resetting.next = Some((order.base.clone(), next));
        if next != fork {
            resetting.stage = Stage::Copying(rebuild);
            return Ok(());
        }
        let Rebuilt { state, rows, reset, reapplier } = rebuild.finish();
        (resetting.new.state, resetting.new.rows) = (state.into(), rows.into_iter().collect());
        resetting.next.take_if(|_| reapplier.keeps_nothing());
        resetting.stage = Stage::Reapplying(reapplier);
        self.step(&mut resetting.new, Command::Reset(Box::new(reset)))?;
        Ok(())
    }

    /// Of that run, from that event on.
    fn reapply_batch(
        &mut self,
        resetting: &mut Resetting,
        (run, first): (&RunKey, i64),
        batch: &EventBatch,
    ) -> Result<(), Fault> {
        let events = decode(run, &batch.bytes)?;
        resetting.next = Some(match events.last().and_then(|event| event.attributes.as_ref()) {
            Some(Attributes::WorkflowExecutionContinuedAsNewEventAttributes(continued)) => {
                (run.workflow.run(&continued.new_execution_run_id), 1)
            }
            _ => (run.clone(), batch.next),
        });
        self.reapply(resetting, run, events.into_iter().filter(|event| event.event_id >= first))
    }

    /// The next events, which are of that run.
    pub(super) fn reapply(
        &mut self,
        resetting: &mut Resetting,
        run: &RunKey,
        events: impl Iterator<Item = HistoryEvent>,
    ) -> Result<(), Fault> {
        let Stage::Reapplying(reapplier) = &mut resetting.stage else {
            unreachable!("nothing is reapplied before the fork")
        };
        let Some(reapplied) = reapplier.keep(run.run_id.as_str(), events) else { return Ok(()) };
        resetting.reapplied_bytes += reapplied.bytes();
        self.step_or_refuse(resetting, Command::Reapply(reapplied))?;
        if resetting.reapplied_bytes >= self.ahead_bytes_min() {
            resetting.reapplied_bytes = 0;
            resetting.batches.extend(take_events(&mut resetting.new));
        }
        Ok(())
    }

    pub(super) fn take_last_step(&mut self, resetting: &mut Resetting) -> Result<(), Fault> {
        let Stage::Reapplying(reapplier) = take(&mut resetting.stage) else {
            unreachable!("no reset ends before its fork, or twice")
        };
        self.step_or_refuse(resetting, Command::FinishReset(Box::new(reapplier.finish())))
    }

    /// A step that the new run refuses, such as one beyond its limits, refuses the reset.
    fn step_or_refuse(&mut self, resetting: &mut Resetting, command: Command) -> Result<(), Fault> {
        match self.step(&mut resetting.new, command)? {
            Reply::Refused(rejection) => Err(error::rejected(rejection).into()),
            _ => Ok(()),
        }
    }

    /// Rows go ahead when they have so much.
    pub(super) fn ahead_bytes_min(&self) -> usize {
        self.context.config.reset_piece_bytes.saturating_mul(PIECES_PER_WRITE)
    }

    pub(super) fn write_ahead(&mut self, resetting: &mut Resetting) {
        let run = &resetting.new.run;
        if resetting.removal.is_none() {
            let removal = Lane::Timer.at(self.read_clock() + ORPHANED_AFTER);
            self.arm(*resetting.removal.insert(removal), run);
        }
        for batch in resetting.batches.drain(..) {
            self.building.put(event::key(run, batch.first), batch.bytes);
        }
    }
}

/// The incumbent can rebuild a run only up to where one of its own batches ends; our batches
/// are the same, but that it writes the start of a workflow task on its own.
fn check_boundary(last: Option<&HistoryEvent>, fork: i64) -> Result<(), Fault> {
    let started = last.and_then(|event| event.attributes.as_ref());
    if matches!(started, Some(Attributes::WorkflowTaskStartedEventAttributes(_))) {
        return Ok(());
    }
    Err(Error::InvalidArgument(format!(
        "StateRebuilder unable to Rebuild mutable state to event ID: {}, version: 0, this event must be at the boundary",
        fork - 1
    ))
    .into())
}

/// Moves the events among the draft's changes into a batch of their own.
fn take_events(draft: &mut Draft) -> Option<EventBatch> {
    let batch = draft.batch(0)?;
    draft.changes.retain(|change| !matches!(change, Change::Event(_)));
    Some(batch)
}
