//! Where the blocks of a file begin.
//!
//! Fences grow with the bytes that are stored, so they stay in the file, and are read in *leaves* through a cache. Only
//! where each leaf begins is always in memory. The file knows nothing of leaves: they are told off when it is written, or when its index is read.
//! See `docs/rfd/0043-fences.md`.

mod builder;
mod leaf;
mod outline;

use std::io;
use std::sync::Arc;

use quick_cache::sync::Cache;
use quick_cache::{OptionsBuilder, Weighter};

pub(super) use self::builder::FencesBuilder;
pub(super) use self::leaf::Fence;
use self::leaf::Leaf;
use super::file::damaged;
use super::key::{head_of, shared_bytes};
use crate::disk::DiskFile;

/// In each leaf but the last. With usual keys they have less than a page of the device.
const LEAF_FENCES: usize = 32;
const LEAF_BYTES_USUAL: usize = 3 << 10;

/// By the number of the file and [`Branch::blocks_from`].
pub(super) type LeafCache = Cache<(u64, u64), Arc<Leaf>, LeafWeight>;

/// Not split by cores, as is usual: on a large machine each part would hold only a few leaves of long keys.
pub(super) fn leaf_cache(bytes: u64) -> Arc<LeafCache> {
    let leaves = bytes as usize / LEAF_BYTES_USUAL;
    let options = OptionsBuilder::new().shards(1).estimated_items_capacity(leaves).weight_capacity(bytes).build();
    Arc::new(Cache::with_options(
        options.expect("both capacities are given"),
        LeafWeight,
        Default::default(),
        Default::default(),
    ))
}

#[derive(Clone)]
pub(super) struct LeafWeight;

impl Weighter<(u64, u64), Arc<Leaf>> for LeafWeight {
    fn weight(&self, _: &(u64, u64), leaf: &Arc<Leaf>) -> u64 {
        leaf.bytes() as u64
    }
}

/// What is known of a leaf without reading it.
struct Branch {
    /// Of its first fence.
    from: Box<[u8]>,
    /// Where the blocks before its own end.
    blocks_from: u64,
    /// From the first leaf on.
    offset: u64,
    len: u32,
    crc: u32,
}

/// Ascending.
pub(super) struct Fences {
    number: u64,
    file: Arc<dyn DiskFile>,
    cache: Arc<LeafCache>,
    /// Of the first leaf, in the file.
    offset: u64,
    /// Of the keys of the branches, side by side: else each step of a search would wait for memory twice.
    heads: Vec<u64>,
    branches: Vec<Branch>,
    len: usize,
    blocks_end: u64,
}

impl Fences {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The offset behind the last block; without any, where the first would be.
    pub(super) fn blocks_end(&self) -> u64 {
        self.blocks_end
    }

    pub(super) fn get(&self, at: usize) -> io::Result<Option<Fence>> {
        (at < self.len).then(|| self.at(at)).transpose()
    }

    /// One that is there.
    pub(super) fn at(&self, at: usize) -> io::Result<Fence> {
        Ok(self.leaf(at / LEAF_FENCES)?.fence(at % LEAF_FENCES))
    }

    /// The block in which the key is, if it is in any.
    pub(super) fn of(&self, key: &[u8]) -> io::Result<Option<usize>> {
        Ok(self.count(key, |from| from <= key)?.checked_sub(1))
    }

    /// How many blocks begin before the key.
    pub(super) fn before(&self, key: &[u8]) -> io::Result<usize> {
        self.count(key, |from| from < key)
    }

    /// Of the block that takes this byte of the file, or whose gap does. There is one.
    pub(super) fn over(&self, offset: u64) -> io::Result<Fence> {
        let leaf = self.leaf(self.branches.partition_point(|branch| branch.blocks_from <= offset) - 1)?;
        let at = leaf.ended_by(offset);
        Ok(leaf.fence(at))
    }

    /// Asks the device for the leaf at which a read from this key on begins. False if there is no need.
    pub(super) fn read_ahead(&self, key: &[u8]) -> bool {
        let branch = self.branches.get(self.count_leaves(key, |from| from <= key).saturating_sub(1));
        let Some(branch) = branch.filter(|branch| !self.cache.contains_key(&self.place(branch))) else { return false };
        self.file.read_ahead(self.offset + branch.offset, branch.len.into());
        true
    }

    fn count(&self, key: &[u8], is_counted: impl Fn(&[u8]) -> bool) -> io::Result<usize> {
        let Some(last) = self.count_leaves(key, &is_counted).checked_sub(1) else { return Ok(0) };
        Ok(last * LEAF_FENCES + self.leaf(last)?.count(is_counted))
    }

    fn count_leaves(&self, key: &[u8], is_counted: impl Fn(&[u8]) -> bool) -> usize {
        let wanted = head_of(key);
        let start = self.heads.partition_point(|head| *head < wanted);
        // From the very beginning again: the same steps, which are in the processor's cache by now.
        let end = self.heads.partition_point(|head| *head <= wanted);
        start + self.branches[start..end].partition_point(|branch| is_counted(&branch.from))
    }

    fn leaf(&self, at: usize) -> io::Result<Arc<Leaf>> {
        let branch = &self.branches[at];
        if let Some(leaf) = self.cache.get(&self.place(branch)) {
            return Ok(leaf);
        }
        let (offset, mut stored) = (self.offset + branch.offset, vec![0; branch.len as usize]);
        if self.file.read_at(offset, &mut stored)? < stored.len() || crc32c::crc32c(&stored) != branch.crc {
            return Err(damaged(self.number, &format!("its index at {offset} does not check out")));
        }
        Ok(self.cache_leaf(branch, stored.into()))
    }

    fn cache_leaf(&self, branch: &Branch, stored: Box<[u8]>) -> Arc<Leaf> {
        let leaf = Arc::new(Leaf::new(stored, branch.blocks_from));
        self.cache.insert(self.place(branch), Arc::clone(&leaf));
        leaf
    }

    /// For leaves that nobody has asked for. So a small store never reads one, and in a large one no new file drives out those that are in use.
    fn cache_has_room(&self) -> bool {
        self.cache.weight() < self.cache.capacity() / 2
    }

    fn place(&self, branch: &Branch) -> (u64, u64) {
        (self.number, branch.blocks_from)
    }
}

impl Drop for Fences {
    /// Or the cache of even a small store would fill up, with the leaves of files that are gone.
    fn drop(&mut self) {
        self.cache.retain(|(number, _), _| *number != self.number);
    }
}

/// The shortest key that is behind `last` and not behind `next`.
pub(super) fn separator<'a>(last: &[u8], next: &'a [u8]) -> &'a [u8] {
    &next[..next.len().min(shared_bytes(last, next) + 1)]
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{Disk as _, MemoryDisk, OpenMode};

    /// Shorter and longer than a head, and with the zeros that short ones are filled with.
    fn key() -> impl Strategy<Value = Vec<u8>> {
        let ends = proptest::collection::vec(prop_oneof![Just(0), Just(7), Just(255)], 0..5);
        (prop_oneof![Just(0), Just(6), Just(8)], ends).prop_map(|(common, end)| [vec![7; common], end].concat())
    }

    /// Each block has ten bytes, of which the first is a gap if it is large.
    fn written(blocks: &[(Vec<u8>, bool)], cache: &Arc<LeafCache>) -> Fences {
        let file = MemoryDisk::new().open("file", OpenMode::CreateNew).unwrap();
        let (mut builder, mut stored) = (FencesBuilder::new(1, &file, cache, 0), Vec::new());
        for (at, (key, is_large)) in (0..).zip(blocks) {
            stored.extend(builder.push(key, 10 * at + u64::from(*is_large), 10 - u32::from(*is_large)));
        }
        file.write_at(77, &stored).unwrap();
        builder.finish(77)
    }

    proptest! {
        #[test]
        fn leaves_lead_where_whole_keys_do(
            blocks in proptest::collection::btree_map(key(), any::<bool>(), 0..=3 * LEAF_FENCES),
            other in key(),
            cache_bytes in prop_oneof![Just(0), Just(2_000), Just(1 << 20)],
        ) {
            let (blocks, cache) = (Vec::from_iter(blocks), leaf_cache(cache_bytes));
            let (fences, keys) = (written(&blocks, &cache), || blocks.iter().map(|(key, _)| key));
            for key in keys().chain([&other]) {
                prop_assert_eq!(fences.before(key)?, keys().filter(|from| *from < key).count());
                prop_assert_eq!(fences.of(key)?, keys().rposition(|from| from <= key));
            }
            for (at, block) in blocks.iter().enumerate() {
                for fence in [fences.at(at)?, fences.over(10 * at as u64)?, fences.over(10 * at as u64 + 9)?] {
                    prop_assert_eq!(&(fence.key().to_vec(), fence.is_large), block);
                }
            }
            prop_assert!(fences.get(blocks.len())?.is_none() && cache.weight() <= cache_bytes);
            drop(fences);
            prop_assert!(cache.is_empty());
        }
    }

    #[test]
    fn separators_lie_between() {
        for (last, next, expected) in [("", "abc", "a"), ("abb", "abc", "abc"), ("ab", "abcd", "abc"), ("a", "b", "b")]
        {
            assert_eq!(separator(last.as_bytes(), next.as_bytes()), expected.as_bytes());
        }
    }
}
