//! One record of the log, as bytes:
//!
//! ```text
//! 0  payload length u32 | crc32c u32        8  batch start u32 | epoch u32
//! 16 group u64                              24 index u64
//! 32 kind u8 | packing u8, two zeros | count u32
//! 40 payload, zeros up to a multiple of 8
//! ```
//! The payload of entries is the lengths of all, then all. Packed, it is `raw length u32 | LZ4`.
//!
//! All little-endian. The checksum covers everything else, the padding, and what is not
//! written down: the segment's sequence number and the record's offset. So the stale
//! records of a recycled segment, or of another place, never check out. *Batch start* is
//! the offset at which the write that carried this record began: a record whose batch
//! began behind some offset proves that everything before that offset had been synced.

use std::fmt;

use bytes::Bytes;

use super::{GroupId, MetaKey};

pub(super) const HEADER_BYTES: usize = 40;
pub(super) const ALIGN_BYTES: usize = 8;
const LENGTH_BYTES: usize = size_of::<u32>();
const CRC_END: usize = 8;
/// Where the header says whether the payload is packed.
const PACKING: usize = 33;
/// Smaller payloads are hardly shorter when packed.
const PACKED_BYTES_MIN: usize = 256;
/// LZ4 makes nothing smaller than by this.
const PACKING_RATIO_MAX: usize = 255;

/// What a record does to its group.
#[derive(Clone, Debug)]
pub(super) enum Command<Payloads = Vec<Bytes>> {
    Append {
        first: u64,
        payloads: Payloads,
    },
    /// Entries that were appended before, written again so that their old segment can go.
    Move {
        first: u64,
        payloads: Payloads,
    },
    Truncate {
        from: u64,
    },
    Purge {
        through: Option<u64>,
        marker: Bytes,
    },
    Meta {
        key: MetaKey,
        value: Bytes,
    },
    Remove,
    /// A new epoch: the log was opened again. Records of earlier epochs behind this one
    /// are remains of a torn write.
    Open,
    /// Nothing to write, only a place in the order.
    Barrier,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
enum Kind {
    Append = 1,
    Move = 2,
    Truncate = 3,
    Purge = 4,
    Meta = 5,
    Remove = 6,
    Open = 7,
}

/// Where the records of one write go.
#[derive(Clone, Copy, Debug)]
pub(super) struct Frame {
    pub(super) segment: u64,
    pub(super) epoch: u32,
    pub(super) batch_start: u32,
    pub(super) is_packed: bool,
}

/// A record that checked out.
#[derive(Debug)]
pub(super) struct Record<'a> {
    pub(super) batch_start: u32,
    pub(super) epoch: u32,
    pub(super) group: GroupId,
    pub(super) command: Command<Stored<'a>>,
    /// With header and padding.
    pub(super) len: usize,
}

/// Entries as their record has them. A start goes through all records, and needs only to know how many each has.
pub(super) struct Stored<'a> {
    pub(super) count: usize,
    is_packed: bool,
    bytes: &'a [u8],
}

impl Stored<'_> {
    /// `None` when they are not what the record says.
    pub(super) fn payloads(&self) -> Option<Vec<Bytes>> {
        let values = if self.is_packed { unpack(self.bytes)? } else { Bytes::copy_from_slice(self.bytes) };
        split(values, self.count)
    }
}

impl fmt::Debug for Stored<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.payloads().unwrap_or_default().fmt(f)
    }
}

impl Command {
    fn payload_bytes(&self) -> usize {
        match self {
            Self::Append { payloads, .. } | Self::Move { payloads, .. } => {
                payloads.iter().map(|payload| LENGTH_BYTES + payload.len()).sum()
            }
            Self::Purge { marker: value, .. } | Self::Meta { value, .. } => value.len(),
            Self::Truncate { .. } | Self::Remove | Self::Open | Self::Barrier => 0,
        }
    }

    /// Bytes of the record on disk, unless it is packed.
    pub(super) fn record_bytes(&self) -> usize {
        match self {
            Self::Barrier => 0,
            _ => HEADER_BYTES + self.payload_bytes().next_multiple_of(ALIGN_BYTES),
        }
    }
}

/// Appends the record to `buffer`, which holds the write that starts at
/// `frame.batch_start`. Returns the record's offset in the segment, and its length.
pub(super) fn encode(buffer: &mut Vec<u8>, frame: Frame, group: GroupId, command: &Command) -> (u32, u32) {
    let (kind, index, count, values): (Kind, u64, usize, &[Bytes]) = match command {
        Command::Append { first, payloads } => (Kind::Append, *first, payloads.len(), payloads),
        Command::Move { first, payloads } => (Kind::Move, *first, payloads.len(), payloads),
        Command::Truncate { from } => (Kind::Truncate, *from, 0, &[]),
        Command::Purge { through, marker } => {
            (Kind::Purge, through.unwrap_or(0), usize::from(through.is_some()), std::slice::from_ref(marker))
        }
        Command::Meta { key, value } => (Kind::Meta, *key as u64, 0, std::slice::from_ref(value)),
        Command::Remove => (Kind::Remove, 0, 0, &[]),
        Command::Open => (Kind::Open, 0, 0, &[]),
        Command::Barrier => unreachable!("a barrier is not written"),
    };
    let at = buffer.len();
    let offset = frame.batch_start + at as u32;
    buffer.extend_from_slice(&[0; CRC_END]);
    buffer.extend_from_slice(&frame.batch_start.to_le_bytes());
    buffer.extend_from_slice(&frame.epoch.to_le_bytes());
    buffer.extend_from_slice(&group.to_le_bytes());
    buffer.extend_from_slice(&index.to_le_bytes());
    buffer.extend_from_slice(&[kind as u8, 0, 0, 0]);
    buffer.extend_from_slice(&(count as u32).to_le_bytes());
    let is_of_entries = matches!(kind, Kind::Append | Kind::Move);
    if is_of_entries {
        for value in values {
            buffer.extend_from_slice(&(value.len() as u32).to_le_bytes());
        }
    }
    for value in values {
        buffer.extend_from_slice(value);
    }
    if is_of_entries && frame.is_packed {
        buffer[at + PACKING] = u8::from(pack(buffer, at + HEADER_BYTES));
    }
    let payload_bytes = buffer.len() - at - HEADER_BYTES;
    buffer[at..at + LENGTH_BYTES].copy_from_slice(&(payload_bytes as u32).to_le_bytes());
    buffer.resize(at + HEADER_BYTES + payload_bytes.next_multiple_of(ALIGN_BYTES), 0);
    let crc = checksum(frame.segment, offset, &buffer[at..]);
    buffer[at + LENGTH_BYTES..at + CRC_END].copy_from_slice(&crc.to_le_bytes());
    (offset, (buffer.len() - at) as u32)
}

/// Whether what is behind `start` was worth packing.
fn pack(buffer: &mut Vec<u8>, start: usize) -> bool {
    let payload = &buffer[start..];
    if payload.len() < PACKED_BYTES_MIN {
        return false;
    }
    let packed = lz4_flex::block::compress_prepend_size(payload);
    let is_shorter = packed.len() < payload.len();
    if is_shorter {
        buffer.truncate(start);
        buffer.extend_from_slice(&packed);
    }
    is_shorter
}

fn unpack(packed: &[u8]) -> Option<Bytes> {
    let (len, packed) = lz4_flex::block::uncompressed_size(packed).ok()?;
    if len > packed.len().saturating_mul(PACKING_RATIO_MAX) {
        return None;
    }
    lz4_flex::block::decompress(packed, len).ok().filter(|payload| payload.len() == len).map(Bytes::from)
}

/// The record at the beginning of `bytes`, which were read at `offset` of the segment and
/// may go on behind it. `None` when it does not check out.
pub(super) fn decode(segment: u64, offset: u32, bytes: &[u8]) -> Option<Record<'_>> {
    parse(offset, bytes).filter(|record| checksum(segment, offset, &bytes[..record.len]) == u32_at(bytes, LENGTH_BYTES))
}

/// Takes only headers that [`encode`] could have written. A start tries every place behind the end of the log, where a
/// recycled segment has old records; and whatever passes for a header there costs a checksum of up to the whole file.
fn parse(offset: u32, bytes: &[u8]) -> Option<Record<'_>> {
    let header: &[u8; HEADER_BYTES] = bytes.first_chunk()?;
    let kind = Kind::of(header[32])?;
    let payload_bytes = u32_at(header, 0) as usize;
    let batch_start = u32_at(header, 8);
    let is_packed = match header[PACKING..PACKING + 3] {
        [0, 0, 0] => false,
        [1, 0, 0] => true,
        _ => return None,
    };
    if batch_start > offset {
        return None;
    }
    let record = bytes.get(..HEADER_BYTES + payload_bytes.checked_next_multiple_of(ALIGN_BYTES)?)?;
    let index = u64_at(header, 24);
    let count = u32_at(header, 36) as usize;
    let payload = &record[HEADER_BYTES..HEADER_BYTES + payload_bytes];
    let payloads = Stored { count, is_packed, bytes: payload };
    let command = match (kind, index, count, payload) {
        (Kind::Append, first, 1.., _) => Command::Append { first, payloads },
        (Kind::Move, first, 1.., _) => Command::Move { first, payloads },
        _ if is_packed => return None,
        (Kind::Truncate, from, 0, []) => Command::Truncate { from },
        (Kind::Purge, 0, 0, _) | (Kind::Purge, _, 1, _) => {
            Command::Purge { through: (count > 0).then_some(index), marker: Bytes::copy_from_slice(payload) }
        }
        (Kind::Meta, key, 0, _) => Command::Meta { key: MetaKey::of(key)?, value: Bytes::copy_from_slice(payload) },
        (Kind::Remove, 0, 0, []) => Command::Remove,
        (Kind::Open, 0, 0, []) => Command::Open,
        _ => return None,
    };
    let (epoch, group) = (u32_at(header, 12), u64_at(header, 16));
    Some(Record { batch_start, epoch, group, command, len: record.len() })
}

fn split(mut values: Bytes, count: usize) -> Option<Vec<Bytes>> {
    let lengths_bytes = count.checked_mul(LENGTH_BYTES).filter(|bytes| *bytes <= values.len())?;
    let lengths = values.split_to(lengths_bytes);
    let mut payloads = Vec::with_capacity(count);
    for length in lengths.chunks_exact(LENGTH_BYTES) {
        let length = u32_at(length, 0) as usize;
        if length > values.len() {
            return None;
        }
        payloads.push(values.split_to(length));
    }
    Some(payloads)
}

fn checksum(segment: u64, offset: u32, record: &[u8]) -> u32 {
    let mut salt = [0; 12];
    salt[..8].copy_from_slice(&segment.to_le_bytes());
    salt[8..].copy_from_slice(&offset.to_le_bytes());
    let crc = crc32c::crc32c_append(crc32c::crc32c(&salt), &record[..LENGTH_BYTES]);
    crc32c::crc32c_append(crc, &record[CRC_END..])
}

pub(super) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    let mut value = [0; 4];
    value.copy_from_slice(&bytes[at..at + 4]);
    u32::from_le_bytes(value)
}

pub(super) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    let mut value = [0; 8];
    value.copy_from_slice(&bytes[at..at + 8]);
    u64::from_le_bytes(value)
}

impl Kind {
    fn of(byte: u8) -> Option<Self> {
        const KINDS: [Kind; 7] =
            [Kind::Append, Kind::Move, Kind::Truncate, Kind::Purge, Kind::Meta, Kind::Remove, Kind::Open];
        KINDS.into_iter().find(|kind| *kind as u8 == byte)
    }
}

impl MetaKey {
    pub(super) const ALL: [Self; 3] = [Self::Vote, Self::Committed, Self::Purged];

    fn of(index: u64) -> Option<Self> {
        Self::ALL.into_iter().find(|key| *key as u64 == index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Seen from 16 bytes earlier, the group of a record is a kind, and the end of the record before is a length.
    #[test]
    fn among_old_records_nothing_else_is_worth_a_checksum() {
        const START: u32 = 512;
        let frame = Frame { segment: 1, epoch: 1, batch_start: START, is_packed: false };
        let payload = Bytes::from([1000_u32, 1000, 0, 0, 0].map(u32::to_le_bytes).concat());
        let (mut buffer, mut written) = (Vec::new(), Vec::new());
        for first in 100..200 {
            let command = Command::Append { first, payloads: vec![payload.clone()] };
            written.push(encode(&mut buffer, frame, first % 10, &command).0);
        }
        let places = (START..START + buffer.len() as u32).step_by(ALIGN_BYTES);
        let parsed = places.filter(|offset| parse(*offset, &buffer[(offset - START) as usize..]).is_some());
        assert_eq!(parsed.collect::<Vec<_>>(), written);
    }
}
