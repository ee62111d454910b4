//! Single looks into a file, for who cares about its garbage. They read no large row, and put no block of rows into the cache.
//! Nor do they read a filter: a merge would do so for each row, and the blocks come in order.

use std::io;
use std::sync::Arc;

use super::SortedFile;
use crate::kv::lsm::block::Block;
use crate::kv::lsm::fences::Fence;
use crate::kv::lsm::layer::Span;
use crate::kv::lsm::prefix::Digest;

pub(in crate::kv::lsm) struct Probe<'a> {
    file: &'a SortedFile,
    /// The last one that was read, and its offset.
    block: Option<(u64, Arc<Block>)>,
    /// Between two deleted ranges, around the last key that was there.
    gap: Option<Span>,
}

/// What a file has at some place.
#[derive(PartialEq, Eq)]
pub(in crate::kv::lsm) enum Item {
    Value { key: Box<[u8]> },
    Deletion { key: Box<[u8]> },
    Range { start: Box<[u8]>, end: Box<[u8]> },
}

impl<'a> Probe<'a> {
    pub(in crate::kv::lsm) fn new(file: &'a SortedFile) -> Self {
        Self { file, block: None, gap: None }
    }

    /// A value or a deletion.
    pub(in crate::kv::lsm) fn has_row(&mut self, key: &[u8], digest: Digest) -> io::Result<bool> {
        if !self.file.summary.may_hold(digest) {
            return Ok(false);
        }
        match self.file.fence_of(key)? {
            Some(fence) => Ok(fence.is_large || self.block(&fence)?.find(key).is_some()),
            None => Ok(false),
        }
    }

    /// The deleted range in which the key is.
    pub(in crate::kv::lsm) fn range_around(&mut self, key: &[u8], prefix: Option<Digest>) -> io::Result<Option<Span>> {
        if !self.file.may_hide(prefix) || self.gap.as_ref().is_some_and(|gap| gap.holds(key)) {
            return Ok(None);
        }
        self.gap = Some(self.file.span(key)?);
        Ok(self.gap.take_if(|span| span.is_deleted))
    }

    /// What takes the byte at `offset`, were all of its block compressed alike. It is below [`SortedFile::blocks_end`].
    pub(in crate::kv::lsm) fn item_at(&mut self, offset: u64) -> io::Result<Item> {
        let is_row = offset < self.file.rows.blocks_end();
        let fences = if is_row { &self.file.rows } else { &self.file.ranges };
        let fence = fences.over(offset)?;
        if fence.is_large {
            return Ok(Item::Value { key: fence.key().into() });
        }
        Ok(match self.block(&fence)?.row_at(offset - fence.offset, fence.len.into()) {
            (key, None) => Item::Deletion { key: key.into() },
            (key, Some(_)) if is_row => Item::Value { key: key.into() },
            (start, Some(end)) => Item::Range { start: start.into(), end: end.into() },
        })
    }

    fn block(&mut self, fence: &Fence) -> io::Result<&Block> {
        let block = match self.block.take() {
            Some((offset, block)) if offset == fence.offset => block,
            _ => self.file.block(fence, false)?,
        };
        Ok(&self.block.insert((fence.offset, block)).1)
    }
}
