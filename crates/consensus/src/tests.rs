//! Whole groups, from one node to three, over a network, disks and stores in memory.

mod chaos;
mod cluster;
mod copies;
mod determinism;
mod distance;
mod founding;
pub(crate) mod harness;
mod lease;
mod majority;
mod moves;
mod naps;
mod pulse;
mod purge;
mod recover;
mod single;
mod sleep;
mod slow_disks;
mod snapshot;
mod suite;
mod threads;
