//! Neighbouring fences, as they are in the index of a file.
//!
//! ```text
//! offset of the block u64 | its length u32 | length of the key u32 | key
//! ```

use std::sync::Arc;

use bytes::Buf as _;

use super::LEAF_FENCES;

const HEADER_BYTES: usize = 16;

pub(in crate::kv::lsm) struct Leaf {
    stored: Box<[u8]>,
    /// Of the fences in it.
    starts: Vec<u32>,
    /// Where the blocks before its own end.
    blocks_from: u64,
}

/// Where a block is.
pub(in crate::kv::lsm) struct Fence {
    leaf: Arc<Leaf>,
    start: u32,
    pub(in crate::kv::lsm) offset: u64,
    pub(in crate::kv::lsm) len: u32,
    /// The block is one large row, whose key is that of the fence.
    pub(in crate::kv::lsm) is_large: bool,
}

impl Fence {
    /// It is behind all keys before the block, and not behind its first.
    pub(in crate::kv::lsm) fn key(&self) -> &[u8] {
        self.leaf.key(self.start)
    }

    pub(in crate::kv::lsm) fn may_hold(&self, key: &[u8]) -> bool {
        !self.is_large || self.key() == key
    }
}

impl Leaf {
    /// Of bytes that [`push_fence`] has made.
    pub(super) fn new(stored: Box<[u8]>, blocks_from: u64) -> Self {
        let (mut leaf, mut start) = (Self { stored, starts: Vec::with_capacity(LEAF_FENCES), blocks_from }, 0);
        while start < leaf.stored.len() {
            leaf.starts.push(start as u32);
            start += HEADER_BYTES + leaf.key(start as u32).len();
        }
        leaf
    }

    /// What it takes in memory.
    pub(super) fn bytes(&self) -> usize {
        size_of::<Self>() + self.stored.len() + self.starts.capacity() * size_of::<u32>()
    }

    pub(super) fn fence(self: Arc<Self>, at: usize) -> Fence {
        let start = self.starts[at];
        let (offset, len) = self.block(start);
        let last_end = at.checked_sub(1).map_or(self.blocks_from, |last| self.block_end(self.starts[last]));
        Fence { leaf: self, start, offset, len, is_large: offset > last_end }
    }

    /// How many of the first keys are such.
    pub(super) fn count(&self, is_counted: impl Fn(&[u8]) -> bool) -> usize {
        self.starts.partition_point(|start| is_counted(self.key(*start)))
    }

    /// How many blocks lie wholly before this byte of the file.
    pub(super) fn ended_by(&self, offset: u64) -> usize {
        self.starts.partition_point(|start| self.block_end(*start) <= offset)
    }

    fn key(&self, start: u32) -> &[u8] {
        let mut fields = &self.stored[start as usize + HEADER_BYTES - size_of::<u32>()..];
        let len = fields.get_u32_le();
        &fields[..len as usize]
    }

    fn block(&self, start: u32) -> (u64, u32) {
        let mut fields = &self.stored[start as usize..];
        (fields.get_u64_le(), fields.get_u32_le())
    }

    fn block_end(&self, start: u32) -> u64 {
        let (offset, len) = self.block(start);
        offset + u64::from(len)
    }
}

pub(super) fn push_fence(stored: &mut Vec<u8>, key: &[u8], offset: u64, len: u32) {
    stored.extend_from_slice(&offset.to_le_bytes());
    stored.extend_from_slice(&len.to_le_bytes());
    stored.extend_from_slice(&(key.len() as u32).to_le_bytes());
    stored.extend_from_slice(key);
}
