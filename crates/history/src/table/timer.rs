//! Tables TIMER and RETENTION: `cell | 4 or 10 | fire time (nanoseconds) | ns | workflow id | run id -> empty`.
//!
//! A row is a wake-up: at its time the run is asked what is due. A row that fires too early
//! for the run is replaced by a later one, so moving a deadline back costs no write. Not so in RETENTION, whose rows
//! are believed: see `docs/rfd/0022-removal.md`.

use base::{Cell, Timestamp};

use super::key::{Table, header, put_run, split, take_run, take_u64};
use crate::run::RunKey;

/// Wake-ups of one lane never wait for those of the other. A closed run may be in either, an open one only among the timers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Lane {
    /// They fire in the order of their times.
    Timer,
    /// Of closed runs. After an outage millions may be overdue, and nobody waits for them: those go some of a cell at a time.
    Retention,
}

/// Which row of a run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct WakeUp {
    pub(crate) lane: Lane,
    pub(crate) at: Timestamp,
}

impl Lane {
    pub(crate) fn at(self, at: Timestamp) -> WakeUp {
        WakeUp { lane: self, at }
    }

    fn table(self) -> Table {
        match self {
            Self::Timer => Table::Timer,
            Self::Retention => Table::Retention,
        }
    }
}

pub(crate) fn key(wake_up: WakeUp, run: &RunKey) -> Vec<u8> {
    let mut key = bound(run.workflow.cell, wake_up);
    put_run(&mut key, run);
    key
}

/// Before every row of the cell and the lane that fires then or later.
pub(crate) fn bound(cell: Cell, WakeUp { lane, at }: WakeUp) -> Vec<u8> {
    let mut key = header(cell, lane.table());
    key.extend(at.as_nanos().to_be_bytes());
    key
}

pub(crate) fn fire_time(lane: Lane, key: &[u8]) -> Option<Timestamp> {
    take_u64(&mut split(key, lane.table())?.1).map(Timestamp::from_nanos)
}

pub(crate) fn decode(lane: Lane, key: &[u8]) -> Option<(Timestamp, RunKey)> {
    let (cell, mut rest) = split(key, lane.table())?;
    let fire_at = Timestamp::from_nanos(take_u64(&mut rest)?);
    let run = take_run(cell, &mut rest)?;
    rest.is_empty().then_some((fire_at, run))
}
