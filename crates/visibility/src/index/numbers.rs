//! A column of numbers or times, where some rows have none.

use std::cmp::Ordering;
use std::ops::Range;

use api::internal::IndexColumn;
use base::AttributeType;

use super::packed::Packed;
use super::texts::Chosen;
use crate::condition::Condition;
use crate::marks::{BLOCK_WORDS, Marks};
use crate::value::Value;

/// Nearly all times are of whole milliseconds.
const MILLISECOND: u64 = 1_000_000;
/// Numbers beyond it are as good as it: times after the year 2116.
const MAX: i64 = i64::MAX / 2;

/// Each is a pass over the column. More of them are slower than to look up each row.
pub(super) const SPANS_MAX: usize = 8;

/// Row by row `base + scale * (packed - 1)`; nothing where `packed` is 0. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct Numbers {
    base: i64,
    scale: u64,
    pub(super) packed: Packed,
}

/// The rows whose packed number is in one of the spans, both ends included.
#[derive(Clone, Debug)]
pub(super) struct Spans {
    pub(super) packed: Packed,
    pub(super) spans: Vec<(u64, u64)>,
}

impl Numbers {
    pub(super) fn of(values: &[Option<i64>]) -> Self {
        let base = values.iter().flatten().copied().min().unwrap_or(0);
        let above = |value: i64| value.abs_diff(base);
        let is_whole = values.iter().flatten().all(|value| above(*value).is_multiple_of(MILLISECOND));
        let scale = if is_whole { MILLISECOND } else { 1 };
        let packed: Vec<u64> = values.iter().map(|value| value.map_or(0, |value| above(value) / scale + 1)).collect();
        Self { base, scale, packed: Packed::of(&packed) }
    }

    pub(super) fn encode(&self) -> IndexColumn {
        let codes = Some(self.packed.encode());
        IndexColumn { codes, base: self.base, scale: self.scale, ..IndexColumn::default() }
    }

    /// None: it is damaged.
    pub(super) fn decode(stored: IndexColumn) -> Option<Self> {
        Some(Self { base: stored.base, scale: stored.scale.max(1), packed: Packed::decode(stored.codes)? })
    }

    pub(super) fn get(&self, row: usize) -> Option<i64> {
        self.unpacked(self.packed.get(row))
    }

    /// By packed number.
    pub(super) fn value(&self, packed: u64, kind: AttributeType) -> Option<Value> {
        self.unpacked(packed).map(|number| value_of(number, kind))
    }

    fn unpacked(&self, packed: u64) -> Option<i64> {
        Some(self.base.wrapping_add_unsigned(packed.checked_sub(1)?.wrapping_mul(self.scale)))
    }

    /// The rows whose number is in one of the ranges; for a column of small numbers.
    pub(super) fn chosen(&self, ranges: impl IntoIterator<Item = Range<i64>>) -> Chosen {
        let code = |number: i64| {
            let above = number.saturating_sub(self.base).max(0).cast_unsigned();
            usize::try_from(above.div_ceil(self.scale.max(1)) + 1).unwrap_or(usize::MAX)
        };
        let mut table = vec![false];
        for range in ranges {
            let (start, end) = (code(range.start), code(range.end));
            table.resize(table.len().max(end), false);
            table[start..end].fill(true);
        }
        Chosen { codes: self.packed.clone(), table }
    }

    /// The rows that meet a condition on this column.
    pub(super) fn spans(&self, condition: &Condition) -> Spans {
        let last = MAX.abs_diff(self.base) / self.scale.max(1) + 1;
        let value = |packed| self.value(packed, condition.field.kind());
        // Whatever the condition is, its answer changes only at its constants.
        let mut cuts = vec![1];
        for constant in condition.test.constants() {
            let compared = |packed| value(packed).and_then(|value| value.compared(constant));
            cuts.push(first_not(last, |packed| compared(packed).is_some_and(Ordering::is_lt)));
            cuts.push(first_not(last, |packed| compared(packed).is_some_and(Ordering::is_le)));
        }
        cuts.sort_unstable();
        cuts.dedup();
        let mut spans: Vec<(u64, u64)> = Vec::new();
        if condition.is_met(None) {
            spans.push((0, 0));
        }
        for (index, &start) in cuts.iter().enumerate() {
            let end = cuts.get(index + 1).map_or(last, |next| next - 1);
            if start > end || !condition.is_met(value(start).as_ref()) {
                continue;
            }
            match spans.last_mut() {
                Some((_, previous)) if *previous + 1 == start => *previous = end,
                _ => spans.push((start, end)),
            }
        }
        Spans { packed: self.packed.clone(), spans }
    }
}

/// The first from 1 on that fails a test which all before it pass; behind `last` when none does.
fn first_not(last: u64, passes: impl Fn(u64) -> bool) -> u64 {
    let (mut start, mut end) = (1, last + 1);
    while start < end {
        let middle = start + (end - start) / 2;
        if passes(middle) { start = middle + 1 } else { end = middle }
    }
    start
}

/// What an attribute of this type has by this number.
pub(super) fn value_of(number: i64, kind: AttributeType) -> Value {
    if kind == AttributeType::Datetime { Value::Time(number.into()) } else { Value::Int(number) }
}

/// None: it has no place in a column of numbers.
pub(super) fn number_of(value: &Value) -> Option<i64> {
    match value {
        Value::Int(number) => Some((*number).clamp(-MAX, MAX)),
        Value::Time(nanos) => i64::try_from((*nanos).clamp((-MAX).into(), MAX.into())).ok(),
        _ => None,
    }
}

impl Spans {
    /// Keeps the rows that are among these.
    pub(super) fn narrow(&self, rows: &mut Marks) {
        rows.keep_marked(|words, found| {
            found.fill(0);
            for span in &self.spans {
                let also = &mut [0; BLOCK_WORDS][..found.len()];
                self.packed.mark_span(words.clone(), also, *span);
                found.iter_mut().zip(also).for_each(|(word, also)| *word |= *also);
            }
        });
    }
}
