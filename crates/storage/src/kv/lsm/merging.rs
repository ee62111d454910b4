//! Carries out the merges that [`compaction`] chooses. One of a large store takes hours, and may not fit: so it looks up
//! from its work now and then, for the room that is left, for the files that have come meanwhile, and to [pause](super::throttle).

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::compaction::{self, Limits, Setback, Size};
use super::file::{self, SortedFile};
use super::garbage::{Newer, Older};
use super::layer::Layer;
use super::prefix::PrefixExtractor;
use super::survey::Survey;
use super::throttle::{Lead, Throttle};
use super::{Shared, is_busy, is_full, lock};
use crate::Space;

/// What is remembered from one flush to the next.
pub(super) struct Merging {
    pub(super) survey: Survey,
    setback: Option<Setback>,
}

impl Merging {
    pub(super) fn new(extractor: PrefixExtractor) -> Self {
        Self { survey: Survey::new(extractor), setback: None }
    }
}

impl Shared {
    /// Merges files until there is nothing left to merge.
    pub(super) fn merge_all(&self, pause: &mut dyn FnMut()) {
        let Merging { survey, setback } = &mut *lock(&self.merging);
        setback.take_if(|setback| setback.is_over(Size::of_all(&survey.sizes(&self.files_now())), self.space().free));
        while self.failure.get().is_none() && !self.is_closing.load(Ordering::Relaxed) {
            let files = self.files_now();
            let sizes = survey.sizes(&files);
            let (store, space) = (Size::of_all(&sizes), self.space());
            metrics::STORE_GARBAGE_BYTES.set([], store.garbage as f64);
            let Some(written_max) = setback.as_ref().map_or(Some(u64::MAX), Setback::written_max) else { return };
            let limits = Limits::new(store, space, self.config.reserve).up_to(written_max);
            let Some(chosen) = compaction::choose(&sizes, limits) else {
                if let Some(wanted) = compaction::choose(&sizes, limits.were_there_room()) {
                    let bytes = Size::of_all(&sizes[wanted]).live();
                    tracing::warn!(bytes, free = space.free, "files of the state cannot be merged for now");
                }
                return;
            };
            let mut throttle = Throttle::new(self, store);
            let mut give_way = || {
                if throttle.wants_pause() {
                    pause();
                }
            };
            // After an error the files are as they were.
            match self.merge(files, chosen.clone(), survey, limits, &mut give_way) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::Interrupted => return,
                Err(error) if is_full(&error) => {
                    let merged = Size::of_all(&sizes[chosen]);
                    let bytes = merged.live();
                    tracing::warn!(%error, bytes, free = space.free, "files of the state cannot be merged for now");
                    *setback = Some(Setback::new(merged, store, space.free));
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

    /// Of all `files`.
    fn merge(
        &self,
        mut files: Vec<Arc<SortedFile>>,
        chosen: Range<usize>,
        survey: &Survey,
        limits: Limits,
        give_way: &mut dyn FnMut(),
    ) -> io::Result<()> {
        let lead = Lead::begin(self);
        let older = files.split_off(chosen.end);
        let merged = files.split_off(chosen.start);
        // The others are let go: they may be merged meanwhile, and a file that is open keeps its room.
        let mut hiding = Vec::new();
        for newer in files {
            if survey.hides_some(&newer, &merged)? {
                hiding.push(newer);
            }
        }
        let facts: Vec<_> = merged.iter().map(|file| file.facts).collect();
        let mut meanwhile = limits.up_to(facts.iter().map(|facts| facts.bytes).sum::<u64>() / 2);
        let mut look_up = |written| {
            if self.is_closing.load(Ordering::Relaxed) {
                return Err(io::ErrorKind::Interrupted.into());
            }
            if self.space().free < limits.free_min {
                return Err(io::ErrorKind::StorageFull.into());
            }
            // A merge within this one holds it up, too.
            let mut give_way = || {
                if lead.is_kept(written) {
                    give_way();
                }
            };
            give_way();
            let files = self.files_now();
            let newer = files[..place(&files, hiding.first().unwrap_or(&merged[0]))].iter();
            let newer: Vec<_> = newer.map(|file| Size { bytes: file.facts.bytes, garbage: 0 }).collect();
            let Some(chosen) = compaction::choose_alike(&newer, meanwhile) else { return Ok(()) };
            match self.merge(files, chosen, survey, meanwhile, &mut give_way) {
                // Hours of work are not given up for their sake: they wait.
                Err(error) if is_full(&error) || is_busy(&error) => {
                    meanwhile = meanwhile.up_to(0);
                    Ok(())
                }
                result => result,
            }
        };
        let (layers, extractor): (Vec<_>, _) =
            (merged.iter().map(|file| Layer::File(file)).collect(), self.config.prefixes);
        let older = Older { files: &older, extractor, may_read: true };
        let file = self.write_file(Newer::new(&hiding, extractor), &layers, older, &mut look_up)?;
        tracing::debug!(merged = ?facts, written = ?file.as_ref().map(|file| file.facts), "merged files of the state");
        self.change_files(0, |files| {
            let at = place(files, &merged[0]);
            drop(files.splice(at..at + merged.len(), file));
        })?;
        merged.iter().try_for_each(|merged| file::remove(&*self.disk, merged.number))
    }

    /// Not their version, which would keep its memtables for as long as a merge takes.
    fn files_now(&self) -> Vec<Arc<SortedFile>> {
        self.read().version.files.clone()
    }

    /// Without a bound where the disk does not tell.
    pub(super) fn space(&self) -> Space {
        self.disk.space().ok().flatten().unwrap_or(Space { free: u64::MAX, total: u64::MAX })
    }
}

/// It changes: flushes put new ones before it.
fn place(files: &[Arc<SortedFile>], wanted: &SortedFile) -> usize {
    files.iter().position(|file| file.number == wanted.number).expect("no merge removes a file that another one reads")
}
