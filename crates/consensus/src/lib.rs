//! Raft groups over one WAL. The only crate that names openraft; its types stay inside.
//!
//! A group replicates *batches of writes*, not commands: the leader has decided
//! everything, a follower only writes. Applying an entry checks its fence (term, sequence,
//! epoch) and puts its writes and the applied index into the KV in one atomic batch.
//!
//! **Invariant:** knows no sockets (the [`Transport`] seam) and nothing of workflows.

mod allowance;
mod candidacy;
mod clock;
mod codec;
mod copy;
mod count;
mod gather;
mod group;
mod handler;
mod host;
mod install;
mod keys;
mod local;
mod log;
mod machine;
mod members;
mod nap;
mod network;
mod news;
mod pipeline;
mod proposal;
mod pulse;
mod purge;
mod quorum;
mod recover;
mod replica;
mod role;
mod room;
mod runtime;
mod sleep;
mod snapshot;
mod tenure;
#[cfg(test)]
mod tests;
mod transport;
mod types;
mod window;
mod writes;

pub use allowance::{ALLOWANCE_BYTES, ANSWER_LAPSES_AFTER, Allowance, Claim, Terms};
pub use copy::CopyStatus;
pub use group::{Group, GroupStatus, ProposeError, Proposed, Role};
pub use host::{ApplyObserver, Config, Host, HostError};
pub use local::Local;
pub use members::{CAUGHT_UP_LAG_MAX, Former, Members};
pub use proposal::{Fence, Proposal};
pub use recover::{RecoverError, Remains, Takeover, remains, take_over};
pub use replica::ReplicaId;
pub use tenure::Tenure;
pub use transport::{RaftHandler, Transport, TransportError};
pub use writes::Writes;
