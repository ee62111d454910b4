//! Files with more fences than are kept in memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use storage::{Ahead, Batch, Disk, Kv, KvError, LsmConfig, LsmKv, MemoryDisk, OpenMode, PrefixExtractor, Scan};

use crate::random::Random;

/// Two make a block, and their fences have more than a writer holds.
const ROWS: u64 = 1_600;
const ROWS_OF_LEAF: usize = 64;
/// For a sixth of the leaves.
const LITTLE: u64 = 300_000;

fn key(row: u64) -> Bytes {
    format!("{row:02100}").into()
}

/// Without a cache for blocks.
fn open(disk: &MemoryDisk, fence_cache_bytes: u64) -> LsmKv {
    let prefixes = PrefixExtractor { is_read_alone: |_, _| true, ..PrefixExtractor::NONE };
    let config = LsmConfig { cache_bytes: 0, fence_cache_bytes, has_thread: false, prefixes, ..LsmConfig::default() };
    LsmKv::open(Arc::new(disk.clone()), config).unwrap()
}

fn fill(kv: &LsmKv) -> Result<(), KvError> {
    let mut batch = Batch::default();
    (0..ROWS).for_each(|row| batch.put(key(row), "first"));
    kv.write(batch)?;
    kv.checkpoint()
}

fn filled(fence_cache_bytes: u64) -> (MemoryDisk, LsmKv) {
    let disk = MemoryDisk::new();
    let kv = open(&disk, fence_cache_bytes);
    fill(&kv).unwrap();
    (disk, kv)
}

fn files(disk: &MemoryDisk) -> Vec<String> {
    disk.list().unwrap().into_iter().filter(|name| name.ends_with(".sst")).collect()
}

fn everything() -> Scan {
    Scan::prefix(Bytes::new(), usize::MAX)
}

#[test]
fn they_are_read_like_a_map_through_merges_and_starts() {
    let ((disk, mut kv), mut random) = (filled(LITTLE), Random::new(1));
    let mut model: BTreeMap<_, _> = (0..ROWS).map(|row| (row, Bytes::from("first"))).collect();
    for round in 0..10 {
        let mut batch = Batch::default();
        // Enough ranges for more than a leaf, and one that is wider than a leaf of rows.
        for rows in [1; 500].into_iter().chain([150]) {
            let start = random.below(ROWS);
            batch.delete_range(key(start), key(start + rows));
            (start..start + rows).for_each(|row| drop(model.remove(&row)));
        }
        for len in [9; 200].into_iter().chain([40_000; 20]) {
            let (row, value) = (random.below(ROWS), Bytes::from(vec![round; len]));
            batch.put(key(row), value.clone());
            model.insert(row, value);
        }
        kv.write(batch).and_then(|()| kv.checkpoint()).unwrap();
        if round % 2 == 1 {
            kv = open(&disk, LITTLE);
        }
        for start in (0..ROWS).step_by(37) {
            assert!(kv.get(&key(start)).unwrap().as_ref() == model.get(&start), "{start} in round {round}");
            let scan = Scan::range(key(start), key(start + 37), usize::MAX);
            let expected = model.range(start..start + 37).map(|(row, value)| (key(*row), value.clone()));
            assert!(expected.clone().eq(kv.scan(&scan).unwrap()), "from {start} in round {round}");
            assert!(expected.rev().eq(kv.scan(&scan.reversed()).unwrap()), "back to {start} in round {round}");
        }
    }
    assert!(files(&disk).len() < 10, "some were merged");
}

#[test]
fn a_row_costs_one_more_read_at_most_and_none_in_a_small_store() {
    let (disk, _) = filled(LITTLE);
    let rows = (ROWS / 2..ROWS).step_by(ROWS_OF_LEAF);
    for (fence_cache_bytes, reads_each) in [(LITTLE, 2), (LsmConfig::default().fence_cache_bytes, 1)] {
        let kv = open(&disk, fence_cache_bytes);
        let before = disk.reads();
        assert!(rows.clone().all(|row| kv.get(&key(row)).unwrap().is_some()));
        assert_eq!(disk.reads() - before, reads_each * rows.clone().count() as u64);
    }
}

#[test]
fn who_is_sixteen_calls_ahead_waits_for_neither_read() {
    let (disk, _) = filled(LITTLE);
    // Room for all, but only the first half is in it after a start.
    let kv = open(&disk, 6 * LITTLE);
    let (reads, unannounced) = (disk.reads(), disk.unannounced_reads());
    let row = |call: u64| key(call * 10);
    (0..16).for_each(|call| kv.read_ahead(Ahead::Row(&row(call))));
    for call in 0..ROWS / 10 {
        kv.read_ahead(Ahead::Row(&row(call + 16)));
        assert!(kv.get(&row(call)).unwrap().is_some());
    }
    assert!(disk.reads() - reads >= ROWS / 10 + 10, "leaves were read, too");
    assert_eq!(disk.unannounced_reads(), unannounced);
}

#[test]
fn the_device_has_eight_calls_to_bring_a_leaf() {
    let (disk, _) = filled(LITTLE);
    let kv = open(&disk, LITTLE);
    let before = disk.reads();
    for (call, row) in (1..=10_u64).zip((ROWS / 2..).step_by(ROWS_OF_LEAF)) {
        kv.read_ahead(Ahead::Row(&key(row)));
        assert_eq!(disk.reads() - before, call.saturating_sub(8));
    }
}

#[test]
fn a_scan_leaps_over_each_deleted_range() {
    let ((disk, kv), mut batch) = (filled(LsmConfig::default().fence_cache_bytes), Batch::default());
    (0..ROWS).step_by(400).for_each(|kept| batch.delete_range(key(kept + 1), key(kept + 400)));
    kv.write(batch).unwrap();
    for scan in [everything(), everything().reversed()] {
        let before = disk.reads();
        assert_eq!(kv.scan(&scan).unwrap().len(), 4);
        assert!(disk.reads() - before <= 12, "{} of {} blocks", disk.reads() - before, ROWS / 2);
    }
}

#[test]
fn fences_that_decay_while_their_file_is_open_are_not_believed() {
    let (disk, kv) = filled(LITTLE);
    let [name] = &files(&disk)[..] else { panic!("one file is left: {:?}", files(&disk)) };
    // Most of this file is fences.
    let len = disk.open(name, OpenMode::Existing).unwrap().len().unwrap();
    disk.corrupt(name, len / 2, 1).unwrap();
    let error = kv.scan(&everything()).map(drop).unwrap_err();
    assert!(matches!(error, KvError::Damaged(_)) && error.to_string().contains("its index at"), "{error}");
}

#[test]
fn a_power_cut_leaves_nothing_of_fences_that_waited_on_the_disk() {
    for cut in 0.. {
        let (disk, mut random) = (MemoryDisk::new(), Random::new(cut));
        let kv = open(&disk, LITTLE);
        disk.stop_after_writes(disk.writes() + cut);
        let is_done = fill(&kv).is_ok();
        drop(kv);
        disk.power_cut(&mut || random.next());
        let found = (open(&disk, LITTLE).scan(&everything()).unwrap().len() as u64, files(&disk).len());
        assert!(found == (ROWS, 1) || found == (0, 0) && !is_done, "{found:?} after {cut} writes");
        if is_done {
            return assert!(cut > 10, "{cut}");
        }
    }
}
