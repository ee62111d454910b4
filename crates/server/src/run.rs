//! `perpetuo server run`: one node of a cluster, as its settings describe it. Also the
//! parts of a server's life that `start-dev` shares: listen, serve, stop on a signal.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use base::{Listener, SystemClock};
use cluster::Node;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::admin::{self, Admin};
use crate::assembly::{self, Data, Failed, Running};
use crate::cli::Telemetry;
use crate::config::{Config, Profile, Sources};
use crate::door::Protocol;
use crate::doors::Doors;
use crate::exit::Stopped;
use crate::lifecycle::{Lifecycle, Pace, Phase};
use crate::observe::Observer;
use crate::steady::{Company, SteadyClock};
use crate::telemetry::Exporter;
use crate::ui::OpenUi;
use crate::{archives, dynamic, output, supervisor, telemetry};

/// How long a supervisor waits for the leaders of shards: others may have to be started first.
const LEADERS_MAX: Duration = Duration::from_secs(10);

#[derive(clap::Args, Debug)]
pub(crate) struct Args {
    #[command(flatten)]
    sources: Sources,
}

pub(crate) async fn run(args: Args, telemetry: &Telemetry) -> anyhow::Result<()> {
    let mut settings = args.sources.settings();
    // Settings that cannot be read leave the defaults of the log, which suit the complaint.
    telemetry::init_from(telemetry, &settings);
    settings.check()?;
    let config = Config::of(settings, Profile::Cluster)?;
    let is_alone = config.options.join.is_none() && config.options.members.len() == 1;
    let company = if is_alone { Company::Nobody } else { Company::Peers };
    let clock = Arc::new(SteadyClock::new(Arc::new(SystemClock), config.options.clock_skew_max, company));
    // Also while it starts: a node may wait for peers that refuse it for its clock.
    tokio::select! {
        ended = Box::pin(serve(config, clock.clone())) => ended,
        failed = clock.set() => Err(Stopped(failed).into()),
    }
}

async fn serve(config: Config, clock: Arc<SteadyClock>) -> anyhow::Result<()> {
    let started = Box::pin(start(config, clock)).await?;
    // One that joins learns who it is only then.
    let node = started.running.node().router().this_node();
    output::line(&format!("node {node}: gRPC on {}", started.grpc_address));
    started.serve_until_signal().await
}

/// A node whose ports are open, and which does not serve yet.
pub(crate) struct Started {
    pub(crate) running: Running,
    pub(crate) grpc_address: String,
    grpc: Box<dyn Listener>,
    http: Option<Box<dyn Listener>>,
    pub(crate) ui: Option<OpenUi>,
    admin: Option<Box<dyn Listener>>,
    pub(crate) observed: Observed,
    /// Looks after the certificates.
    doors: Doors,
    pace: Pace,
}

/// What tells how the node is, from before it runs until the end.
pub(crate) struct Observed {
    observer: Observer,
    /// Where metrics are, if anywhere.
    pub(crate) metrics_address: Option<SocketAddr>,
    /// Ends with the rest.
    _tasks: JoinSet<()>,
    /// Sends what is traced until `ending`, and then what is left.
    exporting: JoinSet<()>,
    ending: CancellationToken,
}

impl Observed {
    async fn finish(mut self) {
        self.ending.cancel();
        while self.exporting.join_next().await.is_some() {}
    }
}

/// Opens the ports first: a taken one must be the first thing a user hears of.
pub(crate) async fn start(config: Config, clock: Arc<SteadyClock>) -> anyhow::Result<Started> {
    let mut doors = Doors::new(&config);
    let Config { options, data, grpc_address, http_address, ui, admin_address, tls, drain: pace, .. } = config;
    let (metrics_address, dynamic_file, traces) = (config.metrics_address, config.dynamic_file, config.traces);
    let grpc = doors.client("gRPC", Protocol::Http2, &grpc_address, tls.frontend.clone()).await?;
    let http = match &http_address {
        Some(address) => Some(doors.client("HTTP", Protocol::Http1, address, tls.frontend.clone()).await?),
        None => None,
    };
    let ui = match ui {
        Some(ui) => ui.open(&mut doors, tls.frontend).await?,
        None => None,
    };
    let mut admin = match &admin_address {
        Some(address) => Some(doors.admin(address, tls.admin).await?),
        None => None,
    };
    let net = Arc::new(doors.net(tls.peer)?);
    let (observer, mut observing) = (Observer::new(doors.certificates()), JoinSet::new());
    observing.spawn(observer.clone().watch());
    let metrics_address = match &metrics_address {
        Some(address) => {
            let listener = doors.metrics(address).await?;
            let address = listener.local_addr()?;
            observing.spawn(observer.clone().serve(listener));
            Some(address)
        }
        None => None,
    };
    let archives = archives::open(&config.archives)?;
    let seams = assembly::Seams { net, clock, archives, ..assembly::Seams::system(&data, options.disk_reserve).await? };
    let founding = options.founding.clone();
    let starting = assembly::start(options, seams);
    let running = match (founding, &mut admin) {
        (Some(founding), Some(listener)) => Box::pin(admin::serve_while(listener, founding, starting)).await,
        _ => starting.await,
    };
    let running = running.with_context(|| match &data {
        Data::Memory => "cannot start".to_owned(),
        Data::Directory { path, .. } => format!("cannot start on the data in {}", path.display()),
    })?;
    observer.follow(running.parts());
    if let Some(path) = dynamic_file {
        let namespaces = running.node().namespaces();
        observing.spawn(dynamic::File::open(path, &namespaces)?.follow(namespaces));
    }
    let (mut exporting, ending) = (JoinSet::new(), CancellationToken::new());
    if let Some(traces) = traces
        && let Some(exporter) = Exporter::start(&traces, running.node().router().this_node().0)?
    {
        exporting.spawn(exporter.run(ending.clone()));
    }
    let observed = Observed { observer, metrics_address, _tasks: observing, exporting, ending };
    Ok(Started { running, grpc_address, grpc, http, ui, admin, observed, doors, pace })
}

impl Started {
    /// Serves until SIGTERM or Ctrl-C, or until the node was decommissioned and is empty, then leaves
    /// as [`crate::lifecycle`] says. A second signal ends at once: what was acknowledged is on disk in
    /// any case.
    pub(crate) async fn serve_until_signal(self) -> anyhow::Result<()> {
        let Self { running, grpc, http, ui, admin, doors: _doors, observed, pace, .. } = self;
        let mut signals = Signals::new()?;
        let stop = CancellationToken::new();
        let life = Lifecycle::new();
        observed.observer.begin(life.clone());
        life.settle(running.node(), running.frontend()).await;
        let admin_service = Admin::start(running.node().clone(), life.clone(), observed.observer.clone());
        let mut tasks = JoinSet::new();
        tasks.spawn(running.serve(grpc, http, stop.clone()));
        if let Some(ui) = ui {
            tasks.spawn(ui.serve(running.frontend().clone(), stop.clone()));
        }
        if let Some(listener) = admin {
            tasks.spawn(admin::serve(admin_service, listener, stop.clone()));
        }
        let mut living = JoinSet::new();
        living.spawn(life.clone().run(running.node().clone(), running.frontend().clone(), pace));
        let mut telling = JoinSet::new();
        telling.spawn(tell_ready(running.node().clone()));
        let leaves_for_good = tokio::select! {
            Some(ended) = tasks.join_next() => return ended?,
            failed = running.failed() => return Err(Stopped(failed).into()),
            () = signals.next() => false,
            () = running.node().emptied() => true,
        };
        telling.shutdown().await;
        supervisor::tell(supervisor::STOPPING);
        let leaving = async {
            if let Some(failed) = drain(&running, &life, pace).await {
                return Err(Stopped(failed).into());
            }
            life.stop();
            stop.cancel();
            // A client that never reads its answer must not hold up the exit.
            let _ = timeout(pace.timeout, async { while tasks.join_next().await.is_some() {} }).await;
            if leaves_for_good && timeout(pace.timeout, running.node().retire()).await == Ok(true) {
                output::line(
                    "the node was decommissioned and is removed from the cluster: its data is of no use any more",
                );
            }
            let _ = timeout(pace.timeout, running.shutdown()).await;
            observed.finish().await;
            Ok(())
        };
        tokio::select! {
            result = leaving => result,
            () = signals.next() => {
                tracing::warn!("a second signal: the node ends without leaving its work to others");
                Ok(())
            }
        }
    }
}

/// Who starts one node after the other goes on when the supervisor hears this.
async fn tell_ready(node: Node) {
    if timeout(LEADERS_MAX, node.settled()).await.is_err() {
        tracing::warn!("some shards have no leader yet: are enough nodes up?");
    }
    supervisor::tell(supervisor::READY);
}

/// Has others do the work of the node, for as long as that may take.
async fn drain(running: &Running, life: &Lifecycle, pace: Pace) -> Option<Failed> {
    if life.phase() == Phase::Starting {
        return None;
    }
    life.drain(true);
    tokio::select! {
        drained = timeout(pace.initial_wait + pace.timeout, life.reached(Phase::Drained)) => {
            if drained.is_err() {
                tracing::warn!(leads = running.node().leads(), "not everything could be left to others in time");
            }
            None
        }
        failed = running.failed() => Some(failed),
    }
}

struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    fn new() -> std::io::Result<Self> {
        Ok(Self { terminate: signal(SignalKind::terminate())?, interrupt: signal(SignalKind::interrupt())? })
    }

    async fn next(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }
}
