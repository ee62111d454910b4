//! `ResetWorkflowExecution`: the new run is [made](super::resetting) of the history of its base, [which may take long](super::long_resets).
//! Then the base, the current and the new run change in one batch: all or nothing. The rules are those of the core.

use api::Error;
use execution::workflow::{Command, Displace, State, UpdateOptions};
use temporalio_protos::temporal::api::workflow::v1::PostResetOperation;
use temporalio_protos::temporal::api::workflow::v1::post_reset_operation::Variant;
use temporalio_protos::temporal::api::workflowservice::v1::{
    ResetWorkflowExecutionRequest, ResetWorkflowExecutionResponse,
};

use super::cache::{Entry, EventBatch};
use super::draft::Draft;
use super::input::Answer;
use super::leader::{Fault, Leader};
use super::requests::{Caller, named};
use super::resetting::{Order, Resetting};
use crate::run::{RunKey, WorkflowKey};
use crate::table::event;

impl Leader {
    /// It is checked anew each time that it is asked for, so that it is as if all was done the last time.
    pub(super) fn reset(&mut self, caller: &Caller, request: ResetWorkflowExecutionRequest) -> Result<Answer, Fault> {
        let execution = named(request.workflow_execution.clone())?;
        let workflow = caller.workflow(&execution.workflow_id);
        // If it names no run, its event is one of the run that was current when it first came.
        let meant = self.resets.orders(&workflow).find(|order| order.request == request);
        let run_id = meant.map_or(execution.run_id, |order| order.base.run_id.as_str().to_owned());
        let base = self.resolve(&workflow, &run_id)?;
        let fork = request.workflow_task_finish_event_id;
        if fork <= 1 || fork >= self.state(&base).reset_end() {
            return Err(invalid("Workflow task finish ID must be > 1 && <= workflow last event ID."));
        }
        let operations = operations(request.post_reset_operations.clone())?;
        if let Some(answer) = self.was_reset(&workflow, |current| current.was_made_by(&request.request_id))? {
            return Ok(answer);
        }
        let is_long = self.state(&base).history_bytes() >= self.context.config.reset_piece_bytes as u64;
        let order = Order { base, request };
        if let Some(answer) = self.resets.wait(&order) {
            return Ok(answer);
        }
        let (mut resetting, was_prepared) = match self.resets.take(&order)? {
            Some(prepared) => (prepared, true),
            None if is_long => return Ok(self.resets.enter(order, None)?),
            None => (self.begin_reset(&order)?, false),
        };
        if self.reset_piece(&order, &mut resetting)? {
            return Ok(self.resets.enter(order, was_prepared.then_some(resetting))?);
        }
        self.finish_reset(&order, *resetting, operations)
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

    fn finish_reset(
        &mut self,
        order: &Order,
        mut resetting: Resetting,
        operations: Vec<UpdateOptions>,
    ) -> Result<Answer, Fault> {
        let (base, ended) = self.ended(order, &resetting.new.run)?;
        if let Some(ended) = ended.as_ref().filter(|ended| resetting.follows(&ended.run)) {
            self.reapply(&mut resetting, &ended.run, ended.events().cloned())?;
        }
        for operation in operations {
            self.step(&mut resetting.new, Command::UpdateOptions(Box::new(operation)))?;
        }
        self.take_last_step(&mut resetting)?;
        Ok(self.record_reset(resetting, base, ended))
    }

    /// The base run tells where it went, and the current run makes room if it is open; two
    /// drafts unless they are the same run.
    fn ended(&mut self, order: &Order, new: &RunKey) -> Result<(Option<Draft>, Option<Draft>), Fault> {
        let current = self.current_of(&order.base.workflow)?;
        let mut base = self.draft(&order.base)?;
        self.step(&mut base, Command::ResetTo(new.run_id.as_str().to_owned()))?;
        let by_chain = base.state.first_execution_run_id().to_owned();
        let terminate = Command::Displace(Box::new(Displace { reason: order.request.reason.clone(), by_chain }));
        match current.filter(|current| self.state(current).delete_after().is_none()) {
            None => Ok((Some(base), None)),
            Some(current) if current == base.run => {
                self.step(&mut base, terminate)?;
                Ok((None, Some(base)))
            }
            Some(current) => {
                let mut ended = self.draft(&current)?;
                self.step(&mut ended, terminate)?;
                Ok((Some(base), Some(ended)))
            }
        }
    }

    fn record_reset(&mut self, resetting: Resetting, base: Option<Draft>, ended: Option<Draft>) -> Answer {
        let Resetting { mut new, batches, removal, .. } = resetting;
        let run = new.run.clone();
        self.cache.insert(run.clone(), Entry::new(None));
        if let Some(removal) = removal {
            self.disarm(removal, &run);
        }
        let (applied_seq, bytes_max) = (self.applied_seq, self.context.config.cache_history_bytes_max);
        for batch in batches {
            self.building.put(event::key(&run, batch.first), &batch.bytes);
            let batch = EventBatch { seq: self.next_seq, ..batch };
            self.cache.update(&run, |entry| entry.remember(batch, applied_seq, bytes_max));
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

fn answer(run: &RunKey) -> Answer {
    Answer::message(&ResetWorkflowExecutionResponse { run_id: run.run_id.as_str().to_owned() })
}

fn invalid(message: &str) -> Fault {
    Error::InvalidArgument(message.to_owned()).into()
}
