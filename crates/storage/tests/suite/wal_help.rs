//! Threads that write the log in place of its writer.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::thread::{self, JoinHandle, ThreadId};
use std::time::Duration;

use storage::{GroupId, HelpConfig, Helper, MemoryDisk, Wal, WalConfig, WalError};
use tokio::time::Instant;

use crate::wal_basics::{check_entries, entries};

/// Only for a test that fails.
const PATIENCE: Duration = Duration::from_secs(60);
/// No disk is too slow, and the writer does not look by itself.
const ALWAYS: HelpConfig = HelpConfig { sync_max: Duration::MAX, look: Duration::from_hours(1) };
const SMALL: usize = 400;

/// Who has called a completion, and with what.
type Done = (ThreadId, Result<(), WalError>);

fn config() -> WalConfig {
    WalConfig { segment_bytes: 128 << 10, ..WalConfig::default() }
}

fn open() -> (MemoryDisk, Wal, JoinHandle<()>) {
    let disk = MemoryDisk::new();
    let wal = Wal::open(Arc::new(disk.clone()), config()).unwrap();
    let writer = wal.spawn_writer_thread().unwrap();
    (disk, wal, writer)
}

fn append(wal: &Wal, group: GroupId, len: usize) -> Receiver<Done> {
    let (log, (done, is_done)) = (wal.group(group), channel());
    let index = log.bounds().map_or(1, |(_, last)| last + 1);
    let done = Box::new(move |result| done.send((thread::current().id(), result)).unwrap());
    log.append(entries(index..index + 1, len), done);
    is_done
}

/// Helps until that is durable, and says whether this thread has written it.
fn is_helped(helper: &Helper, is_done: &Receiver<Done>) -> bool {
    let begun = Instant::now();
    loop {
        helper.help();
        if let Ok((by, result)) = is_done.try_recv() {
            result.unwrap();
            return by == thread::current().id();
        }
        assert!(begun.elapsed() < PATIENCE, "it is never written");
        thread::yield_now();
    }
}

/// The writer dozes when this returns.
fn until_helped(wal: &Wal, config: HelpConfig) -> Helper {
    let (helper, begun) = (wal.helper(config), Instant::now());
    while !is_helped(&helper, &append(wal, 0, SMALL)) {
        assert!(begun.elapsed() < PATIENCE, "the writer takes no help");
    }
    helper
}

fn is_written_by_the_writer(is_done: &Receiver<Done>, writer: &JoinHandle<()>) -> bool {
    is_done.recv_timeout(PATIENCE) == Ok((writer.thread().id(), Ok(())))
}

#[test]
fn what_a_helper_has_completed_survives_a_power_cut() {
    let (disk, wal, _writer) = open();
    let helper = until_helped(&wal, ALWAYS);
    // Over the ends of several segments.
    let helped = (0..1000).filter(|_| is_helped(&helper, &append(&wal, 1, SMALL))).count();
    assert!(helped < 1000, "a new segment is the writer's");
    let helper = until_helped(&wal, ALWAYS);
    let is_done = append(&wal, 1, SMALL);
    assert!(is_done.try_recv().is_err(), "nobody was woken");
    is_helped(&helper, &is_done);
    let after = disk.copy();
    after.power_cut(&mut || 0);
    check_entries(&Wal::open(Arc::new(after), config()).unwrap().group(1), 1..1002, SMALL);
    wal.shutdown();
}

#[test]
fn a_slow_disk_gets_no_help() {
    let (_, wal, writer) = open();
    until_helped(&wal, ALWAYS);
    let helper = wal.helper(HelpConfig { sync_max: Duration::ZERO, ..ALWAYS });
    assert!((0..100).all(|_| !is_helped(&helper, &append(&wal, 1, SMALL))));
    wal.shutdown();
    writer.join().unwrap();
}

#[test]
fn the_writer_is_woken_for_much_and_when_help_is_declined_and_for_the_end() {
    let (_, wal, writer) = open();
    until_helped(&wal, ALWAYS);
    assert!(is_written_by_the_writer(&append(&wal, 1, 33 << 10), &writer));

    let helper = until_helped(&wal, ALWAYS);
    let is_done = append(&wal, 2, SMALL);
    helper.decline();
    assert!(is_written_by_the_writer(&is_done, &writer));
    assert!(is_written_by_the_writer(&append(&wal, 2, SMALL), &writer), "it dozes no more");

    until_helped(&wal, ALWAYS);
    let is_done = append(&wal, 2, SMALL);
    wal.shutdown();
    assert!(is_written_by_the_writer(&is_done, &writer));
    writer.join().unwrap();
}

#[test]
fn the_writer_looks_for_what_no_helper_comes_for() {
    let (_, wal, writer) = open();
    until_helped(&wal, HelpConfig { look: Duration::from_millis(50), ..ALWAYS });
    assert!(is_written_by_the_writer(&append(&wal, 1, SMALL), &writer));
    wal.shutdown();
}

#[test]
fn a_write_that_fails_under_a_helper_stops_the_log() {
    let (disk, wal, writer) = open();
    let helper = until_helped(&wal, ALWAYS);
    disk.set_read_only(true);
    let is_done = append(&wal, 1, SMALL);
    helper.help();
    assert!(is_done.recv_timeout(PATIENCE).unwrap().1.is_err());
    writer.join().unwrap();
    disk.set_read_only(false);
    assert!(matches!(append(&wal, 2, SMALL).try_recv(), Ok((_, Err(WalError::Stopped(_))))));
}

#[test]
fn a_panic_under_a_helper_stops_the_log_and_not_the_helper() {
    let (_, wal, writer) = open();
    let helper = until_helped(&wal, ALWAYS);
    let helping = thread::current().id();
    wal.group(1).append(entries(1..2, SMALL), Box::new(move |_| assert_ne!(thread::current().id(), helping)));
    helper.help();
    writer.join().unwrap();
    assert!(matches!(append(&wal, 2, SMALL).try_recv(), Ok((_, Err(WalError::Stopped(_))))));
}

#[test]
fn helpers_on_many_threads_and_the_writer_take_turns() {
    const GROUPS: u64 = 4;
    const ENTRIES: u64 = 500;
    let (disk, wal, writer) = open();
    thread::scope(|scope| {
        for group in 1..=GROUPS {
            let wal = &wal;
            scope.spawn(move || {
                let helper = wal.helper(HelpConfig { look: Duration::from_micros(100 * group), ..ALWAYS });
                for number in 0..ENTRIES {
                    let is_done = append(wal, group, SMALL);
                    if number % 50 == 0 {
                        helper.decline();
                    }
                    is_helped(&helper, &is_done);
                }
            });
        }
    });
    wal.shutdown();
    writer.join().unwrap();
    let wal = Wal::open(Arc::new(disk), config()).unwrap();
    (1..=GROUPS).for_each(|group| check_entries(&wal.group(group), 1..ENTRIES + 1, SMALL));
}
