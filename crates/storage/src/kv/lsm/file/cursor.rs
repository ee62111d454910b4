//! A place among the rows or the deleted ranges of a file. It reads no block of which the fences tell enough.

use std::io;
use std::ops::Bound;
use std::sync::Arc;

use super::{LargeValue, SortedFile};
use crate::kv::KeyRange;
use crate::kv::lsm::block::Block;
use crate::kv::lsm::fences::Fences;
use crate::kv::lsm::layer::{Span, Value, Way};

pub(in crate::kv::lsm) struct FileCursor<'a> {
    file: &'a SortedFile,
    fences: &'a Fences,
    bounds: KeyRange<'a>,
    way: Way,
    at: At,
    fence: usize,
    row: usize,
}

/// The block with the current row.
enum At {
    Small(Arc<Block>),
    /// It is not read.
    Large,
    End,
}

impl At {
    fn rows(&self) -> usize {
        match self {
            Self::Small(block) => block.len(),
            Self::Large => 1,
            Self::End => 0,
        }
    }
}

impl<'a> FileCursor<'a> {
    pub(super) fn new(file: &'a SortedFile, fences: &'a Fences, bounds: KeyRange<'a>, way: Way) -> io::Result<Self> {
        let mut cursor = Self { file, fences, bounds, way, at: At::End, fence: 0, row: 0 };
        cursor.seek(if way == Way::Descending { bounds.1 } else { bounds.0 })?;
        Ok(cursor)
    }

    /// To the first row on its way from `edge` on.
    fn seek(&mut self, edge: Bound<&[u8]>) -> io::Result<()> {
        if self.way == Way::Descending { self.seek_back(edge) } else { self.seek_ahead(edge) }
    }

    fn seek_ahead(&mut self, start: Bound<&[u8]>) -> io::Result<()> {
        self.enter_ahead(match start {
            Bound::Included(key) | Bound::Excluded(key) => self.fences.of(key).unwrap_or(0),
            Bound::Unbounded => 0,
        })?;
        self.row = match &self.at {
            At::Small(block) => block.before(start),
            At::Large => usize::from(!is_from(&self.fences[self.fence].from, start)),
            At::End => return Ok(()),
        };
        if self.row == self.at.rows() { self.enter_ahead(self.fence + 1) } else { Ok(()) }
    }

    fn seek_back(&mut self, end: Bound<&[u8]>) -> io::Result<()> {
        self.enter_before(match end {
            Bound::Included(key) => self.fences.of(key).map_or(0, |fence| fence + 1),
            Bound::Excluded(key) => self.fences.before(key),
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
        let spares = fence.and_then(|fence| self.fences.get(fence)).is_some_and(|fence| span.holds(&fence.from));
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
            At::Large => {
                let fence = &self.fences[self.fence];
                (&*fence.from, Value::Large(LargeValue { file: self.file, fence }))
            }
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
        let is_wanted = self.fences.get(fence).is_some_and(|fence| is_until(&fence.from, self.bounds.1));
        self.row = 0;
        self.enter(is_wanted.then_some(fence))
    }

    /// To the last row of the block before this one, unless it ends before the bounds.
    fn enter_before(&mut self, fence: usize) -> io::Result<()> {
        let is_wanted = match (self.fences.get(fence), self.bounds.0) {
            (Some(fence), Bound::Included(start) | Bound::Excluded(start)) => *start < *fence.from,
            _ => true,
        };
        self.enter(fence.checked_sub(1).filter(|_| is_wanted))?;
        self.row = self.at.rows().saturating_sub(1);
        Ok(())
    }

    fn enter(&mut self, fence: Option<usize>) -> io::Result<()> {
        self.at = match fence.map(|fence| &self.fences[fence]) {
            Some(fence) if fence.is_large => At::Large,
            Some(fence) => At::Small(self.file.block(fence, self.way != Way::Bulk)?),
            None => At::End,
        };
        self.fence = fence.unwrap_or(self.fence);
        Ok(())
    }
}

fn is_from(key: &[u8], start: Bound<&[u8]>) -> bool {
    match start {
        Bound::Included(start) => key >= start,
        Bound::Excluded(start) => key > start,
        Bound::Unbounded => true,
    }
}

fn is_until(key: &[u8], end: Bound<&[u8]>) -> bool {
    match end {
        Bound::Included(end) => key <= end,
        Bound::Excluded(end) => key < end,
        Bound::Unbounded => true,
    }
}
