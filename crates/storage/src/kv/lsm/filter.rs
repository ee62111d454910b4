//! Which keys a file may hold: a Bloom filter whose bits for one key lie in one cache line.
//! About one of fifty keys that are not there passes.

use xxhash_rust::xxh3::xxh3_64;

const BITS_PER_KEY: u64 = 10;
const PROBES: u32 = 6;
/// A line of 512 bits.
const LINE_WORDS: usize = 8;
const MIX: u64 = 0x9E37_79B9_7F4A_7C15;

pub(super) struct Filter {
    words: Vec<u64>,
}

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
        let lines = (keys * BITS_PER_KEY).div_ceil(512).max(1);
        Self { words: vec![0; lines as usize * LINE_WORDS] }
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (words, rest) = bytes.as_chunks::<8>();
        let is_whole = rest.is_empty() && !words.is_empty() && words.len().is_multiple_of(LINE_WORDS);
        is_whole.then(|| Self { words: words.iter().map(|word| u64::from_le_bytes(*word)).collect() })
    }

    pub(super) fn to_bytes(&self) -> impl Iterator<Item = u8> {
        self.words.iter().flat_map(|word| word.to_le_bytes())
    }

    pub(super) fn add(&mut self, key: KeyHash) {
        let line = self.line(key);
        for (word, bit) in probes(key) {
            self.words[line + word] |= bit;
        }
    }

    pub(super) fn may_hold(&self, key: KeyHash) -> bool {
        let line = self.line(key);
        probes(key).all(|(word, bit)| self.words[line + word] & bit != 0)
    }

    fn line(&self, key: KeyHash) -> usize {
        let lines = (self.words.len() / LINE_WORDS) as u64;
        (((key.0 >> 32) * lines) >> 32) as usize * LINE_WORDS
    }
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

    #[test]
    fn it_knows_its_keys_and_few_others() {
        const KEYS: u32 = 20_000;
        let mut filter = Filter::new(u64::from(KEYS));
        let hash = |number: u32| KeyHash::of(&number.to_be_bytes());
        (0..KEYS).for_each(|number| filter.add(hash(number)));
        let filter = Filter::from_bytes(&filter.to_bytes().collect::<Vec<_>>()).expect("as it was written");
        assert!((0..KEYS).all(|number| filter.may_hold(hash(number))));
        let wrong = (KEYS..2 * KEYS).filter(|&number| filter.may_hold(hash(number))).count();
        assert!(wrong < KEYS as usize / 30, "{wrong} of {KEYS}");
    }
}
