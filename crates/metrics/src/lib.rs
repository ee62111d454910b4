//! What a process counts and measures: one table, and the text that Prometheus reads.
//!
//! ```text
//! table ─▶ statics: METRIC.add([labels], 1) ─▶ families ─▶ render ─▶ /metrics
//!   └────▶ docs/reference/metrics.md, dashboards, alerts
//! ```
//! Metrics are the one thing that belongs to the process and not to a node: nobody decides
//! anything by them, so nodes that share a process, as in a simulation, may share them, too.
//!
//! **Invariant:** no clock, no I/O, no threads; costs some dozens of nanoseconds where it is called.

mod buckets;
mod family;
mod instrument;
mod render;
mod table;

pub use family::SERIES_MAX;
pub use instrument::{Counter, Gauge, Held, Histogram, Level, Meter, Tally, Timer};
pub use render::{Kind, Metric, Section, render, render_those, sections};
pub use table::*;

/// The value of a label that nobody knows, in Temporal's own spelling.
pub const UNKNOWN: &str = "_unknown_";
/// Stands for all values that came after a family was full.
pub const OTHER: &str = "_other_";
/// The task queues that workers have for themselves; their names are random.
pub const STICKY: &str = "__sticky__";
