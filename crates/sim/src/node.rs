//! The life of one node's process: from its start to its end, by whatever means.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use archive::Archives;
use base::{NodeId, Planted, Reached, SeededEntropy};
use cluster::{Join, Member, Replication};
use consensus::{Group, Role};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use server::assembly::{self, Failed, Options, Running, Seams, Writer};
use storage::{KvError, MemoryDisk, PairError, WalConfig, WalError};
use tokio_util::sync::CancellationToken;

use crate::clock::elapsed;
use crate::machine::Machine;
use crate::moves::Moves;
use crate::net::SimNet;
use crate::program::{has_long_resets, is_cramped};
use crate::record::{Event, Record};
use crate::run::{FOUNDERS, GRPC_PORT, node_name};
use crate::shortage::Shortage;
use crate::{state, upgrade};

const PEER_PORT: u16 = 7234;
pub(crate) const SHARDS: u32 = 2;
/// Between two proofs of leadership that are asked for.
const DOUBT_PAUSE: Duration = Duration::from_millis(40);
/// From a failure to the end of its process.
const ENDING_MAX: Duration = Duration::from_secs(2);
/// Of each shard, as far as there are nodes.
pub(crate) const COPIES: usize = 3;
/// Small, so that a short run crosses segments and checkpoints.
const SEGMENT_BYTES: u64 = 256 << 10;
/// Kept free on the disk of each node.
pub(crate) const RESERVE_BYTES: u64 = 4 * SEGMENT_BYTES;

/// A node of a run.
#[derive(Clone)]
pub(crate) struct Life {
    pub(crate) seed: u64,
    pub(crate) index: usize,
    pub(crate) moves: Option<Moves>,
    pub(crate) machine: Machine,
    pub(crate) archives: Archives,
    pub(crate) record: Record,
}

pub(crate) fn wal_config() -> WalConfig {
    WalConfig { segment_bytes: SEGMENT_BYTES, ..WalConfig::default() }
}

/// Founders are apart; who joins is where another one is.
pub(crate) fn zone(index: usize) -> String {
    format!("zone-{}", index % FOUNDERS)
}

impl Life {
    /// One process.
    pub(crate) async fn live(self) -> turmoil::Result {
        let Self { seed, index, moves, machine, archives, record } = self;
        // Each life of a node draws other numbers, and the same ones in each run of the seed.
        let begun = elapsed().as_millis();
        let life = u64::try_from(begun).unwrap_or(0);
        let options = options(seed, index, life, moves).await;
        let entropy = SeededEntropy::new(seed ^ ((index as u64 + 1) << 48) ^ life);
        let listener = base::Net::listen(&SimNet, &format!("0.0.0.0:{GRPC_PORT}")).await?;
        let may_leave = moves.and_then(|moves| moves.leaves).is_some_and(|(leaver, _)| leaver == index);
        let started = async { assembly::start(options, seams(&machine, archives, entropy, seed, index)?).await };
        let running = match started.await {
            Ok(running) => running,
            Err(error) if matches!(error.downcast_ref(), Some(cluster::NodeError::Refused(_))) => {
                record.trace(&format!("{} ends: {error:#}", node_name(index)));
                check_refusal(&machine, may_leave, &format!("{error:#}"))?;
                record.leave(index);
                // The machine lives on and refuses connections.
                drop(listener);
                return std::future::pending().await;
            }
            Err(error) => return Ok(check_failed_start(&error, &machine, index, &record)?),
        };
        let (ending, closed) = (machine.ending(), CancellationToken::new());
        let served = running.serve(listener, None, closed.clone());
        tokio::select! {
            biased;
            served = served => served.map_err(|error| format!("{error:#}"))?,
            reason = failed(&running, seed ^ life) => {
                record.trace(&format!("{} stops: {reason}", node_name(index)));
                if let Failed::Refused(reason) = reason {
                    check_refusal(&machine, may_leave, &reason)?;
                    record.leave(index);
                } else if reason.to_string().contains(Shortage::REASON) {
                    check_shortage(&reason.to_string())?;
                    machine.waits_for_reads.set(true);
                } else if machine.state.has_failed() {
                    Reached::StateSyncFailed.note();
                }
                return Ok(());
            }
            () = leave(&running, &ending, &closed) => {
                record.trace(&format!("{} has left in an orderly way", node_name(index)));
                return Ok(());
            }
            never = watch_groups(&running, seed, index, &record) => match never {},
            never = upgrade::finalize(running.node().namespaces(), seed) => match never {},
            () = operate(&running, moves, index, &record) => {}
            () = retire(&running) => {}
        }
        Err(format!("{} ended by itself", node_name(index)).into())
    }
}

/// Why a node did not start, although nothing was done to its machine that would excuse it.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct NotStarted(String);

fn check_failed_start(
    error: &anyhow::Error,
    machine: &Machine,
    index: usize,
    record: &Record,
) -> Result<(), NotStarted> {
    let (text, of_pair) = (format!("{error:#}"), error.downcast_ref());
    record.trace(&format!("{} cannot start: {text}", node_name(index)));
    if machine.has_decayed.get() && matches!(of_pair, Some(PairError::Wal(WalError::Corrupt { .. }))) {
        record.leave(index);
    } else if text.contains(MemoryDisk::POWER_OFF) {
        Reached::StartCut.note();
    } else if text.contains(Shortage::REASON) {
        machine.waits_for_reads.set(true);
    } else if !matches!(of_pair, Some(PairError::Wal(WalError::Io { .. }))) && !text.contains(MemoryDisk::FAILED_SYNC) {
        return Err(NotStarted(text));
    }
    Ok(())
}

/// Half of the processes take a while to end, as one does that is just leaving. What they do meanwhile must not matter.
async fn failed(running: &Running, seed: u64) -> Failed {
    let (reason, mut rng) = (running.failed().await, StdRng::seed_from_u64(seed));
    if matches!(reason, Failed::Storage(_)) && rng.random_bool(0.5) {
        tokio::time::sleep(rng.random_range(Duration::ZERO..ENDING_MAX)).await;
    }
    reason
}

/// A node that is refused stays away, and the others would most often get by without it.
fn check_refusal(machine: &Machine, may_leave: bool, reason: &str) -> Result<(), String> {
    let is_due = machine.is_wiped.get() || may_leave && reason.contains("was removed from the cluster");
    if is_due { Ok(()) } else { Err(format!("a node with all its data was refused: {reason}")) }
}

/// A node may end of its log, but of a read of the state only amid the installation of a copy: its next start finishes that.
fn check_shortage(reason: &str) -> Result<(), String> {
    let is_due = reason.contains(Shortage::OF_LOG) || reason.contains("when Write Snapshot");
    if is_due { Ok(()) } else { Err(format!("a node ended of a shortage: {reason}")) }
}

fn seams(
    machine: &Machine,
    archives: Archives,
    entropy: SeededEntropy,
    seed: u64,
    index: usize,
) -> Result<Seams, KvError> {
    Ok(Seams {
        net: Arc::new(SimNet),
        clock: Arc::new(machine.clock.clone()),
        entropy: Arc::new(entropy),
        volumes: vec![Arc::new(machine.disk.clone())],
        disk: machine.shortage.around_log(machine.disk.clone()),
        kv: machine.shortage.around(state::slow(machine.state.open()?, seed, index)),
        // Most of what a follower lacks is read from the disk.
        wal: if seed % 11 < 4 { WalConfig { tail_bytes_max: 2 << 10, ..wal_config() } } else { wal_config() },
        writer: Writer::Task,
        archives,
    })
}

async fn options(seed: u64, index: usize, life: u64, moves: Option<Moves>) -> Options {
    let members = (0..FOUNDERS).map(|other| Member {
        id: NodeId(other as u64 + 1),
        peer_address: format!("{}:{PEER_PORT}", node_name(other)),
    });
    let mut options = Options {
        cluster_id: "sim".to_owned(),
        members: members.collect(),
        shards: SHARDS,
        disk_reserve: storage::DiskReserve::Bytes(RESERVE_BYTES),
        ..Options::single(NodeId(index as u64 + 1))
    };
    options.about.location = zone(index);
    options.about.lacks = upgrade::lacks(seed, index, life);
    // While nodes are updated one by one, some behave in the old way and some in the new one.
    let is_mixed = seed % 3 == 1;
    configure(&mut options, if is_mixed { seed ^ ((index as u64 + 1) << 32) ^ life } else { seed });
    state::configure(&mut options, seed);
    if let Some(moves) = moves {
        options.replication = Replication { copies: COPIES, replace_dead_after: moves.patience };
        if index == FOUNDERS {
            let addresses = std::mem::take(&mut options.members).into_iter().map(|member| member.peer_address);
            let peer_address = format!("{}:{PEER_PORT}", node_name(index));
            options.join = Some(Join { addresses: addresses.collect(), peer_address });
            tokio::time::sleep(moves.joins_at.saturating_sub(elapsed())).await;
        }
    }
    options
}

/// Small and odd sizes, other ones for each seed, so that what is rare in a server is
/// common here: evictions, pages, snapshots.
fn configure(options: &mut Options, seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed ^ 0x636f_6e66_6967_7572);
    options.consensus.checkpoint_interval = Duration::from_millis(rng.random_range(500..5_000));
    options.consensus.checkpoint_log_bytes = 0;
    options.frontend.retention_min = Duration::ZERO;
    options.consensus.log_keep_bytes = rng.random_range(8..200) << 10;
    // As short as it can be: one round without work.
    options.consensus.sleep_after = rng.random_bool(0.75).then_some(Duration::from_millis(1));
    // Planted bugs must be found from outside.
    options.history.verify_rows = !Planted::any();
    options.history.pipeline_depth = rng.random_range(1..5);
    options.history.cache_runs_max = if rng.random_bool(0.3) { 2 } else { options.history.cache_runs_max };
    options.history.cache_history_bytes_max =
        if rng.random_bool(0.3) { 256 } else { options.history.cache_history_bytes_max };
    options.history.history_page_events_max =
        if rng.random_bool(0.3) { 3 } else { options.history.history_page_events_max };
    // So few that runs with some signals are read without most of their ids. Not by chance, which would change the cases that are kept.
    options.history.load_first_rows = 3 + (seed % 5) as usize;
    options.history.inventory_events_min = [0, 8, 100][(seed / 2 % 3) as usize];
    options.history.excerpt_bytes_min = [32, 32, options.history.excerpt_bytes_min][(seed / 5 % 3) as usize];
    options.history.glance_bytes = [0, 16 << 10, 1 << 30][(seed / 7 % 3) as usize];
    options.history.fused_dispatch = rng.random_bool(0.7);
    // Slow, and in many pieces, so that it is interrupted.
    if rng.random_bool(0.6) {
        options.consensus.copy_chunk_bytes = rng.random_range(1..16) << 10;
        options.consensus.copy_bytes_per_second = rng.random_range(30_000..300_000);
    }
    // Most of what waits is in the rows only. Not by chance, which would change the cases that are kept.
    if seed % 6 == 3 {
        options.history.dispatch_tasks_max = rng.random_range(2..6);
        options.history.errands_max = rng.random_range(2..6);
        options.history.timers_max = rng.random_range(2..6);
        options.history.cache_cold_runs_max = 0;
        (options.history.cache_bytes_max, options.history.loans_bytes_max) = (32 << 10, 32 << 10);
    }
    // A schedule that has missed two times has more starts than can be under way.
    if seed % 12 == 9 {
        options.history.errands_in_flight_max = 1;
    }
    // Shards wait in line for room in matching, and some on a node that is full.
    if seed.is_multiple_of(3) {
        options.matching.tasks_per_partition_max = 1;
        options.matching.tasks_max = if seed % 9 < 6 { options.matching.tasks_max } else { 1 };
    }
    // All proposals are large, and a node has one at a time.
    if seed % 7 == 5 {
        options.consensus.allowance_bytes = 1;
    }
    // All requests are large, and a node has a few at a time, or one; and one errand.
    if seed % 7 == 2 {
        options.history.allowance_bytes = if seed % 28 == 23 { 16 } else { 1 << 10 };
    }
    // An answer counts wherever it is.
    if is_cramped(seed) {
        (options.history.answers_bytes_max, options.released_bytes_min) = (1, 1);
    }
    if has_long_resets(seed) {
        options.history.reset_piece_bytes = 1;
    }
    // The toll is due after each answer.
    if seed % 7 == 3 {
        options.history.toll_bytes = 1;
    }
    // The index for lists has segments, and merges them.
    if seed % 13 < 8 {
        options.index_head_rows = 1 + (seed % 13) as usize / 2;
    }
    // Each timer is a flood, and errands wait for each other.
    if seed % 4 == 1 {
        (options.history.timers_per_turn_max, options.history.errand_places) = (1, 1);
    }
}

/// Once asked to: others take over what the node leads, its clients go elsewhere, its data is closed.
async fn leave(running: &Running, ending: &CancellationToken, closed: &CancellationToken) {
    ending.cancelled().await;
    running.node().drain();
    running.node().hand_over().await;
    running.shutdown().await;
    closed.cancel();
}

/// Once it was decommissioned and has nothing left. Never ends: the cluster refuses the node then.
async fn retire(running: &Running) {
    running.node().emptied().await;
    running.node().retire().await;
    std::future::pending().await
}

/// Writes down who begins to lead what, and of which shards the node has copies.
async fn watch_groups(running: &Running, seed: u64, index: usize, record: &Record) -> Infallible {
    // A group that is asked never sleeps.
    let is_doubted = seed.is_multiple_of(2);
    let watch = |group: String, replica: Group| async move {
        let doubts = async {
            if is_doubted {
                doubt(&group, &replica, record).await;
            }
        };
        tokio::join!(watch_leader(&group, &replica, index, record), doubts);
    };
    let mut hosted = running.node().hosted();
    let mut known: Vec<Group> = Vec::new();
    let mut watches = FuturesUnordered::new();
    watches.push(watch("metadata".to_owned(), running.node().metadata_group()));
    loop {
        let shards = hosted.shards();
        record.host(index, shards.iter().map(|(shard, ..)| *shard).collect());
        for (shard, _, group) in shards {
            if !known.iter().any(|known| known.is(&group)) {
                known.push(group.clone());
                watches.push(watch(shard.to_string(), group));
            }
        }
        tokio::select! {
            biased;
            () = hosted.changed() => {}
            Some(()) = watches.next() => {}
        }
    }
}

async fn watch_leader(group: &str, replica: &Group, node: usize, record: &Record) {
    let mut role = replica.role();
    let mut last = None;
    while role.changed().await.is_ok() {
        if let Role::Leader { term, ready: true } = *role.borrow_and_update()
            && last != Some(term)
        {
            last = Some(term);
            record.push(Event::Leads { group: group.to_owned(), term: term.0, node });
            record.count(|counts| counts.leaders += 1);
        }
    }
}

/// Asks again and again for a proof that this node leads, as readers do.
async fn doubt(group: &str, replica: &Group, record: &Record) {
    let mut role = replica.role();
    loop {
        let now = *role.borrow_and_update();
        let Role::Leader { term, ready: true } = now else {
            if role.changed().await.is_err() {
                return;
            }
            continue;
        };
        let since = record.position();
        if replica.prove_leadership(term).await.is_ok() {
            record.push(Event::Proved { group: group.to_owned(), term: term.0, since });
        }
        tokio::time::sleep(DOUBT_PAUSE).await;
    }
}

/// Never ends.
async fn operate(running: &Running, moves: Option<Moves>, index: usize, record: &Record) {
    if let Some(moves) = moves {
        moves.operate(running.node().placement(), index, record).await;
    }
    std::future::pending().await
}
