//! What others do during a pause is done in its place, so that no test waits.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;

use xxhash_rust::xxh3::xxh3_64;

use super::{Size, Throttle};
use crate::{Batch, DiskReserve, Kv, LsmConfig, LsmKv, MemoryDisk, Urgency};

/// A merge looks up at each eighth of these.
const ROW_BYTES: u64 = 128 << 10;
const MIB: u64 = 1 << 20;
const RESERVE_BYTES: u64 = 1024 * MIB;
/// Of the merge that is due, and so many times it looks up.
const MERGED_MIB: u64 = 32;

thread_local! {
    /// Those that were really slept.
    pub(super) static PAUSES: Cell<u64> = const { Cell::new(0) };
}

struct Store {
    kv: LsmKv,
    disk: MemoryDisk,
}

impl Store {
    /// With eight files that are alike.
    fn new() -> Self {
        let disk = MemoryDisk::new();
        let config =
            LsmConfig { has_thread: false, reserve: DiskReserve::Bytes(RESERVE_BYTES), ..LsmConfig::default() };
        let store = Self { kv: LsmKv::open(Arc::new(disk.clone()), config).unwrap(), disk };
        (0..8).for_each(|_| store.flush(MERGED_MIB * MIB / 8));
        store
    }

    /// New rows that cannot be compressed; one without a value at least.
    fn write(&self, bytes: u64) {
        let (number, mut batch) = (self.kv.shared.read().batches, Batch::default());
        batch.put(number.to_be_bytes().to_vec(), Vec::new());
        for row in 0..bytes / ROW_BYTES {
            let key = [number, row].map(u64::to_be_bytes).concat();
            let words = (0..ROW_BYTES / 8).map(|at| xxh3_64(&(number << 48 | row << 32 | at).to_le_bytes()));
            batch.put(key, words.flat_map(u64::to_le_bytes).collect::<Vec<_>>());
        }
        self.kv.write(batch).unwrap();
    }

    fn flush(&self, bytes: u64) {
        self.write(bytes);
        self.kv.shared.flush().unwrap();
    }

    /// Of all merges. `meanwhile` is told which it is, from 1 on.
    fn pauses(&self, mut meanwhile: impl FnMut(u64)) -> u64 {
        let mut pauses = 0;
        self.kv.shared.merge_all(&mut || {
            pauses += 1;
            meanwhile(pauses);
        });
        assert!(self.kv.shared.read().version.files.last().unwrap().facts.bytes >= MERGED_MIB * MIB);
        pauses
    }
}

/// Of a flush of 16 MiB. `meanwhile` is told which it is, from 1 on.
fn pauses_of_flush(store: &Store, mut meanwhile: impl FnMut(u64)) -> u64 {
    store.write(16 * MIB);
    let mut pauses = 0;
    let flushed = store.kv.shared.flush_at_leisure(&mut || {
        pauses += 1;
        meanwhile(pauses);
    });
    flushed.unwrap();
    assert!(store.kv.shared.flushed_bytes.load(Ordering::Relaxed) >= (MERGED_MIB + 16) * MIB);
    pauses
}

#[test]
fn a_flush_at_leisure_pauses_while_it_is_well_ahead_of_new_rows() {
    // A little more than 2 MiB in memory: it is twice that from the fifth MiB on.
    for (written_mib, expected) in [(0, 16), (2, 13), (8, 1)] {
        let store = Store::new();
        let pauses = pauses_of_flush(&store, |pause| store.write(if pause == 1 { written_mib * MIB } else { 0 }));
        assert_eq!(pauses, expected, "{written_mib} MiB");
    }
}

#[test]
fn a_store_with_threads_sleeps_those_pauses_if_nobody_awaits_the_checkpoint() {
    let pauses = |(has_thread, urgency)| {
        let (disk, config) = (MemoryDisk::new(), LsmConfig { has_thread, ..LsmConfig::default() });
        let store = Store { kv: LsmKv::open(Arc::new(disk.clone()), config).unwrap(), disk };
        store.write(2 * MIB);
        store.kv.checkpoint_with(urgency).unwrap();
        PAUSES.take()
    };
    assert_eq!(
        [(true, Urgency::Leisurely), (true, Urgency::Awaited), (false, Urgency::Leisurely)].map(pauses),
        [2, 0, 0]
    );
}

#[test]
fn not_when_memory_is_short() {
    let mut store = Store::new();
    Arc::get_mut(&mut store.kv.shared).unwrap().config.memtable_bytes = 17 * MIB as usize;
    assert_eq!(pauses_of_flush(&store, |pause| store.write(if pause == 9 { MIB } else { 0 })), 9);
}

#[test]
fn nor_once_somebody_waits_for_a_checkpoint() {
    let store = Store::new();
    let pauses = thread::scope(|scope| {
        pauses_of_flush(&store, |pause| {
            if pause == 3 {
                scope.spawn(|| store.kv.checkpoint().unwrap());
                while store.kv.shared.flushes_waiting.load(Ordering::Relaxed) == 0 {
                    thread::yield_now();
                }
            }
        })
    });
    assert_eq!(pauses, 3);
}

#[test]
fn a_merge_pauses_for_as_long_as_others_write() {
    for (last_write, expected) in [(0, 1), (5, 6), (u64::MAX, MERGED_MIB)] {
        let store = Store::new();
        let pauses = store.pauses(|pause| {
            if pause <= last_write {
                store.write(0);
            }
        });
        assert_eq!(pauses, expected);
    }
}

#[test]
fn one_that_falls_behind_goes_on_until_it_has_its_lead_again() {
    for (flushed_mib, expected) in [(5, MERGED_MIB - 9), (MERGED_MIB / 2, 1)] {
        let store = Store::new();
        let pauses = store.pauses(|pause| if pause == 1 { store.flush(flushed_mib * MIB) } else { store.write(0) });
        assert_eq!(pauses, expected);
    }
}

#[test]
fn a_merge_within_another_pauses_only_if_both_can_afford_it() {
    // The outer one has written 2 or 20 MiB when 4 come, and is ahead again beyond 8.
    for (at, expected) in [(2, MERGED_MIB - 6), (20, MERGED_MIB + 4)] {
        let store = Store::new();
        let pauses =
            store.pauses(|pause| if pause == at { (0..8).for_each(|_| store.flush(MIB / 2)) } else { store.write(0) });
        assert_eq!(pauses, expected);
    }
}

#[test]
fn there_is_no_pause_once_room_gets_short() {
    let store = Store::new();
    let pauses = store.pauses(|pause| {
        store.write(0);
        if pause == 3 {
            // Enough for the merge, and within the reserve.
            store.disk.set_capacity(Some(store.disk.used() + RESERVE_BYTES / 2));
        }
    });
    assert_eq!(pauses, 3);
}

#[test]
fn nor_while_a_flush_waits_for_the_thread() {
    let mut store = Store::new();
    Arc::get_mut(&mut store.kv.shared).unwrap().config.memtable_bytes = 2 * MIB as usize;
    let pauses = store.pauses(|pause| {
        // Behind the third a write would flush, and wait for this very merge.
        assert!(pause <= 3);
        store.write(0);
        if pause == 3 {
            // As a write does that finds it full, and leaves the rest to the thread.
            let mut state = store.kv.shared.write();
            state.active.put(b"large", &vec![0; 2 * MIB as usize]);
            state.seal();
        }
    });
    assert_eq!(pauses, 3);
}

#[test]
fn nor_when_half_of_the_store_is_garbage() {
    let store = Store::new();
    let wants_pause = |garbage| Throttle::new(&store.kv.shared, Size { bytes: 100, garbage }).wants_pause();
    assert_eq!([49, 50].map(wants_pause), [true, false]);
}
