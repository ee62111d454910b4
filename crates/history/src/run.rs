//! How a workflow and one of its runs are addressed inside a shard.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use base::{Cell, NamespaceId, RunId, WorkflowId, cell_of};

const SCHEDULE_PREFIX: &str = "schedule:";
const BATCH_PREFIX: &str = "batch:";

/// A workflow id in its namespace, with the cell it hashes to.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct WorkflowKey {
    pub(crate) cell: Cell,
    pub(crate) namespace_id: NamespaceId,
    pub(crate) workflow_id: WorkflowId,
}

impl WorkflowKey {
    pub(crate) fn new(namespace_id: &str, workflow_id: &str) -> Self {
        Self {
            cell: cell_of(namespace_id, workflow_id),
            namespace_id: namespace_id.into(),
            workflow_id: workflow_id.into(),
        }
    }

    pub(crate) fn run(&self, run_id: &str) -> RunKey {
        RunKey::new(self.clone(), run_id.into())
    }

    /// The schedule with this id, in tables and books of what is to be done, which know runs only. No run of a
    /// workflow has such an id.
    pub(crate) fn schedule(&self, incarnation: &str) -> RunKey {
        self.run(&format!("{SCHEDULE_PREFIX}{incarnation}"))
    }

    /// The same for the batch job with this id.
    pub(crate) fn batch(&self, incarnation: &str) -> RunKey {
        self.run(&format!("{BATCH_PREFIX}{incarnation}"))
    }
}

/// The parts that nearly always tell keys apart: keys are hashed many times in a request.
impl Hash for WorkflowKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.cell.hash(state);
        self.workflow_id.hash(state);
    }
}

/// One run of a workflow. A step hands it to a dozen tables and queues: clones share their ids, know each other without
/// comparing them, and encode them once.
#[derive(Clone)]
pub(crate) struct RunKey {
    /// These two nearly always tell keys apart, without a look at the ids: those of other runs are not in the processor's cache.
    cell: Cell,
    hash: RunHash,
    ids: Arc<RunIds>,
}

/// Of a run id. Other runs may have the same.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct RunHash(u32);

impl RunHash {
    pub(crate) fn of(run_id: &str) -> Self {
        // Run ids end with a UUID, whose end is random.
        let end = u64::from_le_bytes(run_id.as_bytes().last_chunk().copied().unwrap_or_default());
        Self((end.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32) as u32)
    }
}

/// By it a map finds some key with the hash, and has not looked at its ids.
impl hashbrown::Equivalent<RunKey> for RunHash {
    fn equivalent(&self, run: &RunKey) -> bool {
        *self == run.hash
    }
}

pub(crate) struct RunIds {
    pub(crate) workflow: WorkflowKey,
    pub(crate) run_id: RunId,
    /// As they stand in the keys of rows.
    pub(crate) encoded: OnceLock<Vec<u8>>,
}

/// What a key stands for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    Workflow,
    Schedule,
    Batch,
}

impl RunKey {
    pub(crate) fn new(workflow: WorkflowKey, run_id: RunId) -> Self {
        let hash = RunHash::of(run_id.as_str());
        Self { cell: workflow.cell, hash, ids: Arc::new(RunIds { workflow, run_id, encoded: OnceLock::new() }) }
    }

    pub(crate) fn kind(&self) -> Kind {
        match self.run_id.as_str() {
            id if id.starts_with(SCHEDULE_PREFIX) => Kind::Schedule,
            id if id.starts_with(BATCH_PREFIX) => Kind::Batch,
            _ => Kind::Workflow,
        }
    }
}

impl Deref for RunKey {
    type Target = RunIds;

    fn deref(&self) -> &RunIds {
        &self.ids
    }
}

impl PartialEq for RunKey {
    fn eq(&self, other: &Self) -> bool {
        self.hash == other.hash && self.cmp(other).is_eq()
    }
}

impl Eq for RunKey {}

impl Ord for RunKey {
    fn cmp(&self, other: &Self) -> Ordering {
        if self.cell != other.cell || Arc::ptr_eq(&self.ids, &other.ids) {
            return self.cell.cmp(&other.cell);
        }
        (&self.workflow, &self.run_id).cmp(&(&other.workflow, &other.run_id))
    }
}

impl PartialOrd for RunKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Debug for RunKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RunKey").field("workflow", &self.workflow).field("run_id", &self.run_id).finish()
    }
}

impl Hash for RunKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.hash.hash(state);
    }
}
