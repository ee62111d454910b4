//! Unsigned numbers, one per row, in as few bytes as the largest of them needs.

use std::ops::Range;

use api::internal::PackedNumbers;
use bytes::Bytes;

/// See the module.
#[derive(Clone, Debug, Default)]
pub(super) struct Packed {
    /// Bytes of each number: 0 (all are zero), 1, 2, 4 or 8.
    width: usize,
    rows: usize,
    bytes: Bytes,
}

impl Packed {
    pub(super) fn of(numbers: &[u64]) -> Self {
        let width = match numbers.iter().copied().max().unwrap_or(0) {
            0 => 0,
            1..=0xff => 1,
            0x100..=0xffff => 2,
            0x1_0000..=0xffff_ffff => 4,
            _ => 8,
        };
        let mut bytes = Vec::with_capacity(numbers.len() * width);
        for number in numbers {
            bytes.extend_from_slice(&number.to_le_bytes()[..width]);
        }
        Self { width, rows: numbers.len(), bytes: bytes.into() }
    }

    pub(super) fn encode(&self) -> PackedNumbers {
        let (width, count) = (self.width as u32, u32::try_from(self.rows).expect("the rows of a segment"));
        PackedNumbers { width, count, bytes: self.bytes.clone() }
    }

    /// None: it is damaged.
    pub(super) fn decode(stored: Option<PackedNumbers>) -> Option<Self> {
        let PackedNumbers { width, count, bytes } = stored.unwrap_or_default();
        let (width, rows) = (width as usize, count as usize);
        (matches!(width, 0 | 1 | 2 | 4 | 8) && bytes.len() == rows * width).then_some(Self { width, rows, bytes })
    }

    /// How much memory it takes.
    pub(super) fn size(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn rows(&self) -> usize {
        self.rows
    }

    pub(super) fn get(&self, row: usize) -> u64 {
        match self.width {
            0 => 0,
            1 => self.bytes[row].into(),
            2 => u16::from_le_bytes(self.number(row)).into(),
            4 => u32::from_le_bytes(self.number(row)).into(),
            _ => u64::from_le_bytes(self.number(row)),
        }
    }

    fn number<const WIDTH: usize>(&self, row: usize) -> [u8; WIDTH] {
        self.bytes.as_chunks().0[row]
    }

    /// The numbers of the words `words` of all rows.
    fn part(&self, words: &Range<usize>) -> &[u8] {
        &self.bytes[words.start * 64 * self.width..(words.end * 64).min(self.rows) * self.width]
    }

    /// Which rows pass the test, for the words `words` of all rows. Bits behind the last row
    /// mean nothing.
    pub(super) fn mark(&self, words: Range<usize>, found: &mut [u64], test: impl Fn(u64) -> bool) {
        let part = self.part(&words);
        match self.width {
            0 => found.fill(if test(0) { u64::MAX } else { 0 }),
            1 => mark(part, found, |[byte]| test(byte.into())),
            2 => mark(part, found, |number| test(u16::from_le_bytes(number).into())),
            4 => mark(part, found, |number| test(u32::from_le_bytes(number).into())),
            _ => mark(part, found, |number| test(u64::from_le_bytes(number))),
        }
    }

    /// The same, for the test whether a number is one of `start..=end`.
    pub(super) fn mark_span(&self, words: Range<usize>, found: &mut [u64], (start, end): (u64, u64)) {
        let part = self.part(&words);
        // Compared as they are stored, many fit into one instruction.
        macro_rules! mark_numbers {
            ($number:ty) => {{
                let Ok(start) = <$number>::try_from(start) else { return found.fill(0) };
                let length = <$number>::try_from(end).unwrap_or(<$number>::MAX) - start;
                mark(part, found, |number| <$number>::from_le_bytes(number).wrapping_sub(start) <= length);
            }};
        }
        match self.width {
            0 => found.fill(if start == 0 { u64::MAX } else { 0 }),
            1 => mark_numbers!(u8),
            2 => mark_numbers!(u16),
            4 => mark_numbers!(u32),
            _ => mark(part, found, |number| u64::from_le_bytes(number).wrapping_sub(start) <= end - start),
        }
    }
}

fn mark<const WIDTH: usize>(bytes: &[u8], found: &mut [u64], test: impl Fn([u8; WIDTH]) -> bool) {
    let (numbers, _) = bytes.as_chunks::<WIDTH>();
    for (word, numbers) in found.iter_mut().zip(numbers.chunks(64)) {
        let mut passed = [0; 64];
        passed.iter_mut().zip(numbers).for_each(|(passed, number)| *passed = u8::from(test(*number)));
        *word = bits(&passed);
    }
}

/// One bit for each byte, which is 0 or 1.
fn bits(bytes: &[u8; 64]) -> u64 {
    // The lowest bits of eight bytes meet in the highest byte of the product.
    const GATHER: u64 = 0x0102_0408_1020_4080;
    let (eights, _) = bytes.as_chunks();
    let bits = eights.iter().map(|eight| u64::from_le_bytes(*eight).wrapping_mul(GATHER) >> 56);
    bits.enumerate().fold(0, |word, (at, bits)| word | bits << (8 * at))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::marks::Marks;

    #[test]
    fn numbers_of_every_width_come_back_and_are_found() {
        for max in [0, 7, 300, 70_000, u64::MAX] {
            let numbers: Vec<u64> =
                (0..5000).map(|index: u64| index.wrapping_mul(0x9e37_79b9_7f4a_7c15) % max.max(1)).collect();
            let packed = Packed::of(&numbers);
            assert_eq!((0..numbers.len()).map(|row| packed.get(row)).collect::<Vec<_>>(), numbers);
            let mut found = vec![0; numbers.len().div_ceil(64)];
            let words = found.len();
            let rows = |found: &[u64]| {
                Marks::of_words(found.to_vec()).from(0).filter(|row| *row < numbers.len()).collect::<Vec<_>>()
            };
            let expected = |passes: &dyn Fn(u64) -> bool| {
                (0..numbers.len()).filter(|row| passes(numbers[*row])).collect::<Vec<_>>()
            };
            packed.mark(0..words, &mut found, |number| number % 3 == 0);
            assert_eq!(rows(&found), expected(&|number| number.is_multiple_of(3)));
            for (start, end) in [(0, 0), (0, u64::MAX), (1, 5), (3, 70_000), (256, 300), (max / 2, max), (max, max)] {
                packed.mark_span(0..words, &mut found, (start, end));
                assert_eq!(rows(&found), expected(&|number| (start..=end).contains(&number)), "{start} to {end}");
            }
        }
    }
}
