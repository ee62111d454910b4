//! The branches of [`Fences`] in the outline of their file.
//!
//! ```text
//! offset of the first leaf u64 | fences u64 | end of the blocks u64
//! each branch: where the blocks before its own end u64 | length u32 | crc32c u32 | length of the key u32 | key
//! ```

use std::io;
use std::sync::Arc;

use super::{Branch, Fences, LEAF_FENCES, LeafCache};
use crate::disk::DiskFile;
use crate::kv::lsm::key::head_of;
use crate::kv::lsm::section::{Put, Section, ensure};

impl Fences {
    pub(in crate::kv::lsm) fn outline(&self, put: Put<'_>) -> io::Result<()> {
        put([self.offset, self.len as u64, self.blocks_end].map(u64::to_le_bytes).as_flattened())?;
        self.branches.iter().try_for_each(|Branch { from, blocks_from, len, crc, .. }| {
            put(&blocks_from.to_le_bytes())?;
            put([*len, *crc, from.len() as u32].map(u32::to_le_bytes).as_flattened())?;
            put(from)
        })
    }

    pub(in crate::kv::lsm) fn of_outline(
        number: u64,
        file: &Arc<dyn DiskFile>,
        cache: &Arc<LeafCache>,
        outline: &mut Section<'_>,
    ) -> io::Result<Self> {
        let (offset, len, blocks_end) = (outline.u64()?, outline.u64()? as usize, outline.u64()?);
        let (mut branches, mut leaves_bytes) = (Vec::new(), 0);
        for _ in 0..len.div_ceil(LEAF_FENCES) {
            let (blocks_from, len, crc, key_len) = (outline.u64()?, outline.u32()?, outline.u32()?, outline.u32()?);
            let from = outline.take(key_len as usize)?.into();
            branches.push(Branch { from, blocks_from, offset: leaves_bytes, len, crc });
            leaves_bytes += u64::from(len);
        }
        branches.shrink_to_fit();
        let heads = branches.iter().map(|branch| head_of(&branch.from)).collect();
        Ok(Self { number, file: Arc::clone(file), cache: Arc::clone(cache), offset, heads, branches, len, blocks_end })
    }

    /// Those that would be there had the whole index been read. A new leader wants most of them, one read each.
    pub(in crate::kv::lsm) fn cache_first_leaves(&self) -> io::Result<()> {
        let bytes = self.branches.last().map_or(0, |last| last.offset + u64::from(last.len));
        let mut leaves = Section::new(&*self.file, self.offset..self.offset + bytes);
        for branch in self.branches.iter().take_while(|_| self.cache_has_room()) {
            let stored = leaves.take(branch.len as usize)?;
            ensure(crc32c::crc32c(stored) == branch.crc)?;
            self.cache_leaf(branch, stored.into());
        }
        Ok(())
    }
}
