//! A query that names its workflows needs no segments: the store has the rows of a workflow side by side. Segments
//! are in the order of time, and each would have to be searched for an id that was made by chance.

use std::sync::Arc;

use api::Error;
use base::{CellRange, cell_of};

use super::Index;
use super::recent::RecentRow;
use super::view::View;
use crate::filter::Filter;
use crate::turn::Turn;
use crate::value::Value;

/// Each costs a block of every file, and all rows are decoded for each page. With more the segments are asked.
const WORKFLOWS_MAX: usize = 32;
const ROWS_MAX: usize = 256;
const BYTES_MAX: usize = 1 << 20;

impl Index {
    /// Of the runs of those workflows in the cells, whether the index is complete or not. None: the filter names none, or they
    /// are too many.
    pub(crate) async fn view_of_named(
        &self,
        namespace_id: &str,
        filter: &Filter,
        cells: &[CellRange],
        turn: &mut Turn,
    ) -> Result<Option<View>, Error> {
        let Some(ids) = filter.workflow_ids().filter(|ids| ids.values().count() <= WORKFLOWS_MAX) else {
            return Ok(None);
        };
        let (rows, mut head, mut bytes) = (&*self.inner.rows, Vec::new(), 0);
        for id in ids.values() {
            let Value::Text(id) = id else { return Ok(None) };
            let cell = cell_of(namespace_id, id);
            if !cells.iter().any(|cells| cells.contains(cell)) {
                continue;
            }
            let pairs = rows.of_workflow(namespace_id, id, ROWS_MAX + 1 - head.len(), BYTES_MAX - bytes)?;
            bytes += pairs.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>();
            if head.len() + pairs.len() > ROWS_MAX || bytes >= BYTES_MAX {
                return Ok(None);
            }
            head.extend(pairs.iter().map(|(key, value)| (cell, Arc::new(RecentRow::new(rows, key, value)))));
            turn.step().await;
        }
        Ok(Some(View { index: Arc::clone(&self.inner), head, parts: Vec::new() }))
    }
}
