//! Which keywords, integers and words a segment may have: a Bloom filter of all its columns of texts. Zones say nothing of values
//! in no order, such as the ids of customers. See `docs/rfd/0048-filters-and-tallies.md` and `0061-heavy-rows.md`.
//!
//! It is kept in pieces, and all bits of a value are in one: so the answer takes one small read, however large the segment is.

use api::internal::IndexColumnName;
use base::AttributeType::{Int, Keyword, KeywordList, Text};
use base::SYSTEM_ATTRIBUTES;
use bytes::Bytes;
use serde_json::Value as Json;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::segment::{Segment, is_number};
use super::texts::{self, Texts};
use crate::condition::{Condition, Test};
use crate::value::Value;
use crate::words::{self, UNICODE};

/// With these one in 300 that are not there passes, and what is read in vain is about as much as the pieces are.
const BITS_PER_KEY: usize = 12;
/// Stores hold filters that were made with these two.
const PROBES: u32 = 8;
const MIX: u64 = 0x9E37_79B9_7F4A_7C15;

const PIECE_BYTES: usize = 4096;
/// A segment with more has no filter: lists of keywords can have hundreds each.
const KEYS_MAX: usize = 1 << 21;
/// Different ones, in all its columns. One that would bring more is left out.
const WORDS_MAX: usize = 1 << 19;
/// Of one condition. Each is a read, and with more the column itself is cheaper.
const ASKED_MAX: usize = 32;

/// That of one segment.
pub(super) struct Bloom<'a> {
    /// None: it has too many values.
    pub(super) pieces: Vec<Bytes>,
    /// The columns whose words are in it.
    pub(super) with_words: Vec<&'a str>,
}

/// A value in a column, or a word of one.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Key(u64);

impl Key {
    /// What makes those of the entries of one column.
    fn in_column(name: &str) -> impl Fn(&[u8]) -> Self + use<> {
        let seed = xxh3_64(name.as_bytes());
        move |entry| Self(xxh3_64_with_seed(entry, seed))
    }

    /// The same of its words.
    fn of_words_in(name: &str) -> impl Fn(&str) -> Self + use<> {
        let seed = !xxh3_64(name.as_bytes());
        move |word| Self(xxh3_64_with_seed(word.as_bytes(), seed))
    }

    /// Which of so many has its bits.
    pub(super) fn piece(self, pieces: u32) -> u32 {
        scaled(high(self.0), pieces)
    }

    /// False: the segment does not have it.
    pub(super) fn may_be_in(self, piece: &[u8]) -> bool {
        piece.is_empty() || self.bits(piece.len()).all(|(byte, bit)| piece[byte] & bit != 0)
    }

    fn bits(self, bytes: usize) -> impl Iterator<Item = (usize, u8)> {
        let bits = u32::try_from(8 * bytes).unwrap_or(u32::MAX);
        let (first, step) = (high(self.0 << 32), high(self.0.wrapping_mul(MIX)));
        let places = (0..PROBES).map(move |probe| scaled(first.wrapping_add(step.wrapping_mul(probe)), bits));
        places.map(|place| (place as usize / 8, 1 << (place % 8)))
    }
}

fn high(number: u64) -> u32 {
    (number >> 32) as u32
}

/// From all of `u32` to what is below `end`.
fn scaled(hash: u32, end: u32) -> u32 {
    high(u64::from(hash) * u64::from(end))
}

impl<'a> Bloom<'a> {
    pub(super) fn of(segment: &'a Segment) -> Self {
        Self::up_to(KEYS_MAX, WORDS_MAX, segment)
    }

    pub(super) fn up_to(keys_max: usize, words_max: usize, segment: &'a Segment) -> Self {
        let mut with_words = Vec::new();
        let Some(mut keys) = values_of(segment, keys_max) else { return Self { pieces: Vec::new(), with_words } };
        let all_max = keys.len() + words_max;
        for (name, column) in segment.texts.iter().filter(|(name, column)| may_be_of_type_text(name, column)) {
            if let Some(words) = words_of(name, column, all_max - keys.len()) {
                keys.extend(words);
                with_words.push(name.as_str());
            }
        }
        Self { pieces: pieces_of(keys), with_words }
    }
}

/// None: they are too many.
fn values_of(segment: &Segment, keys_max: usize) -> Option<Vec<Key>> {
    let mut keys = Vec::new();
    for (name, column) in &segment.texts {
        let key = Key::in_column(name);
        for entry in column.each_entry() {
            match texts::json_of(entry) {
                Some(Json::Array(items)) => {
                    keys.extend(items.iter().filter_map(texts::plain_entry).map(|item| key(&item)))
                }
                Some(_) => {}
                None => keys.push(key(entry)),
            }
            if keys.len() > keys_max {
                return None;
            }
        }
    }
    Some(keys)
}

/// Types are known only to queries. Few keywords have a space, and the words of their ids would be many.
fn may_be_of_type_text(name: &str, column: &Texts) -> bool {
    SYSTEM_ATTRIBUTES.iter().all(|(system, _)| *system != name)
        && column.each_entry().any(|entry| texts::plain_text_of(entry).is_some_and(|text| text.contains(&b' ')))
}

/// None: they are too many.
fn words_of(name: &str, column: &Texts, words_max: usize) -> Option<foldhash::HashSet<Key>> {
    let (key, mut keys) = (Key::of_words_in(name), foldhash::HashSet::default());
    for value in column.each_entry().filter_map(|entry| texts::value_of(entry, Text)) {
        let Value::Text(text) = value else { return None };
        keys.extend(words::spaced(&text).split_ascii_whitespace().map(&key));
        if keys.len() > words_max {
            return None;
        }
    }
    Some(keys)
}

fn pieces_of(keys: Vec<Key>) -> Vec<Bytes> {
    let bytes = (keys.len() * BITS_PER_KEY).div_ceil(8).max(8);
    let count = bytes.div_ceil(PIECE_BYTES);
    let mut pieces = vec![vec![0; bytes.div_ceil(count)]; count];
    let count = u32::try_from(count).expect("keys are bounded");
    for key in keys {
        let piece = &mut pieces[key.piece(count) as usize];
        key.bits(piece.len()).for_each(|(byte, bit)| piece[byte] |= bit);
    }
    pieces.into_iter().map(Bytes::from).collect()
}

/// False: by a filter that `may_have` some keys, no row meets the condition by what it has in the column.
pub(super) fn may_meet(condition: &Condition, column: &IndexColumnName, may_have: impl Fn(Key) -> bool) -> bool {
    match condition {
        Condition { field, test: Test::Has(asked), wanted: true } if field.kind() == Text => {
            let key = Key::of_words_in(&column.name);
            column.unicode_of_words != UNICODE
                || asked.count() > ASKED_MAX
                || asked.may_be_among(|word| may_have(key(word)))
        }
        _ => keys_for(condition, &column.name).is_none_or(|keys| keys.into_iter().any(may_have)),
    }
}

/// Only a row that has one of these in the column meets the condition. None: that cannot be said.
fn keys_for(condition: &Condition, column: &str) -> Option<Vec<Key>> {
    let Condition { field, test: Test::In(set), wanted: true } = condition else { return None };
    if is_number(field) || condition.test.lists_more_than(ASKED_MAX) {
        return None;
    }
    let entry = |value: &Value| match (value, field.kind()) {
        (Value::Text(text), Keyword | KeywordList) => Some(texts::entry_of_text(text)),
        (Value::Int(number), Int) => Some(texts::entry_of_integer(*number)),
        _ => None,
    };
    let key = Key::in_column(column);
    set.values().map(|value| Some(key(&entry(value)?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_have_the_bits_that_stores_hold() {
        let key = Key::in_column("Customer")(&texts::entry_of_text("c-17"));
        let bits = [(177, 8), (229, 16), (281, 32), (333, 64), (385, 128), (438, 1), (490, 2), (542, 4)];
        assert_eq!((key.piece(48), key.bits(PIECE_BYTES).collect::<Vec<_>>()), (11, bits.to_vec()));
        assert_eq!(Key::of_words_in("Note")("fox"), Key(5_861_445_975_342_613_194));
    }
}
