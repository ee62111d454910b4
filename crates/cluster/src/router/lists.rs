//! Lists and counts: any node takes a request and asks others for their shares of the answer.

use std::collections::{BTreeMap, BTreeSet};

use api::Error;
use api::internal::frame::Body;
use api::internal::{VisibilityRequest, VisibilityResponse};
use base::{CellRange, NodeId, ShardId, Term};
use consensus::{Group, Role};
use futures_util::future::join_all;
use tokio::time::Instant;

use super::{Outcome, Repeat, Router, outcome, unavailable};

/// Who answers for which shards, so that every shard is asked about once.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Cover {
    /// Each leads these, as far as this node knows.
    pub nodes: BTreeMap<NodeId, Vec<ShardId>>,
    /// This node does not know who leads them, if anybody does. It does not answer for them from a copy of its own,
    /// which may lack the last of what was acknowledged.
    pub led_by_others: Vec<ShardId>,
}

impl Router {
    /// Whom to ask about which shards: their leaders, which know what was acknowledged. A node
    /// must not answer for other shards than these, even if it has copies of them.
    #[must_use]
    pub fn cover(&self) -> Cover {
        let live = self.live_nodes();
        let mut cover = Cover::default();
        for (shard, _) in self.inner.replicas.map.shards() {
            let role = self.inner.replicas.get(*shard).map(|replica| *replica.role().borrow());
            let node = match role {
                Some(Role::Follower { leader: Some(leader), .. } | Role::Learner { leader: Some(leader), .. }) => {
                    Some(leader)
                }
                Some(Role::Leader { .. }) => Some(self.inner.this),
                Some(Role::Follower { leader: None, .. } | Role::Candidate { .. }) => None,
                Some(Role::Learner { leader: None, .. } | Role::Stopped) | None => {
                    self.inner.elsewhere.leader(*shard, &live)
                }
            };
            match node {
                Some(node) => cover.nodes.entry(node).or_default().push(*shard),
                None => cover.led_by_others.push(*shard),
            }
        }
        cover
    }

    /// Asks this node, which asks others where it has to.
    pub async fn visibility(&self, request: VisibilityRequest, deadline: Instant) -> Result<VisibilityResponse, Error> {
        match self.inner.services.visibility.get() {
            Some(service) => service.call(request, deadline).await,
            None => Err(unavailable("the node is starting or shutting down")),
        }
    }

    /// Asks one node for its share: what it has of `shards`, which are all that is asked about.
    pub async fn visibility_at(
        &self,
        node: NodeId,
        shards: &[ShardId],
        request: VisibilityRequest,
        deadline: Instant,
    ) -> Result<VisibilityResponse, Error> {
        let (result, _) = self.call(node, Body::Visibility(Box::new(request)), deadline).await;
        let reason = match outcome(result) {
            Outcome::Answer(answer) => return visibility_answer(answer),
            Outcome::Lost(reason) => reason,
            Outcome::NotDone { .. } => "a node does not lead what it was asked about",
        };
        // It was wrong for one of them at least; which one, the next answers tell.
        shards.iter().for_each(|shard| self.inner.elsewhere.note(*shard, None));
        Err(unavailable(reason))
    }

    /// Asks the leader of one shard, whoever that is, for its share.
    pub async fn visibility_of(
        &self,
        shard: ShardId,
        request: VisibilityRequest,
        deadline: Instant,
    ) -> Result<VisibilityResponse, Error> {
        visibility_answer(self.at_leader(shard, Body::Visibility(Box::new(request)), Repeat::Harmless, deadline).await)
    }

    /// Whether this node leads all that is in these cells, as far as it knows.
    pub fn leads(&self, cells: &[CellRange]) -> Result<(), Error> {
        self.shards_in(cells).try_for_each(|shard| self.led(shard).map(drop))
    }

    /// The same for certain, at some time after the call began: a leader that is cut off does not know of its successor.
    /// Groups that sleep wake up for that.
    pub async fn prove_leading(&self, cells: &[CellRange]) -> Result<(), Error> {
        let led: Vec<_> = self.shards_in(cells).map(|shard| self.led(shard)).collect::<Result<_, _>>()?;
        // All at once, so that they share their messages.
        let proofs = join_all(led.iter().map(|(group, term)| group.prove_leadership(*term))).await;
        if proofs.iter().all(Result::is_ok) { Ok(()) } else { Err(Error::NotLeader { hint: None }) }
    }

    fn led(&self, shard: ShardId) -> Result<(Group, Term), Error> {
        let replica = self.inner.replicas.get(shard).ok_or(Error::NotLeader { hint: None })?;
        let role = *replica.role().borrow();
        match role {
            Role::Leader { term, ready: true } => Ok((replica.group.clone(), term)),
            Role::Follower { leader, .. } | Role::Learner { leader, .. } => Err(Error::NotLeader { hint: leader }),
            _ => Err(Error::NotLeader { hint: None }),
        }
    }

    fn shards_in(&self, cells: &[CellRange]) -> impl Iterator<Item = ShardId> {
        let asked = cells.iter().flat_map(|cells| self.inner.replicas.map.shards_in(*cells));
        asked.collect::<BTreeSet<_>>().into_iter()
    }

    /// Resolves when everything that this node, as a leader, has answered for in these cells
    /// is applied here: an answer is given at commit.
    pub async fn applied(&self, cells: &[CellRange]) {
        let replicas: Vec<_> = self.shards_in(cells).filter_map(|shard| self.inner.replicas.get(shard)).collect();
        // All at once: each that is busy applies only now.
        join_all(replicas.iter().map(|replica| replica.group.caught_up())).await;
    }
}

fn visibility_answer(answer: Result<Body, Error>) -> Result<VisibilityResponse, Error> {
    match answer? {
        Body::VisibilityResponse(response) => Ok(response),
        _ => Err(Error::Internal("an answer of another kind".to_owned())),
    }
}
