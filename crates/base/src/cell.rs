//! Placement: a business id hashes to one of 4096 cells, for ever. Shards own ranges
//! of cells; changing the number of shards never moves an id to another cell.

use xxhash_rust::xxh3::xxh3_64;

/// How many cells there are. Part of every persistent key, so it never changes.
pub const CELLS: u16 = 4096;

/// The top 12 bits of the placement hash; the first two bytes of every persistent key.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub struct Cell(u16);

impl Cell {
    /// Returns `None` past the last cell.
    #[must_use]
    pub const fn new(index: u16) -> Option<Self> {
        if index < CELLS { Some(Self(index)) } else { None }
    }

    #[must_use]
    pub const fn index(self) -> u16 {
        self.0
    }

    #[must_use]
    pub const fn to_be_bytes(self) -> [u8; 2] {
        self.0.to_be_bytes()
    }
}

/// A contiguous, half-open range of cells: `start <= cell < end`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct CellRange {
    pub start: u16,
    pub end: u16,
}

impl CellRange {
    /// The `index`-th of `count` equal parts of all cells.
    #[must_use]
    pub fn part(index: u32, count: u32) -> Self {
        assert!(count > 0 && index < count && count <= u32::from(CELLS));
        let cut = |i: u32| u16::try_from(i * u32::from(CELLS) / count).expect("within the cells");
        Self { start: cut(index), end: cut(index + 1) }
    }

    #[must_use]
    pub fn contains(&self, cell: Cell) -> bool {
        (self.start..self.end).contains(&cell.0)
    }

    pub fn cells(&self) -> impl Iterator<Item = Cell> + use<> {
        (self.start..self.end).map(Cell)
    }
}

/// The cell of everything addressed by this business id in this namespace.
#[must_use]
pub fn cell_of(namespace_id: &str, business_id: &str) -> Cell {
    // The length keeps ("a", "bc") and ("ab", "c") apart.
    let length = (namespace_id.len() as u64).to_be_bytes();
    let hash = placement_hash([&length, namespace_id.as_bytes(), business_id.as_bytes()]);
    Cell(u16::try_from(hash >> 52).expect("12 bits fit"))
}

/// XXH3 of the parts, one behind the other. Setting up a hash of several parts costs more than joining them.
#[must_use]
pub fn placement_hash<const N: usize>(parts: [&[u8]; N]) -> u64 {
    const JOINED_BYTES_MAX: usize = 192;
    if parts.iter().map(|part| part.len()).sum::<usize>() > JOINED_BYTES_MAX {
        return xxh3_64(&parts.concat());
    }
    let (mut joined, mut length) = ([0; JOINED_BYTES_MAX], 0);
    for part in parts {
        joined[length..length + part.len()].copy_from_slice(part);
        length += part.len();
    }
    xxh3_64(&joined[..length])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_is_fixed_for_ever() {
        // Changing any of these moves existing executions: never edit the numbers.
        assert_eq!(cell_of("ns", "wf").index(), PIN_NS_WF);
        assert_ne!(cell_of("a", "bc"), cell_of("ab", "c"));
    }

    #[test]
    fn ids_of_any_length_hash_as_their_parts_do_one_after_the_other() {
        for length in 0..2000 {
            let id: String = ('a'..='z').cycle().take(length).collect();
            let mut hash = xxhash_rust::xxh3::Xxh3::new();
            [&2_u64.to_be_bytes()[..], b"ns", id.as_bytes()].into_iter().for_each(|part| hash.update(part));
            assert_eq!(u64::from(cell_of("ns", &id).index()), hash.digest() >> 52, "{length}");
        }
    }

    const PIN_NS_WF: u16 = 350;

    #[test]
    fn parts_cover_all_cells_once() {
        for count in [1, 3, 4, 64, 4096] {
            let mut next = 0;
            for index in 0..count {
                let part = CellRange::part(index, count);
                assert_eq!(part.start, next);
                assert!(part.end > part.start);
                next = part.end;
            }
            assert_eq!(next, CELLS);
        }
    }
}
