//! A block: neighbouring rows of a file, compressed together.
//!
//! ```text
//! rows:    key length | value length + 1, or 0 for a deletion | key | value      (varints)
//! on disk: crc32c of the rest u32 | length of the rows u32 | the rows, by LZ4
//! ```

use std::ops::{Bound, Range};

/// Before compression. Rows of neighbours are much alike, so that big blocks pay.
pub(super) const BLOCK_BYTES: usize = 32 << 10;
/// Of a block with a row that is read alone: all the rest is unpacked for nothing.
pub(super) const SMALL_BLOCK_BYTES: usize = 4 << 10;

const HEADER_BYTES: usize = 8;
const VARINT_BYTES_MAX: usize = 10;
/// To grow to the rows of a block step by step would be a twelfth of reading it.
const ROW_BYTES_USUAL: usize = 96;
/// Stands for the value of a deletion.
const DELETED: u32 = u32::MAX;

/// The rows of one block, found by their order.
pub(super) struct Block {
    raw: Vec<u8>,
    rows: Vec<Place>,
}

struct Place {
    key: u32,
    value: u32,
    end: u32,
}

impl Block {
    /// `None` when the bytes are not what was written.
    pub(super) fn open(stored: &[u8]) -> Option<Self> {
        let (len, compressed) = checked(stored)?.split_first_chunk()?;
        let len = u32::from_le_bytes(*len) as usize;
        let raw = lz4_flex::block::decompress(compressed, len).ok().filter(|raw| raw.len() == len)?;
        Some(Self { rows: places(&raw)?, raw })
    }

    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    /// What it takes in memory.
    pub(super) fn bytes(&self) -> usize {
        self.raw.len() + self.rows.capacity() * size_of::<Place>()
    }

    /// A key and its value, `None` for a deletion.
    pub(super) fn row(&self, at: usize) -> (&[u8], Option<&[u8]>) {
        let place = &self.rows[at];
        let end = place.end as usize;
        if place.value == DELETED {
            return (&self.raw[place.key as usize..end], None);
        }
        let value = place.value as usize;
        (&self.raw[place.key as usize..value], Some(&self.raw[value..end]))
    }

    /// How many rows come before everything within the bound, seen as the start of a range.
    pub(super) fn before(&self, start: Bound<&[u8]>) -> usize {
        match start {
            Bound::Unbounded => 0,
            Bound::Included(start) => self.count(|key| key < start),
            Bound::Excluded(start) => self.count(|key| key <= start),
        }
    }

    /// How many rows are within the bound, seen as the end of a range.
    pub(super) fn until(&self, end: Bound<&[u8]>) -> usize {
        match end {
            Bound::Unbounded => self.rows.len(),
            Bound::Included(end) => self.count(|key| key <= end),
            Bound::Excluded(end) => self.count(|key| key < end),
        }
    }

    /// Where the row with this key is.
    pub(super) fn find(&self, key: &[u8]) -> Option<usize> {
        Some(self.before(Bound::Included(key))).filter(|&at| at < self.len() && self.row(at).0 == key)
    }

    /// The row that is `part / whole` of the way through the bytes, which is less than all.
    pub(super) fn row_at(&self, part: u64, whole: u64) -> (&[u8], Option<&[u8]>) {
        let byte = self.raw.len() as u64 * part / whole;
        self.row(self.rows.partition_point(|place| u64::from(place.end) <= byte))
    }

    fn count(&self, is_before: impl Fn(&[u8]) -> bool) -> usize {
        self.rows.partition_point(|place| {
            let end = if place.value == DELETED { place.end } else { place.value };
            is_before(&self.raw[place.key as usize..end as usize])
        })
    }
}

/// What follows the checksum, if it is what was written.
pub(super) fn checked(stored: &[u8]) -> Option<&[u8]> {
    let (crc, covered) = stored.split_first_chunk()?;
    (crc32c::crc32c(covered) == u32::from_le_bytes(*crc)).then_some(covered)
}

/// Adds a row to the rows of a block, and says where its key is among them.
pub(super) fn push_row(raw: &mut Vec<u8>, key: &[u8], value: Option<&[u8]>) -> Range<usize> {
    push_varint(raw, key.len() as u64);
    push_varint(raw, value.map_or(0, |value| value.len() as u64 + 1));
    let at = raw.len();
    raw.extend_from_slice(key);
    raw.extend_from_slice(value.unwrap_or_default());
    at..at + key.len()
}

/// Appends the block of these rows to `out`, as it is to be on disk.
pub(super) fn close(raw: &[u8], out: &mut Vec<u8>) {
    let at = out.len();
    out.resize(at + HEADER_BYTES + lz4_flex::block::get_maximum_output_size(raw.len()), 0);
    let compressed = lz4_flex::block::compress_into(raw, &mut out[at + HEADER_BYTES..]).expect("there is room");
    out.truncate(at + HEADER_BYTES + compressed);
    let len = u32::try_from(raw.len()).expect("a row has less than 4 GiB");
    out[at + 4..at + HEADER_BYTES].copy_from_slice(&len.to_le_bytes());
    let crc = crc32c::crc32c(&out[at + 4..]);
    out[at..at + 4].copy_from_slice(&crc.to_le_bytes());
}

fn places(raw: &[u8]) -> Option<Vec<Place>> {
    let mut rows = Vec::with_capacity(raw.len().min(2 * BLOCK_BYTES) / ROW_BYTES_USUAL);
    let mut at = 0;
    while at < raw.len() {
        let key_len = usize::try_from(read_varint(raw, &mut at)?).ok()?;
        let value_len = usize::try_from(read_varint(raw, &mut at)?).ok()?;
        let value = at.checked_add(key_len)?;
        let end = value.checked_add(value_len.saturating_sub(1))?;
        if end > raw.len() {
            return None;
        }
        let value = if value_len == 0 { DELETED } else { u32::try_from(value).ok()? };
        rows.push(Place { key: u32::try_from(at).ok()?, value, end: u32::try_from(end).ok()? });
        at = end;
    }
    Some(rows)
}

fn push_varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

fn read_varint(bytes: &[u8], at: &mut usize) -> Option<u64> {
    let mut number = 0;
    for index in 0..VARINT_BYTES_MAX {
        let byte = *bytes.get(*at)?;
        *at += 1;
        number |= u64::from(byte & 0x7F) << (7 * index);
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_come_back_and_damage_is_seen() {
        let long = vec![7; 300];
        let rows: [(&[u8], Option<&[u8]>); 4] =
            [(b"a", Some(b"")), (b"ab", None), (b"b", Some(&long)), (&long, Some(b"x"))];
        let mut raw = Vec::new();
        for (key, value) in rows {
            push_row(&mut raw, key, value);
        }
        let mut stored = b"before".to_vec();
        close(&raw, &mut stored);
        let mut stored = stored.split_off(6);
        let block = Block::open(&stored).expect("it is whole");
        assert_eq!((0..block.len()).map(|at| block.row(at)).collect::<Vec<_>>(), rows);
        assert_eq!(block.before(Bound::Included(b"ab")), 1);
        assert_eq!(block.before(Bound::Excluded(b"ab")), 2);
        assert_eq!(block.until(Bound::Included(b"ab")), 2);
        assert_eq!(block.until(Bound::Excluded(b"ab")), 1);
        for at in 0..stored.len() {
            stored[at] ^= 1;
            assert!(Block::open(&stored).is_none(), "byte {at}");
            stored[at] ^= 1;
            assert!(Block::open(&stored[..at]).is_none(), "{at} bytes");
        }
    }
}
