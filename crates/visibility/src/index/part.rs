//! A segment, and which of its rows are not out of date.

use std::sync::Arc;

use super::runs::RunName;
use super::shelf::{Shelf, Stored};
use super::zones::Zones;
use crate::filter::Filter;
use crate::marks::Marks;
use crate::turn::Turn;

/// See the module.
#[derive(Clone, Debug)]
pub(super) struct Part {
    pub(super) stored: Arc<Stored>,
    /// One bit per row.
    pub(super) alive: Arc<Vec<u64>>,
    dead: usize,
    /// Some of them went out of date since that was written down.
    pub(super) is_changed: bool,
}

impl Part {
    /// None of `alive`: all rows are.
    pub(super) fn new(stored: Stored, alive: Option<Vec<u64>>) -> Self {
        let rows = stored.rows();
        let all = Marks::all(rows).into_words();
        let alive = alive.filter(|alive| alive.len() == all.len()).unwrap_or(all);
        let dead = rows - alive.iter().map(|word| word.count_ones() as usize).sum::<usize>().min(rows);
        Self { stored: Arc::new(stored), alive: Arc::new(alive), dead, is_changed: false }
    }

    pub(super) fn rows_alive(&self) -> usize {
        self.stored.rows() - self.dead
    }

    pub(super) fn is_alive(&self, row: usize) -> bool {
        self.alive[row / 64] >> (row % 64) & 1 == 1
    }

    pub(super) fn first_alive(&self) -> Option<usize> {
        let word = self.alive.iter().position(|word| *word != 0)?;
        Some(word * 64 + self.alive[word].trailing_zeros() as usize)
    }

    /// The row is out of date from now on.
    pub(super) fn outdate(&mut self, row: usize) {
        if self.is_alive(row) {
            Arc::make_mut(&mut self.alive)[row / 64] &= !(1 << (row % 64));
            self.dead += 1;
            self.is_changed = true;
        }
    }

    /// The same, by the name of a run. Says whether it was alive here.
    pub(super) fn outdate_run(&mut self, name: RunName) -> bool {
        let row = self.stored.runs.find(name).filter(|row| self.is_alive(*row));
        row.map(|row| self.outdate(row)).is_some()
    }

    pub(super) fn has_run(&self, name: RunName) -> bool {
        self.stored.runs.find(name).is_some_and(|row| self.is_alive(row))
    }

    /// False: by its zones and its Bloom filter no row that is alive matches.
    pub(super) async fn may_match(&self, shelf: &Shelf, filter: &Filter, turn: &mut Turn) -> bool {
        let (table, first_alive) = (self.stored.zones(), self.first_alive().unwrap_or(usize::MAX));
        let mut zones = Marks::all(table.zones.len());
        zones.keep(turn, 1, |zone| first_alive < table.zones[zone].end as usize).await;
        filter.narrow(&table, &mut zones, turn).await;
        // Only now, since a later condition may have spared the read.
        if !zones.is_empty() {
            let may_have = &|key| shelf.may_have(&self.stored, key);
            filter.narrow(&Zones { may_have, ..table }, &mut zones, turn).await;
        }
        table.zones.is_empty() || !zones.is_empty()
    }

    /// The rows that are alive.
    pub(super) fn marks(&self) -> Marks {
        Marks::of_words(self.alive.to_vec())
    }
}
