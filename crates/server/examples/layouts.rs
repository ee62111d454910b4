//! What one merge of eight files would cost if the store kept some of its rows elsewhere; `e2e/python/layouts.py` runs it.
//!
//!     layouts DATA_DIRECTORY LAYOUT
//!
//! The rows of a stopped node are dealt out to the files of a new store, without what would lie apart. To write, find and remove
//! that costs nothing here, so that no such layout can save more. It prints one object of JSON.

use std::io::Write as _;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use clap::{Parser, ValueEnum};
use history::{PREFIXES, Table};
use storage::{Batch, DiskReserve, Engine, Kv, LsmConfig, LsmKv, RealDisk, Scan};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// As many as are merged at once.
const FILES: usize = 8;
const PAGE_ROWS: usize = 10_000;
/// The third byte of a key.
const STATE: u8 = Table::State as u8;
const HISTORY: u8 = Table::History as u8;
const VISIBLE: u8 = Table::Visible as u8;
/// The first: keys of the node begin above all cells.
const OF_NODE: u8 = 0xF0;

#[derive(Parser)]
struct Arguments {
    data_directory: PathBuf,
    layout: Layout,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Layout {
    /// As it is.
    Together,
    /// Each row of a history has the address of its events.
    Events,
    /// Each history is one row with an address.
    Histories,
    /// Each run is: its state and what lists show of it lie with its history.
    Runs,
}

fn main() -> Result<()> {
    let Arguments { data_directory, layout } = Arguments::parse();
    let source = storage::open_kv(Engine::Lsm, &data_directory.join("state"), PREFIXES, DiskReserve::Automatic)?;
    let files = deal(&*source, layout)?;
    drop(source);
    let rows: usize = files.iter().map(|file| file.ops.len()).sum();
    let directory = tempfile::tempdir_in(&data_directory)?;
    let seconds = merge(files, directory.path())?;
    let bytes = file_sizes(directory.path())?;
    ensure!(bytes.len() == 1, "the files were not merged into one, but have {bytes:?} bytes");
    let report = serde_json::json!({ "CPU s": seconds, "rows": rows, "bytes": bytes[0] });
    Ok(writeln!(std::io::stdout(), "{report}")?)
}

/// The rows of a run stay together, and those of all runs are mixed, as they are by their ids.
fn deal(source: &dyn Kv, layout: Layout) -> Result<[Batch; FILES]> {
    let mut files: [Batch; FILES] = Default::default();
    let (mut last, mut count) = (None::<Bytes>, 0);
    loop {
        let start = last.clone().map_or(Bound::Unbounded, Bound::Excluded);
        let page = source.scan(&Scan::between(start, Bound::Unbounded, PAGE_ROWS))?;
        if page.is_empty() {
            return Ok(files);
        }
        for (key, value) in page {
            let before = last.replace(key.clone());
            count += 1;
            if let Some(value) = layout.value(&key, value, before.as_deref(), count) {
                let file = (PREFIXES.date_of)(&key).unwrap_or(count) % FILES as u64;
                files[file as usize].put(key, value);
            }
        }
    }
}

impl Layout {
    /// `None` if there would be no such row.
    fn value(self, key: &[u8], value: Bytes, before: Option<&[u8]>, count: u64) -> Option<Bytes> {
        let address = || Bytes::copy_from_slice(&count.to_be_bytes());
        let is_first = || before.and_then(PREFIXES.prefix_of) != (PREFIXES.prefix_of)(key);
        match (self, key.get(2).copied().filter(|_| key[0] < OF_NODE)) {
            (Self::Events, Some(HISTORY)) => Some(address()),
            (Self::Histories | Self::Runs, Some(HISTORY)) => is_first().then(address),
            (Self::Runs, Some(STATE | VISIBLE)) => None,
            _ => Some(value),
        }
    }
}

/// Its seconds of CPU.
fn merge(files: [Batch; FILES], directory: &Path) -> Result<f64> {
    let config = LsmConfig { prefixes: PREFIXES, has_thread: false, ..LsmConfig::default() };
    let store = LsmKv::open(Arc::new(RealDisk::open(directory)?), config)?;
    let mut checkpoints = Vec::new();
    for file in files {
        store.write(file)?;
        let begun = cpu_seconds()?;
        store.checkpoint()?;
        checkpoints.push(cpu_seconds()? - begun);
    }
    // The last one has merged, after a flush like the others.
    let last = checkpoints.pop().context("there are files")?;
    Ok(last - checkpoints.iter().sum::<f64>() / checkpoints.len() as f64)
}

fn cpu_seconds() -> Result<f64> {
    let times = std::fs::read_to_string("/proc/thread-self/schedstat").context("this needs Linux")?;
    Ok(times.split(' ').next().unwrap_or_default().parse::<f64>()? / 1e9)
}

fn file_sizes(directory: &Path) -> Result<Vec<u64>> {
    let mut sizes = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "sst") {
            sizes.push(path.metadata()?.len());
        }
    }
    Ok(sizes)
}
