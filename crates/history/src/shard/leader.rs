//! The one loop of a shard while this node leads it in one term.
//!
//! ```text
//! inputs ─▶ evaluate ─▶ building ──propose──▶ in flight ──commit──▶ replies, tasks, readers
//! due timers ─┘             (≤ pipeline_depth)               └─▶ applied: cache entries may go
//! ```
//! It ends with the term, with a proposal that was not committed, or with a store that
//! fails; everything it knew ends with it.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::{iter, mem};

use api::Error;
use base::{Planted, Reached, Term, Timestamp};
use consensus::{Fence, Proposal, ProposeError, Proposed, Role, Tenure};
use execution::workflow::{Command, FreshIds, State, Task};
use execution::{batch, schedule};
use futures_util::future::{BoxFuture, FutureExt as _};
use futures_util::stream::{FuturesOrdered, FuturesUnordered, StreamExt};
use storage::KvError;
use tokio::sync::mpsc;
use tokio::task::yield_now;
use tokio::time::{Instant, Sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use traces::Span;

use super::Context;
use super::archival::Archival;
use super::batch::{AfterCommit, Building, InFlight, Pending, Proof};
use super::batch_jobs::Paces;
use super::cache::Cache;
use super::dispatch::Dispatch;
use super::errands::{Errand, Errands, Origin};
use super::flood::Flood;
use super::input::{Answer, Input, ReplyTo};
use super::kinds::Kept;
use super::linger::Linger;
use super::long_resets::LongResets;
use super::news::{self, News};
use super::pace::Pace;
use super::prefetching;
use super::query::BufferedQuery;
use super::readers::Readers;
use super::reclaim::Reclaim;
use super::sweep::Sweep;
use super::timers::{TimerError, Timers};
use super::toll::Toll;
use super::unapplied::Unapplied;
use super::update::{UpdateNews, Updates};
use super::verify::Unchecked;
use super::waiting::{Aim, Search};
use crate::error;
use crate::run::RunKey;

/// The clock is looked at again at least this often, so that a jump of it is noticed.
const SLEEP_MAX: std::time::Duration = std::time::Duration::from_secs(1);
/// Less is how a clock is corrected.
const SET_BACK_MIN: std::time::Duration = std::time::Duration::from_secs(1);

/// How long the end of a term waits to hear what became of a proposal.
const SETTLE_MAX: std::time::Duration = std::time::Duration::from_millis(200);

/// Why a term ended.
pub(super) enum Stop {
    Shutdown,
    Role,
    /// Another node is to lead.
    Notice,
    Propose(ProposeError),
    Store(KvError),
    Corrupt(&'static str),
}

/// How a term ended here.
pub(super) struct Ended {
    pub(super) stop: Stop,
    /// Where the sequence of the term goes on, if that is known.
    pub(super) next_seq: Option<u64>,
    /// Only for [`Leader::plant`].
    pub(super) cache: Cache,
}

/// Why a request could not be answered as asked.
pub(super) enum Fault {
    Caller(Error),
    Stop(Stop),
}

impl From<Error> for Fault {
    fn from(error: Error) -> Self {
        Self::Caller(error)
    }
}

impl From<KvError> for Fault {
    fn from(error: KvError) -> Self {
        Self::Stop(Stop::Store(error))
    }
}

impl From<KvError> for Stop {
    fn from(error: KvError) -> Self {
        Self::Store(error)
    }
}

impl From<TimerError> for Stop {
    fn from(error: TimerError) -> Self {
        match error {
            TimerError::Store(error) => Self::Store(error),
            TimerError::Key => Self::Corrupt("a key of the TIMER or the RETENTION table"),
        }
    }
}

type Commit = BoxFuture<'static, Result<Proposed, ProposeError>>;
type Barrier = BoxFuture<'static, (Result<(), ProposeError>, Vec<Pending>)>;

pub(super) struct Leader {
    pub(super) context: Arc<Context>,
    pub(super) term: Term,
    pub(super) cache: Cache,
    pub(super) loads: metrics::Tally,
    /// What every run is before its start.
    pub(super) unborn: Arc<State>,
    pub(super) timers: Timers,
    pub(super) dispatch: Dispatch,
    pub(super) errands: Errands,
    pub(super) schedules: Kept<schedule::State>,
    pub(super) batches: Kept<batch::State>,
    pub(super) paces: Paces,
    // Ordered, so that callers are woken in one order when a term ends.
    pub(super) queries: BTreeMap<RunKey, Vec<BufferedQuery>>,
    pub(super) readers: Readers,
    pub(super) reclaim: Reclaim,
    pub(super) resets: LongResets,
    pub(super) archival: Archival,
    pub(super) updates: Updates,
    pub(super) building: Building,
    /// The sequence number of `building`.
    pub(super) next_seq: u64,
    pub(super) committed_seq: u64,
    pub(super) applied_seq: u64,
    pub(super) unapplied: Unapplied,
    /// The first proposal that a chore has missed in the store.
    missed_seq: Option<u64>,
    in_flight: VecDeque<InFlight>,
    pub(super) pace: Pace,
    /// Nothing is evaluated until then, unless a timer is due.
    paused_until: Option<Instant>,
    pub(super) linger: Linger<Input>,
    /// Nothing is evaluated while it is due.
    pub(super) toll: Toll,
    pub(super) sweep: Sweep,
    commits: FuturesOrdered<Commit>,
    barriers: FuturesUnordered<Barrier>,
    /// Answers that show only committed state.
    ready: Vec<Pending>,
    /// Runs with tasks that are still to be offered, by a scan.
    pub(super) search: Search,
    /// Until then workflow tasks that a scan finds are left to the workers that may have them.
    pub(super) patient_until: Instant,
    now: Timestamp,
    pub(super) unchecked: Unchecked,
    /// Of the request being evaluated: the last proposal whose effects its answer shows.
    pub(super) depends: u64,
    /// Of the request being evaluated: it added to the batch.
    pub(super) wrote: bool,
}

impl Leader {
    /// `next_seq` is 1 at the start of the term.
    pub(super) fn new(context: Arc<Context>, term: Term, next_seq: u64) -> Self {
        let config = &context.config;
        metrics::SHARD_LINGERED_STARTS.add([], 0);
        let mut search = Search::new(context.cells, config.glance_bytes);
        if !Planted::ForgetTasks.is_on() {
            search.want(Aim::Glance, 0);
        }
        Self {
            term,
            cache: Cache::new(config, &context.budget),
            loads: super::reads::count_loads(),
            unborn: Arc::default(),
            timers: Timers::new(context.cells, config.timer_window, config.timers_max),
            dispatch: Dispatch::new(context.entropy.next_u64()),
            errands: Errands::default(),
            schedules: Kept::default(),
            batches: Kept::default(),
            paces: Paces::default(),
            queries: BTreeMap::new(),
            readers: Readers::default(),
            reclaim: Reclaim::default(),
            resets: LongResets::default(),
            archival: Archival::new(),
            updates: BTreeMap::new(),
            building: Building::default(),
            next_seq,
            committed_seq: next_seq - 1,
            applied_seq: next_seq - 1,
            unapplied: Unapplied::default(),
            missed_seq: None,
            in_flight: VecDeque::new(),
            pace: Pace::new(Instant::now()),
            paused_until: None,
            linger: Linger::new(),
            toll: Toll::new(config),
            sweep: Sweep::default(),
            commits: FuturesOrdered::new(),
            barriers: FuturesUnordered::new(),
            ready: Vec::new(),
            search,
            patient_until: Instant::now() + config.adoption_window,
            now: Timestamp::ZERO,
            unchecked: Unchecked::default(),
            depends: 0,
            wrote: false,
            context,
        }
    }

    /// See [`Planted::KeepOldCache`].
    pub(super) fn plant(&mut self, mut cache: Cache) {
        cache.forget_term();
        self.cache = cache;
    }

    pub(super) async fn run(
        mut self,
        mut inputs: mpsc::Receiver<Input>,
        mut tenure: Tenure,
        shutdown: &CancellationToken,
    ) -> Ended {
        let mut pulled = Vec::with_capacity(self.context.config.batch_inputs_max);
        let Err(stop) = self.turns(&mut inputs, &mut pulled, &mut tenure, shutdown).await;
        // What follows may take long.
        self.errands.abandon();
        let next_seq = match stop {
            Stop::Notice => tokio::select! {
                is_whole = self.put_in_order() => is_whole.then_some(self.next_seq),
                () = shutdown.cancelled() => None,
            },
            Stop::Store(_) | Stop::Corrupt(_) => self.finish_commits().await.then_some(self.next_seq),
            Stop::Shutdown | Stop::Role | Stop::Propose(_) => {
                if !self.in_flight.is_empty() {
                    Reached::TermEndedInFlight.note();
                }
                self.tell_outcomes(&stop).await;
                None
            }
        };
        let cache = mem::replace(&mut self.cache, Cache::new(&self.context.config, &self.context.budget));
        self.fail(inputs, pulled);
        Ended { stop, next_seq, cache }
    }

    /// Writes down what only this leader knows of tasks that workers hold: whoever leads next takes their answers.
    /// Says whether all of it was committed.
    async fn put_in_order(&mut self) -> bool {
        for run in self.timers.soft_runs() {
            self.begin();
            let kept = self.draft(&run).and_then(|mut draft| {
                self.step(&mut draft, Command::KeepWorkflowTask)?;
                self.record(draft);
                Ok(())
            });
            if let Err(Fault::Stop(_)) = kept {
                return false;
            }
            if self.building.bytes >= self.context.config.batch_bytes_max {
                self.propose();
            }
        }
        // What is committed may have to be taken back, such as an activity whose poller has left.
        while !self.building.is_empty() {
            self.propose();
            if !self.finish_commits().await {
                return false;
            }
        }
        self.finish_commits().await
    }

    /// Waits for what is in flight. Says whether all of it was committed; then it is in the
    /// KV, too, where the next loop of the term looks for it.
    async fn finish_commits(&mut self) -> bool {
        while let Some(commit) = self.commits.next().await {
            if self.on_commit(commit).is_err() {
                return false;
            }
        }
        if let Some(index) = self.unapplied.last_index() {
            self.context.group.applied(index).await;
        }
        true
    }

    /// Tells the callers of what was in flight how it ended, as far as that is known by now: what
    /// was surely not appended can be asked of the next leader.
    async fn tell_outcomes(&mut self, stop: &Stop) {
        let mut known = match stop {
            Stop::Propose(error) => Some(Err(error.clone())),
            _ => None,
        };
        while !self.in_flight.is_empty() {
            let commit = match known.take() {
                Some(commit) => commit,
                None => match timeout(SETTLE_MAX, self.commits.next()).await {
                    Ok(Some(commit)) => commit,
                    Ok(None) | Err(_) => return,
                },
            };
            let error = match commit {
                Ok(_) => {
                    // It cannot fail.
                    let _ = self.on_commit(commit);
                    continue;
                }
                Err(ProposeError::NotLeader(_, hint)) => Error::NotLeader { hint },
                Err(ProposeError::Unknown(_) | ProposeError::Stopped) => error::outcome_unknown(),
            };
            let replies = self.in_flight.pop_front().into_iter().flat_map(|in_flight| in_flight.after.replies);
            for pending in replies {
                let _ = pending.reply.send(Err(error.clone()));
            }
        }
    }

    /// What is in `pulled` at the end was not looked at.
    async fn turns(
        &mut self,
        inputs: &mut mpsc::Receiver<Input>,
        pulled: &mut Vec<Input>,
        tenure: &mut Tenure,
        shutdown: &CancellationToken,
    ) -> Result<Infallible, Stop> {
        let role = self.context.group.role();
        let mut news = news::of(&self.context, tenure, shutdown);
        let mut alarm = pin!(sleep_until(Instant::now()));
        // Between two pieces of chores the runtime gets to its sockets and timers. It counts tasks and not their time,
        // so that it would go on for hundreds of pieces. In a set the yield has its own waker: no commit cuts it short.
        let mut breather = FuturesUnordered::new();
        let mut flood = Flood::default();
        // At the turnstile. A set for the same reason.
        let mut paying = FuturesUnordered::new();
        loop {
            // Only here: a turn that has had no room for chores must be followed by one that has.
            self.note_applied();
            self.end_pause(&flood);
            // Or a flood of due timers takes each place in the pipeline as it comes free, and no request gets one.
            let gives_way = pulled.is_empty() && !inputs.is_empty();
            if self.turn(pulled, &mut flood, self.has_room() && !gives_way && breather.is_empty())? {
                breather.push(yield_now());
            }
            if !matches!(*role.borrow(), Role::Leader { term, ready: true } if term == self.term) {
                return Err(Stop::Role);
            }
            if self.toll.is_due() && paying.is_empty() {
                paying.push(self.context.gates.toll.pass());
            }
            let may_pull = self.has_room();
            // Those that were put off come before any new one.
            if may_pull && !pulled.is_empty() {
                continue;
            }
            let may_search = may_pull && breather.is_empty() && !flood.holds_tasks();
            let pull_max = self.context.config.batch_inputs_max;
            let missed = self.missed_seq.and_then(|seq| self.unapplied.index_of(seq));
            let awaited = self.waits_for_store().or(self.search.awaited().filter(|_| may_search)).or(missed);
            let wake = self.next_wake(&flood);
            tokio::select! {
                biased;
                Some(news) = news.next() => match news {
                    News::Shutdown => return Err(Stop::Shutdown),
                    News::Notice => return Err(Stop::Notice),
                    News::Stopped => return Err(Stop::Role),
                    News::Role => {}
                    News::Members => self.dispatch.owners_changed(),
                    News::Namespaces => self.reclaim.wake(),
                },
                Some(commit) = self.commits.next(), if !self.commits.is_empty() => self.on_commit(commit)?,
                Some((result, answers)) = self.barriers.next(), if !self.barriers.is_empty() => {
                    proved(&result, answers);
                }
                Some(offered) = self.dispatch.offers.next(), if !self.dispatch.offers.is_empty() => {
                    self.dispatch.on_offered(offered);
                }
                Some(tried) = self.errands.tries.next(), if !self.errands.tries.is_empty() => self.on_errand_tried(tried)?,
                Some(removal) = self.reclaim.removals.next(), if !self.reclaim.removals.is_empty() => {
                    self.on_removal(removal);
                }
                Some(uploaded) = self.archival.uploads.join_next(), if !self.archival.uploads.is_empty() => {
                    self.on_uploaded(uploaded)?;
                }
                Some(at) = self.archival.doubt.inquiry.next(), if !self.archival.doubt.inquiry.is_empty() => {
                    self.archival.doubt.dispel(at);
                }
                Some(()) = self.resets.awaited.next(), if !self.resets.awaited.is_empty() => {}
                Some(()) = self.errands.large.awaited.next(), if !self.errands.large.awaited.is_empty() => {}
                Some(()) = breather.next(), if !breather.is_empty() => {}
                Some(()) = flood.passed(), if flood.is_queued() => {}
                Some(()) = paying.next(), if !paying.is_empty() => self.toll.note_paid(),
                _ = inputs.recv_many(pulled, pull_max), if may_pull => {
                    pull_rest(inputs, pulled, pull_max).await;
                    prefetching::prefetch(pulled, &self.cache);
                }
                // After the requests: the search gives way to them, and this stays ready until it has begun.
                () = self.context.group.applied(awaited.unwrap_or(0)), if awaited.is_some() => {}
                () = rest_until(wake, alarm.as_mut()), if breather.is_empty() => {}
            }
        }
    }

    fn has_room(&self) -> bool {
        !self.is_ahead() && self.paused_until.is_none()
    }

    /// Of the log, of the store or of the runtime, by as much as it may be.
    fn is_ahead(&self) -> bool {
        self.in_flight.len() >= self.context.config.pipeline_depth
            || self.waits_for_store().is_some()
            || self.toll.is_due()
    }

    /// Until which index of the log is applied.
    fn waits_for_store(&self) -> Option<u64> {
        self.unapplied.first_index().filter(|_| self.unapplied.is_full(self.context.config.unapplied_bytes_max))
    }

    fn end_pause(&mut self, flood: &Flood) {
        let is_over = |until| Instant::now() >= until || self.next_timer(flood) <= self.context.clock.now();
        self.paused_until = self.paused_until.filter(|until| !is_over(*until));
    }

    fn next_timer(&self, flood: &Flood) -> Timestamp {
        if flood.holds_timers() { Timestamp::MAX } else { self.timers.next_timer() }
    }

    /// Everything that can be done now: requests, the last of `pulled` first, and a piece of the chores, which nobody
    /// has asked for. Says whether there is another piece.
    fn turn(&mut self, pulled: &mut Vec<Input>, flood: &mut Flood, with_chores: bool) -> Result<bool, Stop> {
        self.verify().or_else(|fault| match fault {
            Fault::Stop(stop) => Err(stop),
            Fault::Caller(_) => Ok(()),
        })?;
        let mut has_more = false;
        let has_room = self.has_room();
        if has_room && self.linger.until().is_some_and(|until| until <= Instant::now()) {
            self.end_lingering(pulled);
        }
        while let Some(input) = pulled.pop_if(|_| has_room && !self.toll.is_due()) {
            let Some(input) = self.unless_it_lingers(input) else { continue };
            flood.requests += 1;
            self.evaluate(input)?;
            if self.building.bytes >= self.context.config.batch_bytes_max {
                self.propose();
            }
        }
        if !pulled.is_empty() {
            Reached::RequestsPutOff.note();
        }
        if with_chores {
            let now = self.read_clock();
            has_more |= self.search_and_fire(flood, now)?;
            self.sweep(now)?;
            has_more |= self.refill_errands()?;
            has_more |= self.send_errands()?;
            has_more |= self.archive()?;
            has_more |= self.prepare_resets()?;
            self.evict();
        }
        self.propose();
        self.flush_ready();
        self.dispatch.pump(&self.context);
        self.plan_search();
        let bytes_max = self.context.config.cache_bytes_max / 2;
        self.schedules.evict(self.applied_seq, bytes_max);
        self.batches.evict(self.applied_seq, bytes_max);
        Ok(has_more)
    }

    fn evaluate(&mut self, input: Input) -> Result<(), Stop> {
        let Input { ask, reply } = input;
        if reply.is_closed() {
            // Nobody waits for it any more, and nothing was promised.
            return Ok(());
        }
        self.begin();
        let step = ask.trace(self.context.shard, self.term);
        match self.answer(ask) {
            Ok(answer) => {
                self.toll.add(answer.bytes());
                self.settle(reply, Ok(answer), step);
            }
            Err(Fault::Caller(error)) => self.settle(reply, Err(error), step),
            Err(Fault::Stop(stop)) => {
                let _ = reply.send(Err(Error::Unavailable("shard is restarting".into())));
                return Err(stop);
            }
        }
        Ok(())
    }

    /// Starts the books of one request.
    pub(super) fn begin(&mut self) {
        self.depends = 0;
        self.wrote = false;
    }

    /// Answers once everything that the answer shows is committed.
    fn settle(&mut self, reply: ReplyTo, result: Result<Answer, Error>, step: Span) {
        // What is written is proved by its commit.
        let proof = if self.wrote { Proof::None } else { Proof::Leadership };
        let is_committed = self.depends <= self.committed_seq || Planted::AnswerBeforeCommit.is_on();
        let wait = match proof {
            _ if !is_committed => step.followed_by("commit"),
            Proof::Leadership => step.followed_by("prove leadership"),
            Proof::None => Span::default(),
        };
        let pending = Pending { reply, result, proof, _wait: wait };
        if is_committed {
            self.ready.push(pending);
        } else {
            self.after(self.depends).replies.push(pending);
        }
    }

    /// The store has all that was decided so far once this proposal is applied. A scan that begins earlier may miss rows.
    pub(super) fn written_seq(&self) -> u64 {
        self.next_seq - u64::from(self.building.is_empty())
    }

    /// Whether the store has this proposal, which is asked for if not.
    pub(super) fn store_has(&mut self, seq: u64) -> bool {
        self.ask_store_for(seq);
        seq <= self.applied_seq
    }

    /// Unless the store has this proposal it is applied without a nap, and there is another turn then.
    pub(super) fn ask_store_for(&mut self, seq: u64) {
        if seq > self.applied_seq {
            self.missed_seq = Some(self.missed_seq.map_or(seq, |first| first.min(seq)));
        }
    }

    /// What is done after the proposal `seq` is committed; it is not yet.
    pub(super) fn after(&mut self, seq: u64) -> &mut AfterCommit {
        if seq == self.next_seq {
            return &mut self.building.after;
        }
        let index = usize::try_from(seq - self.committed_seq - 1).expect("only a few are in flight");
        &mut self.in_flight[index].after
    }

    /// Only between requests: it may start tasks.
    fn propose(&mut self) {
        if self.building.is_empty() {
            // Soft decisions have nothing to wait for.
            let after = mem::take(&mut self.building.after);
            self.act(after);
            return;
        }
        self.fuse_workflow_tasks();
        let bytes = self.building.bytes;
        let (writes, after) = self.building.take();
        if self.context.config.verify_rows {
            self.unchecked.note_proposed(self.next_seq, &writes);
        }
        let fence = Fence { term: self.term, seq: self.next_seq, shard_epoch: self.context.group.shard_epoch() };
        self.context.group.note_delay(self.pace.delay());
        self.commits.push_back(Box::pin(self.context.group.propose(Proposal { fence, writes })));
        let proposed = Instant::now();
        let waiting = after.replies.len() + self.in_flight.iter().map(|other| other.after.replies.len()).sum::<usize>();
        self.paused_until = self.pace.pause(waiting, self.now).map(|pause| proposed + pause);
        self.linger.note_proposal(after.replies.len());
        self.in_flight.push_back(InFlight { seq: self.next_seq, bytes, proposed, after });
        self.next_seq += 1;
    }

    fn on_commit(&mut self, commit: Result<Proposed, ProposeError>) -> Result<(), Stop> {
        let Proposed { index } = commit.map_err(Stop::Propose)?;
        let InFlight { seq, bytes, proposed, after } =
            self.in_flight.pop_front().expect("one commit for each proposal");
        self.committed_seq = seq;
        self.unapplied.push(seq, index, bytes);
        self.pace.note_commit(proposed, Instant::now());
        self.act(after);
        Ok(())
    }

    /// The effects of what is committed now.
    fn act(&mut self, after: AfterCommit) {
        let AfterCommit { replies, tasks, withdrawn, errands, found, changed, deliveries, queries, updates } = after;
        self.ready.extend(replies);
        for (run, task) in tasks {
            self.push_task(&run, &task);
        }
        for (run, task) in withdrawn {
            self.dispatch.withdraw(&run, &task, self.context.config.dispatch_tasks_max);
        }
        let errands_max = self.context.config.errands_max;
        let decided = errands.into_iter().map(|(run, errand)| (run, errand, Origin::Decided));
        for (run, errand, origin) in decided.chain(found.into_iter().map(|(run, errand)| (run, errand, Origin::Found)))
        {
            self.errands.push(&run, errand, origin, errands_max);
        }
        for (run, come) in changed {
            if self.readers.wake(&run, &come) {
                self.cache.note_told(run, self.committed_seq);
            }
        }
        for delivery in deliveries {
            self.deliver(delivery);
        }
        for (query, outcome) in queries {
            // The asking task may have given up.
            let _ = query.send(outcome);
        }
        for UpdateNews { waiting, progress } in updates {
            waiting.send_replace(progress);
        }
    }

    fn push_task(&mut self, run: &RunKey, task: &Task) {
        let config = &self.context.config;
        match task {
            Task::Errand(errand) => {
                self.errands.push(run, Errand::Workflow(*errand), Origin::Decided, config.errands_max);
            }
            task => self.dispatch.push(run, task, config.dispatch_tasks_max),
        }
    }

    /// Sends what needs no proof, and asks for one proof of leadership for all the rest.
    fn flush_ready(&mut self) {
        let mut unproved = Vec::new();
        for pending in self.ready.drain(..) {
            match pending.proof {
                Proof::None => {
                    let _ = pending.reply.send(pending.result);
                }
                Proof::Leadership => unproved.push(pending),
            }
        }
        if !unproved.is_empty() {
            let (group, term) = (self.context.group.clone(), self.term);
            let mut barrier = Box::pin(async move { group.prove_leadership(term).await.map(drop) });
            // A node alone has nobody to ask.
            match (&mut barrier).now_or_never() {
                Some(result) => proved(&result, unproved),
                None => self.barriers.push(Box::pin(async move { (barrier.await, unproved) })),
            }
        }
    }

    fn note_applied(&mut self) {
        if self.unapplied.first_index().is_none() {
            return;
        }
        self.applied_seq = self.unapplied.note_applied(self.context.group.applied_index()).unwrap_or(self.applied_seq);
        self.missed_seq = self.missed_seq.filter(|seq| *seq > self.applied_seq);
        self.timers.applied(self.applied_seq);
    }

    /// Goes back within a term only when the clock was set back: standing still until it is as late again would stop
    /// every timer.
    pub(super) fn read_clock(&mut self) -> Timestamp {
        let now = self.context.clock.now();
        if now > self.now || self.now.since(now) > SET_BACK_MIN {
            self.now = now;
        }
        self.now
    }

    pub(super) fn fresh_ids(&mut self) -> FreshIds {
        let now = self.read_clock();
        FreshIds { run_id: self.context.entropy.uuid_at(now).into(), jitter: self.context.entropy.next_u64() }
    }

    fn next_wake(&self, flood: &Flood) -> Instant {
        if self.is_ahead() {
            // Nothing is evaluated before one of those gets on, which wakes the loop.
            return Instant::now() + SLEEP_MAX;
        }
        let now = self.context.clock.now();
        let instant = |time: Timestamp| Instant::now() + time.since(now).min(SLEEP_MAX);
        if let Some(until) = self.paused_until {
            return instant(self.next_timer(flood)).min(until);
        }
        let timer = match self.sweep.slot {
            Some(slot) => instant(self.next_timer(flood)).min(slot),
            None => instant(self.next_timer(flood).min(self.timers.next_sweep())),
        };
        let skipped = Some(self.patient_until).filter(|_| self.search.owes_a_pass());
        let retries = [self.dispatch.next_retry(), self.errands.next_retry(), self.archival.next_retry(), skipped];
        retries.into_iter().chain([self.linger.until()]).flatten().fold(timer, Instant::min)
    }

    /// Nothing of this term is worth anything now.
    fn fail(mut self, mut inputs: mpsc::Receiver<Input>, mut pulled: Vec<Input>) {
        if self.linger.until().is_some() {
            Reached::TermEndedLingering.note();
        }
        self.end_lingering(&mut pulled);
        // What was not proposed, or was surely not appended, did not happen.
        let not_leader = Error::NotLeader { hint: None };
        for pending in self.building.after.replies {
            let _ = pending.reply.send(Err(not_leader.clone()));
        }
        for pending in self.ready {
            let is_committed = pending.proof == Proof::None;
            let _ = pending.reply.send(if is_committed { pending.result } else { Err(not_leader.clone()) });
        }
        for in_flight in self.in_flight {
            for pending in in_flight.after.replies {
                let _ = pending.reply.send(Err(error::outcome_unknown()));
            }
        }
        inputs.close();
        for input in pulled.into_iter().rev().chain(iter::from_fn(|| inputs.try_recv().ok())) {
            let _ = input.reply.send(Err(not_leader.clone()));
        }
    }
}

/// Whoever else is ready to run may want to ask, too: what is written together costs less. Then the first is put last.
async fn pull_rest(inputs: &mut mpsc::Receiver<Input>, pulled: &mut Vec<Input>, max: usize) {
    yield_now().await;
    let room = max - pulled.len();
    let _ = inputs.recv_many(pulled, room).now_or_never();
    pulled.reverse();
}

/// The node led after these answers were made, or it may not say.
fn proved(result: &Result<(), ProposeError>, answers: Vec<Pending>) {
    for pending in answers {
        let answer = match result {
            Ok(()) => pending.result,
            Err(ProposeError::NotLeader(_, hint)) => Err(Error::NotLeader { hint: *hint }),
            Err(_) => Err(Error::NotLeader { hint: None }),
        };
        let _ = pending.reply.send(answer);
    }
}

/// One alarm serves all turns: putting it off costs next to nothing, unlike setting a new one.
async fn rest_until(wake: Instant, mut alarm: Pin<&mut Sleep>) {
    alarm.as_mut().reset(wake);
    alarm.await;
}
