//! A handle to one replica of one group on this node.

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::{NodeId, Planted, Reached, Term};
use futures_util::TryFutureExt as _;
use futures_util::future::Either;
use openraft::LinearizerOption;
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::rt::WatchReceiver;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::allowance::Allowance;
use crate::count::Counted;
use crate::gather::Gatherer;
use crate::log::Log;
use crate::machine::Store;
use crate::pipeline::Pipeline;
use crate::sleep::Sleeper;
use crate::tenure::{Office, Tenure};
use crate::types::Raft;
use crate::{CopyStatus, Proposal, codec, quorum, replica};

/// This replica's part in its group, as Raft knows it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// `ready` once an entry of this very term is applied here: only then may commands
    /// be evaluated against local state.
    Leader {
        term: Term,
        ready: bool,
    },
    Follower {
        term: Term,
        leader: Option<NodeId>,
    },
    Learner {
        term: Term,
        leader: Option<NodeId>,
    },
    Candidate {
        term: Term,
    },
    Stopped,
}

/// The entry is committed: it will be applied on every replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Proposed {
    pub index: u64,
}

#[derive(Clone, Debug, thiserror::Error)]
pub enum ProposeError {
    /// Nothing was appended.
    #[error("not the leader of term {0}")]
    NotLeader(Term, Option<NodeId>),
    /// The entry may or may not commit later.
    #[error("outcome unknown: {0}")]
    Unknown(&'static str),
    #[error("group is stopped")]
    Stopped,
}

/// What an operator or a test wants to see of a replica.
#[derive(Clone, Debug)]
pub struct GroupStatus {
    pub role: Role,
    pub last_log_index: u64,
    pub committed_index: u64,
    pub applied_index: u64,
    /// Entries whose fence did not match at apply.
    pub fenced: u64,
    /// The group had nothing to do, and costs nothing until it has.
    pub asleep: bool,
    pub copies: CopyStatus,
}

/// One replica. Cheap to clone.
#[derive(Clone)]
pub struct Group {
    pub(crate) shared: Arc<Shared>,
}

/// The parts of a replica.
pub(crate) struct Shared {
    pub(crate) raft: Raft,
    pub(crate) log: Log,
    pub(crate) store: Arc<Store>,
    pub(crate) pipeline: Arc<Pipeline>,
    pub(crate) sleeper: Arc<Sleeper>,
    pub(crate) gatherer: Arc<Gatherer>,
    pub(crate) allowance: Arc<Allowance>,
    pub(crate) role: watch::Receiver<Role>,
    pub(crate) office: Office,
    pub(crate) timing: Timing,
    /// Until then this node neither votes nor campaigns: before the restart it may have
    /// acknowledged a leader that still trusts its lease.
    pub(crate) hold_until: Option<Instant>,
    /// With one voter there is nobody to ask who leads. Never true again once it was false.
    pub(crate) single_voter: AtomicBool,
}

/// Durations that calls on a group depend on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timing {
    /// An acknowledgement by a quorum that is younger than this proves leadership.
    pub(crate) lease_trusted: Duration,
    /// How long a transfer of leadership may take.
    pub(crate) transfer: Duration,
}

impl Group {
    /// Takes the entry before it returns, so that proposals made one after the
    /// other are appended in that order; the future resolves at *commit* (not at apply).
    /// The entry is appended only while this node leads `proposal.fence.term`.
    ///
    /// While the term lasts, proposals that Raft refuses for a moment are kept and
    /// submitted again in order, so the future resolves with an error only when the term
    /// is over (or the call did not continue the sequence of the term, in which case
    /// nothing was taken and the sequence number is still free). A caller that stops
    /// waiting must therefore not evaluate anything new in this term without the effects
    /// of the proposal.
    pub fn propose(
        &self,
        proposal: Proposal,
    ) -> impl Future<Output = Result<Proposed, ProposeError>> + Send + 'static + use<> {
        let counted = Counted::begin(self.shared.store.group);
        match self.submit(proposal) {
            Ok(reply) => {
                Either::Left(
                    async move { counted.end(reply.await.unwrap_or(Err(ProposeError::Unknown("Raft stopped")))) },
                )
            }
            Err(error) => Either::Right(std::future::ready(counted.end(Err(error)))),
        }
    }

    fn submit(
        &self,
        proposal: Proposal,
    ) -> Result<tokio::sync::oneshot::Receiver<crate::pipeline::Reply>, ProposeError> {
        let fence = proposal.fence;
        match *self.shared.role.borrow() {
            Role::Stopped => return Err(ProposeError::Stopped),
            Role::Leader { term, .. } if term == fence.term && fence.shard_epoch == self.shard_epoch() => {}
            Role::Leader { .. } | Role::Candidate { .. } => return Err(ProposeError::NotLeader(fence.term, None)),
            Role::Follower { leader, .. } | Role::Learner { leader, .. } => {
                return Err(ProposeError::NotLeader(fence.term, leader));
            }
        }
        let _awake = self.shared.sleeper.hold();
        let command = codec::encode_proposal(proposal);
        let claim = self.shared.allowance.claim(command.bytes.len(), || self.copies());
        self.shared.pipeline.submit(&self.shared.raft, fence.seq, command, claim)
    }

    /// Before a proposal: for how long the last ones have queued, beyond what disks and ways take. The log of a node that is
    /// overloaded syncs less often.
    pub fn note_delay(&self, delay: Duration) {
        self.shared.log.note_delay(delay);
    }

    /// The sequence number with which to go on in `term`, for a proposer that starts anew
    /// in a term where an earlier one made proposals: waits until these are answered and
    /// applied, so that the local state is what the next proposal will be applied to.
    pub async fn next_seq(&self, term: Term) -> Result<u64, ProposeError> {
        let seq = self.shared.pipeline.next_seq(term).await.ok_or(ProposeError::NotLeader(term, None))?;
        self.applied(self.shared.pipeline.committed_index()).await;
        Ok(seq)
    }

    /// Resolves once everything committed before the call is applied here and this node
    /// has proved that it still led `term` after the call began.
    pub async fn read_barrier(&self, term: Term) -> Result<(), ProposeError> {
        let committed = self.prove_leadership(term).await?;
        self.applied(committed).await;
        self.still_running()
    }

    /// Resolves once this node has proved that it still led `term` after the call began, with an index up to which
    /// everything was committed then. For a leader that knows what it has decided.
    pub async fn prove_leadership(&self, term: Term) -> Result<u64, ProposeError> {
        let role = *self.shared.role.borrow();
        match role {
            Role::Leader { term: led, ready } if led == term => {
                let is_sure = self.shared.single_voter.load(Ordering::SeqCst) || Planted::TrustStaleLease.is_on();
                if is_sure && ready {
                    // Nobody else can have committed anything.
                    return Ok(self.shared.pipeline.committed_index());
                }
            }
            Role::Stopped => return Err(ProposeError::Stopped),
            Role::Follower { leader, .. } | Role::Learner { leader, .. } => {
                return Err(ProposeError::NotLeader(term, leader));
            }
            Role::Leader { .. } | Role::Candidate { .. } => return Err(ProposeError::NotLeader(term, None)),
        }
        let _awake = self.shared.sleeper.hold();
        let awake_for = self.shared.sleeper.clock.since_wake();
        // Another may have been elected while the group slept.
        let trusted = self.shared.timing.lease_trusted.min(awake_for);
        let _hurry = (trusted == awake_for).then(|| self.shared.gatherer.hurry());
        let option = LinearizerOption::new(Some(trusted), true);
        // A fresh lease is proved in this task, which needs the group's clock for that; only a stale one is left to Raft's.
        let proof = Arc::clone(&self.shared.sleeper.clock).scope(self.shared.raft.get_local_read_linearizer(option));
        let linearizer = match proof.await {
            Ok(linearizer) => linearizer,
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
                return Err(ProposeError::NotLeader(term, forward.leader_id.map(replica::node)));
            }
            Err(RaftError::APIError(_)) => {
                Reached::ReadRefused.note();
                return Err(ProposeError::Unknown("no quorum confirmed the leader in time"));
            }
            Err(RaftError::Fatal(_)) => return Err(ProposeError::Stopped),
        };
        // The position to read at is never older than the first entry of the leader's own
        // term, so its term is the one that was proved.
        if linearizer.read_log_id().committed_leader_id().term != term.0 {
            return Err(ProposeError::NotLeader(term, None));
        }
        Ok(linearizer.read_log_id().index())
    }

    fn still_running(&self) -> Result<(), ProposeError> {
        if *self.shared.role.borrow() == Role::Stopped { Err(ProposeError::Stopped) } else { Ok(()) }
    }

    /// Resolves when the entry at `index` is applied to the local KV, or the group stopped. A shard for which nobody
    /// waits in this way may apply what is committed up to 200 ms later.
    pub async fn applied(&self, index: u64) {
        self.shared.log.naps.want(index);
        let mut applied = self.shared.store.applied.subscribe();
        let mut role = self.shared.role.clone();
        tokio::select! {
            biased;
            _ = applied.wait_for(|record| record.log_id.is_some_and(|id| id.index >= index)) => {}
            _ = role.wait_for(|role| *role == Role::Stopped) => {}
        }
    }

    /// Resolves when every proposal that was answered here before the call is applied.
    pub async fn caught_up(&self) {
        let index = self.shared.pipeline.committed_index();
        if index > 0 {
            self.applied(index).await;
        }
    }

    #[must_use]
    pub fn role(&self) -> watch::Receiver<Role> {
        self.shared.role.clone()
    }

    /// The shard epoch that proposals must carry.
    #[must_use]
    pub fn shard_epoch(&self) -> u64 {
        self.shared.store.applied.borrow().shard_epoch
    }

    /// Up to where the log is applied to the local KV.
    #[must_use]
    pub fn applied_index(&self) -> u64 {
        self.shared.store.applied.borrow().log_id.map_or(0, |id| id.index)
    }

    #[must_use]
    pub fn status(&self) -> GroupStatus {
        let metrics = self.shared.raft.metrics();
        let metrics = metrics.borrow_watched();
        GroupStatus {
            role: *self.shared.role.borrow(),
            last_log_index: metrics.last_log_index.unwrap_or(0),
            committed_index: metrics.local_committed.map_or(0, |id| id.index),
            applied_index: self.applied_index(),
            fenced: self.shared.store.fenced.load(Ordering::Relaxed),
            asleep: self.shared.sleeper.trust().is_some(),
            copies: self.shared.store.copies.status(),
        }
    }

    /// For who works with what this node knows as the leader, and has something to write down
    /// before another one leads. Waits while leadership is being handed over.
    pub async fn tenure(&self) -> Tenure {
        self.shared.office.take().await
    }

    /// Asks Raft to hand leadership to `target`, if that node is caught up. Resolves when
    /// this node leads no longer, or at once if it is the target itself.
    pub async fn transfer_leader(&self, target: NodeId) -> Result<(), ProposeError> {
        let Role::Leader { term, .. } = *self.shared.role.borrow() else {
            return Err(ProposeError::NotLeader(Term::default(), None));
        };
        if target == self.id().node {
            // Raft would refuse writes until the next term, which a single voter never begins.
            return Ok(());
        }
        let _awake = self.shared.sleeper.hold();
        // A transfer cannot be taken back: were the target dead, the group would do
        // nothing until somebody else is elected.
        let target = self.members().voters.into_iter().find(|replica| replica.node == target);
        let Some(target) = target else {
            return Err(ProposeError::Unknown("the target of the transfer does not vote"));
        };
        if !self.hears_from(term, target).await || !self.keeps_up(target).await {
            return Err(ProposeError::Unknown("the target of the transfer is not caught up"));
        }
        // Who is in a hurry to leave does not wait for a quorum that is slow.
        let patience = self.shared.timing.lease_trusted;
        let _vacancy = self.shared.office.vacate(patience).await;
        let _hush = tokio::time::timeout(patience, self.shared.pipeline.hush()).await;
        let mut role = self.shared.role.clone();
        self.shared.raft.trigger().transfer_leader(target.to_raft()).await.map_err(|_| ProposeError::Stopped)?;
        let moved = role.wait_for(|role| !matches!(role, Role::Leader { term: led, .. } if *led == term));
        match tokio::time::timeout(self.shared.timing.transfer, moved.map_ok(|role| *role)).await {
            // Raft has lost its patience first, and asks for the leadership again.
            Ok(Ok(Role::Candidate { .. } | Role::Leader { .. })) => {}
            Ok(_) => {
                Reached::LeaderMoved.note();
                return Ok(());
            }
            // It sends nothing any more, so that nobody may ever tell it who leads.
            Err(_) => quorum::leave(&self.shared.raft, term.0).await,
        }
        Err(ProposeError::Unknown("the target of the transfer did not take over"))
    }

    /// The nodes that have a replica, voters and learners, as far as applied here.
    #[must_use]
    pub fn replicas(&self) -> BTreeSet<NodeId> {
        self.shared.store.applied.borrow().membership.nodes().map(|(id, ())| replica::node(*id)).collect()
    }

    /// How many they are.
    #[must_use]
    pub fn copies(&self) -> usize {
        self.shared.store.applied.borrow().membership.nodes().count()
    }

    /// Whether all of them are among `nodes`.
    #[must_use]
    pub fn is_within(&self, nodes: &[NodeId]) -> bool {
        self.shared.store.applied.borrow().membership.nodes().all(|(id, ())| nodes.contains(&replica::node(*id)))
    }

    /// Those of them that vote.
    #[must_use]
    pub fn voters(&self) -> BTreeSet<NodeId> {
        self.shared.store.applied.borrow().membership.voter_ids().map(replica::node).collect()
    }

    /// How many entries each follower lacks; nothing is known of them where this node does not lead.
    #[must_use]
    pub fn follower_lags(&self) -> Vec<u64> {
        let metrics = self.shared.raft.metrics();
        let metrics = metrics.borrow_watched();
        let last = metrics.last_log_index.unwrap_or(0);
        let followers = metrics.replication.iter().flatten().filter(|(node, _)| **node != metrics.id);
        followers.map(|(_, matched)| last.saturating_sub(matched.map_or(0, |id| id.index))).collect()
    }

    /// Starts an election now (used when the leader's node is known dead). The other
    /// voters still refuse while they trust the lease of the old leader; soon after a
    /// restart this node does not know of any lease, and does nothing.
    pub async fn campaign(&self) {
        if self.shared.hold_until.is_some_and(|until| Instant::now() < until) {
            return;
        }
        let _awake = self.shared.sleeper.hold();
        // A stopped group cannot campaign, and says so by its role.
        self.shared.raft.trigger().elect(true).await.ok();
    }

    /// The node of a leader is known to be dead. A replica that sleeps and relies on it wakes up, and
    /// may vote.
    pub fn leader_died(&self, leader: NodeId) {
        let trust = self.shared.sleeper.trust().filter(|trust| replica::node(trust.leader) == leader);
        if let Some(trust) = trust {
            self.shared.sleeper.wake_late(trust.leader);
        }
    }
}
