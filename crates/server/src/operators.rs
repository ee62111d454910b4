//! Operators' commands: what the nodes say of themselves, put together, as a table, JSON or
//! lines of JSON, with an exit code that scripts can trust.
//!
//! ```text
//! 0 ok · 1 error · 2 usage · 3 the cluster is not healthy · 4 refused, since it would do harm
//! ```

mod drain;
mod formation;
mod locate;
mod nodes;
mod placement;
mod print;
mod shards;
mod top;
mod tuning;
mod view;

use std::time::Duration;

use serde_json::json;
use tokio::time::Instant;

use crate::admin::proto::GetClusterStatusRequest;
use crate::exit::Verdict;
use crate::target::Target;
use print::Form;
use view::Cluster;

pub(crate) use drain::{DrainArgs, UndrainArgs, drain, undrain};
pub(crate) use formation::{finalize_upgrade, init, upgrade_status};
pub(crate) use locate::{OfArgs, of};
pub(crate) use nodes::{DescribeNodeArgs, describe_node, nodes};
pub(crate) use placement::{
    LeaveArgs, MoveArgs, SetRebalancingArgs, StayArgs, decommission, move_copy, rebalancing, recommission, remove,
    set_rebalancing,
};
pub(crate) use shards::{
    DescribeShardArgs, HotArgs, ListShardsArgs, TransferArgs, describe_shard, hot, shards, transfer_leader,
};
pub(crate) use top::{TopArgs, top};
pub(crate) use tuning::{
    DiffArgs, GetArgs, LogLevelArgs, SetArgs, UnsetArgs, diff, get, list as list_config, log_level, set, unset,
};

/// A handover takes some milliseconds. A leader that lacks for longer than this is worth telling.
const ELECTION_PATIENCE: Duration = Duration::from_secs(1);
const LOOK_INTERVAL: Duration = Duration::from_millis(50);

/// Arguments that all of these commands have.
#[derive(clap::Args, Debug)]
pub(crate) struct Args {
    #[command(flatten)]
    target: Target,
    /// The form of the answer.
    #[arg(long, short = 'o', value_enum, default_value_t = Form::Table)]
    output: Form,
}

impl Args {
    async fn cluster(&self) -> anyhow::Result<Cluster> {
        let look = async || Ok(Cluster::of(self.target.ask("GetClusterStatus", GetClusterStatusRequest {}).await?));
        between_elections(look).await
    }
}

/// Looks again for a while if leaders are just changing. Nodes hand them over to spread them, and a healthy cluster would be called
/// unavailable for that.
async fn between_elections(mut look: impl AsyncFnMut() -> anyhow::Result<Cluster>) -> anyhow::Result<Cluster> {
    let deadline = Instant::now() + ELECTION_PATIENCE;
    loop {
        let cluster = look().await?;
        if !cluster.is_electing() || Instant::now() >= deadline {
            return Ok(cluster);
        }
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
}

#[derive(clap::Args, Debug)]
pub(crate) struct CanStopArgs {
    /// The id of the node to be stopped.
    node: u64,
    #[command(flatten)]
    args: Args,
}

/// `perpetuo cluster status`.
pub(crate) async fn status(args: Args) -> anyhow::Result<()> {
    let cluster = args.cluster().await?;
    let health = cluster.health();
    let rows = nodes::rows(&cluster);
    let document = json!({
        "verdict": health.word(),
        "reason": health.sentence(),
        "asked_node": cluster.asked,
        "nodes": rows,
        "shards": { "total": health.shards, "without_leader": health.stopped, "under_replicated": health.under_replicated },
    });
    print::one(args.output, &document, || {
        let table = print::table(nodes::COLUMNS, &rows);
        format!("{table}\n\n{} (as node {} sees it): {}", health.word(), cluster.asked, health.sentence())
    });
    if health.is_good() { Ok(()) } else { Err(Verdict::Unhealthy.into()) }
}

/// `perpetuo cluster can-stop NODE`.
pub(crate) async fn can_stop(args: CanStopArgs) -> anyhow::Result<()> {
    let CanStopArgs { node, args } = args;
    let reason = args.cluster().await?.harm_of_stopping(node);
    let document = json!({ "node": node, "can_stop": reason.is_none(), "reason": reason });
    print::one(args.output, &document, || match &reason {
        None => format!("yes: without node {node} every shard keeps a majority"),
        Some(reason) => format!("no: {reason}"),
    });
    if reason.is_none() { Ok(()) } else { Err(Verdict::Unsafe.into()) }
}
