//! How rows that leave a large part to the history become whole again. See `docs/rfd/0080-excerpts.md`.

use std::collections::BTreeMap;

use base::Reached;
use bytes::Bytes;
use execution::workflow::RowKey;
use storage::KvError;

use super::leader::Fault;
use super::reads::unreadable;
use crate::run::RunKey;
use crate::table::{event, excerpt};

/// Excerpts are *remnants* when all that are left of a batch have less than one such part of it.
const REMNANT_PARTS: u64 = 8;

/// Makes the excerpts among the rows of a run whole, with one `get` for each batch. Gives the remnants, which are better stored whole:
/// the last of many activities may stay for days, and each load would read the inputs of all.
pub(super) fn make_whole<'a>(
    run: &RunKey,
    rows: impl Iterator<Item = (&'a RowKey, &'a mut Bytes)>,
    mut get: impl FnMut(Vec<u8>) -> Result<Option<Bytes>, KvError>,
) -> Result<Vec<RowKey>, Fault> {
    let mut by_batch: BTreeMap<i64, Vec<_>> = BTreeMap::new();
    for (row, value) in rows {
        if let Some(excerpt) = excerpt::decode(value).map_err(|error| unreadable(run, &error.to_string()))? {
            by_batch.entry(excerpt.first_event_id).or_default().push((row, value, excerpt));
        }
    }
    let mut remnants = Vec::new();
    for (first_event_id, excerpts) in by_batch {
        Reached::ExcerptRead.note();
        let batch = get(event::key(run, first_event_id))?.ok_or_else(|| unreadable(run, "history has a gap"))?;
        let used = excerpts.iter().map(|(.., excerpt)| excerpt.length).fold(0, u64::saturating_add);
        if used < batch.len() as u64 / REMNANT_PARTS {
            remnants.extend(excerpts.iter().map(|(row, ..)| RowKey::clone(row)));
        }
        for (_, value, excerpt) in excerpts {
            *value = excerpt.row(&batch).ok_or_else(|| unreadable(run, "an excerpt ends behind its batch"))?;
        }
    }
    Ok(remnants)
}
