//! The machines that nodes run on: what they keep while a process is down, and how faults strike them.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng as _, RngExt as _, SeedableRng as _};
use storage::{MemoryDisk, Wal, WalError};
use tokio_util::sync::CancellationToken;

use crate::clock::MachineClock;
use crate::nemesis::{Fault, LATENCY_MAX};
use crate::node::{RESERVE_BYTES, wal_config};
use crate::run::node_name;
use crate::shortage::Shortage;
use crate::state::State;

/// Where a node keeps with whom its cluster was founded.
const ROSTER_KEY: [u8; 3] = [0xF1, 0x00, 3];

/// More than most batches of writes.
const WRITTEN_LAST_BYTES: u64 = 16 << 10;
/// Places in which a disk may decay.
const DECAY_ATTEMPTS: u32 = 8;
/// Of a checkpoint and a merge: each syncs its file, maybe an outline, the directory, the manifest, and the directory again.
const STATE_SYNCS: u64 = 10;
/// About what a start does to one disk, with its checkpoint. Syncs are not counted.
const START_WRITES: u64 = 8;

/// Clones are the same machine.
#[derive(Clone)]
pub(crate) struct Machine {
    pub(crate) disk: MemoryDisk,
    pub(crate) state: State,
    pub(crate) clock: MachineClock,
    pub(crate) shortage: Shortage,
    /// Its process has ended of the shortage, and nothing else keeps it down.
    pub(crate) waits_for_reads: Rc<Cell<bool>>,
    pub(crate) has_decayed: Rc<Cell<bool>>,
    /// Its disk was lost: what came back in its place must stay out.
    pub(crate) is_wiped: Rc<Cell<bool>>,
    /// Asks the running process to end in an orderly way.
    end: Arc<Mutex<CancellationToken>>,
    sync_latency: Duration,
}

impl Machine {
    pub(crate) fn new(seed: u64, node: usize) -> Self {
        // Between a good drive and a bad one.
        let latency = StdRng::seed_from_u64(seed ^ 0x6673_796e_6321).random_range(0..12_000);
        let sync_latency = Duration::from_micros(latency);
        let disk = MemoryDisk::new();
        disk.set_sync_latency(sync_latency);
        Self {
            disk,
            state: State::new(seed),
            clock: MachineClock::new(seed, node),
            shortage: Shortage::default(),
            waits_for_reads: Rc::default(),
            has_decayed: Rc::default(),
            is_wiped: Rc::default(),
            end: Arc::default(),
            sync_latency,
        }
    }

    /// For a process that starts: ready when it is to end.
    pub(crate) fn ending(&self) -> CancellationToken {
        let token = CancellationToken::new();
        *self.end.lock().unwrap_or_else(PoisonError::into_inner) = token.clone();
        token
    }

    /// Changes a bit of the log, at a random place where that can be told: the batch that was written last may as well
    /// be torn, and it can be large.
    fn decay(&self, random: &mut impl FnMut() -> u64) {
        let open = |disk| Wal::open(Arc::new(disk), wal_config());
        let Ok(log) = open(self.disk.copy()) else { return };
        let end = log.position();
        let Some(old) = end.offset.checked_sub(WRITTEN_LAST_BYTES).filter(|old| *old > 0) else { return };
        let name = format!("{:016x}.wal", end.segment);
        for _ in 0..DECAY_ATTEMPTS {
            let (place, mask) = (random() % old, 1 << (random() % 8));
            let decayed = self.disk.copy();
            decayed.corrupt(&name, place, mask).expect("it was just read");
            if matches!(open(decayed), Err(WalError::Corrupt { .. })) {
                self.disk.corrupt(&name, place, mask).expect("its copy has it");
                return self.has_decayed.set(true);
            }
        }
    }

    pub(crate) fn is_founded(&self) -> bool {
        !self.state.scan(&storage::Scan::prefix(ROSTER_KEY.to_vec(), 1)).is_empty()
    }
}

/// All machines of a run.
pub(crate) struct Machines {
    pub(crate) all: Vec<Machine>,
    rng: StdRng,
}

impl Machines {
    pub(crate) fn new(seed: u64, count: usize) -> Self {
        let all = (0..count).map(|node| Machine::new(seed, node)).collect();
        Self { all, rng: StdRng::seed_from_u64(seed ^ 0x706f_7765_7263_7574) }
    }

    pub(crate) fn strike(&mut self, sim: &mut turmoil::Sim<'_>, fault: Fault) {
        if let Fault::PowerCut(node) | Fault::Kill(node) | Fault::Start(node) | Fault::Wipe(node) = fault {
            self.all[node].waits_for_reads.set(false);
        }
        match fault {
            Fault::PowerCut(node) => {
                sim.crash(node_name(node));
                self.all[node].disk.power_cut(&mut || self.rng.next_u64());
                self.all[node].state.power_cut(&mut || self.rng.next_u64());
            }
            Fault::Kill(node) => sim.crash(node_name(node)),
            Fault::Drain(node) => self.all[node].end.lock().unwrap_or_else(PoisonError::into_inner).cancel(),
            Fault::Start(node) => {
                sim.crash(node_name(node));
                sim.bounce(node_name(node));
            }
            Fault::Wipe(node) => {
                if self.all[node].is_founded() {
                    sim.crash(node_name(node));
                    self.all[node].disk.wipe();
                    self.all[node].state.wipe();
                    self.all[node].is_wiped.set(true);
                    sim.bounce(node_name(node));
                }
            }
            Fault::Decay(node) => {
                self.all[node].decay(&mut || self.rng.next_u64());
            }
            Fault::FailSync(node) => self.all[node].disk.fail_sync(1),
            Fault::FailStateSync(node) => {
                if let Some(disk) = self.all[node].state.disk() {
                    disk.fail_sync(self.rng.random_range(1..=STATE_SYNCS));
                }
            }
            Fault::FailSomeSync(node) => {
                let fault = if self.is_of_state(node) { Fault::FailStateSync(node) } else { Fault::FailSync(node) };
                self.strike(sim, fault);
            }
            Fault::Brownout(node) => {
                let (is_of_state, machine) = (self.is_of_state(node), &self.all[node]);
                let disk = machine.state.disk().filter(|_| is_of_state).unwrap_or(&machine.disk);
                disk.stop_after_writes(disk.writes() + self.rng.random_range(1..=START_WRITES));
            }
            Fault::FailReads(node) => self.all[node].shortage.begin(StdRng::from_rng(&mut self.rng)),
            Fault::AllowReads(node) => self.all[node].shortage.end(),
            Fault::FillDisk(node) => {
                let disk = &self.all[node].disk;
                disk.set_capacity(Some(disk.used() + self.rng.next_u64() % (RESERVE_BYTES * 3 / 2)));
            }
            Fault::FreeDisk(node) => self.all[node].disk.set_capacity(None),
            Fault::SyncLatency(node, latency) => {
                let machine = &self.all[node];
                machine.disk.set_sync_latency(latency.unwrap_or(machine.sync_latency));
            }
            Fault::Clock(node, ahead) => self.all[node].clock.set_ahead(ahead),
            fault => self.cut(sim, fault),
        }
    }

    /// Starts the nodes again that have ended of a shortage which is over.
    pub(crate) fn supervise(&mut self, sim: &mut turmoil::Sim<'_>) {
        for node in 0..self.all.len() {
            if self.all[node].waits_for_reads.get() && self.all[node].shortage.is_over() {
                self.strike(sim, Fault::Start(node));
            }
        }
    }

    /// Draws the disk for a fault. Mostly that of the state where there is one: the log has all the other runs.
    fn is_of_state(&mut self, node: usize) -> bool {
        self.all[node].state.disk().is_some() && self.rng.random_bool(0.8)
    }

    /// What happens between machines.
    fn cut(&self, sim: &turmoil::Sim<'_>, fault: Fault) {
        let others = |node: usize| (0..self.all.len()).filter(move |other| *other != node).map(node_name);
        match fault {
            Fault::Cut(a, b) => sim.partition(node_name(a), node_name(b)),
            Fault::CutOneWay(a, b) => sim.partition_oneway(node_name(a), node_name(b)),
            Fault::Hold(a, b) => sim.hold(node_name(a), node_name(b)),
            Fault::HoldAll(node) => {
                others(node).chain(["client".to_owned()]).for_each(|other| sim.hold(node_name(node), other));
            }
            Fault::Latency(a, b, max) => {
                sim.set_link_max_message_latency(node_name(a), node_name(b), max.max(LATENCY_MAX));
            }
            Fault::Isolate(node) => {
                others(node).for_each(|other| sim.partition(node_name(node), other));
                sim.partition(node_name(node), "client");
            }
            Fault::Maroon(node) => others(node).for_each(|other| sim.partition(node_name(node), other)),
            _ => {
                for a in 0..self.all.len() {
                    for b in others(a).chain(["client".to_owned()]) {
                        sim.release(node_name(a), b.clone());
                        sim.repair(node_name(a), b);
                    }
                }
            }
        }
    }
}
