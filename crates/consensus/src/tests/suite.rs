//! Openraft's own suite for log storages and state machines, over ours.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;

use futures_util::StreamExt as _;
use openraft::StorageError;
use openraft::entry::RaftEntry as _;
use openraft::storage::{RaftLogReader as _, RaftLogStorageExt as _};
use openraft::testing::log::{StoreBuilder, Suite};
use storage::{DiskReserve, Engine, MemoryDisk, PrefixExtractor, RealDisk, Wal, open_kv};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::harness::{GROUP, range, wal_config};
use crate::log::Log;
use crate::machine::{Machine, Store};
use crate::types::{CommittedLeader, Entry, LogId, TypeConfig};

struct Builder {
    engine: Engine,
    directory: Option<tempfile::TempDir>,
    built: AtomicU64,
}

/// Keeps the writer of the WAL running as long as a test of the suite does.
struct Guard {
    wal: Wal,
    writer: Option<JoinHandle<()>>,
}

impl Drop for Guard {
    fn drop(&mut self) {
        self.wal.shutdown();
        if let Some(writer) = self.writer.take() {
            writer.join().unwrap();
        }
    }
}

impl Builder {
    fn new(engine: Engine) -> Self {
        let directory = (engine != Engine::Memory).then(|| tempfile::tempdir().unwrap());
        Self { engine, directory, built: AtomicU64::new(0) }
    }
}

impl StoreBuilder<TypeConfig, Log, Machine, Guard> for Builder {
    async fn build(&self) -> Result<(Guard, Log, Machine), StorageError<TypeConfig>> {
        let number = self.built.fetch_add(1, Ordering::Relaxed);
        let path = |name: &str| {
            self.directory.as_ref().map_or_else(PathBuf::new, |root| root.path().join(format!("{number}-{name}")))
        };
        let wal = match &self.directory {
            Some(_) => {
                std::fs::create_dir(path("wal")).unwrap();
                Wal::open(Arc::new(RealDisk::open(&path("wal")).unwrap()), wal_config()).unwrap()
            }
            None => Wal::open(Arc::new(MemoryDisk::new()), wal_config()).unwrap(),
        };
        let writer = Some(wal.spawn_writer_thread().unwrap());
        let kv = open_kv(self.engine, &path("kv"), PrefixExtractor::NONE, DiskReserve::Automatic).unwrap();
        let store = Store::open(GROUP, kv, vec![range()], None).unwrap();
        let log = Log::new(wal.group(GROUP), Arc::clone(&store.copies), 1 << 20);
        Ok((
            Guard { wal, writer },
            log.clone(),
            Machine::new(store, log, Arc::default(), CancellationToken::new().drop_guard()),
        ))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_memory() {
    Suite::test_all(Builder::new(Engine::Memory)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_disk_with_lsm() {
    Suite::test_all(Builder::new(Engine::Lsm)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_disk_with_sled() {
    Suite::test_all(Builder::new(Engine::Sled)).await.unwrap();
}

/// The WAL may fail with entries on their way that others have committed.
#[tokio::test]
async fn who_applies_what_the_wal_did_not_write_is_told() {
    let disk = Arc::new(MemoryDisk::new());
    let wal = Wal::open(Arc::clone(&disk) as _, wal_config()).unwrap();
    let (running, mut writer) = (wal.clone(), JoinSet::new());
    writer.spawn(async move { running.run_writer().await });
    let mut log = Log::new(wal.group(GROUP), Arc::default(), 1 << 20);
    let entry = |index| Entry::new_blank(LogId::new(CommittedLeader::new(1), index));
    log.blocking_append((1..=3).map(entry)).await.unwrap();
    disk.fail_sync(1);
    log.blocking_append([entry(4)]).await.unwrap_err();
    log.blocking_append([entry(5)]).await.unwrap_err();
    let applied = async |log: &mut Log, range| {
        let entries: Vec<_> = log.entries_stream(range).await.collect().await;
        entries.into_iter().map(|entry| entry.ok().map(|entry| entry.index())).collect::<Vec<_>>()
    };
    assert_eq!(applied(&mut log, 2..4).await, [Some(2), Some(3)]);
    assert_eq!(applied(&mut log, 2..6).await.last(), Some(&None));
}
