//! Which rows of a segment meet a condition. It is decided once for each value of a column, and then rows are compared
//! with numbers; or row by row, where that is less work.

use base::CellRange;

use super::numbers::SPANS_MAX;
use super::segment::{CELL, Segment, is_number, own_of};
use super::texts::{self, Texts};
use crate::condition::Condition;
use crate::filter::Table;
use crate::marks::Marks;
use crate::turn::Turn;

impl Table for Segment {
    async fn narrow(&self, condition: &Condition, rows: &mut Marks, turn: &mut Turn) {
        if is_number(&condition.field) {
            self.narrow_by_number(condition, rows, turn).await;
        } else {
            self.narrow_by_text(condition, rows, turn).await;
        }
        turn.step().await;
    }
}

impl Segment {
    /// Keeps the rows of these cells. Their column is read only where not all are asked for.
    pub(super) fn narrow_to_cells(&self, cells: &[CellRange], rows: &mut Marks) {
        if let Some(column) = self.numbers.get(CELL) {
            column.chosen(cells.iter().map(|range| i64::from(range.start)..i64::from(range.end))).narrow(rows);
        }
    }

    async fn narrow_by_number(&self, condition: &Condition, rows: &mut Marks, turn: &mut Turn) {
        let Some(column) = self.numbers.get(condition.field.name()) else { return rows.clear() };
        if condition.test.lists_more_than(SPANS_MAX) {
            let value = |row| column.value(column.packed.get(row), condition.field.kind());
            rows.keep(turn, condition.looks(), |row| condition.is_met(value(row).as_ref())).await;
        } else {
            column.spans(condition).narrow(rows);
        }
    }

    async fn narrow_by_text(&self, condition: &Condition, rows: &mut Marks, turn: &mut Turn) {
        let column = self.texts.get(condition.field.name());
        let roots = own_of(&condition.field).and_then(|own| Some((own, own_roots(column?, rows)?)));
        let Some((own, mut roots)) = roots else { return narrow(column, condition, rows, turn).await };
        // What is its own root matches where its own id does.
        rows.remove(&roots);
        narrow(column, condition, rows, turn).await;
        narrow(self.texts.get(own), condition, &mut roots, turn).await;
        rows.add(&roots);
    }
}

async fn narrow(column: Option<&Texts>, condition: &Condition, rows: &mut Marks, turn: &mut Turn) {
    match column {
        None if condition.is_met(None) => {}
        None => rows.clear(),
        Some(column) if rows.len() < column.looks_to_choose(condition) => {
            rows.keep(turn, condition.looks(), |row| texts::meets(column.get(row), condition)).await;
        }
        Some(column) => column.chosen(condition, turn).await.narrow(rows),
    }
}

/// Those of the rows that have what stands for "its own root". None: the column has no such entry.
fn own_roots(column: &Texts, rows: &Marks) -> Option<Marks> {
    // An empty text is the first of all.
    (column.entries() > 0 && column.entry(1) == texts::entry_of_text("")).then(|| {
        let mut roots = rows.clone();
        roots.keep_marked(|words, found| column.codes.mark_span(words, found, (1, 1)));
        roots
    })
}
