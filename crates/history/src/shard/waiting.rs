//! Tasks and errands that wait in the rows only: this leader never had them, had no room for them, or a
//! partition lost them.

mod search;

use base::Planted;
use execution::workflow::Task;
use execution::{batch, schedule};
use storage::Ahead;
use tokio::time::Instant;

pub(super) use self::search::{Aim, Course, Round, Search};
use super::errands::{Errand, Origin};
use super::flood::Remains;
use super::leader::{Fault, Leader, Stop};
use super::toll::Piece;
use crate::run::{Kind, RunKey};
use crate::table::pending;

/// Runs that one slice of the scan reads.
pub(super) const LOADS_PER_SLICE: usize = 16;

/// Runs with lost tasks of which one piece looks at the row, or at the state in the cache.
const RECALLS_PER_PIECE: usize = 64;

/// What one execution waits for.
#[derive(Default)]
pub(super) struct Found {
    tasks: Vec<Task>,
    errands: Vec<Errand>,
    /// The last proposal that wrote to it.
    last_seq: u64,
}

impl Found {
    pub(super) fn of_kind(errands: Vec<Errand>, last_seq: u64) -> Self {
        Self { tasks: Vec::new(), errands, last_seq }
    }

    fn of_workflow(all: Vec<Task>, last_seq: u64) -> Self {
        let mut found = Self { last_seq, ..Self::default() };
        for task in all {
            match task {
                Task::Errand(errand) => found.errands.push(Errand::Workflow(errand)),
                task => found.tasks.push(task),
            }
        }
        found
    }
}

impl Leader {
    /// Has PENDING rows read if there is a reason, once those of every task that was committed are there.
    pub(super) fn plan_search(&mut self) {
        let tasks_max = self.context.config.dispatch_tasks_max;
        let aim = if self.search.owes_a_pass() && Instant::now() >= self.patient_until {
            Some(Aim::Glance)
        } else if self.search.is_idle() {
            self.dispatch.take_overflow(tasks_max)
        } else {
            // It may have passed what does not fit now. But it may be long, too.
            if self.search.is_under_way() {
                self.dispatch.invite(tasks_max);
            }
            None
        };
        if let Some(aim) = aim {
            self.want(aim);
        }
    }

    fn want(&mut self, aim: Aim) {
        self.search.want(aim, self.unapplied.last_index().unwrap_or(0));
    }

    /// Offers the tasks of runs whose PENDING rows were read.
    pub(super) fn scan_pending(&mut self) -> Result<Remains, Stop> {
        let is_applied = |index| self.unapplied.first_index().is_none_or(|unapplied| index < unapplied);
        if self.search.awaited().is_some_and(is_applied)
            && let Some(course) = self.search.begin()
        {
            self.dispatch.begin(course);
        }
        let tasks_max = self.context.config.dispatch_tasks_max;
        if self.dispatch.is_busy(tasks_max) {
            return Ok(Remains::Nothing);
        }
        if self.recall_lost()? == Remains::Flood {
            return Ok(Remains::Flood);
        }
        let (full_piece, is_glance) = (self.search.rows_of_full_piece(), self.search.is_glancing());
        // All is read again when the adoption window ends. Only a small backlog is worth that, to be counted meanwhile.
        if self.search.skipped() >= tasks_max && !is_glance {
            return Ok(Remains::Nothing);
        }
        let Some(rows) = self.search.slice(&*self.context.kv)? else { return Ok(Remains::Nothing) };
        let remains = if rows.len() >= full_piece { Remains::Flood } else { Remains::Cells };
        let (mut loaded, piece) = (0, self.toll.begin_piece());
        for (used, (key, value)) in rows.into_iter().enumerate() {
            if is_glance && pending::lists_tasks(&value) || self.dispatch.fetch_passes_row(&value) {
                continue;
            }
            if !self.dispatch.is_refilling() && self.search.end_refill_at(&key) {
                return Ok(Remains::Nothing);
            }
            if self.is_piece_full(loaded, piece) {
                self.search.give_back(key, used);
                return Ok(Remains::Flood);
            }
            let (run, found) = self.read_pending(&key, &value, &mut loaded)?;
            self.push_found_tasks(&run, &found.tasks);
            self.push_found_errands(&run, found);
        }
        if let Some(round) = self.search.advance() {
            self.dispatch.end(round);
        }
        if self.search.is_idle() && is_glance {
            self.want(Aim::All);
        } else if self.search.is_idle() {
            self.dispatch.found_all(self.search.skipped() > 0);
        }
        Ok(if self.search.is_under_way() { remains } else { Remains::Nothing })
    }

    /// Offers again what partitions have lost, if it is still wanted.
    fn recall_lost(&mut self) -> Result<Remains, Stop> {
        let tasks_max = self.context.config.dispatch_tasks_max;
        let runs: Vec<RunKey> = self.dispatch.lost_runs().take(RECALLS_PER_PIECE).cloned().collect();
        if runs.is_empty() {
            return Ok(Remains::Nothing);
        }
        for run in runs.iter().filter(|run| !self.cache.contains(run)) {
            self.context.kv.read_ahead(Ahead::Row(&pending::key(run)));
        }
        let (mut loaded, piece) = (0, self.toll.begin_piece());
        for run in runs {
            if self.is_piece_full(loaded, piece) {
                break;
            }
            let key = pending::key(&run);
            // All that was written of a run is in the store before it leaves the cache.
            let row = if self.cache.contains(&run) { None } else { self.context.kv.get(&key)? };
            let found = match row {
                Some(row) => self.read_pending(&key, &row, &mut loaded)?.1,
                None => self.cached_tasks(&run),
            };
            self.dispatch.recall(&found.tasks, tasks_max);
        }
        Ok(if self.dispatch.lost_runs().next().is_some() { Remains::Flood } else { Remains::Nothing })
    }

    /// Some runs are large, and other tasks of the node have to get their turn; or offers have to be made first.
    fn is_piece_full(&self, loaded: usize, piece: Piece) -> bool {
        let tasks_max = self.context.config.dispatch_tasks_max;
        loaded == LOADS_PER_SLICE || self.toll.has_filled(piece) || self.dispatch.is_busy(tasks_max)
    }

    /// What an execution with a PENDING row waits for. `loaded` counts those that had to be read.
    pub(super) fn read_pending(&mut self, key: &[u8], row: &[u8], loaded: &mut usize) -> Result<(RunKey, Found), Stop> {
        let run = pending::decode(key).ok_or(Stop::Corrupt("a key of the PENDING table"))?;
        let was_cached = self.cache.contains(&run);
        let found = match self.waiting_tasks(&run, row) {
            Ok(found) => found,
            Err(Fault::Caller(_)) => Found::default(),
            Err(Fault::Stop(stop)) => return Err(stop),
        };
        *loaded += usize::from(run.kind() != Kind::Workflow || !was_cached && self.cache.contains(&run));
        Ok((run, found))
    }

    fn waiting_tasks(&mut self, run: &RunKey, row: &[u8]) -> Result<Found, Fault> {
        match run.kind() {
            Kind::Schedule => return self.find_kind_errands::<schedule::State>(run),
            Kind::Batch => return self.find_kind_errands::<batch::State>(run),
            Kind::Workflow => {}
        }
        let told = pending::tasks(row).map_err(|_| Fault::Stop(Stop::Corrupt("a value of the PENDING table")))?;
        // The row may be older than the state.
        if let Some(tasks) = told.filter(|_| !self.cache.contains(run)) {
            return Ok(Found::of_workflow(tasks, 0));
        }
        if !self.load(run)? {
            return Ok(Found::default());
        }
        self.cache.update(run, |entry| entry.pending.wants_list |= !pending::lists_tasks(row));
        Ok(self.cached_tasks(run))
    }

    fn cached_tasks(&self, run: &RunKey) -> Found {
        let entry = self.cache.get(run).filter(|entry| !entry.is_quarantined);
        entry
            .and_then(|entry| Some(Found::of_workflow(entry.state.as_ref()?.tasks(), entry.last_seq)))
            .unwrap_or_default()
    }

    fn push_found_tasks(&mut self, run: &RunKey, tasks: &[Task]) {
        let tasks_max = self.context.config.dispatch_tasks_max;
        // One that is not committed yet may be among them: its start waits for the commit.
        for task in tasks {
            if matches!(task, Task::Workflow(_)) && Instant::now() < self.patient_until {
                // The last leader may have handed it out. Who has it answers us, see `held_task`;
                // a second copy would only disturb.
                self.search.skip();
                self.dispatch.skip_found(run, task, tasks_max);
            } else {
                self.dispatch.push_found(run, task, tasks_max);
            }
        }
    }

    /// Unlike the start of a task, an errand would not wait for the commit by itself.
    pub(super) fn push_found_errands(&mut self, run: &RunKey, found: Found) {
        let Found { errands, last_seq, .. } = found;
        let errands_max = self.context.config.errands_max;
        let errands = if Planted::DropErrand.is_on() { Vec::new() } else { errands };
        for errand in errands {
            if last_seq > self.committed_seq {
                self.after(last_seq).found.push((run.clone(), errand));
            } else {
                self.errands.push(run, errand, Origin::Found, errands_max);
            }
        }
    }
}
