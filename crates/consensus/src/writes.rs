//! The writes of a proposal, in the form in which they are logged and sent: the `Op` messages of
//! `proto/perpetuo/consensus/v1`. Every row of the state comes this way, so a row is written to where it stays, and allocates nothing.

use std::mem;

use bytes::{Buf, Bytes, BytesMut};
use prost::encoding::{WireType, decode_varint, encode_key, encode_varint, encoded_len_varint};
use storage::{Batch, Op};

/// `Proposal.ops`, and the fields of one.
const OPS: u32 = 3;
const KEY: u32 = 1;
const VALUE: u32 = 2;
const END: u32 = 3;

/// Left free before the first write, for what makes an entry of them: five numbers with their keys.
pub(crate) const HEAD_BYTES_MAX: usize = 5 * (1 + 10);

/// Room is made for so many proposals like the last one, within these bounds.
const PROPOSALS_PER_BUFFER: usize = 8;
const BUFFER_BYTES_MIN: usize = 2 << 10;
const BUFFER_BYTES_MAX: usize = 256 << 10;

/// Writes that become visible together, in order.
#[derive(Clone, Debug, Default)]
pub struct Writes {
    /// Empty, or room for the head and then the writes.
    encoded: BytesMut,
    /// Of those that were taken last.
    last_bytes: usize,
}

impl Writes {
    /// All that there are. The next ones follow them in the same buffer, for as long as that has room.
    #[must_use]
    pub fn take(&mut self) -> Self {
        self.last_bytes = self.encoded.len();
        if self.encoded.capacity() > BUFFER_BYTES_MAX {
            // It may have grown by doubling: neither the log nor the next writes are to keep what is left of it.
            let large = mem::take(&mut self.encoded);
            let fits = large.capacity() - large.len() <= large.len() / 8;
            return Self { encoded: if fits { large } else { large[..].into() }, last_bytes: 0 };
        }
        Self { encoded: self.encoded.split(), last_bytes: 0 }
    }

    pub fn put(&mut self, key: &[u8], value: &[u8]) {
        self.push(key, Some((VALUE, value)));
    }

    pub fn delete(&mut self, key: &[u8]) {
        self.push(key, None);
    }

    /// Deletes `start <= key < end`.
    pub fn delete_range(&mut self, start: &[u8], end: &[u8]) {
        self.push(start, Some((END, end)));
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.encoded.is_empty()
    }

    /// Of them as a part of an encoded `Proposal`.
    pub(crate) fn encoded_len(&self) -> usize {
        self.encoded.len().saturating_sub(HEAD_BYTES_MAX)
    }

    /// `head`, and then they, which stay where they are.
    pub(crate) fn behind(self, head: &[u8]) -> Bytes {
        let mut bytes = self.encoded;
        if bytes.is_empty() {
            return Bytes::copy_from_slice(head);
        }
        bytes.advance(HEAD_BYTES_MAX.checked_sub(head.len()).expect("there is room for any head"));
        bytes[..head.len()].copy_from_slice(head);
        bytes.freeze()
    }

    fn push(&mut self, key: &[u8], other: Option<(u32, &[u8])>) {
        let length = |bytes: usize| 1 + encoded_len_varint(bytes as u64) + bytes;
        let op_bytes = length(key.len()) + other.map_or(0, |(_, bytes)| length(bytes.len()));
        let needed = self.encoded.len().max(HEAD_BYTES_MAX) + length(op_bytes);
        if needed > self.encoded.capacity() {
            self.move_to_room_for(needed);
        }
        if self.is_empty() {
            self.encoded.resize(HEAD_BYTES_MAX, 0);
        }
        self.begin(OPS, op_bytes);
        self.field(KEY, key);
        if let Some((field, bytes)) = other {
            self.field(field, bytes);
        }
    }

    /// Not by `reserve`, which goes by the size of the last buffer and not by the load.
    fn move_to_room_for(&mut self, bytes: usize) {
        let usual = (PROPOSALS_PER_BUFFER * self.last_bytes).clamp(BUFFER_BYTES_MIN, BUFFER_BYTES_MAX);
        // Small rows follow a large one, which is not to be moved for them.
        let more = self.encoded.len().max(bytes / 32);
        let mut buffer = BytesMut::with_capacity(usual.max(bytes + more));
        buffer.extend_from_slice(&self.encoded);
        self.encoded = buffer;
    }

    fn field(&mut self, field: u32, bytes: &[u8]) {
        self.begin(field, bytes.len());
        self.encoded.extend_from_slice(bytes);
    }

    fn begin(&mut self, field: u32, bytes: usize) {
        encode_key(field, WireType::LengthDelimited, &mut self.encoded);
        encode_varint(bytes as u64, &mut self.encoded);
    }
}

/// The write with which `rest`, a part of `whole`, begins; if it has just the form that is made here. Otherwise nothing is taken.
pub(crate) fn take_op(whole: &Bytes, rest: &mut &[u8]) -> Option<Op> {
    let (mut behind, part) = (*rest, |bytes| whole.slice_ref(bytes));
    let mut fields = take_field(&mut behind, OPS)?;
    let key = part(take_field(&mut fields, KEY)?);
    let op = match take_field(&mut fields, VALUE) {
        Some(value) => Op::Put { key, value: part(value) },
        None => match take_field(&mut fields, END) {
            Some(end) => Op::DeleteRange { start: key, end: part(end) },
            None => Op::Delete { key },
        },
    };
    if !fields.is_empty() {
        return None;
    }
    *rest = behind;
    Some(op)
}

fn take_field<'a>(rest: &mut &'a [u8], field: u32) -> Option<&'a [u8]> {
    let mut behind = rest.strip_prefix(&[(field << 3) as u8 | WireType::LengthDelimited as u8])?;
    let bytes = usize::try_from(decode_varint(&mut behind).ok()?).ok()?;
    let taken;
    (taken, *rest) = behind.split_at_checked(bytes)?;
    Some(taken)
}

impl From<Batch> for Writes {
    fn from(batch: Batch) -> Self {
        let mut writes = Self::default();
        for op in &batch.ops {
            match op {
                Op::Put { key, value } => writes.put(key, value),
                Op::Delete { key } => writes.delete(key),
                Op::DeleteRange { start, end } => writes.delete_range(start, end),
            }
        }
        writes
    }
}

impl From<&Writes> for Batch {
    fn from(writes: &Writes) -> Self {
        let whole = writes.clone().behind(&[]);
        let mut rest = &whole[..];
        Self { ops: std::iter::from_fn(|| take_op(&whole, &mut rest)).collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn writes_of(writes: &mut Writes, value: &[u8], count: usize) -> Bytes {
        (0..count).for_each(|_| writes.put(b"key", value));
        writes.take().behind(b"head")
    }

    #[test]
    fn those_that_share_a_buffer_are_what_they_would_be_alone() {
        let mut shared = Writes::default();
        let sizes = [(1, 1), (700, 2), (5, 0), (700, 3), (BUFFER_BYTES_MAX, 3), (0, 1), (90, 40), (1, 1)];
        let made = sizes.map(|(bytes, count)| writes_of(&mut shared, &vec![bytes as u8; bytes], count));
        let alone = sizes.map(|(bytes, count)| writes_of(&mut Writes::default(), &vec![bytes as u8; bytes], count));
        assert_eq!(made, alone);
        assert_eq!((&made[0][..], &made[2][..]), (&b"head\x1a\x08\x0a\x03key\x12\x01\x01"[..], &b"head"[..]));
    }

    /// Whatever is refused is read by prost, with the same outcome and for more.
    #[test]
    fn what_is_made_here_is_taken_here() {
        let mut batch = Batch::default();
        batch.put("key", vec![7; 300]);
        batch.put("", "");
        batch.delete("key");
        batch.delete_range("a", "b");
        assert_eq!(Batch::from(&Writes::from(batch.clone())).ops, batch.ops);
    }

    #[test]
    fn a_large_row_stays_where_it_was_written() {
        let mut writes = Writes::default();
        writes.put(b"large", &vec![0; 4 * BUFFER_BYTES_MAX]);
        let place = writes.encoded.as_ptr();
        writes.put(b"small", &[0; 1000]);
        assert_eq!(writes.take().encoded.as_ptr(), place);
    }

    #[test]
    fn the_room_that_is_kept_is_bounded() {
        let mut writes = Writes::default();
        for (bytes, count) in [(100, 1), (BUFFER_BYTES_MAX, 9), (100, 1), (2 * BUFFER_BYTES_MAX, 1), (100, 1)] {
            writes_of(&mut writes, &vec![0; bytes], count);
            assert!(writes.encoded.capacity() <= BUFFER_BYTES_MAX, "{}", writes.encoded.capacity());
        }
    }
}
