//! Finding executions: the query language, and lists and counts over the rows that history
//! keeps for them.
//!
//! **Invariant:** derived data only. Nothing is decided by what visibility says.

mod query;

mod condition;
mod filter;
mod marks;
mod turn;
mod words;

mod document;
mod list;
mod value;

mod archived;
mod index;
mod room;
mod rows;
mod service;
mod share;

pub use index::{HEAD_ROWS, Index, IndexedKv, Progress};
pub use query::{Query, QueryError};
pub use rows::{Rows, RowsPage, Run};
pub use service::Service;
