//! Files whose main filter is not in memory, and what their dates spare.

use std::ops::Range;
use std::sync::Arc;

use storage::{Ahead, Batch, Depth, Disk, Kv, KvError, LsmConfig, LsmKv, MemoryDisk, OpenMode, PrefixExtractor, Scan};

/// As the recorded files have them.
const PREFIXES: PrefixExtractor = PrefixExtractor {
    name: "recorded",
    prefix_of: |key| match key {
        [ALONE, ..] => None,
        [CHORE, ..] => key.get(..1),
        _ => key.get(..2),
    },
    date_of: |key| key.get(1).filter(|_| [DATED, CHORE].contains(&key[0])).map(|date| (*date).into()),
    ..PrefixExtractor::NONE
};
/// The first byte of a key. The second is the date of key and prefix, of neither, of the key only; or there is no prefix.
const DATED: u8 = b'd';
const UNDATED: u8 = b'u';
const CHORE: u8 = b'c';
const ALONE: u8 = b'n';
const KINDS: [u8; 3] = [DATED, ALONE, UNDATED];
const RECORDED: Range<u8> = 100..200;

/// No block is cached, and only the second filters are held.
fn open(disk: &MemoryDisk, prefixes: PrefixExtractor) -> LsmKv {
    let config =
        LsmConfig { cache_bytes: 0, filter_bytes_max: 63, has_thread: false, prefixes, ..LsmConfig::default() };
    LsmKv::open(Arc::new(disk.clone()), config).unwrap()
}

fn write(kv: &LsmKv, fill: impl FnOnce(&mut Batch)) {
    let mut batch = Batch::default();
    fill(&mut batch);
    kv.write(batch).unwrap();
}

/// One more file, with a row of each kind for every other date.
fn fill(kv: &LsmKv, dates: Range<u8>) {
    let keys = KINDS.into_iter().flat_map(|kind| dates.clone().step_by(2).map(move |date| vec![kind, date, 0]));
    write(kv, |batch| keys.for_each(|key| batch.put(key, "value")));
    kv.checkpoint().unwrap();
}

/// Five files, of twenty dates each.
fn filled() -> (MemoryDisk, [LsmKv; 2]) {
    let disk = MemoryDisk::new();
    let kv = open(&disk, PREFIXES);
    RECORDED.step_by(20).for_each(|first| fill(&kv, first..first + 20));
    let again = open(&disk, PREFIXES);
    (disk, [kv, again])
}

fn files(disk: &MemoryDisk) -> Vec<String> {
    disk.list().unwrap().into_iter().filter(|name| name.ends_with(".sst")).collect()
}

fn bytes_of(disk: &MemoryDisk, name: &str) -> Vec<u8> {
    let file = disk.open(name, OpenMode::Existing).unwrap();
    let mut bytes = vec![0; usize::try_from(file.len().unwrap()).unwrap()];
    file.read_at(0, &mut bytes).unwrap();
    bytes
}

/// Whether it is there, and the reads for its key and for its prefix.
fn look(disk: &MemoryDisk, kv: &LsmKv, [kind, date]: [u8; 2]) -> (bool, u64, u64) {
    let before = disk.reads();
    let (is_there, between) = (kv.get(&[kind, date, 0]).unwrap().is_some(), disk.reads());
    assert_eq!(kv.scan(&Scan::prefix(vec![kind, date], 10)).unwrap().len(), usize::from(is_there));
    (is_there, between - before, disk.reads() - between)
}

#[test]
fn only_who_asks_for_something_old_reads_a_filter_and_only_that_of_its_time() {
    let (disk, stores) = filled();
    for kv in &stores {
        let looks = |kind| [99, 100, 141, 198, 199].map(|date| look(&disk, kv, [kind, date]));
        let (nothing, filter, block) = ((false, 0, 0), (false, 1, 1), (true, 1, 1));
        // For the prefix only its block is read.
        assert_eq!(looks(DATED), [nothing, (true, 2, 1), filter, (true, 2, 1), nothing]);
        assert_eq!(looks(UNDATED), [nothing, block, nothing, block, nothing]);
        // No file has any of these, which their prefix tells.
        assert_eq!(looks(CHORE), [nothing; 5]);
    }
}

#[test]
fn the_filter_of_the_last_file_is_not_read_for_a_prefix_that_no_other_has() {
    let disk = MemoryDisk::new();
    let kv = open(&disk, PREFIXES);
    // Both reach over the same dates: the older has the even ones, the newer the odd ones.
    [100..200, 101..200].into_iter().for_each(|dates| fill(&kv, dates));
    for depth in [Depth::All, Depth::OfStart] {
        let reads = |date: u8| {
            let (scan, before) = (Scan::range(vec![DATED, date, 0], vec![DATED, date + 1], 9), disk.reads());
            assert_eq!(kv.scan(&scan.to_depth(depth)).unwrap().len(), 1);
            disk.reads() - before
        };
        assert_eq!(reads(150), 2, "the filter of the newer, and a block of the older");
        assert_eq!(reads(199), 1, "a block of the newer");
        let older = u64::from(matches!(depth, Depth::All));
        assert_eq!(reads(151), 2 + older, "the filter and a block of the newer; who wants all asks the older, too");
    }
}

#[test]
fn new_rows_that_come_and_go_leave_nothing_and_old_ones_nothing_after_a_merge() {
    let (disk, [_, kv]) = filled();
    let come_and_go = |dates: Range<u8>| {
        let before = disk.reads();
        for key in dates.flat_map(|date| (1..=255).map(move |row| vec![DATED, date, row])) {
            write(&kv, |batch| batch.put(key.clone(), "value"));
            write(&kv, |batch| batch.delete(key));
        }
        assert_eq!(disk.reads(), before, "a write waits for no read");
        kv.checkpoint().unwrap();
        files(&disk).len()
    };
    // By filters alone one in forty would stay.
    assert_eq!(come_and_go(200..255), 5);
    let oldest = files(&disk);
    // Their file is cleaned at once, for it has nothing else.
    come_and_go(100..140);
    let left = files(&disk).into_iter().filter(|name| !oldest.contains(name)).map(|name| bytes_of(&disk, &name).len());
    assert!(left.sum::<usize>() < 2000, "of 10,200 deletions");
    write(&kv, |batch| batch.delete(vec![DATED, 120, 0]));
    kv.checkpoint().unwrap();
    assert!(!look(&disk, &open(&disk, PREFIXES), [DATED, 120]).0);
}

/// As retention does it.
#[test]
fn a_deletion_leaves_nothing_if_no_file_has_its_prefix() {
    let (disk, [_, kv]) = filled();
    let writes = disk.writes();
    write(&kv, |batch| RECORDED.for_each(|date| batch.delete(vec![CHORE, date, 0])));
    kv.checkpoint().unwrap();
    assert_eq!(disk.writes(), writes);
}

#[test]
fn ranges_are_read_only_for_keys_whose_prefix_has_some() {
    let disk = MemoryDisk::new();
    let kv = open(&disk, PREFIXES);
    fill(&kv, RECORDED);
    let flush = |start: Vec<u8>, end: Vec<u8>| {
        write(&kv, |batch| batch.delete_range(start, end));
        write(&kv, |batch| batch.put(vec![CHORE, 1, 0], "value"));
        kv.checkpoint().unwrap();
    };
    write(&kv, |batch| [b'a', CHORE].into_iter().for_each(|kind| batch.put(vec![kind, 210, 0], "value")));
    // With others, or it would be cleaned away before the last read.
    fill(&kv, 200..240);
    // Before the key, or the fences would tell enough.
    flush(vec![b'a', 210], vec![b'a', 211]);
    let before = disk.reads();
    assert!(kv.get(&[CHORE, 210, 0]).unwrap().is_some());
    assert_eq!(disk.reads() - before, 2, "its filter and its block");
    flush(vec![CHORE, 200], vec![CHORE, 220]);
    assert_eq!(kv.get(&[CHORE, 210, 0]).unwrap(), None);
}

#[test]
fn who_is_sixteen_calls_ahead_waits_for_no_filter_and_gets_no_block_in_vain() {
    let (there, missing) = ([DATED, 110, 0], [DATED, 111, 0]);
    let cases = [Ahead::Row(&there), Ahead::From(&there[..2]), Ahead::Row(&missing), Ahead::From(&missing[..2])];
    for (ahead, is_there) in cases.into_iter().zip([true, true, false, false]) {
        let (disk, [_, kv]) = filled();
        let (reads, unannounced) = (disk.reads(), disk.unannounced_reads());
        kv.read_ahead(ahead);
        assert_eq!(disk.reads(), reads);
        (0..16).for_each(|_| kv.read_ahead(Ahead::Row(&[DATED, 0])));
        assert_eq!((disk.reads(), disk.unannounced_reads()), (reads + 1, unannounced));
        // The filter is read again, which this disk takes for a wait. Both keys have the same block.
        assert!(kv.get(&there).unwrap().is_some());
        assert_eq!(disk.unannounced_reads() - unannounced, if is_there { 1 } else { 2 });
    }
}

#[test]
fn a_filter_that_decays_while_its_file_is_open_is_not_believed() {
    let (disk, [_, kv]) = filled();
    let name = &files(&disk)[0];
    // It ends before the footer.
    disk.corrupt(name, bytes_of(&disk, name).len() as u64 - 33, 1).unwrap();
    // With a row in memory a scan has to know whether the file has more.
    write(&kv, |batch| batch.put(vec![DATED, 100, 1], "value"));
    for error in [kv.get(&[DATED, 100, 0]).unwrap_err(), kv.scan(&Scan::prefix(vec![DATED, 100], 1)).unwrap_err()] {
        assert!(matches!(error, KvError::Damaged(_)) && error.to_string().contains("its filter at"), "{error}");
    }
    // A flush does not read it, and so does not end the node.
    write(&kv, |batch| batch.delete(vec![DATED, 100, 0]));
    kv.checkpoint().unwrap();
    assert_eq!(kv.get(&[DATED, 100, 0]).unwrap(), None);
}

/// A store of that one file.
fn recorded(stored: &[u8]) -> MemoryDisk {
    let disk = MemoryDisk::new();
    fill(&open(&disk, PREFIXES), RECORDED);
    overwrite(&disk, 0, stored);
    disk
}

fn overwrite(disk: &MemoryDisk, file: usize, stored: &[u8]) {
    let file = disk.open(&files(disk)[file], OpenMode::Existing).unwrap();
    file.set_len(0).and_then(|()| file.write_at(0, stored)).unwrap();
}

#[test]
fn recorded_files_are_read_and_those_without_dates_keep_their_filters_in_memory() {
    let with_dates = include_bytes!("../../testdata/with-dates.sst");
    // As older versions take it.
    let other = PrefixExtractor { name: "other", ..PREFIXES };
    let cases = [
        (&with_dates[..], PREFIXES, (1, 1)),
        (with_dates, other, (0, 1)),
        (include_bytes!("../../testdata/without-dates.sst"), PREFIXES, (0, 0)),
    ];
    for (stored, prefixes, (for_key, for_prefix)) in cases {
        let disk = recorded(stored);
        let kv = open(&disk, prefixes);
        for (kind, date) in KINDS.into_iter().flat_map(|kind| (90..210).map(move |date| (kind, date))) {
            assert_eq!(look(&disk, &kv, [kind, date]).0, RECORDED.contains(&date) && date % 2 == 0);
        }
        assert_eq!(look(&disk, &kv, [DATED, 141]), (false, for_key, for_prefix));
    }
}

#[test]
fn a_file_with_more_hashes_than_a_writer_holds_has_all_its_keys() {
    const ROWS: u32 = 1_100_000;
    let disk = MemoryDisk::new();
    let kv = open(&disk, PREFIXES);
    let key = |row: u32| [&[ALONE][..], &row.to_be_bytes()].concat();
    write(&kv, |batch| (0..ROWS).for_each(|row| batch.put(key(row), "")));
    kv.checkpoint().unwrap();
    assert!(disk.read_bytes() > 16 * 1_000_000, "they have waited on the disk, for both filters");
    for kv in [kv, open(&disk, PREFIXES), open(&disk, PrefixExtractor::NONE)] {
        assert!((0..ROWS).step_by(10_007).all(|row| kv.get(&key(row)).unwrap().is_some()));
    }
    assert_eq!(disk.list().unwrap().len(), 3, "the file, its outline and the manifest");
}

/// Five files, each with the row of its number in the same prefix, and with more.
fn layered(more: impl Fn(&mut Batch, u8)) -> (MemoryDisk, LsmKv) {
    let disk = MemoryDisk::new();
    let kv = open(&disk, PREFIXES);
    for file in 0..5 {
        write(&kv, |batch| batch.put(vec![DATED, 1, file], "value"));
        write(&kv, |batch| more(batch, file));
        // Or a file whose row is written again would be cleaned away.
        write(&kv, |batch| batch.put(vec![ALONE, file], (0..=255).collect::<Vec<u8>>()));
        kv.checkpoint().unwrap();
    }
    assert_eq!(files(&disk).len(), 5);
    (disk, kv)
}

/// The rows of that prefix from one on, and the reads for them.
fn rows_from(disk: &MemoryDisk, kv: &LsmKv, first: u8, depth: Depth) -> (Vec<u8>, u64) {
    let before = disk.reads();
    let page = kv.scan(&Scan::range(vec![DATED, 1, first], vec![DATED, 2], 99).to_depth(depth)).unwrap();
    (page.iter().map(|(key, _)| key[2]).collect(), disk.reads() - before)
}

#[test]
fn who_knows_the_first_row_reads_the_block_of_no_other_file() {
    let (disk, kv) = layered(|_, _| {});
    assert_eq!(rows_from(&disk, &kv, 1, Depth::All), (vec![1, 2, 3, 4], 10));
    // The filters of four, and one block.
    assert_eq!(rows_from(&disk, &kv, 1, Depth::OfStart), (vec![1], 5));
    assert_eq!(rows_from(&disk, &kv, 9, Depth::OfStart), (vec![], 5));
    write(&kv, |batch| batch.delete_range(vec![DATED, 1, 1], vec![DATED, 1, 3]));
    kv.checkpoint().unwrap();
    assert!(!rows_from(&disk, &kv, 1, Depth::OfStart).0.contains(&1));
}

#[test]
fn only_the_newest_value_of_the_first_row_can_end_a_scan() {
    const DEPTH: Depth = Depth::Until(|_, value| value == b"enough");
    let first_is = |values: [&'static str; 5]| {
        let (disk, kv) = layered(|batch, file| match values[usize::from(file)] {
            "" => {}
            value => batch.put(vec![DATED, 1, 0], value),
        });
        rows_from(&disk, &kv, 0, DEPTH).0
    };
    assert_eq!(first_is(["", "", "enough", "enough", ""]), [0, 3, 4]);
    assert_eq!(first_is(["", "", "enough", "other", ""]), [0, 1, 2, 3, 4]);
}

/// As retention leaves them in each file.
#[test]
fn ranges_of_other_prefixes_cost_a_read_no_block() {
    let (disk, kv) = layered(|batch, file| {
        // Before the prefix, or the fences would tell enough.
        batch.put(vec![b'a', file, 0], "value");
        if let Some(before) = file.checked_sub(1) {
            batch.delete_range(vec![b'a', before, 1], vec![b'a', before, 2]);
        }
    });
    // The filters are held then, so that only blocks are read.
    drop(kv);
    let config = LsmConfig { cache_bytes: 0, has_thread: false, prefixes: PREFIXES, ..LsmConfig::default() };
    let kv = LsmKv::open(Arc::new(disk.clone()), config).unwrap();
    assert_eq!(rows_from(&disk, &kv, 0, Depth::All), (vec![0, 1, 2, 3, 4], 5));
    let before = disk.reads();
    assert!(kv.get(&[DATED, 1, 0]).unwrap().is_some());
    assert_eq!(disk.reads() - before, 1);
}

#[test]
fn ranges_of_a_version_that_did_not_mark_them_hide_all_the_same() {
    let disk = MemoryDisk::new();
    let kv = open(&disk, PREFIXES);
    [RECORDED, 200..220].into_iter().for_each(|dates| fill(&kv, dates));
    // It has the same rows as the second, and ranges for the date 120.
    overwrite(&disk, 1, include_bytes!("../../testdata/with-unmarked-ranges.sst"));
    let kv = open(&disk, PREFIXES);
    for kind in [DATED, UNDATED] {
        assert_eq!([118, 120, 122, 200].map(|date| look(&disk, &kv, [kind, date]).0), [true, false, true, true]);
    }
}

#[test]
fn who_wants_only_the_newest_rows_reads_no_older_file() {
    let (disk, kv) = layered(|_, _| {});
    let last_before = |end: u8, depth: Depth| {
        let (scan, before) = (Scan::range(vec![DATED, 1], vec![DATED, 1, end], 1).reversed(), disk.reads());
        let page = kv.scan(&scan.to_depth(depth)).unwrap();
        (page.first().map(|(key, _)| key[2]), disk.reads() - before)
    };
    // Of each file its filter, and a block unless that begins behind the range.
    assert_eq!([last_before(9, Depth::All), last_before(9, Depth::Newest)], [(Some(4), 10), (Some(4), 2)]);
    assert_eq!(last_before(3, Depth::Newest).0, Some(2));
    write(&kv, |batch| batch.put(vec![DATED, 1, 5], "value"));
    assert_eq!(last_before(9, Depth::Newest), (Some(5), 0));
    write(&kv, |batch| batch.delete_range(vec![DATED, 1], vec![DATED, 2]));
    assert_eq!(last_before(9, Depth::Newest).0, None);
}

#[test]
fn recent_rows_are_those_in_memory_and_in_the_newest_files_that_fit() {
    let (disk, kv) = layered(|_, _| {});
    let two = files(&disk).iter().rev().take(2).map(|name| bytes_of(&disk, name).len() as u64).sum();
    write(&kv, |batch| batch.put(vec![DATED, 1, 5], "value"));
    assert_eq!(rows_from(&disk, &kv, 0, Depth::Recent(0)), (vec![5], 0));
    assert_eq!(rows_from(&disk, &kv, 0, Depth::Recent(two - 1)), (vec![4, 5], 2));
    assert_eq!(rows_from(&disk, &kv, 0, Depth::Recent(two)), (vec![3, 4, 5], 4));
}
