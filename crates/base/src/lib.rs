//! The vocabulary of every other crate: ids, time, placement cells, priorities, the form of search
//! conditions, the seams [`Clock`] and [`Entropy`], and what the simulator plants and counts. It holds no behaviour that a reader would look for
//! elsewhere and never grows helpers.

mod batch;
mod cell;
pub mod condition;
mod entropy;
mod ids;
mod mishap;
mod net;
mod planted;
mod port;
mod priority;
mod reached;
mod schedule;
mod search_attribute;
mod sight;
mod time;

pub use batch::{BATCH_DIVISION, BATCH_TYPE_FIELD, BATCH_TYPES};
pub use cell::{CELLS, Cell, CellRange, cell_of, placement_hash};
pub use entropy::{Entropy, SeededEntropy, SystemEntropy};
pub use ids::{NamespaceId, NodeId, RunId, ShardId, Term, WorkflowId};
pub use mishap::Mishap;
pub use net::{Accepted, Certified, Io, Listener, Net, TcpNet, host_of};
pub use planted::Planted;
pub use port::free_port;
pub use priority::PriorityLevel;
pub use reached::Reached;
pub use schedule::{DIVISION_ATTRIBUTE, SCHEDULE_DIVISION, SCHEDULE_INFO_FIELD, SCHEDULE_PAUSED_ATTRIBUTE};
pub use search_attribute::{
    AttributeType, CustomAttributes, PREDEFINED_ATTRIBUTES, SYSTEM_ATTRIBUTES, Setter, builtin_attribute,
    custom_attributes, is_reserved_attribute, name_slot, shown_type,
};
pub use sight::Sight;
pub use time::{Clock, SystemClock, Timestamp};
