//! The batch being put together, and those that are proposed.

use api::internal::PartitionKey;
use cluster::FusedTask;
use consensus::Writes;
use tokio::sync::oneshot;
use tokio::time::Instant;
use traces::Span;

use super::errands::Errand;
use super::input::{Answer, QueryOutcome, ReplyTo};
use super::readers::Come;
use super::update::UpdateNews;
use crate::run::RunKey;
use api::Error;
use execution::workflow::Task;

/// An answer that waits for something to be committed or proved.
pub(super) struct Pending {
    pub(super) reply: ReplyTo,
    pub(super) result: Result<Answer, Error>,
    pub(super) proof: Proof,
    /// Of a request that is traced: over when this is dropped.
    pub(super) _wait: Span,
}

/// What an answer needs beside the commit of what it shows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Proof {
    None,
    /// It says how things are, so this node must still be the leader.
    Leadership,
}

/// A task for a reserved poller, in the batch that starts it. The poller hears of it at commit; if this is
/// dropped before, it has to ask the next leader.
pub(super) struct Delivery {
    run: RunKey,
    partition: PartitionKey,
    pending: Option<(oneshot::Sender<FusedTask>, FusedTask)>,
}

impl Delivery {
    pub(super) fn new(
        run: RunKey,
        partition: PartitionKey,
        poller: oneshot::Sender<FusedTask>,
        task: FusedTask,
    ) -> Self {
        Self { run, partition, pending: Some((poller, task)) }
    }

    /// The start is committed. Returns it when the poller has left.
    pub(super) fn deliver(mut self) -> Option<(RunKey, PartitionKey, FusedTask)> {
        let (poller, task) = self.pending.take()?;
        let undelivered = poller.send(task).err()?;
        Some((self.run.clone(), std::mem::take(&mut self.partition), undelivered))
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        if let Some((poller, task)) = self.pending.take() {
            // A poller that has left asks nobody: the task waits for its timeout.
            let _ = poller.send(FusedTask { response: None, ..task });
        }
    }
}

/// What is done once a batch is committed.
#[derive(Default)]
pub(super) struct AfterCommit {
    pub(super) replies: Vec<Pending>,
    pub(super) tasks: Vec<(RunKey, Task)>,
    /// Tasks that will never be wanted again.
    pub(super) withdrawn: Vec<(RunKey, Task)>,
    pub(super) errands: Vec<(RunKey, Errand)>,
    /// Errands that a scan found in what was just written.
    pub(super) found: Vec<(RunKey, Errand)>,
    /// Runs with new events.
    pub(super) changed: Vec<(RunKey, Come)>,
    pub(super) deliveries: Vec<Delivery>,
    /// Results of queries that rode on a task.
    pub(super) queries: Vec<(oneshot::Sender<QueryOutcome>, QueryOutcome)>,
    pub(super) updates: Vec<UpdateNews>,
}

/// The batch being put together.
#[derive(Default)]
pub(super) struct Building {
    pub(super) writes: Writes,
    pub(super) bytes: usize,
    pub(super) deletions: usize,
    pub(super) after: AfterCommit,
}

impl Building {
    pub(super) fn put(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        let (key, value) = (key.as_ref(), value.as_ref());
        self.bytes += key.len() + value.len();
        self.writes.put(key, value);
    }

    pub(super) fn delete(&mut self, key: impl AsRef<[u8]>) {
        self.bytes += key.as_ref().len();
        self.writes.delete(key.as_ref());
    }

    pub(super) fn delete_prefix(&mut self, prefix: Vec<u8>) {
        let end = crate::table::key::after_prefix(&prefix);
        self.bytes += prefix.len() + end.len();
        self.writes.delete_range(&prefix, &end);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// Ends the batch, and begins the next.
    pub(super) fn take(&mut self) -> (Writes, AfterCommit) {
        let Self { mut writes, after, .. } = std::mem::take(self);
        let taken = writes.take();
        self.writes = writes;
        (taken, after)
    }
}

/// A proposed batch.
pub(super) struct InFlight {
    pub(super) seq: u64,
    pub(super) bytes: usize,
    pub(super) proposed: Instant,
    pub(super) after: AfterCommit,
}

#[cfg(test)]
mod tests {
    use api::internal::TaskRef;
    use bytes::Bytes;

    use super::*;
    use crate::run::WorkflowKey;

    #[test]
    fn a_poller_hears_of_its_task_also_when_the_term_ends_before_the_commit() {
        let run = WorkflowKey::new("ns", "w").run("r");
        let start = || {
            let (poller, told) = oneshot::channel();
            let response = Some(Bytes::from("task"));
            let task = FusedTask { task: TaskRef::default(), request_id: "first".to_owned(), response };
            (Delivery::new(run.clone(), PartitionKey::default(), poller, task), told)
        };
        let (delivery, mut told) = start();
        drop(delivery);
        let lost = told.try_recv().unwrap();
        assert_eq!((lost.request_id.as_str(), lost.response), ("first", None));
        let (delivery, mut told) = start();
        assert!(delivery.deliver().is_none());
        assert_eq!(told.try_recv().unwrap().response, Some("task".into()));
        let (delivery, told) = start();
        drop(told);
        assert_eq!(delivery.deliver().unwrap().2.request_id, "first", "to be undone");
    }
}
