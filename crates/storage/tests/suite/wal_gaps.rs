//! While commits queue, syncs have gaps between them for a while after one that has served a crowd.

use std::time::Duration;

use storage::{Wal, WalConfig};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::wal_basics::{Bench, entries, with_writer};

const SMALL: usize = 100;
const CROWD: u64 = 12;

/// One entry for each of so many groups, in one sync. In milliseconds, how long that took.
async fn sync(wal: &Wal, groups: u64, bytes: usize) -> u128 {
    let began = Instant::now();
    let appends = (1..=groups).map(|group| {
        let (log, (done, is_done)) = (wal.group(group), oneshot::channel());
        let index = log.bounds().map_or(1, |(_, last)| last + 1);
        log.append(entries(index..index + 1, bytes), Box::new(|result| done.send(result).unwrap()));
        is_done
    });
    for is_done in appends.collect::<Vec<_>>() {
        is_done.await.unwrap().unwrap();
    }
    began.elapsed().as_millis()
}

/// How long so many syncs of one entry each take, behind one of `groups` whose commits have queued.
fn next(count: usize, (groups, bytes): (u64, usize), delay_millis: u64, sync_millis: u64) -> Vec<u128> {
    let bench = Bench::new(&WalConfig { segment_bytes: 4 << 20, ..WalConfig::default() });
    bench.disk.set_sync_latency(Duration::from_millis(sync_millis));
    let mut took = Vec::new();
    with_writer(bench, async |Bench { wal, .. }| {
        wal.group(1).note_delay(Duration::from_millis(delay_millis));
        wal.group(2).note_delay(Duration::ZERO);
        assert_eq!(sync(wal, groups, bytes).await, u128::from(sync_millis), "the first waits for nothing");
        for _ in 0..count {
            took.push(sync(wal, 1, SMALL).await);
        }
    });
    took
}

#[test]
fn a_gap_is_half_of_the_longest_delay_up_to_a_bound() {
    assert_eq!([0, 1, 6, 900].map(|delay| next(2, (CROWD, SMALL), delay, 0)), [[0, 0], [0, 0], [3, 3], [8, 8]]);
}

#[test]
fn gaps_end_a_while_after_the_crowd() {
    assert_eq!(next(15, (CROWD, SMALL), 900, 0), [[8; 13].as_slice(), &[0; 2]].concat());
}

#[test]
fn a_delay_counts_for_one_crowd() {
    with_writer(Bench::new(&WalConfig::default()), async |Bench { wal, .. }| {
        wal.group(1).note_delay(Duration::from_millis(6));
        for took in [0, 3, 0] {
            assert_eq!(sync(wal, CROWD, SMALL).await, took);
        }
    });
}

#[test]
fn there_is_none_behind_few_appends_or_many_bytes() {
    assert_eq!([(CROWD - 1, SMALL), (CROWD, 32 << 10)].map(|first| next(1, first, 900, 0)), [[0]; 2]);
}

#[test]
fn the_time_of_a_sync_is_a_part_of_its_gap() {
    assert_eq!([5, 10].map(|sync| next(2, (CROWD, SMALL), 900, sync)), [[8, 8], [10, 10]]);
}
