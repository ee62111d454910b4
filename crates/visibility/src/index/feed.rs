//! A store that tells the index what is written: by the log, by snapshots of leaders, by
//! whatever removes a replica.

use std::sync::Arc;

use bytes::Bytes;
use storage::{Ahead, Batch, Kv, KvError, KvSnapshot, Op, Pairs, Scan, Urgency};

use super::Index;
use super::shelf::Shelf;

/// See the module.
pub struct IndexedKv {
    kv: Arc<dyn Kv>,
    index: Index,
}

impl IndexedKv {
    #[must_use]
    pub fn new(kv: Arc<dyn Kv>, index: Index) -> Self {
        Self { kv, index }
    }

    fn is_noted(&self, op: &Op) -> bool {
        match op {
            Op::Put { key, .. } | Op::Delete { key } => self.index.inner.rows.is_row(key),
            Op::DeleteRange { start, end } => self.index.inner.rows.has_rows(start, end),
        }
    }
}

impl Kv for IndexedKv {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, KvError> {
        self.kv.get(key)
    }

    fn scan(&self, scan: &Scan) -> Result<Pairs, KvError> {
        self.kv.scan(scan)
    }

    fn read_ahead(&self, ahead: Ahead<'_>) {
        self.kv.read_ahead(ahead);
    }

    /// What is written at the same time is of different replicas, and so of different keys.
    fn write(&self, mut batch: Batch) -> Result<(), KvError> {
        let changes: Vec<Op> = batch.ops.iter().filter(|op| self.is_noted(op)).cloned().collect();
        if changes.is_empty() {
            return self.kv.write(batch);
        }
        let number = self.index.next_number();
        Shelf::note(&mut batch, number, &changes);
        self.kv.write(batch)?;
        self.index.take_in(number, changes);
        Ok(())
    }

    fn make_room(&self) -> Result<bool, KvError> {
        self.kv.make_room()
    }

    fn is_short_of_room(&self) -> bool {
        self.kv.is_short_of_room()
    }

    fn snapshot(&self) -> Result<Arc<dyn KvSnapshot>, KvError> {
        self.kv.snapshot()
    }

    fn checkpoint_with(&self, urgency: Urgency) -> Result<(), KvError> {
        self.kv.checkpoint_with(urgency)
    }

    fn check(&self) -> Result<(), KvError> {
        self.kv.check()
    }
}
