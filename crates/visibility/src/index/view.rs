//! The executions of one namespace at one moment, in pieces that are looked at one after the
//! other so that others run in between.

use std::sync::Arc;

use base::{CELLS, Cell};

use super::Inner;
use super::names::Names;
use super::part::Part;
use super::recent::RecentRow;
use super::segment::{CELL, CLOSE, RUN_ID, START, Segment, Times, WORKFLOW_ID, first_row, is_number, own_of};
use super::select::first_rows;
use super::shelf::{Held, ShelfError};
use super::tally::{Groups, Question};
use super::texts;
use super::zones::Zones;
use crate::document::{Document, Field};
use crate::list::{Counts, Place, Ranking, by_key};
use crate::marks::Marks;
use crate::query::Query;
use crate::turn::Turn;
use crate::value::Value;

/// Of the head. Decoding so many takes as long as a list should.
const PIECE_ROWS: usize = 1024;

/// See the module.
pub(crate) struct View {
    pub(super) index: Arc<Inner>,
    pub(super) head: Vec<(Cell, Arc<RecentRow>)>,
    pub(super) parts: Vec<Part>,
}

/// Which run stands at a place of a list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Found {
    pub(crate) workflow_id: String,
    pub(crate) run_id: String,
}

type Stand<'a> = (&'a [Option<Value>], Times);

/// What every list is ordered by in the end.
const TIMES: [&str; 2] = [START, CLOSE];

/// Whether it is known without a look at its columns that a segment has nothing for the page. Its zones may know more.
fn is_beside(part: &Part, query: &Query, page: &Ranking<'_, Found>) -> bool {
    let Some(first_alive) = part.first_alive() else { return true };
    let Some(extent) = part.stored.extent.get().filter(|_| query.order_by.is_empty()) else { return false };
    let first = if first_alive < extent.open_rows { extent.first } else { extent.first_closed };
    has_no_place_for(page, (&[], first), (&[], extent.last))
}

/// The same of one zone. Old segments have open runs, which stand first: of no concern to a query for closed ones.
fn is_zone_beside(zones: &Zones<'_>, zone: usize, query: &Query, page: &Ranking<'_, Found>) -> bool {
    let ends = |(field, descends): &(Field, bool)| zones.ends(field, *descends, zone..zone + 1).map(<(_, _)>::from);
    let keys: Option<(Vec<_>, Vec<_>)> = query.order_by.iter().map(ends).collect();
    let Some(((firsts, lasts), [first, last])) = keys.zip(zones.times(zone)) else { return false };
    has_no_place_for(page, (&firsts, first), (&lasts, last))
}

/// For what stands between these two, by the values that are ordered by and then the times.
fn has_no_place_for(page: &Ranking<'_, Found>, first: Stand<'_>, last: Stand<'_>) -> bool {
    let ((firsts, (first_close, first_start)), (lasts, (last_close, last_start))) = (first, last);
    page.is_full_before(firsts, first_close, first_start) || page.begins_behind(lasts, last_close, last_start)
}

/// The first row that stands behind this place in the usual order of lists.
fn first_behind(segment: &Segment, names: &mut Names<'_>, place: &Place) -> Result<usize, ShelfError> {
    let same = segment.at_times(place.close, place.start);
    let mut failure = None;
    let first = first_row(same, |row| match names.get(RUN_ID, row) {
        Ok(run_id) => run_id < place.run_id,
        Err(error) => failure.replace(error).is_some(),
    });
    failure.map_or(Ok(first), Err)
}

impl View {
    /// Those of the head, and each segment.
    pub(crate) fn pieces(&self) -> usize {
        self.head_pieces() + self.parts.len()
    }

    /// None: the piece is of the head.
    fn part(&self, piece: usize) -> Option<&Part> {
        piece.checked_sub(self.head_pieces()).map(|index| &self.parts[index])
    }

    fn head_pieces(&self) -> usize {
        self.head.len().div_ceil(PIECE_ROWS)
    }

    /// Puts the segments in the order in which a list is to ask them: the newest first, or those whose zones promise most
    /// for its `ORDER BY`.
    pub(crate) fn arrange(&mut self, query: &Query) {
        self.parts.reverse();
        let Some((field, descends)) = query.order_by.first() else { return };
        let first = |part: &Part| {
            let zones = part.stored.zones();
            zones.ends(field, *descends, zones.behind(part.first_alive()?)).map(|[first, _]| first)
        };
        let mut parts: Vec<_> = self.parts.drain(..).map(|part| (first(&part), part)).collect();
        parts.sort_by(|(left, _), (right, _)| match (left, right) {
            (Some(left), Some(right)) => by_key(left.as_ref(), right.as_ref(), *descends),
            _ => left.is_some().cmp(&right.is_some()),
        });
        self.parts.extend(parts.into_iter().map(|(_, part)| part));
    }

    /// Offers the page what one piece has for it. When they are [arranged](Self::arrange), once the first have filled the
    /// page the others are not read.
    pub(crate) async fn list(
        &self,
        piece: usize,
        question: &Question<'_>,
        page: &mut Ranking<'_, Found>,
        turn: &mut Turn,
    ) -> Result<(), ShelfError> {
        let query = question.query;
        page.settle();
        let Some(part) = self.part(piece) else {
            for document in self.matching_head(piece, question, turn).await {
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
        let has_none = || self.index.tallies.get(part, question).is_some_and(|groups| groups.is_empty());
        if is_beside(part, query, page) || has_none() {
            return Ok(());
        }
        let is_wanted = |zone| !is_zone_beside(&part.stored.zones(), zone, query, page);
        if !part.may_match(&self.index.shelf, &query.filter, is_wanted, turn).await {
            return Ok(());
        }
        let (mut held, matching) = self.matching(part, question, turn).await?;
        let segment = &mut held.segment;
        if matching.is_empty() {
            self.index.tallies.put(part, question, Groups::default());
            return Ok(());
        }
        segment.numbers.extend(
            self.index.shelf.read(&part.stored, |name, is_of_numbers| is_of_numbers && TIMES.contains(&name))?.numbers,
        );
        part.stored.extent.get_or_init(|| segment.extent());
        let mut names = Names::new(&self.index.shelf, &part.stored);
        let first = match page.after() {
            Some(after) => first_behind(segment, &mut names, after)?,
            None => 0,
        };
        for row in first_rows((segment, &matching), query, (page.after(), first), page.room(), turn).await {
            let keys: Vec<Option<Value>> = query.order_by.iter().map(|(field, _)| segment.value(field, row)).collect();
            let (close, start) = segment.times(row);
            if page.is_full_before(&keys, close, start) {
                break;
            }
            let (workflow_id, run_id) = (names.get(WORKFLOW_ID, row)?, names.get(RUN_ID, row)?);
            page.put(Place { keys, close, start, run_id: run_id.clone() }, || Found { workflow_id, run_id });
            turn.step().await;
        }
        Ok(())
    }

    /// Counts what matches in one piece.
    pub(crate) async fn count(
        &self,
        piece: usize,
        question: &Question<'_>,
        counts: &mut Counts<'_>,
        turn: &mut Turn,
    ) -> Result<(), ShelfError> {
        let Some(part) = self.part(piece) else {
            for document in self.matching_head(piece, question, turn).await {
                counts.add_one(document);
            }
            return Ok(());
        };
        let groups = match self.index.tallies.get(part, question) {
            Some(groups) => groups,
            None if !part.may_match(&self.index.shelf, &question.query.filter, |_| true, turn).await => return Ok(()),
            None => {
                let (held, matching) = self.matching(part, question, turn).await?;
                let groups = groups_of(&held.segment, &matching, question.query.group_by.as_ref());
                self.index.tallies.put(part, question, Arc::clone(&groups));
                groups
            }
        };
        groups.iter().for_each(|(value, count)| counts.add(value.clone(), *count));
        Ok(())
    }

    /// The columns that the query needs, and the rows that match.
    async fn matching(
        &self,
        part: &Part,
        question: &Question<'_>,
        turn: &mut Turn,
    ) -> Result<(Held, Marks), ShelfError> {
        let (held, mut rows) = (self.read(part, question, turn).await?, part.marks());
        held.segment.narrow_to_cells(question.cells, &mut rows);
        question.query.filter.narrow(&held.segment, &mut rows, turn).await;
        turn.step().await;
        Ok((held, rows))
    }

    async fn read(&self, part: &Part, question: &Question<'_>, turn: &mut Turn) -> Result<Held, ShelfError> {
        let (Question { query, cells, .. }, mut fields) = (question, Vec::new());
        query.filter.add_fields(&mut fields);
        fields.extend(query.order_by.iter().map(|(field, _)| field));
        fields.extend(&query.group_by);
        let is_all = cells.iter().map(|range| range.end - range.start).sum::<u16>() >= CELLS;
        let is_wanted = |name: &str, is_of_numbers| {
            if name == CELL && is_of_numbers {
                return !is_all;
            }
            let is_asked = |field: &&Field| {
                field.name() == name && is_number(field) == is_of_numbers || own_of(field) == Some(name)
            };
            fields.iter().any(is_asked)
        };
        self.index.shelf.hold(&part.stored, is_wanted, turn).await
    }

    async fn matching_head(&self, piece: usize, question: &Question<'_>, turn: &mut Turn) -> Vec<&Document> {
        let rows = self.head[piece * PIECE_ROWS..].iter().take(PIECE_ROWS);
        let asked = rows.filter(|(cell, _)| question.cells.iter().any(|range| range.contains(*cell)));
        let documents: Vec<&Document> = asked.filter_map(|(_, row)| row.document(&*self.index.rows)).collect();
        let matching = question.query.filter.matching(&documents, turn).await;
        turn.step().await;
        matching.from(0).map(|row| documents[row]).collect()
    }
}

fn groups_of(segment: &Segment, matching: &Marks, group_by: Option<&Field>) -> Groups {
    let Some(field) = group_by else {
        let count = i64::try_from(matching.len()).expect("the rows of a segment");
        return (count > 0).then_some((None, count)).into_iter().collect();
    };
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
    let value = |code: usize| match (numbers, texts) {
        (Some(numbers), _) => numbers.value(code as u64, field.kind()),
        (_, Some(texts)) if code > 0 => texts::value_of(texts.entry(code), field.kind()),
        _ => None,
    };
    groups.into_iter().enumerate().filter(|(_, count)| *count > 0).map(|(code, count)| (value(code), count)).collect()
}
