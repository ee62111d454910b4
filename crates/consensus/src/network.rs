//! openraft's network over [`Transport`]: the sending side.
//!
//! Append requests are pipelined: several are on the way while the first is answered,
//! and the transport keeps their order. Heartbeats and snapshots have clients of their
//! own, so neither waits behind entries here. Heartbeats of all groups to one node travel together.

mod appends;

use std::future::{Future, ready};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use base::Entropy;
use bytes::Bytes;
use futures_util::future::Either;
use futures_util::{FutureExt as _, Stream};
use openraft::RaftNetworkFactory;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{Backoff, RPCOption, RPCTypes, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use prost::Message;
use storage::{GroupId, blocking};
use tokio::time::Instant;

use crate::clock::Clock;
use crate::codec::{self, DecodeError, proto};
use crate::copy::Pace;
use crate::gather::Gatherer;
use crate::machine::Store;
use crate::snapshot::{SnapshotData, SnapshotView};
use crate::types::{Snapshot, TypeConfig, Vote};
use crate::window::Windows;
use crate::{ReplicaId, Transport, TransportError};

/// How long storing one chunk may take the receiver.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the receiver may take to put a complete snapshot into its place.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(60);
/// How often one chunk is sent before the transfer is given up.
const CHUNK_ATTEMPTS: u32 = 5;
/// Between two attempts.
const CHUNK_RETRY_INTERVAL: Duration = Duration::from_millis(200);

type Rpc<T> = Result<T, RPCError<TypeConfig>>;

/// Makes the clients of one group.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) gatherer: Arc<Gatherer>,
    pub(crate) pace: Arc<Pace>,
    pub(crate) windows: Arc<Windows>,
    pub(crate) store: Arc<Store>,
    pub(crate) entropy: Arc<dyn Entropy>,
    pub(crate) replica: ReplicaId,
    pub(crate) group: GroupId,
    /// How long a follower may take to make entries durable.
    pub(crate) append_timeout: Duration,
    pub(crate) copy_chunk_bytes: usize,
}

/// Speaks to one other replica.
pub(crate) struct Client {
    network: Network,
    target: ReplicaId,
    /// `None` for heartbeats: as long as openraft says.
    append_timeout: Option<Duration>,
    /// The last entries got no answer. Raft tries five times a second, also for days: one entry is enough for that.
    is_silent: AtomicBool,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: u64, (): &()) -> Client {
        Client::new(self.clone(), target, Some(self.append_timeout))
    }

    async fn new_heartbeat_client(&mut self, target: u64, (): &()) -> Client {
        Client::new(self.clone(), target, None)
    }
}

fn malformed(error: impl Into<DecodeError>) -> RPCError<TypeConfig> {
    RPCError::Network(NetworkError::new(&error.into()))
}

impl Client {
    fn new(network: Network, target: u64, append_timeout: Option<Duration>) -> Self {
        Self { network, target: ReplicaId::of_raft(target), append_timeout, is_silent: AtomicBool::new(false) }
    }

    /// One request and its answer. The request is handed to the transport at once, not
    /// when the future is first polled.
    fn call(
        &self,
        action: RPCTypes,
        kind: proto::request::Kind,
        timeout: Duration,
    ) -> impl Future<Output = Rpc<proto::response::Kind>> + Send + use<> {
        let request = codec::encode(&proto::Request { kind: Some(kind), generation: self.target.generation });
        let (node, group) = (self.target.node, self.network.group);
        let answer = match self.append_timeout {
            Some(_) => Either::Left(self.network.transport.call(node, group, request, timeout)),
            // On a long way one heartbeat waits for the answer to another, and would wake who was just put to sleep.
            None if Clock::current().is_some_and(|clock| clock.stands()) => {
                Either::Left(ready(Err(TransportError::Timeout("the group sleeps".to_owned()))).boxed())
            }
            None => Either::Right(self.network.gatherer.call(node, group, request)),
        };
        let (id, target) = (self.network.replica.to_raft(), self.target.to_raft());
        async move {
            let answer = match answer.await {
                Ok(answer) => answer,
                Err(error @ TransportError::Unreachable(_)) => {
                    return Err(RPCError::Unreachable(Unreachable::new(&error)));
                }
                Err(TransportError::Timeout(_)) => {
                    return Err(RPCError::Timeout(Timeout { action, id, target, timeout }));
                }
            };
            let response = proto::Response::decode(answer).map_err(malformed)?;
            response.kind.ok_or_else(|| malformed(DecodeError::Missing("kind")))
        }
    }

    fn append(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
        timeout: Duration,
    ) -> impl Future<Output = Rpc<AppendResult<TypeConfig>>> + Send + use<> {
        let (previous, last) = (request.prev_log_id, request.entries.last().map(|entry| entry.log_id));
        let kind = proto::request::Kind::Append(codec::encode_append(request, self.network.store.purges.keep_from()));
        let answer = self.call(RPCTypes::AppendEntries, kind, timeout);
        async move {
            match answer.await? {
                proto::response::Kind::Append(response) => {
                    codec::decode_append_response(response, previous, last).map_err(malformed)
                }
                _ => Err(malformed(DecodeError::Missing("append"))),
            }
        }
    }

    async fn ask_vote(&self, kind: proto::request::Kind, timeout: Duration) -> Rpc<VoteResponse<TypeConfig>> {
        match self.call(RPCTypes::Vote, kind, timeout).await? {
            proto::response::Kind::Vote(response) => codec::decode_vote_response(response).map_err(malformed),
            _ => Err(malformed(DecodeError::Missing("vote"))),
        }
    }

    /// Sends a chunk until it is answered: a lost answer must not cost the whole transfer.
    async fn send_chunk(&self, chunk: proto::SnapshotChunk) -> Rpc<proto::SnapshotResponse> {
        let timeout = if chunk.finish.is_some() { INSTALL_TIMEOUT } else { CHUNK_TIMEOUT };
        let mut attempt = 1;
        loop {
            let kind = proto::request::Kind::Snapshot(chunk.clone());
            match self.call(RPCTypes::InstallSnapshot, kind, timeout).await {
                Ok(proto::response::Kind::Snapshot(response)) => return Ok(response),
                Ok(_) => return Err(malformed(DecodeError::Missing("snapshot"))),
                Err(error) if attempt == CHUNK_ATTEMPTS => return Err(error),
                Err(_) => tokio::time::sleep(CHUNK_RETRY_INTERVAL).await,
            }
            attempt += 1;
        }
    }

    /// Sends what the receiver does not have yet of the view: an earlier attempt may have broken off.
    async fn send_snapshot(
        &self,
        vote: Vote,
        view: &SnapshotView,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let Network { store, entropy, pace, copy_chunk_bytes, .. } = &self.network;
        let transfer = *view.transfer.get_or_init(|| entropy.next_u64());
        let chunk = |sequence, pairs, finish| proto::SnapshotChunk {
            vote: Some(vote.into()),
            transfer,
            sequence,
            pairs,
            finish,
            question: false,
        };
        let question = proto::SnapshotChunk { question: true, ..chunk(0, Vec::new(), Some(view.record.encode())) };
        let mut response = self.send_chunk(question).await?;
        let mut cursor = view.behind(response.last_key.clone());
        let mut sent = response.size_bytes;
        loop {
            let theirs: Vote = response.vote.ok_or_else(|| malformed(DecodeError::Missing("vote")))?.into();
            if response.installed {
                store.purges.note_copied(self.target.to_raft(), view.record.log_id);
            }
            if response.installed || theirs > vote {
                store.copies.arrived(view, self.target.to_raft());
                return Ok(SnapshotResponse::new(theirs));
            }
            store.copies.moved(view, self.target.to_raft(), sent);
            let sequence = response.next_sequence;
            let began = Instant::now();
            let page = blocking(|| view.page(&mut cursor, *copy_chunk_bytes)).map_err(|e| NetworkError::new(&e))?;
            let finish = page.is_empty().then(|| view.record.encode());
            let bytes = page.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum::<u64>();
            let pairs =
                page.into_iter().map(|(key, value): (Bytes, Bytes)| proto::Op { key, value: Some(value), end: None });
            response = self.send_chunk(chunk(sequence, pairs.collect(), finish)).await?;
            if !response.installed && response.next_sequence != sequence + 1 {
                return Err(NetworkError::from_string("the receiver lost the transfer").into());
            }
            sent += bytes;
            pace.spend(bytes, began.elapsed()).await;
        }
    }
}

impl RaftNetworkV2<TypeConfig> for Client {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<AppendResult<TypeConfig>> {
        self.append(rpc, self.append_timeout.unwrap_or(option.hard_ttl())).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Rpc<BoxStream<'s, Rpc<AppendResult<TypeConfig>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        let timeout = self.append_timeout.unwrap_or(option.hard_ttl());
        let answers: BoxStream<'s, _> = Box::pin(appends::answers(self, input, timeout));
        Box::pin(ready(Ok(answers)))
    }

    async fn vote(&mut self, rpc: VoteRequest<TypeConfig>, option: RPCOption) -> Rpc<VoteResponse<TypeConfig>> {
        self.ask_vote(proto::request::Kind::Vote(codec::encode_vote_request(rpc)), option.hard_ttl()).await
    }

    async fn pre_vote(&mut self, rpc: VoteRequest<TypeConfig>, option: RPCOption) -> Rpc<VoteResponse<TypeConfig>> {
        self.ask_vote(proto::request::Kind::PreVote(codec::encode_vote_request(rpc)), option.hard_ttl()).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let SnapshotData::View(view) = snapshot.snapshot else {
            return Err(NetworkError::from_string("this snapshot has no content").into());
        };
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            sent = self.send_snapshot(vote, &view) => sent,
        }
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<TransferLeaderResponse<TypeConfig>> {
        let kind = proto::request::Kind::Transfer(proto::TransferRequest {
            from_leader: Some((*req.from_leader()).into()),
            to: *req.to_node_id(),
            last_log_id: req.last_log_id().map(|id| (*id).into()),
        });
        match self.call(RPCTypes::TransferLeader, kind, option.hard_ttl()).await? {
            proto::response::Kind::Transfer(response) if response.refused.is_empty() => Ok(Ok(())),
            proto::response::Kind::Transfer(_) => {
                let expected = req.last_log_id().copied();
                Ok(Err(TransferLeaderError::LogNotFlushed { expected, actual: None }))
            }
            _ => Err(malformed(DecodeError::Missing("transfer"))),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        None
    }
}
