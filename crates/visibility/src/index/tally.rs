//! What segments have answered. The Web UI and dashboards count the same again and again, and nearly all segments are as
//! they were: the rows of one never change, and only become fewer. See `docs/rfd/0048-filters-and-tallies.md`.

use std::hash::Hash as _;
use std::sync::Arc;

use base::CellRange;
use xxhash_rust::xxh3::Xxh3Default;

use super::cache::{Cache, Size, cache};
use super::part::Part;
use crate::query::Query;
use crate::value::Value;

/// Some 16,000 answers: ten queries, with a hundred million executions.
const BYTES_MAX: usize = 4 << 20;
/// Of one, without its groups.
const ENTRY_BYTES: usize = 128;

/// A query, for the executions of some cells.
pub(crate) struct Question<'a> {
    pub(super) query: &'a Query,
    pub(super) cells: &'a [CellRange],
    /// Of all that decides what is counted. That two have the same is less likely than that the disk lies.
    hash: u128,
}

/// How many rows match, for each value of what is grouped by. Empty: none does.
pub(super) type Groups = Arc<[(Option<Value>, i64)]>;

/// See the module. Those of segments that are gone make room like any that are not used.
pub(super) struct Tallies(Cache<(u64, u128), Tally>);

#[derive(Clone)]
struct Tally {
    /// Since none comes back to life, this says which they were.
    rows_alive: usize,
    groups: Groups,
}

impl<'a> Question<'a> {
    pub(crate) fn new(query: &'a Query, cells: &'a [CellRange]) -> Self {
        let mut hasher = Xxh3Default::new();
        (&query.filter, &query.group_by, cells).hash(&mut hasher);
        Self { query, cells, hash: hasher.digest128() }
    }
}

impl Size for Tally {
    fn size_bytes(&self) -> usize {
        let text = |value: &Option<Value>| if let Some(Value::Text(text)) = value { text.len() } else { 0 };
        ENTRY_BYTES + size_of_val(&*self.groups) + self.groups.iter().map(|(value, _)| text(value)).sum::<usize>()
    }
}

impl Tallies {
    pub(super) fn new() -> Self {
        Self(cache(BYTES_MAX, 2 * ENTRY_BYTES))
    }

    /// None: it has not been asked that, as it is now.
    pub(super) fn get(&self, part: &Part, question: &Question<'_>) -> Option<Groups> {
        let Tally { rows_alive, groups } = self.0.get(&(part.stored.id, question.hash))?;
        // A query that began earlier may still see more rows.
        let holds = if groups.is_empty() { part.rows_alive() <= rows_alive } else { part.rows_alive() == rows_alive };
        holds.then_some(groups)
    }

    pub(super) fn put(&self, part: &Part, question: &Question<'_>, groups: Groups) {
        self.0.insert((part.stored.id, question.hash), Tally { rows_alive: part.rows_alive(), groups });
    }
}
