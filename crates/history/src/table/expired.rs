//! Table EXPIRED: `cell | 9 | ns | workflow id | run id -> empty`.
//!
//! The time of the run is over, but its namespace may want it in the archive first. Such rows wait as long as the archive
//! is away, and no timer has to pass them by.

use base::Cell;
use bytes::Bytes;

use super::key::{Table, after_prefix, header, run_prefix, split, take_run};
use crate::run::RunKey;

pub(crate) fn key(run: &RunKey) -> Bytes {
    run_prefix(Table::Expired, run).into()
}

/// All rows of a cell: from, and up to but without.
pub(crate) fn range(cell: Cell) -> (Vec<u8>, Vec<u8>) {
    let prefix = header(cell, Table::Expired);
    let end = after_prefix(&prefix);
    (prefix, end)
}

pub(crate) fn decode(key: &[u8]) -> Option<RunKey> {
    let (cell, mut rest) = split(key, Table::Expired)?;
    let run = take_run(cell, &mut rest)?;
    rest.is_empty().then_some(run)
}
