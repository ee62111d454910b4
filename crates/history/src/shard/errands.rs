//! Errands on their way: what runs and schedules of this shard have to do at other runs.
//!
//! ```text
//! committed ──push──▶ waiting ──send──▶ under way ──answer──▶ recorded in the run, forgotten
//!                        ▲                  │ unavailable, too late, exhausted
//!                        ├──────pause───────┘
//!                        └──── scan of PENDING rows ◀── too many to keep, new leader
//! ```
//! One errand per initiating event is under way at a time. What is sent is read from the run's state when it sets out, and an
//! errand that is not wanted any more is dropped then. It may have to wait for a place of the node after that, and if it is [large] for room.

mod gathered;
mod large;
mod refill;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::pin::pin;
use std::sync::Arc;

use api::Error;
use api::internal::{HistoryRequest, HistoryResponse, VisibilityRequest, history_request};
use base::Mishap;
use consensus::Claim;
use execution::workflow::{Command, ErrandOutcome, ErrandRequest, FinishErrand};
use execution::{batch, schedule, workflow};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use prost::Message;
use tokio::time::Instant;

use self::large::{LargeErrands, Room};
use self::refill::Refill;
use super::count;
use super::gates::leave_room;
use super::kinds::Kind;
use super::leader::{Fault, Leader, Stop};
use crate::errand::{self, Verdict};
use crate::run::RunKey;
use crate::table::cells::CellSet;

/// Doublings of the pause between two tries.
const DOUBLINGS_MAX: u32 = 20;

/// A thing to do, by the kind of who wants it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Errand {
    Workflow(workflow::Errand),
    Schedule(schedule::Errand),
    Batch(batch::Errand),
}

/// By initiating event; of a schedule, by the number of the start, and of what stops it; of a batch job, by the
/// place on its page.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Lane {
    pub(super) run: RunKey,
    event_id: i64,
}

impl Lane {
    fn new(run: &RunKey, errand: Errand) -> Self {
        let number = |number| i64::try_from(number).unwrap_or(i64::MAX);
        let event_id = match errand {
            Errand::Workflow(errand) => errand.event_id(),
            Errand::Schedule(schedule::Errand::Start(start)) => number(start),
            Errand::Schedule(schedule::Errand::Stop(start)) => -number(start),
            Errand::Batch(batch::Errand::Count) => 0,
            Errand::Batch(batch::Errand::List(page)) => -number(page),
            Errand::Batch(batch::Errand::Operate { place, .. }) => i64::from(place) + 1,
        };
        Self { run: run.clone(), event_id }
    }
}

struct Entry {
    errand: Errand,
    place: Place,
    tries: u32,
    /// Somebody may have sent it before.
    repeated: bool,
    /// What is wanted now, if that changed meanwhile.
    next: Option<Errand>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Waiting,
    UnderWay,
    /// Its answer is [gathered].
    Answered,
    Paused(Instant),
}

/// What came of one try.
pub(super) struct Tried {
    lane: Lane,
    errand: Errand,
    /// Its target may not have been there when it was sent.
    early: bool,
    result: Result<HistoryResponse, Error>,
}

/// An errand and what came of it.
enum Finished {
    Workflow(workflow::Errand, ErrandOutcome),
    Schedule(schedule::Errand, schedule::ErrandOutcome),
    Batch(batch::Errand, batch::ErrandOutcome),
}

/// Whom to ask.
pub(super) enum Request {
    /// The leader of this cell.
    History(u32, Box<history_request::Request>),
    Visibility(VisibilityRequest),
}

impl Request {
    fn bytes(&self) -> usize {
        match self {
            Self::History(_, request) => request.encoded_len(),
            Self::Visibility(request) => request.encoded_len(),
        }
    }
}

/// Who asks for the errand to be done.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// The decision that wanted it was just committed.
    Decided,
    /// It was found again: another leader may have sent it.
    Found,
}

#[derive(Default)]
struct Line {
    waiting: VecDeque<Lane>,
    under_way: usize,
}

#[derive(Default)]
pub(super) struct Errands {
    entries: BTreeMap<Lane, Entry>,
    new: Line,
    repeated: Line,
    paused: BTreeSet<(Instant, Lane)>,
    /// By schedule, in the order in which they came.
    gathered: BTreeMap<RunKey, Vec<(schedule::Errand, schedule::ErrandOutcome)>>,
    /// Where one was left to its row since the last refill began. Other cells may have a long backlog of tasks.
    left: CellSet,
    refill: Option<Refill>,
    pub(super) large: LargeErrands,
    pub(super) tries: FuturesUnordered<BoxFuture<'static, Tried>>,
}

impl Errands {
    /// Takes the errand, unless it is known already or there is no room.
    pub(super) fn push(&mut self, run: &RunKey, errand: Errand, origin: Origin, errands_max: usize) {
        let lane = Lane::new(run, errand);
        if let Some(entry) = self.entries.get_mut(&lane) {
            if entry.errand != errand {
                entry.next = Some(errand);
            }
            return;
        }
        if self.entries.len() >= errands_max {
            // One that has failed for long is found again. It must not shut out those that can be done.
            let Some((_, failing)) = self.paused.pop_last() else { return self.left.insert(run.workflow.cell) };
            self.left.insert(failing.run.workflow.cell);
            self.entries.remove(&failing);
        }
        let repeated = origin == Origin::Found;
        let entry = Entry { errand, place: Place::Waiting, tries: 0, repeated, next: None };
        self.entries.insert(lane.clone(), entry);
        self.line(repeated).waiting.push_back(lane);
    }

    fn line(&mut self, repeated: bool) -> &mut Line {
        if repeated { &mut self.repeated } else { &mut self.new }
    }

    /// Whose turn it is. Repetitions are half of those under way at most: each may wait for seconds at a shard that is away.
    fn next(&mut self, in_flight_max: usize) -> Option<Lane> {
        if self.new.under_way + self.repeated.under_way >= in_flight_max {
            return None;
        }
        let repeats = self.repeated.under_way < in_flight_max.div_ceil(2) && !self.repeated.waiting.is_empty();
        self.line(repeats).waiting.pop_front()
    }

    fn sent(&mut self, lane: &Lane) {
        let Some(entry) = self.entries.get_mut(lane) else { return };
        entry.place = Place::UnderWay;
        let repeated = entry.repeated;
        self.line(repeated).under_way += 1;
    }

    /// It is not under way any more.
    fn came_back(&mut self, lane: &Lane, place: Place) {
        let Some(entry) = self.entries.get_mut(lane) else { return };
        entry.place = place;
        let repeated = entry.repeated;
        self.line(repeated).under_way -= 1;
    }

    /// Nobody looks at those under way any more: they would keep their places and their room from other shards.
    pub(super) fn abandon(&mut self) {
        self.tries.clear();
        self.large = LargeErrands::default();
    }

    pub(super) fn next_retry(&self) -> Option<Instant> {
        self.paused.first().map(|(until, _)| *until)
    }

    /// Ends the pauses that are over.
    fn wake(&mut self, now: Instant) {
        while self.paused.first().is_some_and(|(until, _)| *until <= now) {
            let (_, lane) = self.paused.pop_first().expect("just seen");
            if let Some(entry) = self.entries.get_mut(&lane) {
                entry.place = Place::Waiting;
                let repeated = entry.repeated;
                self.line(repeated).waiting.push_back(lane);
            }
        }
    }

    /// The lane goes on with what is wanted next, or ends.
    fn finish(&mut self, lane: Lane) {
        let Some(entry) = self.entries.remove(&lane) else { return };
        match entry.place {
            Place::UnderWay => self.line(entry.repeated).under_way -= 1,
            Place::Paused(until) => {
                self.paused.remove(&(until, lane.clone()));
            }
            Place::Waiting | Place::Answered => {}
        }
        if let Some(errand) = entry.next {
            let entry = Entry { errand, place: Place::Waiting, tries: 0, repeated: entry.repeated, next: None };
            self.line(entry.repeated).waiting.push_back(lane.clone());
            self.entries.insert(lane, entry);
        }
    }

    /// It is not sent before this time.
    fn hold(&mut self, lane: Lane, until: Instant) {
        let Some(entry) = self.entries.get_mut(&lane) else { return };
        entry.place = Place::Paused(until);
        self.paused.insert((until, lane));
    }

    fn pause(&mut self, lane: Lane, min: std::time::Duration, max: std::time::Duration) {
        let Some(entry) = self.entries.get_mut(&lane) else { return };
        let pause = min.saturating_mul(2_u32.saturating_pow(entry.tries.min(DOUBLINGS_MAX))).min(max);
        let until = Instant::now() + pause;
        entry.tries += 1;
        let was_repeated = std::mem::replace(&mut entry.repeated, true);
        entry.place = Place::Paused(until);
        self.line(was_repeated).under_way -= 1;
        self.paused.insert((until, lane));
    }
}

impl Leader {
    /// Sends what may be sent now, as far as that is one piece. Says whether there may be another.
    pub(super) fn send_errands(&mut self) -> Result<bool, Stop> {
        self.errands.wake(Instant::now());
        let (in_flight_max, piece) = (self.context.config.errands_in_flight_max, self.toll.begin_piece());
        while !self.toll.has_filled(piece) {
            if let Some((lane, room)) = self.errands.large.next(&self.context.gates.large_errands) {
                self.errands.came_back(&lane, Place::Waiting);
                self.send_errand(lane, Some(room))?;
            } else if let Some(lane) = self.errands.next(in_flight_max) {
                self.send_errand(lane, None)?;
            } else {
                break;
            }
        }
        self.end_gathering()?;
        Ok(self.toll.has_filled(piece))
    }

    /// `room` is that of a large one which has waited for it.
    fn send_errand(&mut self, lane: Lane, room: Option<Claim>) -> Result<(), Stop> {
        let Some(&Entry { errand, repeated, .. }) = self.errands.entries.get(&lane) else { return Ok(()) };
        // One that has waited for room has had its turn.
        if let Errand::Batch(operation @ batch::Errand::Operate { .. }) = errand
            && room.is_none()
            && let Some(until) = self.pace(&lane.run, operation)?
        {
            self.errands.hold(lane, until);
            return Ok(());
        }
        let request = match errand {
            Errand::Workflow(errand) => self.workflow_request(&lane, errand, repeated)?,
            Errand::Schedule(errand) => self.schedule_request(&lane, errand)?,
            Errand::Batch(errand) => self.batch_request(&lane, errand)?,
        };
        let Some(request) = request else {
            self.errands.finish(lane);
            return Ok(());
        };
        let bytes = request.bytes();
        self.toll.add(bytes);
        self.errands.sent(&lane);
        let (allowance, copies) = (&self.context.gates.large_errands, || self.context.group.copies());
        match room.map_or_else(|| self.errands.large.ask(allowance, &lane, bytes, copies), Room::Granted) {
            Room::NotNeeded => self.try_once(lane, errand, request, None),
            Room::Granted(room) => self.try_once(lane, errand, request, Some(room)),
            Room::InLine => {}
        }
        Ok(())
    }

    /// None: it is not wanted any more, or is done without one.
    fn workflow_request(
        &mut self,
        lane: &Lane,
        errand: workflow::Errand,
        repeated: bool,
    ) -> Result<Option<Request>, Stop> {
        let request = match self.errand_request(&lane.run, errand) {
            Ok(request) => request,
            Err(Fault::Stop(stop)) => return Err(stop),
            Err(Fault::Caller(error)) => {
                tracing::warn!(run = ?lane.run, ?errand, %error, "an errand waits for another leader");
                None
            }
        };
        match request {
            None => Ok(None),
            Some(ErrandRequest::Itself) => {
                self.finish_errand(&lane.run, errand, errand::to_itself(errand)).map(|()| None)
            }
            Some(request) => {
                let (cell, request) = errand::wire(lane.run.workflow.namespace_id.as_str(), request, repeated);
                Ok(Some(Request::History(cell, Box::new(request))))
            }
        }
    }

    fn schedule_request(&mut self, lane: &Lane, errand: schedule::Errand) -> Result<Option<Request>, Stop> {
        let request = self.wanted::<schedule::State, _>(&lane.run, |state| state.errand_request(errand))?;
        let schedule = &lane.run.workflow;
        let (namespace_id, id) = (schedule.namespace_id.as_str(), schedule.workflow_id.as_str());
        let wire = request.map(|request| errand::wire_of_schedule(namespace_id, id, request));
        Ok(wire.map(|(cell, request)| Request::History(cell, Box::new(request))))
    }

    /// What an execution asks for, if it is still there and wants it.
    pub(super) fn wanted<K: Kind, R>(
        &mut self,
        run: &RunKey,
        request: impl Fn(&K) -> Option<R>,
    ) -> Result<Option<R>, Stop> {
        match self.kind_behind::<K>(run) {
            Ok(state) => Ok(state.and_then(request)),
            Err(Fault::Caller(_)) => Ok(None),
            Err(Fault::Stop(stop)) => Err(stop),
        }
    }

    fn try_once(&mut self, lane: Lane, errand: Errand, request: Request, room: Option<Claim>) {
        let early = matches!(errand, Errand::Workflow(errand) if self.state(&lane.run).is_early(errand));
        let namespace_id = lane.run.workflow.namespace_id.as_str().to_owned();
        let namespace = self.context.namespaces.by_id(&namespace_id);
        let namespace = namespace.map(|namespace| namespace.name.clone()).unwrap_or_default();
        let (router, patience) = (self.context.router.clone(), self.context.config.errand_timeout);
        let room = room.map(|claim| (claim, Arc::clone(&self.context.kv)));
        let attempt = async move || {
            let started = Instant::now();
            let deadline = started + patience;
            let answer = async {
                match request {
                    Request::History(cell, request) => {
                        let request = Some(*request);
                        let request = HistoryRequest { namespace_id, namespace, cell, request, ..Default::default() };
                        router.history(Box::new(request), deadline).await
                    }
                    Request::Visibility(request) => {
                        let answer = router.visibility(request, deadline).await?;
                        Ok(HistoryResponse { body: answer.body, ..HistoryResponse::default() })
                    }
                }
            };
            let answer = tokio::time::timeout_at(deadline, answer).await;
            let labels = [count::errand_name(errand), count::TRANSFER];
            metrics::TASK_LATENCY_PROCESSING.record(labels, started.elapsed());
            let answer = answer.ok().filter(|_| !Mishap::AnswerLost.strikes());
            let result = answer.unwrap_or(Err(Error::DeadlineExceeded));
            Tried { lane, errand, early, result }
        };
        let gates = Arc::clone(&self.context.gates);
        self.errands.tries.push(Box::pin(async move {
            if let Some((claim, store)) = &room {
                leave_room(claim, &**store).await;
            }
            gates.with_place(pin!(attempt())).await
        }));
    }

    pub(super) fn on_errand_tried(&mut self, tried: Tried) -> Result<(), Stop> {
        let Tried { lane, errand, early, result } = tried;
        let labels = [count::errand_name(errand), count::TRANSFER];
        let tries = self.errands.entries.get(&lane).map_or(0, |entry| entry.tries);
        let verdict = match errand {
            Errand::Workflow(errand) => match errand::verdict(errand, early, &result) {
                Verdict::Outcome(outcome) => Some(Finished::Workflow(errand, outcome)),
                Verdict::Again => None,
            },
            Errand::Schedule(errand) => {
                errand::outcome_of_schedule(errand, &result).map(|outcome| Finished::Schedule(errand, outcome))
            }
            Errand::Batch(errand) => {
                errand::outcome_of_batch(errand, &result, tries).map(|outcome| Finished::Batch(errand, outcome))
            }
        };
        if verdict.is_some() {
            metrics::TASK_REQUESTS.add(labels, 1);
            metrics::TASK_ATTEMPT.record(labels, u64::from(tries) + 1);
        } else {
            metrics::TASK_ERRORS.add(labels, 1);
        }
        match verdict {
            Some(Finished::Workflow(errand, outcome)) => {
                self.errands.finish(lane.clone());
                self.finish_errand(&lane.run, errand, outcome)
            }
            Some(Finished::Schedule(errand, outcome)) => self.on_schedule_answered(&lane, errand, outcome),
            Some(Finished::Batch(errand, outcome)) => {
                self.errands.finish(lane.clone());
                if let (batch::ErrandOutcome::Refused, Err(error)) = (&outcome, &result) {
                    tracing::info!(job = ?lane.run, ?errand, %error, "refused to a batch job");
                }
                let command = batch::Command::FinishErrand(errand, outcome);
                self.finish_kind_errand::<batch::State>(&lane.run, command)
            }
            None => {
                if let Err(error) = &result {
                    tracing::debug!(run = ?lane.run, ?errand, %error, "an errand is tried again");
                }
                let config = &self.context.config;
                self.errands.pause(lane, config.errand_retry_min, config.errand_retry_max);
                Ok(())
            }
        }
    }

    fn finish_kind_errand<K: Kind>(&mut self, run: &RunKey, command: K::Command) -> Result<(), Stop> {
        self.begin();
        let finished = match self.kind_behind::<K>(run) {
            Ok(Some(_)) => self.kind_command::<K>(&run.workflow, command).map(drop),
            // It was deleted meanwhile.
            Ok(None) => Ok(()),
            Err(fault) => Err(fault),
        };
        match finished {
            Err(Fault::Stop(stop)) => Err(stop),
            Ok(()) => Ok(()),
            Err(Fault::Caller(error)) => {
                tracing::warn!(?run, %error, "what came of an errand is not recorded");
                Ok(())
            }
        }
    }

    /// None: it is not wanted any more.
    fn errand_request(&mut self, run: &RunKey, errand: workflow::Errand) -> Result<Option<ErrandRequest>, Fault> {
        Ok(if self.load(run)? { self.state(run).errand_request(errand) } else { None })
    }

    fn finish_errand(&mut self, run: &RunKey, errand: workflow::Errand, outcome: ErrandOutcome) -> Result<(), Stop> {
        self.begin();
        let command = Command::FinishErrand(Box::new(FinishErrand { errand, outcome }));
        let finished = self.load(run).and_then(|exists| if exists { self.command(run, command) } else { Ok(()) });
        match finished {
            Ok(()) => Ok(()),
            Err(Fault::Stop(stop)) => Err(stop),
            Err(Fault::Caller(error)) => {
                tracing::warn!(?run, ?errand, %error, "what came of an errand is not recorded");
                Ok(())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::run::WorkflowKey;

    #[test]
    fn errands_that_fail_leave_half_of_the_places_to_new_ones() {
        let (mut errands, run) = (Errands::default(), WorkflowKey::new("ns", "w").run("r"));
        let mut round = |new: std::ops::Range<i64>| {
            errands.wake(Instant::now());
            new.for_each(|id| {
                errands.push(&run, Errand::Workflow(workflow::Errand::StartChild(id)), Origin::Decided, 99)
            });
            let sent: Vec<Lane> = std::iter::from_fn(|| errands.next(4).inspect(|lane| errands.sent(lane))).collect();
            sent.iter().for_each(|lane| errands.pause(lane.clone(), Duration::ZERO, Duration::ZERO));
            sent.iter().map(|lane| lane.event_id).collect::<Vec<_>>()
        };
        assert_eq!(round(1..5), [1, 2, 3, 4]);
        assert_eq!(round(5..5), [1, 2]);
        assert_eq!(round(5..9), [3, 4, 5, 6]);
    }
}
