//! Which keys a file may hold: a Bloom filter whose bits for one key lie in one cache line.
//! About one of two hundred keys that are not there passes.

use std::io;

use xxhash_rust::xxh3::xxh3_64;

use super::prefetch::prefetch;
use super::section::{PIECE_BYTES, Section, ensure};

/// Only of new filters: those that are read have the size that they were given.
const BITS_PER_KEY: u64 = 12;
const PROBES: u32 = 6;
const LINE_BYTES: usize = size_of::<Line>();
const MIX: u64 = 0x9E37_79B9_7F4A_7C15;

pub(super) struct Filter {
    lines: Vec<Line>,
}

#[derive(Clone, Default)]
#[repr(align(64))]
struct Line([u64; 8]);

/// What a filter wants to know of a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct KeyHash(u64);

impl KeyHash {
    pub(super) fn of(key: &[u8]) -> Self {
        Self(xxh3_64(key))
    }
}

impl Filter {
    /// For up to `keys` keys.
    pub(super) fn new(keys: u64) -> Self {
        let lines = lines_for(keys);
        // A round number, at most 3 % more, has the divisors that `fit` needs.
        Self { lines: vec![Line::default(); lines.next_multiple_of(1 << lines.ilog2().saturating_sub(5))] }
    }

    /// Gives back the room of keys that did not come: most rows of a merge may be garbage. Lines are in the order of the
    /// hashes, so that neighbours laid over each other are the line that a smaller filter would have.
    pub(super) fn fit(&mut self, keys: u64) {
        let len = self.lines.len();
        let Some(factor) = (2..=len / lines_for(keys)).rev().find(|factor| len.is_multiple_of(*factor)) else { return };
        let join =
            |lines: &[Line]| Line(std::array::from_fn(|at| lines.iter().fold(0, |word, line| word | line.0[at])));
        self.lines = self.lines.chunks(factor).map(join).collect();
    }

    /// Of all that is left of the section.
    pub(super) fn read(stored: &mut Section<'_>) -> io::Result<Self> {
        ensure(stored.left() > 0)?;
        let mut lines = Vec::with_capacity(stored.left() / LINE_BYTES);
        while stored.left() > 0 {
            let (words, _) = stored.take(LINE_BYTES)?.as_chunks();
            lines.push(Line(std::array::from_fn(|at| u64::from_le_bytes(words[at]))));
        }
        Ok(Self { lines })
    }

    /// As it is stored.
    pub(super) fn pieces(&self) -> impl Iterator<Item = Vec<u8>> {
        let stored = |lines: &[Line]| lines.iter().map(|line| line.0.map(u64::to_le_bytes)).collect::<Vec<_>>();
        self.lines.chunks(PIECE_BYTES / LINE_BYTES).map(move |lines| stored(lines).into_flattened().into_flattened())
    }

    /// Before many keys are added or asked for.
    pub(super) fn prefetch(&self, keys: &[KeyHash]) {
        prefetch(keys.iter().map(|key| self.touch(*key)));
    }

    /// A word of the key's line, for [`prefetch`].
    pub(super) fn touch(&self, key: KeyHash) -> u64 {
        self.lines[self.line(key)].0[0]
    }

    pub(super) fn add_all(&mut self, keys: &[KeyHash]) {
        self.prefetch(keys);
        keys.iter().for_each(|key| self.add(*key));
    }

    fn add(&mut self, key: KeyHash) {
        let line = self.line(key);
        let Line(words) = &mut self.lines[line];
        for (word, bit) in probes(key) {
            words[word] |= bit;
        }
    }

    /// Looks at all bits, even after one that is missing. A branch on each would be a toss of a coin, and the processor could
    /// not go on to the filter of the next file while it waits for the line of this one.
    pub(super) fn may_hold(&self, key: KeyHash) -> bool {
        let Line(words) = &self.lines[self.line(key)];
        probes(key).fold(0, |missing, (word, bit)| missing | bit & !words[word]) == 0
    }

    fn line(&self, key: KeyHash) -> usize {
        (((key.0 >> 32) * self.lines.len() as u64) >> 32) as usize
    }
}

fn lines_for(keys: u64) -> usize {
    (keys * BITS_PER_KEY).div_ceil(8 * LINE_BYTES as u64).max(1) as usize
}

/// Nine bits of the mixed hash say where in the line.
fn probes(key: KeyHash) -> impl Iterator<Item = (usize, u64)> {
    let mixed = key.0.wrapping_mul(MIX) >> 10;
    (0..PROBES).map(move |probe| {
        let at = (mixed >> (9 * probe)) & 511;
        ((at >> 6) as usize, 1 << (at & 63))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Disk as _, MemoryDisk, OpenMode};

    const KEYS: u32 = 20_000;

    #[test]
    fn it_knows_its_keys_and_few_others_and_keeps_no_room_for_more() {
        [KEYS, 39_000, 77_777, 1_234_567].into_iter().for_each(made_for);
    }

    fn made_for(keys_max: u32) {
        let mut filter = Filter::new(keys_max.into());
        let hash = |number: u32| KeyHash::of(&number.to_be_bytes());
        (0..KEYS).for_each(|number| filter.add(hash(number)));
        filter.fit(KEYS.into());
        assert!(filter.lines.len() <= 2 * lines_for(KEYS.into()), "{} lines for {keys_max}", filter.lines.len());
        let file = MemoryDisk::new().open("file", OpenMode::CreateNew).unwrap();
        filter.pieces().for_each(|piece| file.write_at(file.len().unwrap(), &piece).unwrap());
        let filter = Filter::read(&mut Section::new(&*file, 0..file.len().unwrap())).expect("as it was written");
        assert!((0..KEYS).all(|number| filter.may_hold(hash(number))));
        let wrong = (KEYS..2 * KEYS).filter(|&number| filter.may_hold(hash(number))).count();
        assert!(wrong < KEYS as usize / 170, "{wrong} of {KEYS}");
    }
}
