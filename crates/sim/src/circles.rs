//! No task goes round in circles between its shard and a sticky queue that nobody polls.
//!
//! Users see nothing of that but the CPU, and the watchdog only if both are on one node. So this reads what the nodes log.

use std::collections::BTreeMap;
use std::fmt::{Debug, Write as _};
use std::sync::{Mutex, PoisonError};

use tracing::field::Field;
use tracing::{Event, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::layer::Context;
use tracing_subscriber::registry::LookupSpan;

/// Under one leader. That forgets deserted queues now and then, but not twice in the time that a task has on one.
const RETURNS_MAX: u32 = 2;

/// By the line of the log, which names the leader and the task.
static RETURNS: Mutex<BTreeMap<String, u32>> = Mutex::new(BTreeMap::new());

pub(crate) fn layer<S: Subscriber + for<'a> LookupSpan<'a>>() -> impl Layer<S> {
    Counter.with_filter(filter_fn(|line| line.name() == "task_returned"))
}

pub(crate) fn violation() -> Option<String> {
    let returns = RETURNS.lock().unwrap_or_else(PoisonError::into_inner);
    let (line, count) = returns.iter().find(|(_, count)| **count > RETURNS_MAX)?;
    Some(format!("no circles violated: {count} times{line}"))
}

struct Counter;

impl<S: Subscriber> Layer<S> for Counter {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut line = String::new();
        event.record(&mut |field: &Field, value: &dyn Debug| _ = write!(line, " {field}={value:?}"));
        *RETURNS.lock().unwrap_or_else(PoisonError::into_inner).entry(line).or_default() += 1;
    }
}
