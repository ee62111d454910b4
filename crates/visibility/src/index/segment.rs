//! Some thousand executions of one namespace, column by column, in the order of lists. Never
//! edited: which rows are out of date is kept beside it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use base::{AttributeType, SYSTEM_ATTRIBUTES, cell_of};

use super::numbers::{self, Numbers};
use super::texts::{self, Texts};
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
    pub(super) fn of(namespace_id: &str, documents: &[Arc<Document>]) -> Self {
        assert!(documents.len() <= ROWS_MAX, "a segment of {} rows", documents.len());
        let number = |document: &Document, name: &str| document.system(name).as_ref().and_then(numbers::number_of);
        let place = |document: &Document| place(number(document, CLOSE), number(document, START));
        let mut sorted: Vec<(Place, &Document)> =
            documents.iter().map(|document| (place(document), &**document)).collect();
        sorted.sort_by(|(left, one), (right, other)| left.cmp(right).then_with(|| other.run_id().cmp(one.run_id())));
        let documents: Vec<&Document> = sorted.into_iter().map(|(_, document)| document).collect();
        // Row by row: the documents are far more than a processor's cache holds.
        let rows: Vec<_> = documents.iter().map(|document| NUMBERS.map(|name| number(document, name))).collect();
        let column = |index: usize| Numbers::of(&rows.iter().map(|row| row[index]).collect::<Vec<_>>());
        let mut numbers: BTreeMap<String, Numbers> =
            NUMBERS.iter().enumerate().map(|(index, name)| ((*name).to_owned(), column(index))).collect();
        let cells = documents.iter().map(|document| Some(cell_of(namespace_id, document.workflow_id()).index().into()));
        numbers.insert(CELL.to_owned(), Numbers::of(&cells.collect::<Vec<_>>()));
        let texts = system_texts(&documents).chain(attributes(&documents)).collect();
        Self { rows: documents.len(), numbers, texts }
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

    pub(super) fn number(&self, name: &str, row: usize) -> Option<i64> {
        self.numbers.get(name)?.get(row)
    }

    pub(super) fn run_id(&self, row: usize) -> String {
        self.text(RUN_ID, row)
    }

    pub(super) fn workflow_id(&self, row: usize) -> String {
        self.text(WORKFLOW_ID, row)
    }

    fn text(&self, name: &str, row: usize) -> String {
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
pub(super) fn first_row(rows: Range<usize>, is_so: impl Fn(usize) -> bool) -> usize {
    let Range { mut start, mut end } = rows;
    while start < end {
        let middle = start + (end - start) / 2;
        if is_so(middle) { end = middle } else { start = middle + 1 }
    }
    start
}

fn system_texts(documents: &[&Document]) -> impl Iterator<Item = (String, Texts)> {
    let names = SYSTEM_ATTRIBUTES.iter().map(|(name, _)| *name).filter(|name| !NUMBERS.contains(name));
    names.filter_map(|name| {
        let field = Field::System(name.to_owned(), AttributeType::Keyword);
        let own = own_of(&field).map(|own| Field::System(own.to_owned(), AttributeType::Keyword));
        let entry = |document: &&Document| match document.value(&field)? {
            value if own.as_ref().is_some_and(|own| document.value(own).as_ref() == Some(&value)) => {
                Some(texts::entry_of_text(""))
            }
            Value::Text(text) => Some(texts::entry_of_text(&text)),
            _ => None,
        };
        let texts = Texts::of(&documents.iter().map(entry).collect::<Vec<_>>());
        (texts.entries() > 0).then(|| (name.to_owned(), texts))
    })
}

fn attributes(documents: &[&Document]) -> impl Iterator<Item = (String, Texts)> {
    let mut columns: BTreeMap<&str, Vec<Option<Vec<u8>>>> = BTreeMap::new();
    for (row, document) in documents.iter().enumerate() {
        let fields = document.info.search_attributes.iter().flat_map(|attributes| &attributes.indexed_fields);
        for (name, payload) in fields {
            let column = columns.entry(name).or_insert_with(|| vec![None; documents.len()]);
            column[row] = texts::entry_of_json(&payload.data);
        }
    }
    let columns = columns.into_iter().map(|(name, entries)| (name.to_owned(), Texts::of(&entries)));
    columns.filter(|(_, texts)| texts.entries() > 0).collect::<Vec<_>>().into_iter()
}
