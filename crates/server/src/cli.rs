//! The command line. `server start-dev` takes the arguments of the official CLI, so that
//! everything that launches `temporal server start-dev` can launch this binary instead.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context as _;
use clap::{Args, CommandFactory as _, Parser, Subcommand, ValueEnum};

use crate::{
    about, bench, cluster_dev, config, demo, drill, exit, operators, output, recover, run, runtime, start_dev,
    telemetry,
};

#[derive(Parser)]
#[command(
    name = "perpetuo",
    version = about::VERSION,
    long_version = about::versions(),
    about = "A Temporal-compatible server: one binary, no database, highly available",
    after_help = "Start here:\n  perpetuo server start-dev     one node, in memory, gRPC on 127.0.0.1:7233\n  perpetuo demo                 three nodes, a workflow, and the death of a leader\n  perpetuo cluster dev          three nodes on this machine, to play with"
)]
struct Cli {
    #[command(flatten)]
    telemetry: Telemetry,
    #[command(subcommand)]
    command: Command,
}

/// Logging, as the official CLI names it. Global: may stand anywhere.
#[derive(Args, Clone, Debug)]
pub(crate) struct Telemetry {
    /// The least important messages to show [default: warn].
    #[arg(long, global = true, value_enum, env = "PERPETUO_LOG_LEVEL")]
    pub(crate) log_level: Option<LogLevel>,
    /// The form of log lines on stderr [default: text].
    #[arg(long, global = true, value_enum)]
    pub(crate) log_format: Option<LogFormat>,
    /// Whether log lines have colours; `auto`: on a terminal, unless `NO_COLOR` is set.
    #[arg(long, global = true, value_enum, default_value_t = Colour::Auto)]
    pub(crate) color: Colour,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum Colour {
    Auto,
    Always,
    Never,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum LogLevel {
    Debug,
    Info,
    Warn,
    Error,
    Never,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum LogFormat {
    Text,
    Json,
    Pretty,
}

impl LogLevel {
    pub(crate) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

impl LogFormat {
    pub(crate) fn named(name: &str) -> Self {
        Self::from_str(name, false).unwrap_or(Self::Text)
    }
}

#[derive(Subcommand)]
enum Command {
    /// Run a server.
    #[command(subcommand)]
    Server(Server),
    /// Run and look at clusters.
    #[command(subcommand)]
    Cluster(Cluster),
    /// What the cluster does now: nodes, calls, task queues, workflows and shards, the busiest first.
    ///
    /// Live in a terminal, until `q`. Into a pipe or a file it writes one page; `-o json` has the same for programs.
    ///
    /// How to read it:
    ///   P50, P99    half of the calls, and 99 of 100, are answered within so many milliseconds. Polls and readers
    ///               that wait for events do not count among those of a node.
    ///   COMMIT P99  the same for what a majority has to write; SYNC P99 for this node's disk. A commit that is much
    ///               slower than the node's own disk waits for another node.
    ///   WAITING     tasks that no worker has taken yet. Growing, with OLDEST: there are too few workers.
    ///   STEPS/S     what is written of one workflow. A hundred and more: it may be in a loop.
    ///   BEHIND      entries that the slowest copy of a shard still lacks.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:\n  perpetuo top --address n1.example:7236\n  perpetuo top -o json | jq '.queues[] | select(.waiting > 100)'\n  perpetuo top --every 10s --count 6 > minute.txt"
    )]
    Top(operators::TopArgs),
    /// Look at nodes, and have them leave.
    #[command(subcommand)]
    Node(Node),
    /// Look at shards, and move them.
    #[command(subcommand)]
    Shard(Shard),
    /// How copies are spread over the nodes, and what moves.
    #[command(subcommand)]
    Rebalance(Rebalance),
    /// Check and show the settings of a node.
    #[command(subcommand)]
    Config(Config),
    /// Three nodes, an order, and the death of a leader in the middle of it.
    Demo(demo::Args),
    /// Load a server over the public API and measure it.
    Bench(Box<bench::Options>),
    /// Print what a shell needs to complete these commands.
    #[command(after_help = "Example:\n  perpetuo completion bash > /etc/bash_completion.d/perpetuo")]
    Completion {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Write a manual page for each command.
    #[command(after_help = "Example:\n  perpetuo man --dir /usr/local/share/man/man1")]
    Man {
        /// Where to.
        #[arg(long)]
        dir: PathBuf,
    },
}

#[derive(Subcommand)]
enum Server {
    /// One node for development: drop-in for `temporal server start-dev`.
    StartDev(Box<start_dev::Args>),
    /// One node of a cluster, as a file, the environment and flags describe it.
    Run(Box<run::Args>),
}

#[derive(Subcommand)]
enum Cluster {
    /// Several nodes on this machine, one process each, until Ctrl-C.
    Dev(cluster_dev::Args),
    /// Found a cluster with all nodes that wait for one.
    ///
    /// Once, on any of them: nodes with `cluster.join` and `cluster.bootstrap-expect = 0` wait until somebody
    /// says so. Where there is a cluster, nothing happens. Exit code 4: a listed node does not answer, and may be
    /// of a cluster.
    #[command(after_help = "Example:\n  perpetuo cluster init --address n1.example:7236")]
    Init(operators::Args),
    /// Switch on what a new version brings, once all nodes run it.
    #[command(subcommand)]
    Upgrade(Upgrade),
    /// Say which nodes live, whether every shard has a leader, and what that means.
    ///
    /// Exit code 0: healthy. 3: nodes are dead or far behind, or shards have no leader. 1: nobody answers.
    /// A leader that is just being elected or handed over is waited for, up to a second.
    Status(operators::Args),
    /// Say whether a node can be stopped without harm.
    ///
    /// Exit code 0: yes. 4: no. 1: nobody answers.
    CanStop(operators::CanStopArgs),
    /// Kill and restart the nodes of a cluster of its own, and measure for how long shards do
    /// not serve.
    Drill(drill::Args),
    /// Go on after nodes are lost for good, and with them the majority of some shards.
    #[command(subcommand)]
    Recover(recover::Recover),
    /// Make certificates to try TLS with.
    #[command(subcommand)]
    Certs(Certs),
}

#[derive(Subcommand)]
enum Upgrade {
    /// Which version each node runs, and what is not switched on yet.
    Status(operators::Args),
    /// Switch on what all nodes know. No node can go back to the version before then.
    ///
    /// Exit code 4: a node runs an older version.
    #[command(after_help = "Example:\n  perpetuo cluster upgrade status && perpetuo cluster upgrade finalize")]
    Finalize(operators::Args),
}

#[derive(Subcommand)]
enum Certs {
    /// Make CAs, and a certificate for each node, for clients and for operators.
    Create(crate::tls::CreateArgs),
}

#[derive(Subcommand)]
enum Config {
    /// Say what is wrong with a configuration file, without starting anything.
    Check(Box<config::CheckArgs>),
    /// Print the settings that `server run` would use with the same arguments.
    Show(Box<config::ShowArgs>),
    /// Change a limit or a time of the cluster while it runs (docs/reference/dynamic-config.md).
    #[command(after_help = "Example:\n  perpetuo config set limit.blobSize.error=4194304 --namespace orders")]
    Set(operators::SetArgs),
    /// Take `config set` back.
    Unset(operators::UnsetArgs),
    /// The values of one key, its default among them.
    Get(operators::GetArgs),
    /// Everything that was set, and by whom.
    List(operators::Args),
    /// What the cluster has and a file has not, and the other way round. Exit code 3 when they differ.
    Diff(operators::DiffArgs),
}

#[derive(Subcommand)]
enum Node {
    /// All nodes of the cluster, and how many shards each leads.
    List(operators::Args),
    /// Have others do the work of a node, so that it can be stopped without anybody noticing.
    ///
    /// SIGTERM does the same and ends the process. A drained node goes on running: it votes, keeps
    /// its copies up to date and serves who comes all the same. Interrupting the command stops
    /// only the waiting.
    #[command(after_help = "Example:\n  perpetuo node drain 2 --wait && systemctl restart perpetuo")]
    Drain(operators::DrainArgs),
    /// Take `node drain` back: the node leads shards and is ready for clients again.
    Undrain(operators::UndrainArgs),
    /// Have a node leave for good while everything is served: its copies go to the others.
    ///
    /// Says what would happen; `--yes` does it. Exit code 4: there is nowhere for the copies to go.
    #[command(after_help = "Example:\n  perpetuo node decommission 4 --yes")]
    Decommission(operators::LeaveArgs),
    /// Take `node decommission` back, as long as the node is not removed.
    Recommission(operators::StayArgs),
    /// Replace a node that is dead for good, at once.
    ///
    /// Without this its copies are replaced after `cluster.replace-dead-after`. Says what would happen;
    /// `--yes` does it. Refused while the node lives.
    #[command(after_help = "Example:\n  perpetuo node remove 3 --yes")]
    Remove(operators::LeaveArgs),
    /// What one node does, shard by shard, and whether it can be stopped.
    Describe(operators::DescribeNodeArgs),
    /// Change what a node logs, until it is restarted.
    LogLevel(operators::LogLevelArgs),
}

#[derive(Subcommand)]
enum Rebalance {
    /// What each node has, what is under way, and what comes next.
    Status(operators::Args),
    /// Have copies stay where they are, unless they are not safe there.
    Pause(operators::SetRebalancingArgs),
    /// Take `rebalance pause` back.
    Resume(operators::SetRebalancingArgs),
}

#[derive(Subcommand)]
enum Shard {
    /// All shards, who leads them, who has copies, and what is wrong with them.
    #[command(after_help = "Example:\n  perpetuo shard list --problem under-replicated")]
    List(operators::ListShardsArgs),
    /// One shard, and how far each of its copies is.
    Describe(operators::DescribeShardArgs),
    /// The shards that write the most at the moment.
    Hot(operators::HotArgs),
    /// Have a copy of a shard go from one node to another one.
    #[command(after_help = "Example:\n  perpetuo shard move 7 --from 1 --to 4")]
    Move(operators::MoveArgs),
    /// Have another node lead a shard.
    ///
    /// Requests wait for some milliseconds. Leaders are spread evenly all the time, so one that
    /// was moved away from an even distribution may be followed by another one that moves back.
    #[command(after_help = "Example:\n  perpetuo shard transfer-leader 7 --to 2")]
    TransferLeader(operators::TransferArgs),
    /// Which shard a workflow lives in, and which node leads it.
    Of(operators::OfArgs),
}

fn runtime_for(command: &Command) -> std::io::Result<tokio::runtime::Runtime> {
    match command {
        Command::Server(_) => runtime::of_node(),
        Command::Bench(options) => runtime::of_load(options.threads()),
        _ => runtime::of_tool(),
    }
}

pub(crate) fn main() -> ExitCode {
    let cli = Cli::parse();
    if !matches!(cli.command, Command::Server(Server::Run(_))) {
        telemetry::init(&cli.telemetry);
    }
    let runtime = match runtime_for(&cli.command) {
        Ok(runtime) => runtime,
        Err(error) => {
            output::error(&format!("cannot start the runtime: {error}"));
            return ExitCode::FAILURE;
        }
    };
    let result = runtime.block_on(async {
        match cli.command {
            Command::Server(Server::StartDev(args)) => Box::pin(start_dev::run(*args)).await,
            Command::Server(Server::Run(args)) => Box::pin(run::run(*args, &cli.telemetry)).await,
            Command::Config(Config::Check(args)) => config::check(*args),
            Command::Config(Config::Show(args)) => config::show(&args),
            Command::Config(Config::Set(args)) => operators::set(args).await,
            Command::Config(Config::Unset(args)) => operators::unset(args).await,
            Command::Config(Config::Get(args)) => operators::get(args).await,
            Command::Config(Config::List(args)) => operators::list_config(args).await,
            Command::Config(Config::Diff(args)) => operators::diff(args).await,
            Command::Cluster(Cluster::Drill(args)) => drill::run(args).await,
            Command::Cluster(Cluster::Dev(args)) => cluster_dev::run(args, &cli.telemetry).await,
            Command::Cluster(Cluster::Certs(Certs::Create(args))) => crate::tls::create(&args),
            Command::Cluster(Cluster::Init(args)) => operators::init(args).await,
            Command::Cluster(Cluster::Upgrade(Upgrade::Status(args))) => operators::upgrade_status(args).await,
            Command::Cluster(Cluster::Upgrade(Upgrade::Finalize(args))) => operators::finalize_upgrade(args).await,
            Command::Cluster(Cluster::Recover(command)) => recover::run(command).await,
            Command::Cluster(Cluster::Status(args)) => operators::status(args).await,
            Command::Cluster(Cluster::CanStop(args)) => operators::can_stop(args).await,
            Command::Node(Node::List(args)) => operators::nodes(args).await,
            Command::Node(Node::Drain(args)) => operators::drain(args).await,
            Command::Node(Node::Undrain(args)) => operators::undrain(args).await,
            Command::Node(Node::LogLevel(args)) => operators::log_level(args).await,
            Command::Node(Node::Decommission(args)) => operators::decommission(args).await,
            Command::Node(Node::Recommission(args)) => operators::recommission(args).await,
            Command::Node(Node::Remove(args)) => operators::remove(args).await,
            Command::Rebalance(Rebalance::Status(args)) => operators::rebalancing(args).await,
            Command::Rebalance(Rebalance::Pause(args)) => operators::set_rebalancing(args, true).await,
            Command::Rebalance(Rebalance::Resume(args)) => operators::set_rebalancing(args, false).await,
            Command::Shard(Shard::Move(args)) => operators::move_copy(args).await,
            Command::Node(Node::Describe(args)) => operators::describe_node(args).await,
            Command::Shard(Shard::List(args)) => operators::shards(args).await,
            Command::Shard(Shard::Describe(args)) => operators::describe_shard(args).await,
            Command::Shard(Shard::Hot(args)) => operators::hot(args).await,
            Command::Shard(Shard::TransferLeader(args)) => operators::transfer_leader(args).await,
            Command::Shard(Shard::Of(args)) => operators::of(args).await,
            Command::Top(args) => operators::top(args).await,
            Command::Demo(args) => demo::run(args).await,
            Command::Bench(args) => bench::run(*args).await,
            Command::Completion { shell } => completion(shell),
            Command::Man { dir } => manual(&dir),
        }
    });
    // Whatever still runs has no one to answer to; do not wait for it.
    runtime.shutdown_background();
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => match error.downcast_ref::<exit::Verdict>() {
            Some(verdict) => verdict.code(),
            None => {
                output::error(&format!("{error:#}"));
                exit::code(&error)
            }
        },
    }
}

fn completion(shell: clap_complete::Shell) -> anyhow::Result<()> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "perpetuo", &mut script);
    output::line(String::from_utf8(script)?.trim_end());
    Ok(())
}

fn manual(dir: &Path) -> anyhow::Result<()> {
    let written = std::fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(Cli::command(), dir));
    written.with_context(|| format!("cannot write to {}", dir.display()))
}

#[cfg(test)]
mod tests;
