//! Files that wait to become segments: zeroed ones, prepared ahead by a thread of their own
//! where threads are allowed, and recycled ones.
//!
//! That thread keeps pace with the log. Zeroing a file in one go slows every commit for half a second, though a quiet
//! node needs the file only minutes later, or never. When the log outruns it, the writer goes on in a *stopgap*: a small file
//! that is not zeroed, and so slower to sync.

use std::mem;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};

use super::segment::io_error;
use super::{Shared, WalConfig, WalError};
use crate::disk::{Disk, OpenMode};

const PREFIX: &str = "spare-";
/// Zeros are synced in small steps: the device makes commits wait while it takes them. One that syncs a commit in
/// 0.2 ms took 4 ms beside steps of 2 MB, and 0.9 ms beside these.
const STEP_BYTES: u64 = 256 << 10;
/// Zeros for each byte of the log: the next file is ready when half of the head is used.
const PACE: u64 = 2;
/// So many stopgaps are as long as a segment.
const STOPGAPS_PER_SEGMENT: u64 = 4;

#[derive(Default)]
pub(super) struct Spares {
    ready: Mutex<Vec<String>>,
    /// The highest number in use.
    numbers: AtomicU64,
    head: Mutex<Head>,
    head_moved: Condvar,
    has_preparer: AtomicBool,
}

/// What the preparer knows of the segment that is being written.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Head {
    sequence: u64,
    /// Of the next file, so much is due.
    due_bytes: u64,
    /// The writer has ended.
    is_last: bool,
}

impl Spares {
    fn take(&self) -> Option<String> {
        lock(&self.ready).pop()
    }

    pub(super) fn count(&self) -> usize {
        lock(&self.ready).len()
    }

    pub(super) fn put_all(&self, names: impl IntoIterator<Item = String>) {
        for name in names {
            self.numbers.fetch_max(spare_number(&name).unwrap_or(0), Ordering::Relaxed);
            lock(&self.ready).push(name);
        }
    }

    /// Takes over a file that an earlier process left, if it is a whole one. That may have ended before its last sync.
    pub(super) fn adopt(&self, disk: &dyn Disk, name: String, config: &WalConfig) -> Result<(), WalError> {
        let file = disk.open(&name, OpenMode::Existing).map_err(|error| io_error("open", &name, &error))?;
        if file.len().map_err(|error| io_error("length", &name, &error))? == config.segment_bytes {
            if config.sync {
                file.sync_data().map_err(|error| io_error("sync", &name, &error))?;
            }
            self.put_all([name]);
        } else {
            self.numbers.fetch_max(spare_number(&name).unwrap_or(0), Ordering::Relaxed);
            disk.remove(&name).map_err(|error| io_error("remove", &name, &error))?;
        }
        Ok(())
    }

    pub(super) fn next_name(&self) -> String {
        format!("{PREFIX}{:08}", self.numbers.fetch_add(1, Ordering::Relaxed) + 1)
    }

    /// The log is at the segment `sequence`, which has `room` bytes left. The next one will have `len`.
    pub(super) fn follow(&self, sequence: u64, room: u64, len: u64) {
        let due_bytes = (PACE * len.saturating_sub(room)).next_multiple_of(STEP_BYTES).min(len);
        self.move_head(|head| Head { sequence, due_bytes, ..head });
    }

    /// Lets the preparer end.
    pub(super) fn dismiss_preparer(&self) {
        self.move_head(|head| Head { is_last: true, ..head });
    }

    fn move_head(&self, change: impl FnOnce(Head) -> Head) {
        let mut head = lock(&self.head);
        let moved = change(*head);
        if mem::replace(&mut *head, moved) != moved {
            self.head_moved.notify_one();
        }
    }

    /// `None` when the writer ends.
    fn wait_for(&self, is_there: impl Fn(&Head) -> bool) -> Option<Head> {
        let head = self.head_moved.wait_while(lock(&self.head), |head| !head.is_last && !is_there(head));
        Some(*head.unwrap_or_else(PoisonError::into_inner)).filter(|head| !head.is_last)
    }
}

impl Shared {
    /// The name and the length of a file for the next segment, which needs so many bytes.
    pub(super) fn take_spare(&self, needed: u64) -> Result<(String, u64), WalError> {
        let usual = self.config.segment_bytes;
        if let Some(name) = (needed <= usual).then(|| self.spares.take()).flatten() {
            Ok((name, usual))
        } else if self.spares.has_preparer.load(Ordering::Relaxed) {
            let len = needed.max(usual / STOPGAPS_PER_SEGMENT);
            Ok((self.create_stopgap(len)?, len))
        } else {
            let len = needed.max(usual);
            Ok((self.create_spare(len)?, len))
        }
    }

    /// All but its last byte is a hole, which reads as zeros.
    fn create_stopgap(&self, len: u64) -> Result<String, WalError> {
        let name = self.spares.next_name();
        let file = self.disk.open(&name, OpenMode::CreateNew).map_err(|error| io_error("create", &name, &error))?;
        // If that fails the log stops, and the next start removes the file.
        let made = file.write_at(len - 1, &[0]).and_then(|()| if self.config.sync { file.sync_data() } else { Ok(()) });
        made.map_err(|error| io_error("preallocate", &name, &error))?;
        Ok(name)
    }

    /// Creates a zeroed file of that length at once, which is not among the ready ones.
    pub(super) fn create_spare(&self, len: u64) -> Result<String, WalError> {
        let name = self.spares.next_name();
        self.zero(&name, len, |_| true).map(|_| name)
    }

    /// Says whether the file is there. Before each step `goes_on` hears how long it will be then.
    fn zero(&self, name: &str, len: u64, goes_on: impl Fn(u64) -> bool) -> Result<bool, WalError> {
        let failed = |operation| move |error| io_error(operation, name, &error);
        let file = self.disk.open(name, OpenMode::CreateNew).map_err(failed("create"))?;
        let fill = || {
            let mut at = 0;
            while at < len {
                at = len.min(at + STEP_BYTES);
                if !goes_on(at) {
                    return Ok(false);
                }
                file.set_len(at).map_err(failed("preallocate"))?;
                if self.config.sync {
                    file.sync_data().map_err(failed("sync"))?;
                }
            }
            if self.config.sync {
                self.disk.sync_dir().map_err(failed("directory sync"))?;
            }
            Ok(true)
        };
        let is_filled = fill();
        if matches!(is_filled, Ok(true)) {
            self.counters.add_zeroed(len);
        } else if let Err(error) = self.disk.remove(name) {
            // A part of a segment is of no use, and must not be what fills a disk.
            tracing::warn!(%error, file = name, "an unfinished WAL segment could not be removed");
        }
        is_filled
    }

    /// Tries once for each segment to have the next one ready.
    fn prepare_spares(&self) {
        let spares = &self.spares;
        let mut tried = 0;
        while let Some(head) = spares.wait_for(|head| head.sequence != tried) {
            tried = head.sequence;
            if spares.count() > 0 {
                continue;
            }
            let name = spares.next_name();
            let until_due = |bytes| spares.wait_for(|head| head.due_bytes >= bytes).is_some();
            match self.zero(&name, self.config.segment_bytes, until_due) {
                Ok(is_there) => spares.put_all(is_there.then_some(name)),
                // The writer will try for itself when it needs one.
                Err(error) => tracing::warn!(%error, "no WAL segment could be prepared"),
            }
        }
    }
}

/// Zeroing a segment takes as long as thousands of commits, so the writer does not do it.
pub(super) fn spawn_preparer(shared: &Arc<Shared>) -> std::io::Result<JoinHandle<()>> {
    shared.spares.has_preparer.store(true, Ordering::Relaxed);
    let shared = shared.clone();
    thread::Builder::new().name("wal-preparer".to_owned()).spawn(move || shared.prepare_spares())
}

pub(super) fn spare_number(name: &str) -> Option<u64> {
    name.strip_prefix(PREFIX)?.parse().ok()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
