//! A node that can crash. Each life is a tokio runtime of its own with a clock that jumps
//! to the next timer; dropping the runtime is the crash.

use std::sync::Arc;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use api::Error;
use api::internal::history_request::Request;
use api::internal::{HistoryRequest, HistoryResponse};
use async_trait::async_trait;
use base::{CellRange, Clock, Entropy, NodeId, SeededEntropy, TcpNet, Timestamp};
use cluster::{HistoryService, Member, Namespace, NamespaceChange, Node};
use consensus::Role;
use history::{Config, Handle, Service, VisibleRows};
use storage::{Kv, MemoryDisk, MemoryKv, Wal, WalConfig};
use temporalio_protos::temporal::api::enums::v1::NamespaceState;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::big::{CountingKv, Counts};
use crate::children::until;
use crate::client::Client;
use crate::lists::Lists;
use crate::matching::FakeMatching;

const BORN: u64 = 1_700_000_000;
/// A quarter. Time is simulated: it passes only while all tasks wait.
pub(crate) const PART_OF_A_NAP: Duration = Duration::from_millis(50);

/// Follows tokio's clock from where the last life ended, unless somebody sets it.
struct TestClock {
    origin: Timestamp,
    start: Instant,
    ahead_millis: Arc<AtomicU64>,
}

impl Clock for TestClock {
    fn now(&self) -> Timestamp {
        self.origin + self.start.elapsed() + Duration::from_millis(self.ahead_millis.load(Ordering::Relaxed))
    }
}

/// What outlives a crash.
pub(crate) struct World {
    pub(crate) node: NodeId,
    pub(crate) members: Vec<Member>,
    pub(crate) about: cluster::About,
    pub(crate) shards: u32,
    pub(crate) disk: MemoryDisk,
    pub(crate) kv: MemoryKv,
    pub(crate) counts: Arc<Counts>,
    entropy: Arc<SeededEntropy>,
    now: Mutex<Timestamp>,
    pub(crate) ahead_millis: Arc<AtomicU64>,
    pub(crate) config: Config,
    pub(crate) retention: Duration,
}

/// One life of the node.
pub(crate) struct Life {
    pub(crate) client: Client,
    pub(crate) matching: Arc<FakeMatching>,
    kv: MemoryKv,
    pub(crate) wal: Wal,
    /// Ends the shards, and nothing else of the node.
    pub(crate) shutdown: CancellationToken,
    node: Node,
    handle: Handle,
    _tasks: JoinSet<()>,
}

/// What goes wrong with a request.
#[derive(Clone, Copy)]
pub(crate) enum Trouble {
    NoLeader,
    Late(Duration),
    AnswerLost,
}

struct Troubled<F> {
    handle: Handle,
    trouble: F,
    /// Each that is late, and under way, has a copy.
    late: Arc<()>,
    most: Arc<AtomicUsize>,
}

#[async_trait]
impl<F: Fn(&Request) -> Option<Trouble> + Send + Sync + 'static> HistoryService for Troubled<F> {
    async fn call(&self, request: Box<HistoryRequest>, deadline: Instant) -> Result<HistoryResponse, Error> {
        match request.request.as_ref().and_then(&self.trouble) {
            None => self.handle.call(request, deadline).await,
            Some(Trouble::NoLeader) => Err(Error::Unavailable("hindered".into())),
            Some(Trouble::AnswerLost) => self.handle.call(request, deadline).await.and(Err(Error::DeadlineExceeded)),
            Some(Trouble::Late(delay)) => {
                let late = Arc::clone(&self.late);
                self.most.fetch_max(Arc::strong_count(&late) - 1, Ordering::Relaxed);
                tokio::time::sleep(delay).await;
                self.handle.call(request, deadline).await
            }
        }
    }
}

impl World {
    pub(crate) fn new() -> Self {
        Self {
            node: NodeId(1),
            members: vec![Member { id: NodeId(1), peer_address: String::new() }],
            about: cluster::About::default(),
            shards: 2,
            disk: MemoryDisk::new(),
            kv: MemoryKv::new(),
            counts: Arc::default(),
            entropy: Arc::new(SeededEntropy::new(7)),
            now: Mutex::new(Timestamp::from_millis(BORN * 1000)),
            ahead_millis: Arc::default(),
            config: Config { verify_rows: true, inventory_events_min: 12, excerpt_bytes_min: 32, ..Config::default() },
            retention: Duration::from_secs(3 * 24 * 3600),
        }
    }

    /// Starts the node, runs the script, and cuts the power.
    pub(crate) fn live<T>(&self, script: impl AsyncFnOnce(&Life) -> T) -> T {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
        let result = runtime.block_on(async {
            let clock = Arc::new(TestClock {
                origin: *self.now.lock().unwrap(),
                start: Instant::now(),
                ahead_millis: Arc::clone(&self.ahead_millis),
            });
            let life = self.start(clock.clone(), Arc::default()).await;
            let result = tokio::time::timeout(Duration::from_secs(40 * 24 * 3600), script(&life)).await;
            *self.now.lock().unwrap() = clock.now();
            self.disk.power_cut(&mut || self.entropy.next_u64());
            result.expect("the script ends")
        });
        runtime.shutdown_background();
        self.kv.power_cut(self.entropy.next_u64());
        result
    }

    /// The clock is the test's own, or the machine's for nodes that talk to each other.
    pub(crate) async fn start(&self, clock: Arc<dyn Clock>, matching: Arc<FakeMatching>) -> Life {
        let wal_config = WalConfig { segment_bytes: 1 << 20, ..WalConfig::default() };
        let wal = Wal::open(Arc::new(self.disk.clone()), wal_config).unwrap();
        let mut tasks = JoinSet::new();
        let writer = wal.clone();
        tasks.spawn(async move { writer.run_writer().await });
        let kv: Arc<dyn Kv> = Arc::new(CountingKv { inner: self.kv.clone(), counts: Arc::clone(&self.counts) });
        let config = cluster::Config {
            node: self.node,
            cluster_id: "test".into(),
            members: self.members.clone(),
            join: None,
            about: self.about.clone(),
            founding: None,
            listen: None,
            shards: self.shards,
            consensus: consensus::Config::default(),
            namespaces: vec!["default".into(), "other".into()],
            namespace_retention: self.retention,
            clock_skew_max: Duration::from_millis(500),
            stall_timeout: None,
            released_bytes_min: api::LARGE_ANSWER_BYTES_MIN,
            kept_max: consensus::ANSWER_LAPSES_AFTER,
            balance_interval: None,
            replication: cluster::Replication::default(),
        };
        let entropy: Arc<dyn Entropy> = self.entropy.clone();
        let node =
            Node::start(config, Arc::new(TcpNet), clock.clone(), entropy.clone(), wal.clone(), Arc::clone(&kv)).await;
        let node = node.unwrap();
        node.ready().await;
        let router = node.router();
        let service = Service::new(
            self.config.clone(),
            node.hosted(),
            kv,
            router.clone(),
            node.namespaces(),
            clock,
            entropy.clone(),
        )
        .unwrap();
        let handle = service.handle();
        router.serve_history(Arc::new(handle.clone()));
        router.serve_matching(matching.clone());
        router.serve_visibility(Arc::new(Lists {
            rows: VisibleRows::new(Arc::new(self.kv.clone())),
            router: router.clone(),
        }));
        let (demanding, to_shards) = (Arc::clone(&matching), router.clone());
        tasks.spawn(async move { demanding.send_demands(to_shards).await });
        let shutdown = CancellationToken::new();
        tasks.spawn(service.run(shutdown.clone()));
        let namespace = node.namespaces().by_name("default").unwrap();
        let client = Client::new(router, matching.clone(), namespace.id.as_str().to_owned(), entropy);
        Life { client, matching, kv: self.kv.clone(), wal, shutdown, node, handle, _tasks: tasks }
    }
}

impl Life {
    /// With all that was committed here: a shard for whose store nobody waits applies that only after its nap.
    pub(crate) async fn store(&self) -> &MemoryKv {
        self.node.router().applied(&[CellRange::part(0, 1)]).await;
        &self.kv
    }

    /// Asks the shard here and no other.
    pub(crate) async fn ask(&self, workflow_id: &str, request: Request) -> Result<HistoryResponse, Error> {
        let request = self.client.addressed(workflow_id, request);
        self.handle.call(Box::new(request), Instant::now() + Duration::from_secs(60)).await
    }

    /// As an operator does it.
    pub(crate) async fn delete_namespace(&self) {
        let delete = |namespace: &mut Namespace| {
            namespace.state = NamespaceState::Deleted;
            namespace.name.push_str("-deleted");
        };
        self.change_namespace(delete).await;
    }

    pub(crate) fn namespaces(&self) -> cluster::Namespaces {
        self.node.namespaces()
    }

    /// A new node writes down what it is, a moment after it is ready.
    pub(crate) async fn described(&self) {
        until(async || self.node.nodes().iter().all(|node| !node.name.is_empty())).await;
    }

    pub(crate) fn knows_namespace(&self) -> bool {
        self.node.namespaces().by_id(&self.client.namespace_id).is_some()
    }

    pub(crate) async fn change_namespace(&self, change: impl FnOnce(&mut Namespace)) {
        self.change_named("default", change).await;
    }

    /// A client of a second namespace, which is changed first.
    pub(crate) async fn other_namespace(&self, change: impl FnOnce(&mut Namespace)) -> Client {
        self.change_named("other", change).await;
        let mut client = self.client.clone();
        self.node.namespaces().by_name("other").unwrap().id.as_str().clone_into(&mut client.namespace_id);
        client
    }

    async fn change_named(&self, name: &str, change: impl FnOnce(&mut Namespace)) {
        let namespaces = self.node.namespaces();
        let mut namespace = (*namespaces.by_name(name).unwrap()).clone();
        let version = namespace.version;
        change(&mut namespace);
        let deadline = Instant::now() + Duration::from_secs(10);
        namespaces.change(NamespaceChange::Update { namespace, version }, deadline).await.unwrap();
    }

    /// What `is_hindered` finds has no leader to go to.
    pub(crate) fn hinder(&self, is_hindered: impl Fn(&Request) -> bool + Send + Sync + 'static) {
        self.trouble(move |request| is_hindered(request).then_some(Trouble::NoLeader));
    }

    /// From now on, and no other. What is returned has the most late requests that were under way at once.
    pub(crate) fn trouble(
        &self,
        trouble: impl Fn(&Request) -> Option<Trouble> + Send + Sync + 'static,
    ) -> Arc<AtomicUsize> {
        let (handle, most) = (self.handle.clone(), Arc::new(AtomicUsize::new(0)));
        let troubled = Troubled { handle, trouble, late: Arc::new(()), most: Arc::clone(&most) };
        self.node.router().serve_history(Arc::new(troubled));
        most
    }

    /// How many shards this node leads.
    pub(crate) fn leads(&self) -> usize {
        let roles = self.node.groups().into_iter().map(|(_, group)| group.status().role);
        roles.filter(|role| matches!(role, Role::Leader { ready: true, .. })).count()
    }

    /// Another of three nodes.
    pub(crate) fn neighbour(&self) -> NodeId {
        NodeId(self.node.router().this_node().0 % 3 + 1)
    }

    /// From now on `to` leads what this node leads.
    pub(crate) async fn hand_over(&self, to: NodeId) {
        for (_, group) in self.node.groups() {
            // Refused until the next leader has the last entries.
            until(async || {
                !matches!(group.status().role, Role::Leader { .. }) || group.transfer_leader(to).await.is_ok()
            })
            .await;
        }
    }
}
