//! What is known of a segment without a read. A query that asks for little would otherwise read its columns in all
//! segments, and cost more with every execution that is kept. See `docs/rfd/0047-zone-maps.md`.
//!
//! The open and the closed runs of a segment are a *zone* each: under load nearly every segment has some open ones, and soon
//! none of those is alive. Of each column a zone has all values if they are few, and else the least and the greatest:
//! by their bytes, and of times and fractions by their values.

use std::cmp::Ordering;
use std::ops::Range;

use api::internal::{IndexColumnName, IndexTimes, IndexValues, IndexZone};
use base::AttributeType;
use bytes::Bytes;

use super::bloom::{self, Key};
use super::numbers::{self, Numbers};
use super::segment::{CLOSE, START, Segment, Times, is_number, own_of};
use super::texts::{self, Texts};
use crate::condition::{Condition, Test};
use crate::document::Field;
use crate::filter::Table;
use crate::list::by_key;
use crate::marks::Marks;
use crate::turn::{LONG_LOOK, Turn};
use crate::value::Value;

/// So many values of a column are listed, if they have no more bytes than that together.
const LISTED_MAX: usize = 16;
const BYTES_MAX: usize = 512;

/// The types whose entries are not in the order of their values. No entry is of both.
const UNORDERED: [AttributeType; 2] = [AttributeType::Datetime, AttributeType::Double];

/// Those of one segment, as a table with a row for each. It keeps those in which a run *may* meet a condition.
pub(super) struct Zones<'a> {
    pub(super) zones: &'a [IndexZone],
    pub(super) columns: &'a [IndexColumnName],
    /// Of the whole segment. It is asked only where a zone does not list its values.
    pub(super) may_have: &'a (dyn Fn(Key) -> bool + Sync),
}

/// No value stands before the first in a list, and none behind the second.
pub(super) type Ends = [Option<Value>; 2];

/// In the order of the rows. Their columns are in that of the segment: numbers, then texts.
pub(super) fn of(segment: &Segment) -> Vec<IndexZone> {
    let times = |row| IndexTimes { close: segment.number(CLOSE, row), start: segment.number(START, row).unwrap_or(0) };
    let zone = |rows: Range<usize>| {
        let numbers = segment.numbers.values().map(|column| of_numbers(column, rows.clone()));
        let texts = segment.texts.values().map(|column| of_texts(column, rows.clone()));
        IndexZone {
            end: u32::try_from(rows.end).expect("the rows of a segment"),
            first: Some(times(rows.start)),
            last: Some(times(rows.end - 1)),
            columns: numbers.chain(texts).collect(),
        }
    };
    let open_rows = segment.open_rows();
    [0..open_rows, open_rows..segment.rows].into_iter().filter(|rows| !rows.is_empty()).map(zone).collect()
}

fn of_numbers(column: &Numbers, rows: Range<usize>) -> IndexValues {
    let (mut listed, mut least, mut greatest, mut has_none) = (Vec::new(), i64::MAX, i64::MIN, false);
    for number in rows.map(|row| column.get(row)) {
        let Some(number) = number else {
            has_none = true;
            continue;
        };
        (least, greatest) = (least.min(number), greatest.max(number));
        if listed.len() <= LISTED_MAX && !listed.contains(&number) {
            listed.push(number);
        }
    }
    let are_ends = listed.len() > LISTED_MAX;
    let numbers = if are_ends { vec![least, greatest] } else { listed };
    IndexValues { is_known: true, has_none, are_ends, numbers, ..IndexValues::default() }
}

fn of_texts(column: &Texts, rows: Range<usize>) -> IndexValues {
    let mut is_used = vec![false; column.entries() + 1];
    rows.for_each(|row| is_used[column.code(row)] = true);
    let mut entries: Vec<&[u8]> =
        (1..is_used.len()).filter(|code| is_used[*code]).map(|code| column.entry(code)).collect();
    let fit = |entries: &[&[u8]]| entries.len() <= LISTED_MAX && entries.concat().len() <= BYTES_MAX;
    let are_ends = !fit(&entries);
    let mut ends_by_value = Vec::new();
    if are_ends {
        ends_by_value.extend(UNORDERED.into_iter().find_map(|kind| ends_as(kind, &entries)).into_iter().flatten());
        let sorts = entries.chunk_by(|left, right| left.first() == right.first());
        entries = sorts.flat_map(|sort| [sort[0], sort[sort.len() - 1]]).collect();
    }
    if !fit(&entries) || !fit(&ends_by_value) {
        return IndexValues::default();
    }
    let [entries, ends_by_value] =
        [entries, ends_by_value].map(|entries| entries.into_iter().map(Bytes::copy_from_slice).collect());
    IndexValues { is_known: true, has_none: is_used[0], are_ends, numbers: Vec::new(), entries, ends_by_value }
}

/// The entries with the least and the greatest value. None: one is not of the type, or they are in their order anyway.
fn ends_as<'a>(kind: AttributeType, entries: &[&'a [u8]]) -> Option<[&'a [u8]; 2]> {
    if entries.iter().all(|entry| texts::is_in_order(entry, kind)) {
        return None;
    }
    let first = (texts::value_of(entries[0], kind)?, entries[0]);
    let (mut least, mut greatest) = (first.clone(), first);
    for entry in entries {
        let value = texts::value_of(entry, kind)?;
        if value.compared(&least.0)?.is_lt() {
            least = (value, entry);
        } else if value.compared(&greatest.0)?.is_gt() {
            greatest = (value, entry);
        }
    }
    Some([least.1, greatest.1])
}

impl Zones<'_> {
    fn column(&self, field: &Field, name: &str) -> Option<usize> {
        self.columns.iter().position(|column| column.name == name && column.numbers == is_number(field))
    }

    /// Those that have this row or later ones.
    pub(super) fn behind(&self, row: usize) -> Range<usize> {
        self.zones.partition_point(|zone| zone.end as usize <= row)..self.zones.len()
    }

    /// Of its first row and its last.
    pub(super) fn times(&self, zone: usize) -> Option<[Times; 2]> {
        let times = |times: IndexTimes| (times.close.map(i128::from), times.start.into());
        Some([self.zones[zone].first?, self.zones[zone].last?].map(times))
    }

    /// Of these zones together. None: they do not say.
    pub(super) fn ends(&self, field: &Field, descends: bool, zones: Range<usize>) -> Option<Ends> {
        let mut found = Vec::new();
        for zone in self.zones[zones].iter().filter(|_| own_of(field).is_none()) {
            let Some(at) = self.column(field, field.name()) else { return Some([None, None]) };
            let values = zone.columns.get(at)?;
            found.extend(known(values, field.kind())?.into_iter().chain(values.has_none.then_some(None)));
        }
        let order = |left: &&Option<Value>, right: &&Option<Value>| by_key(left.as_ref(), right.as_ref(), descends);
        Some([found.iter().min_by(order)?.clone(), found.iter().max_by(order)?.clone()])
    }
}

impl Table for Zones<'_> {
    async fn narrow(&self, condition: &Condition, zones: &mut Marks, turn: &mut Turn) {
        let field = &condition.field;
        let may_have = |at: usize| bloom::may_meet(condition, &self.columns[at], self.may_have);
        let may_meet = |zone: &IndexZone, name| match self.column(field, name) {
            Some(at) => zone.columns.get(at).is_none_or(|values| {
                may_meet(values, condition) && (values.is_known && !values.are_ends || may_have(at))
            }),
            None => condition.is_met(None),
        };
        // What is its own root matches where its own id does.
        let names = [Some(field.name()), own_of(field)];
        let is_kept = |zone: usize| names.into_iter().flatten().any(|name| may_meet(&self.zones[zone], name));
        zones.keep(turn, LONG_LOOK, is_kept).await;
    }
}

fn may_meet(values: &IndexValues, condition: &Condition) -> bool {
    if values.has_none && condition.is_met(None) {
        return true;
    }
    let Some(found) = known(values, condition.field.kind()) else { return true };
    if found.iter().any(|value| condition.is_met(value.as_ref())) {
        return true;
    }
    values.are_ends
        && found.chunks(2).any(|ends| match ends {
            [Some(least), Some(greatest)] => changes_between(&condition.test, least, greatest),
            _ => true,
        })
}

/// All values are among these, or between the two of a pair. None: they may be any.
fn known(values: &IndexValues, kind: AttributeType) -> Option<Vec<Option<Value>>> {
    let of_entries = |entries: &[Bytes]| entries.iter().map(|entry| texts::value_of(entry, kind)).collect::<Vec<_>>();
    if values.are_ends && !values.entries.iter().all(|entry| texts::is_in_order(entry, kind)) {
        let ends = of_entries(&values.ends_by_value);
        return (UNORDERED.contains(&kind) && matches!(ends[..], [Some(_), Some(_)])).then_some(ends);
    }
    let numbers = values.numbers.iter().map(|number| Some(numbers::value_of(*number, kind)));
    values.is_known.then(|| numbers.chain(of_entries(&values.entries)).collect())
}

/// Whether a value between these two may come out otherwise than both do.
fn changes_between(test: &Test, least: &Value, greatest: &Value) -> bool {
    let is_between = |constant: &Value| {
        constant.compared(least) != Some(Ordering::Less) && constant.compared(greatest) != Some(Ordering::Greater)
    };
    match test {
        Test::StartsWith(prefix) => is_between(&Value::Text(prefix.clone())),
        Test::Has(_) => true,
        Test::IsNull | Test::In(_) | Test::Between(..) => test.constants().into_iter().any(is_between),
    }
}
