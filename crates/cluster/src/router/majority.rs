//! Requests to a shard whose majority is dead do not wait until their deadline: they are told
//! which nodes are missing. Hints only: should the shard answer after all, it answers.

use std::time::Duration;

use api::Error;
use base::{NodeId, ShardId};
use tokio::time::timeout;

use super::Router;

/// How long a majority may be away before callers hear of it: nodes come back, and an election
/// needs less.
const PATIENCE: Duration = Duration::from_secs(3);

impl Router {
    /// The result of `work` at the leader of `shard`, as long as there can be one.
    pub(super) async fn with_majority<T>(
        &self,
        shard: ShardId,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        tokio::select! {
            biased;
            result = work => result,
            reason = self.majority_lost(shard) => Err(Error::Unavailable(reason)),
        }
    }

    /// Ready with the reason once a majority has been dead for a while, or at once when it is this node that is away.
    async fn majority_lost(&self, shard: ShardId) -> String {
        let mut version = self.membership_version();
        loop {
            version.mark_unchanged();
            let Some(dead) = self.dead_majority(shard) else {
                if version.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
                continue;
            };
            if self.inner.peers.as_ref().is_some_and(|peers| peers.is_aside()) {
                return format!("the disk of node {} is stalled: ask another node", self.inner.this);
            }
            if timeout(PATIENCE, version.changed()).await.is_err() {
                let names: Vec<String> = dead.iter().map(|node| format!("node {node}")).collect();
                return format!(
                    "shard {shard} has lost the majority of its replicas: {} dead. It serves again when they are back",
                    names.join(" and ") + if dead.len() == 1 { " is" } else { " are" },
                );
            }
        }
    }

    fn dead_majority(&self, shard: ShardId) -> Option<Vec<NodeId>> {
        let view = self.inner.services.liveness.view();
        // Every call comes by here, and most need no list of voters.
        if self.inner.replicas.get(shard).is_some_and(|replica| replica.group.is_within(&view.live)) {
            return None;
        }
        let voters = self.voters(shard);
        let dead: Vec<NodeId> = voters.iter().copied().filter(|node| !view.live.contains(node)).collect();
        (!dead.is_empty() && 2 * dead.len() >= voters.len()).then_some(dead)
    }
}
