//! The binary as users run it: real processes, real ports, real files.

mod backlogs;
mod batches;
mod bench;
mod causes;
mod configuration;
mod dynamic;
mod handles;
mod joining;
mod large_steps;
mod lists;
mod metrics;
mod process;
mod queries;
mod quorum_loss;
mod restart;
mod rolling;
mod start_dev;
mod three_nodes;
mod top;
mod traces;
mod trio;
mod workflow;
