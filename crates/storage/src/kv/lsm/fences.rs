//! Where the blocks of a file begin.
//!
//! A large file has more fences than the processor's cache holds, and each step of a search would wait for memory twice: for the
//! fence, and for its key. So the heads of the keys lie side by side, and only fences with the wanted one are looked at.

use std::ops::Deref;

use super::key::{head_of, shared_bytes};

/// `from` is behind all keys before the block, and not behind its first.
pub(super) struct Fence {
    pub(super) from: Box<[u8]>,
    pub(super) offset: u64,
    pub(super) len: u32,
    /// The block is one large row, whose key is `from`.
    pub(super) is_large: bool,
}

impl Fence {
    pub(super) fn end(&self) -> u64 {
        self.offset.saturating_add(self.len.into())
    }

    pub(super) fn may_hold(&self, key: &[u8]) -> bool {
        !self.is_large || *self.from == *key
    }
}

/// Ascending.
#[derive(Default)]
pub(super) struct Fences {
    heads: Vec<u64>,
    all: Vec<Fence>,
}

impl Fences {
    pub(super) fn push(&mut self, fence: Fence) {
        self.heads.push(head_of(&fence.from));
        self.all.push(fence);
    }

    /// They stay for as long as the file does, and should not keep room for more.
    pub(super) fn finish(mut self) -> Self {
        self.heads.shrink_to_fit();
        self.all.shrink_to_fit();
        self
    }

    /// The block in which the key is, if it is in any.
    pub(super) fn of(&self, key: &[u8]) -> Option<usize> {
        self.count(key, |from| from <= key).checked_sub(1)
    }

    /// How many blocks begin before the key.
    pub(super) fn before(&self, key: &[u8]) -> usize {
        self.count(key, |from| from < key)
    }

    fn count(&self, key: &[u8], is_counted: impl Fn(&[u8]) -> bool) -> usize {
        let wanted = head_of(key);
        let start = self.heads.partition_point(|head| *head < wanted);
        // From the very beginning again: the same steps, which are in the cache by now.
        let end = self.heads.partition_point(|head| *head <= wanted);
        start + self.all[start..end].partition_point(|fence| is_counted(&fence.from))
    }
}

impl Deref for Fences {
    type Target = [Fence];

    fn deref(&self) -> &[Fence] {
        &self.all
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

    /// Shorter and longer than a head, and with the zeros that short ones are filled with.
    fn key() -> impl Strategy<Value = Vec<u8>> {
        let ends = proptest::collection::vec(prop_oneof![Just(0), Just(7), Just(255)], 0..5);
        (prop_oneof![Just(0), Just(6), Just(8)], ends).prop_map(|(common, end)| [vec![7; common], end].concat())
    }

    proptest! {
        #[test]
        fn heads_lead_where_whole_keys_do(keys in proptest::collection::btree_set(key(), 0..40), other in key()) {
            let mut fences = Fences::default();
            keys.iter().for_each(|key| fences.push(Fence { from: key[..].into(), offset: 0, len: 0, is_large: false }));
            for key in keys.iter().chain([&other]) {
                prop_assert_eq!(fences.before(key), keys.iter().filter(|from| *from < key).count());
                prop_assert_eq!(fences.of(key), keys.iter().rposition(|from| from <= key));
            }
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
