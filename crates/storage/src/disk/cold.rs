//! Reads that the page cache cannot answer. See `docs/rfd/0026-cold-reads.md`.
//!
//! Tasks read the store as if it were memory. A store that has outgrown the memory would stop a worker thread for each block,
//! and with it the shards and connections that have nothing to do with that block.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU32, Ordering};

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// So many more reads are announced for each that the page cache could not answer. They cost about what a slow device does once.
const ANNOUNCEMENTS_PER_MISS: u32 = 128;
const ANNOUNCEMENTS_MAX: u32 = 1 << 16;
/// One of so many announced places is looked at: where all are read ahead in time, no read would ever miss.
const SAMPLE: u32 = 64;

/// Threads that wait for the device while others do their work. Each has a stack, and a cache of the allocator.
static ASIDE: Semaphore = Semaphore::const_new(64);

/// Whether the files of a directory are worth reading ahead. While the page cache has them all that is up to a seventh of a wake-up, for nothing.
#[derive(Debug, Default)]
pub(super) struct Misses {
    announcements_left: AtomicU32,
    places: AtomicU32,
}

impl Misses {
    pub(super) fn take_announcement(&self) -> bool {
        self.announcements_left.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_ok()
    }

    /// Like [`FileExt::read_at`]. If the device has to be waited for, only the calling task does.
    pub(super) fn read_at(&self, file: &File, offset: u64, buf: &mut [u8]) -> io::Result<usize> {
        let read = match system::read_cached(file, offset, buf) {
            Ok(read) if read > 0 => return Ok(read),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => aside(|| file.read_at(buf, offset)),
            // Not all file systems can tell, and Linux 5.9 and 5.10 take what they lack for the end of the file.
            _ => file.read_at(buf, offset),
        }?;
        if read > 0 {
            self.note(1);
        }
        Ok(read)
    }

    pub(super) fn read_ahead(&self, file: &File, offset: u64, len: u64) {
        let is_sample = self.places.fetch_add(1, Ordering::Relaxed).is_multiple_of(SAMPLE);
        if is_sample && !matches!(system::read_cached(file, offset, &mut [0]), Ok(1)) {
            self.note(SAMPLE);
        }
        system::read_ahead(file, offset, len);
    }

    fn note(&self, misses: u32) {
        let more = |left: u32| ANNOUNCEMENTS_MAX.min(left + misses * ANNOUNCEMENTS_PER_MISS);
        self.announcements_left.update(Ordering::Relaxed, Ordering::Relaxed, more);
    }
}

/// Runs a call that waits for the disk without holding up other tasks of a server. A
/// simulation has one thread and no disk to wait for, so there it just runs.
pub fn blocking<T>(call: impl FnOnce() -> T) -> T {
    if has_workers() { tokio::task::block_in_place(call) } else { call() }
}

fn has_workers() -> bool {
    Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread)
}

fn aside<T>(wait: impl FnOnce() -> T) -> T {
    if !has_workers() {
        return wait();
    }
    let began = Instant::now();
    let done = match ASIDE.try_acquire() {
        Ok(_place) => tokio::task::block_in_place(wait),
        Err(_) => wait(),
    };
    metrics::STORE_COLD_READ_SECONDS.record([], began.elapsed());
    done
}

#[cfg(target_os = "linux")]
mod system {
    use std::fs::File;
    use std::io::{self, IoSliceMut};
    use std::num::NonZeroU64;

    use rustix::fs::{Advice, fadvise};
    use rustix::io::{ReadWriteFlags, preadv2};

    pub(super) fn read_cached(file: &File, offset: u64, buf: &mut [u8]) -> io::Result<usize> {
        Ok(preadv2(file, &mut [IoSliceMut::new(buf)], offset, ReadWriteFlags::NOWAIT)?)
    }

    pub(super) fn read_ahead(file: &File, offset: u64, len: u64) {
        // No length would mean all the rest.
        if let len @ Some(_) = NonZeroU64::new(len) {
            // If it fails, so will the read.
            let _ = fadvise(file, offset, len, Advice::WillNeed);
        }
    }
}

#[cfg(not(target_os = "linux"))]
mod system {
    use std::fs::File;
    use std::io;

    pub(super) fn read_cached(_: &File, _: u64, _: &mut [u8]) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(super) fn read_ahead(_: &File, _: u64, _: u64) {}
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::sync_channel;
    use std::time::Duration;

    use tokio::runtime::Builder;
    use tokio::task::JoinSet;

    use super::*;

    #[test]
    fn other_tasks_of_a_worker_go_on_while_one_waits() {
        let runtime = Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let ((begin, begun), (answer, device)) = (tokio::sync::oneshot::channel(), sync_channel(1));
        runtime.block_on(async {
            let mut tasks = JoinSet::new();
            tasks.spawn(async move {
                begin.send(()).unwrap();
                aside(|| device.recv_timeout(Duration::from_mins(1))).expect("the other task had no thread");
            });
            tasks.spawn(async move {
                begun.await.unwrap();
                answer.send(()).unwrap();
            });
            tasks.join_all().await;
        });
    }

    /// The page cache has nothing of a place behind the end, on any file system.
    #[test]
    fn announcements_go_on_for_as_long_as_some_are_of_use() {
        let (misses, file) = (Misses::default(), tempfile::tempfile().unwrap());
        assert_eq!(misses.read_at(&file, 0, &mut [0]).unwrap(), 0);
        assert!(!misses.take_announcement(), "the end of a file is no miss");
        let take_all = || (0..2 * ANNOUNCEMENTS_MAX).filter(|_| misses.take_announcement()).count() as u32;
        misses.note(1);
        assert_eq!(take_all(), 128, "a kernel drops a page now and then, whatever its room");
        misses.note(1);
        for _ in 0..2 * ANNOUNCEMENTS_MAX {
            assert!(misses.take_announcement());
            misses.read_ahead(&file, 0, 1);
        }
        assert!((ANNOUNCEMENTS_MAX - SAMPLE..=ANNOUNCEMENTS_MAX).contains(&take_all()));
    }

    #[tokio::test]
    async fn a_runtime_without_workers_just_waits() {
        assert_eq!(aside(|| 7), 7);
    }
}
