//! A yardstick for `docs/benchmarks.md`: the least that gets the workflows of `perpetuo bench` done as the protocol wants it, with
//! the libraries of the server. What it costs, no change of the server's own work can save.
//!
//! It does what no server can do without. Its histories are whole, and a majority has synced what it acknowledges. Any node takes
//! a call; one leads, and the others pass theirs on. `e2e/python/floor.py` holds it to that.
//!
//! It is no server. It checks nothing, has no timeouts, no state on disk, no lists, no metrics and no elections, and never reads its
//! log. One thread of the leader does everything, so that none has to be woken:
//!
//! ```text
//! all calls that have come ─▶ one write and one sync, here and at followers ─▶ all answers
//! ```

mod follower;
mod grpc;
mod log;
mod peers;
mod run;
mod workflows;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::pin;

use anyhow::{Result, bail, ensure};
use clap::Parser;
use futures_util::{StreamExt as _, stream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;

use crate::log::Log;
use crate::peers::{Caller, Followers};
use crate::workflows::Workflows;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// That are taken together.
const CALLS_MAX: usize = 4096;

/// The least that gets the workflows with activities of `perpetuo bench` done. For measurements only.
#[derive(Parser)]
struct Args {
    /// Where calls come in.
    address: SocketAddr,
    /// A new file for the log.
    log: PathBuf,
    /// Follow the leader that connects to this address.
    #[arg(long, conflicts_with = "followers", value_name = "ADDRESS")]
    follow: Option<SocketAddr>,
    /// Where followers wait for their leader: none, or two. An answer waits for the faster one.
    followers: Vec<SocketAddr>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let args = Args::parse();
    // Of more, the fastest one would make no majority.
    ensure!(matches!(args.followers.len(), 0 | 2), "a leader has no followers or two, not {}", args.followers.len());
    let log = Log::create(&args.log)?;
    // A build that counts for a profile writes it at an orderly end. In a task of its own, the signal costs the calls nothing.
    let (mut term, mut tasks) = (signal(SignalKind::terminate())?, JoinSet::<()>::new());
    tasks.spawn(async move {
        term.recv().await;
        std::process::exit(0)
    });
    match args.follow {
        Some(peer_address) => follower::follow(args.address, peer_address, log).await,
        None => lead(args.address, &args.followers, log).await,
    }
}

async fn lead(address: SocketAddr, followers: &[SocketAddr], mut log: Log) -> Result<()> {
    let (mut followers, passed_on) = Followers::connect(followers).await?;
    let mut tasks = JoinSet::new();
    let own = grpc::listen(address, &mut tasks).await?.map(|(call, caller)| Ok((call, Caller::Here(caller))));
    let mut batches = pin!(stream::select(own, passed_on).ready_chunks(CALLS_MAX));
    let mut workflows = Workflows::default();
    while let Some(calls) = tokio::task::unconstrained(batches.next()).await {
        for call in calls {
            let (call, caller) = call?;
            workflows.take(call, caller)?;
        }
        if !workflows.unlogged.is_empty() {
            followers.send(&workflows.unlogged).await?;
            log.append(&workflows.unlogged)?;
            followers.wait().await?;
            workflows.unlogged.clear();
        }
        followers.answer(workflows.answers.drain(..)).await?;
    }
    bail!("no connection is accepted any more: {:?}", tasks.join_next().await)
}
