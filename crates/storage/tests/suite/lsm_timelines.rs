//! Scans along timelines: what they find, whatever the files know of them, and what they cost.

use std::collections::BTreeSet;
use std::ops::{Bound, Range, RangeBounds as _};
use std::sync::Arc;

use storage::{Ahead, Batch, Disk as _, Kv, LsmConfig, LsmKv, MemoryDisk, PrefixExtractor, Scan};

use crate::random::Random;

/// Like the two lanes of wake-ups: one is a prefix, too.
const TIMELINES: [&[u8]; 2] = [b"pre", b"que"];
const PREFIXES: PrefixExtractor = PrefixExtractor {
    name: "timelines",
    prefix_of: |key| key.get(..3).filter(|prefix| *prefix != b"que"),
    is_read_alone: |_, _| true,
    is_timeline: |name| TIMELINES.contains(&&name[..]),
    ..PrefixExtractor::NONE
};
/// So many like ones are merged.
const FILES: u64 = 8;

/// Without a cache of blocks.
fn config() -> LsmConfig {
    LsmConfig { cache_bytes: 0, outlined_bytes_min: 0, has_thread: false, prefixes: PREFIXES, ..LsmConfig::default() }
}

fn open(disk: &MemoryDisk, config: LsmConfig) -> LsmKv {
    LsmKv::open(Arc::new(disk.clone()), config).unwrap()
}

fn key(timeline: &[u8], time: u64) -> Vec<u8> {
    [timeline, &time.to_be_bytes(), b"and the name of its run"].concat()
}

fn remove_outlines(disk: &MemoryDisk) {
    disk.list().unwrap().iter().filter(|name| name.ends_with(".outline")).for_each(|name| disk.remove(name).unwrap());
}

/// What keeps the next file from being merged with later ones.
fn add_ballast(kv: &LsmKv, random: &mut Random) {
    let mut ballast = Batch::default();
    ballast.put("ballast", random.bytes(1 << 20));
    kv.write(ballast).unwrap();
}

/// One more file. Like that of a node, it has deleted ranges elsewhere.
fn flush(kv: &LsmKv, put: Range<u64>, deleted: Range<u64>) {
    let mut batch = Batch::default();
    batch.delete_range(key(b"run", 0), key(b"run", 1));
    batch.put(key(b"run", 0), "value");
    for timeline in TIMELINES {
        put.clone().for_each(|time| {
            batch.put(key(timeline, time), time.wrapping_mul(0x9E37_79B9_7F4A_7C15).to_le_bytes().repeat(2))
        });
        deleted.clone().for_each(|time| batch.delete(key(timeline, time)));
    }
    kv.write(batch).and_then(|()| kv.checkpoint()).unwrap();
}

/// The blocks that a store which was just opened reads for the first row of each timeline, which has this time; and those of them that were not announced.
fn reads_for_first(disk: &MemoryDisk, time: u64) -> [u64; 2] {
    let kv = open(disk, config());
    let before = [disk.reads(), disk.unannounced_reads()];
    for timeline in TIMELINES {
        kv.read_ahead(Ahead::From(timeline));
        assert_eq!(kv.scan(&Scan::prefix(timeline, 1)).unwrap()[0].0, key(timeline, time));
    }
    [disk.reads() - before[0], disk.unannounced_reads() - before[1]].map(|reads| reads.div_ceil(TIMELINES.len() as u64))
}

#[test]
fn the_first_row_costs_the_file_that_has_it_and_no_other() {
    let disk = MemoryDisk::new();
    let kv = open(&disk, config());
    (1..FILES).for_each(|file| flush(&kv, 1_000 * file..1_000 * (file + 1), 0..0));
    drop(kv);
    let [reads, unannounced] = reads_for_first(&disk, 1_000);
    assert!(reads <= 2 && unannounced < reads, "{reads} reads, {unannounced} of them unannounced");
    remove_outlines(&disk);
    assert!(reads_for_first(&disk, 1_000)[0] >= FILES - 1);
}

#[test]
fn it_costs_the_same_however_many_were_deleted_before_it() {
    const ROWS: u64 = 200_000;
    for each in [100, 3_000] {
        let disk = MemoryDisk::new();
        let kv = open(&disk, config());
        flush(&kv, 0..ROWS, 0..0);
        (0..FILES)
            .for_each(|file| flush(&kv, ROWS + 10 * file..ROWS + 10 * (file + 1), each * file..each * (file + 1)));
        drop(kv);
        let [reads, unannounced] = reads_for_first(&disk, each * FILES);
        assert!(reads <= 2 && unannounced < reads, "{reads} reads, {unannounced} of them unannounced");
        remove_outlines(&disk);
        let without = reads_for_first(&disk, each * FILES)[0];
        assert!(without > each / 20, "{without} reads");
    }
}

#[test]
fn files_whose_deletions_a_scan_has_left_behind_are_not_read_until_their_values_come() {
    let disk = MemoryDisk::new();
    let kv = open(&disk, config());
    flush(&kv, 0..10_000, 0..0);
    (1..FILES - 1).for_each(|file| flush(&kv, 10_000 + 100 * file..10_100 + 100 * file, 100 * file - 100..100 * file));
    for timeline in TIMELINES {
        let before = disk.reads();
        assert_eq!(kv.scan(&Scan::range(key(timeline, 5_000), key(timeline, u64::MAX), 1)).unwrap().len(), 1);
        assert!(disk.reads() - before <= 2, "{} reads", disk.reads() - before);
    }
}

#[test]
fn a_read_that_fails_in_the_search_for_a_front_ends_the_merge_and_leaves_nothing_of_it() {
    const EACH: u64 = 10;
    let before = MemoryDisk::new();
    let kv = open(&before, config());
    add_ballast(&kv, &mut Random::new(0));
    flush(&kv, 0..2_000, 0..0);
    (1..FILES).for_each(|file| flush(&kv, 0..0, EACH * (file - 1)..EACH * file));
    drop(kv);
    // The reads of one more flush and its merge, of which one may fail, and the files that there are then.
    let merge = |config, failing: Option<u64>| {
        let disk = before.copy();
        let kv = open(&disk, config);
        let reads = disk.reads();
        failing.inspect(|number| disk.fail_read(reads + number));
        flush(&kv, 0..0, EACH * (FILES - 1)..EACH * FILES);
        let (reads, names) = (disk.reads() - reads, disk.list().unwrap());
        for kv in [kv, open(&disk.copy(), config)] {
            for timeline in TIMELINES {
                assert_eq!(kv.scan(&Scan::prefix(timeline, 1)).unwrap()[0].0, key(timeline, EACH * FILES));
            }
        }
        (reads, names.iter().filter(|name| name.ends_with(".sst")).count() as u64)
    };
    // All reads, and those of them that end the merge. The others only estimate garbage.
    let [with, without] = [config(), LsmConfig { front_deletions_min: u32::MAX, ..config() }].map(|config| {
        let (reads, files) = merge(config, None);
        assert_eq!(files, 2);
        let left: Vec<_> = (1..=reads).map(|number| merge(config, Some(number)).1).collect();
        assert!(left.iter().all(|files| [2, FILES + 1].contains(files)), "{left:?}");
        (reads, left.iter().filter(|files| **files > 2).count() as u64)
    });
    assert!(with.0 > without.0 && with.0 - without.0 == with.1 - without.1, "{with:?} for {without:?}");
}

/// Some are shorter than a position, and many share one.
fn any_key(random: &mut Random, timeline: &[u8], time: u64) -> Vec<u8> {
    let mut key = [timeline, &(time << 8).to_be_bytes(), &[random.below(3) as u8]].concat();
    key.truncate(timeline.len() + 7 + random.below(3) as usize);
    key
}

/// Mostly as wake-ups come and go. But some are earlier than what was deleted, some stay, and ranges are deleted, too.
fn any_batch(random: &mut Random, model: &mut BTreeSet<Vec<u8>>, now: u64) -> Batch {
    let mut batch = Batch::default();
    for _ in 0..random.below(40) {
        let timeline = TIMELINES[random.below(2) as usize];
        let time = if random.below(40) == 0 { random.below(now + 1) } else { now + random.below(120) };
        let key = any_key(random, timeline, time);
        match random.below(150) {
            0 => {
                let (timeline, time) = (TIMELINES[random.below(2) as usize], time + random.below(9));
                let end = any_key(random, timeline, time);
                model.retain(|other| !(key <= *other && *other < end));
                batch.delete_range(key, end);
            }
            1..70 => {
                model.insert(key.clone());
                // Or all files would be garbage, and cleaned at once.
                batch.put(key, random.bytes(300));
            }
            chance => {
                let first = model.range(timeline.to_vec()..).nth(usize::from(chance % 8 == 0));
                let key = if chance < 80 { key } else { first.cloned().unwrap_or(key) };
                model.remove(&key);
                batch.delete(key);
            }
        }
    }
    batch
}

#[test]
fn scans_find_what_a_set_has_also_after_outlines_were_lost() {
    for seed in 0..40 {
        let (disk, mut random, mut model) = (MemoryDisk::new(), Random::new(seed), BTreeSet::new());
        let config = LsmConfig { front_deletions_min: 1 + (seed % 3) as u32, ..config() };
        let mut kv = open(&disk, config);
        add_ballast(&kv, &mut random);
        for now in 0..150 {
            kv.write(any_batch(&mut random, &mut model, now)).unwrap();
            if random.below(4) > 0 {
                kv.checkpoint().unwrap();
                if now % 10 == 9 {
                    drop(kv);
                    if random.below(5) == 0 {
                        remove_outlines(&disk);
                    }
                    kv = open(&disk, config);
                }
            }
            for timeline in TIMELINES {
                let times = [random.below(now + 1), now + random.below(120)];
                let [start, end] = times.map(|time| any_key(&mut random, timeline, time));
                let (whole, limit) = (Scan::prefix(timeline, usize::MAX), 1 + random.below(30) as usize);
                let part = Scan::between(Bound::Excluded(start.into()), Bound::Included(end.into()), limit);
                for scan in [whole, part] {
                    let bounds = (scan.start.clone().map(Vec::from), scan.end.clone().map(Vec::from));
                    let wanted = model.iter().filter(|key| bounds.contains(*key)).take(scan.limit);
                    assert!(
                        kv.scan(&scan).unwrap().iter().map(|(key, _)| &key[..]).eq(wanted.map(Vec::as_slice)),
                        "seed {seed} at {now}: {scan:?}"
                    );
                }
            }
        }
    }
}
