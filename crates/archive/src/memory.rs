//! A store in memory, for tests and simulation. It can be away.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};

use crate::store::{Part, Store, StoreError, Upload};

type Objects = BTreeMap<String, Bytes>;

/// See the module. Cheap to clone.
#[derive(Clone, Default)]
pub struct MemoryStore {
    objects: Arc<Mutex<Objects>>,
    is_away: Arc<AtomicBool>,
}

impl MemoryStore {
    /// Every call fails from now on, or none.
    pub fn set_away(&self, is_away: bool) {
        self.is_away.store(is_away, Ordering::Relaxed);
    }

    /// Names and sizes of all objects.
    #[must_use]
    pub fn objects(&self) -> Vec<(String, usize)> {
        self.lock().iter().map(|(name, bytes)| (name.clone(), bytes.len())).collect()
    }

    fn lock(&self) -> MutexGuard<'_, Objects> {
        self.objects.lock().expect("no panic while held")
    }

    fn check(&self) -> Result<(), StoreError> {
        if self.is_away.load(Ordering::Relaxed) { Err(StoreError("away".to_owned())) } else { Ok(()) }
    }

    /// What stands behind the name of a directory, of everything in it.
    fn within(&self, directory: &str) -> Vec<String> {
        let prefix = format!("{directory}/");
        let objects = self.lock();
        let found = objects.range(prefix.clone()..).map_while(|(name, _)| name.strip_prefix(&prefix));
        found.map(ToOwned::to_owned).collect()
    }
}

struct MemoryUpload {
    store: MemoryStore,
    name: String,
    bytes: BytesMut,
}

#[async_trait]
impl Store for MemoryStore {
    async fn create(&self, name: &str) -> Result<Box<dyn Upload>, StoreError> {
        self.check()?;
        Ok(Box::new(MemoryUpload { store: self.clone(), name: name.to_owned(), bytes: BytesMut::new() }))
    }

    async fn read(&self, name: &str, range: Range<u64>) -> Result<Option<Part>, StoreError> {
        self.check()?;
        Ok(self.lock().get(name).map(|bytes| {
            let at = |at: u64| usize::try_from(at).unwrap_or(usize::MAX).min(bytes.len());
            Part { bytes: bytes.slice(at(range.start)..at(range.end)), size: bytes.len() as u64 }
        }))
    }

    async fn directories(&self, directory: &str) -> Result<Vec<String>, StoreError> {
        self.check()?;
        let names = self.within(directory);
        let found: BTreeSet<&str> =
            names.iter().filter_map(|name| name.split_once('/')).map(|(first, _)| first).collect();
        Ok(found.into_iter().map(ToOwned::to_owned).collect())
    }

    async fn list(&self, directory: &str, after: &str, wanted: usize) -> Result<Vec<String>, StoreError> {
        self.check()?;
        let names = self.within(directory).into_iter();
        Ok(names.filter(|name| !name.contains('/') && name.as_str() > after).take(wanted).collect())
    }
}

#[async_trait]
impl Upload for MemoryUpload {
    async fn write(&mut self, bytes: Bytes) -> Result<(), StoreError> {
        self.store.check()?;
        self.bytes.extend_from_slice(&bytes);
        Ok(())
    }

    async fn finish(&mut self) -> Result<(), StoreError> {
        self.store.check()?;
        self.store.lock().insert(self.name.clone(), std::mem::take(&mut self.bytes).freeze());
        Ok(())
    }

    async fn abort(&mut self) {}
}
