//! Watches one replica's Raft and tells what it is right now.

use std::sync::Arc;

use base::Term;
use openraft::ServerState;
use openraft::metrics::RaftServerMetrics;
use openraft::rt::WatchReceiver;
use storage::GroupId;
use tokio::sync::watch;

use crate::count::Leaders;
use crate::machine::Store;
use crate::pipeline::Pipeline;
use crate::sleep::Sleeper;
use crate::types::{LogId, Raft, TypeConfig};
use crate::{Role, replica};

/// Publishes every change of the role until Raft stops, and ends the proposals of a term
/// that is over.
pub(crate) async fn watch_role(
    raft: Raft,
    store: Arc<Store>,
    pipeline: Arc<Pipeline>,
    sleeper: Arc<Sleeper>,
    role: watch::Sender<Role>,
) {
    let mut server = raft.server_metrics();
    let mut applied = store.applied.subscribe();
    drop(raft);
    let mut leaders = Leaders::default();
    loop {
        let last = applied.borrow_and_update().log_id;
        let now = role_of(&server.borrow_and_update(), last);
        // Raft says that it stops before it says why. It has done both when it hangs up.
        if now != Role::Stopped && publish(store.group, &role, &pipeline, now) {
            sleeper.wake();
        }
        leaders.see(store.group, now);
        let is_waiting = matches!(now, Role::Leader { ready: false, .. });
        tokio::select! {
            biased;
            changed = server.changed() => {
                if changed.is_err() {
                    publish(store.group, &role, &pipeline, Role::Stopped);
                    return;
                }
            }
            // The sender lives in `store`.
            _ = applied.changed(), if is_waiting => {}
        }
    }
}

/// Returns whether the role is a new one.
fn publish(group: GroupId, role: &watch::Sender<Role>, pipeline: &Pipeline, now: Role) -> bool {
    let changed = role.send_if_modified(|role| {
        let changed = *role != now;
        *role = now;
        changed
    });
    if !changed {
        return false;
    }
    tracing::debug!(group, role = ?now, "role");
    match now {
        Role::Leader { term, .. } => pipeline.end_before(term, None),
        Role::Follower { leader, .. } | Role::Learner { leader, .. } => pipeline.end(leader),
        Role::Candidate { .. } | Role::Stopped => pipeline.end(None),
    }
    true
}

fn role_of(metrics: &RaftServerMetrics<TypeConfig>, applied: Option<LogId>) -> Role {
    let term = Term(metrics.vote.leader_id.term);
    let leader = metrics.current_leader.map(replica::node);
    match metrics.state {
        ServerState::Leader if metrics.vote.committed => {
            Role::Leader { term, ready: applied.is_some_and(|id| id.leader_id.term == term.0) }
        }
        ServerState::Leader | ServerState::Candidate => Role::Candidate { term },
        ServerState::Follower => Role::Follower { term, leader },
        ServerState::Learner => Role::Learner { term, leader },
        ServerState::Shutdown => Role::Stopped,
    }
}
