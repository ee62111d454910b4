//! Only who wants a large row pays for it.

use std::sync::Arc;

use storage::{Ahead, Batch, Disk, Kv, KvError, LsmConfig, LsmKv, MemoryDisk, OpenMode, Scan};

use crate::random::Random;

const LARGE_BYTES: u64 = 100_000;
const OWNERS: u8 = 20;
/// The rows of each owner, with room between them.
const SMALL: [u8; 2] = [10, 40];
const LARGE: [u8; 2] = [20, 30];

/// Without a cache.
fn open(disk: &MemoryDisk) -> LsmKv {
    let config = LsmConfig { cache_bytes: 0, has_thread: false, ..LsmConfig::default() };
    LsmKv::open(Arc::new(disk.clone()), config).unwrap()
}

fn flush(kv: &LsmKv, fill: impl FnOnce(&mut Batch)) -> Result<(), KvError> {
    let mut batch = Batch::default();
    fill(&mut batch);
    kv.write(batch)?;
    kv.checkpoint()
}

/// In one file, of which the index is read from the disk.
fn filled() -> (MemoryDisk, LsmKv) {
    let (disk, value) = (MemoryDisk::new(), Random::new(1).bytes(LARGE_BYTES as usize));
    let fill = |batch: &mut Batch| {
        for owner in 0..OWNERS {
            SMALL.into_iter().for_each(|row| batch.put(vec![owner, row], "small"));
            LARGE.into_iter().for_each(|row| batch.put(vec![owner, row], value.clone()));
        }
    };
    flush(&open(&disk), fill).unwrap();
    let kv = open(&disk);
    (disk, kv)
}

/// How many large rows are read meanwhile.
fn large_reads(disk: &MemoryDisk, work: impl FnOnce()) -> u64 {
    let before = disk.read_bytes();
    work();
    (disk.read_bytes() - before) / LARGE_BYTES
}

/// Of no owner.
fn other_key(row: u16) -> Vec<u8> {
    [[OWNERS, 0], row.to_be_bytes()].concat()
}

/// Both ways.
fn pairs_in(kv: &LsmKv, scan: &Scan) -> usize {
    let [ascending, descending] = [scan, &scan.clone().reversed()].map(|scan| kv.scan(scan).unwrap().len());
    assert_eq!(ascending, descending);
    ascending
}

#[test]
fn a_scan_reads_the_large_rows_that_it_returns_and_no_other() {
    let (disk, kv) = filled();
    for start in (5..50).step_by(5) {
        for end in (start..50).step_by(5) {
            let within = |rows: [u8; 2]| rows.into_iter().filter(|row| (start..end).contains(row)).count();
            let scan = Scan::range(vec![7, start], vec![7, end], 10);
            let read = large_reads(&disk, || assert_eq!(pairs_in(&kv, &scan), within(SMALL) + within(LARGE)));
            assert_eq!(read, 2 * within(LARGE) as u64, "{start}..{end}");
        }
    }
    assert_eq!(large_reads(&disk, || assert_eq!(pairs_in(&kv, &Scan::prefix(vec![7], 1)), 1)), 0);
}

#[test]
fn none_is_read_for_its_key() {
    let (disk, kv) = filled();
    let scan = Scan::prefix(Vec::new(), usize::MAX).without_values();
    assert_eq!(large_reads(&disk, || assert_eq!(pairs_in(&kv, &scan), 4 * usize::from(OWNERS))), 0);
}

#[test]
fn nor_for_another_key_even_if_the_filter_errs() {
    let (disk, kv) = filled();
    let others = || {
        assert!((0..OWNERS).all(|owner| SMALL.iter().all(|row| kv.get(&[owner, *row]).unwrap().is_some())));
        assert!(
            (0..100_000_u32).all(|end| kv.get(&[&[7, LARGE[0]], &end.to_be_bytes()[..]].concat()).unwrap().is_none())
        );
    };
    assert_eq!(large_reads(&disk, others), 0);
}

#[test]
fn nor_ahead_in_the_place_of_what_follows() {
    let (disk, kv) = filled();
    let before = disk.unannounced_reads();
    kv.read_ahead(Ahead::From(&[7, 35]));
    assert_eq!(kv.scan(&Scan::range(vec![7, 35], vec![8], 10)).unwrap().len(), 1);
    assert_eq!(disk.unannounced_reads(), before);
}

#[test]
fn those_that_are_hidden_are_read_by_no_scan_and_no_merge() {
    let (disk, kv) = filled();
    let hide = |batch: &mut Batch, owner| {
        batch.put(vec![owner, LARGE[0]], "now small");
        batch.delete_range(vec![owner, 25], vec![owner, 35]);
    };
    flush(&kv, |batch| hide(batch, 0)).unwrap();
    assert_eq!(large_reads(&disk, || assert_eq!(pairs_in(&kv, &Scan::prefix(vec![0], 10)), 3)), 0);
    let merge = || flush(&kv, |batch| (1..OWNERS - 1).for_each(|owner| hide(batch, owner))).unwrap();
    assert_eq!(large_reads(&disk, merge), 2);
    disk.sync_dir().unwrap();
    assert_eq!(disk.used() / LARGE_BYTES, 2);
}

#[test]
fn a_merge_passes_on_no_damage() {
    let (disk, kv) = filled();
    let name = disk.list().unwrap().into_iter().find(|name| name.ends_with(".sst")).unwrap();
    disk.open(&name, OpenMode::Existing).unwrap().write_at(LARGE_BYTES / 2, b"damage").unwrap();
    let outcome = flush(&kv, |batch| batch.delete_range(vec![1], vec![OWNERS])).and_then(|()| kv.check());
    assert!(matches!(outcome, Err(KvError::Damaged(_))), "{outcome:?}");
}

#[test]
fn their_room_is_given_back_however_many_small_rows_other_files_have() {
    let (disk, kv) = filled();
    flush(&kv, |batch| (0..10_000).for_each(|row| batch.put(other_key(row), ""))).unwrap();
    flush(&kv, |batch| batch.delete_range(vec![0], vec![OWNERS])).unwrap();
    disk.sync_dir().unwrap();
    assert!(disk.used() < 2 * LARGE_BYTES, "{}", disk.used());
}

#[test]
fn and_if_each_is_hidden_by_a_row() {
    let (disk, kv) = filled();
    flush(&kv, |batch| (0..10_000).for_each(|row| batch.put(other_key(row), ""))).unwrap();
    let hide = |batch: &mut Batch, owner| {
        batch.put(vec![owner, LARGE[0]], "now small");
        batch.delete(vec![owner, LARGE[1]]);
    };
    flush(&kv, |batch| (0..OWNERS).for_each(|owner| hide(batch, owner))).unwrap();
    disk.sync_dir().unwrap();
    assert!(disk.used() < 2 * LARGE_BYTES, "{}", disk.used());
}

#[test]
fn they_are_not_written_again_for_small_rows_that_come_and_go() {
    let (disk, kv) = filled();
    let oldest = disk.list().unwrap().into_iter().find(|name| name.ends_with(".sst")).unwrap();
    for round in 1..30 {
        let replace = |batch: &mut Batch, row: u16| {
            batch.put(other_key(row), "rewritten");
            batch.put(other_key(round * 1000 + row), "new");
            let gone = other_key((round - 1) * 1000 + row);
            match row % 2 {
                _ if round == 1 => {}
                0 => batch.delete(gone),
                _ => batch.delete_range(gone.clone(), [&gone[..], &[0]].concat()),
            }
        };
        flush(&kv, |batch| (0..1000).for_each(|row| replace(batch, row))).unwrap();
    }
    assert!(disk.list().unwrap().contains(&oldest));
}
