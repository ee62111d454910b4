//! A place among the rows or the deleted ranges of a file. It reads no block of which the fences tell enough.

use std::io;
use std::ops::Bound;
use std::sync::Arc;

use super::{LargeValue, SortedFile};
use crate::kv::KeyRange;
use crate::kv::lsm::block::Block;
use crate::kv::lsm::fences::{Fence, Fences};
use crate::kv::lsm::key::{is_from, is_until};
use crate::kv::lsm::layer::{Span, Value, Way};

pub(in crate::kv::lsm) struct FileCursor<'a> {
    file: &'a SortedFile,
    fences: &'a Fences,
    bounds: KeyRange<'a>,
    way: Way,
    at: At,
    fence: usize,
    row: usize,
    /// The far end of the next block on its way, once it was asked for: each deleted row does.
    beyond: Option<Fence>,
}

/// The block with the current row.
enum At {
    Small(Arc<Block>),
    /// It is not read.
    Large(Fence),
    End,
}

impl At {
    fn rows(&self) -> usize {
        match self {
            Self::Small(block) => block.len(),
            Self::Large(_) => 1,
            Self::End => 0,
        }
    }
}

impl<'a> FileCursor<'a> {
    /// At the first row on its way from `edge` on, which is within the bounds.
    pub(super) fn new(
        file: &'a SortedFile,
        fences: &'a Fences,
        bounds: KeyRange<'a>,
        way: Way,
        edge: Bound<&[u8]>,
    ) -> io::Result<Self> {
        let mut cursor = Self { file, fences, bounds, way, at: At::End, fence: 0, row: 0, beyond: None };
        cursor.seek(edge)?;
        Ok(cursor)
    }

    /// To the first row on its way from `edge` on.
    fn seek(&mut self, edge: Bound<&[u8]>) -> io::Result<()> {
        if self.way == Way::Descending { self.seek_back(edge) } else { self.seek_ahead(edge) }
    }

    fn seek_ahead(&mut self, start: Bound<&[u8]>) -> io::Result<()> {
        self.enter_ahead(match start {
            Bound::Included(key) | Bound::Excluded(key) => self.fences.of(key)?.unwrap_or(0),
            Bound::Unbounded => 0,
        })?;
        self.row = match &self.at {
            At::Small(block) => block.before(start),
            At::Large(fence) => usize::from(!is_from(fence.key(), start)),
            At::End => return Ok(()),
        };
        if self.row == self.at.rows() { self.enter_ahead(self.fence + 1) } else { Ok(()) }
    }

    fn seek_back(&mut self, end: Bound<&[u8]>) -> io::Result<()> {
        self.enter_before(match end {
            Bound::Included(key) => self.fences.of(key)?.map_or(0, |fence| fence + 1),
            Bound::Excluded(key) => self.fences.before(key)?,
            Bound::Unbounded => self.fences.len(),
        })?;
        let At::Small(block) = &self.at else { return Ok(()) };
        self.row = block.until(end);
        self.advance()
    }

    /// Leaves a row that is within the span; and all others that are, if that spares a block.
    pub(in crate::kv::lsm) fn pass(&mut self, span: &Span) -> io::Result<()> {
        let (fence, edge) = match self.way {
            Way::Descending => (self.fence.checked_sub(1), span.from.as_deref().map(Bound::Excluded)),
            Way::Ascending | Way::Bulk => (Some(self.fence + 2), span.until.as_deref().map(Bound::Included)),
        };
        if let (None, Some(fence)) = (&self.beyond, fence) {
            self.beyond = self.fences.get(fence)?;
        }
        let spares = self.beyond.as_ref().is_some_and(|fence| span.holds(fence.key()));
        match edge {
            Some(edge) if spares => self.seek(edge),
            _ => self.advance(),
        }
    }

    pub(in crate::kv::lsm) fn row(&self) -> Option<(&[u8], Value<'_>)> {
        let (key, value) = match &self.at {
            At::Small(block) => {
                let (key, value) = block.row(self.row);
                (key, value.into())
            }
            At::Large(fence) => (fence.key(), Value::Large(LargeValue { file: self.file, fence })),
            At::End => return None,
        };
        let is_within =
            if self.way == Way::Descending { is_from(key, self.bounds.0) } else { is_until(key, self.bounds.1) };
        is_within.then_some((key, value))
    }

    pub(in crate::kv::lsm) fn advance(&mut self) -> io::Result<()> {
        match self.way {
            _ if matches!(self.at, At::End) => {}
            Way::Descending if self.row == 0 => return self.enter_before(self.fence),
            Way::Descending => self.row -= 1,
            Way::Ascending | Way::Bulk if self.row + 1 == self.at.rows() => return self.enter_ahead(self.fence + 1),
            Way::Ascending | Way::Bulk => self.row += 1,
        }
        Ok(())
    }

    /// To the first row of this block, unless it begins behind the bounds.
    fn enter_ahead(&mut self, fence: usize) -> io::Result<()> {
        let wanted = self.fences.get(fence)?.filter(|fence| is_until(fence.key(), self.bounds.1));
        (self.fence, self.row) = (fence, 0);
        self.enter(wanted)
    }

    /// To the last row of the block before this one, unless it ends before the bounds.
    fn enter_before(&mut self, fence: usize) -> io::Result<()> {
        let is_wanted = match (self.fences.get(fence)?, self.bounds.0) {
            (Some(fence), Bound::Included(start) | Bound::Excluded(start)) => start < fence.key(),
            _ => true,
        };
        self.fence = fence.saturating_sub(1);
        self.enter(if is_wanted && fence > 0 { self.fences.get(self.fence)? } else { None })?;
        self.row = self.at.rows().saturating_sub(1);
        Ok(())
    }

    fn enter(&mut self, fence: Option<Fence>) -> io::Result<()> {
        self.at = match fence {
            Some(fence) if fence.is_large => At::Large(fence),
            Some(fence) => At::Small(self.file.block(&fence, self.way != Way::Bulk)?),
            None => At::End,
        };
        self.beyond = None;
        Ok(())
    }
}
