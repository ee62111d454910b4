//! The writer as a thread, on a real directory, under many submitters.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::sync_channel;
use std::sync::{Arc, Barrier};
use std::time::Duration;

use bytes::Bytes;
use storage::{MemoryDisk, RealDisk, Wal, WalConfig};
use tokio::time::Instant;

use crate::observed::Observed;
use crate::random::Random;
use crate::wal_basics::{check_entries, entries};

fn config() -> WalConfig {
    WalConfig { segment_bytes: 256 << 10, batch_bytes_max: 64 << 10, tail_bytes_max: 32 << 10, sync: true }
}

#[test]
fn submitters_on_many_threads() {
    const GROUPS: u64 = 8;
    const ENTRIES: u64 = 300;
    const KEPT: u64 = 40;
    let directory = tempfile::tempdir().unwrap();
    let open = || Wal::open(Arc::new(RealDisk::open(directory.path()).unwrap()), config()).unwrap();
    let wal = open();
    let writer = wal.spawn_writer_thread().unwrap();
    let start = Barrier::new(GROUPS as usize);
    std::thread::scope(|scope| {
        for group in 0..GROUPS {
            let (wal, start) = (&wal, &start);
            scope.spawn(move || {
                start.wait();
                let log = wal.group(group);
                let durable = Arc::new(AtomicU64::new(0));
                let (all, wait) = sync_channel(1);
                for index in 1..=ENTRIES {
                    let (durable, all) = (durable.clone(), all.clone());
                    let done = Box::new(move |result: Result<(), _>| {
                        result.unwrap();
                        assert_eq!(durable.fetch_add(1, Ordering::Relaxed) + 1, index);
                        if index == ENTRIES {
                            all.send(()).unwrap();
                        }
                    });
                    log.append(entries(index..index + 1, 400), done);
                    if index > KEPT && index % 10 == 0 {
                        log.purge(index - KEPT, Bytes::new(), Box::new(|result| result.unwrap()));
                        let (first, last) = log.bounds().unwrap();
                        assert_eq!((first, last), (index - KEPT + 1, index));
                        assert_eq!(log.read(first..last + 1, usize::MAX).unwrap(), entries(first..last + 1, 400));
                    }
                }
                wait.recv().unwrap();
            });
        }
    });
    let stats = wal.stats();
    assert!(stats.syncs < stats.records, "{stats:?}");
    wal.shutdown();
    writer.join().unwrap();
    assert!(wal.stats().tail_bytes <= 32 << 10);
    drop(wal);
    let wal = open();
    for group in 0..GROUPS {
        check_entries(&wal.group(group), ENTRIES - KEPT + 1..ENTRIES + 1, 400);
    }
}

#[test]
fn an_idle_writer_wakes_up_for_each_submission() {
    let directory = tempfile::tempdir().unwrap();
    let wal = Wal::open(Arc::new(RealDisk::open(directory.path()).unwrap()), config()).unwrap();
    let writer = wal.spawn_writer_thread().unwrap();
    let (sender, receiver) = sync_channel(1);
    for index in 1..200 {
        let sender = sender.clone();
        wal.group(1).append(entries(index..index + 1, 10), Box::new(move |result| sender.send(result).unwrap()));
        receiver.recv().unwrap().unwrap();
    }
    assert_eq!(wal.stats().syncs, 199);
    wal.shutdown();
    writer.join().unwrap();
}

#[test]
fn the_next_segment_is_zeroed_as_the_log_grows() {
    const SEGMENT_BYTES: u64 = 4 << 20;
    const STEP_BYTES: u64 = 256 << 10;
    let directory = tempfile::tempdir().unwrap();
    let config = WalConfig { segment_bytes: SEGMENT_BYTES, ..config() };
    let wal = Wal::open(Arc::new(RealDisk::open(directory.path()).unwrap()), config).unwrap();
    let writer = wal.spawn_writer_thread().unwrap();
    let spare_bytes = || -> u64 {
        let files = std::fs::read_dir(directory.path()).unwrap().map(Result::unwrap);
        let spares = files.filter(|file| file.file_name().to_string_lossy().starts_with("spare-"));
        spares.map(|file| file.metadata().unwrap().len()).sum()
    };
    let (sender, receiver) = sync_channel(1);
    // Into the second segment, for about a quarter of it.
    for index in 1..=160 {
        let sender = sender.clone();
        wal.group(1).append(entries(index..index + 1, 32 << 10), Box::new(move |result| sender.send(result).unwrap()));
        receiver.recv().unwrap().unwrap();
        let due = (2 * wal.position().offset).next_multiple_of(STEP_BYTES).min(SEGMENT_BYTES);
        let begun = Instant::now();
        while spare_bytes() < due || due == SEGMENT_BYTES && wal.stats().zeroed_bytes < 2 * SEGMENT_BYTES {
            assert!(begun.elapsed() < Duration::from_secs(60), "{due} bytes are due after entry {index}");
            std::thread::yield_now();
        }
        assert_eq!(spare_bytes(), due, "after entry {index}");
    }
    assert_eq!((wal.position().segment, wal.stats().zeroed_bytes), (2, 2 * SEGMENT_BYTES), "the writer took that file");
    wal.shutdown();
    writer.join().unwrap();
    assert_eq!(spare_bytes(), 0, "what is unfinished is removed");
}

#[test]
fn a_log_that_has_outrun_the_zeros_goes_on_without_and_loses_nothing() {
    const ENTRY_BYTES: usize = 20 << 10;
    let disk = MemoryDisk::new();
    let (observed, begun, go_on) = Observed::holding_up("wal-preparer", disk.clone());
    let wal = Wal::open(observed, config()).unwrap();
    let writer = wal.spawn_writer_thread().unwrap();
    begun.recv().unwrap();
    let (sender, receiver) = sync_channel(1);
    let (zeroed, mut random) = (wal.stats().zeroed_bytes, Random::new(1));
    for index in 1..=40 {
        let sender = sender.clone();
        wal.group(1).append(entries(index..index + 1, ENTRY_BYTES), Box::new(move |done| sender.send(done).unwrap()));
        receiver.recv().unwrap().unwrap();
        let cut = disk.copy();
        cut.power_cut(&mut || random.next());
        check_entries(&Wal::open(Arc::new(cut), config()).unwrap().group(1), 1..index + 1, ENTRY_BYTES);
    }
    // One segment of 12 entries, and stopgaps of three.
    assert_eq!((wal.position().segment, wal.stats().zeroed_bytes), (11, zeroed));
    go_on.send(()).unwrap();
    wal.shutdown();
    writer.join().unwrap();
}
