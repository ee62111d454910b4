//! Between openraft's types, ours, and the protobuf messages on disk and on the wire.

use std::collections::BTreeSet;

use base::Term;
use bytes::{Bytes, BytesMut};
use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest, VoteResponse};
use prost::Message;
use prost::encoding::{DecodeContext, WireType, decode_key, encode_key, encode_varint};
use storage::{Batch, LogEntry, Op};

use crate::types::{Command, Entry, LogId, Membership, StoredMembership, TypeConfig, Vote, log_id};
use crate::writes::{HEAD_BYTES_MAX, take_op};
use crate::{Fence, Proposal};

/// The generated messages.
#[expect(unreachable_pub, clippy::doc_markdown, reason = "generated")]
pub(crate) mod proto {
    include!(concat!(env!("OUT_DIR"), "/perpetuo.consensus.v1.rs"));
}

/// Bytes that are not what they should be: corruption, or a newer version's.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum DecodeError {
    #[error(transparent)]
    Malformed(#[from] prost::DecodeError),
    #[error("field {0} is missing")]
    Missing(&'static str),
    #[error("membership is inconsistent: {0}")]
    Membership(String),
}

impl From<DecodeError> for std::io::Error {
    fn from(error: DecodeError) -> Self {
        Self::new(std::io::ErrorKind::InvalidData, error)
    }
}

impl proto::Op {
    #[cfg(test)]
    pub(crate) fn from_op(op: Op) -> Self {
        match op {
            Op::Put { key, value } => Self { key, value: Some(value), end: None },
            Op::Delete { key } => Self { key, value: None, end: None },
            Op::DeleteRange { start, end } => Self { key: start, value: None, end: Some(end) },
        }
    }

    pub(crate) fn into_op(self) -> Op {
        match (self.value, self.end) {
            (Some(value), _) => Op::Put { key: self.key, value },
            (None, Some(end)) => Op::DeleteRange { start: self.key, end },
            (None, None) => Op::Delete { key: self.key },
        }
    }
}

/// `Entry.proposal`.
const PROPOSAL: u32 = 3;

/// Encodes a proposal as the log entry it will become.
pub(crate) fn encode_proposal(proposal: Proposal) -> Command {
    encode_epoch_change(proposal, None)
}

/// The same, and a new shard epoch from here on.
pub(crate) fn encode_epoch_change(proposal: Proposal, next_epoch: Option<u64>) -> Command {
    let Proposal { fence: Fence { term: Term(term), seq, shard_epoch }, writes } = proposal;
    let mut head = Vec::with_capacity(HEAD_BYTES_MAX);
    proto::Entry { term, membership: None, proposal: None }.encode_raw(&mut head);
    // Messages that are joined are merged.
    let rest = proto::Proposal { seq, shard_epoch, ops: Vec::new(), next_epoch };
    encode_key(PROPOSAL, WireType::LengthDelimited, &mut head);
    encode_varint((rest.encoded_len() + writes.encoded_len()) as u64, &mut head);
    rest.encode_raw(&mut head);
    Command { term, bytes: writes.behind(&head) }
}

/// A decoded proposal: its fence without the term, and its writes.
pub(crate) struct Decided {
    pub(crate) seq: u64,
    pub(crate) shard_epoch: u64,
    pub(crate) batch: Batch,
    /// The epoch from here on, if another one.
    pub(crate) next_epoch: Option<u64>,
}

pub(crate) fn decode_proposal(command: &Command) -> Result<Decided, DecodeError> {
    /// On its way into the store a batch gets the record of what is applied, and a note of the index.
    const ADDED_OPS: usize = 2;
    /// To guess how many writes there are: a little less than one takes on average, and the most that is guessed.
    const OP_BYTES: usize = 96;
    const GUESSED_OPS_MAX: usize = 4096;
    let encoded = proto::EntryHead::decode(command.bytes.clone())?.proposal.ok_or(DecodeError::Missing("proposal"))?;
    let mut ops = Vec::with_capacity((encoded.len() / OP_BYTES).min(GUESSED_OPS_MAX) + ADDED_OPS);
    let (mut proposal, mut rest) = (proto::Proposal::default(), &encoded[..]);
    while !rest.is_empty() {
        if let Some(op) = take_op(&encoded, &mut rest) {
            ops.push(op);
        } else {
            // The numbers, and writes in another form, such as one without its empty key.
            let (field, wire_type) = decode_key(&mut rest)?;
            proposal.merge_field(field, wire_type, &mut rest, DecodeContext::default())?;
            ops.extend(proposal.ops.pop().map(proto::Op::into_op));
        }
    }
    let proto::Proposal { seq, shard_epoch, next_epoch, .. } = proposal;
    Ok(Decided { seq, shard_epoch, batch: Batch { ops }, next_epoch })
}

pub(crate) fn encode_entry(entry: Entry) -> LogEntry {
    let index = entry.log_id.index;
    let term = entry.log_id.leader_id.term;
    let payload = match entry.payload {
        EntryPayload::Normal(command) => {
            assert_eq!(command.term, term, "a proposal is appended in the term it names");
            command.bytes
        }
        EntryPayload::Blank => encode(&proto::EntryHead { term, membership: None, proposal: None }),
        EntryPayload::Membership(membership) => {
            let membership = Some(encode_membership(&membership));
            encode(&proto::EntryHead { term, membership, proposal: None })
        }
    };
    LogEntry { index, payload }
}

pub(crate) fn decode_entry(index: u64, payload: Bytes) -> Result<Entry, DecodeError> {
    let head = proto::EntryHead::decode(payload.clone())?;
    let body = match (head.membership, head.proposal) {
        (Some(membership), _) => EntryPayload::Membership(decode_membership(membership)?),
        (None, Some(_)) => EntryPayload::Normal(Command { term: head.term, bytes: payload }),
        (None, None) => EntryPayload::Blank,
    };
    Ok(Entry::new(log_id(head.term, index), body))
}

pub(crate) fn encode<M: Message>(message: &M) -> Bytes {
    let mut buffer = BytesMut::with_capacity(message.encoded_len());
    message.encode(&mut buffer).expect("the buffer grows");
    buffer.freeze()
}

impl From<LogId> for proto::LogId {
    fn from(id: LogId) -> Self {
        Self { term: id.leader_id.term, index: id.index }
    }
}

impl From<proto::LogId> for LogId {
    fn from(id: proto::LogId) -> Self {
        log_id(id.term, id.index)
    }
}

impl From<Vote> for proto::Vote {
    fn from(vote: Vote) -> Self {
        Self { term: vote.leader_id.term, node: vote.leader_id.voted_for, committed: vote.committed }
    }
}

impl From<proto::Vote> for Vote {
    fn from(vote: proto::Vote) -> Self {
        if vote.committed { Self::new_committed(vote.term, vote.node) } else { Self::new(vote.term, vote.node) }
    }
}

fn encode_membership(membership: &Membership) -> proto::Membership {
    proto::Membership {
        configs: membership
            .get_joint_config()
            .iter()
            .map(|voters| proto::membership::Voters { nodes: voters.iter().copied().collect() })
            .collect(),
        nodes: membership.nodes().map(|(node, ())| *node).collect(),
    }
}

fn decode_membership(membership: proto::Membership) -> Result<Membership, DecodeError> {
    let configs =
        membership.configs.into_iter().map(|voters| voters.nodes.into_iter().collect::<BTreeSet<_>>()).collect();
    let nodes: BTreeSet<u64> = membership.nodes.into_iter().collect();
    Membership::new(configs, nodes).map_err(|e| DecodeError::Membership(e.to_string()))
}

impl From<&StoredMembership> for proto::StoredMembership {
    fn from(stored: &StoredMembership) -> Self {
        Self { log_id: stored.log_id().map(Into::into), membership: Some(encode_membership(stored.membership())) }
    }
}

pub(crate) fn decode_stored_membership(
    stored: Option<proto::StoredMembership>,
) -> Result<StoredMembership, DecodeError> {
    let Some(stored) = stored else { return Ok(StoredMembership::default()) };
    let membership = stored.membership.ok_or(DecodeError::Missing("membership"))?;
    if membership.configs.is_empty() {
        return Ok(StoredMembership::default());
    }
    Ok(StoredMembership::new(stored.log_id.map(Into::into), decode_membership(membership)?))
}

pub(crate) fn encode_append(request: AppendEntriesRequest<TypeConfig>, keep_from: u64) -> proto::AppendRequest {
    proto::AppendRequest {
        vote: Some(request.vote.into()),
        previous: request.prev_log_id.map(Into::into),
        committed: request.leader_commit.map(Into::into),
        entries: request.entries.into_iter().map(|entry| encode_entry(entry).payload).collect(),
        keep_from,
    }
}

pub(crate) fn decode_append(request: proto::AppendRequest) -> Result<AppendEntriesRequest<TypeConfig>, DecodeError> {
    let first = request.previous.as_ref().map_or(0, |previous| previous.index + 1);
    let entries = (first..).zip(request.entries).map(|(index, payload)| decode_entry(index, payload));
    Ok(AppendEntriesRequest {
        vote: request.vote.ok_or(DecodeError::Missing("vote"))?.into(),
        prev_log_id: request.previous.map(Into::into),
        entries: entries.collect::<Result<_, _>>()?,
        leader_commit: request.committed.map(Into::into),
    })
}

/// A follower takes all entries of a request or none.
pub(crate) fn encode_append_response(result: AppendResult<TypeConfig>) -> proto::AppendResponse {
    use proto::append_response::Outcome;
    let (outcome, vote) = match result {
        Ok(_) => (Outcome::Success, None),
        Err(AppendError::Conflict { .. }) => (Outcome::Conflict, None),
        Err(AppendError::HigherVote(vote)) => (Outcome::HigherVote, Some(vote.into())),
    };
    proto::AppendResponse { outcome: outcome.into(), vote }
}

/// To a request with the entries behind `previous` up to `last`, if it had any.
pub(crate) fn decode_append_response(
    response: proto::AppendResponse,
    previous: Option<LogId>,
    last: Option<LogId>,
) -> Result<AppendResult<TypeConfig>, DecodeError> {
    use proto::append_response::Outcome;
    Ok(match response.outcome() {
        Outcome::Success => Ok(last.or(previous)),
        Outcome::Conflict => {
            Err(AppendError::Conflict { log_id: previous.ok_or(DecodeError::Missing("previous"))?, hint: None })
        }
        Outcome::HigherVote => Err(AppendError::HigherVote(response.vote.ok_or(DecodeError::Missing("vote"))?.into())),
    })
}

pub(crate) fn encode_vote_request(request: VoteRequest<TypeConfig>) -> proto::VoteRequest {
    proto::VoteRequest {
        vote: Some(request.vote.into()),
        last_log_id: request.last_log_id.map(Into::into),
        leadership_transfer: request.leadership_transfer_from.is_some(),
    }
}

/// For a replica whose vote is `mine`. Who is handed the leadership campaigns in the very next term, and a term has one
/// leader: so the message need not say which one has given up its lease.
pub(crate) fn decode_vote_request(
    request: proto::VoteRequest,
    mine: Vote,
) -> Result<VoteRequest<TypeConfig>, DecodeError> {
    let vote: Vote = request.vote.ok_or(DecodeError::Missing("vote"))?.into();
    let is_successor = request.leadership_transfer && vote.leader_id.term.checked_sub(1) == Some(mine.leader_id.term);
    Ok(VoteRequest {
        vote,
        last_log_id: request.last_log_id.map(Into::into),
        leadership_transfer_from: is_successor.then_some(mine),
    })
}

pub(crate) fn encode_vote_response(response: VoteResponse<TypeConfig>) -> proto::VoteResponse {
    proto::VoteResponse {
        vote: Some(response.vote.into()),
        granted: response.vote_granted,
        last_log_id: response.last_log_id.map(Into::into),
    }
}

pub(crate) fn decode_vote_response(response: proto::VoteResponse) -> Result<VoteResponse<TypeConfig>, DecodeError> {
    let vote: Vote = response.vote.ok_or(DecodeError::Missing("vote"))?.into();
    Ok(VoteResponse { vote, vote_granted: response.granted, last_log_id: response.last_log_id.map(Into::into) })
}

#[cfg(test)]
mod tests;
