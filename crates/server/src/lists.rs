//! History's rows, as visibility reads them.

use std::sync::Arc;

use api::Error;
use bytes::Bytes;
use history::{VisibleRows, VisibleRun};
use prost::Message;
use storage::{Kv, Pairs};
use temporalio_protos::temporal::api::workflow::v1::WorkflowExecutionInfo;
use visibility::{Index, IndexedKv, Rows, RowsPage, Run};

use crate::memory;

struct HistoryRows(VisibleRows);

/// What lists are made from.
pub(crate) struct Lists {
    /// The store from now on: it tells the index what is written.
    pub(crate) kv: Arc<dyn Kv>,
    pub(crate) rows: Arc<dyn Rows>,
    pub(crate) index: Index,
}

impl Lists {
    pub(crate) fn of(kv: Arc<dyn Kv>, head_rows: usize) -> Result<Self, Error> {
        let rows: Arc<dyn Rows> = Arc::new(HistoryRows(VisibleRows::new(Arc::clone(&kv))));
        let index = Index::new(Arc::clone(&kv), Arc::clone(&rows), head_rows, memory::part())?;
        Ok(Self { kv: Arc::new(IndexedKv::new(kv, index.clone())), rows, index })
    }
}

impl Rows for HistoryRows {
    fn page(&self, namespace_id: Option<&str>, cursor: Option<Bytes>) -> Result<RowsPage, Error> {
        let (rows, next) = self.0.page(namespace_id, cursor)?;
        let rows = rows.into_iter().map(|(run, info)| Ok((of(run), decoded(info)?)));
        Ok(RowsPage { rows: rows.collect::<Result<_, Error>>()?, next })
    }

    fn get(&self, run: &Run) -> Result<Option<WorkflowExecutionInfo>, Error> {
        self.0.get(&to(run))?.map(decoded).transpose()
    }

    fn of_workflow(
        &self,
        namespace_id: &str,
        workflow_id: &str,
        rows_max: usize,
        bytes_max: usize,
    ) -> Result<Pairs, Error> {
        self.0.of_workflow(namespace_id, workflow_id, rows_max, bytes_max)
    }

    fn is_row(&self, key: &[u8]) -> bool {
        VisibleRows::is_row(key)
    }

    fn has_rows(&self, start: &[u8], end: &[u8]) -> bool {
        VisibleRows::has_rows(start, end)
    }

    fn run(&self, key: &[u8]) -> Option<Run> {
        VisibleRows::run(key).map(of)
    }

    fn key(&self, run: &Run) -> Bytes {
        VisibleRows::key(&to(run))
    }

    fn info(&self, run: &Run, value: &[u8]) -> Option<WorkflowExecutionInfo> {
        VisibleRows::decoded(to(run), value).ok()
    }
}

fn decoded(info: Bytes) -> Result<WorkflowExecutionInfo, Error> {
    WorkflowExecutionInfo::decode(info).map_err(|error| Error::Internal(format!("a visibility row: {error}")))
}

fn of(run: VisibleRun) -> Run {
    let VisibleRun { namespace_id, workflow_id, run_id } = run;
    Run { namespace_id, workflow_id, run_id }
}

fn to(run: &Run) -> VisibleRun {
    let Run { namespace_id, workflow_id, run_id } = run.clone();
    VisibleRun { namespace_id, workflow_id, run_id }
}
