//! History's rows, as visibility reads them.

use std::fs;
use std::ops::RangeInclusive;
use std::sync::Arc;

use api::Error;
use bytes::Bytes;
use history::{VisibleRows, VisibleRun};
use prost::Message;
use storage::Kv;
use temporalio_protos::temporal::api::workflow::v1::WorkflowExecutionInfo;
use visibility::{Index, IndexedKv, Rows, RowsPage, Run};

struct HistoryRows(VisibleRows);

/// The index may keep one part in so many of the memory that this process can have: it is read whole by some lists.
const CACHE_SHARE: u64 = 16;
const CACHE_BYTES: RangeInclusive<u64> = 64 << 20..=4 << 30;

fn cache_bytes_max() -> usize {
    let meminfo = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let limits = ["/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory/memory.limit_in_bytes"];
    share_of_memory(&meminfo, limits.iter().filter_map(|path| fs::read_to_string(path).ok()))
}

/// Of the machine, or of what a container gets of it.
fn share_of_memory(meminfo: &str, limits: impl Iterator<Item = String>) -> usize {
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:")?.trim().strip_suffix(" kB"));
    let total = total.and_then(|kilobytes| kilobytes.parse::<u64>().ok()).map(|kilobytes| kilobytes << 10);
    let limits = limits.filter_map(|limit| limit.trim().parse().ok());
    let share = total.into_iter().chain(limits).min().unwrap_or(0) / CACHE_SHARE;
    usize::try_from(share.clamp(*CACHE_BYTES.start(), *CACHE_BYTES.end())).unwrap_or(usize::MAX)
}

/// What lists are made from.
pub(crate) struct Lists {
    /// The store from now on: it tells the index what is written.
    pub(crate) kv: Arc<dyn Kv>,
    pub(crate) rows: Arc<dyn Rows>,
    pub(crate) index: Index,
}

impl Lists {
    pub(crate) fn of(kv: Arc<dyn Kv>) -> Result<Self, Error> {
        let rows: Arc<dyn Rows> = Arc::new(HistoryRows(VisibleRows::new(Arc::clone(&kv))));
        let index = Index::new(Arc::clone(&kv), Arc::clone(&rows), cache_bytes_max())?;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_index_takes_a_share_of_the_memory_that_there_is() {
        let share =
            |meminfo: &str, limits: &[&str]| share_of_memory(meminfo, limits.iter().map(|&limit| limit.to_owned()));
        let machine = "MemTotal:       16777216 kB\nMemFree: 1 kB\n";
        assert_eq!(share(machine, &["max\n"]), 1 << 30);
        assert_eq!(share(machine, &["4294967296\n"]), 256 << 20);
        assert_eq!(share(machine, &["1048576\n"]), 64 << 20);
        assert_eq!(share("", &[]), 64 << 20);
    }
}
