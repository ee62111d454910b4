//! A segment, and which of its rows are not out of date.
//!
//! To find a run in a segment takes 12 bytes of memory for each of its rows, a hundred times what all else does. But most
//! segments have only runs that ended long ago and are kept for long. So one *rests* when no change has needed it for a
//! while: where its runs are is then only in the store. See `docs/rfd/0049-resting-segments.md`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::runs::{RunName, Runs};
use super::shelf::{Shelf, Stored};
use super::weight;
use super::zones::Zones;
use crate::filter::Filter;
use crate::marks::Marks;
use crate::turn::Turn;

/// Whole rounds without a change after which a new segment rests. Twice as many each time that it was woken, up to the other.
const PATIENCE_MIN: u8 = 1;
const PATIENCE_MAX: u8 = 128;

/// See the module.
#[derive(Clone, Debug)]
pub(super) struct Part {
    pub(super) stored: Arc<Stored>,
    /// One bit per row.
    pub(super) alive: Arc<Vec<u64>>,
    dead: usize,
    /// Some of them went out of date since that was written down.
    pub(super) is_changed: bool,
    /// None: it rests.
    runs: Option<Arc<Runs>>,
    /// That have begun since it was needed.
    quiet_rounds: u8,
    patience: u8,
}

/// This one has to be woken first.
#[derive(Debug)]
pub(super) struct Resting(pub(super) Arc<Stored>);

impl Part {
    /// Of one that was just written.
    pub(super) fn new((stored, runs): (Stored, Runs)) -> Self {
        Self { runs: Some(Arc::new(runs)), ..Self::kept(stored, None) }
    }

    /// It rests. None of `alive`: all rows are.
    pub(super) fn kept(stored: Stored, alive: Option<Vec<u64>>) -> Self {
        let rows = stored.rows();
        let all = Marks::all(rows).into_words();
        let alive = alive.filter(|alive| alive.len() == all.len()).unwrap_or(all);
        let dead = rows - alive.iter().map(|word| word.count_ones() as usize).sum::<usize>().min(rows);
        let (stored, alive) = (Arc::new(stored), Arc::new(alive));
        Self { stored, alive, dead, is_changed: false, runs: None, quiet_rounds: 0, patience: PATIENCE_MIN }
    }

    pub(super) fn is_resting(&self) -> bool {
        self.runs.is_none()
    }

    pub(super) fn wake(&mut self, runs: Runs) {
        (self.runs, self.quiet_rounds) = (Some(Arc::new(runs)), 0);
        self.patience = self.patience.saturating_mul(2).min(PATIENCE_MAX);
    }

    /// A round begins.
    pub(super) fn rest_if_quiet(&mut self) {
        self.quiet_rounds = self.quiet_rounds.saturating_add(1);
        self.runs.take_if(|_| self.quiet_rounds > self.patience);
    }

    pub(super) fn rows_alive(&self) -> usize {
        self.stored.rows() - self.dead
    }

    /// The [`weight`] of those, if they are like the others.
    pub(super) fn weight(&self) -> usize {
        let (alive, rows) = (self.rows_alive(), self.stored.rows().max(1));
        weight::of_columns(alive, self.stored.size_bytes() * alive as u64 / rows as u64)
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

    /// If it may have that run.
    pub(super) fn keep_awake_for(&mut self, name: RunName) {
        if self.stored.spans(name.minute()) {
            self.quiet_rounds = 0;
        }
    }

    /// None: the run is not alive here.
    pub(super) fn row_of(&self, name: RunName) -> Result<Option<usize>, Resting> {
        if !self.stored.spans(name.minute()) {
            return Ok(None);
        }
        let runs = self.runs.as_ref().ok_or_else(|| Resting(Arc::clone(&self.stored)))?;
        Ok(runs.find(name).filter(|row| self.is_alive(*row)))
    }

    /// False: by its zones and its Bloom filter no row that is alive matches, in the zones that are wanted.
    pub(super) async fn may_match(
        &self,
        shelf: &Shelf,
        filter: &Filter,
        is_wanted: impl Fn(usize) -> bool,
        turn: &mut Turn,
    ) -> bool {
        let table = self.stored.zones();
        let (alive, mut zones) =
            (table.behind(self.first_alive().unwrap_or(usize::MAX)), Marks::all(table.zones.len()));
        zones.keep(turn, 1, |zone| alive.contains(&zone) && is_wanted(zone)).await;
        if zones.is_empty() {
            return table.zones.is_empty();
        }
        let was_asked = AtomicBool::new(false);
        let note = &|_| {
            was_asked.store(true, Ordering::Relaxed);
            true
        };
        filter.narrow(&Zones { may_have: note, ..table }, &mut zones, turn).await;
        // Only now, since a later condition may have spared the read.
        if !zones.is_empty() && was_asked.into_inner() {
            let may_have = &|key| shelf.may_have(&self.stored, key);
            filter.narrow(&Zones { may_have, ..table }, &mut zones, turn).await;
        }
        !zones.is_empty()
    }

    /// The rows that are alive.
    pub(super) fn marks(&self) -> Marks {
        Marks::of_words(self.alive.to_vec())
    }
}
