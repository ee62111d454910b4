//! What a node says of itself: its name, where it stands, which version it runs. Each node
//! keeps its own record in group 0 true; everybody reads it there.

use std::time::Duration;

use api::Error;
use api::internal::NodeAbout;
use base::NodeId;
use bytes::Bytes;
use storage::StoreId;
use tokio::time::{Instant, timeout};

use crate::metadata::proto::metadata_request::Change;
use crate::metadata::proto::{JoinNode, NodeRecord, NodeState};
use crate::{Feature, Namespaces};

const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// A leader of an older version may not write down what it does not know.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// What a node is told about itself.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct About {
    /// How people call it. Unique in the cluster, and that of its data directory for ever.
    pub name: String,
    /// Whether somebody chose the name. One that was made up gives way when another node has it.
    pub is_name_chosen: bool,
    /// Where it stands, from the widest to the narrowest: `region1.zone-a`.
    pub location: String,
    /// Of the program.
    pub version: String,
    /// It says that it does not know these, as an older program would. For tests of upgrades.
    pub lacks: Vec<Feature>,
}

/// One node, as group 0 knows it and this node sees it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KnownNode {
    pub id: NodeId,
    /// Empty until the node has said it.
    pub name: String,
    pub location: String,
    pub version: String,
    /// What its program knows, by [`Feature::name`].
    pub features: Vec<String>,
    /// `host:port` of its peer listener.
    pub peer_address: String,
    pub is_alive: bool,
}

impl About {
    pub(crate) fn to_proto(&self) -> NodeAbout {
        let Self { name, is_name_chosen, location, version, .. } = self.clone();
        NodeAbout { name, is_name_chosen, location, version, features: self.features() }
    }

    /// What its program knows, by [`Feature::name`].
    pub(crate) fn features(&self) -> Vec<String> {
        let known = Feature::ALL.iter().filter(|feature| !self.lacks.contains(feature));
        known.map(|feature| feature.name().to_owned()).collect()
    }

    /// Why the node must not start, if it was called something else before.
    pub(crate) fn check_name(&self, record: Option<&NodeRecord>) -> Result<(), String> {
        match record {
            Some(record) if self.is_name_chosen && !record.name.is_empty() && record.name != self.name => Err(format!(
                "the data directory belongs to node {} with the name {:?}, not {:?}: the name of a node never changes",
                record.id, record.name, self.name
            )),
            _ => Ok(()),
        }
    }
}

/// The record with what its node says now. A name is given once.
pub(crate) fn describe<'a>(
    record: NodeRecord,
    about: &NodeAbout,
    others: impl Iterator<Item = &'a NodeRecord> + Clone,
) -> Result<NodeRecord, Error> {
    let NodeRecord { id, .. } = record;
    let present = others.filter(|other| other.id != id && other.state() != NodeState::Removed);
    let rival = |name: &str| present.clone().find(|other| other.name == name);
    let name = if !record.name.is_empty() {
        record.name
    } else if about.is_name_chosen {
        if let Some(rival) = rival(&about.name) {
            return Err(Error::FailedPrecondition(format!(
                "node {} is called {:?} already: give the new one a name of its own, or remove that node first",
                rival.id, about.name
            )));
        }
        about.name.clone()
    } else {
        let mut name = if about.name.is_empty() { format!("node-{id}") } else { about.name.clone() };
        while rival(&name).is_some() {
            name = format!("{name}-{id}");
        }
        name
    };
    let NodeAbout { location, version, features, .. } = about.clone();
    Ok(NodeRecord { name, location, version, features, ..record })
}

/// Keeps the record of this node true, as long as the node runs.
pub(crate) async fn keep_described(group_0: Namespaces, store: StoreId, peer_address: String, about: About) {
    let (store_id, about) = (Bytes::copy_from_slice(&store.0), about.to_proto());
    let mut version = group_0.version();
    loop {
        version.mark_unchanged();
        let is_true = |node: &NodeRecord| {
            let NodeRecord { name, location, version, features, .. } = node;
            *location == about.location
                && *version == about.version
                && *features == about.features
                && (peer_address.is_empty() || node.peer_address == peer_address)
                && !name.is_empty()
        };
        // Before the cluster is born there is no record, and nothing to do.
        if group_0.registry().read(|table| table.node_of_store(&store_id).is_none_or(is_true)) {
            if version.changed().await.is_err() {
                return;
            }
            continue;
        }
        let (store_id, peer_address) = (store_id.clone(), peer_address.clone());
        let join = JoinNode { store_id, peer_address, about: Some(about.clone()) };
        match group_0.commit(Change::JoinNode(join), Instant::now() + COMMIT_TIMEOUT).await {
            Ok(()) => {}
            Err(Error::FailedPrecondition(reason)) => {
                tracing::warn!(reason, "the cluster does not take this node's name")
            }
            Err(error) => tracing::debug!(%error, "what this node is will be written down later"),
        }
        let _ = timeout(RETRY_INTERVAL, version.changed()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(id: u64, name: &str) -> NodeRecord {
        NodeRecord { id, name: name.to_owned(), state: NodeState::Active.into(), ..NodeRecord::default() }
    }

    fn about(name: &str, is_name_chosen: bool) -> NodeAbout {
        NodeAbout {
            name: name.to_owned(),
            is_name_chosen,
            location: "eu.a".to_owned(),
            version: "1.2".to_owned(),
            features: vec![],
        }
    }

    #[test]
    fn a_name_is_unique_and_given_once() {
        let removed = NodeRecord { state: NodeState::Removed.into(), ..record(3, "gone") };
        let others = [record(1, "host"), record(2, ""), removed];
        let named = |of: &str, about| describe(record(2, of), &about, others.iter()).map(|node| node.name);
        let name = |name: &str| Ok(name.to_owned());
        assert_eq!(named("", about("b", true)), name("b"));
        assert!(matches!(named("", about("host", true)), Err(Error::FailedPrecondition(_))));
        // Nobody chose it: two nodes on one machine are told apart.
        assert_eq!(named("", about("host", false)), name("host-2"));
        assert_eq!(named("", about("", false)), name("node-2"));
        assert_eq!(named("", about("gone", true)), name("gone"));
        for about in [about("other", false), about("host", true)] {
            assert_eq!(named("mine", about), name("mine"));
        }
        let described = describe(record(2, ""), &about("b", true), others.iter()).unwrap();
        assert_eq!((described.location.as_str(), described.version.as_str()), ("eu.a", "1.2"));
    }

    #[test]
    fn a_node_is_not_renamed() {
        let check = |name: &str, is_name_chosen, record: Option<&NodeRecord>| {
            let about = About { name: name.to_owned(), is_name_chosen, ..About::default() };
            about.check_name(record).is_ok()
        };
        let (named, nameless) = (record(1, "a"), record(1, ""));
        assert!(check("a", true, Some(&named)) && check("b", false, Some(&named)));
        assert!(check("b", true, Some(&nameless)) && check("b", true, None));
        assert!(!check("b", true, Some(&named)));
    }
}
