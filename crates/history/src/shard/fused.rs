//! Fused dispatch: a task is started for a poller that waits on this node, in the very batch that schedules
//! it, and the poller gets it at commit. Of an activity it saves a commit, of a workflow task the way to
//! matching and back.

use api::internal::{PartitionKey, TaskKind};
use bytes::Bytes;
use cluster::{FusedTask, PartitionOwner, Poll, Reservation};
use execution::workflow::{
    ActivityTaskRef, Command, Reply, ReturnActivityTask, StartActivityTask, StartWorkflowTask, Task, WorkflowTaskRef,
};
use prost::Message;

use super::batch::Delivery;
use super::dispatch::{self, QueueKey};
use super::draft::Draft;
use super::leader::{Fault, Leader};
use crate::run::RunKey;

impl Leader {
    /// Starts those of the draft's new activities for which a poller is waiting here.
    pub(super) fn fuse_activities(&mut self, draft: &mut Draft) -> Result<Vec<Delivery>, Fault> {
        let mut deliveries = Vec::new();
        if !self.context.config.fused_dispatch
            || self.may_have_large_tasks(&draft.state) && self.context.tasks.is_short()
        {
            return Ok(deliveries);
        }
        let mut left = Vec::with_capacity(draft.tasks.len());
        for task in std::mem::take(&mut draft.tasks) {
            let delivery = match &task {
                Task::Activity(reference) => self.fuse(draft, reference, &task)?,
                Task::Workflow(_) | Task::Errand(_) => None,
            };
            match delivery {
                Some(delivery) => deliveries.push(delivery),
                None => left.push(task),
            }
        }
        draft.tasks = left;
        Ok(deliveries)
    }

    fn fuse(&mut self, draft: &mut Draft, reference: &ActivityTaskRef, task: &Task) -> Result<Option<Delivery>, Fault> {
        let partition = QueueKey::of(&draft.run, task).partition();
        let Some(Reservation { poll: Poll::Activity(poll), deliver }) = self.reserve(&partition) else {
            return Ok(None);
        };
        let request_id = self.context.entropy.uuid();
        let start = StartActivityTask {
            scheduled_event_id: reference.scheduled_event_id,
            stamp: reference.stamp,
            request_id: request_id.clone(),
            poll,
        };
        let Reply::ActivityTaskStarted(started) = self.step(draft, Command::StartActivityTask(Box::new(start)))? else {
            return Ok(None);
        };
        let response = self.activity_response(&draft.run, *started).encode_to_vec();
        let response = Some(self.context.tasks.counted(response.into()));
        let fused = FusedTask { task: dispatch::reference(&draft.run, task), request_id, response };
        Ok(Some(Delivery::new(draft.run.clone(), partition, deliver, fused)))
    }

    /// Starts those workflow tasks of the batch for which a poller is waiting here. Once it is complete: all that it
    /// brings a run belongs to the same task.
    pub(super) fn fuse_workflow_tasks(&mut self) {
        if !self.context.config.fused_dispatch {
            return;
        }
        let piece = self.toll.begin_piece();
        for (run, task) in std::mem::take(&mut self.building.after.tasks) {
            let is_fused = match &task {
                _ if self.toll.has_filled(piece) => false,
                // What the store cannot say now, whoever polls for it will hear.
                Task::Workflow(reference) => self.fuse_workflow_task(&run, reference, &task).unwrap_or(false),
                Task::Activity(_) | Task::Errand(_) => false,
            };
            if !is_fused {
                self.building.after.tasks.push((run, task));
            }
        }
    }

    fn fuse_workflow_task(&mut self, run: &RunKey, reference: &WorkflowTaskRef, task: &Task) -> Result<bool, Fault> {
        if self.context.tasks.is_short() && self.load(run)? && self.may_have_large_tasks(self.state(run)) {
            return Ok(false);
        }
        let partition = QueueKey::of(run, task).partition();
        let Some(Reservation { poll: Poll::Workflow(poll), deliver }) = self.reserve(&partition) else {
            return Ok(false);
        };
        let request_id = self.context.entropy.uuid();
        let start = StartWorkflowTask {
            scheduled_event_id: reference.scheduled_event_id,
            stamp: reference.stamp,
            request_id: request_id.clone(),
            poll,
        };
        let mut draft = self.draft(run)?;
        let Reply::WorkflowTaskStarted(started) = self.step(&mut draft, Command::StartWorkflowTask(Box::new(start)))?
        else {
            return Ok(false);
        };
        self.record(draft);
        // It has started, whatever the store says now: without an answer the poller asks for it again.
        let response = self.encode_workflow_task(run, *started).ok().map(|task| self.context.tasks.counted(task));
        self.toll.add(response.as_ref().map_or(0, Bytes::len));
        let fused = FusedTask { task: dispatch::reference(run, task), request_id, response };
        self.building.after.deliveries.push(Delivery::new(run.clone(), partition, deliver, fused));
        Ok(true)
    }

    /// Dropping what it returns puts the poller back.
    fn reserve(&self, partition: &PartitionKey) -> Option<Reservation> {
        if self.context.router.partition_owner(partition) != PartitionOwner::Local {
            return None;
        }
        self.context.router.local_matching()?.reserve_poller(partition)
    }

    /// Hands a started task to its poller. One that left meanwhile does not hold it up: the next one gets a workflow
    /// task as it is; the start of an activity is undone, and it is offered as usual.
    pub(super) fn deliver(&mut self, delivery: Delivery) {
        let Some((run, partition, fused)) = delivery.deliver() else { return };
        if partition.kind() == TaskKind::Workflow {
            if let Some(matching) = self.context.router.local_matching() {
                matching.take_back(&partition, fused);
            }
            return;
        }
        let FusedTask { task, request_id, .. } = fused;
        let scheduled_event_id = task.scheduled_event_id;
        self.begin();
        let undone = self.draft(&run).and_then(|mut draft| {
            let command = ReturnActivityTask { scheduled_event_id, request_id };
            self.step(&mut draft, Command::ReturnActivityTask(Box::new(command)))?;
            self.record(draft);
            Ok(())
        });
        if undone.is_err() {
            tracing::warn!(?run, scheduled_event_id, "an activity that nobody got is left to its timeout");
        }
    }
}
