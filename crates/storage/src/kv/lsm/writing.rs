//! Makes one sorted file of several layers, for a flush or a merge: its rows, then its fronts, then its outline.

use std::io;
use std::ops::Bound;
use std::sync::Arc;

use super::file::{self, SortedFile, Writer, file_name, outline};
use super::garbage::{Hidden, Newer, Older};
use super::layer::{Layer, Merge, Value, Way, join_ranges};
use super::{Shared, lock};
use crate::disk::{DiskFile, OpenMode};

/// Of rows, between two looks of a merge at what goes on around it.
pub(super) const LOOK_UP_BYTES: usize = 1 << 20;

/// Is told now and then how many bytes are written. Its error ends the work.
type LookUp<'a> = &'a mut dyn FnMut(u64) -> io::Result<()>;

impl Shared {
    /// Writes what the layers say, without their [`garbage`](super::garbage). `None` if nothing is left of them.
    pub(super) fn write_file(
        &self,
        newer: Newer<'_>,
        layers: &[Layer<'_>],
        older: Older<'_>,
        look_up: LookUp<'_>,
    ) -> io::Result<Option<Arc<SortedFile>>> {
        let number = self.next_number();
        let write = || {
            let Some(mut file) = self.write_rows(number, newer, layers, &older, look_up)? else { return Ok(None) };
            if older.may_read {
                self.find_fronts(&mut file, layers, older.files, look_up)?;
            }
            outline::write(&*self.disk, &file, &self.caches, self.config.prefixes)?;
            Ok(Some(Arc::new(file)))
        };
        let written = write();
        if !matches!(written, Ok(Some(_)))
            && let Err(error) = file::remove(&*self.disk, number)
        {
            // Removed at the next start.
            tracing::warn!(%error, file = file_name(number), "an unfinished file of the state could not be removed");
        }
        written
    }

    fn write_rows(
        &self,
        number: u64,
        mut newer: Newer<'_>,
        layers: &[Layer<'_>],
        older: &Older<'_>,
        look_up: LookUp<'_>,
    ) -> io::Result<Option<SortedFile>> {
        let (extractor, scratch) = (self.config.prefixes, || self.scratch_file());
        let mut writer = Writer::create(&*self.disk, number, &self.caches, &scratch, extractor)?;
        let mut merge = Merge::new(layers.iter().copied(), (Bound::Unbounded, Bound::Unbounded), Way::Bulk)?;
        let mut bytes = 0;
        while merge.advance()? {
            let Some((key, value)) = merge.row() else { break };
            bytes += key.len() + value.bytes();
            if bytes >= LOOK_UP_BYTES {
                bytes = 0;
                look_up(writer.bytes())?;
            }
            let digest = extractor.digest(key);
            if matches!(value, Value::Deleted) && !older.may_hold(digest)? {
                continue;
            }
            match newer.hide(key, digest)? {
                Hidden::No => writer.add(key, digest, value)?,
                Hidden::ByRow => {}
                Hidden::Within(span) => merge.pass(span)?,
            }
        }
        if !older.files.is_empty() {
            join_ranges(layers.iter().copied(), |start, end| {
                if older.may_hold_between(start, end)? { writer.add_range(start, end) } else { Ok(()) }
            })?;
        }
        writer.finish()
    }

    /// Of the file that was made of `layers`.
    fn find_fronts(
        &self,
        file: &mut SortedFile,
        layers: &[Layer<'_>],
        older: &[Arc<SortedFile>],
        look_up: LookUp<'_>,
    ) -> io::Result<()> {
        let Some(timelines) = &mut file.timelines else { return Ok(()) };
        let all: Vec<_> = layers.iter().copied().chain(older.iter().map(|file| Layer::File(file))).collect();
        let bytes = file.facts.bytes;
        timelines.find_fronts(self.config.front_deletions_min, &all, self.config.prefixes, || look_up(bytes))
    }

    fn next_number(&self) -> u64 {
        let mut files = lock(&self.files);
        files.last_number += 1;
        files.last_number
    }

    /// It has a name only for a moment. After a crash that is one of an unfinished file, which any version removes.
    fn scratch_file(&self) -> io::Result<Arc<dyn DiskFile>> {
        let name = file_name(self.next_number());
        let file = self.disk.open(&name, OpenMode::CreateNew)?;
        self.disk.remove(&name)?;
        Ok(file)
    }
}
