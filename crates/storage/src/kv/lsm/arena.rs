//! The bytes of a memtable, one behind the other. Nothing is given back before all is.
//!
//! Rows with allocations of their own would lie between those of requests, which live for moments: the heap would be full of
//! holes, and a flush would give them back one by one. Crates of arenas lend references, which a memtable could not keep
//! beside their owner; this one gives numbers.

use std::num::NonZeroU32;

/// Chunks double from the one size to the other: the copy that a scan makes has only a few rows.
const CHUNK_BYTES_MIN: usize = 1 << 10;
const CHUNK_BYTES_MAX: usize = 1 << 20;
/// More gets a chunk of its own, so that little is left over at the end of the others.
const SHARED_BYTES_MAX: usize = CHUNK_BYTES_MAX / 16;

/// Where some bytes are.
#[derive(Clone, Copy)]
pub(super) struct Place {
    /// Counted from one, so that an `Option` of this is no larger.
    chunk: NonZeroU32,
    at: u32,
    len: u32,
}

#[derive(Default)]
pub(super) struct Arena {
    chunks: Vec<Vec<u8>>,
    /// The chunk that is being filled.
    open: usize,
    bytes: usize,
}

impl Arena {
    /// All that was pushed.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn get(&self, place: Place) -> &[u8] {
        &self.chunks[place.chunk.get() as usize - 1][place.at as usize..][..place.len as usize]
    }

    pub(super) fn push(&mut self, bytes: &[u8]) -> Place {
        let index = self.chunk_for(bytes.len());
        let chunk = &mut self.chunks[index];
        let number = NonZeroU32::MIN.saturating_add(narrow(index));
        let place = Place { chunk: number, at: narrow(chunk.len()), len: narrow(bytes.len()) };
        chunk.extend_from_slice(bytes);
        self.bytes += bytes.len();
        place
    }

    /// Takes the place of bytes that nobody needs any more, if it is large enough.
    pub(super) fn replace(&mut self, old: Option<Place>, bytes: &[u8]) -> Place {
        let Some(old) = old.filter(|old| bytes.len() <= old.len as usize) else { return self.push(bytes) };
        self.chunks[old.chunk.get() as usize - 1][old.at as usize..][..bytes.len()].copy_from_slice(bytes);
        Place { len: narrow(bytes.len()), ..old }
    }

    fn chunk_for(&mut self, len: usize) -> usize {
        if self.chunks.get(self.open).is_some_and(|chunk| len <= chunk.capacity() - chunk.len()) {
            return self.open;
        }
        let index = self.chunks.len();
        if len > SHARED_BYTES_MAX {
            self.chunks.push(Vec::with_capacity(len));
        } else {
            self.chunks.push(Vec::with_capacity((self.bytes + len).clamp(CHUNK_BYTES_MIN, CHUNK_BYTES_MAX)));
            self.open = index;
        }
        index
    }
}

fn narrow(number: usize) -> u32 {
    u32::try_from(number).expect("a row has less than 4 GiB")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_of_any_size_come_back_and_little_room_is_left_over() {
        let sizes = [0, 1, 700, CHUNK_BYTES_MIN + 1, 40_000, SHARED_BYTES_MAX, SHARED_BYTES_MAX + 1, 3, 200_000];
        let mut all: Vec<_> = (0..=u8::MAX).zip(sizes.repeat(25)).map(|(byte, len)| vec![byte; len]).collect();
        all.push(vec![1; CHUNK_BYTES_MAX + 1]);
        let mut arena = Arena::default();
        let places: Vec<_> = all.iter().map(|bytes| arena.push(bytes)).collect();
        assert!(places.iter().zip(&all).all(|(place, bytes)| arena.get(*place) == bytes));
        let room: usize = arena.chunks.iter().map(Vec::capacity).sum();
        assert!(room < arena.bytes() * 17 / 16 + CHUNK_BYTES_MAX, "{room} for {}", arena.bytes());
    }

    #[test]
    fn what_fits_takes_the_place_of_the_old() {
        let mut arena = Arena::default();
        let (old, next) = (arena.push(b"abc"), arena.push(b"next"));
        let shorter = arena.replace(Some(old), b"de");
        assert_eq!((arena.get(shorter), arena.bytes()), (&b"de"[..], 7));
        let longer = arena.replace(Some(shorter), b"fghi");
        assert_eq!([longer, next].map(|place| arena.get(place)), [b"fghi", b"next"]);
    }
}
