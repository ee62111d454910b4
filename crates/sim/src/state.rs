//! What keeps the state of a simulated node: the engine in memory for one half of the seeds,
//! the one that servers use by default, on a disk of its own, for the other.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use base::Planted;
use bytes::Bytes;
use server::assembly::Options;
use storage::{
    Ahead, Batch, DiskReserve, Kv, KvError, KvSnapshot, LsmConfig, LsmKv, MemoryDisk, MemoryKv, Pairs, Scan, Urgency,
};
use tokio::time::Instant;

use crate::agree::differing;

/// Small, so that a short run writes files and merges them.
const CONFIG: LsmConfig = LsmConfig {
    memtable_bytes: 256 << 10,
    cache_bytes: 1 << 20,
    fence_cache_bytes: 4 << 10,
    filter_bytes_max: 128,
    outlined_bytes_min: 1 << 10,
    front_deletions_min: 1,
    has_thread: false,
    prefixes: history::PREFIXES,
    reserve: DiskReserve::Automatic,
};

/// Clones are the same store. It outlives the processes that open it.
#[derive(Clone)]
pub(crate) enum State {
    Memory(MemoryKv),
    /// The disk, and what the running process has opened.
    Files(MemoryDisk, Arc<Mutex<Option<Arc<dyn Kv>>>>),
}

impl State {
    pub(crate) fn new(seed: u64) -> Self {
        if seed.is_multiple_of(2) {
            Self::Files(MemoryDisk::new(), Arc::default())
        } else {
            Self::Memory(MemoryKv::new())
        }
    }

    /// For the process of a node.
    pub(crate) fn open(&self) -> Result<Arc<dyn Kv>, KvError> {
        match self {
            Self::Memory(kv) => Ok(Arc::new(kv.clone())),
            Self::Files(disk, opened) => {
                let kv: Arc<dyn Kv> = Arc::new(LsmKv::open(Arc::new(disk.clone()), CONFIG)?);
                *opened.lock().unwrap_or_else(PoisonError::into_inner) = Some(Arc::clone(&kv));
                Ok(kv)
            }
        }
    }

    pub(crate) fn power_cut(&self, random: &mut dyn FnMut() -> u64) {
        match self {
            Self::Memory(kv) => kv.power_cut(random()),
            Self::Files(disk, opened) => {
                *opened.lock().unwrap_or_else(PoisonError::into_inner) = None;
                disk.power_cut(random);
            }
        }
    }

    pub(crate) fn disk(&self) -> Option<&MemoryDisk> {
        match self {
            Self::Memory(_) => None,
            Self::Files(disk, _) => Some(disk),
        }
    }

    pub(crate) fn has_failed(&self) -> bool {
        let Self::Files(_, opened) = self else { return false };
        opened.lock().unwrap_or_else(PoisonError::into_inner).as_ref().is_some_and(|kv| kv.check().is_err())
    }

    pub(crate) fn wipe(&self) {
        match self {
            Self::Memory(kv) => kv.wipe(),
            Self::Files(disk, opened) => {
                *opened.lock().unwrap_or_else(PoisonError::into_inner) = None;
                disk.wipe();
            }
        }
    }

    /// A scan along a timeline passes over much of the files. It has to find what one over all cells does.
    /// Users would notice only if a leader was to read just there and then.
    pub(crate) fn check_timelines(&self) -> Result<(), String> {
        let Self::Files(_, opened) = self else { return Ok(()) };
        let Some(kv) = opened.lock().unwrap_or_else(PoisonError::into_inner).clone() else { return Ok(()) };
        // A disk that has failed shows nothing.
        let keys = |scan| kv.scan(&Scan::without_values(scan)).ok();
        let all = keys(Scan::range(vec![0], base::CELLS.to_be_bytes().to_vec(), usize::MAX)).unwrap_or_default();
        for rows in all.chunk_by(|(one, _), (next, _)| one.first_chunk::<3>() == next.first_chunk()) {
            if let Some(name) = rows[0].0.first_chunk().filter(|name| (CONFIG.prefixes.is_timeline)(**name))
                && let Some(found) = keys(Scan::prefix(name.to_vec(), usize::MAX)).filter(|found| found != rows)
            {
                return Err(format!("wake-ups are found violated: {}", differing(&rows.to_vec(), &found)));
            }
        }
        Ok(())
    }

    /// What the running process sees, or the next one would.
    pub(crate) fn scan(&self, scan: &Scan) -> Pairs {
        let pairs = match self {
            Self::Memory(kv) => kv.scan(scan),
            Self::Files(disk, opened) => {
                let opened = opened.lock().unwrap_or_else(PoisonError::into_inner).clone();
                match opened {
                    Some(kv) => kv.scan(scan),
                    None => LsmKv::open(Arc::new(disk.copy()), CONFIG).and_then(|kv| kv.scan(scan)),
                }
            }
        };
        pairs.unwrap_or_default()
    }
}

/// A store that has no room now and then, so that what is committed is applied much later.
struct Slow {
    kv: Arc<dyn Kv>,
    opened: Instant,
    /// It has none at the end of each, and is short of it for as long before.
    period: Duration,
}

const WITHOUT_ROOM: Duration = Duration::from_millis(900);

fn is_slow(seed: u64) -> bool {
    seed % 5 == 2 && !Planted::any()
}

/// How the nodes of a seed bear a disk that is slow.
pub(crate) fn configure(options: &mut Options, seed: u64) {
    if is_slow(seed) && seed.is_multiple_of(2) {
        options.history.unapplied_bytes_max = 1;
    }
    // Where syncs are slow, nodes stand aside. Not with slow stores, which are so after the healing, too.
    if seed % 5 > 2 {
        options.stall_timeout = Some(Duration::from_millis(200));
    }
}

/// For some seeds. Each node has its own period, so that they are slow alone and together.
pub(crate) fn slow(kv: Arc<dyn Kv>, seed: u64, node: usize) -> Arc<dyn Kv> {
    if !is_slow(seed) {
        return kv;
    }
    Arc::new(Slow { kv, opened: Instant::now(), period: Duration::from_millis(3_100 + 700 * node as u64) })
}

impl Slow {
    /// Whether its period does.
    fn ends_within(&self, time: Duration) -> bool {
        self.opened.elapsed().as_millis() % self.period.as_millis() + time.as_millis() >= self.period.as_millis()
    }
}

impl Kv for Slow {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, KvError> {
        self.kv.get(key)
    }

    fn scan(&self, scan: &Scan) -> Result<Pairs, KvError> {
        self.kv.scan(scan)
    }

    fn read_ahead(&self, ahead: Ahead<'_>) {
        self.kv.read_ahead(ahead);
    }

    fn make_room(&self) -> Result<bool, KvError> {
        Ok(!self.ends_within(WITHOUT_ROOM) && self.kv.make_room()?)
    }

    fn is_short_of_room(&self) -> bool {
        self.ends_within(2 * WITHOUT_ROOM) || self.kv.is_short_of_room()
    }

    fn write(&self, batch: Batch) -> Result<(), KvError> {
        self.kv.write(batch)
    }

    fn snapshot(&self) -> Result<Arc<dyn KvSnapshot>, KvError> {
        self.kv.snapshot()
    }

    fn checkpoint_with(&self, urgency: Urgency) -> Result<(), KvError> {
        self.kv.checkpoint_with(urgency)
    }

    fn check(&self) -> Result<(), KvError> {
        self.kv.check()
    }
}
