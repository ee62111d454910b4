//! The cluster as one thing: who is alive, where a cell lives, what every node knows
//! (group 0: namespaces, settings of task queues and the shard map), and the [`Router`] through which history,
//! matching and frontend meet.
//!
//! **Invariant:** liveness and leader hints are only hints; safety comes from Raft. Knows
//! nothing of workflow rules.

mod about;
mod balance;
mod census;
mod dynamic;
mod elections;
mod features;
mod formation;
mod gossip;
mod hosting;
mod join;
mod liveness;
mod metadata;
mod namespace;
mod node;
mod operators;
mod peer;
mod placement;
mod reconcile;
pub mod recover;
mod replicas;
mod room;
mod router;
mod service;
mod services;
mod stall;
mod starts;
mod steward;
mod task_queue;
mod waiting;

pub use about::{About, KnownNode};
pub use consensus::{ANSWER_LAPSES_AFTER, Allowance, Claim, Terms};
pub use dynamic::{
    Constraints, DYNAMIC_KEYS, Dynamic, DynamicError, DynamicKey, DynamicKind, Effect, Layer, Place, Setting, Settings,
    TaskType, check_dynamic,
};
pub use features::{Feature, PROTOCOL_VERSIONS};
pub use join::Join;
pub use namespace::{Namespace, NamespaceChange, NamespacePage, Namespaces, SYSTEM_NAMESPACE};
pub use node::{Config, Member, Node, NodeError};
pub use operators::{Membership, PlacedNode, PlacedShard, Placement, PlannedMove, Standing};
pub use replicas::Hosted;
pub use room::DiskShortage;
pub use router::{Cover, PartitionOwner, Router, bind, is_repeatable};
pub use service::{AdminService, FusedTask, HistoryService, MatchingService, Poll, Reservation, VisibilityService};
pub use stall::Stall;
pub use steward::Replication;
pub use storage::SpaceLevel;
pub use task_queue::{TaskQueueName, TaskQueueSettings};
pub use waiting::{FoundError, Founding};

use services::Services;
