//! How a node with an empty disk becomes one of a cluster that is there.
//!
//! ```text
//! new node                any node                 leader of group 0
//!   │ store, address ────▶ │ commit JoinNode ──────▶ │ the next id, written for ever
//!   │ ◀─ id, roster, nodes │ ◀───────────────────────┘
//!   │ keeps the answer, durably: from here it is that node
//!   ▼ listens, is dialled, and gets replicas as a learner
//! ```
//!
//! Asking again changes nothing: the store is known by then. Where there is no cluster yet, it
//! waits, and founds none unless it is told how: see `waiting.rs`.

use std::sync::Arc;
use std::time::Duration;

use api::Error;
use api::internal::frame::Body;
use api::internal::{JoinRequest, JoinResponse, Neighbour, Waiting};
use base::{Entropy, Listener, Net, NodeId};
use bytes::Bytes;
use storage::{Kv, StoreId};
use tokio::time::{Instant, sleep, timeout};

use crate::formation::Formation;
use crate::metadata::proto::metadata_request::Change;
use crate::metadata::proto::{JoinNode, NodeState};
use crate::metadata::{self, Registry};
use crate::peer::{NEWEST_VERSION, OLDEST_VERSION, ask, common_version};
use crate::{Config, Member, Namespaces, NodeError, features, waiting};

/// Longer than an election.
pub(crate) const JOIN_TIMEOUT: Duration = Duration::from_secs(5);
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// How often a node that waits says so.
pub(crate) const WAITING_INTERVAL: Duration = Duration::from_secs(5);

/// What a node is told that joins.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Join {
    /// `host:port` of the peer listeners of nodes of the cluster. One that answers is enough.
    pub addresses: Vec<String>,
    /// `host:port` under which the others reach this one.
    pub peer_address: String,
}

/// Lets nodes in, at a node of the cluster.
pub(crate) struct Joining {
    pub(crate) group_0: Namespaces,
    pub(crate) registry: Arc<Registry>,
    pub(crate) formation: Arc<Formation>,
    pub(crate) cluster_id: String,
    pub(crate) shards: u32,
}

impl Joining {
    pub(crate) async fn serve(&self, request: JoinRequest, deadline: Instant) -> Result<JoinResponse, Error> {
        let JoinRequest { cluster_id, protocol_version, store_id, peer_address, about, newest_version } = request;
        if cluster_id != self.cluster_id {
            return Err(Error::FailedPrecondition(format!(
                "this is cluster {:?}, not {cluster_id:?}",
                self.cluster_id
            )));
        }
        common_version("the new node", (protocol_version, newest_version)).map_err(Error::FailedPrecondition)?;
        let active = self.registry.read(|table| table.features());
        let lacks = features::check(&active, &about.clone().unwrap_or_default());
        lacks.map_err(|lacks| Error::FailedPrecondition(format!("the new node {lacks}")))?;
        let roster = self.formation.roster();
        let Some(roster) = roster else { return Err(Error::Unavailable("the cluster is not founded yet".to_owned())) };
        let join = JoinNode { store_id: store_id.clone(), peer_address, about };
        self.group_0.commit(Change::JoinNode(join), deadline).await?;
        // The copy here has it now.
        self.registry.read(|table| {
            let node = table.node_of_store(&store_id);
            let node = node.ok_or_else(|| Error::Unavailable("the new node is not known here yet".to_owned()))?;
            let nodes = table.nodes().filter(|node| node.state() != NodeState::Removed);
            let nodes = nodes.map(|node| Neighbour { node_id: node.id, peer_address: node.peer_address.clone() });
            tracing::info!(node = node.id, address = node.peer_address, "a node has joined");
            Ok(JoinResponse { node_id: node.id, shards: self.shards, roster: Some(roster), nodes: nodes.collect() })
        })
    }
}

/// Fills in who a node is that has joined, after asking to be let in where it has not, and
/// founding a cluster where that is its part. Does nothing for one that is named in its
/// configuration. Returns the listener, if others know it already.
pub(crate) async fn settle(
    config: &mut Config,
    net: &dyn Net,
    entropy: &dyn Entropy,
    store: StoreId,
    kv: &dyn Kv,
) -> Result<Option<Box<dyn Listener>>, NodeError> {
    let joined = metadata::joined(kv)?;
    let Some(join) = config.join.clone() else {
        return match joined {
            Some(joined) => Err(NodeError::Mismatch(format!(
                "the data directory belongs to node {}, which has joined its cluster: say where to join",
                joined.node_id
            ))),
            None => Ok(None),
        };
    };
    let (joined, listener) = match joined {
        Some(joined) => (joined, None),
        None if metadata::roster(kv)?.is_some() => {
            return Err(NodeError::Mismatch(
                "the data directory belongs to a founder of its cluster: list the members instead of joining"
                    .to_owned(),
            ));
        }
        None => ask_to_join(config, &join, (net, entropy), store, kv).await?,
    };
    if let Some(founding) = &config.founding {
        founding.close();
    }
    config.node = NodeId(joined.node_id);
    config.shards = joined.shards;
    let nodes =
        joined.nodes.into_iter().map(|node| Member { id: NodeId(node.node_id), peer_address: node.peer_address });
    config.members = nodes.filter(|member| member.id != config.node).collect();
    config.members.push(Member { id: config.node, peer_address: join.peer_address });
    Ok(listener)
}

async fn ask_to_join(
    config: &Config,
    join: &Join,
    (net, entropy): (&dyn Net, &dyn Entropy),
    store: StoreId,
    kv: &dyn Kv,
) -> Result<(JoinResponse, Option<Box<dyn Listener>>), NodeError> {
    if join.addresses.is_empty() || join.peer_address.is_empty() {
        return Err(NodeError::Mismatch("to join, a node needs addresses of nodes, and one of its own".to_owned()));
    }
    let request = JoinRequest {
        cluster_id: config.cluster_id.clone(),
        protocol_version: OLDEST_VERSION,
        newest_version: NEWEST_VERSION,
        store_id: Bytes::copy_from_slice(&store.0),
        peer_address: join.peer_address.clone(),
        about: Some(config.about.to_proto()),
    };
    let Some(founding) = &config.founding else {
        let joined = ask_around(&request, &join.addresses, (net, entropy)).await?;
        metadata::keep_joined(kv, &joined)?;
        return Ok((joined, None));
    };
    let address = config.listen.clone().unwrap_or_else(|| join.peer_address.clone());
    let listener = match net.listen(&address).await {
        Ok(listener) => listener,
        Err(error) => return Err(NodeError::Listen { address, reason: error.to_string() }),
    };
    let around = (net, entropy);
    let found = waiting::for_cluster(founding, request, &join.addresses, listener, config.shards, around).await?;
    metadata::keep_joined(kv, &found.joined)?;
    let joined = found.joined.clone();
    Ok((joined, Some(found.announce())))
}

async fn ask_around(
    request: &JoinRequest,
    addresses: &[String],
    (net, entropy): (&dyn Net, &dyn Entropy),
) -> Result<JoinResponse, NodeError> {
    let mut pause = PAUSE_MIN;
    let mut complain_at = Instant::now() + WAITING_INTERVAL;
    loop {
        for address in addresses {
            let error = match knock(net, address, request).await {
                Answer::Joined(joined) => return Ok(joined),
                Answer::Refused(reason) => return Err(NodeError::Refused(reason)),
                Answer::Waiting(_) => "it waits for a cluster itself".to_owned(),
                Answer::NotYet(reason) => reason,
            };
            if Instant::now() >= complain_at {
                tracing::warn!(address, error, "cannot join the cluster yet");
                complain_at = Instant::now() + WAITING_INTERVAL;
            }
        }
        let jitter = entropy.next_u64() % 20;
        sleep(pause + Duration::from_millis(jitter)).await;
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

/// What a node says to one that wants to join.
pub(crate) enum Answer {
    Joined(JoinResponse),
    /// It will be the same answer until somebody acts.
    Refused(String),
    /// It waits for a cluster, too.
    Waiting(Waiting),
    /// It said nothing that helps.
    NotYet(String),
}

pub(crate) async fn knock(net: &dyn Net, address: &str, request: &JoinRequest) -> Answer {
    match timeout(JOIN_TIMEOUT * 2, ask(net, address, Body::Join(Box::new(request.clone())))).await {
        Ok(Ok(Body::Joined(joined))) if joined.roster.is_some() => Answer::Joined(joined),
        Ok(Ok(Body::Waiting(waiting))) => Answer::Waiting(waiting),
        Ok(Ok(Body::Error(error))) => match Error::from(error) {
            error @ (Error::FailedPrecondition(_) | Error::InvalidArgument(_)) => Answer::Refused(error.to_string()),
            error => Answer::NotYet(error.to_string()),
        },
        Ok(Ok(_)) => Answer::NotYet("an answer of another kind".to_owned()),
        Ok(Err(error)) => Answer::NotYet(error.to_string()),
        Err(_) => Answer::NotYet("no answer in time".to_owned()),
    }
}
