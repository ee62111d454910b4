//! The state machine's store: ordered keys, atomic batches, point-in-time snapshots.

mod lsm;
mod memory;
mod resolve;
mod sled;
mod watched;

use std::io;
use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::disk::RealDisk;
use crate::space::DiskReserve;

pub use lsm::{LsmConfig, LsmKv, PrefixExtractor, TimelineName};
pub use memory::MemoryKv;
pub use watched::WatchedKv;

/// Keys are not empty and not longer than this.
pub const KEY_BYTES_MAX: usize = u16::MAX as usize;
/// Who waits for [room](Kv::make_room) asks again after this time. The store is writing a file, which takes a hundred times as long.
pub const ROOM_POLL: Duration = Duration::from_millis(10);

/// One write of a [`Batch`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Op {
    Put {
        key: Bytes,
        value: Bytes,
    },
    Delete {
        key: Bytes,
    },
    /// Deletes `start <= key < end`. What two callers write at the same time must not
    /// overlap with it.
    DeleteRange {
        start: Bytes,
        end: Bytes,
    },
}

/// Writes that become visible together, in order.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Batch {
    pub ops: Vec<Op>,
}

impl Batch {
    pub fn put(&mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.ops.push(Op::Put { key: key.into(), value: value.into() });
    }

    pub fn delete(&mut self, key: impl Into<Bytes>) {
        self.ops.push(Op::Delete { key: key.into() });
    }

    pub fn delete_range(&mut self, start: impl Into<Bytes>, end: impl Into<Bytes>) {
        self.ops.push(Op::DeleteRange { start: start.into(), end: end.into() });
    }

    /// Engines disagree about keys outside of the limits: none gets to see one.
    fn check_keys(&self) {
        for op in &self.ops {
            if let Op::Put { key, .. } | Op::Delete { key } = op {
                assert!((1..=KEY_BYTES_MAX).contains(&key.len()), "a key of {} bytes", key.len());
            }
        }
    }
}

/// One page of an ordered scan.
#[derive(Clone, Debug)]
pub struct Scan {
    pub start: Bound<Bytes>,
    pub end: Bound<Bytes>,
    pub reverse: bool,
    /// The most pairs to return. To go on, scan again from behind the last key.
    pub limit: usize,
    /// The page ends with the pair that brings keys and values to so many bytes.
    pub bytes_max: usize,
    /// Values come back empty, and large ones are not read.
    pub keys_only: bool,
    pub depth: Depth,
}

/// Which rows a scan may leave out, so that it need not read every file that has some. An engine may give more.
#[derive(Clone, Copy, Debug)]
pub enum Depth {
    All,
    /// The store goes back in time until the first row that it has found passes this test of key and value. What was written before
    /// that row may be left out. A deletion counts as a row; its value is empty, and so may be a large one.
    Until(fn(&[u8], &[u8]) -> bool),
    /// Any row may be left out but that at the start, if there is one. Only for rows that never change, and are deleted only by ranges.
    OfStart,
    /// The store goes back in time until it has found any row or deletion. For who wants what was written last, and can tell whether that is all.
    Newest,
    /// What is in memory, and the newest files as far as they have so many bytes together. Any row that is older may be left out.
    Recent(u64),
}

impl Scan {
    /// `start <= key < end`, ascending.
    #[must_use]
    pub fn range(start: impl Into<Bytes>, end: impl Into<Bytes>, limit: usize) -> Self {
        let (start, end) = (Bound::Included(start.into()), Bound::Excluded(end.into()));
        Self::between(start, end, limit)
    }

    /// All keys that begin with `prefix`, ascending.
    #[must_use]
    pub fn prefix(prefix: impl Into<Bytes>, limit: usize) -> Self {
        let prefix = prefix.into();
        let end = behind_prefix(&prefix).map_or(Bound::Unbounded, |end| Bound::Excluded(end.into()));
        Self::between(Bound::Included(prefix), end, limit)
    }

    /// The keys within any bounds, ascending.
    #[must_use]
    pub fn between(start: Bound<Bytes>, end: Bound<Bytes>, limit: usize) -> Self {
        Self { start, end, reverse: false, limit, bytes_max: usize::MAX, keys_only: false, depth: Depth::All }
    }

    /// Pages that hold few pairs when these are large.
    #[must_use]
    pub fn up_to_bytes(mut self, bytes_max: usize) -> Self {
        self.bytes_max = bytes_max;
        self
    }

    /// For who wants to know only which keys there are.
    #[must_use]
    pub fn without_values(mut self) -> Self {
        self.keys_only = true;
        self
    }

    /// For who can tell whether rows are missing.
    #[must_use]
    pub fn to_depth(mut self, depth: Depth) -> Self {
        self.depth = depth;
        self
    }

    /// The same keys, descending.
    #[must_use]
    pub fn reversed(mut self) -> Self {
        self.reverse = !self.reverse;
        self
    }

    /// The bounds as the engines want them, `None` when no key can lie between.
    fn bounds(&self) -> Option<KeyRange<'_>> {
        let start = self.start.as_ref().map(|key| &key[..]);
        let end = self.end.as_ref().map(|key| &key[..]);
        let is_empty = match (start, end) {
            (Bound::Unbounded, _) | (_, Bound::Unbounded) => false,
            (Bound::Included(start), Bound::Included(end)) => start > end,
            (Bound::Included(start) | Bound::Excluded(start), Bound::Excluded(end) | Bound::Included(end)) => {
                start >= end
            }
        };
        (!is_empty && self.limit > 0).then_some((start, end))
    }

    /// What a page has of a value.
    fn wanted<'a>(&self, value: &'a [u8]) -> &'a [u8] {
        if self.keys_only { &[] } else { value }
    }

    /// Whether a page is complete with so many pairs and bytes.
    fn is_full(&self, pairs: usize, bytes: usize) -> bool {
        pairs >= self.limit || pairs > 0 && bytes >= self.bytes_max
    }
}

/// The first key behind all that begin with `prefix`, if there is one.
#[must_use]
pub fn behind_prefix(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|&byte| byte != u8::MAX)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end)
}

type KeyRange<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

#[derive(Clone, Debug, thiserror::Error)]
pub enum KvError {
    #[error("key-value engine failed: {0}")]
    Engine(Arc<str>),
    /// Another process has the files open.
    #[error("the key-value store is in use by another process")]
    Locked,
    /// The machine is short of file handles or memory for now. Only of reads: a write that
    /// fails leaves doubt about what is stored.
    #[error("key-value engine is short of a resource of the machine: {0}")]
    Busy(Arc<str>),
    /// The files cannot be used any more. The state is on the other replicas: remove the
    /// directory and let them send it again.
    #[error("key-value store is damaged, wipe it and reinstall the node's replicas from their peers: {0}")]
    Damaged(Arc<str>),
    /// Nothing of it is changed.
    #[error(
        "the directory holds the state of another engine, or of an earlier version of Perpetuo with the engine fjall \
         ({0} is there), which cannot be read. Start with the engine and version that wrote it; or remove the node's \
         whole data directory: with peers that are complete it can be replaced by a new node, alone it begins anew"
    )]
    Foreign(Arc<str>),
}

impl KvError {
    /// A failed call, by what the operating system said.
    fn of_io(error: &std::io::Error) -> Self {
        match error.raw_os_error() {
            Some(ENOMEM | ENFILE | EMFILE) => Self::Busy(error.to_string().into()),
            _ => Self::Engine(error.to_string().into()),
        }
    }
}

// The same numbers on every Unix.
const ENOMEM: i32 = 12;
const ENFILE: i32 = 23;
const EMFILE: i32 = 24;

pub type Pairs = Vec<(Bytes, Bytes)>;

/// What will be read soon.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ahead<'a> {
    /// By [`Kv::get`].
    Row(&'a [u8]),
    /// By a scan that begins at this key, and stays within its prefix if it has one.
    From(&'a [u8]),
}

/// How soon a checkpoint is wanted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Urgency {
    /// Somebody waits for it, or for the room that it makes.
    Awaited,
    /// It may take longer, to leave the cores to others.
    Leisurely,
}

/// An ordered store with atomic batches. Writes are durable only after [`Kv::checkpoint`].
pub trait Kv: Send + Sync + 'static {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, KvError>;
    /// Each page is a point in time; two pages in a row are not, a snapshot is.
    fn scan(&self, scan: &Scan) -> Result<Pairs, KvError>;
    /// Has the device begin what a read would wait for, if any has of late. No answer depends on it. In a large store a part of that is only
    /// begun eight calls later, so that callers should be sixteen ahead.
    fn read_ahead(&self, ahead: Ahead<'_>);
    /// Whether there is room for writes. There is none while they have outrun the device: who can waits, and asks again,
    /// or a write will hold up its thread. One of those who ask may have to do the work, and holds up only its own task.
    fn make_room(&self) -> Result<bool, KvError>;
    /// Whether little of that room is left. Chores that write much leave it to requests, and ask again: it ends without their help.
    fn is_short_of_room(&self) -> bool;
    /// # Panics
    /// When a key is empty or longer than [`KEY_BYTES_MAX`].
    fn write(&self, batch: Batch) -> Result<(), KvError>;
    /// A view that later writes do not change.
    fn snapshot(&self) -> Result<Arc<dyn KvSnapshot>, KvError>;
    /// Blocks until everything written before the call survives a power cut.
    fn checkpoint_with(&self, urgency: Urgency) -> Result<(), KvError>;
    /// One that is [awaited](Urgency::Awaited).
    fn checkpoint(&self) -> Result<(), KvError> {
        self.checkpoint_with(Urgency::Awaited)
    }
    /// Fails when writes would, because something failed in the background. Costs little.
    fn check(&self) -> Result<(), KvError> {
        Ok(())
    }
}

pub trait KvSnapshot: Send + Sync + 'static {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, KvError>;
    fn scan(&self, scan: &Scan) -> Result<Pairs, KvError>;
}

/// Which engine keeps the state. See `docs/rfd/0003-engines.md`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Engine {
    #[default]
    Lsm,
    Sled,
    Memory,
}

/// Opens or creates the store in `directory` (unused by [`Engine::Memory`]). `prefixes` change what reads cost,
/// never what they find. Garbage goes sooner where little more than the `reserve` is free.
pub fn open_kv(
    engine: Engine,
    directory: &Path,
    prefixes: PrefixExtractor,
    reserve: DiskReserve,
) -> Result<Arc<dyn Kv>, KvError> {
    Ok(match engine {
        Engine::Lsm => {
            let disk = RealDisk::open(directory).map_err(|error| match error.kind() {
                io::ErrorKind::WouldBlock => KvError::Locked,
                _ => KvError::of_io(&error),
            })?;
            Arc::new(LsmKv::open(Arc::new(disk), LsmConfig { prefixes, reserve, ..LsmConfig::default() })?)
        }
        Engine::Sled => Arc::new(sled::SledKv::open(directory)?),
        Engine::Memory => Arc::new(MemoryKv::new()),
    })
}
