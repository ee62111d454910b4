//! What a cluster does only once all its nodes can. A new version that writes or says
//! something that the last one does not understand has a feature for it, and does it only
//! where `Namespaces::has_feature` says so. Until an operator finalizes the upgrade, each
//! node can go back to the version before; afterwards nodes that lack a feature are refused.
//!
//! ```text
//! all nodes know it ──▶ `cluster upgrade finalize` ──▶ on, for ever
//! ```
//! A cluster that is founded has what all its founders know.

use std::fmt;

use api::internal::NodeAbout;

use crate::peer;

/// Of the protocol between nodes: the oldest and the newest that this program speaks.
pub const PROTOCOL_VERSIONS: (u32, u32) = (peer::OLDEST_VERSION, peer::NEWEST_VERSION);

/// Never removed, and never given another meaning: group 0 remembers them by name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Feature {
    /// Nodes find out by gossip who lives. Those that only beat are not let in any more.
    Gossip,
    /// Executions that are schedules: their rows, their errands, and what workflows tell them.
    Schedules,
    /// Executions that are batch jobs: the same.
    BatchJobs,
    /// Namespaces whose runs go to an archive before they are deleted.
    Archival,
    /// Rows that tell new leaders the tasks of a run.
    PendingTasks,
    /// Logs whose entries are packed.
    PackedLog,
    /// Closed runs wait for their removal in a table of their own, apart from timers.
    RetentionLane,
    /// A query waits for a worker without its history, if that is large. Matching fetches it.
    LateQueryPages,
    /// Rows of the state leave large inputs and results to the history.
    Excerpts,
}

impl Feature {
    pub const ALL: [Self; 9] = [
        Self::Gossip,
        Self::Schedules,
        Self::BatchJobs,
        Self::Archival,
        Self::PendingTasks,
        Self::PackedLog,
        Self::RetentionLane,
        Self::LateQueryPages,
        Self::Excerpts,
    ];

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Gossip => "gossip",
            Self::Schedules => "schedules",
            Self::BatchJobs => "batch-jobs",
            Self::Archival => "archival",
            Self::PendingTasks => "pending-tasks",
            Self::PackedLog => "packed-log",
            Self::RetentionLane => "retention-lane",
            Self::LateQueryPages => "late-query-pages",
            Self::Excerpts => "excerpts",
        }
    }
}

/// What all of them know, in the order of the first.
pub(crate) fn common<'a>(mut nodes: impl Iterator<Item = &'a Vec<String>>) -> Vec<String> {
    let mut common = nodes.next().cloned().unwrap_or_default();
    for other in nodes {
        common.retain(|feature| other.contains(feature));
    }
    common
}

/// The node lacks what the cluster has switched on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Lacks {
    version: String,
    features: Vec<String>,
}

/// Whether a node with this program can be of a cluster with these features.
pub(crate) fn check(active: &[String], about: &NodeAbout) -> Result<(), Lacks> {
    let lacking = active.iter().filter(|feature| !about.features.contains(feature)).cloned();
    match lacking.collect::<Vec<_>>() {
        features if features.is_empty() => Ok(()),
        features => Err(Lacks { version: about.version.clone(), features }),
    }
}

impl fmt::Display for Lacks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let version = if self.version.is_empty() { "an older version" } else { &self.version };
        write!(
            f,
            "runs {version}, which lacks what the cluster has switched on ({}): start it with the version that the others run",
            self.features.join(", ")
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_told_apart_and_what_is_common_is_what_all_know() {
        let names = Feature::ALL.map(Feature::name);
        assert!(names.iter().all(|name| names.iter().filter(|other| *other == name).count() == 1));
        let list = |names: &[&str]| names.iter().map(|&name| name.to_owned()).collect::<Vec<_>>();
        let nodes = [list(&["a", "b", "c"]), list(&["c", "a"]), list(&["a", "d", "c"])];
        assert_eq!(common(nodes.iter()), ["a", "c"]);
        assert_eq!(common([].iter()), [""; 0]);
        let about = NodeAbout { features: list(&["a"]), version: "1.2".to_owned(), ..NodeAbout::default() };
        assert_eq!(check(&list(&["a"]), &about), Ok(()));
        assert!(check(&list(&["a", "b"]), &about).unwrap_err().to_string().contains("runs 1.2, which lacks"));
    }
}
