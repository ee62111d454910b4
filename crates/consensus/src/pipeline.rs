//! The order of proposals, kept even when Raft refuses one for a moment.
//!
//! openraft refuses writes while its leader has no quorum lease or is handing leadership
//! over, and may accept the next write a microsecond later. The fence would then turn
//! that one, and all that follow it, into no-ops. So within a term this is a go-back-n
//! sender: what was refused, and what was appended out of turn behind it, waits and is
//! submitted again in order, as long as the term lasts.
//!
//! ```text
//! propose ─▶ held ─▶ in flight ─▶ committed in turn ──────▶ Ok
//!                       │ ▲  └─▶ committed out of turn ─┐ (a no-op on every replica)
//!               refused ▼ │ again, in order             │
//!                      waiting ◀────────────────────────┘
//! term over: held, waiting ─▶ NotLeader (not applied, never will be), in flight ─▶ Unknown
//! ```
//! Only a large proposal is held, until its [`Claim`] is granted, and whatever follows it.

use std::collections::BTreeMap;
use std::future::IntoFuture;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use base::{Mishap, NodeId, Reached, Term};
use futures_util::FutureExt;
use openraft::errors::{ClientWriteError, ForwardReason, ForwardToLeader};
use openraft::raft::ClientWriteResult;
use openraft::rt::WatchReceiver;
use tokio::sync::{Notify, oneshot};

use crate::allowance::Claim;
use crate::sleep::Sleeper;
use crate::types::{Command, CommittedLeader, Entry, LogId, Outcome, Payload, Raft, Receipt, TypeConfig};
use crate::{ProposeError, Proposed, replica};

/// How long refused proposals wait before they are submitted again.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// The most proposals of one group that are in flight or waiting. A proposer that packs
/// what is ready into one proposal needs a handful.
const PROPOSALS_MAX: usize = 1024;

pub(crate) type Reply = Result<Proposed, ProposeError>;

pub(crate) struct Pipeline {
    state: Mutex<State>,
    /// Something is held.
    held: Notify,
    /// Something waits to be submitted again.
    refused: Notify,
    /// Every proposal has its answer.
    settled: Notify,
}

#[derive(Default)]
struct State {
    term: Term,
    over: bool,
    /// The sequence number of the newest accepted proposal of the term.
    accepted: u64,
    /// The sequence number of the newest proposal that committed in turn.
    committed: u64,
    /// The highest index that is known to be committed, of any term.
    committed_index: u64,
    held: BTreeMap<u64, Waiting>,
    in_flight: BTreeMap<u64, Waiting>,
    waiting: BTreeMap<u64, Waiting>,
    /// In flight only by name, see [`Mishap::RefusedForAMoment`].
    struck: Vec<u64>,
    /// Nothing is submitted, see [`Pipeline::hush`].
    is_hushed: bool,
}

/// While it lives, new proposals wait.
pub(crate) struct Hush(Arc<Pipeline>);

impl Drop for Hush {
    fn drop(&mut self) {
        self.0.lock().is_hushed = false;
        self.0.refused.notify_one();
    }
}

struct Waiting {
    command: Command,
    reply: oneshot::Sender<Reply>,
    claim: Option<Claim>,
}

impl Waiting {
    fn ungranted(&self) -> Option<&Claim> {
        self.claim.as_ref().filter(|claim| !claim.is_granted())
    }
}

impl State {
    fn begin(&mut self, term: Term) {
        self.end(None);
        *self = Self { term, committed_index: self.committed_index, ..Self::default() };
    }

    fn is_behind(&self) -> bool {
        !self.waiting.is_empty() || !self.struck.is_empty()
    }

    /// Whether there is a proposal behind the first that waits.
    fn has_gap(&self) -> bool {
        self.waiting.first_key_value().is_some_and(|(first, _)| *first < self.accepted)
    }

    fn end(&mut self, leader: Option<NodeId>) {
        self.over = true;
        let held = std::mem::take(&mut self.held).into_values();
        for waiting in std::mem::take(&mut self.waiting).into_values().chain(held) {
            drop(waiting.reply.send(Err(ProposeError::NotLeader(self.term, leader))));
        }
        for waiting in std::mem::take(&mut self.in_flight).into_values() {
            drop(waiting.reply.send(Err(ProposeError::Unknown("leadership ended"))));
        }
    }
}

impl Pipeline {
    /// Takes out of those in flight what has an answer, whatever it is: who waits until none is left
    /// hears of it here and nowhere else.
    fn answered(&self, state: &mut State, seq: u64) -> Option<Waiting> {
        let waiting = state.in_flight.remove(&seq)?;
        if state.in_flight.is_empty() {
            self.settled.notify_waiters();
        }
        Some(waiting)
    }

    pub(crate) fn new() -> Arc<Self> {
        let [held, refused, settled] = Default::default();
        Arc::new(Self { state: Mutex::default(), held, refused, settled })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic while held")
    }

    /// Takes the proposal, which may have to wait.
    pub(crate) fn submit(
        self: &Arc<Self>,
        raft: &Raft,
        seq: u64,
        command: Command,
        claim: Option<Claim>,
    ) -> Result<oneshot::Receiver<Reply>, ProposeError> {
        let term = Term(command.term);
        let mut state = self.lock();
        if term > state.term {
            state.begin(term);
        }
        let has_room = state.held.len() + state.in_flight.len() + state.waiting.len() < PROPOSALS_MAX;
        if term < state.term || state.over || seq != state.accepted + 1 || !has_room {
            return Err(ProposeError::NotLeader(term, None));
        }
        let (reply, result) = oneshot::channel();
        let waiting = Waiting { command, reply, claim };
        if !state.held.is_empty() || waiting.ungranted().is_some() {
            Reached::ProposalHeld.note();
            state.held.insert(seq, waiting);
            self.held.notify_one();
        } else {
            self.pass_on(&mut state, raft, seq, waiting)?;
        }
        state.accepted = seq;
        Ok(result)
    }

    /// Hands the proposal to Raft, or puts it behind those that wait.
    fn pass_on(
        self: &Arc<Self>,
        state: &mut State,
        raft: &Raft,
        seq: u64,
        waiting: Waiting,
    ) -> Result<(), ProposeError> {
        if !state.waiting.is_empty() || state.is_hushed {
            state.waiting.insert(seq, waiting);
        } else if Mishap::RefusedForAMoment.strikes() {
            state.in_flight.insert(seq, waiting);
            state.struck.push(seq);
            self.refused.notify_one();
        } else {
            return self.send(state, raft, seq, waiting);
        }
        Ok(())
    }

    /// Passes on what is held, for ever.
    pub(crate) async fn release(self: Arc<Self>, raft: Raft, sleeper: Arc<Sleeper>) {
        loop {
            self.held.notified().await;
            let _awake = sleeper.hold();
            while let Some(decided) = self.release_granted(&raft) {
                decided.await;
            }
        }
    }

    /// Returns what the first of the others waits for.
    fn release_granted(self: &Arc<Self>, raft: &Raft) -> Option<impl Future<Output = ()> + use<>> {
        let mut state = self.lock();
        loop {
            let first = state.held.first_entry()?;
            if let Some(claim) = first.get().ungranted() {
                return Some(claim.decided());
            }
            let (seq, waiting) = first.remove_entry();
            if self.pass_on(&mut state, raft, seq, waiting).is_err() {
                tracing::debug!(seq, "Raft stopped while proposals were held");
            }
        }
    }

    /// Polls the write once: that is enough to place it in the queue of Raft's core. If
    /// the queue is full the proposal waits.
    fn send(self: &Arc<Self>, state: &mut State, raft: &Raft, seq: u64, waiting: Waiting) -> Result<(), ProposeError> {
        let term = waiting.command.term;
        let ticket = Ticket { pipeline: self.clone(), term: Term(term), seq };
        let write = raft
            .write(waiting.command.clone())
            .with_leader(CommittedLeader::new(term))
            .responder(Receipt(Box::new(ticket)));
        // Raft's core may answer before the poll returns, so the proposal is in its place
        // first, and the core waits for the lock.
        state.in_flight.insert(seq, waiting);
        match tokio::task::unconstrained(write.into_future()).now_or_never() {
            Some(Ok(())) => Ok(()),
            Some(Err(_)) => {
                state.in_flight.remove(&seq);
                Err(ProposeError::Stopped)
            }
            None => {
                let waiting = state.in_flight.remove(&seq).expect("inserted above, and the lock is held");
                state.waiting.insert(seq, waiting);
                self.refused.notify_one();
                Ok(())
            }
        }
    }

    /// Ends what a [`Mishap`] has struck, as if Raft had refused it. What follows was on its way before
    /// that is known. True if there was any.
    fn refuse_struck(&self) -> bool {
        let (term, struck) = {
            let mut state = self.lock();
            (state.term, std::mem::take(&mut state.struck))
        };
        let is_struck = !struck.is_empty();
        for seq in struck {
            let refused = ForwardToLeader { leader_id: None, leader_node: None, reason: ForwardReason::LeaseExpired };
            self.failed(term, seq, &ClientWriteError::ForwardToLeader(refused));
        }
        is_struck
    }

    /// Holds new proposals back and waits until those in flight have their answers, so that
    /// leadership can be handed over with nothing in doubt: what waits then is surely not appended.
    pub(crate) async fn hush(self: &Arc<Self>) -> Hush {
        self.lock().is_hushed = true;
        let hush = Hush(Arc::clone(self));
        loop {
            let settled = self.settled.notified();
            tokio::pin!(settled);
            settled.as_mut().enable();
            if self.lock().in_flight.is_empty() {
                return hush;
            }
            settled.await;
        }
    }

    /// Submits waiting proposals again, for ever.
    pub(crate) async fn run(self: Arc<Self>, raft: Raft) {
        loop {
            self.refused.notified().await;
            while self.lock().is_behind() {
                tokio::time::sleep(RETRY_INTERVAL).await;
                if self.refuse_struck() {
                    if self.lock().has_gap() && Mishap::DeposedWithGap.strikes() {
                        depose(&raft).await;
                    }
                    tokio::time::sleep(Mishap::RefusedForAMoment.lasts()).await;
                }
                self.retry(&raft);
            }
        }
    }

    fn retry(self: &Arc<Self>, raft: &Raft) {
        let mut state = self.lock();
        let Some((&first, _)) = state.waiting.first_key_value() else { return };
        if state.is_hushed {
            return;
        }
        // What was sent behind the first refused one is either refused, too, or commits
        // as a no-op. Only then is it known what has to be sent again.
        if state.in_flight.range(first..).next().is_some() {
            return;
        }
        for (seq, waiting) in std::mem::take(&mut state.waiting) {
            if state.waiting.is_empty() {
                if self.send(&mut state, raft, seq, waiting).is_err() {
                    // Raft stopped: whoever watches the role ends the term.
                    tracing::debug!(seq, "Raft stopped while proposals waited");
                }
            } else {
                state.waiting.insert(seq, waiting);
            }
        }
    }

    /// The sequence number that the next proposal of `term` must carry, once every earlier
    /// one has its answer.
    pub(crate) async fn next_seq(&self, term: Term) -> Option<u64> {
        loop {
            let settled = self.settled.notified();
            tokio::pin!(settled);
            settled.as_mut().enable();
            {
                let state = self.lock();
                if state.term < term {
                    return Some(1);
                }
                if state.term > term || state.over {
                    return None;
                }
                if state.held.is_empty() && state.in_flight.is_empty() && state.waiting.is_empty() {
                    return Some(state.accepted + 1);
                }
            }
            settled.await;
        }
    }

    /// This node leads `term` no longer.
    pub(crate) fn end_before(&self, term: Term, leader: Option<NodeId>) {
        let mut state = self.lock();
        if state.term < term && !state.over {
            state.end(leader);
            self.settled.notify_waiters();
        }
    }

    pub(crate) fn end(&self, leader: Option<NodeId>) {
        self.lock().end(leader);
        self.settled.notify_waiters();
    }

    /// The highest index known to be committed here.
    pub(crate) fn committed_index(&self) -> u64 {
        self.lock().committed_index
    }

    fn committed(&self, term: Term, seq: u64, at: LogId) {
        let mut state = self.lock();
        state.committed_index = state.committed_index.max(at.index);
        if state.term != term {
            return;
        }
        let Some(waiting) = self.answered(&mut state, seq) else { return };
        if seq == state.committed + 1 {
            state.committed = seq;
            drop(waiting.reply.send(Ok(Proposed { index: at.index })));
        } else {
            state.waiting.insert(seq, waiting);
            self.refused.notify_one();
        }
    }

    /// See [`base::Planted::AckBeforeQuorum`]. The proposal stays in flight, and its commit is told to nobody.
    pub(crate) fn plant_ack(&self, entry: &Entry) {
        let Payload::Normal(command) = &entry.payload else { return };
        let mut state = self.lock();
        // Those behind one that was refused are appended in vain, and come again.
        let unanswered =
            if state.is_behind() { None } else { state.in_flight.values_mut().find(|sent| sent.command == *command) };
        if let Some(waiting) = unanswered {
            let reply = std::mem::replace(&mut waiting.reply, oneshot::channel().0);
            drop(reply.send(Ok(Proposed { index: entry.log_id.index })));
            // Readers wait for it. Else they would miss it in every run, and not only where it is lost.
            state.committed_index = entry.log_id.index;
        }
    }

    fn failed(&self, term: Term, seq: u64, error: &ClientWriteError<TypeConfig>) {
        let mut state = self.lock();
        if state.term != term {
            return;
        }
        let Some(waiting) = self.answered(&mut state, seq) else { return };
        let reply = match error {
            ClientWriteError::ForwardToLeader(forward) if forward.reason == ForwardReason::NotLeader => {
                ProposeError::NotLeader(term, forward.leader_id.map(replica::node))
            }
            ClientWriteError::ForwardToLeader(_) => {
                Reached::ProposalWaited.note();
                state.waiting.insert(seq, waiting);
                self.refused.notify_one();
                return;
            }
            _ => ProposeError::Unknown("the log entry was discarded"),
        };
        drop(waiting.reply.send(Err(reply)));
    }
}

/// See [`Mishap::DeposedWithGap`].
async fn depose(raft: &Raft) {
    let metrics = raft.metrics().borrow_watched().clone();
    let successor = metrics.membership_config.voter_ids().find(|voter| *voter != metrics.id);
    if let Some(successor) = successor {
        // One that has stopped leads no more either.
        raft.trigger().transfer_leader(successor).await.ok();
    }
}

/// Openraft's end of one submitted proposal. When the core stops it is just dropped; the
/// end of the term answers for it.
struct Ticket {
    pipeline: Arc<Pipeline>,
    term: Term,
    seq: u64,
}

impl Outcome<ClientWriteResult<TypeConfig>> for Ticket {
    fn committed(&mut self, log_id: LogId) {
        self.pipeline.committed(self.term, self.seq, log_id);
    }

    fn completed(self: Box<Self>, result: ClientWriteResult<TypeConfig>) {
        match result {
            Ok(response) => self.pipeline.committed(self.term, self.seq, response.log_id),
            Err(error) => self.pipeline.failed(self.term, self.seq, &error),
        }
    }
}

#[cfg(test)]
impl Pipeline {
    /// Submits three proposals from `first` on, as if Raft had refused the first of them
    /// and taken the other two.
    pub(crate) fn submit_refusing(
        self: &Arc<Self>,
        raft: &Raft,
        first: u64,
        command: impl Fn(u64) -> Command,
    ) -> Vec<oneshot::Receiver<Reply>> {
        let mut state = self.lock();
        let mut replies = Vec::new();
        for seq in first..first + 3 {
            let (reply, result) = oneshot::channel();
            let waiting = Waiting { command: command(seq), reply, claim: None };
            if seq == first {
                state.waiting.insert(seq, waiting);
                self.refused.notify_one();
            } else {
                self.send(&mut state, raft, seq, waiting).expect("Raft runs");
            }
            state.accepted = seq;
            replies.push(result);
        }
        replies
    }
}
