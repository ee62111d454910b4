//! The rows of a segment that come first on a page.

use std::cmp::Ordering;

use base::AttributeType;

use super::numbers::Numbers;
use super::segment::{Segment, is_number, own_of};
use super::texts::{self, Texts};
use crate::document::Field;
use crate::list::{Place, by_key};
use crate::marks::Marks;
use crate::query::Query;
use crate::turn::Turn;
use crate::value::Value;

/// The first `count` matching rows behind `after`, in the order of the query. In the usual order, row
/// `first` would be the first of them.
pub(super) async fn first_rows(
    (segment, matching): (&Segment, &Marks),
    query: &Query,
    (after, first): (Option<&Place>, usize),
    count: usize,
    turn: &mut Turn,
) -> Vec<usize> {
    if query.order_by.is_empty() {
        // Rows are in this order.
        return matching.from(first).take(count).collect();
    }
    let mut keys = Vec::new();
    for (index, (field, descends)) in query.order_by.iter().enumerate() {
        keys.push(Key::new(segment, field, *descends, after.map(|after| after.keys[index].as_ref())));
        turn.step().await;
    }
    // Each with its rank by the first key, which decides nearly always.
    let order = |(left_rank, left): &(u64, usize), (right_rank, right): &(u64, usize)| {
        left_rank.cmp(right_rank).then_with(|| {
            let mut orderings = keys[1..].iter().map(|key| key.rank(*left).cmp(&key.rank(*right)));
            orderings.find(|ordering| ordering.is_ne()).unwrap_or_else(|| left.cmp(right))
        })
    };
    let is_behind = |row: usize| match keys.iter().map(|key| key.to_after(row)).find(|ordering| ordering.is_ne()) {
        Some(ordering) => ordering.is_gt(),
        None => row >= first,
    };
    let (mut best, mut first_left_out) = (Vec::new(), None);
    matching.each(|row| {
        let ranked = (keys[0].rank(row), row);
        if first_left_out.is_some_and(|left_out| order(&ranked, &left_out).is_gt()) || !is_behind(row) {
            return;
        }
        best.push(ranked);
        // Not by sorting: in an order that is the reverse of the segment's, like that of the starts, every row comes here.
        if best.len() > 2 * count {
            first_left_out = Some(*best.select_nth_unstable_by(count, order).1);
            best.truncate(count);
        }
    });
    best.sort_unstable_by(order);
    best.into_iter().take(count).map(|(_, row)| row).collect()
}

/// One attribute that is ordered by.
struct Key {
    column: Column,
    descends: bool,
}

enum Column {
    /// And how a row without a number, and one with it, stand to the place behind which the page begins.
    Numbers { numbers: Numbers, kind: AttributeType, after: Option<Option<Value>> },
    /// By code: the rank, and how it stands to the place behind which the page begins.
    Texts { texts: Texts, ranks: Vec<(u64, Ordering)> },
    /// No row has a value.
    Missing(Ordering),
}

impl Key {
    fn new(segment: &Segment, field: &Field, descends: bool, after: Option<Option<&Value>>) -> Self {
        let to_after = |value: Option<&Value>| after.map_or(Ordering::Greater, |after| by_key(value, after, descends));
        if let Some(numbers) = segment.numbers.get(field.name()).filter(|_| is_number(field)) {
            let (numbers, after) = (numbers.clone(), after.map(Option::<&Value>::cloned));
            return Self { column: Column::Numbers { numbers, kind: field.kind(), after }, descends };
        }
        let Some(texts) = with_roots(segment, field) else {
            return Self { column: Column::Missing(to_after(None)), descends };
        };
        let values = (1..=texts.entries()).map(|code| texts::value_of(texts.entry(code), field.kind()));
        let values: Vec<Option<Value>> = std::iter::once(None).chain(values).collect();
        let mut codes: Vec<usize> = (0..values.len()).collect();
        let order = |left: &usize, right: &usize| by_key(values[*left].as_ref(), values[*right].as_ref(), descends);
        codes.sort_by(order);
        let mut ranks = vec![(0, Ordering::Equal); values.len()];
        let mut rank = 0;
        for (index, code) in codes.iter().enumerate() {
            if index > 0 && order(&codes[index - 1], code).is_ne() {
                rank += 1;
            }
            ranks[*code] = (rank, to_after(values[*code].as_ref()));
        }
        Self { column: Column::Texts { texts, ranks }, descends }
    }

    /// Smaller comes first.
    fn rank(&self, row: usize) -> u64 {
        match &self.column {
            Column::Numbers { numbers, .. } => match numbers.packed.get(row) {
                0 => u64::MAX,
                packed if self.descends => u64::MAX - packed,
                packed => packed,
            },
            Column::Texts { texts, ranks } => ranks[texts.code(row)].0,
            Column::Missing(_) => 0,
        }
    }

    fn to_after(&self, row: usize) -> Ordering {
        match &self.column {
            Column::Numbers { after: None, .. } => Ordering::Greater,
            Column::Numbers { numbers, kind, after: Some(after) } => {
                let value = numbers.value(numbers.packed.get(row), *kind);
                by_key(value.as_ref(), after.as_ref(), self.descends)
            }
            Column::Texts { texts, ranks } => ranks[texts.code(row)].1,
            Column::Missing(ordering) => *ordering,
        }
    }
}

/// The column of texts, with what stands for "its own root" replaced by that.
fn with_roots(segment: &Segment, field: &Field) -> Option<Texts> {
    let texts = segment.texts.get(field.name())?;
    let Some(own) = own_of(field) else { return Some(texts.clone()) };
    let marker = texts::entry_of_text("");
    let order = (0..segment.rows).map(|row| (usize::from(texts.get(row) == Some(&marker[..])), row));
    Some(Texts::merged(&[Some(texts.clone()), segment.texts.get(own).cloned()], &order.collect::<Vec<_>>()))
}
