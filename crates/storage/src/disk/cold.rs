//! Reads that the page cache cannot answer. See `docs/rfd/0026-cold-reads.md`.
//!
//! Tasks read the store as if it were memory. A store that has outgrown the memory would stop a worker thread for each block,
//! and with it the shards and connections that have nothing to do with that block.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;
use tokio::time::Instant;

pub(super) use self::system::read_ahead;

/// Threads that wait for the device while others do their work. Each has a stack, and a cache of the allocator.
static ASIDE: Semaphore = Semaphore::const_new(64);

/// Like [`FileExt::read_at`]. If the device has to be waited for, only the calling task does.
pub(super) fn read_at(file: &File, offset: u64, buf: &mut [u8]) -> io::Result<usize> {
    match system::read_cached(file, offset, buf) {
        Ok(read) if read > 0 => Ok(read),
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => aside(|| file.read_at(buf, offset)),
        // Not all file systems can tell, and Linux 5.9 and 5.10 take what they lack for the end of the file.
        _ => file.read_at(buf, offset),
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

    pub(in crate::disk) fn read_ahead(file: &File, offset: u64, len: u64) {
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

    pub(in crate::disk) fn read_ahead(_: &File, _: u64, _: u64) {}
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

    #[tokio::test]
    async fn a_runtime_without_workers_just_waits() {
        assert_eq!(aside(|| 7), 7);
    }
}
