//! One node: its peers' streams, its groups, group 0 and the router.

mod leaving;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::internal::Hello;
use base::{Clock, Entropy, Listener, Net, NodeId, ShardId};
use consensus::{ApplyObserver, Group, Host, HostError, ReplicaId, Role};
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use storage::{Kv, SpaceLevel, StoreId, Wal};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use crate::balance::Balance;
use crate::census::Census;
use crate::formation::Formation;
use crate::gossip;
use crate::hosting::{self, Hosting};
use crate::join::Joining;
use crate::liveness::Liveness;
use crate::metadata::proto::{ClusterRecord, DirectoryRecord, NodeRecord, NodeState};
use crate::metadata::{self, Birth, LoadError, Proposer, Registry};
use crate::peer::{NEWEST_VERSION, OLDEST_VERSION, Peers, RAFT_FRAME_BYTES_MAX, World};
use crate::placement::{self, ShardMap};
use crate::reconcile::Reconciler;
use crate::replicas::Replicas;
use crate::stall::{Stall, StallWatch};
use crate::starts::Starts;
use crate::steward::Steward;
use crate::{
    About, DiskShortage, Feature, Founding, Hosted, Join, KnownNode, Namespaces, Placement, Replication, Router,
    Services, about, elections, features, join, room,
};

/// What moving leaders away may take at most.
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(1500);
/// Transfers at the same time.
const TRANSFERS: usize = 8;
/// How long requests of peers may take to end before their streams are closed.
const SERVED_TIMEOUT: Duration = Duration::from_secs(2);
const SERVED_POLL: Duration = Duration::from_millis(5);
/// How long tasks may take to notice the end.
const TASKS_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a node that was removed is still spoken to.
const FAREWELL: Duration = Duration::from_secs(5);

/// A node of the static list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Member {
    pub id: NodeId,
    /// `host:port` of its peer listener.
    pub peer_address: String,
}

#[derive(Clone, Debug)]
pub struct Config {
    pub node: NodeId,
    pub about: About,
    pub cluster_id: String,
    /// All nodes, this one included. A single one needs no peer listener.
    pub members: Vec<Member>,
    /// Instead of `node`, `members` and `shards`: the node asks to be let in, once.
    pub join: Option<Join>,
    /// For a node that joins: how a cluster comes to be when there is none.
    pub founding: Option<Founding>,
    /// Where to listen for them, when it is another address than the one of the list.
    pub listen: Option<String>,
    /// Fixed at the first start of the cluster.
    pub shards: u32,
    pub consensus: consensus::Config,
    /// Registered when the cluster is born, besides `temporal-system`.
    pub namespaces: Vec<String>,
    pub namespace_retention: std::time::Duration,
    /// How far the clocks of two nodes may be apart: those of others are refused.
    pub clock_skew_max: Duration,
    /// How often this node looks whether another one should lead what it leads; `None`: never,
    /// leaders stay where they were elected.
    pub balance_interval: Option<Duration>,
    /// When something has waited so long for its disk, this node stands aside if the others can do without it. `None`: never.
    pub stall_timeout: Option<Duration>,
    /// Other nodes count an answer of so many bytes until this one has passed it on. 0: none.
    pub released_bytes_min: usize,
    /// For so long this node keeps what counts an answer that another does not release.
    pub kept_max: Duration,
    /// The same on every node.
    pub replication: Replication,
}

#[derive(Clone, Debug, thiserror::Error)]
pub enum NodeError {
    #[error("cannot listen on {address}: {reason}")]
    Listen { address: String, reason: String },
    #[error(transparent)]
    Host(#[from] consensus::HostError),
    /// The data directory belongs to another node, cluster or shard count.
    #[error("{0}")]
    Mismatch(String),
    /// The cluster knows this node's id with another disk.
    #[error("refused by the cluster: {0}")]
    Refused(String),
    #[error(transparent)]
    Kv(#[from] storage::KvError),
}

impl From<LoadError> for NodeError {
    fn from(error: LoadError) -> Self {
        match error {
            LoadError::Kv(error) => Self::Kv(error),
            LoadError::Row(_) | LoadError::Mismatch(_) => Self::Mismatch(error.to_string()),
        }
    }
}

/// A running node. Cheap to clone.
#[derive(Clone)]
pub struct Node {
    inner: Arc<Inner>,
}

struct Inner {
    host: Host,
    registry: Arc<Registry>,
    formation: Arc<Formation>,
    replicas: Arc<Replicas>,
    steward: Arc<Steward>,
    router: Router,
    services: Arc<Services>,
    peers: Option<Arc<Peers>>,
    stall: watch::Sender<Stall>,
    tracker: TaskTracker,
    stop: CancellationToken,
    /// A node that is dropped instead of shut down stops its tasks, too.
    _stop_guard: DropGuard,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.services.clear();
    }
}

impl Node {
    /// Starts listening, all groups, group 0 and the beats. The first start of a cluster
    /// waits until all members have met. Returns before any leader is elected.
    pub async fn start(
        mut config: Config,
        net: Arc<dyn Net>,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
        wal: Wal,
        kv: Arc<dyn Kv>,
    ) -> Result<Self, NodeError> {
        let listener = join::settle(&mut config, &*net, &*entropy, wal.store_id(), &*kv).await?;
        config.check()?;
        let registry = open_registry(&config, &*kv)?;
        let listener = listen(&config, &*net, listener).await?;
        let hello = hello(&config, &*entropy, wal.starts());
        let services = Services::new(Liveness::new(config.node, hello.start, hello.incarnation), config.kept_max);
        let store = wal.store_id();
        let (tracker, stop) = (TaskTracker::new(), CancellationToken::new());
        let stop_guard = stop.clone().drop_guard();
        let formation = Formation::load(
            &*kv,
            Arc::clone(&registry),
            (config.node, store),
            &config.members,
            !wal.groups().is_empty(),
            config.about.features(),
        )?;
        let peers = Peers::new(
            hello,
            (Arc::clone(&formation), Starts::load(Arc::clone(&kv))?),
            World {
                address: config.address().to_owned(),
                clock,
                clock_skew_max: config.clock_skew_max,
                net,
                entropy: Arc::clone(&entropy),
                tracker: tracker.clone(),
                stop: stop.clone(),
            },
            Arc::clone(&services),
        );
        let host = host(&config, wal.clone(), &kv, &peers, &entropy);
        services.raft.set(host.handler());
        // Listening before the groups start: a request for one that is not there yet is
        // refused, and the sender comes again.
        peers.start(listener, &known_members(&config, &registry));
        form(&formation, &peers, &kv, &entropy, (&tracker, stop.clone())).await?;
        let replicas = match start_groups(&config, &formation, &host, &registry).await {
            Ok(replicas) => replicas,
            Err(error) => return Err(abandon(error, &services, &host).await),
        };
        let run = serve_groups(birth(&config, &formation, Arc::clone(&entropy)), &registry, &replicas, &services);
        tracker.spawn(stop.clone().run_until_cancelled_owned(run));
        let peers = config.has_peers().then_some(peers);
        let inner = Inner {
            router: Router::new(config.node, &replicas, &registry, &services, peers.clone()),
            steward: Steward::new(config.replication, &replicas, &registry, &services, &formation),
            host,
            registry,
            formation,
            replicas,
            services,
            peers,
            stall: watch::Sender::default(),
            tracker,
            stop,
            _stop_guard: stop_guard,
        };
        let node = Self { inner: Arc::new(inner) };
        let packing = pack_log(node.namespaces(), wal);
        node.inner.tracker.spawn(node.inner.stop.clone().run_until_cancelled_owned(packing));
        node.live(config, store, entropy);
        Ok(node)
    }

    /// What a node of several does beside its groups.
    fn live(&self, config: Config, store: StoreId, entropy: Arc<dyn Entropy>) {
        let Inner { registry, formation, replicas, services, peers, tracker, stop, .. } = &*self.inner;
        let address = config.address().to_owned();
        let described = about::keep_described(self.namespaces(), store, address, config.about.clone());
        tracker.spawn(stop.clone().run_until_cancelled_owned(described));
        let Some(peers) = peers else { return };
        services.joining.set(Arc::new(Joining {
            group_0: self.namespaces(),
            registry: Arc::clone(registry),
            formation: Arc::clone(formation),
            cluster_id: config.cluster_id.clone(),
            shards: config.shards,
        }));
        let spawn = |task: BoxFuture<'static, ()>| tracker.spawn(stop.clone().run_until_cancelled_owned(task));
        let this = config.node;
        let (registry, replicas, services) = (Arc::clone(registry), Arc::clone(replicas), Arc::clone(services));
        if let Some(interval) = config.balance_interval {
            let (registry, replicas, services) = (registry.clone(), replicas.clone(), services.clone());
            spawn(Box::pin(Balance { this, services, registry, replicas }.run(interval)));
        }
        if let Some(timeout) = config.stall_timeout {
            let (host, stall) = (self.inner.host.clone(), self.inner.stall.clone());
            let (replicas, liveness, peers) = (replicas.clone(), services.liveness.clone(), Arc::clone(peers));
            spawn(Box::pin(StallWatch { this, host, replicas, liveness, peers, stall }.run(timeout)));
        }
        let living = (replicas.clone(), tracker.clone(), stop.clone());
        spawn(Box::pin(look_after_each_other(Arc::clone(peers), (services.clone(), entropy), this, living)));
        spawn(Box::pin(Arc::clone(&self.inner.steward).run()));
        let hosting = Hosting {
            this,
            host: self.inner.host.clone(),
            registry: registry.clone(),
            replicas: replicas.clone(),
            router: self.router(),
            formation: Arc::clone(formation),
        };
        spawn(Box::pin(hosting.run()));
        let group_0 = self.namespaces();
        spawn(Box::pin(Reconciler { registry: registry.clone(), replicas, services, group_0 }.run()));
        spawn(Box::pin(follow_nodes(config, registry, Arc::clone(formation), Arc::clone(peers))));
    }

    #[must_use]
    pub fn router(&self) -> Router {
        self.inner.router.clone()
    }

    #[must_use]
    pub fn namespaces(&self) -> Namespaces {
        Namespaces::new(Arc::clone(&self.inner.registry), self.router())
    }

    /// All nodes of the cluster, ordered by id.
    #[must_use]
    pub fn nodes(&self) -> Vec<KnownNode> {
        let Inner { registry, router, peers, .. } = &*self.inner;
        let live = router.live_nodes();
        let others = peers.iter().flat_map(|peers| peers.others());
        let mut addresses: BTreeMap<NodeId, Option<String>> = others.map(|(id, address)| (id, Some(address))).collect();
        addresses.insert(router.this_node(), peers.as_ref().and_then(|peers| peers.address(router.this_node())));
        registry.read(|table| {
            let known = |(id, address): (NodeId, Option<String>)| {
                let NodeRecord { name, location, version, features, peer_address, .. } =
                    table.node(id).cloned().unwrap_or_default();
                let peer_address = address.unwrap_or(peer_address);
                KnownNode { id, name, location, version, features, peer_address, is_alive: live.contains(&id) }
            };
            addresses.into_iter().map(known).collect()
        })
    }

    /// The history shards of which this node has a copy now (never group 0).
    #[must_use]
    pub fn groups(&self) -> Vec<(ShardId, Group)> {
        self.hosted().shards().into_iter().map(|(shard, _, group)| (shard, group)).collect()
    }

    /// The same, as they come and go.
    #[must_use]
    pub fn hosted(&self) -> Hosted {
        self.inner.replicas.hosted()
    }

    /// The metadata group, for those who look at a node from outside.
    #[must_use]
    pub fn metadata_group(&self) -> Group {
        self.inner.router.metadata_group()
    }

    /// Who has copies of what, and how that changes.
    #[must_use]
    pub fn placement(&self) -> Placement {
        let Inner { registry, services, steward, .. } = &*self.inner;
        let (registry, services, steward) = (Arc::clone(registry), Arc::clone(services), Arc::clone(steward));
        Placement { registry, services, steward, group_0: self.namespaces() }
    }

    /// Resolves when group 0 is readable here and the initial namespaces exist.
    pub async fn ready(&self) {
        let mut version = self.inner.registry.version();
        while self.inner.registry.read(|table| table.cluster().is_none()) {
            if version.changed().await.is_err() {
                return;
            }
        }
        until_led(&self.metadata_group()).await;
    }

    /// Resolves when the node is ready and each shard that has a copy here has a leader.
    pub async fn settled(&self) {
        self.ready().await;
        for (_, group) in self.groups() {
            until_led(&group).await;
        }
    }

    /// Ready with the reason when the cluster refuses this node, which must end then: its
    /// data directory is not the one that it was last seen with.
    pub async fn refused(&self) -> String {
        self.inner.formation.outcast().await
    }

    /// Tells the peers that this node is about to leave: partitions move to others. It
    /// goes on serving what comes to it, and leads until [`Node::shutdown`].
    pub fn drain(&self) {
        self.inner.services.liveness.drain(true);
    }

    /// What is known of the room on this node's disk, to be told again every second while it
    /// is short. A node that has next to none, in a cluster that can do without it, lets
    /// others lead and takes no more entries until there is room again. `spare_bytes` are free beyond the reserve.
    pub fn report_disk(&self, shortage: Option<DiskShortage>, spare_bytes: u64) {
        let Inner { host, services, tracker, stop, .. } = &*self.inner;
        let is_critical = |level| level == SpaceLevel::Critical;
        let said = shortage.map(Arc::new);
        host.report_room(room::level(&said), spare_bytes);
        services.liveness.report_disk(said.clone());
        let dispensable =
            is_critical(room::level(&said)) && !is_critical(room::level(&services.liveness.cluster_shortage()));
        host.decline_appends(dispensable);
        let targets = services.liveness.sound();
        if dispensable && !targets.is_empty() {
            let node = self.clone();
            let moves = async move {
                // A move that takes longer is tried again with the next report.
                let _ = timeout(TRANSFER_TIMEOUT, node.move_leaders(targets)).await;
            };
            tracker.spawn(stop.clone().run_until_cancelled_owned(moves));
        }
    }

    /// What was reported of this node's disk last; nothing while there is room.
    #[must_use]
    pub fn disk_shortage(&self) -> Option<Arc<DiskShortage>> {
        self.inner.services.liveness.own_shortage()
    }

    /// See [`Config::stall_timeout`]. The sender lives as long as the node.
    #[must_use]
    pub fn stall(&self) -> watch::Receiver<Stall> {
        self.inner.stall.subscribe()
    }

    /// Ready, with the reason, once the node cannot go on: one of its groups has stopped.
    pub fn failed(&self) -> impl Future<Output = Arc<str>> + Send + 'static {
        self.inner.host.failed()
    }

    /// Moves leaders away, closes streams and stops the groups.
    pub async fn shutdown(&self) {
        self.drain();
        let Inner { host, services, peers, tracker, stop, .. } = &*self.inner;
        if let Some(peers) = peers {
            if timeout(TRANSFER_TIMEOUT, self.move_leaders(self.eligible())).await.is_err() {
                tracing::warn!("not all leaders could be moved away in time");
            }
            let served = async {
                while services.served() > 0 {
                    sleep(SERVED_POLL).await;
                }
                // An answer that stays here is a call that its client has to repeat, or a task that nobody does.
                peers.flush().await;
            };
            // What waits longer is cut off: its callers ask elsewhere.
            let _ = timeout(SERVED_TIMEOUT, served).await;
            peers.close_all();
        }
        stop.cancel();
        tracker.close();
        if timeout(TASKS_TIMEOUT, tracker.wait()).await.is_err() {
            tracing::warn!("some tasks of the cluster did not end in time");
        }
        if let Some(peers) = peers {
            peers.close_all();
        }
        host.shutdown().await;
        services.clear();
    }

    fn eligible(&self) -> Vec<NodeId> {
        self.inner.services.liveness.view().eligible.clone()
    }

    async fn move_leaders(&self, targets: Vec<NodeId>) {
        let router = &self.inner.router;
        let targets = &targets;
        let moves = stream::iter(self.all_groups()).map(|(shard, group)| async move {
            let mut targets = targets.clone();
            targets.retain(|&node| node != router.this_node());
            targets.sort_by_key(|&node| placement::rank(shard.0.into(), node, &router.live_nodes()));
            for target in targets {
                if !matches!(*group.role().borrow(), Role::Leader { .. }) {
                    return;
                }
                if let Err(error) = group.transfer_leader(target).await {
                    tracing::debug!(%shard, %target, %error, "leadership stays");
                }
            }
        });
        moves.buffer_unordered(TRANSFERS).collect::<()>().await;
    }
}

impl Config {
    fn check(&self) -> Result<(), NodeError> {
        let mut ids: Vec<NodeId> = self.members.iter().map(|member| member.id).collect();
        ids.sort_unstable();
        if !(1..=u32::from(base::CELLS)).contains(&self.shards) {
            return Err(NodeError::Mismatch(format!("{} shards: there can be 1 to {}", self.shards, base::CELLS)));
        }
        if ids.last().is_some_and(|id| id.0 >= ReplicaId::NODES) {
            return Err(NodeError::Mismatch(format!("ids of nodes are below {}", ReplicaId::NODES)));
        }
        if ids.windows(2).any(|pair| pair[0] == pair[1]) {
            return Err(NodeError::Mismatch("two members have the same node id".to_owned()));
        }
        if ids.binary_search(&self.node).is_err() {
            return Err(NodeError::Mismatch(format!("node {} is not among the members", self.node)));
        }
        Ok(())
    }

    /// Or may have some later.
    fn has_peers(&self) -> bool {
        self.members.len() > 1 || self.join.is_some()
    }

    /// Where the others reach this node.
    fn address(&self) -> &str {
        let this = self.members.iter().find(|member| member.id == self.node);
        this.map_or("", |member| &member.peer_address)
    }
}

/// Resolves when the group has a leader that this node knows, or is gone.
async fn until_led(group: &Group) {
    let is_led = |role: &Role| match role {
        Role::Leader { ready, .. } => *ready,
        Role::Follower { leader, .. } | Role::Learner { leader, .. } => leader.is_some(),
        Role::Candidate { .. } => false,
        // Whoever waits must not wait for ever.
        Role::Stopped => true,
    };
    // An error says that the group is gone, which ends the wait as well.
    let _ = group.role().wait_for(is_led).await;
}

/// Once no node goes back to a program that does not read it.
async fn pack_log(known: Namespaces, wal: Wal) {
    let mut version = known.version();
    while !known.has_feature(Feature::PackedLog) {
        if version.changed().await.is_err() {
            return;
        }
    }
    wal.pack_entries();
}

/// Checks whose directory it is and loads the copy of group 0.
fn open_registry(config: &Config, kv: &dyn Kv) -> Result<Arc<Registry>, NodeError> {
    let Config { cluster_id, node, shards, .. } = config;
    metadata::check_directory(
        kv,
        &DirectoryRecord { cluster_id: cluster_id.clone(), node_id: node.0, shards: *shards },
    )?;
    let registry = Registry::load(kv)?;
    registry.read(|table| config.about.check_name(table.node(*node))).map_err(NodeError::Mismatch)?;
    let lacks = features::check(&registry.read(|table| table.features()), &config.about.to_proto());
    lacks.map_err(|lacks| NodeError::Mismatch(format!("this node {lacks}")))?;
    match registry.read(|table| table.cluster().cloned()) {
        Some(stored) if (&stored.cluster_id, stored.shards) != (cluster_id, *shards) => Err(NodeError::Mismatch(
            format!("the data is of cluster {:?} with {} shards", stored.cluster_id, stored.shards),
        )),
        _ => Ok(registry),
    }
}

/// Waits for the founding of the cluster where nothing may run before it.
async fn form(
    formation: &Arc<Formation>,
    peers: &Arc<Peers>,
    kv: &Arc<dyn Kv>,
    entropy: &Arc<dyn Entropy>,
    (tracker, stop): (&TaskTracker, CancellationToken),
) -> Result<(), NodeError> {
    let is_open = formation.is_open();
    let (formation, peers) = (Arc::clone(formation), Arc::clone(peers));
    let (kv, entropy) = (Arc::clone(kv), Arc::clone(entropy));
    let found = async move {
        if formation.roster().is_none() {
            formation.run(&*kv, &*entropy).await?;
            // Everybody is to hear of it, and that is said in the hello.
            peers.close_all();
        }
        Ok(())
    };
    if !is_open {
        return found.await;
    }
    tracker.spawn(stop.run_until_cancelled_owned(async move {
        if let Err::<(), NodeError>(error) = found.await {
            tracing::error!(%error, "the members of the cluster cannot be written down");
        }
    }));
    Ok(())
}

/// Without what the formation adds.
fn hello(config: &Config, entropy: &dyn Entropy, start: u64) -> Hello {
    Hello {
        node_id: config.node.0,
        cluster_id: config.cluster_id.clone(),
        protocol_version: OLDEST_VERSION,
        newest_version: NEWEST_VERSION,
        raft_frame_bytes_max: RAFT_FRAME_BYTES_MAX as u64,
        released_bytes_min: config.released_bytes_min as u64,
        incarnation: entropy.next_u64(),
        shards: config.shards,
        start,
        about: Some(config.about.to_proto()),
        ..Hello::default()
    }
}

/// What group 0 begins with.
fn birth(config: &Config, formation: &Formation, entropy: Arc<dyn Entropy>) -> Birth {
    Birth {
        cluster: ClusterRecord {
            cluster_id: config.cluster_id.clone(),
            shards: config.shards,
            features: formation.roster().unwrap_or_default().features,
        },
        nodes: founders(config, formation),
        namespaces: config.namespaces.clone(),
        retention: config.namespace_retention,
        entropy,
    }
}

fn founders(config: &Config, formation: &Formation) -> Vec<NodeRecord> {
    let stores = formation.roster().unwrap_or_default().stores;
    let address = |id| config.members.iter().find(|member| member.id == NodeId(id)).map(|member| &member.peer_address);
    let record = |(id, store_id)| NodeRecord {
        id,
        store_id,
        peer_address: address(id).cloned().unwrap_or_default(),
        state: NodeState::Active.into(),
        // Each says itself what it is.
        ..NodeRecord::default()
    };
    stores.into_iter().map(record).collect()
}

/// A node that is alone has nobody to listen to.
async fn listen(
    config: &Config,
    net: &dyn Net,
    there: Option<Box<dyn Listener>>,
) -> Result<Option<Box<dyn Listener>>, NodeError> {
    if there.is_some() {
        return Ok(there);
    }
    let member = config.members.iter().find(|member| member.id == config.node);
    let Some(member) = member.filter(|_| config.has_peers()) else { return Ok(None) };
    let address = config.listen.clone().unwrap_or_else(|| member.peer_address.clone());
    match net.listen(&address).await {
        Ok(listener) => Ok(Some(listener)),
        Err(error) => Err(NodeError::Listen { address, reason: error.to_string() }),
    }
}

/// Who is of the cluster as far as this node knows: what group 0 says, and what its own
/// configuration says of the founders.
fn known_members(config: &Config, registry: &Registry) -> Vec<Member> {
    let (mut members, removed) = registry.read(|table| {
        let (removed, present): (Vec<_>, Vec<_>) = table.nodes().partition(|node| node.state() == NodeState::Removed);
        let member = |node: &NodeRecord| Member { id: NodeId(node.id), peer_address: node.peer_address.clone() };
        let present: BTreeMap<NodeId, Member> =
            present.into_iter().map(|node| (NodeId(node.id), member(node))).collect();
        (present, removed.into_iter().map(|node| NodeId(node.id)).collect::<Vec<_>>())
    });
    for member in config.members.iter().filter(|member| !removed.contains(&member.id)) {
        // An operator may move a founder to another address; what a node heard when it
        // joined is only the beginning.
        if config.join.is_none() || !members.contains_key(&member.id) {
            members.insert(member.id, member.clone());
        }
    }
    members.into_values().collect()
}

/// Talks to the nodes of the cluster as they come and go. One that was removed is still spoken to
/// for a while, so that it hears of it, and ends.
async fn follow_nodes(config: Config, registry: Arc<Registry>, formation: Arc<Formation>, peers: Arc<Peers>) {
    let mut version = registry.version();
    let mut present: Vec<Member> = Vec::new();
    let mut leaving: Vec<(Member, Instant)> = Vec::new();
    let mut removed_at = None;
    loop {
        version.mark_unchanged();
        let known = known_members(&config, &registry);
        let gone = present.into_iter().filter(|member| formation.removed(member.id).is_some());
        leaving.extend(gone.map(|member| (member, Instant::now() + FAREWELL)));
        leaving.retain(|(_, until)| Instant::now() < *until);
        peers.follow(&[&known[..], &leaving.iter().map(|(member, _)| member.clone()).collect::<Vec<_>>()].concat());
        present = known;
        // As a rule it ends before, when it has nothing left: see hosting.
        if let Some(reason) = formation.removed(config.node)
            && removed_at.get_or_insert_with(Instant::now).elapsed() >= FAREWELL
        {
            formation.cast_out(reason);
        }
        match timeout(FAREWELL, version.changed()).await {
            Ok(Err(_)) => return,
            // Nobody speaks to this node: perhaps there is a reason.
            Err(_) if peers.is_lonely() => peers.knock().await,
            _ => {}
        }
    }
}

/// The metadata group, and one group for each shard that is here.
async fn start_groups(
    config: &Config,
    formation: &Formation,
    host: &Host,
    registry: &Arc<Registry>,
) -> Result<Arc<Replicas>, HostError> {
    // Who joined later waits until the leaders know of it.
    let mut voters: Vec<NodeId> = match &config.join {
        None => config.members.iter().map(|member| member.id).collect(),
        Some(_) => formation.roster().unwrap_or_default().stores.into_keys().map(NodeId).collect(),
    };
    voters.sort_unstable();
    if !voters.contains(&config.node) {
        voters.clear();
    }
    let copy = Arc::clone(registry);
    let observer: ApplyObserver = Arc::new(move |_, _, batch| copy.apply(batch));
    let metadata =
        host.start_group(metadata::GROUP.0.into(), voters.clone(), vec![metadata::key_range()], Some(observer)).await?;
    let map = ShardMap::even(config.shards);
    let shards = hosting::open(host, &map, registry, config.node, &voters).await?;
    Ok(Replicas::new(map, shards.into_iter().chain([(metadata::GROUP, metadata)])))
}

fn host(config: &Config, wal: Wal, kv: &Arc<dyn Kv>, peers: &Arc<Peers>, entropy: &Arc<dyn Entropy>) -> Host {
    let (kv, entropy) = (Arc::clone(kv), Arc::clone(entropy));
    Host::new(config.node, config.consensus.clone(), wal, kv, Arc::clone(peers) as _, entropy)
}

/// Takes changes of group 0, and questions about all groups. Returns the loop to run.
fn serve_groups(
    birth: Birth,
    registry: &Arc<Registry>,
    replicas: &Arc<Replicas>,
    services: &Services,
) -> impl Future<Output = ()> + Send + 'static + use<> {
    let (proposer, run) = Proposer::new(replicas.metadata().group.clone(), Arc::clone(registry), birth);
    services.metadata.set(Arc::new(proposer));
    services.census.set(Arc::new(Census::new(Arc::clone(replicas))));
    run
}

/// Without one of its groups a node does not start.
async fn abandon(error: HostError, services: &Services, host: &Host) -> NodeError {
    services.clear();
    host.shutdown().await;
    error.into()
}

/// Finds out who lives, says that this node does, and has the groups of the dead elect.
async fn look_after_each_other(
    peers: Arc<Peers>,
    (services, entropy): (Arc<Services>, Arc<dyn Entropy>),
    this: NodeId,
    (replicas, tracker, stop): (Arc<Replicas>, TaskTracker, CancellationToken),
) {
    let mut ticks = tokio::time::interval(gossip::INTERVAL);
    // After a pause one question says as much as all the missed ones.
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            _ = ticks.tick() => {}
            () = services.liveness.has_mail() => {
                peers.gossip();
                continue;
            }
        }
        peers.look_after();
        for dead in services.liveness.tick(&*entropy) {
            tracing::warn!(node = %dead, "the node is dead");
            peers.give_up(dead);
            let live = services.liveness.view().live.clone();
            let groups = replicas.all().iter().map(|(shard, replica)| (*shard, replica.group.clone())).collect();
            let elections = elections::replace_leader(dead, this, live, groups);
            tracker.spawn(stop.clone().run_until_cancelled_owned(elections));
        }
        peers.gossip();
    }
}
