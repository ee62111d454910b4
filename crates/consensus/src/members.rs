//! Who is of a group, and how its leader changes that. A change is one *joint* step: the old
//! voters and the new ones both have to agree until it is done, so that no moment is less safe
//! than the one before.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::Term;
use openraft::errors::RaftError;
use openraft::metrics::RaftMetrics;
use openraft::rt::WatchReceiver;
use openraft::{ChangeMembers, Precondition};

use crate::types::{CommittedLeader, TypeConfig};
use crate::{Group, ProposeError, ReplicaId};

/// The replicas of a group, as the newest entry says that this replica has.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Members {
    pub voters: BTreeSet<ReplicaId>,
    /// They follow, and vote on nothing.
    pub learners: BTreeSet<ReplicaId>,
    /// Whether that is committed, and no change is half done.
    pub is_settled: bool,
}

/// What becomes of who votes no longer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Former {
    Leaves,
    Follows,
}

/// Entries that a replica may lack and still count as caught up.
pub const CAUGHT_UP_LAG_MAX: u64 = 1000;

impl Group {
    /// This replica.
    #[must_use]
    pub fn id(&self) -> ReplicaId {
        ReplicaId::of_raft(self.shared.raft.metrics().borrow_watched().id)
    }

    /// Whether both are handles to the same replica, and to the same run of it.
    #[must_use]
    pub fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.shared, &other.shared)
    }

    #[must_use]
    pub fn members(&self) -> Members {
        let metrics = self.shared.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        Members {
            voters: membership.voter_ids().map(ReplicaId::of_raft).collect(),
            learners: membership.non_write_voter_ids().map(ReplicaId::of_raft).collect(),
            is_settled: membership.get_joint_config().len() == 1
                && metrics.membership_config.log_id() == metrics.committed_membership_config.log_id(),
        }
    }

    /// The replicas at some moment after the call. Only the leader of `term` can say, as long as it can prove that it is.
    pub async fn proven_members(&self, term: Term) -> Result<Members, ProposeError> {
        self.read_barrier(term).await?;
        Ok(self.members())
    }

    /// Has the leader of `term` send the log, or a snapshot, to one more replica, which votes on nothing.
    /// Resolves when that is committed; the replica may lag behind for long.
    pub async fn add_learner(&self, term: Term, replica: ReplicaId) -> Result<(), ProposeError> {
        self.shared.grow();
        self.change(term, ChangeMembers::AddNodes([(replica.to_raft(), ())].into()), Former::Follows).await
    }

    /// Sends nothing any more to replicas that do not vote.
    pub async fn remove_learners(&self, term: Term, learners: &BTreeSet<ReplicaId>) -> Result<(), ProposeError> {
        let learners = learners.iter().map(|replica| replica.to_raft()).collect();
        self.change(term, ChangeMembers::RemoveNodes(learners), Former::Leaves).await
    }

    /// Makes `voters` the voters, while this node leads `term`. Refused unless all of them are
    /// of the group already and a majority of them, and each one that is new, is close to the
    /// end of the log. Also ends a change that the last leader left half done.
    pub async fn change_voters(
        &self,
        term: Term,
        voters: &BTreeSet<ReplicaId>,
        former: Former,
    ) -> Result<(), ProposeError> {
        let _awake = self.shared.sleeper.hold();
        let now = self.members();
        let mut close = BTreeSet::new();
        for replica in voters {
            if self.hears_from(term, *replica).await {
                close.insert(*replica);
            }
        }
        if close.len() * 2 <= voters.len() || voters.iter().any(|one| !now.voters.contains(one) && !close.contains(one))
        {
            return Err(ProposeError::Unknown("the new voters are not caught up"));
        }
        self.shared.grow();
        let voters = voters.iter().map(|replica| replica.to_raft()).collect();
        self.change(term, ChangeMembers::ReplaceAllVoters(voters), former).await
    }

    async fn change(&self, term: Term, change: ChangeMembers<u64, ()>, former: Former) -> Result<(), ProposeError> {
        let _awake = self.shared.sleeper.hold();
        let seen = self.shared.raft.metrics().borrow_watched().membership_config.log_id().to_owned();
        let conditions = [
            Precondition::CommittedLeaderId { committed_leader_id: CommittedLeader::new(term.0) },
            Precondition::LastMembershipLogId { last_membership_log_id: seen },
        ];
        changed(self.shared.raft.change_membership_if(change, former == Former::Follows, conditions).await)
    }

    /// Whether the replica answers and lacks few entries, as this leader sees it.
    #[must_use]
    pub fn is_caught_up(&self, replica: ReplicaId) -> bool {
        let metrics = self.shared.raft.metrics();
        let metrics = metrics.borrow_watched();
        let id = replica.to_raft();
        id == metrics.id || self.is_close(&metrics, id)
    }

    /// The same. After a sleep that has to be asked first.
    pub(crate) async fn hears_from(&self, term: Term, replica: ReplicaId) -> bool {
        if self.shared.sleeper.clock.since_wake() >= self.shared.timing.lease_trusted {
            return self.is_caught_up(replica);
        }
        let mut metrics = self.shared.raft.metrics();
        let heard = async { while !self.is_caught_up(replica) && metrics.changed().await.is_ok() {} };
        // The answers come in about the same time; a heartbeat later is the last chance.
        self.read_barrier(term).await.is_ok()
            && tokio::time::timeout(self.shared.timing.lease_trusted, heard).await.is_ok()
            && self.is_caught_up(replica)
    }

    /// Whether the replica soon has all that is in the log now. A few entries may be megabytes, or wait behind those of
    /// other groups.
    pub(crate) async fn keeps_up(&self, replica: ReplicaId) -> bool {
        let mut metrics = self.shared.raft.metrics();
        let last = metrics.borrow_watched().last_log_index;
        let has_all = async {
            while matched(&metrics.borrow_watched(), replica.to_raft()) < last {
                metrics.changed().await.ok()?;
            }
            Some(())
        };
        matches!(tokio::time::timeout(self.shared.timing.lease_trusted, has_all).await, Ok(Some(())))
    }

    fn is_close(&self, metrics: &RaftMetrics<TypeConfig>, id: u64) -> bool {
        let acked = metrics.heartbeat.as_ref().and_then(|heartbeat| heartbeat.get(&id).copied().flatten());
        let last = metrics.last_log_index.unwrap_or(0);
        let clock = &self.shared.sleeper.clock;
        let trusted = self.shared.timing.lease_trusted.min(clock.since_wake());
        matched(metrics, id).is_some_and(|matched| matched + CAUGHT_UP_LAG_MAX >= last)
            && acked.is_some_and(|acked| clock.elapsed(*acked) < trusted)
    }
}

/// The last index that the leader knows to be durable at a replica.
fn matched(metrics: &RaftMetrics<TypeConfig>, id: u64) -> Option<u64> {
    Some((*metrics.replication.as_ref()?.get(&id)?)?.index)
}

impl crate::group::Shared {
    /// From now on others may be of the group: this replica must prove that it leads.
    fn grow(&self) {
        self.single_voter.store(false, Ordering::SeqCst);
    }
}

fn changed<T, E>(result: Result<T, RaftError<TypeConfig, E>>) -> Result<(), ProposeError> {
    match result {
        Ok(_) => Ok(()),
        Err(RaftError::APIError(_)) => {
            Err(ProposeError::Unknown("another change is in progress, or the leader has changed"))
        }
        Err(RaftError::Fatal(_)) => Err(ProposeError::Stopped),
    }
}
