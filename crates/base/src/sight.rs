//! How much of a history a reader is shown. The frontend tells it from the client, the core knows the events.

/// What a reader sees of a workflow task whose events are not all written yet. RFD 46.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Sight {
    /// Nothing of it.
    WrittenEvents,
    /// Its start, unless the task is speculative or transient: other events may get the ids of those.
    WrittenTasks,
    /// All that will be written when it ends.
    Everything,
}
