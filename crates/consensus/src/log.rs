//! openraft's log storage over one group of the node's WAL.
//!
//! Entries and votes of a group go through the one queue of the WAL, so they become
//! durable in the order in which Raft wrote them. The committed index is a hint for a
//! faster restart: it rides in front of an append now and then instead of paying for an fsync.

mod ahead;

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base::{Planted, Reached};
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use prost::Message;
use storage::{GroupId, GroupLog, LogEntry, MetaKey, Wal, WalError};
use tokio::sync::oneshot;

pub(crate) use self::ahead::Filler;
use crate::codec::{self, DecodeError, proto};
use crate::copy::Copies;
use crate::nap::Naps;
use crate::pipeline::Pipeline;
use crate::types::{Entry, LogId, METADATA, Membership, Payload, TypeConfig, Vote, log_id};

/// The log of a shard is told what is committed with one of so many entries. A start applies the others once it has a leader.
const ENTRIES_PER_HINT: u64 = 16;

tokio::task_local! {
    static ONE_AT_A_TIME: ();
}

/// What `poll` reads to be replicated comes one entry at a time. openraft does not tell a reader for whom it reads.
pub(crate) fn one_at_a_time<T>(poll: impl FnOnce() -> T) -> T {
    ONE_AT_A_TIME.sync_scope((), poll)
}

/// The log of one group. Cheap to clone; clones read the same log.
#[derive(Clone)]
pub(crate) struct Log {
    wal: GroupLog,
    /// The newest committed position that the WAL does not know yet.
    committed: Arc<Mutex<Option<LogId>>>,
    /// Of entries that are read to be applied, and are not yet.
    ahead_bytes: Arc<AtomicUsize>,
    pub(crate) naps: Arc<Naps>,
    copies: Arc<Copies>,
    append_bytes_max: usize,
    /// Only for [`Planted::AckBeforeQuorum`].
    planted: Option<Arc<Pipeline>>,
}

impl Log {
    pub(crate) fn new(wal: GroupLog, copies: Arc<Copies>, append_bytes_max: usize) -> Self {
        Self {
            wal,
            committed: Arc::default(),
            ahead_bytes: Arc::default(),
            naps: Arc::default(),
            copies,
            append_bytes_max,
            planted: None,
        }
    }

    /// See [`Planted::AckBeforeQuorum`].
    pub(crate) fn plant(self, pipeline: &Arc<Pipeline>) -> Self {
        Self { planted: Planted::AckBeforeQuorum.is_on().then(|| Arc::clone(pipeline)), ..self }
    }

    /// Whether nothing was ever written here: no vote, no entry, nothing purged.
    pub(crate) fn is_pristine(&self) -> bool {
        self.is_unbegun() && self.wal.meta(MetaKey::Vote).is_none()
    }

    /// Whether it never had an entry.
    pub(crate) fn is_unbegun(&self) -> bool {
        self.wal.bounds().is_none() && self.wal.meta(MetaKey::Purged).is_none()
    }

    /// Writes the first entry, which is the same at all founders. Each does so before its Raft starts: openraft's
    /// own `initialize` is refused to who has voted, and who knows no voters never campaigns.
    ///
    /// Nobody waits for the sync. Whatever the replica promises is behind it in the queue, and fails with it.
    pub(crate) fn begin(&self, founders: Membership) {
        let entry = Entry::new(log_id(0, 0), Payload::Membership(founders));
        self.wal.append(vec![codec::encode_entry(entry)], Box::new(drop));
    }

    /// The last entry that was purged.
    pub(crate) fn purged(&self) -> Result<Option<LogId>, DecodeError> {
        decode_log_id(self.wal.meta(MetaKey::Purged))
    }

    pub(crate) fn last_index(&self) -> Option<u64> {
        self.wal.bounds().map(|(_, last)| last)
    }

    /// What these entries take of the disk.
    pub(crate) fn bytes(&self, entries: Range<u64>) -> u64 {
        self.wal.bytes(entries)
    }

    /// Hands the committed index to the WAL, whenever that next syncs.
    pub(crate) fn note_committed(&self) {
        let committed = self.committed.lock().expect("no panic while held").take();
        if let Some(id) = committed {
            self.wal.save_meta(MetaKey::Committed, encode_log_id(id), Box::new(|_| ()));
        }
    }

    /// See [`GroupLog::note_delay`].
    pub(crate) fn note_delay(&self, delay: Duration) {
        self.wal.note_delay(delay);
    }

    /// Nothing is handed to the WAL any more. Raft has ended.
    pub(crate) fn close(&self) {
        self.committed.lock().expect("no panic while held").take();
    }

    fn decode(entries: Vec<LogEntry>) -> Result<Vec<Entry>, io::Error> {
        let decoded = entries.into_iter().map(|entry| codec::decode_entry(entry.index, entry.payload));
        Ok(decoded.collect::<Result<_, _>>()?)
    }

    /// The part of `range` that the log holds.
    fn clamp(&self, range: &impl RangeBounds<u64>) -> Range<u64> {
        let Some((first, last)) = self.wal.bounds() else { return 0..0 };
        let wanted = whole(range);
        wanted.start.max(first)..wanted.end.min(last + 1)
    }

    fn read(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<Entry>, io::Error> {
        if range.is_empty() {
            return Ok(Vec::new());
        }
        Self::decode(self.wal.read(range, bytes_max).map_err(wal_error)?)
    }

    /// Awaits the completion of what `submit` puts into the queue of the WAL.
    async fn durable(submit: impl FnOnce(storage::Completion)) -> Result<(), io::Error> {
        let (done, result) = oneshot::channel();
        submit(Box::new(move |outcome| drop(done.send(outcome))));
        match result.await {
            Ok(outcome) => outcome.map_err(wal_error),
            Err(_) => Err(io::Error::other("the WAL dropped a request")),
        }
    }
}

/// Forgets everything of the group, durably.
pub(crate) async fn delete(wal: &Wal, group: GroupId) -> Result<(), io::Error> {
    Log::durable(|done| wal.remove_group(group, done)).await
}

fn wal_error(error: WalError) -> io::Error {
    io::Error::other(error)
}

fn encode_log_id(id: LogId) -> Bytes {
    codec::encode(&proto::LogId::from(id))
}

fn decode_log_id(bytes: Option<Bytes>) -> Result<Option<LogId>, DecodeError> {
    Ok(bytes.map(proto::LogId::decode).transpose()?.map(Into::into))
}

fn whole(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start + 1,
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end + 1,
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

impl RaftLogReader<TypeConfig> for Log {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> Result<Vec<Entry>, io::Error>
    where
        RB: RangeBounds<u64> + Clone + Debug + Send,
    {
        let mut range = self.clamp(&range);
        let mut entries = Vec::new();
        // The WAL may stop early at its own bounds; the contract here is to return all.
        while !range.is_empty() {
            let part = self.read(range.clone(), usize::MAX)?;
            let Some(last) = part.last() else {
                return Err(io::Error::other("the WAL returned no entry of its range"));
            };
            range.start = last.index() + 1;
            entries.extend(part);
        }
        Ok(entries)
    }

    async fn entries_stream<RB>(&mut self, range: RB) -> impl Stream<Item = Result<Entry, io::Error>> + Send
    where
        RB: RangeBounds<u64> + Clone + Debug + Send,
    {
        let held = self.clamp(&range);
        // What was to be appended when the WAL failed is missing. Who applies it must not take the rest for all.
        let is_missing = held.end < whole(&range).end;
        let lack = self.wal.failure().filter(|_| is_missing).map(|failure| Err(wal_error(failure)));
        self.read_ahead(held).chain(stream::iter(lack))
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        let vote = self.wal.meta(MetaKey::Vote).map(proto::Vote::decode).transpose().map_err(DecodeError::from)?;
        // Only for a vote that has made a leader does Raft keep a lease after its start.
        Ok(vote.map(|vote| proto::Vote { committed: vote.committed && !Planted::VoteTooSoon.is_on(), ..vote }.into()))
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        let end = ONE_AT_A_TIME.try_with(|()| end.min(start + 1)).unwrap_or(end);
        self.read(self.clamp(&(start..end)), self.append_bytes_max)
    }
}

impl RaftLogStorage<TypeConfig> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let last_purged_log_id = decode_log_id(self.wal.meta(MetaKey::Purged))?;
        let last = match self.wal.bounds() {
            Some((_, last)) => self.read(last..last + 1, usize::MAX)?.pop().map(|entry| entry.log_id()),
            None => None,
        };
        Ok(LogState { last_purged_log_id, last_log_id: last.or(last_purged_log_id) })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        if Planted::ForgetVote.is_on() {
            return Ok(());
        }
        let bytes = codec::encode(&proto::Vote::from(*vote));
        Self::durable(|done| self.wal.save_meta(MetaKey::Vote, bytes, done)).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        *self.committed.lock().expect("no panic while held") = committed;
        self.naps.note_committed(committed.map_or(0, |id| id.index));
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        let pending = *self.committed.lock().expect("no panic while held");
        Ok(match pending {
            Some(id) => Some(id),
            None => decode_log_id(self.wal.meta(MetaKey::Committed))?,
        })
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let entries = entries.into_iter().inspect(|entry| {
            self.naps.note_appended(entry);
            self.planted.iter().for_each(|pipeline| pipeline.plant_ack(entry));
        });
        let entries: Vec<_> = entries.map(codec::encode_entry).collect();
        // A node serves from its copy of group 0 before it knows a leader.
        let has_hint =
            self.wal.id() == METADATA || entries.iter().any(|entry| entry.index.is_multiple_of(ENTRIES_PER_HINT));
        self.wal.together(|| {
            if has_hint {
                self.note_committed();
            }
            self.wal.append(entries, Box::new(move |outcome| callback.io_completed(outcome.map_err(wal_error))));
        });
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        let from = last.map_or(0, |id| id.index + 1);
        Reached::LogTruncated.note();
        Self::durable(|done| self.wal.truncate(from, done)).await
    }

    /// Is not waited for: Raft would stand still behind all that the WAL has queued, with its heartbeats. A purge that is
    /// lost is done again, and whatever follows it fails with it.
    async fn purge(&mut self, through: LogId) -> Result<(), io::Error> {
        self.copies.log_is_purged(through);
        self.wal.purge(through.index, encode_log_id(through), Box::new(drop));
        Ok(())
    }
}
