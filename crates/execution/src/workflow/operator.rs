//! What an operator may do to a run: end, pause, change or reset it, and steer its activities.

pub(crate) mod activity;
pub(crate) mod options;
pub(crate) mod pause;
pub(crate) mod reapply;
pub(crate) mod reset;
pub(crate) mod terminate;
