//! What rows in memory and in files have in common.

use std::ops::Bound;

/// A key and its value, `None` for a deletion.
pub(super) type Row<'a> = (&'a [u8], Option<&'a [u8]>);

/// The first bytes of a key as a number. Keys with different ones are in their order, and need not be looked at.
pub(super) fn head_of(key: &[u8]) -> u64 {
    u64::from_be_bytes(key.first_chunk().copied().unwrap_or_else(|| {
        let mut head = [0; 8];
        head[..key.len()].copy_from_slice(key);
        head
    }))
}

/// Of the beginnings of both.
pub(super) fn shared_bytes(one: &[u8], other: &[u8]) -> usize {
    const WORD_BYTES: usize = 8;
    let words = one.as_chunks::<WORD_BYTES>().0.iter().zip(other.as_chunks::<WORD_BYTES>().0);
    let whole = WORD_BYTES * words.take_while(|(one, other)| one == other).count();
    whole + one[whole..].iter().zip(&other[whole..]).take_while(|(one, other)| one == other).count()
}

pub(super) fn is_from(key: &[u8], start: Bound<&[u8]>) -> bool {
    match start {
        Bound::Included(start) => key >= start,
        Bound::Excluded(start) => key > start,
        Bound::Unbounded => true,
    }
}

pub(super) fn is_until(key: &[u8], end: Bound<&[u8]>) -> bool {
    match end {
        Bound::Included(end) => key <= end,
        Bound::Excluded(end) => key < end,
        Bound::Unbounded => true,
    }
}
