//! Replacing a group's state by a snapshot, so that a crash at any point is harmless.
//!
//! ```text
//! receive: pairs ─▶ staging table            crash: kept, the leader sends the rest
//! install: marker                            from here on the snapshot counts
//!          delete state, copy staging ─▶ state       crash: recover() starts this over
//!          applied record, no marker, no staging     (copying twice changes nothing)
//!          checkpoint
//! ```
//! Copying works in bounded batches. What is received and installed between two checkpoints is
//! written to the disk once.

use std::io;

use bytes::Bytes;
use prost::Message;
use storage::{Batch, GroupId, Kv, Pairs, Scan};

use crate::codec::{self, DecodeError, proto};
use crate::keys;
use crate::machine::{Record, Store};
use crate::snapshot::{Cursor, SnapshotView};

/// Pairs moved by one batch.
const BATCH_PAIRS: usize = 256;
/// Bytes staged by one batch.
pub(crate) const STAGE_BYTES: usize = 1 << 20;

/// Ends what a crash interrupted. Runs before Raft reads the state.
pub(crate) fn recover(store: &Store) -> Result<(), io::Error> {
    match store.kv.get(&keys::installing(store.group)).map_err(io::Error::other)? {
        Some(marker) => {
            let record = Record::from_bytes(Some(marker))?;
            tracing::info!(group = store.group, "finishing an interrupted snapshot installation");
            replace(store, &record)
        }
        None if staged(store)?.is_some() => Ok(()),
        None => clear_staging(store),
    }
}

/// How far a snapshot has come that is not complete.
pub(crate) fn staged(store: &Store) -> Result<Option<proto::Staged>, io::Error> {
    let staged = store.kv.get(&keys::staged(store.group)).map_err(io::Error::other)?;
    Ok(staged.map(proto::Staged::decode).transpose().map_err(DecodeError::from)?)
}

/// Puts pairs of an incoming snapshot aside, with a note of how far it has come then.
pub(crate) fn stage(store: &Store, pairs: Pairs, staged: Option<&proto::Staged>) -> Result<(), io::Error> {
    let mut batch = Batch::default();
    if let Some(staged) = staged {
        batch.put(keys::staged(store.group), codec::encode(staged));
    }
    for (key, value) in pairs {
        batch.put(keys::staging(store.group, &key), value);
    }
    store.kv.write(batch).map_err(io::Error::other)
}

pub(crate) fn stage_view(store: &Store, view: &SnapshotView) -> Result<(), io::Error> {
    clear_staging(store)?;
    let mut cursor = Cursor::default();
    loop {
        let page = view.page(&mut cursor, STAGE_BYTES)?;
        if page.is_empty() {
            return Ok(());
        }
        stage(store, page, None)?;
    }
}

/// Makes the staged pairs the group's state, durably.
pub(crate) fn install(store: &Store, record: &Record) -> Result<(), io::Error> {
    let mut batch = Batch::default();
    batch.put(keys::installing(store.group), record.to_bytes());
    // Writes become durable in order: whoever finds the marker finds all staged pairs, and whoever finds
    // less of the old state finds the marker.
    store.kv.write(batch).map_err(io::Error::other)?;
    replace(store, record)
}

fn replace(store: &Store, record: &Record) -> Result<(), io::Error> {
    let index = record.log_id.map_or(0, |id| id.index);
    let mut gone = Batch::default();
    for (start, end) in &store.ranges {
        gone.delete_range(start.clone(), end.clone());
    }
    store.kv.write(gone.clone()).map_err(io::Error::other)?;
    // Who saw a part would take what is missing for deleted.
    let mut observed = store.observer.is_some().then_some(gone);
    copy_staging(store, observed.as_mut())?;
    if let Some(whole) = observed {
        store.observe(index, &whole);
    }
    let mut batch = without_staging(store.group);
    batch.put(keys::applied(store.group), record.to_bytes());
    batch.delete(keys::installing(store.group));
    store.kv.write(batch).map_err(io::Error::other)?;
    // The log is purged below this index next.
    store.kv.checkpoint().map_err(io::Error::other)
}

fn copy_staging(store: &Store, mut observed: Option<&mut Batch>) -> Result<(), io::Error> {
    let (start, end) = keys::staging_range(store.group);
    let mut scan = Scan::range(start, end, BATCH_PAIRS).up_to_bytes(STAGE_BYTES);
    loop {
        let pairs = store.kv.scan(&scan).map_err(io::Error::other)?;
        let Some((last, _)) = pairs.last() else { return Ok(()) };
        scan.start = std::ops::Bound::Excluded(last.clone());
        let mut batch = Batch::default();
        for (key, value) in pairs {
            batch.put(keys::unstaged(&key), value);
        }
        if let Some(observed) = &mut observed {
            observed.ops.extend_from_slice(&batch.ops);
        }
        store.kv.write(batch).map_err(io::Error::other)?;
    }
}

/// Refused while an installation is unfinished: the old state is gone, and the next start needs what is staged.
pub(crate) fn clear_staging(store: &Store) -> Result<(), io::Error> {
    let (start, end) = keys::staging_range(store.group);
    let is_clear = store.kv.scan(&Scan::range(start, end, 1).without_values()).map_err(io::Error::other)?.is_empty();
    if is_clear && staged(store)?.is_none() {
        return Ok(());
    }
    if store.kv.get(&keys::installing(store.group)).map_err(io::Error::other)?.is_some() {
        return Err(io::Error::other("a copy is half installed"));
    }
    store.kv.write(without_staging(store.group)).map_err(io::Error::other)
}

fn without_staging(group: GroupId) -> Batch {
    let (start, end) = keys::staging_range(group);
    let mut batch = Batch::default();
    batch.delete(keys::staged(group));
    batch.delete_range(start, end);
    batch
}

/// Deletes the group's state and what this node noted of it.
pub(crate) fn erase(kv: &dyn Kv, group: GroupId, ranges: &[(Bytes, Bytes)]) -> Result<(), io::Error> {
    let mut batch = without_staging(group);
    batch.delete(keys::applied(group));
    batch.delete(keys::installing(group));
    for (start, end) in ranges {
        batch.delete_range(start.clone(), end.clone());
    }
    kv.write(batch).map_err(io::Error::other)
}

#[cfg(test)]
mod tests;
