//! Small requests of many groups to the same node travel together: heartbeats above all,
//! which would otherwise be one message per group and follower.
//!
//! ```text
//! group 1 ─▶┐                       ┌─▶ group 1
//! group 2 ─▶┤ one window ─▶ 1 frame ┤─▶ group 2
//! group 3 ─▶┘                       └─▶ group 3
//! ```
//! Not for entries: those must not wait for each other.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use base::NodeId;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use prost::Message;
use storage::GroupId;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep, timeout};

use crate::codec::{self, proto};
use crate::{RaftHandler, Transport, TransportError};

/// Requests from node to node name this group, which does not exist.
pub(crate) const NODE: GroupId = GroupId::MAX;

/// How long a request waits for others. A fraction of the interval of heartbeats.
const WINDOW: Duration = Duration::from_millis(20);
/// Enough for a group that is stuck no more.
const PATIENCE_IF_STUCK: Duration = Duration::from_millis(25);

type Answer = Result<Bytes, TransportError>;

struct Item {
    group: GroupId,
    request: Bytes,
    answer: oneshot::Sender<Answer>,
}

/// The requests that wait, by node.
pub(crate) struct Gatherer {
    transport: Arc<dyn Transport>,
    /// How long an answer may take.
    timeout: Duration,
    waiting: Mutex<BTreeMap<NodeId, Vec<Item>>>,
    filled: Notify,
    /// How many callers want no window.
    hurried: AtomicUsize,
    hurry: Notify,
}

impl Gatherer {
    pub(crate) fn new(transport: Arc<dyn Transport>, timeout: Duration) -> Arc<Self> {
        Arc::new(Self {
            transport,
            timeout,
            waiting: Mutex::default(),
            filled: Notify::new(),
            hurried: AtomicUsize::new(0),
            hurry: Notify::new(),
        })
    }

    fn waiting(&self) -> MutexGuard<'_, BTreeMap<NodeId, Vec<Item>>> {
        self.waiting.lock().expect("no panic while held")
    }

    /// Sends the request with the next others to this node.
    pub(crate) fn call(
        &self,
        node: NodeId,
        group: GroupId,
        request: Bytes,
    ) -> impl Future<Output = Answer> + Send + 'static + use<> {
        let (answer, answered) = oneshot::channel();
        self.waiting().entry(node).or_default().push(Item { group, request, answer });
        self.filled.notify_one();
        async move { answered.await.unwrap_or_else(|_| Err(TransportError::Timeout("the node stops".to_owned()))) }
    }

    /// Until this is dropped nothing waits for a window: somebody waits for the answers.
    pub(crate) fn hurry(self: &Arc<Self>) -> Hurry {
        self.hurried.fetch_add(1, Ordering::Relaxed);
        self.hurry.notify_one();
        Hurry(Arc::clone(self))
    }

    /// Sends what is gathered, for ever.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut sent = FuturesUnordered::new();
        let mut window = std::pin::pin!(self.next_window());
        loop {
            tokio::select! {
                biased;
                Some(()) = sent.next() => {}
                () = &mut window => {
                    for (node, items) in std::mem::take(&mut *self.waiting()) {
                        sent.push(self.send(node, items));
                    }
                    window.set(self.next_window());
                }
            }
        }
    }

    async fn next_window(&self) {
        if self.waiting().is_empty() {
            self.filled.notified().await;
        }
        if self.hurried.load(Ordering::Relaxed) == 0 {
            tokio::select! {
                biased;
                () = self.hurry.notified() => {}
                () = sleep(WINDOW) => {}
            }
        }
    }

    async fn send(&self, node: NodeId, items: Vec<Item>) {
        let requests =
            items.iter().map(|item| proto::gathered_request::Item { group: item.group, request: item.request.clone() });
        let kind = proto::request::Kind::Gathered(proto::GatheredRequest { items: requests.collect() });
        let request = codec::encode(&proto::Request { kind: Some(kind), ..Default::default() });
        let began = Instant::now();
        let answer = timeout(self.timeout, self.transport.call(node, NODE, request, self.timeout)).await;
        if !matches!(answer, Ok(Err(TransportError::Unreachable(_)))) {
            metrics::RAFT_HEARTBEAT_SECONDS.record([], began.elapsed());
        }
        let answers = match answer {
            Ok(Ok(answer)) => decode(answer, items.len()),
            Ok(Err(error)) => Err(error),
            Err(_) => Err(TransportError::Timeout("no answer in time".to_owned())),
        };
        match answers {
            Ok(answers) => {
                for (item, answer) in items.into_iter().zip(answers) {
                    // Whoever asked may have gone.
                    drop(item.answer.send(answer));
                }
            }
            // The node may be of a version that knows nothing of this. If it is down, trying costs nothing.
            Err(TransportError::Unreachable(_)) => {
                join_all(items.into_iter().map(|item| async move {
                    let answer = self.transport.call(node, item.group, item.request, self.timeout).await;
                    drop(item.answer.send(answer));
                }))
                .await;
            }
            Err(error) => items.into_iter().for_each(|item| drop(item.answer.send(Err(error.clone())))),
        }
    }
}

fn decode(answer: Bytes, expected: usize) -> Result<Vec<Answer>, TransportError> {
    let garbled = || TransportError::Timeout("the answer cannot be read".to_owned());
    match proto::Response::decode(answer).map_err(|_| garbled())?.kind {
        Some(proto::response::Kind::Gathered(gathered)) if gathered.items.len() == expected => {
            let answer = |item: proto::gathered_response::Item| match item.refused.is_empty() {
                true => Ok(item.response),
                false => Err(TransportError::Unreachable(item.refused)),
            };
            Ok(gathered.items.into_iter().map(answer).collect())
        }
        _ => Err(garbled()),
    }
}

/// The receiving side: how long the answers of some groups wait for those of the others.
pub(crate) struct Patience {
    usual: Duration,
    /// Those whose last answer took longer are hardly waited for. Or over a long way all answers would be too late, for as
    /// long as one group is stuck.
    stuck: Mutex<BTreeSet<GroupId>>,
}

impl Patience {
    pub(crate) fn new(usual: Duration) -> Arc<Self> {
        Arc::new(Self { usual, stuck: Mutex::default() })
    }

    async fn wait(&self, group: GroupId, answer: impl Future<Output = Answer>) -> proto::gathered_response::Item {
        let stuck = || self.stuck.lock().expect("no panic while held");
        let patience = if stuck().contains(&group) { PATIENCE_IF_STUCK } else { self.usual };
        let Ok(answer) = timeout(patience, answer).await else {
            stuck().insert(group);
            return refused("no answer in time".to_owned());
        };
        stuck().remove(&group);
        match answer {
            Ok(response) => proto::gathered_response::Item { response, refused: String::new() },
            Err(error) => refused(error.to_string()),
        }
    }
}

/// Has each group answer its part.
pub(crate) fn serve(
    handler: &dyn RaftHandler,
    gathered: proto::GatheredRequest,
    patience: Arc<Patience>,
) -> impl Future<Output = proto::GatheredResponse> + Send + 'static + use<> {
    // Begun here, in the order of the requests.
    let answers = gathered.items.into_iter().map(|item| (item.group, handler.handle(item.group, item.request)));
    let answers: Vec<_> = answers.collect();
    async move {
        let answers = answers.into_iter().map(|(group, answer)| patience.wait(group, answer));
        proto::GatheredResponse { items: join_all(answers).await }
    }
}

fn refused(refused: String) -> proto::gathered_response::Item {
    proto::gathered_response::Item { response: Bytes::new(), refused }
}

/// See [`Gatherer::hurry`].
pub(crate) struct Hurry(Arc<Gatherer>);

impl Drop for Hurry {
    fn drop(&mut self) {
        self.0.hurried.fetch_sub(1, Ordering::Relaxed);
    }
}
