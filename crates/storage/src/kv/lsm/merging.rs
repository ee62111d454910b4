//! Carries out the merges that [`compaction`] chooses. One of a large store takes hours, and may not fit: so it looks up
//! from its work now and then, for the room that is left and for the files that have come meanwhile.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::compaction::{self, Setback};
use super::file::{Facts, SortedFile, file_name};
use super::layer::Layer;
use super::{Shared, lock};
use crate::KvError;

/// Left to flushes and to the log, which end the node without. Not the whole reserve: a merge is the only way to more room.
const LEFT_BYTES: u64 = 256 << 20;

impl Shared {
    /// Merges files until there is nothing left to merge.
    pub(super) fn merge_all(&self) {
        let mut setback = lock(&self.merging);
        setback.take_if(|setback| setback.is_over(&facts_of(&self.files_now()), self.free()));
        while self.failure.get().is_none() && !self.is_closing.load(Ordering::Relaxed) {
            let mut files = self.files_now();
            let facts = facts_of(&files);
            let bytes_max = setback.as_ref().map_or(u64::MAX, Setback::bytes_max);
            let Some(chosen) = compaction::choose(&facts, bytes_max) else { return };
            // They may be merged meanwhile, and a file that is open keeps its room.
            files.drain(..chosen.start);
            let (merged, older) = files.split_at(chosen.len());
            let free = self.free();
            // After an error the files are as they were.
            match self.merge(merged, older, LEFT_BYTES.min(free / 4)) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::Interrupted => return,
                Err(error) if is_full(&error) => {
                    let bytes = compaction::bytes_of(&facts[chosen]);
                    tracing::warn!(%error, bytes, free, "files of the state cannot be merged for now");
                    *setback = Some(Setback::new(bytes, &facts, free));
                }
                Err(error) if is_busy(&error) => {
                    return tracing::warn!(%error, "files of the state cannot be merged for now");
                }
                Err(error) => {
                    tracing::error!(%error, "files of the state cannot be merged");
                    self.fail(&error);
                }
            }
        }
    }

    /// `older` are all that lie below.
    fn merge(&self, merged: &[Arc<SortedFile>], older: &[Arc<SortedFile>], free_min: u64) -> io::Result<()> {
        let facts = facts_of(merged);
        // Flushes put new ones before them.
        let place = |files: &[Arc<SortedFile>]| {
            files.iter().position(|file| file.number == merged[0].number).expect("only their merge removes files")
        };
        let mut bytes_max = compaction::bytes_of(&facts) / 2;
        let mut look_up = || {
            if self.is_closing.load(Ordering::Relaxed) {
                return Err(io::ErrorKind::Interrupted.into());
            }
            if self.free() < free_min {
                return Err(io::ErrorKind::StorageFull.into());
            }
            let files = self.files_now();
            let newer = facts_of(&files[..place(&files)]);
            let Some(chosen) = compaction::choose_alike(&newer, bytes_max) else { return Ok(()) };
            match self.merge(&files[chosen.clone()], &files[chosen.end..], free_min) {
                // Hours of work are not given up for their sake: they wait.
                Err(error) if is_full(&error) || is_busy(&error) => {
                    bytes_max = 0;
                    Ok(())
                }
                result => result,
            }
        };
        let layers: Vec<_> = merged.iter().map(|file| Layer::File(file)).collect();
        let file = self.write_file(&layers, older, &mut look_up)?;
        tracing::debug!(merged = ?facts, written = ?file.as_ref().map(|file| file.facts), "merged files of the state");
        self.change_files(0, |files| {
            let at = place(files);
            drop(files.splice(at..at + merged.len(), file));
        })?;
        merged.iter().try_for_each(|file| self.disk.remove(&file_name(file.number)))
    }

    /// Not their version, which would keep its memtables for as long as a merge takes.
    fn files_now(&self) -> Vec<Arc<SortedFile>> {
        self.read().version.files.clone()
    }

    /// Without a bound where the disk does not tell.
    fn free(&self) -> u64 {
        self.disk.space().ok().flatten().map_or(u64::MAX, |space| space.free)
    }
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

fn is_busy(error: &io::Error) -> bool {
    matches!(KvError::of_io(error), KvError::Busy(_))
}

fn facts_of(files: &[Arc<SortedFile>]) -> Vec<Facts> {
    files.iter().map(|file| file.facts).collect()
}
