//! A yardstick for `docs/benchmarks.md`: the least that gets the workflows of `perpetuo bench` done and syncs what it
//! acknowledges, with the libraries of the server. What it costs, no change of the server's own work can save.
//!
//! It is no server. It checks nothing, has no timeouts, no state on disk, no lists and no elections, forgets each
//! event once it is told, and never reads its log. One thread does everything, so that none has to be woken:
//!
//! ```text
//! all calls that have come ─▶ one write and one sync, here and at followers ─▶ all answers
//! ```

mod grpc;
mod log;
mod workflows;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::pin;

use anyhow::{Result, bail};
use clap::Parser;
use futures_util::StreamExt as _;
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use crate::log::{Followers, Log};
use crate::workflows::Workflows;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

const CALLS_MAX: usize = 4096;

/// The least that gets the workflows of `perpetuo bench --verify-max 0` done. For measurements only.
#[derive(Parser)]
struct Args {
    /// Where calls come in, or the leader's log.
    address: SocketAddr,
    /// A new file for the log.
    log: PathBuf,
    /// Take the log of a leader instead of calls.
    #[arg(long, conflicts_with = "followers")]
    follow: bool,
    /// Those who get the log, too. An answer waits for the first of them.
    followers: Vec<SocketAddr>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let args = Args::parse();
    let mut log = Log::create(&args.log)?;
    if args.follow {
        return Ok(log.follow(args.address)?);
    }
    let mut followers = Followers::connect(&args.followers)?;
    let (sender, mut requests) = mpsc::channel(CALLS_MAX);
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(grpc::accept(TcpListener::bind(args.address).await?, sender));

    let requests = futures_util::stream::poll_fn(|ctx| requests.poll_recv(ctx));
    let mut batches = pin!(requests.map(grpc::read).buffer_unordered(CALLS_MAX).ready_chunks(CALLS_MAX));
    let mut workflows = Workflows::default();
    while let Some(calls) = tokio::task::unconstrained(batches.next()).await {
        for call in calls.into_iter().flatten() {
            workflows.take(call)?;
        }
        if !workflows.unlogged.is_empty() {
            followers.send(&workflows.unlogged)?;
            log.append(&workflows.unlogged)?;
            followers.wait()?;
            workflows.unlogged.clear();
        }
        workflows.answers.drain(..).for_each(grpc::Answer::send);
    }
    bail!("no connection is accepted any more: {:?}", tasks.join_next().await)
}
