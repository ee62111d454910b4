//! Who lives, found out by asking: SWIM among the nodes that group 0 names. Pure: messages
//! and time come in, messages go out.
//!
//! ```text
//!        ping           no answer 0.2 s          nobody heard it 0.4 s        silent 1 s
//! live ───────▶ asked ───────────────▶ doubted ───────────────────▶ suspected ─────────▶ dead
//!  ▲              │ answer              │ another node vouches        │                    │
//!  └──────────────┴─────────────────────┴─────────────────────────────┴────────────────────┘
//!                                             it hears of the suspicion, and says more of itself
//! ```
//! Each node asks one other in turn, so that what it sends does not depend on how many there
//! are. What nodes say of themselves, and who is suspected, travels with these messages; that
//! somebody is dead does not: each node waits for itself, and whoever was cut off for long
//! cannot talk the others into it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::internal::{Gossip as Message, GossipKind, Rumour};
use base::{Entropy, NodeId};
use storage::SpaceLevel;
use tokio::time::Instant;

use crate::room::{self, Said};
use crate::{DiskShortage, liveness::View};

/// How often each node asks one other.
pub(crate) const INTERVAL: Duration = Duration::from_millis(100);
/// Then others are asked to ask it.
const DOUBT_AFTER: Duration = Duration::from_millis(200);
/// Then everybody hears of it.
const SUSPECT_AFTER: Duration = Duration::from_millis(400);
/// How long nobody must have heard of a node until it is dead.
pub(crate) const DEAD_AFTER: Duration = Duration::from_secs(1);
/// What counts of a silence that others tell of: the rest is for the suspected to answer.
const HEARSAY_MAX: Duration = Duration::from_millis(500);
/// A process that died closes its sockets. What is left until it is dead is just longer
/// than a leader's lease, so that an election after it is not refused.
const LOST_CREDIT: Duration = Duration::from_millis(200);
/// How many are asked to ask another one, and how many hear news at once.
const FANOUT: usize = 3;
/// Nodes that did not answer and are asked again each time.
const DOUBTED_MAX: usize = 3;
/// What one message carries: news, and of what is old a little, so that everybody hears of
/// everything in the end.
const NEWS_MAX: usize = 16;
const REMINDERS: usize = 4;
/// Old is old: from there on the turn decides.
const TELLINGS_MAX: u32 = 64;
/// A process that has just started is told of all others at once, if they are not more.
const RUMOURS_MAX: usize = 512;
/// Requests to vouch for somebody that wait for an answer.
const FAVOURS_MAX: usize = 64;
/// Nodes that live and do not answer this one, as it tells others.
const UNREACHABLE_MAX: usize = 16;
/// Messages that wait to be sent; more are lost, as any may be.
const OUTBOX_MAX: usize = 1024;
/// Peers of protocol version 2 only beat: every 0.1 s.
const MUTE_DEAD_AFTER: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Gossip {
    this: NodeId,
    /// What this node says of itself.
    own: Rumour,
    peers: BTreeMap<NodeId, Peer>,
    /// Who is still to be asked in this round.
    round: Vec<NodeId>,
    favours: Vec<Favour>,
    outbox: Vec<(NodeId, Message)>,
    ticked: Option<Instant>,
    /// Counts what was told of others.
    told: u64,
}

#[derive(Debug, Default)]
struct Peer {
    /// The newest that it said of itself, whoever told it.
    said: Option<Rumour>,
    /// Since when nobody has heard of it; none while nobody suspects it.
    silent_since: Option<Instant>,
    is_dead: bool,
    /// The first question that it has not answered.
    asked: Option<Instant>,
    others_asked: Option<Instant>,
    /// The last sign of life, by whatever way.
    heard: Option<Instant>,
    /// The last that came from itself.
    heard_itself: Option<Instant>,
    /// It lives, and does not answer this node.
    is_cut: bool,
    /// Speaks version 2 of the protocol, which has beats and no gossip.
    is_mute: bool,
    tellings: u32,
    told_at: u64,
}

/// `asker` wants to know whether `target` lives.
#[derive(Debug)]
struct Favour {
    asker: NodeId,
    target: NodeId,
    until: Instant,
}

impl Peer {
    fn is_live(&self) -> bool {
        self.said.is_some() && !self.is_dead
    }

    fn learn(&mut self, said: Rumour) {
        self.said = Some(Rumour { silent_millis: None, ..said });
        self.tellings = 0;
    }

    fn rumour(&self, now: Instant) -> Rumour {
        let millis = |since| u32::try_from(now.saturating_duration_since(since).as_millis()).unwrap_or(u32::MAX);
        Rumour { silent_millis: self.silent_since.map(millis), ..self.said.clone().unwrap_or_default() }
    }
}

/// What is newer of two things that a node said: a store counts its starts.
const fn age(rumour: &Rumour) -> (u64, u64) {
    (rumour.start, rumour.version)
}

impl Gossip {
    /// `start` and `incarnation` are those of the hello.
    pub(crate) fn new(this: NodeId, start: u64, incarnation: u64) -> Self {
        let own = Rumour { node_id: this.0, start, incarnation, version: 1, ..Rumour::default() };
        let (peers, round, favours, outbox) = Default::default();
        Self { this, own, peers, round, favours, outbox, ticked: None, told: 0 }
    }

    /// The nodes that there are now, this one left out.
    pub(crate) fn follow(&mut self, nodes: &BTreeSet<NodeId>) {
        self.peers.retain(|node, _| nodes.contains(node));
        for &node in nodes {
            self.peers.entry(node).or_default();
        }
    }

    /// Changes what this node says of itself, and tells some others at once.
    pub(crate) fn say(&mut self, now: Instant, change: impl FnOnce(&mut Rumour)) {
        let before = self.own.clone();
        change(&mut self.own);
        if self.own == before {
            return;
        }
        self.own.version += 1;
        let live = self.peers.iter().filter(|(_, peer)| peer.is_live() && !peer.is_mute).map(|(&node, _)| node);
        // Another part of them each time.
        let (live, skip) = (live.collect::<Vec<_>>(), usize::try_from(self.own.version).unwrap_or(0));
        for &node in live.iter().cycle().skip(skip % live.len().max(1)).take(FANOUT.min(live.len())) {
            self.send(node, GossipKind::Ping, None, now);
        }
    }

    /// Asks whose turn it is, and who did not answer. Returns who died since the last time.
    pub(crate) fn tick(&mut self, now: Instant, entropy: &dyn Entropy) -> Vec<NodeId> {
        self.forgive_own_absence(now);
        let mut ask: Vec<NodeId> = self.next(entropy).into_iter().collect();
        let doubted = self.peers.iter().filter(|(node, peer)| peer.asked.is_some() && !ask.contains(node));
        let doubted: Vec<NodeId> = doubted.map(|(&node, _)| node).take(DOUBTED_MAX).collect();
        ask.extend(doubted);
        for node in ask {
            self.ask(node, now);
        }
        let (mut died, mut doubts) = (Vec::new(), Vec::new());
        for (&node, peer) in &mut self.peers {
            if let Some(asked) = peer.asked {
                let silent_since = peer.heard.map_or(asked, |heard| heard.max(asked));
                let silence = now.saturating_duration_since(silent_since);
                let is_due = peer.others_asked.is_none_or(|at| now.saturating_duration_since(at) >= DOUBT_AFTER);
                if now.saturating_duration_since(asked) >= DOUBT_AFTER && is_due {
                    peer.others_asked = Some(now);
                    doubts.push(node);
                }
                if silence >= SUSPECT_AFTER && peer.silent_since.is_none() {
                    peer.silent_since = Some(silent_since);
                    peer.tellings = 0;
                }
                // One that is busy answers late, and is heard all the same.
                let heard = peer.heard_itself.map_or(asked, |heard| heard.max(asked));
                peer.is_cut = now.saturating_duration_since(heard) >= DEAD_AFTER;
            }
            if peer.is_mute && peer.heard.is_none_or(|heard| now.saturating_duration_since(heard) >= MUTE_DEAD_AFTER) {
                peer.silent_since.get_or_insert(now - DEAD_AFTER);
            }
            let is_silent = peer.silent_since.is_some_and(|since| now.saturating_duration_since(since) >= DEAD_AFTER);
            if is_silent && peer.is_live() {
                peer.is_dead = true;
                (peer.asked, peer.others_asked, peer.is_cut) = (None, None, false);
                died.push(node);
            }
        }
        for target in doubts {
            for helper in self.helpers(target, entropy) {
                self.send(helper, GossipKind::Ask, Some(target), now);
            }
        }
        self.favours.retain(|favour| favour.until > now);
        self.tell_of_cuts(now);
        died
    }

    /// A peer has said something. It speaks for itself; of others it tells rumours.
    pub(crate) fn hear(&mut self, from: NodeId, message: Message, now: Instant) {
        let kind = message.kind();
        let known = self.peers.get(&from).and_then(|peer| peer.said.as_ref()).map(|said| said.incarnation);
        let is_newcomer = message.rumours.first().is_some_and(|own| Some(own.incarnation) != known);
        for rumour in message.rumours.into_iter().take(RUMOURS_MAX) {
            self.learn(rumour, now);
        }
        self.heard(from, now);
        let target = NodeId(message.target);
        match kind {
            GossipKind::Ping if is_newcomer => self.send_up_to(RUMOURS_MAX, from, GossipKind::Ack, None, now),
            GossipKind::Ping => self.send(from, GossipKind::Ack, None, now),
            GossipKind::Ack => self.answered(from, now),
            GossipKind::Ask if self.peers.contains_key(&target) && self.favours.len() < FAVOURS_MAX => {
                self.favours.push(Favour { asker: from, target, until: now + DEAD_AFTER });
                self.ask(target, now);
            }
            GossipKind::Vouch => {
                if let Some(peer) = self.peers.get_mut(&target) {
                    peer.heard = peer.heard.max(Some(now));
                }
            }
            // Of a later version, or about somebody unknown.
            GossipKind::Ask | GossipKind::Unspecified => {}
        }
    }

    /// Bytes have arrived from the node: it lives, whether it answers or not.
    pub(crate) fn heard(&mut self, node: NodeId, at: Instant) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.heard = peer.heard.max(Some(at));
            peer.heard_itself = peer.heard_itself.max(Some(at));
        }
    }

    /// There is a stream to the node.
    pub(crate) fn connected(&mut self, node: NodeId, now: Instant) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.is_mute = false;
        }
        self.ask(node, now);
    }

    /// The stream to the node broke, as it does when a process ends.
    pub(crate) fn disconnected(&mut self, node: NodeId, now: Instant) {
        let Some(peer) = self.peers.get_mut(&node).filter(|peer| peer.is_live()) else { return };
        peer.silent_since.get_or_insert(now - LOST_CREDIT);
        peer.tellings = 0;
        self.ask(node, now);
    }

    /// A peer of protocol version 2 says that it lives.
    pub(crate) fn beat(&mut self, node: NodeId, said: Rumour, now: Instant) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        *peer = Peer { said: Some(said), heard: Some(now), is_mute: true, ..Peer::default() };
    }

    pub(crate) fn take_outbox(&mut self) -> Vec<(NodeId, Message)> {
        std::mem::take(&mut self.outbox)
    }

    pub(crate) fn has_mail(&self) -> bool {
        !self.outbox.is_empty()
    }

    pub(crate) const fn own(&self) -> &Rumour {
        &self.own
    }

    /// Since when the node owes this one an answer.
    pub(crate) fn asked(&self, node: NodeId) -> Option<Instant> {
        self.peers.get(&node)?.asked
    }

    pub(crate) fn view(&self) -> View {
        let peers = self.peers.iter().filter(|(_, peer)| peer.is_live());
        let peers = peers.filter_map(|(&node, peer)| Some((node, peer.said.as_ref()?)));
        let living: BTreeMap<NodeId, &Rumour> = peers.chain([(self.this, &self.own)]).collect();
        // Both ends of each cut, whichever side has noticed it.
        let mut cut = BTreeSet::new();
        for (&node, said) in &living {
            for other in said.unreachable.iter().map(|&other| NodeId(other)).filter(|other| living.contains_key(other))
            {
                cut.extend([node, other]);
            }
        }
        // What belongs to a node must be reachable for all.
        let is_eligible =
            |node: &NodeId, said: &Rumour| !said.draining && level(said) < SpaceLevel::Critical && !cut.contains(node);
        View {
            live: living.keys().copied().filter(|&node| self.reaches(node)).collect(),
            eligible: living.iter().filter(|(node, said)| is_eligible(node, said)).map(|(&node, _)| node).collect(),
            processes: living.values().map(|said| said.incarnation).collect(),
        }
    }

    /// Whether neither side misses the other.
    fn reaches(&self, node: NodeId) -> bool {
        let misses_this = |said: &Rumour| said.unreachable.contains(&self.this.0);
        self.peers.get(&node).is_none_or(|peer| !peer.is_cut && !peer.said.as_ref().is_some_and(misses_this))
    }

    /// The others that can be counted on, ordered by id: they live, stay, and have a disk that takes writes.
    pub(crate) fn sound(&self) -> Vec<NodeId> {
        let is_sound = |said: &Rumour| !said.draining && !said.stalled && level(said) < SpaceLevel::Critical;
        let live = self.peers.iter().filter(|&(&node, peer)| peer.is_live() && self.reaches(node));
        live.filter(|(_, peer)| peer.said.as_ref().is_some_and(is_sound)).map(|(&node, _)| node).collect()
    }

    /// The shortage of all nodes together.
    pub(crate) fn cluster_shortage(&self) -> Said {
        let live = self.peers.values().filter(|peer| peer.is_live()).filter_map(|peer| peer.said.as_ref());
        room::of_cluster(live.chain([&self.own]).map(shortage).collect(), self.peers.len() + 1)
    }

    pub(crate) fn own_shortage(&self) -> Said {
        shortage(&self.own)
    }

    /// What passed while this process did not run was nobody's silence.
    fn forgive_own_absence(&mut self, now: Instant) {
        let last = self.ticked.replace(now).unwrap_or(now);
        let absence = now.saturating_duration_since(last).saturating_sub(INTERVAL * 2);
        if absence.is_zero() {
            return;
        }
        for peer in self.peers.values_mut().filter(|peer| !peer.is_dead) {
            for since in [&mut peer.asked, &mut peer.silent_since].into_iter().flatten() {
                *since = (*since + absence).min(now);
            }
        }
    }

    /// Everybody has a turn before anybody has two.
    fn next(&mut self, entropy: &dyn Entropy) -> Option<NodeId> {
        if self.round.is_empty() {
            self.round = self.peers.keys().copied().collect();
            for last in (1..self.round.len()).rev() {
                self.round.swap(last, random(entropy, last + 1));
            }
        }
        self.round.pop()
    }

    /// Some that live, and may know more of `target`.
    fn helpers(&self, target: NodeId, entropy: &dyn Entropy) -> Vec<NodeId> {
        let is_helper = |node: NodeId, peer: &Peer| {
            node != target && peer.is_live() && !peer.is_mute && peer.asked.is_none() && peer.silent_since.is_none()
        };
        let live = self.peers.iter().filter(|&(&node, peer)| is_helper(node, peer)).map(|(&node, _)| node);
        let live: Vec<NodeId> = live.collect();
        let skip = random(entropy, live.len().max(1));
        live.iter().copied().cycle().skip(skip).take(FANOUT.min(live.len())).collect()
    }

    fn ask(&mut self, node: NodeId, now: Instant) {
        let Some(peer) = self.peers.get_mut(&node).filter(|peer| !peer.is_mute) else { return };
        if peer.is_live() {
            peer.asked.get_or_insert(now);
        }
        self.send(node, GossipKind::Ping, None, now);
    }

    fn answered(&mut self, node: NodeId, now: Instant) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        (peer.asked, peer.others_asked, peer.is_cut) = (None, None, false);
        let (done, rest) = std::mem::take(&mut self.favours).into_iter().partition(|favour| favour.target == node);
        self.favours = rest;
        for Favour { asker, .. } in done {
            self.send(asker, GossipKind::Vouch, Some(node), now);
        }
        self.tell_of_cuts(now);
    }

    fn learn(&mut self, rumour: Rumour, now: Instant) {
        if rumour.node_id == self.this.0 {
            // Somebody believes that this process is dead.
            if rumour.silent_millis.is_some() && age(&rumour) >= age(&self.own) && rumour.start == self.own.start {
                self.own.version = rumour.version + 1;
            }
            return;
        }
        let Some(peer) = self.peers.get_mut(&NodeId(rumour.node_id)).filter(|peer| !peer.is_mute) else { return };
        let silence = rumour.silent_millis.map(|millis| Duration::from_millis(millis.into()));
        let is_new = peer.said.as_ref().is_none_or(|said| age(&rumour) > age(said));
        match silence {
            // Nothing else was ever heard of it.
            Some(silence) if peer.said.is_none() => {
                peer.is_dead = silence >= DEAD_AFTER;
                peer.silent_since = Some(now - silence.min(if peer.is_dead { DEAD_AFTER } else { HEARSAY_MAX }));
                peer.learn(rumour);
            }
            Some(silence) if is_new || (age(&rumour) == peer.said.as_ref().map_or((0, 0), age)) => {
                if is_new {
                    peer.learn(rumour);
                    peer.silent_since = peer.silent_since.filter(|_| peer.is_dead);
                }
                if peer.silent_since.is_none() {
                    peer.silent_since = Some(now - silence.min(HEARSAY_MAX));
                    peer.tellings = 0;
                }
            }
            None if is_new => {
                peer.learn(rumour);
                (peer.silent_since, peer.is_dead) = (None, false);
                peer.heard = peer.heard.max(Some(now));
            }
            _ => {}
        }
    }

    /// Others learn from it who cannot reach whom.
    fn tell_of_cuts(&mut self, now: Instant) {
        let cut = self.peers.iter().filter(|(_, peer)| peer.is_cut && peer.is_live()).map(|(node, _)| node.0);
        let cut: Vec<u64> = cut.take(UNREACHABLE_MAX).collect();
        self.say(now, |own| own.unreachable = cut);
    }

    fn send(&mut self, to: NodeId, kind: GossipKind, target: Option<NodeId>, now: Instant) {
        let enough = 4 + 3 * (usize::BITS - self.peers.len().leading_zeros());
        let known = self.peers.values().filter(|peer| peer.said.is_some() && !peer.is_mute);
        let news = known.filter(|peer| peer.tellings < enough).count();
        self.send_up_to(news.clamp(REMINDERS, NEWS_MAX), to, kind, target, now);
    }

    fn send_up_to(&mut self, most: usize, to: NodeId, kind: GossipKind, target: Option<NodeId>, now: Instant) {
        if self.outbox.len() >= OUTBOX_MAX {
            return;
        }
        let rumours = self.rumours(most, to, now);
        let target = target.map_or(0, |target| target.0);
        self.outbox.push((to, Message { kind: kind.into(), target, rumours }));
    }

    /// Of this node, of the receiver if it is suspected, then what was told least.
    fn rumours(&mut self, most: usize, to: NodeId, now: Instant) -> Vec<Rumour> {
        let known = self.peers.iter().filter(|(_, peer)| peer.said.is_some() && !peer.is_mute);
        let mut order: Vec<_> = known
            .map(|(&node, peer)| {
                let must_know = node == to && peer.silent_since.is_some();
                (!must_know, peer.tellings, peer.told_at, node)
            })
            .collect();
        order.sort_unstable();
        order.truncate(most);
        let mut rumours = vec![self.own.clone()];
        for (.., node) in order {
            self.told += 1;
            let peer = self.peers.get_mut(&node).expect("it was there just now");
            (peer.tellings, peer.told_at) = ((peer.tellings + 1).min(TELLINGS_MAX), self.told);
            rumours.push(peer.rumour(now));
        }
        rumours
    }
}

fn random(entropy: &dyn Entropy, below: usize) -> usize {
    usize::try_from(entropy.next_u64() % below as u64).unwrap_or(0)
}

fn shortage(said: &Rumour) -> Said {
    said.shortage.clone().map(|shortage| DiskShortage::decode(NodeId(said.node_id), shortage).into())
}

fn level(said: &Rumour) -> SpaceLevel {
    room::level(&shortage(said))
}

#[cfg(test)]
mod tests;
