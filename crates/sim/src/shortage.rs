//! A machine that is short of handles or memory, so that some reads of its state fail. Nobody may take such a read for one
//! that has found nothing, or give up for good. A damaged file gives the same callers an error, just before its node ends.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use base::Reached;
use bytes::Bytes;
use rand::RngExt as _;
use rand::rngs::StdRng;
use storage::{Ahead, Batch, Kv, KvError, KvSnapshot, Pairs, Scan, Urgency};

/// One of so many reads fails. With the first, hardly anything of several reads gets to its end.
const ODDS: [u32; 3] = [2, 8, 32];

/// Clones are of the same machine.
#[derive(Clone, Default)]
pub(crate) struct Shortage(Arc<Mutex<Option<(u32, StdRng)>>>);

impl Shortage {
    /// What its errors say.
    pub(crate) const REASON: &str = "simulated shortage";

    pub(crate) fn begin(&self, mut rng: StdRng) {
        *self.lock() = Some((ODDS[rng.random_range(0..ODDS.len())], rng));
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

    fn lock(&self) -> MutexGuard<'_, Option<(u32, StdRng)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn allow_read(&self) -> Result<(), KvError> {
        if self.lock().as_mut().is_some_and(|(odds, rng)| rng.random_ratio(1, *odds)) {
            Reached::ReadFailed.note();
            return Err(KvError::Busy(Self::REASON.into()));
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
