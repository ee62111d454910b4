//! Committed entries on their way to the state machine, in bounded memory.
//!
//! openraft reads all that one commit covers before it applies any, and a thousand entries more meanwhile, whatever their size. A
//! replica whose store is slow would have its log in memory. So beyond a budget a proposal is handed over *hollow*, without its
//! bytes, and read again when its turn has come. Nothing is purged before it is applied.

use std::io;
use std::ops::Range;
use std::sync::atomic::Ordering;

use base::Mishap;
use bytes::Bytes;
use futures_util::{Stream, stream};

use super::Log;
use crate::types::{Entry, Payload};

/// How much of a group's log is read at once, and how much of it waits in memory to be applied: beside that, one entry.
const AHEAD_BYTES: usize = 4 << 20;

impl Log {
    /// The log must have the range. Each of its entries is to go through a [`Filler`].
    pub(super) fn read_ahead(&self, range: Range<u64>) -> impl Stream<Item = io::Result<Entry>> + Send {
        let first = range.start;
        stream::try_unfold((range, Vec::new().into_iter()), move |(mut range, mut page)| async move {
            if page.len() == 0 && !range.is_empty() {
                if range.start > first {
                    tokio::task::yield_now().await;
                }
                page = self.read(range.clone(), AHEAD_BYTES)?.into_iter();
            }
            let Some(entry) = page.next() else { return Ok(None) };
            range.start = entry.log_id.index + 1;
            Ok(Some((self.count_or_hollow(entry), (range, page))))
        })
    }

    fn count_or_hollow(&self, mut entry: Entry) -> Entry {
        if let Payload::Normal(command) = &mut entry.payload {
            if self.ahead_bytes.load(Ordering::Relaxed) < AHEAD_BYTES && !Mishap::HollowEntry.strikes() {
                self.ahead_bytes.fetch_add(command.bytes.len(), Ordering::Relaxed);
            } else {
                command.bytes = Bytes::new();
            }
        }
        entry
    }
}

/// Gives hollow entries their bytes back, in the order of the log.
#[derive(Default)]
pub(crate) struct Filler {
    page: std::vec::IntoIter<Entry>,
}

impl Filler {
    /// At least so many are `following`. They are read along, since a record of the WAL is read whole.
    pub(crate) fn fill(&mut self, log: &Log, entry: Entry, following: usize) -> io::Result<Entry> {
        let Payload::Normal(command) = &entry.payload else { return Ok(entry) };
        if !command.bytes.is_empty() {
            // What a start applies again was not read ahead.
            let rest = |ahead: usize| Some(ahead.saturating_sub(command.bytes.len()));
            let _ = log.ahead_bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, rest);
            return Ok(entry);
        }
        let index = entry.log_id.index;
        if self.page.as_slice().last().is_none_or(|last| last.log_id.index < index) {
            self.page = log.read(log.clamp(&(index..=index + following as u64)), AHEAD_BYTES)?.into_iter();
        }
        let whole = self.page.find(|read| read.log_id == entry.log_id);
        whole.ok_or_else(|| io::Error::other(format!("entry {index} has left the log before it was applied")))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use base::Term;
    use futures_util::TryStreamExt as _;
    use openraft::storage::RaftLogStorageExt as _;
    use storage::{MemoryDisk, Wal, WalConfig};
    use tokio::task::JoinSet;

    use super::*;
    use crate::codec;
    use crate::tests::harness::{GROUP, proposal, put};
    use crate::types::log_id;

    const VALUE_BYTES: usize = AHEAD_BYTES / 50;

    fn entry(index: u64) -> Entry {
        let command = codec::encode_proposal(proposal(Term(1), index, put("key", &"x".repeat(VALUE_BYTES))));
        let payload = if index % 7 == 6 { Payload::Blank } else { Payload::Normal(command) };
        Entry { log_id: log_id(1, index), payload }
    }

    fn bytes(entry: &Entry) -> usize {
        if let Payload::Normal(command) = &entry.payload { command.bytes.len() } else { 0 }
    }

    #[tokio::test]
    async fn what_waits_to_be_applied_takes_bounded_memory_and_comes_back_whole() {
        const ENTRIES: u64 = 200;
        let disk = Arc::new(MemoryDisk::new());
        let wal = Wal::open(disk.clone(), WalConfig { tail_bytes_max: 0, ..WalConfig::default() }).unwrap();
        let (running, mut writer) = (wal.clone(), JoinSet::new());
        writer.spawn(async move { running.run_writer().await });
        let mut log = Log::new(wal.group(GROUP), Arc::default(), 1 << 20);
        for first in (0..ENTRIES).step_by(20) {
            log.blocking_append((first..first + 20).map(entry)).await.unwrap();
        }
        for of_commit in [ENTRIES, 1] {
            let mut waiting = Vec::new();
            for first in (0..ENTRIES).step_by(of_commit as usize) {
                waiting.extend(log.read_ahead(first..first + of_commit).try_collect::<Vec<_>>().await.unwrap());
            }
            let held: usize = waiting.iter().map(bytes).sum();
            assert_eq!((waiting.len() as u64, held / VALUE_BYTES), (ENTRIES, 50));
            let (mut filler, reads) = (Filler::default(), disk.reads());
            for (index, waited) in (0..).zip(waiting) {
                assert_eq!(filler.fill(&log, waited, (ENTRIES - index - 1) as usize).unwrap(), entry(index));
            }
            assert!((1..ENTRIES / 4).contains(&(disk.reads() - reads)), "{} reads", disk.reads() - reads);
        }
    }
}
