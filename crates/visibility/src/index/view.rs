//! The executions of one namespace at one moment, in pieces that are looked at one after the
//! other so that others run in between.

use std::sync::Arc;

use base::{CELLS, Cell, CellRange};

use super::part::Part;
use super::recent::RecentRow;
use super::segment::{CELL, CLOSE, RUN_ID, START, Segment, WORKFLOW_ID, first_row, is_number, own_of};
use super::select::first_rows;
use super::shelf::{Shelf, ShelfError};
use super::texts;
use crate::document::{Document, Field};
use crate::list::{Counts, Place, Ranking, by_times};
use crate::marks::Marks;
use crate::query::Query;
use crate::rows::Rows;
use crate::turn::Turn;
use crate::value::Value;

/// Of the head. Decoding so many takes as long as a list should.
const PIECE_ROWS: usize = 1024;

/// See the module.
pub(crate) struct View {
    pub(super) shelf: Arc<Shelf>,
    pub(super) rows: Arc<dyn Rows>,
    pub(super) head: Vec<(Cell, Arc<RecentRow>)>,
    pub(super) parts: Vec<Part>,
}

/// Which run stands at a place of a list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Found {
    pub(crate) workflow_id: String,
    pub(crate) run_id: String,
}

/// What every list is ordered by in the end.
const TIMES: [&str; 2] = [START, CLOSE];

/// The columns that say which execution a row is, read when they are needed.
struct Names<'a> {
    shelf: &'a Shelf,
    part: &'a Part,
    read: Option<Segment>,
}

impl Names<'_> {
    fn get(&mut self) -> Result<&Segment, ShelfError> {
        let segment = match self.read.take() {
            Some(segment) => segment,
            None => self.shelf.read(&self.part.stored, |name, _| [WORKFLOW_ID, RUN_ID].contains(&name))?,
        };
        Ok(self.read.insert(segment))
    }
}

/// Whether it is known without a look at its columns that the segment has nothing for the page.
fn is_beside(part: &Part, query: &Query, page: &Ranking<'_, Found>) -> bool {
    let Some(first_alive) = part.first_alive() else { return true };
    let Some(extent) = part.stored.extent.get().filter(|_| query.order_by.is_empty()) else { return false };
    let (close, start) = if first_alive < extent.open_rows { extent.first } else { extent.first_closed };
    let is_listed = page.after().is_some_and(|after| by_times(extent.last, (after.close, after.start)).is_lt());
    is_listed || page.is_full_before(&[], close, start)
}

/// The first row that stands behind this place in the usual order of lists.
fn first_behind(segment: &Segment, names: &mut Names<'_>, place: &Place) -> Result<usize, ShelfError> {
    let same = segment.at_times(place.close, place.start);
    if same.is_empty() {
        return Ok(same.end);
    }
    let names = names.get()?;
    Ok(first_row(same, |row| names.run_id(row) < place.run_id))
}

impl View {
    /// Those of the head, and each segment.
    pub(crate) fn pieces(&self) -> usize {
        self.head_pieces() + self.parts.len()
    }

    fn head_pieces(&self) -> usize {
        self.head.len().div_ceil(PIECE_ROWS)
    }

    /// Offers the page what one piece has for it. The newest pieces come first: once they have filled the
    /// page, the others are done at their first row.
    pub(crate) async fn list(
        &self,
        piece: usize,
        query: &Query,
        cells: &[CellRange],
        page: &mut Ranking<'_, Found>,
        turn: &mut Turn,
    ) -> Result<(), ShelfError> {
        page.settle();
        let Some(part) = piece.checked_sub(self.head_pieces()).map(|index| &self.parts[self.parts.len() - 1 - index])
        else {
            for document in self.matching_head(piece, query, cells, turn).await {
                let keys: Vec<Option<Value>> = query.order_by.iter().map(|(field, _)| document.value(field)).collect();
                if page.is_full_before(&keys, document.close_nanos(), document.start_nanos()) {
                    continue;
                }
                let found =
                    || Found { workflow_id: document.workflow_id().to_owned(), run_id: document.run_id().to_owned() };
                page.put(Place::of(document, query), found);
            }
            return Ok(());
        };
        // Columns that are not read need no room in memory: with many executions there is not enough for all.
        if is_beside(part, query, page) || !part.may_match(&query.filter, turn).await {
            return Ok(());
        }
        let (mut segment, matching) = self.matching(part, query, cells, turn).await?;
        if matching.is_empty() {
            return Ok(());
        }
        segment.numbers.extend(
            self.shelf.read(&part.stored, |name, is_of_numbers| is_of_numbers && TIMES.contains(&name))?.numbers,
        );
        part.stored.extent.get_or_init(|| segment.extent());
        // Few segments have rows of the page, and names take the most room.
        let mut names = Names { shelf: &self.shelf, part, read: None };
        let first = match page.after() {
            Some(after) => first_behind(&segment, &mut names, after)?,
            None => 0,
        };
        for row in first_rows((&segment, &matching), query, (page.after(), first), page.room(), turn).await {
            let keys: Vec<Option<Value>> = query.order_by.iter().map(|(field, _)| segment.value(field, row)).collect();
            let (close, start) = segment.times(row);
            if page.is_full_before(&keys, close, start) {
                break;
            }
            let names = names.get()?;
            let run_id = names.run_id(row);
            let place = Place { keys, close, start, run_id: run_id.clone() };
            page.put(place, || Found { workflow_id: names.workflow_id(row), run_id });
        }
        Ok(())
    }

    /// Counts what matches in one piece.
    pub(crate) async fn count(
        &self,
        piece: usize,
        query: &Query,
        cells: &[CellRange],
        counts: &mut Counts<'_>,
        turn: &mut Turn,
    ) -> Result<(), ShelfError> {
        let Some(part) = piece.checked_sub(self.head_pieces()).map(|index| &self.parts[index]) else {
            for document in self.matching_head(piece, query, cells, turn).await {
                counts.add_one(document);
            }
            return Ok(());
        };
        if !part.may_match(&query.filter, turn).await {
            return Ok(());
        }
        let (segment, matching) = self.matching(part, query, cells, turn).await?;
        match &query.group_by {
            None => counts.add(None, i64::try_from(matching.len()).expect("the rows of a segment")),
            Some(field) => count_groups(&segment, &matching, field, counts),
        }
        Ok(())
    }

    /// The columns that the query needs, and the rows that match.
    async fn matching(
        &self,
        part: &Part,
        query: &Query,
        cells: &[CellRange],
        turn: &mut Turn,
    ) -> Result<(Segment, Marks), ShelfError> {
        let (segment, mut rows) = (self.read(part, query, cells)?, part.marks());
        segment.narrow_to_cells(cells, &mut rows);
        query.filter.narrow(&segment, &mut rows, turn).await;
        // Not for the thousands that are passed over: a pause costs more than a look at their zones.
        turn.pause().await;
        Ok((segment, rows))
    }

    fn read(&self, part: &Part, query: &Query, cells: &[CellRange]) -> Result<Segment, ShelfError> {
        let mut fields = Vec::new();
        query.filter.add_fields(&mut fields);
        fields.extend(query.order_by.iter().map(|(field, _)| field));
        fields.extend(&query.group_by);
        let is_all = cells.iter().map(|range| range.end - range.start).sum::<u16>() >= CELLS;
        self.shelf.read(&part.stored, |name, is_of_numbers| {
            if name == CELL && is_of_numbers {
                return !is_all;
            }
            let is_asked = |field: &&Field| {
                field.name() == name && is_number(field) == is_of_numbers || own_of(field) == Some(name)
            };
            fields.iter().any(is_asked)
        })
    }

    async fn matching_head(&self, piece: usize, query: &Query, cells: &[CellRange], turn: &mut Turn) -> Vec<&Document> {
        let rows = self.head[piece * PIECE_ROWS..].iter().take(PIECE_ROWS);
        let asked = rows.filter(|(cell, _)| cells.iter().any(|range| range.contains(*cell)));
        let documents: Vec<&Document> = asked.filter_map(|(_, row)| row.document(&*self.rows)).collect();
        let matching = query.filter.matching(&documents, turn).await;
        turn.pause().await;
        matching.from(0).map(|row| documents[row]).collect()
    }
}

/// Adds the matching rows to their groups.
fn count_groups(segment: &Segment, matching: &Marks, field: &Field, counts: &mut Counts<'_>) {
    let numbers = segment.numbers.get(field.name()).filter(|_| is_number(field));
    let texts = segment.texts.get(field.name());
    let codes = numbers.map(|numbers| &numbers.packed).or_else(|| texts.map(|texts| &texts.codes));
    // Only what has few values can be grouped by.
    let mut groups: Vec<i64> = vec![0];
    matching.each(|row| {
        let code = codes.map_or(0, |codes| usize::try_from(codes.get(row)).unwrap_or(0));
        if code >= groups.len() {
            groups.resize(code + 1, 0);
        }
        groups[code] += 1;
    });
    for (code, count) in groups.into_iter().enumerate().filter(|(_, count)| *count > 0) {
        let value = match (numbers, texts) {
            (Some(numbers), _) => numbers.value(code as u64, field.kind()),
            (_, Some(texts)) if code > 0 => texts::value_of(texts.entry(code), field.kind()),
            _ => None,
        };
        counts.add(value, count);
    }
}
