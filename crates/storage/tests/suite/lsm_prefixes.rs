//! What reads of the default engine cost, in blocks. What they find is the matter of `kv_model`.

use std::sync::Arc;

use storage::{Ahead, Batch, Kv, LsmConfig, LsmKv, MemoryDisk, PrefixExtractor, Scan};

use crate::random::Random;

/// Too few to be merged.
const FILES: u8 = 7;
const OWNERS: u8 = 10 * FILES;
const OWNER: PrefixExtractor = PrefixExtractor {
    name: "owner",
    prefix_of: |key| key.get(..2).filter(|prefix| prefix[0] == b'r'),
    is_read_alone: |key, value| key.get(2) == Some(&ALONE) || value.starts_with(OPEN),
    ..PrefixExtractor::NONE
};
/// In the third byte of a key.
const ALONE: u8 = 100;
/// At the beginning of a value.
const OPEN: &[u8] = b"is open";

/// Without a cache.
fn open(disk: &MemoryDisk, prefixes: PrefixExtractor) -> LsmKv {
    let config =
        LsmConfig { memtable_bytes: 1 << 20, cache_bytes: 0, has_thread: false, prefixes, ..LsmConfig::default() };
    LsmKv::open(Arc::new(disk.clone()), config).unwrap()
}

fn flush(kv: &LsmKv, fill: impl FnOnce(&mut Batch)) {
    let mut batch = Batch::default();
    fill(&mut batch);
    kv.write(batch).unwrap();
    kv.checkpoint().unwrap();
}

/// Each owner has three rows in one of the files; each file deletes the one row of a further owner, which is in the first.
fn filled(prefixes: PrefixExtractor) -> MemoryDisk {
    let disk = MemoryDisk::new();
    let kv = open(&disk, prefixes);
    for file in 0..FILES {
        flush(&kv, |batch| {
            for owner in (file..OWNERS).step_by(FILES.into()) {
                (0..3).for_each(|row| batch.put(vec![b'r', owner, row], "value"));
            }
            if file == 0 {
                (0..FILES).for_each(|file| batch.put(vec![b'r', OWNERS + 2 * file, 9], "value"));
            }
            batch.delete_range(vec![b'r', OWNERS + 2 * file], vec![b'r', OWNERS + 2 * file + 1]);
        });
    }
    disk
}

fn rows_of(kv: &LsmKv, owner: u8) -> usize {
    kv.scan(&Scan::prefix(vec![b'r', owner], 10)).unwrap().len()
}

fn blocks_for_each_owner(disk: &MemoryDisk, prefixes: PrefixExtractor) -> u64 {
    let kv = open(disk, prefixes);
    let before = disk.reads();
    for owner in 0..OWNERS {
        assert_eq!(rows_of(&kv, owner), 3);
    }
    (disk.reads() - before) / u64::from(OWNERS)
}

#[test]
fn only_the_file_with_the_rows_is_read() {
    assert_eq!(blocks_for_each_owner(&filled(OWNER), OWNER), 1);
}

#[test]
fn filters_of_another_extractor_are_not_believed() {
    assert_eq!(blocks_for_each_owner(&filled(PrefixExtractor::NONE), OWNER), u64::from(FILES));
}

#[test]
fn what_others_have_deleted_is_not_read_to_find_that_a_key_is_new() {
    let disk = filled(OWNER);
    let kv = open(&disk, OWNER);
    let before = disk.reads();
    assert_eq!((kv.get(b"s").unwrap(), kv.get(&[b'r', 255, 0]).unwrap()), (None, None));
    assert_eq!(disk.reads(), before);
}

#[test]
fn nor_is_its_own_deleted_range_if_no_file_has_the_key() {
    let disk = filled(OWNER);
    let kv = open(&disk, OWNER);
    let before = disk.reads();
    // The first file has no older one, and so keeps no range.
    assert_eq!(kv.get(&[b'r', OWNERS + 2, 0]).unwrap(), None);
    assert_eq!(disk.reads(), before);
}

#[test]
fn a_row_that_is_read_alone_brings_few_others_along() {
    const ROWS: u8 = 200;
    let disk = MemoryDisk::new();
    let kv = open(&disk, OWNER);
    let mut random = Random::new(1);
    let keys = |owner| (0..ROWS).map(move |row| vec![b's', owner, row]);
    flush(&kv, |batch| (0..10).flat_map(keys).for_each(|key| batch.put(key, random.bytes(400))));
    let bytes_for = |row| {
        let before = disk.read_bytes();
        assert!((0..10).all(|owner| kv.get(&[b's', owner, row]).unwrap().is_some()));
        (disk.read_bytes() - before) / 10
    };
    assert!(bytes_for(ALONE) < 5 << 10, "{}", bytes_for(ALONE));
    assert!(bytes_for(ALONE + 20) > 30 << 10, "the others stay together, for compression");
}

#[test]
fn but_all_that_follow_it_within_its_prefix() {
    const ROWS: u8 = 20;
    let cost = |is_open: fn(u8) -> bool| {
        let disk = MemoryDisk::new();
        let kv = open(&disk, OWNER);
        let mut random = Random::new(1);
        flush(&kv, |batch| {
            for (owner, row) in (0..40).flat_map(|owner| (0..ROWS).map(move |row| (owner, row))) {
                let mark = if row == 0 && is_open(owner) { OPEN } else { b"" };
                batch.put(vec![b'r', owner, row], [mark, &random.bytes(400)].concat());
            }
        });
        let before = (disk.reads(), disk.read_bytes());
        for owner in (0..40).step_by(10) {
            let rows = Scan::range(vec![b'r', owner, 0], vec![b'r', owner, ROWS], usize::from(ROWS));
            assert_eq!(kv.scan(&rows).unwrap().len(), usize::from(ROWS));
        }
        (disk.reads() - before.0, (disk.read_bytes() - before.1) / 4)
    };
    for (reads, bytes) in [cost(|_| true), cost(|owner| owner % 10 == 0)] {
        assert!(reads == 4 && bytes < 9 << 10, "{reads} reads, {bytes} bytes for each");
    }
    assert!(cost(|_| false).1 > 30 << 10);
}

#[test]
fn what_is_read_ahead_is_what_is_read_then() {
    let disk = filled(OWNER);
    let kv = open(&disk, OWNER);
    let (before, unannounced) = (disk.reads(), disk.unannounced_reads());
    for owner in 0..OWNERS {
        kv.read_ahead(Ahead::Row(&[b'r', owner, 1]));
        assert!(kv.get(&[b'r', owner, 1]).unwrap().is_some());
        kv.read_ahead(Ahead::From(&[b'r', owner]));
        assert_eq!(rows_of(&kv, owner), 3);
    }
    assert_eq!((disk.reads() - before, disk.unannounced_reads()), (2 * u64::from(OWNERS), unannounced));

    // Without a prefix every file may have something.
    kv.read_ahead(Ahead::From(b"s"));
    assert_eq!(kv.scan(&Scan::prefix(b"s".to_vec(), 1)).unwrap(), []);
    assert_eq!(disk.unannounced_reads(), unannounced);

    // With one the others are left alone.
    kv.read_ahead(Ahead::Row(&[b'r', 0, 1]));
    kv.read_ahead(Ahead::From(&[b'r', 0]));
    assert_eq!(rows_of(&kv, 1), 3);
    assert_eq!(disk.unannounced_reads(), unannounced + 1);

    // So is a disk that has it all in memory.
    disk.set_cached(true);
    kv.read_ahead(Ahead::From(&[b'r', 2]));
    assert_eq!(rows_of(&kv, 2), 3);
    assert_eq!(disk.unannounced_reads(), unannounced + 2);
}

#[test]
fn a_scan_reads_no_block_beyond_its_bounds() {
    let disk = MemoryDisk::new();
    let kv = open(&disk, PrefixExtractor::NONE);
    // Four rows make a block.
    flush(&kv, |batch| (0..12).for_each(|row| batch.put(vec![row], vec![row; 8 << 10])));
    let (before, scan) = (disk.reads(), Scan::range(vec![4], vec![8], 100));
    assert_eq!([scan.clone(), scan.reversed()].map(|scan| kv.scan(&scan).unwrap().len()), [4, 4]);
    assert_eq!(disk.reads() - before, 2);
}

#[test]
fn deleted_ranges_hide_rows_whether_they_are_of_one_prefix_or_of_more() {
    let disk = MemoryDisk::new();
    let kv = open(&disk, OWNER);
    flush(&kv, |batch| (0..OWNERS).for_each(|owner| batch.put(vec![b'r', owner, 0], "value")));
    flush(&kv, |batch| batch.delete_range(vec![b'r', 1], vec![b'r', 2]));
    flush(&kv, |batch| batch.delete_range(vec![b'r', 3], vec![b'r', 5]));
    for kv in [kv, open(&disk, OWNER)] {
        for (owner, rows) in (0..).zip([1, 0, 1, 0, 0, 1]) {
            assert_eq!(rows_of(&kv, owner), rows, "{owner}");
            assert_eq!(kv.get(&[b'r', owner, 0]).unwrap().is_some(), rows == 1, "{owner}");
        }
    }
}

#[test]
fn blocks_within_a_deleted_range_are_not_read() {
    const ROWS: u8 = 250;
    // Four rows make a block: the ranges begin and end at each place of one, and of the file.
    for (start, end) in [(0, 100), (1, 101), (42, 143), (43, 142), (44, 144), (150, 249), (150, 255)] {
        let disk = MemoryDisk::new();
        let kv = open(&disk, PrefixExtractor::NONE);
        flush(&kv, |batch| (0..ROWS).for_each(|row| batch.put(vec![row], vec![row; 8 << 10])));
        flush(&kv, |batch| batch.delete_range(vec![start], vec![end]));
        flush(&kv, |batch| batch.put(vec![start + 50], "newer"));
        let around = start.saturating_sub(2)..end.saturating_add(2).min(ROWS);
        let scan = Scan::range(vec![around.start], vec![around.end], 100);
        let mut expected: Vec<_> = around.filter(|row| !(start..end).contains(row) || *row == start + 50).collect();
        for scan in [scan.clone(), scan.reversed()] {
            let before = disk.reads();
            assert_eq!(kv.scan(&scan).unwrap().iter().map(|(key, _)| key[0]).collect::<Vec<_>>(), expected);
            assert!(disk.reads() - before <= 8, "{} blocks around {start}..{end}", disk.reads() - before);
            expected.reverse();
        }
    }
}
