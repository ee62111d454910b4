//! Merges that take long, or more room than there is.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use storage::{Batch, Disk, Kv, LsmConfig, LsmKv, MemoryDisk, Scan};

use crate::observed::{Observed, Removal};
use crate::random::Random;

const ROW_BYTES: usize = 64 << 10;
const MB: u64 = 1 << 20;
const PATIENCE: Duration = Duration::from_secs(60);

/// With 40 MB in one file, under the keys `[0..160, 0..4]`.
fn filled(disk: &MemoryDisk, gate: Option<(Sender<()>, Receiver<()>)>) -> (LsmKv, Receiver<Removal>) {
    let config = LsmConfig { has_thread: gate.is_some(), ..LsmConfig::default() };
    let (removals, removed) = channel();
    let kv = LsmKv::open(
        Arc::new(Observed { thread: "state-files", disk: disk.clone(), removals, gate: gate.into() }),
        config,
    )
    .unwrap();
    let value = Random::new(1).bytes(ROW_BYTES);
    flush(&kv, |batch| (0..160).for_each(|owner| (0..4).for_each(|row| batch.put(vec![owner, row], value.clone()))));
    (kv, removed)
}

fn flush(kv: &LsmKv, fill: impl FnOnce(&mut Batch)) {
    let mut batch = Batch::default();
    fill(&mut batch);
    kv.write(batch).unwrap();
    kv.checkpoint().unwrap();
}

fn rows(kv: &LsmKv) -> usize {
    kv.scan(&Scan::prefix(Vec::new(), usize::MAX)).unwrap().len()
}

#[test]
fn a_merge_that_does_not_fit_is_not_begun_and_holds_up_no_other() {
    let disk = MemoryDisk::new();
    let (kv, removed) = filled(&disk, None);
    disk.set_capacity(Some(disk.used() + 12 * MB));
    flush(&kv, |batch| batch.delete_range(vec![0], vec![100]));
    (0..20).for_each(|row| flush(&kv, |batch| batch.put(vec![200, row], "small")));
    assert!(removed.try_iter().all(|file| file.bytes < MB));
    assert_eq!(disk.list().unwrap().iter().filter(|name| name.ends_with(".sst")).count(), 8);
    // What is left then does fit.
    flush(&kv, |batch| batch.delete_range(vec![100], vec![140]));
    disk.sync_dir().unwrap();
    assert_eq!((disk.used() / MB, rows(&kv)), (5, 80 + 20));
}

/// A merge has begun, and half of its room is taken.
fn cramped(disk: &MemoryDisk) -> (LsmKv, Receiver<Removal>) {
    let ((begins, begun), (go_on, waits)) = (channel(), channel());
    let (kv, removed) = filled(disk, Some((begins, waits)));
    let used = disk.used();
    disk.set_capacity(Some(used + 24 * MB));
    flush(&kv, |batch| batch.delete_range(vec![0], vec![100]));
    begun.recv().unwrap();
    disk.set_capacity(Some(used + 12 * MB));
    go_on.send(()).unwrap();
    (kv, removed)
}

#[test]
fn one_whose_room_is_taken_meanwhile_leaves_some() {
    let (kv, removed) = cramped(&MemoryDisk::new());
    let Removal { bytes, free } = removed.recv().unwrap();
    assert!(bytes < 12 * MB && free > Some(MB), "given up with {bytes}, when {free:?} were free");
    assert_eq!(rows(&kv), 240);
    flush(&kv, |batch| batch.delete_range(vec![100], vec![140]));
    assert!(removed.iter().any(|file| file.bytes > 40 * MB));
    assert_eq!(rows(&kv), 80);
}

#[test]
fn room_that_others_give_is_used_without_a_flush() {
    let disk = MemoryDisk::new();
    let (_kv, removed) = cramped(&disk);
    assert!(removed.recv().unwrap().bytes < 12 * MB);
    disk.set_capacity(Some(100 * MB));
    assert!(removed.recv_timeout(PATIENCE).expect("it is tried again").bytes > 40 * MB);
}

#[test]
fn new_files_are_merged_while_a_long_merge_goes_on() {
    let disk = MemoryDisk::new();
    let ((begins, begun), (go_on, waits)) = (channel(), channel());
    let (kv, removed) = filled(&disk, Some((begins, waits)));
    flush(&kv, |batch| batch.delete_range(vec![0], vec![100]));
    begun.recv().unwrap();
    // They hide rows that the long one has yet to write.
    (152..160).for_each(|owner| flush(&kv, |batch| batch.delete(vec![owner, 0])));
    go_on.send(()).unwrap();
    assert_eq!(removed.iter().position(|file| file.bytes > MB), Some(8));
    assert_eq!(rows(&kv), 240 - 8);
    drop(kv);
    assert_eq!(rows(&LsmKv::open(Arc::new(disk), LsmConfig::default()).unwrap()), 240 - 8);
}

#[test]
fn there_is_no_room_while_writes_have_outrun_a_flush() {
    let (disk, begun, go_on) = Observed::holding_up("state-files", MemoryDisk::new());
    let kv = LsmKv::open(disk, LsmConfig { memtable_bytes: ROW_BYTES, ..LsmConfig::default() }).unwrap();
    let put = |key| {
        let mut batch = Batch::default();
        batch.put(vec![key], vec![0; ROW_BYTES]);
        kv.write(batch).unwrap();
    };
    put(0);
    begun.recv().unwrap();
    let before = kv.make_room().unwrap();
    put(1);
    let after = kv.make_room().unwrap();
    go_on.send(()).unwrap();
    assert_eq!((before, after), (true, false));
    while !kv.make_room().unwrap() {
        std::thread::yield_now();
    }
    assert_eq!(rows(&kv), 2);
}

#[test]
fn room_is_short_before_there_is_none_and_only_until_a_flush_that_comes_by_itself() {
    let (disk, begun, go_on) = Observed::holding_up("state-files", MemoryDisk::new());
    let kv = LsmKv::open(disk, LsmConfig { memtable_bytes: 10 * ROW_BYTES, ..LsmConfig::default() }).unwrap();
    let put = |keys: std::ops::Range<u8>| {
        let mut batch = Batch::default();
        keys.for_each(|key| batch.put(vec![key], vec![0; ROW_BYTES]));
        kv.write(batch).unwrap();
        (kv.is_short_of_room(), kv.make_room().unwrap())
    };
    put(0..9);
    // A snapshot seals too little for a flush.
    drop(kv.snapshot().unwrap());
    assert_eq!(put(9..18), (false, true));
    kv.checkpoint().unwrap();
    put(18..28);
    begun.recv().unwrap();
    let seen = [put(28..35), put(35..36), put(36..38)];
    go_on.send(()).unwrap();
    assert_eq!(seen, [(false, true), (true, true), (true, false)]);
    while kv.is_short_of_room() {
        std::thread::yield_now();
    }
}

#[test]
fn who_asks_for_room_makes_it_while_the_engine_merges() {
    let (disk, begun, go_on) = Observed::holding_up("state-files", MemoryDisk::new());
    let kv = LsmKv::open(disk.clone(), LsmConfig { memtable_bytes: ROW_BYTES, ..LsmConfig::default() }).unwrap();
    (0..8).for_each(|key| flush(&kv, |batch| batch.put(vec![key], "small")));
    begun.recv().unwrap();
    let files = || disk.list().unwrap().iter().filter(|name| name.ends_with(".sst")).count();
    let mut batch = Batch::default();
    batch.put("large", vec![0; 2 * ROW_BYTES]);
    kv.write(batch).unwrap();
    let (before, has_room, after) = (files(), kv.make_room().unwrap(), files());
    go_on.send(()).unwrap();
    assert_eq!((before, has_room, after), (8, true, 9));
}
