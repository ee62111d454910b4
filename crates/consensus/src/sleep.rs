//! Groups without work sleep: no timers, no heartbeats, no CPU, on any of their nodes.
//!
//! ```text
//!          idle ─▶ leader stops its clock, asks all replicas: same log, all applied?
//! awake ─────────────────────────────────────────────▶ asleep      all say yes
//!   ▲  ◀──────────────────────────────────────────────── │         one does not, or is away
//!   └── work; any message of the group; a change of role ┘
//! ```
//! The group's clock stands meanwhile, so that nothing runs out and waking up costs no
//! message. A follower that sleeps relies on its leader as a whole node: it asks that node
//! once in a while, for all groups together, whether it still leads them. When it does not, or
//! is dead, the follower wakes up *late*: its lease is over, and it may elect.
//!
//! Safety: a sleeping follower gives no vote, except to its leader, which by asking leads no
//! more. A leader that wakes up trusts no acknowledgement from before its sleep.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use base::Reached;
use futures_util::future::join_all;
use openraft::ServerState;
use openraft::rt::WatchReceiver;
use prost::Message;
use storage::GroupId;
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::clock::Clock;
use crate::codec::{self, proto};
use crate::gather::{Gatherer, NODE};
use crate::handler::Receiver;
use crate::types::{LogId, Raft, Vote};
use crate::{ReplicaId, Transport, TransportError};

/// How often idle groups are looked for, and leaders asked whether they lead.
const ROUND: Duration = Duration::from_secs(1);
/// Heartbeats that are on the way when a leader stops would wake its followers again.
const SETTLE: Duration = Duration::from_millis(100);
/// Rounds without an answer after which a leader's node is taken for dead. Who watches nodes
/// more closely says so earlier, see [`crate::Group::leader_died`].
const SILENT_ROUNDS: u32 = 2;

/// Whom a sleeping replica relies on: itself, when it leads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Trust {
    pub(crate) leader: u64,
    pub(crate) term: u64,
}

/// The sleep of one replica, and its election timer.
pub(crate) struct Sleeper {
    raft: Raft,
    pub(crate) clock: Arc<Clock>,
    /// How far a clock jumps that wakes up late.
    lease: Duration,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    asleep: Option<Trust>,
    /// Whoever works with the group right now.
    holds: u32,
    /// Rounds since somebody did.
    idle_rounds: u32,
    /// See [`crate::candidacy`].
    may_campaign: bool,
}

/// Keeps a replica awake.
pub(crate) struct Awake<'a>(&'a Sleeper);

impl Drop for Awake<'_> {
    fn drop(&mut self) {
        self.0.state().holds -= 1;
    }
}

impl Sleeper {
    pub(crate) fn new(raft: Raft, clock: Arc<Clock>, lease: Duration) -> Arc<Self> {
        Arc::new(Self { raft, clock, lease, state: Mutex::default() })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic while held")
    }

    /// Wakes the replica up, as if no time had passed, and keeps it awake.
    pub(crate) fn hold(&self) -> Awake<'_> {
        let mut state = self.state();
        state.holds += 1;
        state.idle_rounds = 0;
        self.rouse(&mut state, Duration::ZERO);
        Awake(self)
    }

    pub(crate) fn wake(&self) {
        self.rouse(&mut self.state(), Duration::ZERO);
    }

    /// Wakes the replica up if it relies on `leader`, whose lease is over.
    pub(crate) fn wake_late(&self, leader: u64) {
        let mut state = self.state();
        if state.asleep.is_some_and(|trust| trust.leader == leader) {
            Reached::LeaderDiedAsleep.note();
            self.rouse(&mut state, self.lease);
        }
    }

    /// From now on it has an election timer whenever it is awake.
    pub(crate) fn allow_campaigns(&self) {
        let mut state = self.state();
        state.may_campaign = true;
        self.set_timer(&state);
    }

    /// The timer waits in real time: it would fire again and again while the clock stands, and too late when that jumps.
    fn set_timer(&self, state: &State) {
        self.raft.runtime_config().elect(state.may_campaign && state.asleep.is_none());
    }

    fn rouse(&self, state: &mut State, skipped: Duration) {
        if state.asleep.take().is_some() {
            self.clock.start(skipped);
            self.set_timer(state);
        }
    }

    pub(crate) fn trust(&self) -> Option<Trust> {
        self.state().asleep
    }

    /// Whether it fell asleep.
    fn fall_asleep(&self, trust: Trust) -> bool {
        let mut state = self.state();
        if state.holds > 0 || state.asleep.is_some() {
            return false;
        }
        state.asleep = Some(trust);
        self.set_timer(&state);
        self.clock.stop();
        true
    }

    /// Counts one more round without work.
    fn idle_rounds(&self) -> u32 {
        let mut state = self.state();
        if state.holds > 0 {
            state.idle_rounds = 0;
        }
        state.idle_rounds += 1;
        state.idle_rounds
    }
}

/// Where a replica's log ends, told in turn with everything else that Raft's core does.
struct Tail {
    vote: Vote,
    last: Option<LogId>,
}

impl Receiver {
    /// The end of the log, if all of it is committed and applied.
    async fn settled_tail(&self) -> Option<Tail> {
        let told = self.raft.with_raft_state(|state| {
            let (vote, last) = (*state.vote_ref(), state.log_ids.last().copied());
            (state.local_committed().copied() == last).then_some(Tail { vote, last })
        });
        let tail = told.await.ok()??;
        (self.store.applied.borrow().log_id == tail.last).then_some(tail)
    }

    /// A leader asks this replica to sleep. The answer is no when there is anything left to do.
    pub(crate) async fn sleep(&self, vote: Vote, last: Option<LogId>) -> bool {
        let leader = Trust { leader: vote.leader_id.voted_for, term: vote.leader_id.term };
        if !self.sleeper.fall_asleep(leader) {
            return false;
        }
        // What comes in from now on wakes it up; this tells what came before.
        let agrees = self.settled_tail().await.is_some_and(|tail| tail.vote == vote && tail.last == last);
        if !agrees {
            self.sleeper.wake();
        }
        agrees
    }

    /// Has the whole group fall asleep if this replica leads it and nothing is left to do. Who handed over, and to
    /// nobody, is heard no more, and could not wake the others.
    async fn retire(&self, gatherer: &Gatherer) {
        if !self.is_heard() {
            return;
        }
        let (vote, others) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            let others = metrics.membership_config.nodes().map(|(node, ())| *node).filter(|node| *node != metrics.id);
            let others: Vec<u64> = others.collect();
            if metrics.state != ServerState::Leader || !metrics.vote.committed || others.is_empty() {
                return;
            }
            (metrics.vote, others)
        };
        if !self.sleeper.fall_asleep(Trust { leader: vote.leader_id.voted_for, term: vote.leader_id.term }) {
            return;
        }
        sleep(SETTLE).await;
        let Some(tail) = self.settled_tail().await.filter(|tail| tail.vote == vote) else {
            return self.sleeper.wake();
        };
        self.store.purges.note_followers(&self.raft.metrics().borrow_watched());
        let kind = proto::request::Kind::Sleep(proto::SleepRequest {
            vote: Some(vote.into()),
            last_log_id: tail.last.map(Into::into),
            keep_from: self.store.purges.keep_from(),
        });
        let answers = others.iter().map(|id| {
            let ReplicaId { node, generation } = ReplicaId::of_raft(*id);
            let request = codec::encode(&proto::Request { kind: Some(kind.clone()), generation });
            gatherer.call(node, self.store.group, request)
        });
        if !join_all(answers).await.iter().all(is_asleep) {
            self.sleeper.wake();
        }
    }

    fn leads(&self, term: u64) -> bool {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.state == ServerState::Leader && metrics.vote.committed && metrics.vote.leader_id.term == term
    }
}

fn is_asleep(answer: &Result<bytes::Bytes, TransportError>) -> bool {
    let response = answer.as_ref().ok().and_then(|answer| proto::Response::decode(answer.clone()).ok());
    matches!(
        response.and_then(|response| response.kind),
        Some(proto::response::Kind::Sleep(proto::SleepResponse { asleep: true }))
    )
}

/// Answers a node whose followers sleep: which of the groups are led here no more?
pub(crate) fn lost(
    request: &proto::TrustRequest,
    receiver: impl Fn(GroupId) -> Option<Arc<Receiver>>,
) -> proto::TrustResponse {
    let lost = request.led.iter().filter(|led| !receiver(led.group).is_some_and(|group| group.leads(led.term)));
    proto::TrustResponse { lost: lost.map(|led| led.group).collect() }
}

/// Puts idle groups to sleep, and asks after the leaders of those that do, until there are no
/// `replicas` any more.
pub(crate) async fn watch_over(
    replicas: impl Fn() -> Option<Vec<Arc<Receiver>>>,
    transport: Arc<dyn Transport>,
    gatherer: Arc<Gatherer>,
    sleep_after: Duration,
) {
    let rounds_max = u32::try_from(sleep_after.as_millis().div_ceil(ROUND.as_millis())).unwrap_or(u32::MAX);
    let mut silent: BTreeMap<u64, u32> = BTreeMap::new();
    let mut rounds = interval(ROUND);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        rounds.tick().await;
        let Some(replicas) = replicas() else { return };
        let mut relied: BTreeMap<u64, Vec<(Trust, &Arc<Receiver>)>> = BTreeMap::new();
        let mut idle = Vec::new();
        for replica in &replicas {
            match replica.sleeper.trust() {
                Some(trust) => relied.entry(trust.leader).or_default().push((trust, replica)),
                // One more than asked for: the first may have been a short one.
                None if replica.sleeper.idle_rounds() > rounds_max => idle.push(replica),
                None => {}
            }
        }
        silent.retain(|leader, _| relied.contains_key(leader));
        let asked = relied.into_iter().filter(|(leader, followers)| *leader != followers[0].1.node);
        let asked = asked.map(|(leader, followers)| {
            let transport = &transport;
            async move { (leader, ask(&**transport, leader, &followers).await, followers) }
        });
        let (answers, _) =
            tokio::join!(join_all(asked), join_all(idle.iter().map(|replica| replica.retire(&gatherer))));
        for (leader, lost, followers) in answers {
            let count = silent.entry(leader).or_default();
            *count = if lost.is_some() { 0 } else { *count + 1 };
            let is_dead = *count >= SILENT_ROUNDS;
            for (_, follower) in followers {
                if is_dead || lost.as_ref().is_some_and(|lost| lost.contains(&follower.store.group)) {
                    tracing::debug!(group = follower.store.group, leader, "the leader is gone, the group wakes up");
                    follower.sleeper.wake_late(leader);
                }
            }
        }
    }
}

/// The groups that `leader` leads no more; `None` without an answer.
async fn ask(transport: &dyn Transport, leader: u64, followers: &[(Trust, &Arc<Receiver>)]) -> Option<Vec<GroupId>> {
    let led = followers
        .iter()
        .map(|(trust, follower)| proto::trust_request::Led { group: follower.store.group, term: trust.term });
    let kind = proto::request::Kind::Trust(proto::TrustRequest { led: led.collect() });
    let request = codec::encode(&proto::Request { kind: Some(kind), ..Default::default() });
    let answer = transport.call(ReplicaId::of_raft(leader).node, NODE, request, ROUND).await.ok()?;
    match proto::Response::decode(answer).ok()?.kind? {
        proto::response::Kind::Trust(response) => Some(response.lost),
        _ => None,
    }
}
