//! The binary's inside: arguments, wiring, lifecycle and the tools that come with it
//! (`cluster dev`, `demo`, `bench`). The only place that reads arguments and the
//! environment and picks implementations. A library so that the simulator can wire the
//! very same node over its own disk, clock and network.

pub mod assembly;

mod about;
mod admin;
mod archives;
mod bench;
mod cli;
mod client;
mod cluster_dev;
mod config;
mod demo;
mod door;
mod doors;
mod drill;
mod dynamic;
mod exit;
mod handles;
mod lifecycle;
mod lists;
mod memory;
mod observe;
mod operators;
mod output;
mod recover;
mod run;
mod runtime;
mod space;
mod start_dev;
mod steady;
mod supervisor;
mod target;
mod telemetry;
mod tls;
mod ui;

use std::process::ExitCode;

pub use config::check_settings;
pub use dynamic::check_dynamic_file;

/// Parses the process arguments and runs the command they name.
#[must_use]
pub fn main() -> ExitCode {
    handles::raise_limit();
    cli::main()
}
