//! The threads that run all tasks.

mod load;
mod rest;

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use storage::Wal;
use tokio::runtime::{Builder, Runtime};

use self::load::Limits;
use self::rest::Workers;

/// Tasks that a busy thread runs before it looks at sockets and timers, and before a shard that has yielded goes on.
/// With tokio's 61, batches are smaller and a workflow costs 4 % more; beyond this nothing is gained.
const EVENT_INTERVAL: u32 = 256;

/// Those of the node that this process is.
static OF_NODE: OnceLock<Arc<Workers>> = OnceLock::new();

/// For commands that are no node.
pub(crate) fn of_tool() -> io::Result<Runtime> {
    builder().build()
}

pub(crate) fn of_load(threads: usize) -> io::Result<Runtime> {
    builder().worker_threads(threads).build()
}

/// All threads but one rest while that one is enough.
pub(crate) fn of_node() -> io::Result<Runtime> {
    OF_NODE.get_or_init(|| Workers::new(Limits::USUAL)).build(builder())
}

/// If this process is a node, its threads write the log themselves while they have time for that.
pub(crate) fn help(log: &Wal) {
    if let Some(workers) = OF_NODE.get() {
        workers.help(log);
    }
}

/// How long the threads of the node have worked, all together. Tokio would take their rest for work.
pub(crate) fn busy() -> Duration {
    OF_NODE.get().map_or(Duration::ZERO, |workers| workers.busy())
}

fn builder() -> Builder {
    let mut builder = Builder::new_multi_thread();
    // A task that is woken takes its turn instead of running next. So calls that come together go through each stage
    // together, while its code is in the processor's cache.
    #[cfg(tokio_unstable)]
    builder.disable_lifo_slot();
    builder.event_interval(EVENT_INTERVAL).enable_all();
    builder
}
