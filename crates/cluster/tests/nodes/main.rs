//! Whole nodes in one process over loopback TCP, with services that only say who they are.

#![expect(clippy::unwrap_used, reason = "test code")]

mod alone;
mod disks;
mod failures;
mod founding;
mod harness;
mod joining;
mod metadata;
mod placing;
mod refusals;
mod routing;
mod upgrades;
