//! `perpetuo cluster recover`: going on after nodes are lost for good, and with them the
//! majority of some shards. Works on data directories whose nodes do not run.
//! `docs/operations/quorum-loss.md` tells when.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use cluster::recover::{self, Plan, Report};
use serde::Serialize;
use serde::de::DeserializeOwned;
use storage::{DiskReserve, Kv, StoreId, Wal};

use crate::assembly::{Data, Seams};
use crate::exit::Verdict;
use crate::output::line;
use crate::start_dev::EngineName;

#[derive(clap::Subcommand)]
pub(crate) enum Recover {
    /// Write down what a stopped node has, for a plan that is made on another machine.
    Report(ReportArgs),
    /// Find the shards that have lost their majority, say what may be lost, and write a plan.
    ///
    /// Changes nothing. Exit code 0: there is a plan, or no need for one.
    Plan(PlanArgs),
    /// Do a stopped node's part of a plan. Has to be run once on each node that is left.
    Apply(ApplyArgs),
    /// Say whether the nodes that are left have what a cluster needs. Before they are started again.
    ///
    /// Exit code 0: yes. 3: no.
    Verify(VerifyArgs),
}

#[derive(clap::Args)]
struct Directory {
    /// Data directory of a node that does not run.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// What keeps its state: `storage.engine` of its configuration.
    #[arg(long, value_enum, default_value_t = EngineName::Lsm)]
    storage_engine: EngineName,
}

#[derive(clap::Args)]
pub(crate) struct ReportArgs {
    #[command(flatten)]
    directory: Directory,
    /// Where to write the report.
    #[arg(long, value_name = "FILE")]
    output: PathBuf,
}

/// All nodes that are left.
#[derive(clap::Args)]
struct Left {
    /// Data directory of a node that is left, on this machine. May be given several times.
    #[arg(long, value_name = "DIR")]
    data_dir: Vec<PathBuf>,
    /// What keeps the state in these directories: `storage.engine` of the configuration.
    #[arg(long, value_enum, default_value_t = EngineName::Lsm)]
    storage_engine: EngineName,
    /// Report of a node that is left, made by `cluster recover report`. May be given several times.
    #[arg(long, value_name = "FILE")]
    report: Vec<PathBuf>,
}

#[derive(clap::Args)]
pub(crate) struct PlanArgs {
    #[command(flatten)]
    left: Left,
    /// Id of a node that is lost for good. It must never run again. May be given several times.
    #[arg(long, value_name = "ID", required = true)]
    lost: Vec<u64>,
    /// Where to write the plan.
    #[arg(long, value_name = "FILE")]
    output: PathBuf,
}

#[derive(clap::Args)]
pub(crate) struct ApplyArgs {
    #[command(flatten)]
    directory: Directory,
    /// The plan.
    #[arg(long, value_name = "FILE")]
    plan: PathBuf,
    /// The name of the cluster, to say that you have read what may be lost.
    #[arg(long, value_name = "NAME")]
    confirm: String,
}

#[derive(clap::Args)]
pub(crate) struct VerifyArgs {
    #[command(flatten)]
    left: Left,
    /// The plan that was applied.
    #[arg(long, value_name = "FILE")]
    plan: PathBuf,
}

pub(crate) async fn run(command: Recover) -> anyhow::Result<()> {
    match command {
        Recover::Report(args) => {
            let store = Store::open(&args.directory.data_dir, args.directory.storage_engine).await?;
            let report = store.report()?;
            write(&args.output, &report)?;
            line(&format!("{}: what node {} has", args.output.display(), report.node));
            Ok(())
        }
        Recover::Plan(args) => plan(args).await,
        Recover::Apply(args) => apply(args).await,
        Recover::Verify(args) => verify(args).await,
    }
}

async fn plan(args: PlanArgs) -> anyhow::Result<()> {
    let lost: BTreeSet<u64> = args.lost.into_iter().collect();
    let plan = recover::plan(&args.left.reports().await?, &lost)?;
    line(&format!("Cluster {:?}: {} left, {} given up for ever.", plan.cluster, nodes(&plan.survivors), nodes(&lost)));
    if plan.groups.is_empty() && plan.gone.is_empty() {
        line("Every shard has its majority among the nodes that are left: start them, there is nothing to recover.");
        return Ok(());
    }
    line("");
    for group in &plan.groups {
        let loss = if group.source_led {
            "nothing that was acknowledged, unless a lost node led it afterwards"
        } else {
            "what only lost nodes had: writes of their last moments"
        };
        line(&format!(
            "{} goes on with node {}, up to entry {} of term {}, on {}. May be lost: {loss}.",
            shard(group.group),
            group.source,
            group.last_index,
            group.last_term,
            nodes(&group.voters),
        ));
    }
    for group in &plan.gone {
        line(&format!("{} is LOST: no node that is left has a copy. It will not serve again.", shard(*group)));
    }
    write(&args.output, &plan)?;
    line("");
    line(&format!(
        "Nothing has been changed. The plan is in {}. If you want it, run on each node left:",
        args.output.display()
    ));
    line(&format!(
        "  perpetuo cluster recover apply --data-dir DIR --plan {} --confirm {}",
        args.output.display(),
        plan.cluster
    ));
    Ok(())
}

async fn apply(args: ApplyArgs) -> anyhow::Result<()> {
    let plan: Plan = read(&args.plan)?;
    ensure!(
        args.confirm == plan.cluster,
        "the plan is for cluster {:?}, not for {:?}: nothing was changed",
        plan.cluster,
        args.confirm
    );
    let directory = &args.directory.data_dir;
    let store = Store::open(directory, args.directory.storage_engine).await?;
    let writer = store.wal.spawn_writer_thread().context("cannot start the log's writer")?;
    let applied = recover::apply(&store.wal, &*store.kv, &plan).await;
    store.wal.shutdown();
    ensure!(writer.join().is_ok(), "the log's writer failed");
    let applied = applied?;
    let report = (1..).map(|number| directory.join(format!("recovery-{number}.json"))).find(|path| !path.exists());
    let report = report.context("no name is left for the report")?;
    write(&report, &serde_json::json!({ "plan": plan, "source_of": applied }))?;
    line(&match applied.len() {
        0 => "This node is ready: it takes over from others what it lacks.".to_owned(),
        count => format!("This node is ready: {count} shards go on with what it has."),
    });
    line(&format!("{}: what was done, for the record", report.display()));
    Ok(())
}

async fn verify(args: VerifyArgs) -> anyhow::Result<()> {
    let plan: Plan = read(&args.plan)?;
    let now = recover::plan(&args.left.reports().await?, &plan.lost)?;
    if now.survivors != plan.survivors {
        bail!("the plan is for {}, and there are reports of {}", nodes(&plan.survivors), nodes(&now.survivors));
    }
    for group in &now.groups {
        line(&format!("{} has no majority: the plan is not applied on node {}", shard(group.group), group.source));
    }
    for group in &now.gone {
        line(&format!("{} is lost", shard(*group)));
    }
    if !now.groups.is_empty() {
        return Err(Verdict::Unhealthy.into());
    }
    line("Every shard that is left has its majority: start the nodes.");
    Ok(())
}

impl Left {
    async fn reports(&self) -> anyhow::Result<Vec<Report>> {
        let mut reports = Vec::new();
        for directory in &self.data_dir {
            reports.push(Store::open(directory, self.storage_engine).await?.report()?);
        }
        for file in &self.report {
            reports.push(read(file)?);
        }
        Ok(reports)
    }
}

/// The data of a node that does not run.
struct Store {
    wal: Wal,
    kv: Arc<dyn Kv>,
    directory: PathBuf,
}

impl Store {
    async fn open(directory: &Path, engine: EngineName) -> anyhow::Result<Self> {
        ensure!(directory.join("wal").is_dir(), "{} is no data directory of a node", directory.display());
        let data = Data::Directory { path: directory.to_owned(), engine: engine.engine() };
        let seams = Seams::system(&data, DiskReserve::Automatic)
            .await
            .context("is the node still running? It has to be stopped")?;
        // Not used: a directory without a store is refused below.
        let mint = StoreId(seams.entropy.bytes());
        let wal = storage::open_pair(seams.disk, seams.wal, &*seams.kv, mint).context("cannot open the data")?;
        Ok(Self { wal, kv: seams.kv, directory: directory.to_owned() })
    }

    fn report(&self) -> anyhow::Result<Report> {
        recover::report(&self.wal, &*self.kv).with_context(|| format!("cannot use {}", self.directory.display()))
    }
}

fn shard(group: u64) -> String {
    if group == 0 { "The metadata of the cluster".to_owned() } else { format!("Shard {group}") }
}

fn nodes(ids: &BTreeSet<u64>) -> String {
    let listed: Vec<String> = ids.iter().map(u64::to_string).collect();
    format!("{} {}", if listed.len() == 1 { "node" } else { "nodes" }, listed.join(", "))
}

fn write(path: &Path, document: &impl Serialize) -> anyhow::Result<()> {
    let text = serde_json::to_string_pretty(document)?;
    std::fs::write(path, text + "\n").with_context(|| format!("cannot write {}", path.display()))
}

fn read<T: DeserializeOwned>(path: &Path) -> anyhow::Result<T> {
    let text = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    serde_json::from_slice(&text).with_context(|| format!("{} is not what it should be", path.display()))
}
