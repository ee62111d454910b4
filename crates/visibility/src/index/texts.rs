//! A column of texts, and of whatever else search attributes hold, where most rows share
//! their value with others: the different *entries* in order, and for each row the number of
//! its entry.
//!
//! ```text
//! entry = 'i' | 8 bytes, in the order of the numbers    a JSON integer
//!       | 'j' | JSON                                    any other JSON
//!       | 's' | text                                    a JSON string
//!       | 'u' | 16 bytes                                one that is a UUID
//! ```
//! The type of an attribute is known only when it is asked for: it may be removed, and added
//! again with another one.

use std::borrow::Cow;
use std::ops::{Bound, Range};

use api::internal::IndexColumn;
use base::AttributeType;
use bytes::Bytes;
use serde_json::Value as Json;

use super::numbers::{SPANS_MAX, Spans};
use super::packed::Packed;
use crate::condition::{Condition, Test};
use crate::document::typed;
use crate::marks::Marks;
use crate::turn::Turn;
use crate::value::Value;

const INTEGER: u8 = b'i';
const JSON: u8 = b'j';
const TEXT: u8 = b's';
const UUID: u8 = b'u';

/// To find a keyword among the entries is like so many looks at one.
const SEARCH_LOOKS: usize = 32;
/// So many are searched for without a pause. For more, each entry is looked for among them.
const SEARCHED_MAX: usize = 256;
/// To look for more keywords in the JSON of a list costs as much as to decode it.
const SOUGHT_MAX: usize = 8;
/// So many entries are chosen or not, and then gone through, for the price of one look.
const FILLED_PER_LOOK: usize = 128;

/// See the module. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct Texts {
    /// Where each entry ends in `bytes`.
    ends: Packed,
    bytes: Bytes,
    /// 0: the row has none. Entry 0 has code 1.
    pub(super) codes: Packed,
}

/// The rows whose entry is one of these.
#[derive(Clone, Debug)]
pub(super) struct Chosen {
    pub(super) codes: Packed,
    /// By code; what is behind the end is not chosen.
    pub(super) table: Vec<bool>,
}

pub(super) fn entry_of_text(text: &str) -> Vec<u8> {
    match canonical_uuid(text) {
        Some(uuid) => [&[UUID], &uuid.as_bytes()[..]].concat(),
        None => [&[TEXT], text.as_bytes()].concat(),
    }
}

/// None: no type has such a value.
pub(super) fn entry_of_json(json: &[u8]) -> Option<Vec<u8>> {
    match serde_json::from_slice(json).ok()? {
        Json::Null => None,
        value => Some(plain_entry(&value).unwrap_or_else(|| [&[JSON], json].concat())),
    }
}

/// None: it is neither a string nor an integer.
pub(super) fn plain_entry(value: &Json) -> Option<Vec<u8>> {
    value.as_str().map(entry_of_text).or_else(|| value.as_i64().map(entry_of_integer))
}

pub(super) fn entry_of_integer(number: i64) -> Vec<u8> {
    // The sign bit turned round, so that bytes are in the order of numbers.
    [&[INTEGER], &(number.cast_unsigned() ^ (1 << 63)).to_be_bytes()[..]].concat()
}

/// None: the entry is a plain one.
pub(super) fn json_of(entry: &[u8]) -> Option<Json> {
    serde_json::from_slice(entry.strip_prefix(&[JSON])?).ok()
}

/// Only the text that printing the UUID gives back may be stored as its 16 bytes.
fn canonical_uuid(text: &str) -> Option<uuid::Uuid> {
    if text.len() != uuid::fmt::Hyphenated::LENGTH || text.bytes().any(|byte| byte.is_ascii_uppercase()) {
        return None;
    }
    uuid::Uuid::try_parse(text).ok()
}

/// Its bytes, unchecked. None: it is no string, or a UUID.
pub(super) fn plain_text_of(entry: &[u8]) -> Option<&[u8]> {
    entry.strip_prefix(&[TEXT])
}

pub(super) fn text_of(entry: &[u8]) -> Option<Cow<'_, str>> {
    let (tag, rest) = entry.split_first()?;
    match *tag {
        TEXT => std::str::from_utf8(rest).ok().map(Cow::Borrowed),
        UUID => Some(Cow::Owned(uuid::Uuid::from_slice(rest).ok()?.hyphenated().to_string())),
        _ => None,
    }
}

/// What an attribute of this type has by this entry, if it is one of the type.
pub(super) fn value_of(entry: &[u8], kind: AttributeType) -> Option<Value> {
    let (tag, rest) = entry.split_first()?;
    match (*tag, kind) {
        (TEXT | UUID, AttributeType::Text | AttributeType::Keyword) => Some(Value::Text(text_of(entry)?.into_owned())),
        (TEXT, AttributeType::Datetime) => Value::time_of(std::str::from_utf8(rest).ok()?),
        (INTEGER, AttributeType::Int | AttributeType::Double) => {
            let number = (u64::from_be_bytes(rest.try_into().ok()?) ^ (1 << 63)).cast_signed();
            #[expect(clippy::cast_precision_loss, reason = "a fraction was asked for")]
            Some(if kind == AttributeType::Int { Value::Int(number) } else { Value::Double(number as f64) })
        }
        (JSON, _) => typed(rest, kind),
        _ => None,
    }
}

/// Whether a row with this entry meets the condition.
pub(super) fn meets(entry: Option<&[u8]>, condition: &Condition) -> bool {
    let entry = entry.filter(|entry| !is_list_without(entry, condition));
    condition.is_met(entry.and_then(|entry| value_of(entry, condition.field.kind())).as_ref())
}

/// Whether it is seen without decoding that a list has none of the keywords asked for. Then it is as good as no list.
fn is_list_without(entry: &[u8], condition: &Condition) -> bool {
    let (Test::In(set), AttributeType::KeywordList) = (&condition.test, condition.field.kind()) else { return false };
    if condition.test.lists_more_than(SOUGHT_MAX) {
        return false;
    }
    // Without an escape, a keyword stands in JSON as it is.
    let lacks = |json: &str| set.values().all(|value| matches!(value, Value::Text(text) if !json.contains(text)));
    std::str::from_utf8(entry).is_ok_and(|json| !json.contains('\\') && lacks(json))
}

/// Whether all entries of this one's sort are values of the type, and in their order.
pub(super) fn is_in_order(entry: &[u8], kind: AttributeType) -> bool {
    matches!(
        (entry.first(), kind),
        (Some(&(TEXT | UUID)), AttributeType::Keyword) | (Some(&INTEGER), AttributeType::Int | AttributeType::Double)
    )
}

/// A column in the making, from one row after the other.
#[derive(Default)]
pub(super) struct TextsBuilder {
    /// Some more than once.
    entries: Vec<Vec<u8>>,
    /// For each row, which of them; it may end before the last row.
    rows: Vec<Option<usize>>,
    /// What the last of them was made from. Most rows have what the one before them has.
    source: Vec<u8>,
}

impl TextsBuilder {
    /// The row has the entry that `make` makes of `source`. Rows ascend, and those that are left out have none.
    pub(super) fn add(&mut self, row: usize, source: &[u8], make: impl FnOnce() -> Option<Vec<u8>>) {
        if self.entries.is_empty() || self.source != source {
            let Some(entry) = make() else { return };
            self.entries.push(entry);
            source.clone_into(&mut self.source);
        }
        self.rows.resize(row, None);
        self.rows.push(Some(self.entries.len() - 1));
    }

    /// With the rows in this order. None: no row has anything.
    pub(super) fn finish(self, order: &[usize]) -> Option<Texts> {
        let mut sorted: Vec<(&[u8], usize)> = self.entries.iter().map(Vec::as_slice).zip(0..).collect();
        sorted.sort_unstable_by_key(|(entry, _)| *entry);
        let (mut entries, mut codes) = (Vec::new(), vec![0; sorted.len()]);
        for (entry, at) in sorted {
            if entries.last() != Some(&entry) {
                entries.push(entry);
            }
            codes[at] = entries.len() as u64;
        }
        let code = |row: &usize| self.rows.get(*row).copied().flatten().map_or(0, |at| codes[at]);
        (!entries.is_empty()).then(|| Texts::new(&entries, &order.iter().map(code).collect::<Vec<_>>()))
    }
}

impl Texts {
    /// `entries` in order, each once; `codes` for each row.
    fn new(entries: &[&[u8]], codes: &[u64]) -> Self {
        let mut bytes = Vec::with_capacity(entries.iter().map(|entry| entry.len()).sum());
        let mut ends = Vec::with_capacity(entries.len());
        for entry in entries {
            bytes.extend_from_slice(entry);
            ends.push(bytes.len() as u64);
        }
        Self { ends: Packed::of(&ends), bytes: bytes.into(), codes: Packed::of(codes) }
    }

    /// One column out of several: `order` says for each new row where it comes from. A column
    /// that is not there has no values.
    pub(super) fn merged(columns: &[Option<Self>], order: &[(usize, usize)]) -> Self {
        let old_code = |&(column, row): &(usize, usize)| columns[column].as_ref().map_or(0, |old| old.codes.get(row));
        let mut new_codes: Vec<Vec<u64>> =
            columns.iter().map(|column| vec![0; column.as_ref().map_or(0, |old| old.ends.rows()) + 1]).collect();
        for place in order {
            new_codes[place.0][usize::try_from(old_code(place)).unwrap_or(0)] = 1;
        }
        let mut used = Vec::new();
        for (index, column) in columns.iter().enumerate() {
            let Some(column) = column else { continue };
            let codes = (1..new_codes[index].len()).filter(|code| new_codes[index][*code] == 1);
            used.extend(codes.map(|code| (column.entry(code), index, code)));
        }
        // A few sorted runs, which a stable sort merges.
        used.sort_by_key(|(entry, ..)| *entry);
        let mut entries: Vec<&[u8]> = Vec::with_capacity(used.len());
        for (entry, index, code) in used {
            if entries.last() != Some(&entry) {
                entries.push(entry);
            }
            new_codes[index][code] = entries.len() as u64;
        }
        for codes in &mut new_codes {
            codes[0] = 0;
        }
        let code = |place: &(usize, usize)| new_codes[place.0][usize::try_from(old_code(place)).unwrap_or(0)];
        Self::new(&entries, &order.iter().map(code).collect::<Vec<_>>())
    }

    pub(super) fn encode(&self) -> IndexColumn {
        let (codes, ends) = (Some(self.codes.encode()), Some(self.ends.encode()));
        IndexColumn { codes, ends, entries: self.bytes.clone(), ..IndexColumn::default() }
    }

    /// None: it is damaged.
    pub(super) fn decode(stored: IndexColumn) -> Option<Self> {
        let (codes, ends) = (Packed::decode(stored.codes)?, Packed::decode(stored.ends)?);
        Some(Self { ends, bytes: stored.entries, codes })
    }

    /// How much memory it takes.
    pub(super) fn size(&self) -> usize {
        self.ends.size() + self.bytes.len() + self.codes.size()
    }

    /// How many different values there are.
    pub(super) fn entries(&self) -> usize {
        self.ends.rows()
    }

    /// By code, from 1.
    pub(super) fn entry(&self, code: usize) -> &[u8] {
        let end = |index: usize| usize::try_from(self.ends.get(index)).unwrap_or(usize::MAX);
        &self.bytes[if code > 1 { end(code - 2) } else { 0 }..end(code - 1)]
    }

    pub(super) fn each_entry(&self) -> impl Iterator<Item = &[u8]> {
        (1..=self.entries()).map(|code| self.entry(code))
    }

    pub(super) fn code(&self, row: usize) -> usize {
        usize::try_from(self.codes.get(row)).unwrap_or(0)
    }

    /// Of one row.
    pub(super) fn get(&self, row: usize) -> Option<&[u8]> {
        let code = self.code(row);
        (code > 0).then(|| self.entry(code))
    }

    /// About what [`Texts::chosen`] costs.
    pub(super) fn looks_to_choose(&self, condition: &Condition) -> usize {
        if !is_searched(condition) {
            return self.entries();
        }
        condition.test.constants().len() * SEARCH_LOOKS + self.entries() / FILLED_PER_LOOK
    }

    /// The rows that meet a condition on this column.
    pub(super) async fn chosen(&self, condition: &Condition, turn: &mut Turn) -> Chosen {
        let mut table = vec![false; self.entries() + 1];
        table[0] = condition.is_met(None);
        let mut left = 1..table.len();
        if is_searched(condition) {
            let texts = self.tagged(TEXT);
            left.end = texts.start;
            for part in [texts, self.tagged(UUID)] {
                table[part.clone()].fill(!condition.wanted);
                for codes in self.passing(&condition.test, &part).into_iter().filter(|codes| !codes.is_empty()) {
                    table[codes].fill(condition.wanted);
                }
            }
        }
        for code in left {
            table[code] = meets(Some(self.entry(code)), condition);
            if turn.is_over_after(condition.looks()) {
                turn.pause().await;
            }
        }
        Chosen { codes: self.codes.clone(), table }
    }

    /// The codes of all entries with this tag.
    fn tagged(&self, tag: u8) -> Range<usize> {
        let from = |tag: u8| self.first_not(1..self.entries() + 1, |entry| entry[0] < tag);
        from(tag)..from(tag + 1)
    }

    /// The first code whose entry fails a test that all before it pass.
    fn first_not(&self, codes: Range<usize>, passes: impl Fn(&[u8]) -> bool) -> usize {
        let (mut start, mut end) = (codes.start, codes.end);
        while start < end {
            let middle = start + (end - start) / 2;
            if passes(self.entry(middle)) { start = middle + 1 } else { end = middle }
        }
        start
    }

    /// Of a part whose entries are keywords in order, the codes that pass.
    fn passing(&self, test: &Test, part: &Range<usize>) -> Vec<Range<usize>> {
        let first_not = |start: usize, passes: &dyn Fn(&str) -> bool| {
            self.first_not(start..part.end, |entry| text_of(entry).is_some_and(|found| passes(&found)))
        };
        let at = |value: &Value| first_not(part.start, &|found| matches!(value, Value::Text(text) if found < &**text));
        let behind =
            |value: &Value| first_not(part.start, &|found| matches!(value, Value::Text(text) if found <= &**text));
        let codes = match test {
            Test::IsNull | Test::Has(_) => return Vec::new(),
            Test::In(set) => return set.values().map(|value| at(value)..behind(value)).collect(),
            Test::Between(from, to) => {
                let start = match from {
                    Bound::Included(value) => at(value),
                    Bound::Excluded(value) => behind(value),
                    Bound::Unbounded => part.start,
                };
                start..match to {
                    Bound::Included(value) => behind(value),
                    Bound::Excluded(value) => at(value),
                    Bound::Unbounded => part.end,
                }
            }
            Test::StartsWith(prefix) => {
                let start = first_not(part.start, &|found| found < prefix.as_str());
                start..first_not(start, &|found| found.starts_with(prefix))
            }
        };
        vec![codes]
    }
}

/// Keywords are in order, so that few of them need to be looked at.
fn is_searched(condition: &Condition) -> bool {
    condition.field.kind() == AttributeType::Keyword && !condition.test.lists_more_than(SEARCHED_MAX)
}

impl Chosen {
    /// Keeps the rows that are among these.
    pub(super) fn narrow(&self, rows: &mut Marks) {
        if let Some(spans) = self.spans() {
            return spans.narrow(rows);
        }
        let is_chosen = |code| self.table.get(usize::try_from(code).unwrap_or(usize::MAX)).copied().unwrap_or(false);
        rows.keep_marked(|words, found| self.codes.mark(words, found, is_chosen));
    }

    /// The same by spans of codes, which are found faster, if a few are enough.
    fn spans(&self) -> Option<Spans> {
        let (mut spans, mut start) = (Vec::new(), 0);
        for codes in self.table.chunk_by(|one, next| one == next) {
            let next = start + codes.len() as u64;
            if codes[0] {
                spans.push((start, next - 1));
            }
            start = next;
            if spans.len() > SPANS_MAX {
                return None;
            }
        }
        Some(Spans { packed: self.codes.clone(), spans })
    }
}
