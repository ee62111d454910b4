//! What is counted of groups. Shards are not told apart: there may be thousands.

use base::Term;
use metrics::Held;
use storage::GroupId;
use tokio::time::Instant;

use crate::types::METADATA;
use crate::{ProposeError, Proposed, Role};

pub(crate) const fn kind(group: GroupId) -> &'static str {
    if group == METADATA { "metadata" } else { "shard" }
}

/// A proposal without an outcome.
pub(crate) struct Counted {
    kind: &'static str,
    started: Instant,
    _pending: Held,
}

impl Counted {
    pub(crate) fn begin(group: GroupId) -> Self {
        let kind = kind(group);
        Self { kind, started: Instant::now(), _pending: metrics::RAFT_PROPOSALS_PENDING.hold([kind]) }
    }

    /// Passes the outcome on.
    pub(crate) fn end(self, result: Result<Proposed, ProposeError>) -> Result<Proposed, ProposeError> {
        let outcome = match &result {
            Ok(_) => {
                metrics::RAFT_COMMIT_SECONDS.record([self.kind], self.started.elapsed());
                "ok"
            }
            Err(ProposeError::NotLeader(..)) => "not_leader",
            Err(ProposeError::Unknown(_) | ProposeError::Stopped) => "unknown",
        };
        metrics::RAFT_PROPOSALS.add([self.kind, outcome], 1);
        result
    }
}

/// The leaders of one group, as its replica here sees them come and go.
#[derive(Default)]
pub(crate) struct Leaders {
    had_one: bool,
    /// The last term in which this node led.
    led: Option<Term>,
    lost: Option<Instant>,
}

impl Leaders {
    pub(crate) fn see(&mut self, group: GroupId, role: Role) {
        match role {
            Role::Leader { term, ready } => {
                if self.led != Some(term) {
                    self.led = Some(term);
                    metrics::RAFT_LEADER_CHANGES.add([kind(group)], 1);
                }
                if ready {
                    if let Some(lost) = self.lost.take() {
                        metrics::SHARD_FAILOVER_SECONDS.record([], lost.elapsed());
                    }
                    self.had_one = true;
                }
            }
            Role::Follower { leader: Some(_), .. } | Role::Learner { leader: Some(_), .. } => {
                (self.had_one, self.lost) = (true, None);
            }
            Role::Follower { .. } | Role::Learner { .. } | Role::Candidate { .. } | Role::Stopped => {
                if self.had_one {
                    self.lost.get_or_insert_with(Instant::now);
                }
            }
        }
    }
}
