//! After a majority of a group's replicas is lost for good: what is left of the group on a
//! node that does not run, and how the rest is made a group again.
//!
//! Raft cannot do this by itself, and must not: the entries that only the lost replicas had
//! are given up. So it is done to the log of one stopped node, the *source*, at the order of an
//! operator. Two entries are put at its end, in a term that nobody has seen:
//!
//! ```text
//! … last │ writes of the recovery, and a new shard epoch │ membership: who is left │
//! ```
//! At its next start the source is elected by those who are left, who take over its log. All
//! entries of the source stay, also those that may never have been committed: who asked for
//! them was never told that they failed.

use std::collections::{BTreeMap, BTreeSet};

use base::{NodeId, Term};
use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use prost::Message;
use storage::{Batch, GroupId, Kv, KvError, MetaKey, Wal, WalError};

use crate::codec::{self, DecodeError, proto};
use crate::keys;
use crate::machine::Record;
use crate::types::{Entry, Membership, Vote, log_id};
use crate::{Fence, Proposal, replica};

/// Entries read at once.
const READ_BYTES: usize = 1 << 20;

/// What a stopped node has of one group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Remains {
    pub group: GroupId,
    /// The last entry. The replica for which this pair is the greatest has everything that any of those
    /// left knows to be committed.
    pub last: (Term, u64),
    pub applied_index: u64,
    /// The highest term that the replica has heard of.
    pub seen_term: Term,
    /// Who led that term, as far as the replica knows. It may be itself.
    pub leader: Option<NodeId>,
    /// The epoch at the end of the log.
    pub shard_epoch: u64,
    /// A majority of each of these sets has to agree. More than one: a change was under way.
    pub voters: Vec<BTreeSet<NodeId>>,
    /// All replicas, those that do not vote included.
    pub replicas: BTreeSet<NodeId>,
    /// Which replica of each node that is. A node has one at a time; the last one counts.
    ids: BTreeMap<NodeId, u64>,
}

#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    #[error(transparent)]
    Kv(#[from] KvError),
    #[error(transparent)]
    Wal(#[from] WalError),
    #[error("group {0} cannot be read: {1}")]
    Unreadable(GroupId, String),
    #[error("the log was closed before it was written")]
    Closed,
}

/// Looks at all groups of a node, ordered by id. Changes nothing.
pub fn remains(wal: &Wal, kv: &dyn Kv) -> Result<Vec<Remains>, RecoverError> {
    let mut groups = wal.groups();
    groups.sort_unstable();
    groups.into_iter().map(|group| remains_of(wal, kv, group)).collect()
}

fn remains_of(wal: &Wal, kv: &dyn Kv, group: GroupId) -> Result<Remains, RecoverError> {
    let unreadable = |error: DecodeError| RecoverError::Unreadable(group, error.to_string());
    // A snapshot that is complete counts: its installation ends at the next start.
    let record = match kv.get(&keys::installing(group))? {
        Some(record) => Some(record),
        None => kv.get(&keys::applied(group))?,
    };
    let record = Record::from_bytes(record).map_err(unreadable)?;
    let log = wal.group(group);
    let purged = log.meta(MetaKey::Purged).map(proto::LogId::decode).transpose();
    let purged = purged.map_err(|error| unreadable(error.into()))?;
    let vote = log.meta(MetaKey::Vote).map(proto::Vote::decode).transpose();
    let vote: Vote = vote.map_err(|error| unreadable(error.into()))?.unwrap_or_default().into();

    let applied_index = record.log_id.map_or(0, |id| id.index);
    let mut last = record.log_id.max(purged.map(Into::into)).map_or((0, 0), |id| (id.leader_id.term, id.index));
    let mut membership = record.membership.membership().clone();
    let mut shard_epoch = record.shard_epoch;
    let (first, end) = log.bounds().map_or((0, 0), |(first, last)| (first, last + 1));
    let mut next = first.max(applied_index);
    while next < end {
        let entries = log.read(next..end, READ_BYTES)?;
        if entries.is_empty() {
            return Err(RecoverError::Unreadable(group, format!("no entry {next}")));
        }
        for entry in entries {
            next = entry.index + 1;
            let entry = codec::decode_entry(entry.index, entry.payload).map_err(unreadable)?;
            last = (entry.log_id.leader_id.term, entry.index());
            match entry.payload {
                EntryPayload::Membership(changed) => membership = changed,
                EntryPayload::Normal(command) => {
                    let decided = codec::decode_proposal(&command).map_err(unreadable)?;
                    shard_epoch = decided.next_epoch.unwrap_or(shard_epoch);
                }
                EntryPayload::Blank => {}
            }
        }
    }
    let voters = membership.get_joint_config().iter().map(|set| set.iter().copied().map(replica::node).collect());
    Ok(Remains {
        group,
        last: (Term(last.0), last.1),
        applied_index,
        seen_term: Term(vote.leader_id.term.max(last.0)),
        leader: (vote.committed && vote.leader_id.term >= last.0).then_some(replica::node(vote.leader_id.voted_for)),
        shard_epoch,
        voters: voters.collect(),
        replicas: membership.nodes().map(|(id, ())| replica::node(*id)).collect(),
        ids: membership.nodes().map(|(id, ())| (replica::node(*id), *id)).collect(),
    })
}

/// The order to make `survivors` the whole of a group.
#[derive(Clone, Debug)]
pub struct Takeover {
    /// This node, which must be one of them and have the longest log.
    pub source: NodeId,
    pub survivors: BTreeSet<NodeId>,
    /// Above every term that any replica, also a lost one, may have seen.
    pub term: Term,
    /// Applied with the change.
    pub batch: Batch,
}

/// Writes the end of the old group and the beginning of the new one into the log, durably. The
/// writer of the log must be running. `remains` is what was found just now.
pub async fn take_over(wal: &Wal, kv: &dyn Kv, remains: &Remains, takeover: Takeover) -> Result<(), RecoverError> {
    let Takeover { source, survivors, term, batch } = takeover;
    assert!(survivors.contains(&source) && term > remains.seen_term, "the plan was made for this replica");
    let fence = Fence { term, seq: 1, shard_epoch: remains.shard_epoch };
    let change = codec::encode_epoch_change(Proposal { fence, writes: batch.into() }, Some(remains.shard_epoch + 1));
    let id = |node: NodeId| remains.ids.get(&node).copied().unwrap_or(node.0);
    let voters: BTreeSet<u64> = survivors.into_iter().map(id).collect();
    let membership = Membership::new(vec![voters.clone()], voters)
        .map_err(|error| RecoverError::Unreadable(remains.group, error.to_string()))?;
    let at = |offset| log_id(term.0, remains.last.1 + offset);
    let entries = vec![
        codec::encode_entry(Entry::new(at(1), EntryPayload::Normal(change))),
        codec::encode_entry(Entry::new(at(2), EntryPayload::Membership(membership))),
    ];
    let log = wal.group(remains.group);
    let last = remains.last;
    if log.bounds().is_some_and(|(_, end)| end < last.1) {
        // A leader applies what a quorum has, even before its own log has it.
        kv.checkpoint()?;
        let marker = codec::encode(&proto::LogId::from(log_id(last.0.0, last.1)));
        durable(|done| log.purge(last.1, marker, done)).await?;
    }
    let vote = codec::encode(&proto::Vote { term: term.0, node: id(source), committed: false });
    // The vote first: a log must not be ahead of it.
    durable(|done| log.save_meta(MetaKey::Vote, vote, done)).await?;
    durable(|done| log.append(entries, done)).await
}

async fn durable(submit: impl FnOnce(storage::Completion)) -> Result<(), RecoverError> {
    let (done, result) = tokio::sync::oneshot::channel();
    submit(Box::new(move |outcome| drop(done.send(outcome))));
    Ok(result.await.map_err(|_| RecoverError::Closed)??)
}
