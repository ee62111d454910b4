//! All groups of one node.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use base::{Entropy, NodeId, Planted, Reached, Term};
use futures_util::future::join_all;
use openraft::SnapshotPolicy;
use openraft::metrics::RaftMetrics;
use openraft::rt::WatchReceiver;
use openraft::type_config::alias::WatchReceiverOf;
use storage::{Batch, GroupId, Kv, SpaceLevel, Urgency, Wal, blocking, checkpoint_pair};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::allowance::{ALLOWANCE_BYTES, Allowance};
use crate::candidacy::Candidacy;
use crate::clock::Clock;
use crate::copy::Pace;
use crate::gather::{Gatherer, Patience};
use crate::group::{Shared, Timing};
use crate::handler::{Directory, Handler, Receiver};
use crate::log::Log;
use crate::machine::{Machine, Store};
use crate::nap::NAP;
use crate::network::Network;
use crate::pipeline::Pipeline;
use crate::purge::purge_logs;
use crate::role::watch_role;
use crate::room::RoomWaits;
use crate::runtime::with_seed;
use crate::sleep::{self, Sleeper};
use crate::tenure::Office;
use crate::types::{Membership, Raft, SnapshotMeta, TypeConfig};
use crate::window::Windows;
use crate::{Group, RaftHandler, ReplicaId, Role, Transport, pulse, quorum};

/// Timing and sizes of Raft. Defaults are those of `raft.md` section 2.
#[derive(Clone, Debug)]
pub struct Config {
    pub heartbeat_interval: Duration,
    /// A later answer to a heartbeat counts for nothing, so that a majority must be nearer than this. Less than
    /// `election_timeout_min`.
    pub heartbeat_timeout: Duration,
    pub election_timeout_min: Duration,
    /// Also the lease: a leader that a quorum acknowledged this recently is not deposed.
    pub election_timeout_max: Duration,
    /// The most bytes of entries in one append request.
    pub append_bytes_max: usize,
    /// How much large proposals of this node may take of all logs together until they are committed. Large is a 256th of it.
    pub allowance_bytes: u64,
    /// How much of all logs together is kept for followers that are away or slow; less on a disk that is short of
    /// room. It is read when the node starts, and each of its records takes some 50 bytes of memory.
    pub log_keep_bytes: u64,
    /// How often is looked whether the KV is to be checkpointed, and whether logs can be purged.
    pub checkpoint_interval: Duration,
    /// What this node sends at most of copies of its groups' state, to followers whose log is too old.
    pub copy_bytes_per_second: u64,
    /// The most bytes of pairs in one piece of such a copy.
    pub copy_chunk_bytes: usize,
    /// A group of several replicas without work for this long sleeps: it costs nothing until it has some.
    /// `None`: never.
    pub sleep_after: Option<Duration>,
    /// How much the log grows until then; no more than two of its segments. After a crash as
    /// much is applied again. The longer the wait, the more rows are gone before they would
    /// have to be written; but they take about as much memory as they took of the log.
    pub checkpoint_log_bytes: u64,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            heartbeat_interval: Duration::from_millis(200),
            heartbeat_timeout: Duration::from_millis(390),
            election_timeout_min: Duration::from_millis(400),
            election_timeout_max: Duration::from_millis(700),
            append_bytes_max: 1 << 20,
            allowance_bytes: ALLOWANCE_BYTES,
            log_keep_bytes: 1 << 30,
            copy_bytes_per_second: 64 << 20,
            copy_chunk_bytes: 1 << 20,
            sleep_after: Some(Duration::from_secs(5)),
            checkpoint_interval: Duration::from_secs(2),
            checkpoint_log_bytes: 64 << 20,
        }
    }
}

/// What is written without being in the log, as the starts of peers, has to be durable some day.
const CHECKPOINT_AGE_MAX: Duration = Duration::from_secs(300);
/// Deletions give back room only after a checkpoint, and the log of a node that refuses work hardly grows. Not at the
/// critical level: a checkpoint that does not fit ends the node.
const CHECKPOINT_AGE_MAX_WHEN_LOW: Duration = Duration::from_secs(10);
/// Followers get a quarter of the room that a disk can spare: the files of the log may be twice as long as what is kept.
const KEEP_SHARE: u64 = 4;
/// So much they get on any disk, or each hiccup would end in a copy.
const KEEP_BYTES_MIN: u64 = 16 << 20;
/// Requests that wait for one group's Raft core.
const CORE_QUEUE: u64 = 4096;
/// Commands that wait for one group's state machine.
const MACHINE_QUEUE: u64 = 1024;
/// The most entries in one append request.
const APPEND_ENTRIES_MAX: u64 = 256;
/// In election timeouts. A stream that breaks fails its requests at once, so that a late answer is mostly one of a busy
/// disk, which is not helped by getting the entries again.
const APPEND_PATIENCE: u32 = 4;
/// Openraft's wait before it tries an unreachable follower again.
const BACKOFF: &str = "200ms";

#[derive(Clone, Debug, thiserror::Error)]
pub enum HostError {
    #[error("group {0} failed to start: {1}")]
    Start(GroupId, String),
    #[error("the replica of group {0} cannot be deleted: {1}")]
    Delete(GroupId, String),
    #[error(
        "the state of group {group} is missing or an old copy: it holds the log up to entry {applied}, and the log \
         begins behind entry {purged}. Put back the state as it was; if that cannot be done, remove the node's whole \
         data directory and replace the node by a new one"
    )]
    StateBehindLog { group: GroupId, applied: u64, purged: u64 },
}

/// Called after an entry is applied to the KV, on every replica, in order; also when a
/// snapshot of the leader has replaced the state: once, with the index of the snapshot, the
/// deletion of all ranges and all pairs. So it is for a state that fits into memory. A restart
/// may repeat the last calls, because the KV may have lost its last writes.
pub type ApplyObserver = Arc<dyn Fn(GroupId, u64, &Batch) + Send + Sync>;

/// Runs the groups of one node.
#[derive(Clone)]
pub struct Host {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    node: NodeId,
    config: Config,
    pub(crate) wal: Wal,
    pub(crate) kv: Arc<dyn Kv>,
    transport: Arc<dyn Transport>,
    gatherer: Arc<Gatherer>,
    pace: Arc<Pace>,
    windows: Arc<Windows>,
    allowance: Arc<Allowance>,
    room_waits: Arc<RoomWaits>,
    entropy: Arc<dyn Entropy>,
    replicas: Mutex<BTreeMap<GroupId, Replica>>,
    /// Held while a group starts, so that none starts twice.
    pub(crate) starting: tokio::sync::Mutex<()>,
    /// What runs beside the groups has begun.
    tending: AtomicBool,
    /// When the KV was last checkpointed, and how much of the log was written then.
    checkpointed: Mutex<Option<(Instant, u64)>>,
    /// See [`Host::decline_appends`].
    declining: Arc<AtomicBool>,
    /// See [`Host::report_room`].
    room_bytes: AtomicU64,
    room_level: Mutex<SpaceLevel>,
    /// Groups are being stopped on purpose.
    stopping: AtomicBool,
    failure: watch::Sender<Option<Arc<str>>>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

#[derive(Clone)]
pub(crate) struct Replica {
    pub(crate) group: Group,
    pub(crate) receiver: Arc<Receiver>,
    /// It is stopped on purpose.
    pub(crate) dismissed: Arc<AtomicBool>,
    /// Its state machine has ended, which is later than Raft.
    pub(crate) ended: CancellationToken,
}

/// What [`Host::start_group`] was asked for.
struct Start {
    group: GroupId,
    voters: BTreeSet<u64>,
    ranges: Vec<(Vec<u8>, Vec<u8>)>,
    observer: Option<ApplyObserver>,
}

impl Host {
    #[must_use]
    pub fn new(
        node: NodeId,
        config: Config,
        wal: Wal,
        kv: Arc<dyn Kv>,
        transport: Arc<dyn Transport>,
        entropy: Arc<dyn Entropy>,
    ) -> Self {
        let gatherer = Gatherer::new(Arc::clone(&transport), config.heartbeat_timeout);
        Self {
            inner: Arc::new(Inner {
                node,
                gatherer,
                pace: Pace::new(config.copy_bytes_per_second),
                windows: Arc::default(),
                allowance: Allowance::of_log(config.allowance_bytes),
                room_waits: Arc::default(),
                config,
                wal,
                kv,
                transport,
                entropy,
                replicas: Mutex::default(),
                starting: tokio::sync::Mutex::default(),
                tending: AtomicBool::new(false),
                checkpointed: Mutex::new(None),
                declining: Arc::default(),
                room_bytes: AtomicU64::new(u64::MAX),
                room_level: Mutex::default(),
                stopping: AtomicBool::new(false),
                failure: watch::Sender::new(None),
                tasks: TaskTracker::new(),
                stop: CancellationToken::new(),
            }),
        }
    }

    /// Starts the replica of `group` on this node: the one that it has, or that of the founding. A
    /// group without any stored state is initialised with `voters` (the same on every node). `ranges` are the key ranges of
    /// the KV that make up the group's state, for snapshots.
    pub async fn start_group(
        &self,
        group: GroupId,
        voters: Vec<NodeId>,
        ranges: Vec<(Vec<u8>, Vec<u8>)>,
        observer: Option<ApplyObserver>,
    ) -> Result<Group, HostError> {
        let _starting = self.inner.starting.lock().await;
        if let Some(running) = self.group(group) {
            return Ok(running);
        }
        let voters = voters.into_iter().map(|node| ReplicaId::founding(node).to_raft()).collect();
        let replica = self.inner.start(Start { group, voters, ranges, observer }).await.map_err(|error| match error
            .downcast::<HostError>(
        ) {
            Ok(error) => *error,
            Err(error) => HostError::Start(group, error.to_string()),
        })?;
        self.inner.replicas().insert(group, replica.clone());
        if !self.inner.tending.swap(true, Ordering::Relaxed) {
            self.inner.tend();
        }
        Ok(replica.group)
    }

    #[must_use]
    pub fn group(&self, group: GroupId) -> Option<Group> {
        self.inner.replicas().get(&group).map(|replica| replica.group.clone())
    }

    #[must_use]
    pub fn handler(&self) -> Arc<dyn RaftHandler> {
        let patience = Patience::new(self.inner.config.heartbeat_interval * 3 / 4);
        Arc::new(Handler { directory: self.inner.clone(), patience })
    }

    /// Makes everything applied so far durable in the KV, and purges the logs of what no follower lacks of it.
    /// Also done whenever the log has grown by [`Config::checkpoint_log_bytes`], now and then, and by [`Host::shutdown`].
    pub async fn checkpoint(&self) {
        self.inner.checkpoint(Urgency::Awaited).await;
        self.inner.purge().await;
    }

    /// How much the disk can spare at the moment, which bounds what is kept of the logs. While its `level` is low, checkpoints come sooner.
    pub fn report_room(&self, level: SpaceLevel, bytes: u64) {
        *self.inner.room_level.lock().expect("no panic while held") = level;
        self.inner.room_bytes.store(bytes, Ordering::Relaxed);
    }

    /// What waits for the log, and what for the store. Each is numbered as it comes, and a range goes from the
    /// oldest to the next: who looks now and then can tell for how long, and the writes need no clock.
    #[must_use]
    pub fn disk_waits(&self) -> [Range<u64>; 2] {
        [self.inner.wal.unsettled(), self.inner.room_waits.numbers()]
    }

    /// While set, followers here take no entries and no snapshots, as if they could not be
    /// reached, but they still hear their leaders. For a node that has no room, in a cluster
    /// that can do without it: it catches up later. What it leads is not affected.
    pub fn decline_appends(&self, decline: bool) {
        self.inner.declining.store(decline, Ordering::Relaxed);
    }

    /// Ready, with the reason, once a group has stopped that nobody asked to stop: its log or
    /// its state cannot be written or read. A node without one of its groups must not go on.
    pub fn failed(&self) -> impl Future<Output = Arc<str>> + Send + 'static {
        let mut failure = self.inner.failure.subscribe();
        async move {
            let failed = failure.wait_for(Option::is_some).await.ok().and_then(|failed| failed.clone());
            match failed {
                Some(reason) => reason,
                None => pending().await,
            }
        }
    }

    /// Checkpoints the KV, purges logs and stops every group.
    pub async fn shutdown(&self) {
        self.inner.stopping.store(true, Ordering::Relaxed);
        // What is not applied by then, for want of room in the store, is left to the next start.
        let replicas = self.inner.all_replicas();
        timeout(NAP, join_all(replicas.iter().map(|replica| replica.group.caught_up()))).await.ok();
        self.checkpoint().await;
        self.inner.stop_groups().await;
        self.inner.stop.cancel();
        self.inner.tasks.close();
        self.inner.tasks.wait().await;
    }
}

#[cfg(test)]
impl Host {
    /// Stops every group as a crash would: nothing is checkpointed.
    pub(crate) async fn kill(&self) {
        self.inner.stopping.store(true, Ordering::Relaxed);
        self.inner.stop_groups().await;
        self.inner.stop.cancel();
        self.inner.tasks.close();
        self.inner.tasks.wait().await;
    }
}

impl Inner {
    pub(crate) fn replicas(&self) -> MutexGuard<'_, BTreeMap<GroupId, Replica>> {
        self.replicas.lock().expect("no panic while held")
    }

    fn all_replicas(&self) -> Vec<Replica> {
        self.replicas().values().cloned().collect()
    }

    /// Runs `task` until it ends or the host stops.
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        self.tasks.spawn(async move {
            stop.run_until_cancelled(task).await;
        });
    }

    /// Starts what serves all groups.
    fn tend(self: &Arc<Self>) {
        self.spawn(checkpoint_periodically(Arc::downgrade(self)));
        self.spawn(Arc::clone(&self.gatherer).run());
        let host = Arc::downgrade(self);
        let receivers =
            move || Some(host.upgrade()?.replicas().values().map(|replica| replica.receiver.clone()).collect());
        self.spawn(pulse::beat(receivers.clone(), self.config.heartbeat_interval));
        self.spawn(quorum::watch_over(receivers.clone()));
        if let Some(sleep_after) = self.config.sleep_after {
            let (transport, gatherer) = (Arc::clone(&self.transport), Arc::clone(&self.gatherer));
            self.spawn(sleep::watch_over(receivers, transport, gatherer, sleep_after));
        }
    }

    async fn start(self: &Arc<Self>, start: Start) -> Result<Replica, Box<dyn std::error::Error + Send + Sync>> {
        let store = blocking(|| Store::open(start.group, self.kv.clone(), start.ranges, start.observer))?;
        let (wal, pipeline) = (self.wal.group(start.group), Pipeline::new());
        let log = Log::new(wal, Arc::clone(&store.copies), self.config.append_bytes_max).plant(&pipeline);
        self.check_pair(&store, &log)?;
        // A node that never voted or acknowledged anything owes nobody a lease.
        let is_new = log.is_pristine() && store.record().log_id.is_none();
        let started = Instant::now();
        let replica = ReplicaId { node: self.node, generation: self.generation(start.group)? };
        // Who comes later is not in the list, and founds nothing.
        let rank = start.voters.iter().position(|voter| *voter == replica.to_raft());
        if rank.is_some() && log.is_unbegun() && store.record().log_id.is_none() {
            log.begin(Membership::new(vec![start.voters.clone()], start.voters)?);
        }
        let network = self.network(&store, replica);
        let config = Arc::new(self.raft_config(start.group)?);
        let ended = CancellationToken::new();
        let machine =
            Machine::new(store.clone(), log.clone(), Arc::clone(&self.room_waits), ended.clone().drop_guard());
        let clock = Arc::new(Clock::new());
        let raft = Raft::new(replica.to_raft(), config, network, log.clone(), machine);
        let raft = Box::pin(with_seed(self.entropy.next_u64(), Arc::clone(&clock).scope(raft))).await?;
        let sleeper = Sleeper::new(raft.clone(), clock, self.config.election_timeout_max);
        let membership = stored_membership(&raft).await?;
        let is_single = membership.voter_ids().eq([replica.to_raft()]);
        let hold_until = (!is_new && !is_single).then(|| started + self.hold_down());

        let (role_tx, role) = watch::channel(Role::Follower { term: Term::default(), leader: None });
        self.spawn(watch_role(raft.clone(), store.clone(), pipeline.clone(), sleeper.clone(), role_tx));
        self.spawn(run_until_stopped(pipeline.clone().run(raft.clone()), role.clone()));
        self.spawn(run_until_stopped(pipeline.clone().release(raft.clone(), sleeper.clone()), role.clone()));
        let dismissed = Arc::new(AtomicBool::new(false));
        let watched = (raft.metrics(), dismissed.clone());
        self.spawn(notice_stop(Arc::downgrade(self), start.group, watched, role.clone()));
        self.spawn(self.candidacy(hold_until, rank.filter(|_| !is_single)).run(
            raft.clone(),
            sleeper.clone(),
            role.clone(),
        ));
        if is_single {
            raft.trigger().elect(false).await?;
        }

        let timing = Timing {
            // The rest is for clocks that run at different rates.
            lease_trusted: self.config.election_timeout_max * 2 / 3,
            transfer: self.config.election_timeout_max * 2,
        };
        let receiver = Receiver {
            node: replica.to_raft(),
            raft: raft.clone(),
            sleeper: sleeper.clone(),
            store: store.clone(),
            incoming: Arc::default(),
            hold_until,
            declining: self.declining.clone(),
        };
        let (gatherer, allowance) = (self.gatherer.clone(), self.allowance.clone());
        let (single_voter, office) = (is_single.into(), Office::new());
        let shared = Shared {
            raft,
            log,
            store,
            pipeline,
            sleeper,
            gatherer,
            allowance,
            role,
            office,
            timing,
            hold_until,
            single_voter,
        };
        Ok(Replica { group: Group { shared: Arc::new(shared) }, receiver: Arc::new(receiver), dismissed, ended })
    }

    fn network(&self, store: &Arc<Store>, replica: ReplicaId) -> Network {
        Network {
            transport: self.transport.clone(),
            gatherer: self.gatherer.clone(),
            pace: self.pace.clone(),
            windows: self.windows.clone(),
            store: store.clone(),
            entropy: self.entropy.clone(),
            replica,
            group: store.group,
            append_timeout: self.config.election_timeout_max * APPEND_PATIENCE,
            copy_chunk_bytes: self.config.copy_chunk_bytes,
        }
    }

    /// Whether the log goes on where the state ends.
    fn check_pair(&self, store: &Store, log: &Log) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let applied = store.record().log_id.map(|id| id.index);
        if let Some(purged) = log.purged()?.map(|id| id.index).filter(|purged| applied < Some(*purged)) {
            let applied = applied.unwrap_or_default();
            return Err(Box::new(HostError::StateBehindLog { group: store.group, applied, purged }));
        }
        if log.last_index() < applied {
            // A leader applies what a quorum has, even before its own log has it. Raft purges
            // the log up to there now, so that the state must not be lost any more.
            blocking(|| self.kv.checkpoint())?;
        }
        Ok(())
    }

    /// Longer than the lease by a third, for clocks that run at different rates.
    fn hold_down(&self) -> Duration {
        self.config.election_timeout_max * 4 / 3
    }

    /// `rank` is the replica's place among the founders, if the group is being founded.
    fn candidacy(&self, hold_until: Option<Instant>, rank: Option<usize>) -> Candidacy {
        match (hold_until, rank) {
            (Some(until), _) => Candidacy::HeldUntil(until),
            (None, Some(rank)) => {
                let turn = u32::try_from(rank).unwrap_or(u32::MAX);
                Candidacy::Founder { patience: self.config.election_timeout_max * 2 * turn }
            }
            (None, None) => Candidacy::Free,
        }
    }

    fn raft_config(&self, group: GroupId) -> Result<openraft::Config, openraft::ConfigError> {
        let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let config = &self.config;
        openraft::Config {
            cluster_name: format!("group-{group}"),
            // The pulse says when one is sent. This is left to say how long it may take.
            heartbeat_interval: ms(config.heartbeat_timeout),
            enable_tick: false,
            election_timeout_min: ms(config.election_timeout_min),
            election_timeout_max: ms(config.election_timeout_max),
            max_payload_entries: APPEND_ENTRIES_MAX,
            snapshot_policy: SnapshotPolicy::Never,
            // It purges only when `purge` says so.
            max_in_snapshot_log_to_keep: u64::MAX,
            api_channel_size: Some(CORE_QUEUE),
            notification_channel_size: Some(CORE_QUEUE),
            state_machine_channel_size: Some(MACHINE_QUEUE),
            // Until its `Candidacy` says so.
            enable_elect: false,
            enable_pre_vote: Some(true),
            // Or each read would go to Raft's task and back. See `Group::prove_leadership`.
            enable_local_lease_read: Some(true),
            // Or a leader that restarts would campaign at once, without asking whether another one leads.
            enable_leader_restore: Some(false),
            // Or a leader whose answers were late once would keep silent until another is elected. See `quorum`.
            quorum_loss_probe_interval: None,
            backoff: Some(BACKOFF.to_owned()),
            ..openraft::Config::default()
        }
        .validate()
    }

    fn room_level(&self) -> SpaceLevel {
        *self.room_level.lock().expect("no panic while held")
    }

    /// Whether the log has grown by enough. The first time it always has: what an earlier
    /// life has left to apply again must not become more from life to life.
    fn is_checkpoint_due(&self) -> bool {
        let limit = self.config.checkpoint_log_bytes.min(2 * self.wal.segment_bytes());
        let last = *self.checkpointed.lock().expect("no panic while held");
        let age_max =
            if self.room_level() == SpaceLevel::Low { CHECKPOINT_AGE_MAX_WHEN_LOW } else { CHECKPOINT_AGE_MAX };
        last.is_none_or(|(at, bytes)| at.elapsed() >= age_max || self.wal.stats().unpacked_bytes - bytes >= limit)
    }

    async fn checkpoint(&self, urgency: Urgency) {
        let mut moved: Vec<(Replica, SnapshotMeta)> = Vec::new();
        for replica in self.all_replicas() {
            replica.receiver.forget_stale();
            let store = &replica.group.shared.store;
            let meta = store.record().meta();
            let durable = store.durable.borrow().as_ref().and_then(|meta| meta.last_log_id);
            if meta.last_log_id > durable {
                moved.push((replica, meta));
            }
        }
        if moved.is_empty() {
            return;
        }
        *self.checkpointed.lock().expect("no panic while held") =
            Some((Instant::now(), self.wal.stats().unpacked_bytes));
        let is_skipped = Planted::PurgeEarly.is_on();
        if !is_skipped && let Err(error) = blocking(|| checkpoint_pair(&self.wal, &*self.kv, urgency)) {
            // What a failed sync lost cannot be known: go on would be to guess.
            tracing::error!(%error, "the key-value store cannot be checkpointed, stopping all groups");
            self.fail(&format!("the key-value store cannot be checkpointed: {error}"));
            self.stop_groups().await;
            return;
        }
        for (replica, meta) in moved {
            let store = &replica.group.shared.store;
            store.durable.send_replace(Some(meta));
            store.purges.count_checkpoint();
            replica.log().note_committed();
        }
    }

    async fn purge(&self) {
        let share = self.room_bytes.load(Ordering::Relaxed) / KEEP_SHARE;
        purge_logs(&self.all_replicas(), self.config.log_keep_bytes.min(share.max(KEEP_BYTES_MIN))).await;
    }

    /// The first reason counts.
    fn fail(&self, reason: &str) {
        self.failure.send_if_modified(|failure| {
            let is_first = failure.is_none();
            failure.get_or_insert_with(|| reason.into());
            is_first
        });
    }

    async fn stop_groups(&self) {
        for replica in self.all_replicas() {
            replica.stop_raft().await;
        }
    }
}

impl Directory for Arc<Inner> {
    fn receiver(&self, group: GroupId) -> Option<Arc<Receiver>> {
        self.replicas().get(&group).map(|replica| replica.receiver.clone())
    }
}

/// Who is of the group, as far as the log says.
async fn stored_membership(raft: &Raft) -> Result<Membership, openraft::errors::Fatal<TypeConfig>> {
    let membership = raft.with_raft_state(|state| state.membership_state.effective().membership().clone()).await?;
    if membership.get_joint_config().len() > 1 {
        Reached::StartedInJointMembership.note();
    }
    Ok(membership)
}

/// A group that stopped by itself could not go on.
async fn notice_stop(
    host: Weak<Inner>,
    group: GroupId,
    (metrics, dismissed): (WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>, Arc<AtomicBool>),
    mut role: watch::Receiver<Role>,
) {
    // An error says that nobody tells the role any more, which is an end as well.
    role.wait_for(|role| *role == Role::Stopped).await.ok();
    let Some(host) = host.upgrade() else { return };
    if !host.stopping.load(Ordering::Relaxed) && !dismissed.load(Ordering::SeqCst) {
        let reason = match &metrics.borrow_watched().running_state {
            Ok(()) => "for an unknown reason".to_owned(),
            Err(error) => error.to_string(),
        };
        host.fail(&format!("group {group} stopped: {reason}"));
    }
}

async fn run_until_stopped(task: impl Future<Output = ()>, mut role: watch::Receiver<Role>) {
    tokio::select! {
        () = task => {}
        _ = role.wait_for(|role| *role == Role::Stopped) => {}
    }
}

async fn checkpoint_periodically(host: Weak<Inner>) {
    loop {
        let Some(interval) = host.upgrade().map(|host| host.config.checkpoint_interval) else { return };
        tokio::time::sleep(interval).await;
        let Some(host) = host.upgrade() else { return };
        for replica in host.all_replicas() {
            replica.group.shared.store.copies.forget_stale();
        }
        if host.is_checkpoint_due() {
            let has_room = host.room_level() == SpaceLevel::Ample;
            host.checkpoint(if has_room { Urgency::Leisurely } else { Urgency::Awaited }).await;
        }
        host.purge().await;
    }
}
