//! The receiving side: requests of other replicas, answered by the group they name.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use base::{Planted, Reached};
use bytes::Bytes;
use openraft::errors::Fatal;
use openraft::raft::TransferLeaderRequest;
use openraft::rt::WatchReceiver;
use prost::Message;
use storage::{Pairs, blocking};
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::codec::{self, DecodeError, proto};
use crate::gather::{self, NODE, Patience};
use crate::install;
use crate::machine::{Record, Store};
use crate::sleep::{self, Sleeper};
use crate::snapshot::SnapshotData;
use crate::types::{Raft, Snapshot, TypeConfig, Vote};
use crate::{RaftHandler, ReplicaId, TransportError};

type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// After so many chunks of a snapshot they are made durable.
const CHUNKS_PER_SYNC: u64 = 64;
/// How long an incomplete snapshot may wait for the rest.
const STALE_AFTER: Duration = Duration::from_secs(600);

/// The snapshot that is arriving, if any. Whoever holds the lock owns the staging table,
/// the state machine while it installs included.
pub(crate) struct Incoming {
    transfer: Option<u64>,
    staged: proto::Staged,
    touched: Instant,
    pub(crate) installed: bool,
    /// The replica has ended: nothing arrives any more.
    is_closed: bool,
}

impl Incoming {
    pub(crate) fn closed() -> Self {
        Self { is_closed: true, ..Self::default() }
    }
}

impl Default for Incoming {
    fn default() -> Self {
        Self {
            transfer: None,
            staged: proto::Staged::default(),
            touched: Instant::now(),
            installed: false,
            is_closed: false,
        }
    }
}

/// One group as other nodes see it.
pub(crate) struct Receiver {
    /// This replica.
    pub(crate) node: u64,
    pub(crate) raft: Raft,
    pub(crate) sleeper: Arc<Sleeper>,
    pub(crate) store: Arc<Store>,
    pub(crate) incoming: Arc<Mutex<Incoming>>,
    /// Until then no vote is given, see [`crate::group::Shared::hold_until`].
    pub(crate) hold_until: Option<Instant>,
    /// See [`crate::Host::decline_appends`].
    pub(crate) declining: Arc<AtomicBool>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ReceiveError {
    #[error(transparent)]
    Decode(#[from] DecodeError),
    #[error("this node has replica {0} of the group, not replica {1}")]
    OtherReplica(u32, u32),
    #[error("no votes so soon after the start")]
    HoldDown,
    #[error("the group sleeps, and its leader is trusted")]
    Asleep,
    #[error("a request to a group that only a node can answer")]
    Misdirected,
    #[error("no room on the disk of this node")]
    NoRoom,
    #[error("unknown or broken snapshot transfer")]
    Transfer,
    #[error("storing a chunk: {0}")]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Raft(#[from] Fatal<TypeConfig>),
}

impl From<prost::DecodeError> for ReceiveError {
    fn from(error: prost::DecodeError) -> Self {
        Self::Decode(error.into())
    }
}

impl Receiver {
    pub(crate) async fn receive(self: Arc<Self>, request: Bytes) -> Result<Bytes, ReceiveError> {
        use proto::request::Kind as Request;
        use proto::response::Kind as Response;
        let proto::Request { kind, generation } = proto::Request::decode(request)?;
        let mine = ReplicaId::of_raft(self.node).generation;
        if generation != mine {
            return Err(ReceiveError::OtherReplica(mine, generation));
        }
        let request = kind.ok_or(DecodeError::Missing("kind"))?;
        if let Request::Sleep(request) = request {
            let vote = request.vote.ok_or(DecodeError::Missing("vote"))?.into();
            self.store.purges.hear(request.keep_from);
            let asleep = self.sleep(vote, request.last_log_id.map(Into::into)).await;
            let response = Response::Sleep(proto::SleepResponse { asleep });
            return Ok(codec::encode(&proto::Response { kind: Some(response) }));
        }
        if let Request::Vote(vote) | Request::PreVote(vote) = &request {
            self.may_wake(vote)?;
        }
        let _awake = self.sleeper.hold();
        let response = match request {
            Request::Append(append) => Response::Append(self.append(append).await?),
            Request::Vote(vote) => {
                self.may_vote()?;
                let response = self.raft.vote(codec::decode_vote_request(vote, self.own_vote())?).await;
                Response::Vote(codec::encode_vote_response(api(response)?))
            }
            Request::PreVote(vote) => {
                self.may_vote()?;
                let response = self.raft.pre_vote(codec::decode_vote_request(vote, self.own_vote())?).await;
                Response::Vote(codec::encode_vote_response(api(response)?))
            }
            Request::Transfer(transfer) => Response::Transfer(self.transfer(transfer).await?),
            Request::Snapshot(chunk) => {
                self.may_store()?;
                Response::Snapshot(self.chunk_apart(chunk).await?)
            }
            Request::Sleep(_) | Request::Gathered(_) | Request::Trust(_) => return Err(ReceiveError::Misdirected),
        };
        Ok(codec::encode(&proto::Response { kind: Some(response) }))
    }

    async fn append(&self, request: proto::AppendRequest) -> Result<proto::AppendResponse, ReceiveError> {
        if !request.entries.is_empty() {
            self.may_store()?;
        }
        self.store.purges.hear(request.keep_from);
        let result = self.raft.append_entries(codec::decode_append(request)?).await;
        Ok(codec::encode_append_response(api(result)?))
    }

    fn own_vote(&self) -> Vote {
        self.raft.server_metrics().borrow_watched().vote
    }

    fn may_store(&self) -> Result<(), ReceiveError> {
        if self.declining.load(Ordering::Relaxed) {
            Reached::FollowerWithoutRoom.note();
            return Err(ReceiveError::NoRoom);
        }
        Ok(())
    }

    fn may_vote(&self) -> Result<(), ReceiveError> {
        match self.hold_until {
            Some(until) if Instant::now() < until && !Planted::VoteTooSoon.is_on() => {
                Reached::VoteHeldBack.note();
                Err(ReceiveError::HoldDown)
            }
            _ => Ok(()),
        }
    }

    /// A candidate wakes up who leads, and who relies on the candidate itself: one that campaigns
    /// leads no more. Others go on trusting their leader, until they hear that it is gone.
    fn may_wake(&self, request: &proto::VoteRequest) -> Result<(), ReceiveError> {
        let Some(trust) = self.sleeper.trust() else { return Ok(()) };
        let candidate = request.vote.as_ref().map(|vote| vote.node);
        if candidate == Some(trust.leader) {
            self.sleeper.wake_late(trust.leader);
        } else if trust.leader != self.node && !request.leadership_transfer {
            return Err(ReceiveError::Asleep);
        }
        Ok(())
    }

    async fn transfer(&self, request: proto::TransferRequest) -> Result<proto::TransferResponse, ReceiveError> {
        let from = request.from_leader.ok_or(DecodeError::Missing("from_leader"))?.into();
        let request = TransferLeaderRequest::new(from, request.to, request.last_log_id.map(Into::into));
        let refused = match self.raft.handle_transfer_leader(request).await? {
            Ok(()) => String::new(),
            Err(error) => error.to_string(),
        };
        Ok(proto::TransferResponse { refused })
    }

    /// In a task of its own, since it waits for the disk: the caller's carries all groups that two nodes share. A sender
    /// has one chunk under way, so that their order is kept.
    async fn chunk_apart(
        self: &Arc<Self>,
        chunk: proto::SnapshotChunk,
    ) -> Result<proto::SnapshotResponse, ReceiveError> {
        let (receiver, mut task) = (Arc::clone(self), JoinSet::new());
        task.spawn(async move { receiver.chunk(chunk).await });
        task.join_next().await.expect("there is one").map_err(std::io::Error::from)?
    }

    async fn chunk(&self, chunk: proto::SnapshotChunk) -> Result<proto::SnapshotResponse, ReceiveError> {
        let vote: Vote = chunk.vote.ok_or(DecodeError::Missing("vote"))?.into();
        let mine = self.own_vote();
        if mine > vote {
            return Ok(proto::SnapshotResponse { vote: Some(mine.into()), ..proto::SnapshotResponse::default() });
        }
        let record = chunk.finish.map(Record::decode).transpose()?;
        let mut incoming = self.incoming.clone().lock_owned().await;
        if chunk.question && record.as_ref().is_some_and(|record| self.store.applied.borrow().log_id >= record.log_id) {
            // It was installed, and the answer to that was lost; or the log has come in the meantime.
            return Ok(installed(vote));
        }
        self.join_transfer(&mut incoming, chunk.transfer, chunk.question || chunk.sequence == 0)?;
        if incoming.installed {
            return Ok(installed(vote));
        }
        if chunk.question && incoming.staged.next_sequence > 0 {
            Reached::SnapshotResumed.note();
        }
        if chunk.question || chunk.sequence < incoming.staged.next_sequence {
            return Ok(incoming.progress(vote));
        }
        if chunk.sequence > incoming.staged.next_sequence {
            return Err(ReceiveError::Transfer);
        }
        let pairs: Pairs = chunk.pairs.into_iter().map(|pair| (pair.key, pair.value.unwrap_or_default())).collect();
        let bytes = pairs.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum::<u64>();
        let staged = proto::Staged {
            transfer: chunk.transfer,
            next_sequence: chunk.sequence + 1,
            last_key: pairs.last().map_or_else(|| incoming.staged.last_key.clone(), |(key, _)| key.clone()),
            size_bytes: incoming.staged.size_bytes + bytes,
        };
        blocking(|| {
            install::stage(&self.store, pairs, Some(&staged))?;
            // So that a power cut does not cost much of it.
            if staged.next_sequence.is_multiple_of(CHUNKS_PER_SYNC) {
                self.store.kv.checkpoint().map_err(std::io::Error::other)?;
            }
            Ok::<_, std::io::Error>(())
        })?;
        self.store.copies.received.store(staged.size_bytes, Ordering::Relaxed);
        incoming.staged = staged;
        incoming.touched = Instant::now();
        let Some(record) = record else { return Ok(incoming.progress(vote)) };
        if ReplicaId::of_raft(self.node).generation > 0 {
            Reached::SnapshotOfMove.note();
        }
        let snapshot = Snapshot { meta: record.meta(), snapshot: SnapshotData::Staged(record, incoming) };
        let answer = self.raft.install_full_snapshot(vote, snapshot).await?;
        self.store.copies.received.store(0, Ordering::Relaxed);
        Ok(installed(answer.vote))
    }

    /// Goes on with a transfer of which a part is here, perhaps since before a restart, or begins
    /// it. There is one at a time.
    fn join_transfer(&self, incoming: &mut Incoming, transfer: u64, may_begin: bool) -> Result<(), ReceiveError> {
        if incoming.transfer == Some(transfer) {
            return Ok(());
        }
        if incoming.is_closed {
            return Err(ReceiveError::Transfer);
        }
        let staged = blocking(|| install::staged(&self.store))?.filter(|staged| staged.transfer == transfer);
        if staged.is_none() {
            if !may_begin {
                return Err(ReceiveError::Transfer);
            }
            blocking(|| install::clear_staging(&self.store))?;
        }
        *incoming = Incoming { transfer: Some(transfer), staged: staged.unwrap_or_default(), ..Incoming::default() };
        Ok(())
    }

    /// Throws away what is here of a snapshot that nobody goes on with.
    pub(crate) fn forget_stale(&self) {
        let Ok(mut incoming) = self.incoming.try_lock() else { return };
        if incoming.is_closed || incoming.touched.elapsed() < STALE_AFTER {
            return;
        }
        match blocking(|| {
            install::staged(&self.store).map(|staged| staged.map(|_| install::clear_staging(&self.store)))
        }) {
            Ok(None | Some(Ok(()))) => {}
            Ok(Some(Err(error))) | Err(error) => {
                tracing::warn!(group = self.store.group, %error, "cannot clear an incomplete snapshot");
            }
        }
        self.store.copies.received.store(0, Ordering::Relaxed);
        *incoming = Incoming::default();
    }
}

impl Incoming {
    fn progress(&self, vote: Vote) -> proto::SnapshotResponse {
        proto::SnapshotResponse {
            vote: Some(vote.into()),
            next_sequence: self.staged.next_sequence,
            installed: false,
            last_key: self.staged.last_key.clone(),
            size_bytes: self.staged.size_bytes,
        }
    }
}

fn installed(vote: Vote) -> proto::SnapshotResponse {
    proto::SnapshotResponse { vote: Some(vote.into()), installed: true, ..proto::SnapshotResponse::default() }
}

/// The protocol calls fail only when Raft stopped.
fn api<T>(result: Result<T, openraft::errors::RaftError<TypeConfig>>) -> Result<T, ReceiveError> {
    result.map_err(|error| match error {
        openraft::errors::RaftError::Fatal(fatal) => ReceiveError::Raft(fatal),
        openraft::errors::RaftError::APIError(never) => match never {},
    })
}

/// Finds the group a request is for.
pub(crate) trait Directory: Send + Sync + 'static {
    fn receiver(&self, group: storage::GroupId) -> Option<Arc<Receiver>>;
}

pub(crate) struct Handler<D> {
    pub(crate) directory: D,
    pub(crate) patience: Arc<Patience>,
}

impl<D: Directory> Handler<D> {
    /// A request to the node as a whole.
    fn handle_for_all(&self, request: Bytes) -> Result<BoxFuture<'static, proto::response::Kind>, ReceiveError> {
        Ok(match proto::Request::decode(request)?.kind {
            Some(proto::request::Kind::Gathered(gathered)) => {
                let answers = gather::serve(self, gathered, self.patience.clone());
                Box::pin(async move { proto::response::Kind::Gathered(answers.await) })
            }
            Some(proto::request::Kind::Trust(request)) => {
                let response = sleep::lost(&request, |group| self.directory.receiver(group));
                Box::pin(std::future::ready(proto::response::Kind::Trust(response)))
            }
            _ => return Err(ReceiveError::Misdirected),
        })
    }
}

impl<D: Directory> RaftHandler for Handler<D> {
    fn handle(&self, group: storage::GroupId, request: Bytes) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let refuse = move |error: ReceiveError| {
            tracing::debug!(group, %error, "a request of another replica was refused");
            TransportError::Unreachable(error.to_string())
        };
        if group == NODE {
            return match self.handle_for_all(request) {
                Ok(answer) => Box::pin(async move { Ok(codec::encode(&proto::Response { kind: Some(answer.await) })) }),
                Err(error) => Box::pin(std::future::ready(Err(refuse(error)))),
            };
        }
        let Some(receiver) = self.directory.receiver(group) else {
            let error = TransportError::Unreachable(format!("group {group} is not on this node"));
            return Box::pin(std::future::ready(Err(error)));
        };
        start_now(Box::pin(async move { receiver.receive(request).await.map_err(refuse) }))
    }
}

/// Polls once before it returns, so that requests reach Raft's queue in the order of the
/// calls, whatever the caller does with the futures.
fn start_now<T: Send + 'static>(mut future: BoxFuture<'static, T>) -> BoxFuture<'static, T> {
    let mut cx = std::task::Context::from_waker(std::task::Waker::noop());
    let first = tokio::task::unconstrained(PollOnce(&mut future));
    match std::pin::pin!(first).poll(&mut cx) {
        Poll::Ready(Poll::Ready(value)) => Box::pin(std::future::ready(value)),
        _ => future,
    }
}

struct PollOnce<'a, T>(&'a mut BoxFuture<'static, T>);

impl<T> Future for PollOnce<'_, T> {
    type Output = Poll<T>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut std::task::Context<'_>) -> Poll<Poll<T>> {
        Poll::Ready(self.0.as_mut().poll(cx))
    }
}
