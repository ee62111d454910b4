//! Some thousand executions of one namespace, column by column, in the order of lists. Never
//! edited: which rows are out of date is kept beside it.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use base::{Cell, SYSTEM_ATTRIBUTES, cell_of};

use super::numbers::{self, Numbers};
use super::texts::{self, Texts, TextsBuilder};
use crate::document::{Document, Field};
use crate::value::Value;

/// The most rows of a segment: their numbers fit in two bytes.
pub(super) const ROWS_MAX: usize = u16::MAX as usize;

pub(super) const START: &str = "StartTime";
pub(super) const CLOSE: &str = "CloseTime";
pub(super) const WORKFLOW_ID: &str = "WorkflowId";
pub(super) const RUN_ID: &str = "RunId";

/// The system attributes that are numbers or times; all others are texts.
const NUMBERS: [&str; 8] = [
    START,
    "ExecutionTime",
    CLOSE,
    "ExecutionStatus",
    "HistoryLength",
    "ExecutionDuration",
    "StateTransitionCount",
    "HistorySizeBytes",
];
/// No attribute, but a number as well.
pub(super) const CELL: &str = "Cell";

/// The root of most runs are they themselves: an empty text stands for that.
const ROOTS: [(&str, &str); 2] = [("RootWorkflowId", WORKFLOW_ID), ("RootRunId", RUN_ID)];

/// See the module. When it was read for a query, it has only the columns that are asked for.
#[derive(Clone, Debug, Default)]
pub(super) struct Segment {
    pub(super) rows: usize,
    pub(super) numbers: BTreeMap<String, Numbers>,
    /// System attributes and others; without those that no row has.
    pub(super) texts: BTreeMap<String, Texts>,
}

/// When an execution closed, if it has, and when it started: lists are in this order.
pub(super) type Times = (Option<i128>, i128);

/// Where the rows of a segment stand in lists. Under load each segment begins with open runs, which soon go out of date.
#[derive(PartialEq, Debug)]
pub(super) struct Extent {
    pub(super) first: Times,
    pub(super) open_rows: usize,
    /// The last, if none is closed.
    pub(super) first_closed: Times,
    pub(super) last: Times,
}

/// Whether an attribute is in a column of numbers.
pub(super) fn is_number(field: &Field) -> bool {
    matches!(field, Field::System(..)) && NUMBERS.contains(&field.name())
}

/// What stands in the place of a root that is the execution itself.
pub(super) fn own_of(field: &Field) -> Option<&'static str> {
    let root = ROOTS.iter().find(|(root, _)| matches!(field, Field::System(..)) && *root == field.name());
    root.map(|(_, own)| *own)
}

/// One after the other in lists: the open ones, then the last closed; the last started first.
type Place = (i64, i64);

fn place(close: Option<i64>, start: Option<i64>) -> Place {
    (-close.unwrap_or(i64::MAX), -start.unwrap_or_default())
}

impl Segment {
    /// Each document is looked at once, and can go then: all of them are far more than a processor's cache holds.
    pub(super) fn of<'a>(namespace_id: &str, documents: impl Iterator<Item = Cow<'a, Document>>) -> Self {
        let (mut rows, mut texts) = (Vec::new(), TextColumns::new());
        for document in documents {
            texts.add(rows.len(), &document);
            rows.push(Row::of(namespace_id, &document));
        }
        assert!(rows.len() <= ROWS_MAX, "a segment of {} rows", rows.len());
        let mut order: Vec<usize> = (0..rows.len()).collect();
        order.sort_by_key(|row| (rows[*row].place, Reverse(&rows[*row].run_id)));
        let column = |number: &dyn Fn(&Row) -> Option<i64>| {
            Numbers::of(&order.iter().map(|row| number(&rows[*row])).collect::<Vec<_>>())
        };
        let numbers = NUMBERS.iter().enumerate().map(|(at, name)| ((*name).to_owned(), column(&|row| row.numbers[at])));
        let cells = (CELL.to_owned(), column(&|row| Some(row.cell.index().into())));
        Self { rows: rows.len(), numbers: numbers.chain([cells]).collect(), texts: texts.finish(&order) }
    }

    /// One segment out of several, of the rows that `is_wanted`. Says for each of its rows
    /// where it comes from: segment and row.
    pub(super) fn merged(segments: &[Self], is_wanted: impl Fn(usize, usize) -> bool) -> (Self, Vec<(usize, usize)>) {
        let mut sorted: Vec<(Place, (usize, usize))> = Vec::new();
        for (index, segment) in segments.iter().enumerate() {
            let rows = (0..segment.rows).filter(|row| is_wanted(index, *row));
            sorted.extend(rows.map(|row| (segment.place(row), (index, row))));
        }
        // A few sorted runs, which a stable sort merges.
        sorted.sort_by(|(left, one), (right, other)| {
            left.cmp(right).then_with(|| segments[other.0].run_id(other.1).cmp(&segments[one.0].run_id(one.1)))
        });
        let order: Vec<(usize, usize)> = sorted.into_iter().map(|(_, origin)| origin).collect();
        assert!(order.len() <= ROWS_MAX, "a segment of {} rows", order.len());
        let numbers = NUMBERS.iter().chain([&CELL]).map(|name| {
            let columns: Vec<Option<&Numbers>> = segments.iter().map(|segment| segment.numbers.get(*name)).collect();
            let values = order.iter().map(|(segment, row)| columns[*segment]?.get(*row));
            ((*name).to_owned(), Numbers::of(&values.collect::<Vec<_>>()))
        });
        let names: BTreeSet<&String> = segments.iter().flat_map(|segment| segment.texts.keys()).collect();
        let texts = names.into_iter().map(|name| {
            let columns: Vec<_> = segments.iter().map(|segment| segment.texts.get(name).cloned()).collect();
            (name.clone(), Texts::merged(&columns, &order))
        });
        let texts = texts.filter(|(_, texts)| texts.entries() > 0).collect();
        (Self { rows: order.len(), numbers: numbers.collect(), texts }, order)
    }

    fn place(&self, row: usize) -> Place {
        place(self.number(CLOSE, row), self.number(START, row))
    }

    pub(super) fn times(&self, row: usize) -> Times {
        (self.number(CLOSE, row).map(i128::from), self.number(START, row).unwrap_or_default().into())
    }

    /// They come first.
    pub(super) fn open_rows(&self) -> usize {
        first_row(0..self.rows, |row| self.number(CLOSE, row).is_some())
    }

    /// It must have rows.
    pub(super) fn extent(&self) -> Extent {
        let (open_rows, last) = (self.open_rows(), self.rows - 1);
        Extent {
            first: self.times(0),
            open_rows,
            first_closed: self.times(open_rows.min(last)),
            last: self.times(last),
        }
    }

    pub(super) fn number(&self, name: &str, row: usize) -> Option<i64> {
        self.numbers.get(name)?.get(row)
    }

    pub(super) fn run_id(&self, row: usize) -> String {
        self.text(RUN_ID, row)
    }

    pub(super) fn workflow_id(&self, row: usize) -> String {
        self.text(WORKFLOW_ID, row)
    }

    pub(super) fn text(&self, name: &str, row: usize) -> String {
        let entry = self.texts.get(name).and_then(|texts| texts.get(row));
        entry.and_then(texts::text_of).unwrap_or_default().into_owned()
    }

    /// As documents have it.
    pub(super) fn value(&self, field: &Field, row: usize) -> Option<Value> {
        if is_number(field) {
            let numbers = self.numbers.get(field.name())?;
            return numbers.value(numbers.packed.get(row), field.kind());
        }
        let entry = self.texts.get(field.name())?.get(row)?;
        match own_of(field).filter(|_| entry == texts::entry_of_text("")) {
            Some(own) => Some(Value::Text(self.text(own, row))),
            None => texts::value_of(entry, field.kind()),
        }
    }

    /// The rows with these times; where there are none, the empty range at which they would be.
    pub(super) fn at_times(&self, close: Option<i128>, start: i128) -> Range<usize> {
        let number = |nanos: i128| numbers::number_of(&Value::Time(nanos));
        let asked = place(close.and_then(number), number(start));
        let first = |is_before: &dyn Fn(Place) -> bool| first_row(0..self.rows, |row| !is_before(self.place(row)));
        first(&|place| place < asked)..first(&|place| place <= asked)
    }
}

/// Of rows that are in order, the first one that is so; the end without one.
pub(super) fn first_row(rows: Range<usize>, mut is_so: impl FnMut(usize) -> bool) -> usize {
    let Range { mut start, mut end } = rows;
    while start < end {
        let middle = start + (end - start) / 2;
        if is_so(middle) { end = middle } else { start = middle + 1 }
    }
    start
}

/// What a new segment needs of a document, beside its texts.
struct Row {
    place: Place,
    run_id: String,
    numbers: [Option<i64>; NUMBERS.len()],
    cell: Cell,
}

impl Row {
    fn of(namespace_id: &str, document: &Document) -> Self {
        let number = |name: &str| document.system(name).as_ref().and_then(numbers::number_of);
        Self {
            place: place(number(CLOSE), number(START)),
            run_id: document.run_id().to_owned(),
            numbers: NUMBERS.map(number),
            cell: cell_of(namespace_id, document.workflow_id()),
        }
    }
}

/// The texts of a new segment.
struct TextColumns {
    system: Vec<(&'static str, TextsBuilder)>,
    attributes: BTreeMap<String, TextsBuilder>,
}

impl TextColumns {
    fn new() -> Self {
        let names = SYSTEM_ATTRIBUTES.iter().map(|(name, _)| *name).filter(|name| !NUMBERS.contains(name));
        Self { system: names.map(|name| (name, TextsBuilder::default())).collect(), attributes: BTreeMap::new() }
    }

    fn add(&mut self, row: usize, document: &Document) {
        for (name, column) in &mut self.system {
            let Some(text) = document.text(name) else { continue };
            let is_own_root = ROOTS.iter().any(|(root, own)| root == name && document.text(own) == Some(text));
            let text = if is_own_root { "" } else { text };
            column.add(row, text.as_bytes(), || Some(texts::entry_of_text(text)));
        }
        for (name, payload) in document.info.search_attributes.iter().flat_map(|attributes| &attributes.indexed_fields)
        {
            let column = self.attributes.entry(name.clone()).or_default();
            column.add(row, &payload.data, || texts::entry_of_json(&payload.data));
        }
    }

    fn finish(self, order: &[usize]) -> BTreeMap<String, Texts> {
        let columns = self.system.into_iter().map(|(name, column)| (name.to_owned(), column)).chain(self.attributes);
        columns.filter_map(|(name, column)| Some((name, column.finish(order)?))).collect()
    }
}
