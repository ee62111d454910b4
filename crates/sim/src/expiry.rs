//! The end of a run: the whole site is off for longer than anything is kept. Whatever has broken before, no row of any
//! execution may be left afterwards, and lists find nothing. A cluster that leaks a row now and then grows for ever.
//!
//! Where there is an archive, it is switched on just before, while one node is down already. Every history has to be there.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use archive::Archive;
use base::ShardId;
use futures_util::FutureExt as _;
use prost::Message as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use storage::Scan;
use temporalio_protos::temporal::api::history::v1::History;

use crate::invariants::{finals, runs};
use crate::machine::Machines;
use crate::nemesis::Fault;
use crate::node::{COPIES, SHARDS};
use crate::record::Record;
use crate::run::step;
use crate::{agree, users};

/// A schedule that has nothing more to do is kept longest, for a week.
const OUTAGE_MILLIS: i64 = 8 * 24 * 3600 * 1000;
/// When one node loses its power once more: about when the shards have leaders, which begin to remove.
const CUT_AT_MILLIS: std::ops::Range<u64> = 100..2_000;
/// For each of its two parts.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);
/// Of the one row of a shard that is of no execution: it names the namespaces that were deleted last.
const RECLAIMED_KEY_BYTES: usize = 3;
/// Of the index for lists: its segments, which of their rows count, and their columns.
const SEGMENT_PREFIXES: [[u8; 2]; 3] = [[0xF2, 1], [0xF2, 2], [0xF2, 4]];

pub(crate) struct Expiry<'a, 'b> {
    pub(crate) seed: u64,
    pub(crate) sim: &'a mut turmoil::Sim<'b>,
    pub(crate) machines: &'a mut Machines,
    pub(crate) record: &'a Record,
    pub(crate) archive: Option<Archive>,
}

impl Expiry<'_, '_> {
    pub(crate) fn run(mut self) -> Result<(), String> {
        let mut rng = StdRng::seed_from_u64(self.seed ^ 0x6578_7069_7279_2121);
        let nodes: Vec<_> = (0..self.machines.all.len()).filter(|node| !self.record.has_left(*node)).collect();
        let [early, late] = [(); 2].map(|()| *nodes.choose(&mut rng).expect("a majority is left"));
        let Some(archive) = self.archive.take() else { return self.outlast(&nodes, late, &mut rng) };
        if nodes.len() >= COPIES {
            self.strike(Fault::PowerCut(early));
        }
        let namespace_id = Rc::new(Cell::new(None));
        self.sim.client("operator", users::enable_archival(self.seed, Rc::clone(&namespace_id)));
        let namespace_id = self.until(|_| namespace_id.take().ok_or("liveness violated: archival stays off".into()))?;
        self.outlast(&nodes, late, &mut rng)?;
        for (workflow_id, run) in runs(&finals(&self.record.events())) {
            let page = archive.read_history((&namespace_id, workflow_id, run.id), 0, usize::MAX).now_or_never();
            let found = page.and_then(Result::ok).flatten().and_then(|page| History::decode(page.history).ok());
            if found.is_none_or(|found| found.events != run.events) {
                return Err(format!("archived before it goes violated: run {} of {workflow_id} is not there", run.id));
            }
        }
        Ok(())
    }

    fn outlast(&mut self, nodes: &[usize], late: usize, rng: &mut StdRng) -> Result<(), String> {
        for fault in [Fault::PowerCut, |node| Fault::Clock(node, OUTAGE_MILLIS), Fault::Start] {
            nodes.iter().for_each(|node| self.strike(fault(*node)));
        }
        let cut_at = self.sim.elapsed() + Duration::from_millis(rng.random_range(CUT_AT_MILLIS));
        while self.sim.elapsed() < cut_at {
            step(self.sim)?;
        }
        self.strike(Fault::PowerCut(late));
        self.strike(Fault::Start(late));
        let is_unlisted = Rc::new(Cell::new(false));
        self.sim.client("auditor", users::find_nothing(self.seed, Rc::clone(&is_unlisted)));
        self.until(|machines| {
            let left = nodes.iter().find_map(|node| rows_left(machines, *node));
            let left = left.or_else(|| (!is_unlisted.get()).then(|| "lists still find something".to_owned()));
            left.map_or(Ok(()), |left| Err(format!("nothing is left violated: {left}")))
        })
    }

    fn strike(&mut self, fault: Fault) {
        self.record.trace_at(self.sim.elapsed(), &format!("expiry {fault:?}"));
        self.machines.strike(self.sim, fault);
    }

    /// Gives the last error when its patience is over.
    fn until<T>(&mut self, look: impl Fn(&Machines) -> Result<T, String>) -> Result<T, String> {
        let deadline = self.sim.elapsed() + PATIENCE;
        loop {
            (0..100).try_for_each(|_| step(self.sim))?;
            let found = look(self.machines);
            if found.is_ok() || self.sim.elapsed() > deadline {
                return found;
            }
        }
    }
}

fn rows_left(machines: &Machines, node: usize) -> Option<String> {
    let state = &machines.all[node].state;
    let rows = (1..=SHARDS).flat_map(|shard| agree::rows(state, ShardId(shard)));
    let of_segments = SEGMENT_PREFIXES.iter().flat_map(|prefix| state.scan(&Scan::prefix(prefix.to_vec(), usize::MAX)));
    let rows: Vec<_> = rows.filter(|(key, _)| key.len() != RECLAIMED_KEY_BYTES).chain(of_segments).collect();
    (!rows.is_empty()).then(|| format!("node {node} has {}", agree::differing(&rows, &Vec::new())))
}
