//! Where executions come from: the rows that history keeps for lists.

use api::Error;
use bytes::Bytes;
use storage::Pairs;
use temporalio_protos::temporal::api::workflow::v1::WorkflowExecutionInfo;

/// The rows of this node's replicas.
pub trait Rows: Send + Sync + 'static {
    /// Some rows, of one namespace or of all. Goes on behind `cursor`; no next cursor means
    /// that these were the last.
    fn page(&self, namespace_id: Option<&str>, cursor: Option<Bytes>) -> Result<RowsPage, Error>;

    /// One row as it is now; none when the run is gone.
    fn get(&self, run: &Run) -> Result<Option<WorkflowExecutionInfo>, Error>;

    /// The rows of one workflow's runs as the store has them, the last first. They end with the one that brings them to so many,
    /// or their keys and values to so many bytes.
    fn of_workflow(
        &self,
        namespace_id: &str,
        workflow_id: &str,
        rows_max: usize,
        bytes_max: usize,
    ) -> Result<Pairs, Error>;

    /// Whether a key of the store is one of a row.
    fn is_row(&self, key: &[u8]) -> bool;

    /// Whether keys of rows can lie in `start <= key < end`.
    fn has_rows(&self, start: &[u8], end: &[u8]) -> bool;

    /// What a key is of.
    fn run(&self, key: &[u8]) -> Option<Run>;

    fn key(&self, run: &Run) -> Bytes;

    /// From what the store has under a key.
    fn info(&self, run: &Run, value: &[u8]) -> Option<WorkflowExecutionInfo>;
}

/// Which run a row is of.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Run {
    pub namespace_id: String,
    pub workflow_id: String,
    pub run_id: String,
}

/// Some rows, and where to go on.
#[derive(Clone, Debug, Default)]
pub struct RowsPage {
    pub rows: Vec<(Run, WorkflowExecutionInfo)>,
    pub next: Option<Bytes>,
}
