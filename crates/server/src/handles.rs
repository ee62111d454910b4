//! File handles. Each connection takes one, and a node that has none for its next file stops: so connections never get all.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// More than any node needs.
const WANTED: u64 = 1 << 20;
/// For files, and for connections that the node makes itself: an eighth of all, within these bounds. A log that is kept
/// for a node that is away may have 128 files by itself.
const OWN_MIN: usize = 256;
const OWN_MAX: usize = 2048;

/// Takes what the process may have. Most begin with 1,024, for the sake of programs that use `select`.
pub(crate) fn raise_limit() {
    let Rlimit { current: Some(current), maximum } = getrlimit(Resource::Nofile) else { return };
    // macOS names no maximum, and has one.
    let tries =
        std::iter::successors(Some(maximum.map_or(WANTED, |maximum| maximum.min(WANTED))), |last| Some(last / 2));
    for wanted in tries.take_while(|wanted| *wanted > current) {
        if setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum }).is_ok() {
            return;
        }
    }
}

/// What the ports of a node may take together.
pub(crate) struct Shares {
    pub(crate) clients: Handles,
    /// Nodes, operators and probes still get in when clients do not.
    pub(crate) others: Handles,
}

#[derive(Clone)]
pub(crate) struct Handles {
    /// By all ports.
    taken: Arc<AtomicUsize>,
    taken_max: usize,
}

/// Counts until it is dropped.
pub(crate) struct Handle(Arc<AtomicUsize>);

impl Shares {
    pub(crate) fn of_process() -> Self {
        let limit = getrlimit(Resource::Nofile).current.and_then(|limit| usize::try_from(limit).ok());
        Self::of(limit.unwrap_or(usize::MAX))
    }

    pub(crate) fn of(limit: usize) -> Self {
        let of_ports = limit - (limit / 8).clamp(OWN_MIN, OWN_MAX).min(limit / 2);
        let others = Handles { taken: Arc::default(), taken_max: of_ports };
        Self { clients: Handles { taken_max: of_ports - of_ports / 8, ..others.clone() }, others }
    }
}

impl Handles {
    pub(crate) fn are_short(&self) -> bool {
        self.taken.load(Ordering::Relaxed) >= self.taken_max
    }

    pub(crate) fn take(&self) -> Handle {
        self.taken.fetch_add(1, Ordering::Relaxed);
        Handle(Arc::clone(&self.taken))
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
