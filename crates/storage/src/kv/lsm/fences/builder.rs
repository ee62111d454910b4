//! Tells fences off into leaves, as they are written or as an index is read.

use std::io;
use std::sync::Arc;

use super::leaf::push_fence;
use super::{Branch, Fences, LEAF_FENCES, LeafCache};
use crate::disk::DiskFile;
use crate::kv::lsm::key::head_of;
use crate::kv::lsm::section::Section;

pub(in crate::kv::lsm) struct FencesBuilder {
    fences: Fences,
    /// Of the last leaf, whose branch lacks its length and its sum.
    stored: Vec<u8>,
}

impl FencesBuilder {
    /// For blocks from the offset `blocks_from` on.
    pub(in crate::kv::lsm) fn new(
        number: u64,
        file: &Arc<dyn DiskFile>,
        cache: &Arc<LeafCache>,
        blocks_from: u64,
    ) -> Self {
        let (file, cache, heads, branches) = (Arc::clone(file), Arc::clone(cache), Vec::new(), Vec::new());
        let fences = Fences { number, file, cache, offset: 0, heads, branches, len: 0, blocks_end: blocks_from };
        Self { fences, stored: Vec::new() }
    }

    pub(in crate::kv::lsm) fn len(&self) -> usize {
        self.fences.len
    }

    /// Returns the fence as it has to be in the index.
    pub(in crate::kv::lsm) fn push(&mut self, key: &[u8], offset: u64, len: u32) -> &[u8] {
        if self.fences.len.is_multiple_of(LEAF_FENCES) {
            self.end_leaf();
            let Fences { heads, branches, blocks_end, .. } = &mut self.fences;
            let offset = branches.last().map_or(0, |last| last.offset + u64::from(last.len));
            heads.push(head_of(key));
            branches.push(Branch { from: key.into(), blocks_from: *blocks_end, offset, len: 0, crc: 0 });
        }
        self.fences.len += 1;
        self.fences.blocks_end = offset.saturating_add(len.into());
        let start = self.stored.len();
        push_fence(&mut self.stored, key, offset, len);
        &self.stored[start..]
    }

    /// They are in the file from `offset` on.
    pub(in crate::kv::lsm) fn finish(mut self, offset: u64) -> Fences {
        self.end_leaf();
        self.fences.offset = offset;
        // They stay for as long as the file does.
        self.fences.heads.shrink_to_fit();
        self.fences.branches.shrink_to_fit();
        self.fences
    }

    /// Their number, and then themselves.
    pub(in crate::kv::lsm) fn read(mut self, index: &mut Section<'_>) -> io::Result<Fences> {
        let (count, first) = (index.u64()?, index.offset());
        for _ in 0..count {
            let (offset, len, key_len) = (index.u64()?, index.u32()?, index.u32()? as usize);
            self.push(index.take(key_len)?, offset, len);
        }
        Ok(self.finish(first))
    }

    fn end_leaf(&mut self) {
        let Some(branch) = self.fences.branches.last_mut() else { return };
        (branch.len, branch.crc) = (self.stored.len() as u32, crc32c::crc32c(&self.stored));
        if let Some(branch) = self.fences.branches.last().filter(|_| self.fences.cache_has_room()) {
            self.fences.cache_leaf(branch, self.stored[..].into());
        }
        self.stored.clear();
    }
}
