//! Garbage: what a file has that no read depends on. Those are rows that a newer file hides, and deletions of what no older
//! file has. Merges and their [survey](super::survey) both ask here, so that a merge gives back what it was chosen for.
//!
//! Only files count. What hides a row from memory is gone after a crash.

use std::io;
use std::ops::Bound;
use std::sync::Arc;

use super::file::{Probe, SortedFile};
use super::layer::{Span, Way};
use super::prefix::{Digest, PrefixExtractor};

/// Some of the files above those that are looked at. Asked for ascending keys, it reads no block twice.
pub(super) struct Newer<'a> {
    probes: Vec<Probe<'a>>,
    pub(super) extractor: PrefixExtractor,
    /// Of the last deleted range that has hidden a row, and most often hides the next.
    span: Option<Span>,
}

pub(super) enum Hidden<'a> {
    No,
    ByRow,
    Within(&'a Span),
}

impl<'a> Newer<'a> {
    pub(super) fn new(files: &'a [Arc<SortedFile>], extractor: PrefixExtractor) -> Self {
        Self { probes: files.iter().map(|file| Probe::new(file)).collect(), extractor, span: None }
    }

    /// Exact: a filter can spare a read here, but never cost a row.
    pub(super) fn hide(&mut self, key: &[u8], digest: Digest) -> io::Result<Hidden<'_>> {
        self.span.take_if(|span| !span.holds(key));
        if self.span.is_none() && !self.probes.is_empty() {
            let prefix = self.extractor.of_key(key);
            for probe in &mut self.probes {
                if probe.has_row(key, digest)? {
                    return Ok(Hidden::ByRow);
                }
                self.span = probe.range_around(key, prefix)?;
                if self.span.is_some() {
                    break;
                }
            }
        }
        Ok(self.span.as_ref().map_or(Hidden::No, Hidden::Within))
    }
}

/// All files below those that are looked at. Where it errs, a deletion stays that could have gone.
#[derive(Clone, Copy)]
pub(super) struct Older<'a> {
    pub(super) files: &'a [Arc<SortedFile>],
    pub(super) extractor: PrefixExtractor,
    /// A flush does not: writes may be waiting for it, and its failure ends the node.
    pub(super) may_read: bool,
}

impl Older<'_> {
    /// A row with the key, or any with the prefix.
    pub(super) fn may_hold(self, digest: Digest) -> io::Result<bool> {
        // Retention removes what the oldest has.
        for file in self.files.iter().rev() {
            if if self.may_read { file.summary.ask(digest)? } else { file.summary.may_hold(digest) } {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Any row in `start <= key < end`.
    pub(super) fn may_hold_between(self, start: &[u8], end: &[u8]) -> io::Result<bool> {
        let bounds = (Bound::Included(start), Bound::Excluded(end));
        if let Some(prefix) = self.extractor.of_range(bounds) {
            return self.may_hold(prefix);
        }
        // Such ranges are rare, and worth a read: a file that has one is asked by every scan.
        for file in self.files {
            if !self.may_read || file.rows(bounds, Way::Bulk)?.row().is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
