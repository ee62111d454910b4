//! How a cluster comes to be among nodes that know nothing but each other's addresses.
//!
//! ```text
//! asks every address ──▶ one is of a cluster ──▶ joins it
//!   ▲    │ all that are listed wait, too, and
//!   │    │   as many wait as are expected, or an operator wishes it (`cluster init`, on any)
//!   │    ▼
//!   └── is this the first of them? ── yes: founds: writes down who is of the cluster, and lets
//!                                          them in when they ask again
//! ```
//! A listed node that does not answer may be of a cluster already. So nothing is founded
//! without it, and no second cluster comes to be beside a first one that cannot be reached.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use api::Error;
use api::internal::frame::Body;
use api::internal::{JoinRequest, JoinResponse, Neighbour, Roster, Waiting};
use base::{Entropy, Listener, Net};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

use crate::join::{Answer, WAITING_INTERVAL, knock};
use crate::peer::{listen, reply};
use crate::{NodeError, features};

/// Between two rounds of questions.
const ROUND_INTERVAL: Duration = Duration::from_millis(300);
/// After a failed accept the listener rests.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Strangers that may knock at the same time.
const KNOCKS_MAX: usize = 64;
/// Operators that may ask at the same time.
const COMMANDS_MAX: usize = 4;

/// With how many nodes a cluster was founded, or why it was not.
type Outcome = Result<usize, FoundError>;

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FoundError {
    /// Nothing to do.
    #[error("this node is of a cluster already")]
    AlreadyThere,
    /// It could become a second cluster.
    #[error("{0}")]
    Unsafe(String),
}

/// Lets a node found a cluster when those that it should join have none. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Founding {
    expect: usize,
    commands: mpsc::Sender<oneshot::Sender<Outcome>>,
    /// Taken by the node while it waits.
    inbox: Arc<Mutex<Option<mpsc::Receiver<oneshot::Sender<Outcome>>>>>,
}

impl Founding {
    /// Founds by itself once so many nodes wait, this one included; 0: only when told to.
    #[must_use]
    pub fn new(expect: usize) -> Self {
        let (commands, inbox) = mpsc::channel(COMMANDS_MAX);
        Self { expect, commands, inbox: Arc::new(Mutex::new(Some(inbox))) }
    }

    /// Founds a cluster with all nodes that wait.
    pub async fn found(&self) -> Result<usize, FoundError> {
        let (reply, answer) = oneshot::channel();
        if self.commands.send(reply).await.is_err() {
            return Err(FoundError::AlreadyThere);
        }
        // A node that found its cluster meanwhile drops the question.
        answer.await.unwrap_or(Err(FoundError::AlreadyThere))
    }

    /// Nobody waits any more, and whoever asks is told so.
    pub(crate) fn close(&self) {
        self.take_inbox();
    }

    fn take_inbox(&self) -> Option<mpsc::Receiver<oneshot::Sender<Outcome>>> {
        self.inbox.lock().expect("no panic while held").take()
    }
}

/// What came of the waiting.
pub(crate) struct Found {
    pub(crate) joined: JoinResponse,
    /// Others have this address by now.
    pub(crate) listener: Box<dyn Listener>,
    /// Wants to hear of it once it is written down.
    command: Option<oneshot::Sender<Outcome>>,
}

impl Found {
    /// What was decided is durable.
    pub(crate) fn announce(self) -> Box<dyn Listener> {
        let founders = self.joined.roster.unwrap_or_default().stores;
        let is_founder = founders.contains_key(&self.joined.node_id);
        if let Some(command) = self.command {
            // The operator may have given up.
            let _ = command.send(if is_founder { Ok(founders.len()) } else { Err(FoundError::AlreadyThere) });
        }
        self.listener
    }
}

/// Waits until there is a cluster to be of, and founds it if that is this node's part.
pub(crate) async fn for_cluster(
    founding: &Founding,
    request: JoinRequest,
    addresses: &[String],
    mut listener: Box<dyn Listener>,
    shards: u32,
    (net, entropy): (&dyn Net, &dyn Entropy),
) -> Result<Found, NodeError> {
    let JoinRequest { store_id, peer_address, about, .. } = request.clone();
    let (wish, inbox) = (AtomicBool::new(false), founding.take_inbox());
    let this = || Waiting {
        store_id: store_id.clone(),
        peer_address: peer_address.clone(),
        wishes: wish.load(Ordering::Relaxed),
        features: about.clone().unwrap_or_default().features,
    };
    let (joined, command) = tokio::select! {
        biased;
        found = ask_around(founding.expect, (inbox, &wish), request, addresses, shards, (net, entropy)) => found?,
        never = answer(&mut *listener, this) => match never {},
    };
    Ok(Found { joined, listener, command })
}

/// Tells whoever knocks that this node waits, too.
async fn answer(listener: &mut dyn Listener, this: impl Fn() -> Waiting) -> Infallible {
    let this = &this;
    let mut knocks = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(()) = knocks.next() => {}
            accepted = listener.accept(), if knocks.len() < KNOCKS_MAX => match accepted {
                Ok(accepted) => knocks.push(async move {
                    let Ok((io, request)) = listen(accepted.io).await else { return };
                    let body = match request {
                        Some(_) => Body::Waiting(this()),
                        None => Body::Error(Error::Unavailable("the node waits for its cluster".to_owned()).into()),
                    };
                    reply(io, body).await;
                }),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a peer");
                    sleep(ACCEPT_PAUSE).await;
                }
            },
        }
    }
}

type Command = Option<oneshot::Sender<Outcome>>;

async fn ask_around(
    expect: usize,
    (mut inbox, wish): (Option<mpsc::Receiver<oneshot::Sender<Outcome>>>, &AtomicBool),
    request: JoinRequest,
    addresses: &[String],
    shards: u32,
    (net, entropy): (&dyn Net, &dyn Entropy),
) -> Result<(JoinResponse, Command), NodeError> {
    let mut command: Command = None;
    let mut complain_at = Instant::now() + WAITING_INTERVAL;
    loop {
        let mut waiting = BTreeMap::from([(request.store_id.clone(), request.peer_address.clone())]);
        let mut programs = vec![request.about.clone().unwrap_or_default().features];
        let (mut silent, mut is_wished) = (Vec::new(), command.is_some());
        let answers = join_all(addresses.iter().map(|address| knock(net, address, &request))).await;
        for (address, answer) in addresses.iter().zip(answers) {
            match answer {
                Answer::Joined(joined) => return Ok((joined, command)),
                Answer::Refused(reason) => return Err(NodeError::Refused(reason)),
                Answer::Waiting(other) => {
                    is_wished |= other.wishes;
                    waiting.insert(other.store_id, other.peer_address);
                    programs.push(other.features);
                }
                Answer::NotYet(reason) => silent.push(format!("{address}: {reason}")),
            }
        }
        let is_first = waiting.keys().next() == Some(&request.store_id);
        let is_due = is_wished || (expect > 0 && waiting.len() >= expect);
        if silent.is_empty() && is_due && is_first {
            return Ok((
                found(&request.store_id, waiting, features::common(programs.iter()), shards, entropy),
                command,
            ));
        }
        if let Some(command) = command.take_if(|_| !silent.is_empty()) {
            let reason = format!("these nodes may be of a cluster already, they do not say: {}", silent.join("; "));
            let _ = command.send(Err(FoundError::Unsafe(reason)));
        }
        if Instant::now() >= complain_at {
            let waiting: Vec<&String> = waiting.values().collect();
            let advice = if expect == 0 { "found one with `perpetuo cluster init`" } else { "waiting for more nodes" };
            tracing::warn!(?waiting, ?silent, advice, "there is no cluster yet");
            complain_at = Instant::now() + WAITING_INTERVAL;
        }
        if command.is_some() {
            sleep(ROUND_INTERVAL).await;
        } else {
            command = next_command(&mut inbox).await;
        }
        wish.store(command.is_some(), Ordering::Relaxed);
    }
}

/// Returns after a pause, or as soon as an operator asks.
async fn next_command(inbox: &mut Option<mpsc::Receiver<oneshot::Sender<Outcome>>>) -> Command {
    match inbox {
        Some(inbox) => timeout(ROUND_INTERVAL, inbox.recv()).await.ok().flatten(),
        None => {
            sleep(ROUND_INTERVAL).await;
            None
        }
    }
}

/// Ids in the order of addresses, which people expect.
fn found(
    own: &Bytes,
    waiting: BTreeMap<Bytes, String>,
    features: Vec<String>,
    shards: u32,
    entropy: &dyn Entropy,
) -> JoinResponse {
    let mut founders: Vec<(String, Bytes)> = waiting.into_iter().map(|(store, address)| (address, store)).collect();
    founders.sort_unstable();
    let ids = || (1..).zip(&founders);
    let roster = Roster {
        uid: Bytes::copy_from_slice(&entropy.bytes()),
        stores: ids().map(|(id, (_, store))| (id, store.clone())).collect(),
        features,
    };
    tracing::info!(founders = founders.len(), "a new cluster is founded");
    JoinResponse {
        node_id: ids().find(|(_, (_, store))| store == own).map_or(0, |(id, _)| id),
        shards,
        roster: Some(roster),
        nodes: ids()
            .map(|(node_id, (peer_address, _))| Neighbour { node_id, peer_address: peer_address.clone() })
            .collect(),
    }
}
