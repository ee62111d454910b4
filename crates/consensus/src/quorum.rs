//! A leader that no quorum answers any more gives up its term.
//!
//! Mostly somebody tells an old leader of a newer term. That fails where nobody is left who knows both: a
//! leader that is cut off while its group replaces the other replicas would lead for ever, and whoever asks its node
//! would wait for it. And followers that still hear it give no vote, though the others may need just theirs.
//! Raft lets a replica go on to the next term at any time, and that ends its own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::Reached;
use openraft::ServerState;
use openraft::raft::VoteRequest;
use openraft::rt::WatchReceiver;
use storage::GroupId;
use tokio::time::{MissedTickBehavior, interval};

use crate::handler::Receiver;
use crate::types::{Raft, Vote};

/// How often the leaders here are looked at.
const ROUND: Duration = Duration::from_secs(1);
/// A leader that is still without a quorum after so many rounds gives up. Elections need one; until then a quorum that
/// was away for a moment finds its leader again.
const SILENT_ROUNDS: u32 = 2;
/// Gets the vote of who gives up, since openraft has no term without one. A real replica that heard of such a vote would
/// take it for its own candidacy, and go on with whatever it leads.
const NOBODY: u64 = u64::MAX;

/// The term that a replica leads, if others have to agree.
fn led(replica: &Receiver) -> Option<u64> {
    let metrics = replica.raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let has_others = metrics.membership_config.voter_ids().any(|voter| voter != metrics.id);
    (has_others && metrics.state == ServerState::Leader && metrics.vote.committed)
        .then_some(metrics.vote.leader_id.term)
}

impl Receiver {
    /// Whether a quorum has answered this leader in the last round. Nobody answers one that handed over.
    pub(crate) fn is_heard(&self) -> bool {
        let metrics = self.raft.metrics();
        let acked = metrics.borrow_watched().last_quorum_acked;
        acked.is_some_and(|acked| self.sleeper.clock.elapsed(*acked) < ROUND)
    }
}

/// Ends the silent terms of leaders, until there are no `replicas` any more.
pub(crate) async fn watch_over(replicas: impl Fn() -> Option<Vec<Arc<Receiver>>>) {
    let mut silent: BTreeMap<GroupId, (u64, u32)> = BTreeMap::new();
    let mut rounds = interval(ROUND);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        rounds.tick().await;
        let Some(replicas) = replicas() else { return };
        let mut still_silent = BTreeMap::new();
        for replica in replicas {
            let Some(term) = led(&replica).filter(|_| replica.sleeper.trust().is_none()) else { continue };
            if replica.is_heard() {
                continue;
            }
            let group = replica.store.group;
            let count = silent.get(&group).filter(|(last, _)| *last == term).map_or(1, |(_, count)| count + 1);
            if count > SILENT_ROUNDS {
                tracing::info!(group, term, "no quorum answers, this node leads no longer");
                Reached::LeaderGaveUp.note();
                leave(&replica.raft, term).await;
            }
            still_silent.insert(group, (term, count));
        }
        silent = still_silent;
    }
}

/// Ends the `term` that this replica leads. A quorum that answers after all prevents it.
pub(crate) async fn leave(raft: &Raft, term: u64) {
    let last = raft.with_raft_state(|state| state.log_ids.last().copied()).await;
    // Both calls fail only when the group has stopped.
    if let Ok(last_log_id) = last {
        raft.vote(VoteRequest::new(Vote::new(term + 1, NOBODY), last_log_id)).await.ok();
    }
}
