//! Runs whose time is over go to the archive, if their namespace wants that, and only then from here.
//!
//! ```text
//! retention over ─▶ EXPIRED row ─▶ queue ─▶ upload ─▶ run and row deleted
//!                       ▲                     │
//!                       └── scan ◀── pause ◀──┘ the archive is away
//! ```
//! A new leader finds the rows and begins again; an upload that is repeated writes the same. How many runs wait makes
//! no difference to anything else: a bounded number is in memory.

mod doubt;
mod upload;

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use archive::{Archive, StoreError};
use base::{NamespaceId, Planted};
use bytes::Bytes;
use temporalio_protos::temporal::api::enums::v1::ArchivalState;
use tokio::task::{JoinError, JoinSet};
use tokio::time::Instant;

use self::doubt::Doubt;
use super::leader::{Fault, Leader, Stop};
use crate::run::RunKey;
use crate::table::expired;
use crate::table::scan::CellScan;

/// Runs that wait in memory; others are found again by a scan.
const QUEUE_MAX: usize = 256;
/// Of a shard, at once.
const UPLOADS_MAX: usize = 16;

/// The run, its next event id by what was written, and how that went.
type Uploaded = (RunKey, i64, Result<(), StoreError>);

pub(super) struct Archival {
    /// Each with the proposal that must be applied before it is read.
    queue: VecDeque<(u64, RunKey)>,
    scan: Option<CellScan>,
    /// There are rows that are not in the queue, all of which the store has once this proposal is applied.
    left: Option<u64>,
    pub(super) uploads: JoinSet<Uploaded>,
    under_way: BTreeSet<RunKey>,
    pub(super) doubt: Doubt,
    /// After a failure.
    resume_at: Option<Instant>,
    pause: Duration,
    /// Whose uploads have failed since the last pause began. Runs of others do not wait for its end.
    failing: BTreeSet<NamespaceId>,
    /// What those had in the queue. It goes on there after the pause, or the same few would be tried for ever.
    parked: VecDeque<(u64, RunKey)>,
}

/// What is to be written before a run may go. Both: nothing.
#[derive(Clone, Default)]
struct Wanted {
    history: Option<Archive>,
    visibility: Option<Archive>,
}

impl Archival {
    /// Knows nothing yet, and looks.
    pub(super) fn new() -> Self {
        Self {
            queue: VecDeque::new(),
            scan: None,
            left: Some(0),
            uploads: JoinSet::new(),
            under_way: BTreeSet::new(),
            doubt: Doubt::default(),
            resume_at: None,
            pause: Duration::ZERO,
            failing: BTreeSet::new(),
            parked: VecDeque::new(),
        }
    }

    fn push(&mut self, seq: u64, run: RunKey) {
        if self.queue.len() >= QUEUE_MAX {
            self.leave(seq);
        } else if !self.under_way.contains(&run) && !self.queue.iter().any(|(_, known)| *known == run) {
            self.queue.push_back((seq, run));
        }
    }

    fn park(&mut self, seq: u64, run: RunKey) {
        if self.parked.len() < QUEUE_MAX { self.parked.push_back((seq, run)) } else { self.leave(seq) }
    }

    fn resume(&mut self) {
        if self.resume_at.take_if(|at| *at <= Instant::now()).is_some() {
            std::mem::take(&mut self.parked).into_iter().for_each(|(seq, run)| self.push(seq, run));
        }
    }

    fn leave(&mut self, seq: u64) {
        self.left = self.left.max(Some(seq));
    }

    /// A scan is under way, or one would find all that was left. Not in a pause, when it would find the same again and again.
    fn wants_rows(&self, applied_seq: u64) -> bool {
        (self.scan.is_some() || self.left.is_some_and(|seq| seq <= applied_seq)) && !self.is_paused()
    }

    fn is_paused(&self) -> bool {
        self.resume_at.is_some_and(|at| Instant::now() < at)
    }

    /// When to try again, if there is anything.
    pub(super) fn next_retry(&self) -> Option<Instant> {
        self.resume_at.filter(|_| self.left.is_some() || !self.queue.is_empty())
    }
}

impl Leader {
    /// The time of a closed run is over.
    pub(super) fn expire(&mut self, run: &RunKey) -> Result<(), Fault> {
        if !self.may_be_archived(run) {
            return self.delete_run(run);
        }
        self.building.put(expired::key(run), Bytes::new());
        // The row is its wake-up from now on.
        let state = self.state(run);
        let wake_up = state.deadline().map(|at| self.lane_of(state).at(at));
        self.cache.update(run, |entry| entry.wake_ups.armed = wake_up);
        let seq = self.next_seq;
        self.archival.push(seq, run.clone());
        Ok(())
    }

    /// One slice of the work. Says whether there may be more.
    pub(super) fn archive(&mut self) -> Result<bool, Stop> {
        self.archival.resume();
        if self.archival.queue.is_empty() && self.archival.wants_rows(self.applied_seq) {
            self.find_expired()?;
        }
        if !self.archival.queue.is_empty() && self.doubts_namespaces() {
            self.archival.doubt.inquire(&self.context.namespaces);
            return Ok(false);
        }
        while self.archival.uploads.len() < UPLOADS_MAX
            && self.building.deletions < self.context.config.deletions_per_batch_max
            && let Some((seq, run)) = self.archival.queue.pop_front()
        {
            if self.archival.resume_at.is_some() && self.archival.failing.contains(&run.workflow.namespace_id) {
                self.archival.park(seq, run);
                continue;
            }
            if !self.store_has(seq) {
                self.archival.queue.push_front((seq, run));
                return Ok(false);
            }
            self.begin();
            match self.upload(&run) {
                Ok(()) => {}
                Err(Fault::Stop(stop)) => return Err(stop),
                // Its row stays for the next leader.
                Err(Fault::Caller(error)) => tracing::warn!(?run, %error, "a run cannot be archived"),
            }
        }
        if let Some(left) = self.archival.left.filter(|_| self.archival.queue.is_empty()) {
            // The scan for those is to begin then.
            self.ask_store_for(left);
        }
        let Archival { queue, uploads, .. } = &self.archival;
        Ok(uploads.len() < UPLOADS_MAX && (!queue.is_empty() || self.archival.wants_rows(self.applied_seq)))
    }

    fn find_expired(&mut self) -> Result<(), Stop> {
        let mut scan = self.archival.scan.take().unwrap_or_else(|| {
            // What is left from now on may be behind where the scan is.
            self.archival.left = None;
            CellScan::new(self.context.cells)
        });
        let rows = scan.slice(&*self.context.kv, expired::range)?;
        self.archival.scan = Some(scan).filter(|scan| !scan.is_done());
        for (key, _) in rows {
            let run = expired::decode(&key).ok_or(Stop::Corrupt("a key of the EXPIRED table"))?;
            self.archival.push(0, run);
        }
        Ok(())
    }

    fn upload(&mut self, run: &RunKey) -> Result<(), Fault> {
        if !self.load(run)? {
            // Somebody was faster and deleted it.
            self.building.delete(expired::key(run));
            return Ok(());
        }
        let last_seq = self.cache.get(run).map_or(0, |entry| entry.last_seq);
        if last_seq > self.applied_seq {
            self.archival.push(last_seq, run.clone());
            return Ok(());
        }
        let next_event_id = self.state(run).next_event_id();
        let wanted = match self.wanted_archives(run) {
            Ok(Wanted { history: None, visibility: None }) => return self.let_go(run),
            wanted => wanted,
        };
        let (kv, key) = (self.context.kv.clone(), run.clone());
        self.archival.under_way.insert(run.clone());
        self.archival.uploads.spawn(async move {
            let result = match wanted {
                Ok(wanted) => upload::upload(&*kv, &key, next_event_id, wanted).await,
                Err(error) => upload::timed("history", async { Err(error) }).await,
            };
            (key, next_event_id, result)
        });
        Ok(())
    }

    pub(super) fn on_uploaded(&mut self, uploaded: Result<Uploaded, JoinError>) -> Result<(), Stop> {
        let (run, next_event_id, result) = match uploaded {
            Ok(uploaded) => uploaded,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Err(_) => return Ok(()),
        };
        self.archival.under_way.remove(&run);
        if let Err(error) = result
            && !Planted::RemoveUnarchived.is_on()
        {
            self.pause_archival(&run, &error);
            return Ok(());
        }
        if self.archival.failing.remove(&run.workflow.namespace_id) {
            self.archival.pause = Duration::ZERO;
        }
        self.begin();
        let gone = self.load(&run).and_then(|exists| {
            if exists && self.state(&run).next_event_id() != next_event_id {
                // It has grown meanwhile, as closed runs may.
                self.archival.push(self.written_seq(), run.clone());
                return Ok(());
            }
            if exists { self.let_go(&run) } else { Ok(()) }
        });
        match gone {
            Err(Fault::Stop(stop)) => Err(stop),
            Ok(()) => Ok(()),
            Err(Fault::Caller(error)) => {
                tracing::warn!(?run, %error, "an archived run stays");
                Ok(())
            }
        }
    }

    fn let_go(&mut self, run: &RunKey) -> Result<(), Fault> {
        self.delete_run(run)?;
        self.building.delete(expired::key(run));
        Ok(())
    }

    /// Those that are under way may fail, too; only the first failure makes the pause longer.
    fn pause_archival(&mut self, run: &RunKey, error: &StoreError) {
        self.archival.leave(0);
        let namespace_id = run.workflow.namespace_id.clone();
        if self.archival.is_paused() {
            self.archival.failing.insert(namespace_id);
            return;
        }
        self.archival.failing = [namespace_id].into();
        let config = &self.context.config;
        let pause = (self.archival.pause * 2).clamp(config.archive_retry_min, config.archive_retry_max);
        self.archival.pause = pause;
        self.archival.resume_at = Some(Instant::now() + pause);
        let namespace = self.namespace_name(run);
        tracing::warn!(namespace, ?run, %error, ?pause, "not archived: it stays here until it is");
    }

    pub(super) fn may_be_archived(&self, run: &RunKey) -> bool {
        self.doubts_namespaces() || !matches!(self.wanted_archives(run), Ok(Wanted { history: None, visibility: None }))
    }

    /// Where there is no archive, no namespace can have begun to want it.
    fn doubts_namespaces(&self) -> bool {
        self.context.config.archives.default_uri().is_some()
            && self.archival.doubt.is_there()
            && !Planted::TrustOldWishes.is_on()
    }

    /// What the namespace wants now. Fails when this node cannot write there: then nothing may be lost.
    fn wanted_archives(&self, run: &RunKey) -> Result<Wanted, StoreError> {
        let Some(namespace) = self.context.namespaces.by_id(run.workflow.namespace_id.as_str()) else {
            return Ok(Wanted::default());
        };
        let archive = |state: ArchivalState, uri: &str| {
            if state != ArchivalState::Enabled {
                return Ok(None);
            }
            let found = self.context.config.archives.open(uri);
            found.map(Some).ok_or_else(|| StoreError(format!("{uri} is in none of this node's archive.locations")))
        };
        let config = &namespace.config;
        Ok(Wanted {
            history: archive(config.history_archival_state(), &config.history_archival_uri)?,
            visibility: archive(config.visibility_archival_state(), &config.visibility_archival_uri)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::WorkflowKey;

    #[test]
    fn a_run_without_room_is_looked_for_once_its_row_is_there() {
        let mut archival = Archival::new();
        assert!(archival.wants_rows(0));
        for number in 0..QUEUE_MAX {
            archival.push(3, WorkflowKey::new("ns", &number.to_string()).run("r"));
        }
        archival.push(7, WorkflowKey::new("ns", "last").run("r"));
        assert_eq!([6, 7].map(|applied_seq| archival.wants_rows(applied_seq)), [false, true]);
    }
}
