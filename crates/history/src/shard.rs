//! One shard on this node: follows the replica's role and runs [`leader`] while it leads.
//!
//! ```text
//!            ready                      term over, store or proposal failed
//! waiting ──────────▶ leading(term) ──────────────────────────────────────▶ waiting
//! ```
//! Callers find the shard through [`Link`]: the input queue of the term in progress, or
//! who leads instead. A term in which a proposal failed is never resumed, since it is not
//! known which sequence number is next; one in which the store failed is, from the rows.

mod activity;
mod activity_operations;
mod archival;
mod batch;
mod batch_jobs;
mod between;
mod cache;
mod client;
mod control;
mod count;
mod describe;
mod dispatch;
mod draft;
mod errands;
mod events;
mod excerpts;
mod flood;
mod fused;
mod gates;
mod history;
mod input;
mod kinds;
mod large_tasks;
mod leader;
mod limits;
mod linger;
mod long_resets;
mod news;
mod pace;
mod prefetching;
mod query;
mod readers;
mod reads;
mod reclaim;
mod record;
mod requests;
mod reset;
mod reset_to;
mod resetting;
mod schedules;
mod start;
mod sweep;
mod timers;
mod toll;
mod unapplied;
mod update;
mod update_with_start;
mod verify;
mod waiting;
mod wake;
mod worker;

use std::sync::Arc;
use std::time::Duration;

use base::{CellRange, Clock, Entropy, NodeId, Planted, ShardId, Term};
use cluster::{Namespaces, Router};
use consensus::{Group, Role, Tenure};
use storage::Kv;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

pub(crate) use cache::Budget;
use cache::Cache;
pub(crate) use gates::Gates;
pub(crate) use history::empty_page;
pub(crate) use input::{Answer, Ask, Attempt, Input, Progress, QueryDispatch, QueryOutcome, UpdateWait};
use leader::{Ended, Leader, Stop};
pub(crate) use limits::NamespaceLimits;
pub(crate) use requests::waits_for_room;

use crate::Config;
use crate::answers::AnswerRoom;

/// A leader that cannot propose is asked to stand for a new term after this long.
const STUCK_TERM: Duration = Duration::from_secs(2);
/// Between two tries to lead when the store fails.
const STORE_RETRY: Duration = Duration::from_secs(1);

/// What the shards of a node share, and what tells one from the others.
pub(crate) struct Context {
    pub(crate) shard: ShardId,
    pub(crate) cells: CellRange,
    pub(crate) group: Group,
    pub(crate) config: Config,
    pub(crate) budget: Arc<Budget>,
    pub(crate) gates: Arc<Gates>,
    pub(crate) limits: Arc<NamespaceLimits>,
    pub(crate) answers: AnswerRoom,
    pub(crate) tasks: AnswerRoom,
    pub(crate) kv: Arc<dyn Kv>,
    pub(crate) router: Router,
    pub(crate) namespaces: Namespaces,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) entropy: Arc<dyn Entropy>,
}

/// Where requests for the shard go now.
#[derive(Clone)]
pub(crate) enum Link {
    /// Nobody is known to lead, or this replica will in a moment.
    Waiting,
    Elsewhere(Option<NodeId>),
    Leading(mpsc::Sender<Input>),
}

/// Runs until `shutdown`.
pub(crate) async fn run(context: Arc<Context>, link: watch::Sender<Link>, shutdown: CancellationToken) {
    let mut role = context.group.role();
    // The last term, and the next number of its sequence if that is known.
    let mut last: (Option<Term>, Option<u64>) = (None, None);
    let mut planted = None;
    loop {
        let now = *role.borrow_and_update();
        if let Role::Leader { term, ready: true } = now
            && let Some(next_seq) = if last.0 == Some(term) { last.1 } else { Some(1) }
        {
            let tenure = tokio::select! {
                tenure = context.group.tenure() => tenure,
                () = shutdown.cancelled() => break,
            };
            if role.has_changed().unwrap_or(true) {
                // It was handed over meanwhile.
                continue;
            }
            let (stop, next_seq) = lead(&context, (term, next_seq), tenure, &mut planted, &link, &shutdown).await;
            if matches!(stop, Stop::Shutdown) {
                break;
            }
            last = (Some(term), next_seq);
            // The role may have changed while the term ran.
            continue;
        }
        let next = match now {
            Role::Leader { .. } | Role::Candidate { .. } => Link::Waiting,
            Role::Follower { leader, .. } | Role::Learner { leader, .. } => Link::Elsewhere(leader),
            Role::Stopped => Link::Elsewhere(None),
        };
        link.send_replace(next);
        let is_stuck = matches!(now, Role::Leader { ready: true, .. });
        tokio::select! {
            () = shutdown.cancelled() => break,
            changed = role.changed() => if changed.is_err() { break },
            () = tokio::time::sleep(STUCK_TERM), if is_stuck => context.group.campaign().await,
        }
    }
    link.send_replace(Link::Elsewhere(None));
}

async fn lead(
    context: &Arc<Context>,
    (term, next_seq): (Term, u64),
    tenure: Tenure,
    planted: &mut Option<Cache>,
    link: &watch::Sender<Link>,
    shutdown: &CancellationToken,
) -> (Stop, Option<u64>) {
    let (inputs, queue) = mpsc::channel(context.config.inputs_max);
    link.send_replace(Link::Leading(inputs));
    tracing::info!(shard = %context.shard, %term, "leading");
    metrics::SHARDITEM_CREATED.add([], 1);
    let mut leader = Leader::new(Arc::clone(context), term, next_seq);
    if let Some(cache) = planted.take() {
        leader.plant(cache);
    }
    let Ended { stop, next_seq, cache } = leader.run(queue, tenure, shutdown).await;
    *planted = Planted::KeepOldCache.is_on().then_some(cache);
    link.send_replace(Link::Waiting);
    metrics::SHARDITEM_REMOVED.add([], 1);
    metrics::SHARD_CLOSED.add([], 1);
    match &stop {
        Stop::Shutdown => {}
        Stop::Notice => tracing::info!(shard = %context.shard, %term, "leadership is to be handed over"),
        Stop::Role => tracing::info!(shard = %context.shard, %term, "no longer leading"),
        Stop::Propose(error) => tracing::warn!(shard = %context.shard, %term, %error, "term given up"),
        Stop::Store(error) => {
            tracing::error!(shard = %context.shard, %term, %error, "store failed, term given up");
            tokio::time::sleep(STORE_RETRY).await;
        }
        Stop::Corrupt(what) => {
            tracing::error!(shard = %context.shard, %term, what, "rows cannot be read, term given up");
            tokio::time::sleep(STORE_RETRY).await;
        }
    }
    (stop, next_seq)
}
