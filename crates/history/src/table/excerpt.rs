//! An *excerpt* is a row of STATE without a large part that a row of HISTORY has, too, and with where that is. Only the stored form differs:
//! the core makes and gets whole rows. See `docs/rfd/0080-excerpts.md`.

use std::iter;
use std::ops::Range;

use bytes::Bytes;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost::{DecodeError, Message};

use super::value::Excerpt;

/// No message begins with it, so that a version without excerpts cannot take one for a row.
const MARK: u8 = 0;
/// An event, its attributes, and a field of those.
const DEPTH: usize = 3;

/// A batch of history that is written together with the rows that are compared with it.
pub(crate) struct Source<'a> {
    first_event_id: i64,
    batch: &'a [u8],
    /// Where each event begins, and the last one ends.
    bounds: Vec<usize>,
    bytes_min: usize,
}

impl<'a> Source<'a> {
    /// Smaller parts than `bytes_min` stay in their rows.
    pub(crate) fn new(first_event_id: i64, batch: &'a [u8], bytes_min: usize) -> Self {
        Self { first_event_id, batch, bounds: iter::once(0).chain(archive::events(batch)).collect(), bytes_min }
    }

    /// What can be stored in the place of the row, if that has a large part of this event. Bytes are compared, so a wrong event only finds none.
    pub(crate) fn excerpt(&self, row: &[u8], event_id: i64) -> Option<Vec<u8>> {
        let index = usize::try_from(event_id - self.first_event_id).ok()?;
        let event = *self.bounds.get(index)?..*self.bounds.get(index + 1)?;
        let (in_batch, in_row) = self.large_parts(self.batch, event).find_map(|in_batch| {
            let is_same = |in_row: &Range<usize>| row[in_row.clone()] == self.batch[in_batch.clone()];
            self.large_parts(row, 0..row.len()).find(is_same).map(|in_row| (in_batch, in_row))
        })?;
        let excerpt = Excerpt {
            first_event_id: self.first_event_id,
            offset: in_batch.start as u64,
            length: in_batch.len() as u64,
            before: row[..in_row.start].to_vec(),
            behind: row[in_row.end..].to_vec(),
        };
        let mut stored = vec![MARK];
        excerpt.encode_raw(&mut stored);
        Some(stored)
    }

    /// The largest field of the message, the largest of that, and so on.
    fn large_parts(&self, bytes: &[u8], message: Range<usize>) -> impl Iterator<Item = Range<usize>> {
        let mut outer = message;
        let inner = move || {
            outer = largest_field(bytes, outer.clone()).filter(|field| field.len() >= self.bytes_min)?;
            Some(outer.clone())
        };
        iter::from_fn(inner).take(DEPTH)
    }
}

/// Without its key and its length. None if the message has no such field, or is none.
fn largest_field(bytes: &[u8], message: Range<usize>) -> Option<Range<usize>> {
    let (mut rest, mut largest) = (&bytes[message.clone()], None::<Range<usize>>);
    while !rest.is_empty() {
        let (field, wire_type) = decode_key(&mut rest).ok()?;
        if wire_type == WireType::LengthDelimited {
            let length = usize::try_from(decode_varint(&mut rest).ok()?).ok()?;
            let start = message.end - rest.len();
            rest = rest.get(length..)?;
            largest = largest.filter(|largest| largest.len() >= length).or(Some(start..start + length));
        } else {
            skip_field(wire_type, field, &mut rest, DecodeContext::default()).ok()?;
        }
    }
    largest
}

/// Of a row as it is stored. None: it is whole.
pub(crate) fn decode(stored: &[u8]) -> Result<Option<Excerpt>, DecodeError> {
    stored.strip_prefix(&[MARK]).map(Excerpt::decode).transpose()
}

impl Excerpt {
    /// The whole row. None if the batch is too short to be the one that it names.
    pub(crate) fn row(&self, batch: &[u8]) -> Option<Bytes> {
        let part = batch.get(usize::try_from(self.offset).ok()?..)?.get(..usize::try_from(self.length).ok()?)?;
        Some([&self.before, part, &self.behind].concat().into())
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use prost::encoding::{bytes as field, int64};

    use super::*;

    /// With a number before the field and a small field behind it.
    fn around(inner: &[u8], number: i64) -> Vec<u8> {
        let mut message = Vec::new();
        int64::encode(1, &number, &mut message);
        field::encode(100, &inner.to_vec(), &mut message);
        field::encode(101, &b"end".to_vec(), &mut message);
        message
    }

    fn batch_of(events: &[Vec<u8>]) -> Vec<u8> {
        let mut batch = Vec::new();
        field::encode_repeated(1, events, &mut batch);
        batch
    }

    fn whole(stored: &[u8], batch: &[u8]) -> Option<Bytes> {
        decode(stored).ok()??.row(batch)
    }

    #[test]
    fn a_row_may_have_the_event_its_attributes_or_their_largest_field() {
        let inputs = [b'a', b'b'].map(|letter| vec![letter; 200]);
        let attributes = inputs.each_ref().map(|input| around(input, 1));
        let events = attributes.each_ref().map(|attributes| around(attributes, 2));
        let batch = batch_of(&events);
        let source = Source::new(5, &batch, 200);
        for (part, depth) in [(&events[1], 1), (&attributes[1], 1), (&attributes[1], 2), (&inputs[1], 3)] {
            let row = (0..depth).fold(part.clone(), |inner, _| around(&inner, 3));
            let stored = source.excerpt(&row, 6).unwrap();
            assert_eq!(decode(&stored).unwrap().unwrap().length, part.len() as u64);
            assert_eq!(whole(&stored, &batch).unwrap(), row);
            assert_eq!([4, 5, 7].map(|other| source.excerpt(&row, other)), [None, None, None]);
        }
        assert_eq!(Source::new(5, &batch, 201).excerpt(&around(&inputs[1], 3), 6), None);
    }

    #[test]
    fn the_stored_form_stays_as_it_is() {
        let batch = batch_of(&[b"first".to_vec(), b"second".to_vec()]);
        let stored = b"\0\x08\x05\x10\x09\x18\x06\x22\x02\x0a\x06\x2a\x02\x10\x01";
        let row = b"\x0a\x06second\x10\x01";
        assert_eq!(Source::new(5, &batch, 1).excerpt(row, 6).unwrap(), stored);
        assert_eq!(whole(stored, &batch).unwrap(), &row[..]);
        assert_eq!(whole(stored, &batch[..batch.len() - 1]), None);
        assert_eq!((decode(row), decode(b"")), (Ok(None), Ok(None)));
        assert!(<()>::decode(&stored[..]).is_err(), "it is no message");
    }

    proptest! {
        #[test]
        fn any_bytes_come_back(inputs in vec(vec(0..16_u8, 0..12), 1..4), other in vec(0..16_u8, 0..12), index in 0..4_i64) {
            let batch = batch_of(&inputs.iter().map(|input| around(input, 1)).collect::<Vec<_>>());
            for row in inputs.iter().map(|input| around(input, 2)).chain([other.clone()]) {
                if let Some(stored) = Source::new(1, &batch, 1).excerpt(&row, 1 + index) {
                    prop_assert_eq!(whole(&stored, &batch), Some(row.into()));
                }
            }
            let _ = whole(&other, &batch);
        }
    }
}
