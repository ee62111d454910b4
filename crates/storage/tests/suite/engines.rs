//! The engines under test.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use storage::{DiskReserve, Engine, Kv, MemoryKv, PrefixExtractor, open_kv};

pub(crate) const ENGINES: [Engine; 3] = [Engine::Lsm, Engine::Sled, Engine::Memory];
/// Of the keys in these tests some have none, some have no date, and of the deleted ranges some are within one.
pub(crate) const PREFIXES: PrefixExtractor = PrefixExtractor {
    name: "tests",
    prefix_of: |key| match key {
        [0, ..] => None,
        [1 | 255, ..] => key.get(..1),
        [b'k', ..] => key.get(..5),
        _ => key.get(..2),
    },
    date_of: |key| key.last().filter(|byte| **byte % 3 != 0).map(|byte| (*byte).into()),
    is_read_alone: |key, _| key.last().is_some_and(|byte| byte % 8 == 0),
    is_timeline: |name| name[2] != 2,
};

/// A store that can be closed and opened again.
pub(crate) struct Store {
    engine: Engine,
    path: PathBuf,
    memory: MemoryKv,
    kv: Option<Arc<dyn Kv>>,
    _directory: tempfile::TempDir,
}

impl Store {
    pub(crate) fn new(engine: Engine) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("kv");
        let mut store = Self { engine, path, memory: MemoryKv::new(), kv: None, _directory: directory };
        store.reopen();
        store
    }

    pub(crate) fn kv(&self) -> &Arc<dyn Kv> {
        self.kv.as_ref().unwrap()
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn close(&mut self) {
        self.kv = None;
    }

    pub(crate) fn reopen(&mut self) {
        self.close();
        self.kv = Some(match self.engine {
            Engine::Memory => {
                self.memory.power_cut(0);
                Arc::new(self.memory.clone())
            }
            engine => open_kv(engine, &self.path, PREFIXES, DiskReserve::Automatic).unwrap(),
        });
    }
}
