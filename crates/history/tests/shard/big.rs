//! Big workflows on a shard: what a request costs does not depend on the history before it.
//! Bytes that reach the store and looks at stored events are counted, not time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use history::Table;
use storage::{Ahead, Batch, Depth, Kv, KvError, KvSnapshot, MemoryKv, Op, Pairs, Scan, Urgency};

use crate::world::World;

const SIGNALS: usize = 600;
const WINDOW: usize = 100;
/// What ids, counters and times may grow by, in one request.
const GROWTH_BYTES_MAX: usize = 64;
/// In the third byte of a key.
pub(crate) const CURRENT_TABLE: u8 = Table::Current as u8;
pub(crate) const STATE_TABLE: u8 = Table::State as u8;
pub(crate) const HISTORY_TABLE: u8 = Table::History as u8;
pub(crate) const TIMER_TABLE: u8 = Table::Timer as u8;
pub(crate) const PENDING_TABLE: u8 = Table::Pending as u8;
pub(crate) const RETENTION_TABLE: u8 = Table::Retention as u8;

#[derive(Default)]
pub(crate) struct Counts {
    pub(crate) writes: AtomicUsize,
    pub(crate) written_rows: AtomicUsize,
    pub(crate) written_bytes: AtomicUsize,
    pub(crate) current_reads: AtomicUsize,
    pub(crate) state_reads: AtomicUsize,
    pub(crate) event_reads: AtomicUsize,
    /// Of the values that were read.
    pub(crate) read_bytes: AtomicUsize,
    /// Scans of history that look into all files.
    pub(crate) deep_event_reads: AtomicUsize,
    /// The same of states.
    pub(crate) deep_state_reads: AtomicUsize,
    /// The pending rows that such scans have given.
    pub(crate) deep_pending_rows: AtomicUsize,
    pub(crate) timer_reads: AtomicUsize,
    pub(crate) pending_reads: AtomicUsize,
    /// Set by a test: the store has no room.
    pub(crate) is_full: AtomicBool,
    /// Likewise: it has little.
    pub(crate) is_short_of_room: AtomicBool,
    /// Set by a test: the newest layer has only deletions, wherever a scan looks.
    pub(crate) hides_from_newest: AtomicBool,
    /// Set by a test: where they may, scans leave out every third batch of history, and all of a state but its core.
    pub(crate) has_many_layers: AtomicBool,
    /// The keys that were read ahead.
    pub(crate) announced: Mutex<BTreeSet<Vec<u8>>>,
    /// By table: reads that did not begin with one of those.
    pub(crate) unannounced_reads: Mutex<BTreeMap<u8, usize>>,
}

/// Counts what goes through.
pub(crate) struct CountingKv {
    pub(crate) inner: MemoryKv,
    pub(crate) counts: Arc<Counts>,
}

impl CountingKv {
    fn note_read(&self, key: &[u8]) {
        // Keys of executions begin with their cell; others may have any byte in that place.
        let is_execution = key.first_chunk().is_some_and(|cell| u16::from_be_bytes(*cell) < base::CELLS);
        let table = key.get(2).filter(|_| is_execution);
        let announced = self.counts.announced.lock().unwrap();
        if let Some(table) = table
            && announced.range(..=key.to_vec()).next_back().is_none_or(|ahead| !key.starts_with(ahead))
        {
            *self.counts.unannounced_reads.lock().unwrap().entry(*table).or_default() += 1;
        }
        match table {
            Some(&CURRENT_TABLE) => self.counts.current_reads.fetch_add(1, Ordering::Relaxed),
            Some(&STATE_TABLE) => self.counts.state_reads.fetch_add(1, Ordering::Relaxed),
            Some(&HISTORY_TABLE) => self.counts.event_reads.fetch_add(1, Ordering::Relaxed),
            Some(&TIMER_TABLE | &RETENTION_TABLE) => self.counts.timer_reads.fetch_add(1, Ordering::Relaxed),
            Some(&PENDING_TABLE) => self.counts.pending_reads.fetch_add(1, Ordering::Relaxed),
            _ => 0,
        };
    }
}

impl Kv for CountingKv {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, KvError> {
        self.note_read(key);
        let value = self.inner.get(key)?;
        self.counts.read_bytes.fetch_add(value.as_ref().map_or(0, Bytes::len), Ordering::Relaxed);
        Ok(value)
    }

    fn scan(&self, scan: &Scan) -> Result<Pairs, KvError> {
        let mut pairs = self.inner.scan(scan)?;
        if let std::ops::Bound::Included(key) | std::ops::Bound::Excluded(key) = &scan.start {
            self.note_read(key);
            match key.get(2).filter(|_| matches!(scan.depth, Depth::All)) {
                Some(&HISTORY_TABLE) => self.counts.deep_event_reads.fetch_add(1, Ordering::Relaxed),
                Some(&STATE_TABLE) => self.counts.deep_state_reads.fetch_add(1, Ordering::Relaxed),
                Some(&PENDING_TABLE) => self.counts.deep_pending_rows.fetch_add(pairs.len(), Ordering::Relaxed),
                _ => 0,
            };
        }
        let may_leave_out = match scan.depth {
            Depth::All | Depth::Recent(_) => false,
            Depth::Newest if self.counts.hides_from_newest.load(Ordering::Relaxed) => return Ok(Vec::new()),
            Depth::Until(test) => pairs.first().is_some_and(|(key, value)| test(key, value)),
            Depth::Newest | Depth::OfStart => true,
        };
        if may_leave_out && self.counts.has_many_layers.load(Ordering::Relaxed) {
            let is_kept = |(at, (key, _)): &(usize, (Bytes, Bytes))| *at == 0 || key[2] == HISTORY_TABLE && at % 3 != 1;
            pairs = pairs.into_iter().enumerate().filter(is_kept).map(|(_, pair)| pair).collect();
        }
        self.counts.read_bytes.fetch_add(pairs.iter().map(|(_, value)| value.len()).sum(), Ordering::Relaxed);
        Ok(pairs)
    }

    fn read_ahead(&self, (Ahead::Row(key) | Ahead::From(key)): Ahead<'_>) {
        self.counts.announced.lock().unwrap().insert(key.to_vec());
    }

    fn write(&self, batch: Batch) -> Result<(), KvError> {
        let bytes = |op: &Op| match op {
            Op::Put { key, value } => key.len() + value.len(),
            Op::Delete { key } => key.len(),
            Op::DeleteRange { start, end } => start.len() + end.len(),
        };
        self.counts.writes.fetch_add(1, Ordering::Relaxed);
        self.counts.written_rows.fetch_add(batch.ops.len(), Ordering::Relaxed);
        let written: usize = batch.ops.iter().map(bytes).sum();
        self.counts.written_bytes.fetch_add(written, Ordering::Relaxed);
        self.inner.write(batch)
    }

    fn make_room(&self) -> Result<bool, KvError> {
        Ok(!self.counts.is_full.load(Ordering::Relaxed))
    }

    fn is_short_of_room(&self) -> bool {
        self.counts.is_short_of_room.load(Ordering::Relaxed)
    }

    fn snapshot(&self) -> Result<Arc<dyn KvSnapshot>, KvError> {
        self.inner.snapshot()
    }

    fn checkpoint_with(&self, urgency: Urgency) -> Result<(), KvError> {
        self.inner.checkpoint_with(urgency)
    }
}

#[test]
fn a_signal_to_a_long_history_costs_what_the_first_ones_cost() {
    let mut world = World::new();
    world.config.verify_rows = false;
    let counts = Arc::clone(&world.counts);
    let windows = world.live(async |life| {
        life.client.start("w").await;
        let mut windows = Vec::new();
        let mut before = 0;
        for number in 1..=SIGNALS {
            life.client.signal("w", "s").await.unwrap();
            if number % WINDOW == 0 {
                life.store().await;
                let now = counts.written_bytes.load(Ordering::Relaxed);
                windows.push(now - before);
                before = now;
            }
        }
        windows
    });
    // The first window holds the start of the node as well.
    let (second, last) = (windows[1], windows[windows.len() - 1]);
    assert!(last <= second + WINDOW * GROWTH_BYTES_MAX, "{windows:?}");
    assert_eq!(world.counts.event_reads.load(Ordering::Relaxed), 0, "no stored event is looked at");
}
