//! The writes of a proposal, in the form in which they are logged and sent: the `Op` messages of
//! `proto/perpetuo/consensus/v1`. Every row of the state comes this way, so each is copied once and allocates nothing.

use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint};
use storage::{Batch, Op};

/// `Proposal.ops`, and the fields of one.
const OPS: u32 = 3;
const KEY: u32 = 1;
const VALUE: u32 = 2;
const END: u32 = 3;

/// What the writes of a request take, and of many.
const EXPECTED_BYTES_MIN: usize = 2 << 10;
const EXPECTED_BYTES_MAX: usize = 256 << 10;

/// Writes that become visible together, in order.
#[derive(Clone, Debug, Default)]
pub struct Writes {
    encoded: Vec<u8>,
    /// Room is made for so many bytes with the first write.
    expected_bytes: usize,
}

impl Writes {
    /// None yet, but as many may come: they are not copied again and again as they grow.
    #[must_use]
    pub fn of_like_size(&self) -> Self {
        Self { encoded: Vec::new(), expected_bytes: 2 * self.encoded.len() }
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

    /// A part of an encoded `Proposal`.
    pub(crate) fn encoded(&self) -> &[u8] {
        &self.encoded
    }

    fn push(&mut self, key: &[u8], other: Option<(u32, &[u8])>) {
        let length = |bytes: &[u8]| 1 + encoded_len_varint(bytes.len() as u64) + bytes.len();
        let op_bytes = length(key) + other.map_or(0, |(_, bytes)| length(bytes));
        if self.is_empty() {
            self.encoded.reserve(self.expected_bytes.clamp(EXPECTED_BYTES_MIN, EXPECTED_BYTES_MAX));
        }
        self.begin(OPS, op_bytes);
        self.field(KEY, key);
        if let Some((field, bytes)) = other {
            self.field(field, bytes);
        }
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
