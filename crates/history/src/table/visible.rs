//! Table VISIBLE: `cell | 6 | ns | workflow id | run id -> WorkflowExecutionInfo`.
//!
//! What lists show of a run. Written by the decision that changes it, several times in a run's
//! life, so what its key says already is left out and put back when it is read.

use std::sync::Arc;

use api::Error;
use base::{CELLS, Cell, CellRange};
use bytes::Bytes;
use prost::{DecodeError, Message};
use storage::{Kv, Pairs, Scan};
use temporalio_protos::temporal::api::common::v1::WorkflowExecution;
use temporalio_protos::temporal::api::workflow::v1::WorkflowExecutionInfo;

use super::key::{Table, after_prefix, header, put_id, put_workflow, run_prefix, split, take_id};
use super::scan::CellScan;
use crate::run::{RunKey, WorkflowKey};

pub(crate) fn key(run: &RunKey) -> Vec<u8> {
    run_prefix(Table::Visible, run)
}

pub(crate) fn encode(run: &RunKey, mut info: WorkflowExecutionInfo) -> Bytes {
    let known = known_from_key(run);
    info.execution = None;
    if info.root_execution == known.root_execution {
        info.root_execution = None;
    }
    info.encode_to_vec().into()
}

/// The whole message. Of joined messages the later one wins, and a row names a whole other
/// root, or none.
pub(crate) fn whole(run: &RunKey, row: &[u8]) -> Bytes {
    let mut bytes = known_from_key(run).encode_to_vec();
    bytes.extend_from_slice(row);
    bytes.into()
}

/// Most runs have no parent.
fn known_from_key(run: &RunKey) -> WorkflowExecutionInfo {
    let (workflow_id, run_id) = (run.workflow.workflow_id.as_str().to_owned(), run.run_id.as_str().to_owned());
    let execution = Some(WorkflowExecution { workflow_id, run_id });
    WorkflowExecutionInfo { root_execution: execution.clone(), execution, ..Default::default() }
}

/// The run that a row is of.
pub(crate) fn decode(key: &[u8]) -> Option<RunKey> {
    let (cell, VisibleRun { namespace_id, workflow_id, run_id }) = ids_of(key)?;
    let workflow = WorkflowKey { cell, namespace_id: namespace_id.into(), workflow_id: workflow_id.into() };
    Some(RunKey::new(workflow, run_id.into()))
}

fn ids_of(key: &[u8]) -> Option<(Cell, VisibleRun)> {
    let (cell, mut rest) = split(key, Table::Visible)?;
    let [namespace_id, workflow_id, run_id] = [take_id(&mut rest)?, take_id(&mut rest)?, take_id(&mut rest)?];
    rest.is_empty().then_some((cell, VisibleRun { namespace_id, workflow_id, run_id }))
}

/// The rows of a namespace in one cell: from, and up to but without.
pub(crate) fn range(cell: Cell, namespace_id: &str) -> (Vec<u8>, Vec<u8>) {
    let prefix = prefix(cell, namespace_id);
    let end = after_prefix(&prefix);
    (prefix, end)
}

/// Of a namespace in one cell.
fn prefix(cell: Cell, namespace_id: &str) -> Vec<u8> {
    let mut key = header(cell, Table::Visible);
    put_id(&mut key, namespace_id);
    key
}

/// Reads the rows of this node's replicas, whoever leads. Cheap to clone.
#[derive(Clone)]
pub struct VisibleRows {
    kv: Arc<dyn Kv>,
}

/// Which run a row is of.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VisibleRun {
    pub namespace_id: String,
    pub workflow_id: String,
    pub run_id: String,
}

impl VisibleRows {
    #[must_use]
    pub fn new(kv: Arc<dyn Kv>) -> Self {
        Self { kv }
    }

    /// Whether a key of the store is one of a row.
    #[must_use]
    pub fn is_row(key: &[u8]) -> bool {
        split(key, Table::Visible).is_some()
    }

    /// Whether keys of rows can lie in `start <= key < end`.
    #[must_use]
    pub fn has_rows(start: &[u8], end: &[u8]) -> bool {
        let Some(cell) = start.first_chunk().and_then(|cell| Cell::new(u16::from_be_bytes(*cell))) else {
            return false;
        };
        let here = header(cell, Table::Visible);
        let next = Cell::new(cell.index() + 1).map(|next| header(next, Table::Visible));
        *start < after_prefix(&here)[..] && *end > here[..] || next.is_some_and(|next| *end > next[..])
    }

    #[must_use]
    pub fn run(key: &[u8]) -> Option<VisibleRun> {
        ids_of(key).map(|(_, run)| run)
    }

    #[must_use]
    pub fn key(run: &VisibleRun) -> Bytes {
        key(&run.key()).into()
    }

    /// The encoded `WorkflowExecutionInfo` from what the store has.
    fn info(run: &VisibleRun, row: &[u8]) -> Bytes {
        whole(&run.key(), row)
    }

    /// The same, decoded. What the key says is not encoded first.
    pub fn decoded(run: VisibleRun, row: &[u8]) -> Result<WorkflowExecutionInfo, DecodeError> {
        let mut info = WorkflowExecutionInfo::decode(row)?;
        let execution = WorkflowExecution { workflow_id: run.workflow_id, run_id: run.run_id };
        info.root_execution.get_or_insert_with(|| execution.clone());
        info.execution.get_or_insert(execution);
        Ok(info)
    }

    /// One row as it is now.
    pub fn get(&self, run: &VisibleRun) -> Result<Option<Bytes>, Error> {
        let row = self.kv.get(&Self::key(run)).map_err(|error| Error::Unavailable(error.to_string()))?;
        Ok(row.map(|row| Self::info(run, &row)))
    }

    /// Those of one workflow as they are stored, until they come to so many or to so many bytes. The last run is the first:
    /// where retention has removed thousands, the scan ends before it gets to their deletions.
    pub fn of_workflow(
        &self,
        namespace_id: &str,
        workflow_id: &str,
        rows_max: usize,
        bytes_max: usize,
    ) -> Result<Pairs, Error> {
        let workflow = WorkflowKey::new(namespace_id, workflow_id);
        let mut prefix = header(workflow.cell, Table::Visible);
        put_workflow(&mut prefix, &workflow);
        let scan = Scan::prefix(prefix, rows_max).up_to_bytes(bytes_max).reversed();
        self.kv.scan(&scan).map_err(|error| Error::Unavailable(error.to_string()))
    }

    /// The next rows of a namespace, or of all, a bounded number, and where to go on. A row
    /// that is written meanwhile may be among them or not.
    pub fn page(&self, namespace_id: Option<&str>, cursor: Option<Bytes>) -> Result<VisiblePage, Error> {
        let mut scan = CellScan::new(CellRange { start: 0, end: CELLS });
        cursor.into_iter().for_each(|cursor| scan.return_to(cursor));
        let pairs = scan.slice(&*self.kv, |cell| {
            let prefix = namespace_id.map_or_else(|| header(cell, Table::Visible), |id| prefix(cell, id));
            let end = after_prefix(&prefix);
            (prefix, end)
        });
        let pairs = pairs.map_err(|error| Error::Unavailable(error.to_string()))?.into_iter().map(|(key, row)| {
            let run = Self::run(&key).ok_or_else(|| Error::Internal("a key of the VISIBLE table".to_owned()))?;
            let info = Self::info(&run, &row);
            Ok((run, info))
        });
        Ok((pairs.collect::<Result<_, Error>>()?, scan.cursor()))
    }
}

/// Rows with their encoded `WorkflowExecutionInfo`, and where to go on.
pub type VisiblePage = (Vec<(VisibleRun, Bytes)>, Option<Bytes>);

impl VisibleRun {
    fn key(&self) -> RunKey {
        WorkflowKey::new(&self.namespace_id, &self.workflow_id).run(&self.run_id)
    }
}

#[cfg(test)]
mod tests {
    use storage::{Batch, MemoryKv};

    use super::super::scan::ROWS_PER_SLICE;
    use super::*;

    #[test]
    fn pages_show_every_row_of_the_namespace_once() {
        let kv = Arc::new(MemoryKv::new());
        let mut batch = Batch::default();
        for index in 0..1000 {
            let run = WorkflowKey::new("mine", &format!("w{index}")).run("r");
            let info = WorkflowExecutionInfo { history_length: index, ..Default::default() };
            batch.put(key(&run), encode(&run, info));
            let other = WorkflowKey::new("other", &format!("w{index}")).run("r");
            batch.put(key(&other), encode(&other, WorkflowExecutionInfo::default()));
        }
        kv.write(batch).expect("memory takes it");
        let rows = VisibleRows::new(kv);
        let (mut seen, mut cursor) = (Vec::new(), None);
        loop {
            let (page, next) = rows.page(Some("mine"), cursor).expect("memory gives it");
            assert!(page.len() <= ROWS_PER_SLICE);
            seen.extend(page.into_iter().map(|(run, row)| {
                let info = WorkflowExecutionInfo::decode(row).expect("a row");
                let id = info.execution.expect("put back").workflow_id;
                assert_eq!(id, format!("w{}", info.history_length));
                assert_eq!(run.workflow_id, id);
                info.history_length
            }));
            cursor = next;
            if cursor.is_none() {
                break;
            }
        }
        seen.sort_unstable();
        assert_eq!(seen, (0..1000).collect::<Vec<_>>());
    }

    #[test]
    fn a_workflow_has_the_rows_of_its_own_runs() {
        let (kv, mut batch) = (Arc::new(MemoryKv::new()), Batch::default());
        for (namespace, workflow, run) in [("n", "w", "a"), ("n", "w", "b"), ("n", "wa", "c"), ("m", "w", "d")] {
            batch.put(key(&WorkflowKey::new(namespace, workflow).run(run)), vec![0; 100]);
        }
        kv.write(batch).expect("memory takes it");
        let rows = VisibleRows::new(kv);
        let runs = |rows_max, bytes_max| -> String {
            let pairs = rows.of_workflow("n", "w", rows_max, bytes_max).expect("memory gives it");
            pairs.iter().map(|(key, _)| VisibleRows::run(key).expect("a key").run_id).collect()
        };
        assert_eq!([runs(9, 999), runs(1, 999), runs(9, 100)], ["ba", "b", "b"]);
    }

    #[test]
    fn what_the_key_says_is_left_out_and_put_back() {
        let run = WorkflowKey::new("ns", "w").run("0199a0b1-0000-7000-8000-000000000001");
        let alone = WorkflowExecutionInfo { history_length: 7, ..known_from_key(&run) };
        let other = WorkflowExecution { workflow_id: "root".to_owned(), run_id: "r0".to_owned() };
        let child = WorkflowExecutionInfo { root_execution: Some(other), ..alone.clone() };
        assert_eq!(encode(&run, alone.clone()).len(), 2, "nothing but the length");
        for info in [alone, child] {
            let row = encode(&run, info.clone());
            let named = VisibleRows::run(&key(&run)).expect("a key");
            assert_eq!(VisibleRows::decoded(named, &row).as_ref(), Ok(&info));
            assert_eq!(WorkflowExecutionInfo::decode(whole(&run, &row)), Ok(info));
        }
    }

    #[test]
    fn ranges_with_room_for_rows_are_known() {
        let prefix = |cell, table| header(Cell::new(cell).expect("a cell"), table);
        for (start, end, has) in [
            (prefix(7, Table::Current), prefix(8, Table::Current), true),
            (prefix(7, Table::Visible), after_prefix(&prefix(7, Table::Visible)), true),
            (prefix(7, Table::History), prefix(7, Table::Timer), false),
            (prefix(7, Table::History), prefix(7, Table::Visible), false),
            (after_prefix(&prefix(7, Table::Visible)), vec![0, 8], false),
            (vec![0, 0], vec![0x10, 0], true),
            (vec![0xff, 1], vec![0xff, 2], false),
        ] {
            assert_eq!(VisibleRows::has_rows(&start, &end), has, "{start:?}..{end:?}");
        }
    }

    #[test]
    fn a_key_begins_with_cell_and_table() {
        let run = WorkflowKey::new("ns", "w").run("r");
        assert_eq!(key(&run)[2], 6);
        assert_eq!(decode(&key(&run)), Some(run));
    }
}
