//! The default engine: a log-structured merge tree without a log. The node's WAL is what
//! replays into the state, so that nothing is written here before it is sorted.
//!
//! ```text
//! write ─▶ active memtable ─ seal ─▶ sealed ones ─ flush ─▶ sorted files ─ merge ─▶ fewer files
//!          one row per key                          a checkpoint, and never on the commit path
//! ```
//! A crash goes back to the last flush. What lives shorter than until the next one never
//! reaches a file, not even as a deletion. See `docs/rfd/0012-state-without-a-journal.md`.

mod ahead;
mod arena;
mod block;
mod compaction;
mod fences;
mod file;
mod filter;
mod flush;
mod garbage;
mod key;
mod layer;
mod manifest;
mod memtable;
mod merging;
mod page;
mod prefix;
mod rows;
mod section;
mod survey;
mod throttle;
mod timelines;
mod writing;

use std::io;
use std::ops::Bound;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{
    Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard, TryLockError,
};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use bytes::Bytes;

use self::ahead::ReadAhead;
use self::file::{Caches, SortedFile, number_of};
use self::layer::{Found, Layer, Merge, Value, Way};
use self::manifest::Manifest;
use self::memtable::Memtable;
use self::merging::Merging;
use self::prefix::Digest;
pub use self::prefix::PrefixExtractor;
pub use self::timelines::TimelineName;
use self::timelines::Walk;
use super::{Ahead, Batch, Depth, KeyRange, Kv, KvError, KvSnapshot, Op, Pairs, Scan, Urgency};
use crate::disk::{Disk, blocking};
use crate::space::DiskReserve;

/// How the engine uses memory, threads and its disk.
#[derive(Clone, Copy, Debug)]
pub struct LsmConfig {
    /// Rows in memory are flushed by the engine itself when nobody has asked for a
    /// checkpoint until then. With twice as much there is no room; three times as much is kept at most.
    pub memtable_bytes: usize,
    /// For blocks of rows.
    pub cache_bytes: u64,
    /// For where those begin.
    pub fence_cache_bytes: u64,
    /// A larger filter of a file is not held in memory. Files of like size are merged, so that few are just below this.
    pub filter_bytes_max: usize,
    /// A file whose index has so much gets an outline, which a start reads instead. Only that keeps its timelines.
    pub outlined_bytes_min: u64,
    /// A merge whose part of a timeline begins with so many deletions looks for its front, which costs a block of some older files.
    pub front_deletions_min: u32,
    /// Whether files are merged by a thread of the engine, or by who asks for a checkpoint.
    pub has_thread: bool,
    pub prefixes: PrefixExtractor,
    /// That of the node, which refuses work when less is free: garbage has to go before.
    pub reserve: DiskReserve,
}

impl Default for LsmConfig {
    fn default() -> Self {
        Self {
            // Well above what the log makes between two checkpoints: else each would follow a flush, and write next to nothing.
            memtable_bytes: 160 << 20,
            cache_bytes: 32 << 20,
            // All of about a million small workflows.
            fence_cache_bytes: 16 << 20,
            // Of about 300,000 small workflows: of flushes, and of their first merges.
            filter_bytes_max: 4 << 20,
            // Of some thousand workflows. They are in most cells, and only an outline tells a start where their wake-ups are.
            outlined_bytes_min: 128 << 10,
            // They have about a block.
            front_deletions_min: 32,
            has_thread: true,
            prefixes: PrefixExtractor::NONE,
            reserve: DiskReserve::Automatic,
        }
    }
}

/// Each snapshot may add one; more would make reads slow.
const SEALED_MAX: usize = 16;
/// Between two looks at what is free, while there is no flush.
const ROOM_INTERVAL: Duration = Duration::from_secs(1);
/// Deletions of the active memtable that are copied at first, beside the rows that a page needs.
const PAGE_SLACK_ROWS: usize = 32;

/// The state in sorted files on a [`Disk`].
pub struct LsmKv {
    shared: Arc<Shared>,
    /// Told of each flush.
    worker: Option<(SyncSender<()>, JoinHandle<()>)>,
}

struct Shared {
    disk: Arc<dyn Disk>,
    config: LsmConfig,
    caches: Caches,
    ahead: ReadAhead,
    state: RwLock<State>,
    flushing: Mutex<()>,
    /// So many wait for that lock.
    flushes_waiting: AtomicUsize,
    merging: Mutex<Merging>,
    files: Mutex<Files>,
    failure: OnceLock<KvError>,
    is_closing: AtomicBool,
    /// Of the files of all flushes since the store was opened.
    flushed_bytes: AtomicU64,
}

struct State {
    active: Memtable,
    version: Arc<Version>,
    /// Written since the store was opened.
    batches: u64,
}

/// What does not change any more, newest first.
struct Version {
    sealed: Vec<Arc<Memtable>>,
    files: Vec<Arc<SortedFile>>,
    prefixes: PrefixExtractor,
}

/// Held while the list of files changes.
struct Files {
    manifest: Manifest,
    last_number: u64,
}

impl LsmKv {
    /// Opens the store on the disk, or begins one when the disk is empty.
    pub fn open(disk: Arc<dyn Disk>, config: LsmConfig) -> Result<Self, KvError> {
        let shared = Arc::new(Shared::open(disk, config)?);
        let worker = if config.has_thread {
            let (sender, flushes) = sync_channel(1);
            let shared = Arc::clone(&shared);
            let thread = thread::Builder::new().name("state-files".to_owned()).spawn(move || shared.work(flushes));
            Some((sender, thread.map_err(|error| KvError::of_io(&error))?))
        } else {
            None
        };
        Ok(Self { shared, worker })
    }

    /// Has files merged, by the thread if there is one.
    fn merge_files(&self) {
        match &self.worker {
            // Full means that it is told already.
            Some((worker, _)) => drop(worker.try_send(())),
            None => self.shared.merge_all(&mut || {}),
        }
    }
}

impl Drop for LsmKv {
    fn drop(&mut self) {
        self.shared.is_closing.store(true, Ordering::Relaxed);
        if let Some((flushes, thread)) = self.worker.take() {
            drop(flushes);
            // A panic has left its failure behind, and there is nobody left to ask.
            drop(thread.join());
        }
    }
}

impl Kv for LsmKv {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, KvError> {
        let version = {
            let state = self.shared.read();
            if let Some((_, value)) = state.active.rows().get(key) {
                return Ok(value.map(Bytes::copy_from_slice));
            }
            let digest = state.version.prefixes.digest(key);
            state.version.prefetch(&[digest]);
            // In this order: most keys that are asked for are new, and retention leaves a deleted range for each run.
            if !state.version.may_hold(key, digest) || state.active.hides(key) {
                return Ok(None);
            }
            Arc::clone(&state.version)
        };
        version.get(key)
    }

    /// Copies what it needs of the active memtable, so that writers do not wait for the disk.
    fn scan(&self, scan: &Scan) -> Result<Pairs, KvError> {
        let Some(bounds) = scan.bounds() else { return Ok(Vec::new()) };
        let mut rows_max = scan.limit.saturating_add(PAGE_SLACK_ROWS);
        loop {
            let (version, (part, edge)) = {
                let state = self.shared.read();
                (Arc::clone(&state.version), state.active.part(scan, bounds, rows_max))
            };
            // Short only when much of it was deletions: once more, with more of it.
            if let Some(pairs) = version.scan(Some(&part), edge.as_deref(), scan)? {
                return Ok(pairs);
            }
            rows_max = rows_max.saturating_mul(8);
        }
    }

    fn read_ahead(&self, ahead: Ahead<'_>) {
        if !self.shared.disk.wants_announcement() {
            return;
        }
        let version = Arc::clone(&self.shared.read().version);
        let (key, wanted, walk) = match ahead {
            Ahead::Row(key) => (key, Some(version.prefixes.digest(key)), None),
            Ahead::From(key) => (key, version.prefixes.of_key(key), Walk::from(key, version.prefixes)),
        };
        version.prefetch(wanted.as_slice());
        match walk {
            Some(walk) => {
                let entries = walk.first_entries(&version.files);
                self.shared.ahead.begin(wanted, entries.iter().map(|(file, entry)| (*file, key.max(entry))));
            }
            None => self.shared.ahead.begin(wanted, version.files.iter().map(|file| (file, key))),
        }
    }

    fn make_room(&self) -> Result<bool, KvError> {
        let shared = &self.shared;
        let has_room = || shared.read().bytes() < 2 * shared.config.memtable_bytes;
        if has_room() {
            return Ok(true);
        }
        self.check()?;
        let alone = match shared.flushing.try_lock() {
            Ok(alone) => alone,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => return Ok(false),
        };
        // The engine's thread is merging, or a flush has just ended.
        if !has_room() {
            blocking(|| shared.flush_with(alone, &mut || {})).map_err(|error| shared.fail(&error))?;
            self.merge_files();
        }
        Ok(true)
    }

    fn is_short_of_room(&self) -> bool {
        let nearly_all = self.shared.config.memtable_bytes / 4 * 7;
        // Else no flush may come before there are more writes.
        self.shared.is_flush_due() && self.shared.read().bytes() >= nearly_all
    }

    fn write(&self, batch: Batch) -> Result<(), KvError> {
        batch.check_keys();
        self.check()?;
        let shared = &self.shared;
        let deleted = batch.ops.iter().filter_map(|op| match op {
            Op::Delete { key } => Some(shared.config.prefixes.digest(key)),
            Op::Put { .. } | Op::DeleteRange { .. } => None,
        });
        let deleted: Vec<_> = deleted.collect();
        let (sealed_bytes, is_overfull) = {
            let mut state = shared.write();
            state.batches += 1;
            state.version.prefetch(&deleted);
            let mut deleted = deleted.iter();
            for op in &batch.ops {
                if let Op::DeleteRange { start, end } = op
                    && start < end
                    && state.active.holds_many(start, end)
                {
                    // The range hides them then, and they are dropped with the next flush.
                    state.seal();
                }
                let State { active, version, .. } = &mut *state;
                match op {
                    Op::Put { key, value } => active.put(key, value),
                    Op::Delete { key } => {
                        let digest = *deleted.next().expect("one for each deletion");
                        if version.may_hold(key, digest) { active.delete(key) } else { active.forget(key) }
                    }
                    Op::DeleteRange { start, end } if start < end => {
                        active.delete_range(start, end, !version.is_empty());
                    }
                    Op::DeleteRange { .. } => {}
                }
            }
            if state.active.bytes() >= shared.config.memtable_bytes {
                state.seal();
            }
            let is_overfull =
                state.version.sealed.len() > SEALED_MAX || state.bytes() >= 3 * shared.config.memtable_bytes;
            (state.version.sealed_bytes(), is_overfull)
        };
        let is_due = sealed_bytes >= shared.config.memtable_bytes;
        if is_overfull || is_due && self.worker.is_none() {
            return blocking(|| self.checkpoint());
        }
        if is_due {
            self.merge_files();
        }
        Ok(())
    }

    fn snapshot(&self) -> Result<Arc<dyn KvSnapshot>, KvError> {
        if self.shared.read().version.sealed.len() >= SEALED_MAX {
            blocking(|| self.checkpoint())?;
        }
        let mut state = self.shared.write();
        state.seal();
        Ok(Arc::new(LsmSnapshot(Arc::clone(&state.version))))
    }

    fn checkpoint_with(&self, urgency: Urgency) -> Result<(), KvError> {
        self.check()?;
        // Without threads nobody else would go on during a pause.
        let flushed = match urgency {
            Urgency::Leisurely if self.worker.is_some() => self.shared.flush_at_leisure(&mut throttle::pause),
            Urgency::Leisurely | Urgency::Awaited => self.shared.flush(),
        };
        flushed.map_err(|error| self.shared.fail(&error))?;
        self.merge_files();
        Ok(())
    }

    fn check(&self) -> Result<(), KvError> {
        self.shared.failure.get().map_or(Ok(()), |error| Err(error.clone()))
    }
}

struct LsmSnapshot(Arc<Version>);

impl KvSnapshot for LsmSnapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, KvError> {
        self.0.get(key)
    }

    fn scan(&self, scan: &Scan) -> Result<Pairs, KvError> {
        Ok(self.0.scan(None, None, scan)?.unwrap_or_default())
    }
}

impl State {
    /// Of rows in memory.
    fn bytes(&self) -> usize {
        self.active.bytes() + self.version.sealed_bytes()
    }

    fn seal(&mut self) {
        // An empty one goes, too: its arena has the bytes of all that was deleted.
        let table = std::mem::take(&mut self.active);
        if table.is_empty() {
            return;
        }
        let sealed = std::iter::once(Arc::new(table)).chain(self.version.sealed.iter().cloned()).collect();
        self.version = Arc::new(Version { sealed, files: self.version.files.clone(), ..*self.version });
    }
}

impl Version {
    fn is_empty(&self) -> bool {
        self.sealed.is_empty() && self.files.is_empty()
    }

    fn sealed_bytes(&self) -> usize {
        self.sealed.iter().map(|table| table.bytes()).sum()
    }

    /// Before all files are asked for these.
    fn prefetch(&self, digests: &[Digest]) {
        for file in &self.files {
            digests.iter().for_each(|digest| file.summary.prefetch(*digest));
        }
    }

    /// It reads nothing, since writers wait.
    fn may_hold(&self, key: &[u8], digest: Digest) -> bool {
        let is_sealed = self.sealed.iter().any(|table| table.rows().get(key).is_some());
        is_sealed || self.files.iter().any(|file| file.summary.may_hold_row(digest, || self.prefixes.of_key(key)))
    }

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, KvError> {
        for table in &self.sealed {
            match table.find(key) {
                Found::Value(value) => return Ok(Some(Bytes::copy_from_slice(value))),
                Found::Deleted => return Ok(None),
                Found::Nothing => {}
            }
        }
        let (digest, prefix) = (self.prefixes.digest(key), self.prefixes.of_key(key));
        for file in &self.files {
            let found = file.find(key, digest, prefix, |found| match found {
                Found::Value(value) => Some(Some(Bytes::copy_from_slice(value))),
                Found::Deleted => Some(None),
                Found::Nothing => None,
            });
            if let Some(value) = found.map_err(|error| failed(&error))? {
                return Ok(value);
            }
        }
        Ok(None)
    }

    /// `newest` lies over all other layers, but knows nothing behind `edge`: `None` when the
    /// page would need more.
    fn scan(&self, newest: Option<&Memtable>, edge: Option<&[u8]>, scan: &Scan) -> Result<Option<Pairs>, KvError> {
        let Some(bounds) = scan.bounds() else { return Ok(Some(Vec::new())) };
        let page = || {
            let mut merge = self.merge(newest, scan, bounds)?;
            let (mut pairs, mut bytes) = (Vec::new(), 0);
            while !scan.is_full(pairs.len(), bytes) && merge.advance()? {
                let Some((key, value)) = merge.row() else { break };
                let is_known = edge.is_none_or(|edge| if scan.reverse { key >= edge } else { key <= edge });
                if !is_known {
                    return Ok(None);
                }
                let value = match value {
                    Value::Deleted => continue,
                    _ if scan.keys_only => Bytes::new(),
                    Value::Bytes(value) => Bytes::copy_from_slice(value),
                    Value::Large(value) => value.read()?,
                };
                bytes += key.len() + value.len();
                pairs.push((Bytes::copy_from_slice(key), value));
            }
            Ok((edge.is_none() || scan.is_full(pairs.len(), bytes)).then_some(pairs))
        };
        page().map_err(|error: io::Error| failed(&error))
    }

    fn files_within(&self, depth: Depth) -> impl Iterator<Item = &SortedFile> {
        let mut left = if let Depth::Recent(bytes) = depth { bytes } else { u64::MAX };
        self.files.iter().map_while(move |file| {
            left = left.checked_sub(file.facts.bytes)?;
            Some(&**file)
        })
    }

    /// Of the layers that the scan needs.
    fn merge<'a>(&'a self, newest: Option<&'a Memtable>, scan: &Scan, bounds: KeyRange<'a>) -> io::Result<Merge<'a>> {
        let prefix = self.prefixes.of_range(bounds);
        let start = match (scan.depth, bounds.0) {
            (Depth::OfStart, Bound::Included(start)) if prefix.is_some() && !scan.reverse => Some(start),
            _ => None,
        };
        let is_enough = |(key, value): (&[u8], Value<'_>)| match scan.depth {
            Depth::All | Depth::Recent(_) => false,
            Depth::Newest => true,
            Depth::Until(test) => test(key, if let Value::Bytes(value) = value { value } else { &[] }),
            Depth::OfStart => Some(key) == start,
        };
        let start = start.map(|start| self.prefixes.digest(start));
        let matters = |file: &SortedFile| match start {
            Some(start) => Ok(file.may_have(start, prefix)? || file.has_ranges_for(prefix)?),
            None => file.matters_to(prefix),
        };
        self.prefetch(prefix.as_slice());
        let tables = newest.into_iter().chain(self.sealed.iter().map(|table| &**table)).map(Layer::Memory);
        let files = self.files_within(scan.depth).filter(|file| file.may_matter_to(prefix)).map(Layer::File);
        let mut layers = tables.chain(files).peekable();
        if let (Depth::All, false, Some(walk)) = (scan.depth, scan.reverse, Walk::within(bounds, self.prefixes)) {
            return walk.merge(layers, bounds, Way::Ascending, prefix);
        }
        let mut merge = Merge::empty(if scan.reverse { Way::Descending } else { Way::Ascending }, prefix);
        // Who names a prefix with a date has seen it, and it is seldom gone. To read the filter of the only file that is left for it spares nothing.
        let is_expected = prefix.is_some_and(|prefix| prefix.date.is_some());
        while let Some(layer) = layers.next() {
            if let Layer::File(file) = layer
                && !(is_expected && merge.first().is_none() && layers.peek().is_none())
                && !matters(file)?
            {
                continue;
            }
            merge.add(layer, bounds)?;
            if merge.first().is_some_and(is_enough) {
                break;
            }
        }
        Ok(merge)
    }
}

impl Shared {
    fn open(disk: Arc<dyn Disk>, config: LsmConfig) -> Result<Self, KvError> {
        let io = |error: io::Error| failed(&error);
        let names = disk.list().map_err(io)?;
        let stranger = names.iter().find(|name| manifest::number_of(name).or(number_of(name)).is_none());
        let (mut manifest, found) = Manifest::read(&*disk, &names).map_err(io)?;
        let numbers = match (found, stranger) {
            (Some(numbers), _) => numbers,
            (None, Some(stranger)) => return Err(KvError::Foreign(stranger.as_str().into())),
            _ if names.iter().any(|name| number_of(name).is_some()) => {
                return Err(KvError::Damaged("its manifest is missing or damaged".into()));
            }
            _ => {
                manifest.write(&*disk, [].into_iter()).map_err(io)?;
                Vec::new()
            }
        };
        // What a crash has left half written, or not yet removed.
        for name in names.iter().filter(|name| number_of(name).is_some_and(|number| !numbers.contains(&number))) {
            disk.remove(name).map_err(io)?;
        }
        let caches = Caches::new(&config);
        let mut files = Vec::new();
        for &number in &numbers {
            let file = SortedFile::open(&*disk, number, &caches, config.prefixes);
            let file = file.map_err(|error| match error.kind() {
                io::ErrorKind::NotFound => KvError::Damaged("a file that its manifest names is missing".into()),
                _ => failed(&error),
            })?;
            files.push(Arc::new(file));
        }
        let last_number = names.iter().filter_map(|name| number_of(name)).max().unwrap_or(0);
        let version = Arc::new(Version { sealed: Vec::new(), files, prefixes: config.prefixes });
        Ok(Self {
            disk,
            config,
            caches,
            ahead: ReadAhead::default(),
            state: RwLock::new(State { active: Memtable::default(), version, batches: 0 }),
            flushing: Mutex::new(()),
            flushes_waiting: AtomicUsize::new(0),
            merging: Mutex::new(Merging::new(config.prefixes)),
            files: Mutex::new(Files { manifest, last_number }),
            failure: OnceLock::new(),
            is_closing: AtomicBool::new(false),
            flushed_bytes: AtomicU64::new(0),
        })
    }

    fn read(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// From now on the store refuses to go on.
    fn fail(&self, error: &io::Error) -> KvError {
        self.failure.get_or_init(|| failed(error)).clone()
    }

    /// The thread of the engine.
    fn work(&self, flushes: Receiver<()>) {
        let _last_words = LastWords(self);
        let mut free = self.space().free;
        while self.wait_for_work(&flushes, free) {
            free = self.space().free;
            if self.is_flush_due()
                && let Err(error) = self.flush()
            {
                self.fail(&error);
            }
            self.merge_all(&mut throttle::pause);
        }
    }

    /// Nobody has asked for a checkpoint in time, so that it is for the thread of the engine.
    fn is_flush_due(&self) -> bool {
        self.read().version.sealed_bytes() >= self.config.memtable_bytes
    }

    /// Until a flush, or until an eighth more or less is free than `was_free`: others take room and give it, too, and a node
    /// that refuses work may have nothing to flush. False once the store is closed.
    fn wait_for_work(&self, flushes: &Receiver<()>, was_free: u64) -> bool {
        loop {
            match flushes.recv_timeout(ROOM_INTERVAL) {
                Err(RecvTimeoutError::Timeout) if self.space().free.abs_diff(was_free) <= was_free / 8 => {}
                Ok(()) | Err(RecvTimeoutError::Timeout) => return true,
                Err(RecvTimeoutError::Disconnected) => return false,
            }
        }
    }

    /// Changes the list of files, durably, and forgets the `flushed` oldest sealed memtables.
    fn change_files(&self, flushed: usize, change: impl FnOnce(&mut Vec<Arc<SortedFile>>)) -> io::Result<()> {
        let mut guard = lock(&self.files);
        let before = Arc::clone(&self.read().version);
        let mut files = before.files.clone();
        change(&mut files);
        if files.len() != before.files.len() || files.iter().zip(&before.files).any(|(a, b)| a.number != b.number) {
            guard.manifest.write(&*self.disk, files.iter().map(|file| file.number))?;
        }
        let mut state = self.write();
        let sealed = &state.version.sealed;
        let sealed = sealed[..sealed.len() - flushed].to_vec();
        state.version = Arc::new(Version { sealed, files, ..*before });
        Ok(())
    }
}

/// A thread that panics leaves a store that does not go on.
struct LastWords<'a>(&'a Shared);

impl Drop for LastWords<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            self.0.fail(&io::Error::other("the thread that merges files has panicked"));
        }
    }
}

fn failed(error: &io::Error) -> KvError {
    match error.kind() {
        io::ErrorKind::InvalidData => KvError::Damaged(error.to_string().into()),
        io::ErrorKind::WouldBlock => KvError::Locked,
        _ => KvError::of_io(error),
    }
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

fn is_busy(error: &io::Error) -> bool {
    matches!(KvError::of_io(error), KvError::Busy(_))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use xxhash_rust::xxh3::xxh3_64;

    use super::*;
    use crate::MemoryDisk;

    fn open(memtable_bytes: usize) -> LsmKv {
        let config = LsmConfig { memtable_bytes, has_thread: false, ..LsmConfig::default() };
        LsmKv::open(Arc::new(MemoryDisk::new()), config).unwrap()
    }

    #[test]
    fn rows_that_come_and_go_fill_neither_memory_nor_files() {
        const MEMTABLE_BYTES: usize = 10_000;
        let kv = open(MEMTABLE_BYTES);
        for _ in 0..100 {
            let mut batch = Batch::default();
            batch.put("key", vec![0; 1000]);
            batch.delete("key");
            kv.write(batch).unwrap();
            let state = kv.shared.read();
            assert!(state.active.bytes() < MEMTABLE_BYTES && state.version.is_empty());
        }
    }

    /// Of rows with so many bytes that cannot be compressed.
    fn fill(kv: &LsmKv, keys: impl Iterator<Item = u32>, bytes: impl Fn(u32) -> u32) {
        let mut batch = Batch::default();
        for key in keys {
            let words = (0..bytes(key) / 8).map(|at| xxh3_64(&(u64::from(key) << 32 | u64::from(at)).to_le_bytes()));
            batch.put(key.to_be_bytes().to_vec(), words.flat_map(u64::to_le_bytes).collect::<Vec<_>>());
        }
        kv.write(batch).unwrap();
        kv.checkpoint().unwrap();
    }

    fn garbage(kv: &LsmKv) -> u64 {
        let files = kv.shared.read().version.files.clone();
        lock(&kv.shared.merging).survey.sizes(&files).iter().map(|file| file.garbage).sum()
    }

    #[test]
    fn what_a_large_file_hides_is_known_from_a_sample() {
        const ROWS: u32 = 32_768;
        let kv = open(usize::MAX / 4);
        [0, ROWS / 2].into_iter().for_each(|first| fill(&kv, first..first + ROWS, |_| 80));
        let (known, bytes) = (garbage(&kv), kv.shared.read().version.files[1].facts.bytes);
        assert!(known.abs_diff(bytes / 2) < bytes / 20, "{known} of {bytes}");
    }

    #[test]
    fn what_files_hide_is_known_in_bytes_from_a_few_reads_and_after_a_start() {
        const ROWS: u32 = 40_000;
        let is_medium = |key: u32| key.is_multiple_of(20);
        // Small rows by others, medium ones by others, and medium ones by ranges.
        for (are_medium, by_ranges, each) in [(false, false, 88), (true, false, 4000), (true, true, 4000)] {
            let (disk, config) = (MemoryDisk::new(), LsmConfig { has_thread: false, ..LsmConfig::default() });
            let kv = LsmKv::open(Arc::new(disk.clone()), config).unwrap();
            fill(&kv, 0..ROWS, |key| if is_medium(key) { 4000 } else { 80 });
            let keys: Vec<_> = (0..ROWS / 2).filter(|key| is_medium(*key) == are_medium).collect();
            for keys in keys.chunks(keys.len() / 4) {
                let reads = disk.reads();
                if by_ranges {
                    let range = |key: &u32| [*key, key + 1].map(|key| Bytes::from(key.to_be_bytes().to_vec()));
                    let ops = keys.iter().map(range).map(|[start, end]| Op::DeleteRange { start, end }).collect();
                    kv.write(Batch { ops }).unwrap();
                }
                fill(&kv, keys.iter().copied().filter(|_| !by_ranges), |_| 0);
                assert!(disk.reads() - reads <= 128, "{} reads", disk.reads() - reads);
            }
            let (known, hidden) = (garbage(&kv), keys.len() as u64 * each);
            assert!(known.abs_diff(hidden) < hidden / 10, "{known} of {hidden}");
            let again = garbage(&LsmKv::open(Arc::new(disk), config).unwrap());
            assert!(again.abs_diff(known) < known / 100, "{again} for {known}");
        }
    }
}
