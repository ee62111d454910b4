//! A machine that is short of handles or memory, so that some reads of its state fail. Nobody may take such a read for one
//! that has found nothing, or give up for good. A damaged file gives the same callers an error, just before its node ends.
//!
//! Some shortages reach the log, too, whose files then cannot always be read or opened.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use base::Reached;
use bytes::Bytes;
use rand::RngExt as _;
use rand::rngs::StdRng;
use storage::{
    Ahead, Batch, Disk, DiskFile, Kv, KvError, KvSnapshot, MemoryDisk, OpenMode, Pairs, Scan, Space, Urgency, Volume,
};

/// One of so many reads fails. With the first, hardly anything of several reads gets to its end.
const ODDS: [u32; 3] = [2, 8, 32];
/// So many shortages. That often ends the node, which then shows nothing else.
const REACH_THE_LOG: f64 = 0.3;

/// Clones are of the same machine.
#[derive(Clone, Default)]
pub(crate) struct Shortage(Arc<Mutex<Option<Lack>>>);

struct Lack {
    odds: u32,
    reaches_log: bool,
    rng: StdRng,
}

impl Lack {
    fn strikes(&mut self) -> bool {
        self.rng.random_ratio(1, self.odds)
    }
}

impl Shortage {
    /// What its errors say.
    pub(crate) const REASON: &str = "simulated shortage";
    pub(crate) const OF_LOG: &str = "simulated shortage at the log";

    pub(crate) fn begin(&self, mut rng: StdRng) {
        let (odds, reaches_log) = (ODDS[rng.random_range(0..ODDS.len())], rng.random_bool(REACH_THE_LOG));
        *self.lock() = Some(Lack { odds, reaches_log, rng });
    }

    pub(crate) fn end(&self) {
        *self.lock() = None;
    }

    pub(crate) fn is_over(&self) -> bool {
        self.lock().is_none()
    }

    pub(crate) fn around(&self, kv: Arc<dyn Kv>) -> Arc<dyn Kv> {
        Arc::new(Short { inner: kv, shortage: self.clone() })
    }

    pub(crate) fn around_log(&self, disk: MemoryDisk) -> Arc<dyn Disk> {
        Arc::new(Short { inner: Arc::new(disk), shortage: self.clone() })
    }

    fn lock(&self) -> MutexGuard<'_, Option<Lack>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn allow_read(&self) -> Result<(), KvError> {
        if self.lock().as_mut().is_some_and(Lack::strikes) {
            Reached::ReadFailed.note();
            return Err(KvError::Busy(Self::REASON.into()));
        }
        Ok(())
    }

    fn allow_log(&self) -> io::Result<()> {
        if self.lock().as_mut().is_some_and(|lack| lack.reaches_log && lack.strikes()) {
            Reached::LogReadFailed.note();
            return Err(io::Error::new(io::ErrorKind::OutOfMemory, Self::OF_LOG));
        }
        Ok(())
    }
}

struct Short<T: ?Sized> {
    inner: Arc<T>,
    shortage: Shortage,
}

impl Kv for Short<dyn Kv> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, KvError> {
        self.shortage.allow_read()?;
        self.inner.get(key)
    }

    fn scan(&self, scan: &Scan) -> Result<Pairs, KvError> {
        self.shortage.allow_read()?;
        self.inner.scan(scan)
    }

    fn read_ahead(&self, ahead: Ahead<'_>) {
        self.inner.read_ahead(ahead);
    }

    fn make_room(&self) -> Result<bool, KvError> {
        self.inner.make_room()
    }

    fn is_short_of_room(&self) -> bool {
        self.inner.is_short_of_room()
    }

    fn write(&self, batch: Batch) -> Result<(), KvError> {
        self.inner.write(batch)
    }

    fn snapshot(&self) -> Result<Arc<dyn KvSnapshot>, KvError> {
        Ok(Arc::new(Short { inner: self.inner.snapshot()?, shortage: self.shortage.clone() }))
    }

    fn checkpoint_with(&self, urgency: Urgency) -> Result<(), KvError> {
        self.inner.checkpoint_with(urgency)
    }

    fn check(&self) -> Result<(), KvError> {
        self.inner.check()
    }
}

impl KvSnapshot for Short<dyn KvSnapshot> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, KvError> {
        self.shortage.allow_read()?;
        self.inner.get(key)
    }

    fn scan(&self, scan: &Scan) -> Result<Pairs, KvError> {
        self.shortage.allow_read()?;
        self.inner.scan(scan)
    }
}

impl Volume for Short<MemoryDisk> {
    fn space(&self) -> io::Result<Option<Space>> {
        self.inner.space()
    }

    fn place(&self) -> String {
        self.inner.place()
    }
}

impl Disk for Short<MemoryDisk> {
    fn open(&self, name: &str, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        self.shortage.allow_log()?;
        Ok(Arc::new(Short { inner: self.inner.open(name, mode)?, shortage: self.shortage.clone() }))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.shortage.allow_log()?;
        self.inner.list()
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.inner.remove(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.inner.rename(from, to)
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.inner.sync_dir()
    }

    fn wants_announcement(&self) -> bool {
        self.inner.wants_announcement()
    }

    fn simulated_sync_latency(&self) -> Duration {
        self.inner.simulated_sync_latency()
    }
}

impl DiskFile for Short<dyn DiskFile> {
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<usize> {
        self.shortage.allow_log()?;
        self.inner.read_at(offset, buf)
    }

    fn read_ahead(&self, offset: u64, len: u64) {
        self.inner.read_ahead(offset, len);
    }

    fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.inner.write_at(offset, data)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.inner.sync_data()
    }

    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.inner.set_len(len)
    }
}
