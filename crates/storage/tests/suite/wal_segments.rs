//! Segments come and go: rolling, recycling, cleaning, records of unusual size.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use storage::{Disk, LogEntry, MemoryDisk, MetaKey, OpenMode, Wal, WalConfig, WalError};

use crate::random::Random;
use crate::wal_basics::{Bench, check_entries, entries, with_writer};

fn config() -> WalConfig {
    WalConfig { segment_bytes: 8192, batch_bytes_max: 4096, tail_bytes_max: 4096, sync: true }
}

fn segments(disk: &dyn Disk) -> usize {
    disk.list().unwrap().iter().filter(|name| name.ends_with(".wal")).count()
}

async fn settled(bench: &Bench) {
    while bench.wal.stats().queue_bytes > 0 {
        tokio::task::yield_now().await;
    }
}

#[test]
fn purged_segments_are_recycled() {
    let disk = with_writer(Bench::new(&config()), async |bench| {
        let log = bench.wal.group(1);
        let mut files = std::collections::BTreeSet::new();
        for index in 1..500 {
            log.append(entries(index..index + 1, 500), bench.done());
            log.purge(index.saturating_sub(5), Bytes::from("m"), bench.done());
            settled(bench).await;
            files.insert(bench.disk.list().unwrap().len());
        }
        assert!(files.last().is_some_and(|most| *most <= 4), "{files:?}");
        assert!(bench.results().iter().all(Result::is_ok));
    });
    assert!(disk.list().unwrap().iter().any(|name| name.starts_with("spare-")), "{:?}", disk.list());
    let bench = Bench::open(disk, &config());
    check_entries(&bench.wal.group(1), 495..500, 500);
    assert!(bench.wal.stats().segments <= 3);
}

#[test]
fn many_segments_go_with_one_sync_and_any_of_them_may_come_back() {
    const LAST: u64 = 499;
    let disk = with_writer(Bench::new(&config()), async |bench| {
        (1..=LAST).for_each(|index| bench.wal.group(1).append(entries(index..index + 1, 500), bench.done()));
    });
    let before = disk.copy();
    let disk = with_writer(Bench::open(disk, &config()), async |bench| {
        let syncs = bench.disk.syncs();
        bench.wal.group(1).purge(LAST - 1, Bytes::new(), bench.done());
        settled(bench).await;
        assert!(segments(&before) > segments(&bench.disk) + 10);
        assert_eq!(bench.disk.syncs() - syncs, 3, "the purge, the manifest, the directory");
    });
    let (name, left) = ("0000000000000002.wal", segments(&disk));
    let old = before.open(name, OpenMode::Existing).unwrap();
    let mut bytes = vec![0; old.len().unwrap() as usize];
    old.read_at(0, &mut bytes).unwrap();
    disk.open(name, OpenMode::CreateNew).unwrap().write_at(0, &bytes).unwrap();
    let bench = Bench::open(disk, &config());
    check_entries(&bench.wal.group(1), LAST..LAST + 1, 500);
    assert_eq!(segments(&bench.disk), left);
}

/// Entries go when there was a checkpoint, and then those of several segments; or one after the other, but what an idle
/// group has in the oldest segment holds all that follow until it has moved.
#[test]
fn a_log_that_does_not_grow_zeroes_no_more_segments() {
    for (purges_every, has_idle_group) in [(45, false), (1, true)] {
        with_writer(Bench::new(&config()), async |bench| {
            if has_idle_group {
                bench.wal.group(7).save_meta(MetaKey::Vote, Bytes::from("vote"), bench.done());
            }
            let log = bench.wal.group(1);
            let (mut zeroed, mut files) = (Vec::new(), 0);
            for index in 1..1000 {
                log.append(entries(index..index + 1, 500), bench.done());
                if index % purges_every == 0 {
                    log.purge(index.saturating_sub(10), Bytes::from("m"), bench.done());
                }
                settled(bench).await;
                zeroed.push(bench.wal.stats().zeroed_bytes);
                files = files.max(bench.disk.list().unwrap().len());
            }
            assert_eq!(zeroed[300], zeroed[998], "{purges_every} {has_idle_group}: {zeroed:?}");
            assert!(files <= 7, "{purges_every} {has_idle_group}: {files} files");
            assert!(bench.results().iter().all(Result::is_ok));
        });
    }
}

/// Else what was begun and not finished would be what fills the disk.
#[test]
fn an_unfinished_spare_leaves_nothing_behind() {
    let disk = MemoryDisk::new();
    disk.set_capacity(Some(4096));
    let opened = Wal::open(Arc::new(disk.clone()), config());
    assert!(matches!(opened, Err(WalError::Io { operation: "preallocate", .. })), "{opened:?}");
    let left = disk.list().unwrap();
    assert!(left.iter().all(|name| !name.starts_with("spare-")), "{left:?}");
    assert!(disk.used() < 4096, "{} bytes in {left:?}", disk.used());
    disk.set_capacity(Some(2 * 8192));
    Wal::open(Arc::new(disk), config()).unwrap();
}

#[test]
fn an_idle_group_does_not_pin_old_segments() {
    let disk = with_writer(Bench::new(&config()), async |bench| {
        bench.wal.group(7).append(entries(1..20, 200), bench.done());
        bench.wal.group(7).save_meta(MetaKey::Vote, Bytes::from("vote"), bench.done());
        bench.wal.group(7).purge(2, Bytes::from("two"), bench.done());
        bench.wal.group(8).save_meta(MetaKey::Vote, Bytes::from("only a vote"), bench.done());
        let log = bench.wal.group(1);
        let mut most = 0;
        for index in 1..600 {
            log.append(entries(index..index + 1, 500), bench.done());
            log.purge(index.saturating_sub(5), Bytes::from("m"), bench.done());
            settled(bench).await;
            most = most.max(segments(&bench.disk));
        }
        assert!(most <= 8, "{most} segments of 8 KiB for 5 KiB of live data");
        let stats = bench.wal.stats();
        assert!(stats.moved_bytes > 0 && stats.moved_bytes < stats.bytes, "{stats:?}");
        check_entries(&bench.wal.group(7), 3..20, 200);
    });
    let bench = Bench::open(disk, &config());
    check_entries(&bench.wal.group(7), 3..20, 200);
    assert_eq!(bench.wal.group(7).meta(MetaKey::Vote), Some(Bytes::from("vote")));
    assert_eq!(bench.wal.group(7).meta(MetaKey::Purged), Some(Bytes::from("two")));
    assert_eq!(bench.wal.group(8).meta(MetaKey::Vote), Some(Bytes::from("only a vote")));
    check_entries(&bench.wal.group(1), 595..600, 500);
    // Moved entries are as good as others.
    bench.wal.group(7).append(entries(20..25, 200), bench.done());
    bench.wal.group(7).truncate(22, bench.done());
    bench.wal.group(7).purge(10, Bytes::from("ten"), bench.done());
    let bench = bench.reopen(&config());
    check_entries(&bench.wal.group(7), 11..22, 200);
}

/// Each segment that it held would be zeroed once, and read at every start.
#[test]
fn an_idle_group_with_little_in_the_log_makes_it_no_longer() {
    let most = |has_idle_group| {
        let mut most = 0;
        with_writer(Bench::new(&config()), async |bench| {
            if has_idle_group {
                bench.wal.group(7).save_meta(MetaKey::Vote, Bytes::from("vote"), bench.done());
            }
            let log = bench.wal.group(1);
            for index in 1..600 {
                log.append(entries(index..index + 1, 500), bench.done());
                log.purge(index.saturating_sub(40), Bytes::from("m"), bench.done());
                settled(bench).await;
                most = most.max(segments(&bench.disk));
            }
            let stats = bench.wal.stats();
            assert!(stats.moved_bytes < stats.bytes / 16, "{stats:?}");
        });
        most
    };
    assert_eq!([false, true].map(most), [5, 5]);
}

/// Room is sought for a record as it is before it is packed, so that large ones leave their segments all but empty. They
/// would leave the next ones so, too.
#[test]
fn entries_that_all_live_stay_where_they_are() {
    for len in [3000, 5000, 8000, 20_000] {
        let bench = Bench::new(&config());
        bench.wal.pack_entries();
        bench.disk.set_sync_latency(Duration::from_millis(1));
        let append = async |bench: &Bench, indexes: Range<u64>| {
            indexes.for_each(|index| bench.wal.group(1).append(entries(index..index + 1, len), bench.done()));
            comes_to_rest(bench).await;
            assert_eq!(bench.wal.stats().moved_bytes, 0, "of entries of {len} bytes");
        };
        let disk = with_writer(bench, async |bench| append(bench, 1..100).await);
        with_writer(Bench::open(disk, &config()), async |bench| append(bench, 100..200).await);
    }
}

#[test]
fn segments_that_are_all_but_empty_are_a_gain_once_they_are_dead() {
    let bench = Bench::new(&config());
    bench.wal.pack_entries();
    with_writer(bench, async |bench| {
        bench.wal.group(7).append(entries(1..4, 50), bench.done());
        let log = bench.wal.group(1);
        for index in 1..200 {
            log.append(entries(index..index + 1, 7600), bench.done());
            log.purge(index, Bytes::from("m"), bench.done());
            settled(bench).await;
            assert!(segments(&bench.disk) <= 8, "after {index} entries: {:?}", bench.disk.list());
        }
        check_entries(&bench.wal.group(7), 1..4, 50);
    });
}

#[test]
fn moving_ends_whatever_the_records_are_like() {
    let moved = (0..100).map(|seed| {
        let (bench, mut random) = (Bench::new(&config()), Random::new(seed));
        bench.wal.pack_entries();
        bench.disk.set_sync_latency(Duration::from_millis(1));
        let wal = bench.wal.clone();
        with_writer(bench, async |bench| {
            let (len_max, noise_max) = (1 << (6 + random.below(10)), 1 << random.below(16));
            let mut nexts = [1; 3];
            for _ in 0..200 {
                let group = random.below(3);
                let (log, next) = (bench.wal.group(group), &mut nexts[group as usize]);
                let len = random.below(len_max);
                let noise = random.below(noise_max).min(len);
                let mut payload = random.bytes(noise as usize);
                payload.resize(len as usize, 0);
                log.append(vec![LogEntry { index: *next, payload: payload.into() }], bench.done());
                // The first keeps everything, as for a follower that is away.
                if group > 0 && random.below(4 * group) == 0 {
                    log.purge(*next, Bytes::from("m"), bench.done());
                }
                *next += 1;
                comes_to_rest(bench).await;
            }
        });
        wal.stats().moved_bytes
    });
    assert!(moved.filter(|bytes| *bytes > 0).count() > 10, "too little was moved to tell");
}

/// Else the rest would have to be read from the device, where the page cache has dropped it.
#[test]
fn a_write_fills_the_pages_that_it_is_the_first_to_reach() {
    const PAGE: usize = 4096;
    const LEN: usize = 12 * PAGE + 1024;
    let config = WalConfig { segment_bytes: LEN as u64, ..config() };
    let bench = Bench::new(&config);
    let file = bench.disk.open("0000000000000001.wal", OpenMode::Existing).unwrap();
    file.write_at(512, &vec![0xff; LEN - 512]).unwrap();
    let mut ends = Vec::new();
    let disk = with_writer(bench, async |bench| {
        for (index, len) in (1..).zip([100, 3396, 100, 100, 9000, 36_000]) {
            bench.wal.group(1).append(entries(index..index + 1, len), bench.done());
            settled(bench).await;
            let (end, mut bytes) = (bench.wal.position().offset as usize, vec![0; LEN + 1]);
            assert_eq!(file.read_at(0, &mut bytes).unwrap(), LEN);
            ends.push((end, end + bytes[end..LEN].iter().take_while(|byte| **byte == 0).count()));
        }
    });
    let expected = [(656, 656), (PAGE, PAGE), (4240, 2 * PAGE), (4384, 2 * PAGE), (13_432, 4 * PAGE), (49_480, LEN)];
    assert_eq!(ends, expected, "of the records, and of the zeros behind them");
    assert_eq!(Bench::open(disk, &config).wal.group(1).bounds(), Some((1, 6)));
}

/// On a disk whose syncs take a millisecond, of a clock that is paused.
async fn comes_to_rest(bench: &Bench) {
    tokio::time::sleep(Duration::from_secs(2)).await;
    let stats = bench.wal.stats();
    assert_eq!(stats.queue_bytes, 0, "the log writes although nobody asks for it: {stats:?}");
}

/// Moving goes on between two writes, and what it moves may be cut off by a call that waits
/// for the next one.
#[test]
fn a_group_is_moved_while_it_is_truncated() {
    let moved = (30..130).map(moved_while_truncated).max();
    assert!(moved > Some(0), "nothing was moved");
}

fn moved_while_truncated(steps: u64) -> u64 {
    let bench = Bench::new(&config());
    bench.disk.set_sync_latency(Duration::from_millis(5));
    let wal = bench.wal.clone();
    let disk = with_writer(bench, async |bench| {
        let idle = bench.wal.group(7);
        idle.append(entries(1..30, 50), bench.done());
        let log = bench.wal.group(1);
        for step in 1..=steps {
            log.append(entries(step..step + 1, 700), bench.done());
            log.purge(step.saturating_sub(3), Bytes::from("m"), bench.done());
            tokio::time::sleep(Duration::from_millis(2)).await;
            if step + 3 == steps {
                idle.truncate(20, bench.done());
                idle.append(entries(20..22, 10), bench.done());
            }
        }
    });
    let bench = Bench::open(disk, &config());
    let log = bench.wal.group(7);
    let expected = [entries(1..20, 50), entries(20..22, 10)].concat();
    assert_eq!(log.read(1..99, usize::MAX).unwrap(), expected);
    wal.stats().moved_bytes
}

#[test]
fn a_record_bigger_than_a_segment_gets_one_of_its_own() {
    let bench = Bench::new(&config());
    let log = bench.wal.group(1);
    log.append(entries(1..2, 10), bench.done());
    log.append(entries(2..4, 30_000), bench.done());
    log.append(entries(4..5, 10), bench.done());
    log.truncate(99, bench.done());
    log.append(entries(5..6, 20_000), bench.done());
    let bench = bench.reopen(&config());
    let log = bench.wal.group(1);
    for (range, len) in [(1..2, 10), (2..4, 30_000), (4..5, 10), (5..6, 20_000)] {
        assert_eq!(log.read(range.clone(), usize::MAX).unwrap(), entries(range, len));
    }
    log.purge(5, Bytes::new(), bench.done());
    let bench = bench.reopen(&config());
    assert_eq!(bench.disk.list().unwrap().iter().filter(|name| name.ends_with(".wal")).count(), 1);
}

#[test]
fn a_record_bigger_than_a_segment_leaves_the_spares_to_others() {
    with_writer(Bench::new(&config()), async |bench| {
        let log = bench.wal.group(1);
        let append = async |index, len| {
            log.append(entries(index..index + 1, len), bench.done());
            settled(bench).await;
        };
        for index in 1..100 {
            append(index, 500).await;
        }
        log.purge(99, Bytes::new(), bench.done());
        append(100, 30_000).await;
        let spares = bench.disk.list().unwrap().iter().filter(|name| name.starts_with("spare-")).count() as u64;
        let zeroed = bench.wal.stats().zeroed_bytes;
        for index in 101..101 + 13 * spares {
            append(index, 500).await;
        }
        assert!(spares > 1, "{spares}");
        assert_eq!(bench.wal.stats().zeroed_bytes, zeroed, "{spares} segments were there for that");
    });
}

#[test]
fn a_big_append_is_split_into_records_that_can_be_read_one_by_one() {
    let config = WalConfig { segment_bytes: 4 << 20, ..config() };
    let bench = Bench::new(&config);
    bench.wal.group(1).append(entries(1..1001, 1000), bench.done());
    let wal = bench.wal.clone();
    let bench = bench.reopen(&config);
    assert_eq!(wal.stats().records, 4);
    check_entries(&bench.wal.group(1), 1..1001, 1000);
}

#[test]
fn segments_of_another_size_are_read() {
    let bench = Bench::new(&config());
    bench.wal.group(1).append(entries(1..20, 500), bench.done());
    let bench = bench.reopen(&WalConfig { segment_bytes: 16_384, ..config() });
    bench.wal.group(1).append(entries(20..60, 500), bench.done());
    let bench = bench.reopen(&config());
    check_entries(&bench.wal.group(1), 1..60, 500);
}
