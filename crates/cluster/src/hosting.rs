//! Has this node host what group 0 says: a replica that is to come is started, empty, and one
//! that the shard does without is deleted.
//!
//! ```text
//! on its way here ──▶ start an empty one; the shard's leader fills it
//! not here any more ─▶ does the group count on it? ─yes─▶ it stays, for now
//!                        └─no─▶ stop it ─▶ still not? ─▶ delete it
//! ```
//! The second question is the one that counts: a replica that is stopped acknowledges nothing, so
//! a group that does without it then does so for ever. Group 0 is never trusted with that; this
//! copy of it may be old.
//!
//! Any step may fail. What is left to do is found anew each time, from what is stored and what runs.

use std::sync::Arc;
use std::time::Duration;

use base::{NodeId, ShardId};
use consensus::{Group, Host, HostError, Local, ReplicaId};
use futures_util::{StreamExt, stream};
use tokio::time::{Instant, timeout};

use crate::formation::Formation;
use crate::metadata::Registry;
use crate::metadata::proto::replica_record::State;
use crate::metadata::proto::{ReplicaRecord, ShardRecord};
use crate::placement::{self, ShardMap};
use crate::replicas::Replicas;
use crate::{Router, census};

/// How soon it is tried again what could not be done.
const RETRY: Duration = Duration::from_millis(500);
/// How long the leader of a shard may take to say who is of it.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);
/// Replicas started or deleted at the same time.
const CHANGES: usize = 4;

pub(crate) struct Hosting {
    pub(crate) this: NodeId,
    pub(crate) host: Host,
    pub(crate) registry: Arc<Registry>,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) router: Router,
    pub(crate) formation: Arc<Formation>,
}

/// Starts the replicas that this node has, and those of the founding where it is a founder.
pub(crate) async fn open(
    host: &Host,
    map: &ShardMap,
    registry: &Registry,
    this: NodeId,
    founders: &[NodeId],
) -> Result<Vec<(ShardId, Group)>, HostError> {
    let mut groups = Vec::new();
    for &(shard, cells) in map.shards() {
        let ranges = vec![placement::key_range(cells)];
        let is_founding = founders.contains(&this)
            && registry.read(|table| table.shard(shard).is_none_or(|record| has_founding(record, this)));
        let is_here = match host.local(shard.0.into())? {
            Local::Replica(_) => true,
            Local::Nothing => is_founding,
            // A deletion that was interrupted. Who is not of the cluster any more has no other chance.
            Local::Ending(_) => {
                host.delete_replica(shard.0.into(), ranges.clone()).await?;
                false
            }
            Local::Former(_) => false,
        };
        if is_here {
            groups.push((shard, host.start_group(shard.0.into(), founders.to_vec(), ranges, None).await?));
        }
    }
    Ok(groups)
}

fn has_founding(record: &ShardRecord, node: NodeId) -> bool {
    let is_it = |replica: &ReplicaRecord| replica.node_id == node.0 && replica.generation == 0;
    record.replicas.is_empty() || record.replicas.iter().any(is_it)
}

/// What is here of one shard.
#[derive(Clone, Copy, Debug)]
enum Found {
    /// The replica of this generation.
    Running(u32),
    /// No replica runs.
    Stored(Local),
    Unreadable,
}

/// What to do with one shard here.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Task {
    Nothing,
    /// It is looked at again.
    Wait,
    Start(u32),
    /// It is here and does not run: its start, or its deletion, has failed. The group may count on it.
    Resume,
    Retire(u32),
    /// A deletion was interrupted.
    Clear,
}

fn task(record: &ShardRecord, this: NodeId, found: Found) -> Task {
    let local = match found {
        Found::Unreadable => return Task::Wait,
        Found::Stored(Local::Replica(_)) => return Task::Resume,
        Found::Stored(local) => local,
        Found::Running(generation) => Local::Replica(generation),
    };
    let mine = record.replicas.iter().find(|replica| replica.node_id == this.0);
    match (mine, local) {
        // Nothing is known of the copies yet.
        _ if record.replicas.is_empty() => Task::Nothing,
        (Some(mine), Local::Replica(generation)) if mine.generation == generation => Task::Nothing,
        (_, Local::Replica(generation)) => Task::Retire(generation),
        // One that votes already, and is not here, has forgotten everything: it must not come back.
        (Some(mine), Local::Nothing) if mine.state() == State::Incoming => Task::Start(mine.generation),
        (Some(mine), Local::Ending(last) | Local::Former(last))
            if mine.state() == State::Incoming && last < mine.generation =>
        {
            Task::Start(mine.generation)
        }
        (_, Local::Ending(_)) => Task::Clear,
        (_, Local::Former(_) | Local::Nothing) => Task::Nothing,
    }
}

impl Hosting {
    pub(crate) async fn run(self) {
        let mut version = self.registry.version();
        loop {
            version.mark_unchanged();
            let tasks = self.tasks();
            if tasks.is_empty() {
                // A node that was removed ends once it has tidied up.
                if let Some(reason) = self.formation.removed(self.this) {
                    self.formation.cast_out(reason);
                }
                if version.changed().await.is_err() {
                    return;
                }
                continue;
            }
            let results = stream::iter(tasks).map(|(shard, task)| self.carry_out(shard, task));
            // What was done may be followed by more: a new copy in the place of the old one.
            if !results.buffer_unordered(CHANGES).fold(true, |all, one| async move { all && one }).await {
                let _ = timeout(RETRY, version.changed()).await;
            }
        }
    }

    fn tasks(&self) -> Vec<(ShardId, Task)> {
        let records: Vec<ShardRecord> = self.registry.read(|table| table.shards().cloned().collect());
        let tasks = records.iter().filter(|record| record.shard_id != 0).map(|record| {
            let shard = ShardId(record.shard_id);
            (shard, task(record, self.this, self.found(shard)))
        });
        tasks.filter(|(_, task)| *task != Task::Nothing).collect()
    }

    fn found(&self, shard: ShardId) -> Found {
        if let Some(replica) = self.replicas.get(shard) {
            return Found::Running(replica.group.id().generation);
        }
        self.host.local(shard.0.into()).map(Found::Stored).unwrap_or_else(|error| {
            tracing::error!(%error, "what this node has of the shard cannot be read");
            Found::Unreadable
        })
    }

    /// Whether that is done.
    async fn carry_out(&self, shard: ShardId, task: Task) -> bool {
        let result = match task {
            Task::Nothing => Ok(true),
            Task::Wait => Ok(false),
            Task::Start(generation) => self.start(shard, generation).await,
            Task::Resume => self.resume(shard).await.map(|()| true),
            Task::Retire(generation) => self.retire(shard, generation).await,
            Task::Clear => self.host.delete_replica(shard.0.into(), self.ranges(shard)).await.map(|()| true),
        };
        result.unwrap_or_else(|error| {
            tracing::error!(%shard, %error, "a replica of this node cannot be changed");
            false
        })
    }

    async fn start(&self, shard: ShardId, generation: u32) -> Result<bool, HostError> {
        let group = self.host.add_replica(shard.0.into(), generation, self.ranges(shard), None).await?;
        self.replicas.insert(shard, group);
        tracing::info!(%shard, generation, "this node gets a copy");
        Ok(true)
    }

    async fn retire(&self, shard: ShardId, generation: u32) -> Result<bool, HostError> {
        let replica = ReplicaId { node: self.this, generation };
        if self.is_done_without(shard, replica).await != Some(true) {
            return Ok(false);
        }
        self.replicas.remove(shard);
        self.host.stop_group(shard.0.into()).await;
        if self.is_done_without(shard, replica).await == Some(true) {
            self.host.delete_replica(shard.0.into(), self.ranges(shard)).await?;
            tracing::info!(%shard, generation, "the copy of this node is deleted");
            return Ok(true);
        }
        self.resume(shard).await.map(|()| false)
    }

    async fn resume(&self, shard: ShardId) -> Result<(), HostError> {
        let group = self.host.start_group(shard.0.into(), Vec::new(), self.ranges(shard), None).await?;
        self.replicas.insert(shard, group);
        Ok(())
    }

    /// Whether the group does without the replica; `None` when its leader does not say.
    async fn is_done_without(&self, shard: ShardId, replica: ReplicaId) -> Option<bool> {
        match census::members(&self.router, shard, Instant::now() + ASK_TIMEOUT).await {
            Ok(members) => Some(!members.contains(&replica)),
            Err(error) => {
                tracing::debug!(%shard, %error, "the copy stays until the shard's leader says that it may go");
                None
            }
        }
    }

    fn ranges(&self, shard: ShardId) -> Vec<(Vec<u8>, Vec<u8>)> {
        self.replicas.map.cells(shard).map(placement::key_range).into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::Found::{Running, Stored};
    use super::*;

    fn record(generation: u32, state: State) -> ShardRecord {
        let replicas = vec![ReplicaRecord { node_id: 1, generation, state: state.into() }];
        ShardRecord { replicas, ..ShardRecord::default() }
    }

    /// Either used to count as done, so that the shard went without the copy until the node was started again.
    #[test]
    fn a_replica_that_does_not_run_or_cannot_be_read_is_never_left_at_that() {
        for record in [record(2, State::Incoming), record(2, State::Voter), record(3, State::Incoming)] {
            assert_eq!(task(&record, NodeId(1), Stored(Local::Replica(2))), Task::Resume);
            assert_eq!(task(&record, NodeId(1), Found::Unreadable), Task::Wait);
        }
    }

    #[test]
    fn a_replica_that_has_forgotten_never_comes_back() {
        let task = |record: &ShardRecord, found| task(record, NodeId(1), found);
        let coming = record(2, State::Incoming);
        assert_eq!(task(&coming, Stored(Local::Nothing)), Task::Start(2));
        assert_eq!(task(&coming, Stored(Local::Former(1))), Task::Start(2));
        assert_eq!(task(&coming, Stored(Local::Ending(2))), Task::Clear);
        assert_eq!(task(&coming, Stored(Local::Former(2))), Task::Nothing);
        assert_eq!(task(&coming, Running(2)), Task::Nothing);
        assert_eq!(task(&coming, Running(1)), Task::Retire(1));
        let there = record(2, State::Voter);
        assert_eq!(task(&there, Stored(Local::Nothing)), Task::Nothing);
        assert_eq!(task(&there, Stored(Local::Ending(1))), Task::Clear);
        assert_eq!(task(&there, Stored(Local::Former(1))), Task::Nothing);
        let elsewhere = ShardRecord { replicas: vec![ReplicaRecord::default()], ..ShardRecord::default() };
        assert_eq!(task(&elsewhere, Running(0)), Task::Retire(0));
        assert_eq!(task(&ShardRecord::default(), Running(0)), Task::Nothing);
    }
}
