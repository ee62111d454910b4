//! What memory holds of a file, kept in a small one beside it. A start reads that instead of the index, which has a thirtieth
//! of a file of small rows. See `docs/rfd/0071-outlines.md`.
//!
//! ```text
//! kind u64 | footer of its file | rows u64 | fences of rows | fences of ranges | summary | timelines | footer
//! ```
//! It is derived data: one that is missing, damaged or of another file is made again from the index, without its timelines.
//! Older versions leave it alone.

use std::io;
use std::sync::Arc;

use base::Reached;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::footer::Footer;
use super::output::{Index, Output};
use super::summary::Summary;
use super::{Caches, Facts, SortedFile};
use crate::disk::{Disk, DiskFile, OpenMode};
use crate::kv::lsm::fences::Fences;
use crate::kv::lsm::prefix::PrefixExtractor;
use crate::kv::lsm::section::{Section, ensure};
use crate::kv::lsm::timelines::Timelines;
use crate::kv::lsm::{is_busy, is_full};

pub(in crate::kv::lsm) const SUFFIX: &str = ".outline";
/// To be changed with anything that is in one, or with what that means: the fences of a leaf, the bytes of a page of a filter.
const FORMAT: u32 = 2;

fn name(number: u64) -> String {
    format!("{number:016x}{SUFFIX}")
}

/// Of all that decides what memory holds.
fn kind(caches: &Caches, extractor: PrefixExtractor) -> u64 {
    xxh3_64_with_seed(format!("{} {}", extractor.name, caches.filter_bytes_max).as_bytes(), FORMAT.into())
}

/// Of the file with this number and footer. `None`: it has none that is of use.
pub(super) fn read(
    disk: &dyn Disk,
    (number, file, footer): (u64, &Arc<dyn DiskFile>, Footer),
    caches: &Caches,
    extractor: PrefixExtractor,
) -> Option<SortedFile> {
    let read = || {
        let stored = disk.open(&name(number), OpenMode::Existing)?;
        let own = Footer::read(&*stored)?;
        let mut outline = Section::new(&*stored, own.index());
        ensure(outline.u64()? == kind(caches, extractor) && outline.array()? == footer.to_bytes())?;
        let facts = Facts { bytes: footer.file_bytes(), rows: outline.u64()? };
        let mut fences = || Fences::of_outline(number, file, &caches.leaves, &mut outline);
        let (rows, ranges) = (fences()?, fences()?);
        let summary = Summary::of_outline(caches.home(number, file), &mut outline)?;
        let timelines = Timelines::of_outline(&mut outline)?;
        outline.check(own.crc)?;
        rows.cache_first_leaves()?;
        ranges.cache_first_leaves()?;
        let (file, cache) = (Arc::clone(file), Arc::clone(&caches.blocks));
        Reached::OutlineRead.note();
        io::Result::Ok(SortedFile { number, facts, footer, file, cache, rows, ranges, summary, timelines })
    };
    // If it is the disk that fails, the index will say so.
    read().inspect_err(|error| tracing::info!(%error, file = name(number), "no outline, a whole index is read")).ok()
}

/// In the place of any that is there, if the file is to have one. It does without where room or handles are short.
pub(in crate::kv::lsm) fn write(
    disk: &dyn Disk,
    file: &SortedFile,
    caches: &Caches,
    extractor: PrefixExtractor,
) -> io::Result<()> {
    let Some(outline_summary) = file.summary.outliner().filter(|_| caches.outlines(file.footer)) else { return Ok(()) };
    let write = || {
        remove(disk, file.number)?;
        let mut out = Output::new(disk.open(&name(file.number), OpenMode::CreateNew)?);
        let mut outline = Index::new(&mut out);
        outline.put(&kind(caches, extractor).to_le_bytes())?;
        outline.put(&file.footer.to_bytes())?;
        outline.put(&file.facts.rows.to_le_bytes())?;
        let mut put = |bytes: &[u8]| outline.put(bytes);
        file.rows.outline(&mut put)?;
        file.ranges.outline(&mut put)?;
        outline_summary(&mut put)?;
        Timelines::outline(file.timelines.as_ref(), &mut put)?;
        outline.put_footer()?;
        out.finish().map(drop)
    };
    match write() {
        Err(error) if is_full(&error) || is_busy(&error) => {
            tracing::warn!(%error, file = name(file.number), "an outline cannot be written, the next start reads a whole index");
            remove(disk, file.number)
        }
        result => result,
    }
}

/// If there is one.
pub(super) fn remove(disk: &dyn Disk, number: u64) -> io::Result<()> {
    match disk.remove(&name(number)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
