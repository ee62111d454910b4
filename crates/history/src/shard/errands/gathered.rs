//! After an outage a schedule may start a thousand workflows at once. All of them are in one row, which each decision writes again:
//! so their answers are *gathered*, and recorded together.
//!
//! One that is gathered and lost is like one that never came: the next leader asks again.

use base::Reached;
use execution::schedule::{Command, Errand, ErrandOutcome, State};

use super::{Errands, Lane, Place};
use crate::run::RunKey;
use crate::shard::leader::{Leader, Stop};

/// Of one schedule. Then each adds about a sixty-fourth of that row.
const GATHERED_MAX: usize = 64;

impl Errands {
    /// The number of the last start of the schedule, if that is still to be sent for the first time. Nothing waits for one that fails.
    fn last_unsent(&self, schedule: &RunKey) -> Option<i64> {
        let (lane, entry) = self.entries.range(..=Lane { run: schedule.clone(), event_id: i64::MAX }).next_back()?;
        (lane.run == *schedule && entry.place == Place::Waiting && entry.tries == 0).then_some(lane.event_id)
    }

    /// Its lane stays taken until it is recorded, or a refill would send it again. Says how many the schedule has now.
    fn gather(&mut self, lane: &Lane, errand: Errand, outcome: ErrandOutcome) -> usize {
        self.came_back(lane, Place::Answered);
        let gathered = self.gathered.entry(lane.run.clone()).or_default();
        gathered.push((errand, outcome));
        gathered.len()
    }
}

impl Leader {
    /// It is recorded at once, unless as many starts follow it as can be under way.
    pub(super) fn on_schedule_answered(
        &mut self,
        lane: &Lane,
        errand: Errand,
        outcome: ErrandOutcome,
    ) -> Result<(), Stop> {
        let gathered = self.errands.gather(lane, errand, outcome);
        let following = self.errands.last_unsent(&lane.run).and_then(|last| usize::try_from(last - lane.event_id).ok());
        let has_company = following.is_some_and(|count| count >= self.context.config.errands_in_flight_max);
        if matches!(errand, Errand::Start(_)) && has_company && gathered < GATHERED_MAX {
            Reached::AnswerGathered.note();
            return Ok(());
        }
        self.record_gathered(&lane.run)
    }

    /// Of those that have sent their last start, whose answer may take long.
    pub(super) fn end_gathering(&mut self) -> Result<(), Stop> {
        let schedules = self.errands.gathered.keys();
        let ended: Vec<RunKey> = schedules.filter(|run| self.errands.last_unsent(run).is_none()).cloned().collect();
        ended.iter().try_for_each(|schedule| self.record_gathered(schedule))
    }

    fn record_gathered(&mut self, schedule: &RunKey) -> Result<(), Stop> {
        let gathered = self.errands.gathered.remove(schedule).unwrap_or_default();
        for (errand, _) in &gathered {
            self.errands.finish(Lane::new(schedule, super::Errand::Schedule(*errand)));
        }
        self.finish_kind_errand::<State>(schedule, Command::FinishErrands(gathered))
    }
}
