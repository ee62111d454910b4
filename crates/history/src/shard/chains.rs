//! What a reset has to reapply of the runs that followed on its base by continue-as-new. They may be a hundred thousand,
//! and a shard stands still while it reads.
//!
//! ```text
//! reset ─▶ one piece ─▶ that was all ──────────────────────────────────────▶ decided
//!              └─▶ a chore, piece by piece; the request waits ─▶ asks again ─▶ decided
//! ```
//! Only closed runs are read this way: their events never change. The chore goes on when its request has run out of time,
//! so that the repetition finds it done. See `docs/rfd/0036-loops-and-chains.md`.

use std::time::Duration;

use bytes::Bytes;
use execution::workflow::Excluded;
use temporalio_protos::temporal::api::history::v1::history_event::Attributes;
use tokio::sync::watch;
use tokio::time::Instant;

use super::events::decode;
use super::leader::{Fault, Leader, Stop};
use crate::run::RunKey;
use crate::{error, wire};

/// A piece ends with the read that brings it to so many bytes.
const PIECE_BYTES: usize = 128 << 10;
/// What finding a run counts for.
const RUN_BYTES: usize = 8 << 10;
const EVENTS_PER_READ: i64 = 1024;
/// That a shard has as chores, or keeps. More are told to come back.
const CHAINS_MAX: usize = 64;
/// One that was read waits so long for its request. A batch job repeats it within ten seconds.
const KEPT_FOR: Duration = Duration::from_secs(60);

/// As far as it was read.
pub(super) struct Chain {
    base: RunKey,
    excluded: Excluded,
    /// The run and the event that come next; None at the end.
    next: Option<(RunKey, i64)>,
    /// What is to be reapplied: an encoded `History` for each batch that has any.
    kept: Vec<Bytes>,
    kept_events: usize,
    kept_bytes: usize,
}

/// Those that are longer than a piece, oldest first. One is read at a time.
#[derive(Default)]
pub(super) struct Chains(Vec<(Chain, Stage)>);

enum Stage {
    /// Requests wait until this is dropped.
    Reading(watch::Sender<()>),
    Read(Instant),
}

pub(super) enum Followed {
    Whole(Chain),
    /// Ask again once this is closed.
    NotYet(watch::Receiver<()>),
}

impl Chain {
    pub(super) fn take_kept(&mut self) -> Vec<Bytes> {
        std::mem::take(&mut self.kept)
    }

    /// Just after its last piece: the run with which it goes on, which may be the base. It is loaded.
    pub(super) fn open_run(self) -> Option<RunKey> {
        self.next.map(|(run, _)| run)
    }
}

impl Leader {
    /// The base is loaded.
    pub(super) fn follow_chain(&mut self, base: &RunKey, excluded: Excluded) -> Result<Followed, Fault> {
        let known = self.chains.0.iter().position(|(chain, _)| chain.base == *base && chain.excluded == excluded);
        if let Some((_, Stage::Reading(requests))) = known.map(|index| &self.chains.0[index]) {
            return Ok(Followed::NotYet(requests.subscribe()));
        }
        let mut chain = match known {
            Some(index) => self.chains.0.remove(index).0,
            None => {
                // The last event names the next run.
                let next = Some((base.clone(), self.state(base).next_event_id() - 1));
                Chain { base: base.clone(), excluded, next, kept: Vec::new(), kept_events: 0, kept_bytes: 0 }
            }
        };
        if !self.read_piece(&mut chain)? || self.is_more_than_fits(&chain) {
            return Ok(Followed::Whole(chain));
        }
        if self.chains.0.len() >= CHAINS_MAX {
            return Err(error::shard_busy().into());
        }
        let (requests, waiting) = watch::channel(());
        self.chains.0.push((chain, Stage::Reading(requests)));
        Ok(Followed::NotYet(waiting))
    }

    /// One piece of the chore. Says whether there may be another.
    pub(super) fn read_chains(&mut self) -> Result<bool, Stop> {
        self.chains.0.retain(|(_, stage)| !matches!(stage, Stage::Read(at) if at.elapsed() >= KEPT_FOR));
        let Some(index) = self.chains.0.iter().position(|(_, stage)| matches!(stage, Stage::Reading(_))) else {
            return Ok(false);
        };
        let (mut chain, stage) = self.chains.0.remove(index);
        let has_more = match self.read_piece(&mut chain) {
            Ok(has_more) => has_more && !self.is_more_than_fits(&chain),
            // Its request comes to the same place, and is told.
            Err(Fault::Caller(_)) => false,
            Err(Fault::Stop(stop)) => return Err(stop),
        };
        self.chains.0.insert(index, (chain, if has_more { stage } else { Stage::Read(Instant::now()) }));
        // Those before it have waited for their requests in vain so far. The last of them may have been read just now.
        let kept_bytes: usize = self.chains.0.iter().map(|(chain, _)| chain.kept_bytes).sum();
        if index > 1 && kept_bytes > self.context.config.limits.history_size_bytes_max {
            self.chains.0.remove(0);
        }
        Ok(true)
    }

    /// Into any run. The reset will be refused then, unless much of it was there twice.
    fn is_more_than_fits(&mut self, chain: &Chain) -> bool {
        let limits =
            self.context.limits.of_namespace(&self.context.namespaces, chain.base.workflow.namespace_id.as_str());
        chain.kept_bytes > limits.history_size_bytes_max
            || i64::try_from(chain.kept_events).unwrap_or(i64::MAX) > limits.history_events_max
    }

    /// Says whether closed runs may follow. After an error the chain stands before what could not be read.
    pub(super) fn read_piece(&mut self, chain: &mut Chain) -> Result<bool, Fault> {
        let mut bytes = 0;
        while let Some((run, next)) = chain.next.clone() {
            if !self.load(&run)? {
                chain.next = None;
            } else if self.state(&run).delete_after().is_none() {
                break;
            } else if bytes >= PIECE_BYTES {
                return Ok(true);
            } else {
                bytes += RUN_BYTES + self.read_closed(chain, &run, next)?;
            }
        }
        Ok(false)
    }

    /// Some batches from the event `first` on. Returns their bytes.
    fn read_closed(&self, chain: &mut Chain, run: &RunKey, first: i64) -> Result<usize, Fault> {
        let (end, mut bytes) = (self.state(run).next_event_id(), 0);
        for batch in self.batches(run, first..end.min(first + EVENTS_PER_READ))? {
            bytes += batch.bytes.len();
            let events = decode(run, &batch.bytes)?;
            chain.next = match events.last().and_then(|event| event.attributes.as_ref()) {
                _ if batch.next < end => Some((run.clone(), batch.next)),
                Some(Attributes::WorkflowExecutionContinuedAsNewEventAttributes(continued)) => {
                    Some((run.workflow.run(&continued.new_execution_run_id), 1))
                }
                _ => None,
            };
            let kept =
                events.iter().filter(|event| event.event_id >= first && chain.excluded.keeps_of_later_run(event));
            let (count, kept) = (kept.clone().count(), wire::encode_history(kept));
            chain.kept_events += count;
            chain.kept_bytes += kept.len();
            chain.kept.extend((count > 0).then_some(kept));
        }
        Ok(bytes)
    }
}
