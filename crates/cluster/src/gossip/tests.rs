//! Many nodes and their network as one loop: who knows what after how long, and what it costs.

use std::collections::BTreeSet;

use api::internal::NodeShortage;
use base::SeededEntropy;

use super::*;

const LATENCY_MAX_MILLIS: u64 = 20;

enum Event {
    Tick(NodeId),
    Arrives { from: NodeId, to: NodeId, message: Message },
}

struct World {
    start: Instant,
    /// Milliseconds since `start`.
    now: u64,
    nodes: BTreeMap<NodeId, Gossip>,
    /// By time, then in the order in which they came to be.
    events: BTreeMap<(u64, u64), Event>,
    numbers: std::ops::RangeFrom<u64>,
    /// What is sent from the one to the other is lost.
    cut: BTreeSet<(u64, u64)>,
    entropy: SeededEntropy,
    sent: BTreeMap<NodeId, u32>,
    /// When who was first dead for whom.
    died: Vec<(u64, NodeId, NodeId)>,
    tick_millis: BTreeMap<u64, u64>,
}

impl World {
    fn new(count: u64, seed: u64) -> Self {
        let ids: BTreeSet<NodeId> = (1..=count).map(NodeId).collect();
        let nodes = ids.iter().map(|&node| {
            let mut gossip = Gossip::new(node, 1, node.0);
            gossip.follow(&ids.iter().copied().filter(|&other| other != node).collect());
            (node, gossip)
        });
        let mut world = Self {
            start: Instant::now() + Duration::from_secs(3600),
            now: 0,
            nodes: nodes.collect(),
            events: BTreeMap::new(),
            numbers: 0..,
            cut: BTreeSet::new(),
            entropy: SeededEntropy::new(seed),
            sent: BTreeMap::new(),
            died: Vec::new(),
            tick_millis: BTreeMap::new(),
        };
        for node in ids {
            let phase = world.entropy.next_u64() % 100;
            world.push(phase, Event::Tick(node));
        }
        world
    }

    fn push(&mut self, at: u64, event: Event) {
        self.events.insert((at, self.numbers.next().unwrap()), event);
    }

    fn at(&self) -> Instant {
        self.start + Duration::from_millis(self.now)
    }

    fn run(&mut self, millis: u64) {
        let end = self.now + millis;
        while let Some(next) = self.events.first_entry().filter(|next| next.key().0 <= end) {
            self.now = next.key().0;
            let event = next.remove();
            let now = self.at();
            let node = match event {
                Event::Tick(node) => {
                    let Some(gossip) = self.nodes.get_mut(&node) else { continue };
                    let died = gossip.tick(now, &self.entropy);
                    self.died.extend(died.into_iter().map(|dead| (self.now, node, dead)));
                    let pause = self.tick_millis.get(&node.0).copied().unwrap_or(100);
                    self.push(self.now + pause, Event::Tick(node));
                    node
                }
                Event::Arrives { from, to, message } => {
                    let Some(gossip) = self.nodes.get_mut(&to) else { continue };
                    gossip.hear(from, message, now);
                    to
                }
            };
            self.post(node);
        }
        self.now = end;
    }

    fn post(&mut self, from: NodeId) {
        for (to, message) in self.nodes.get_mut(&from).unwrap().take_outbox() {
            *self.sent.entry(from).or_default() += 1;
            if !self.cut.contains(&(from.0, to.0)) {
                let latency = 1 + self.entropy.next_u64() % LATENCY_MAX_MILLIS;
                self.push(self.now + latency, Event::Arrives { from, to, message });
            }
        }
    }

    fn say(&mut self, node: u64, change: impl FnOnce(&mut Rumour)) {
        let now = self.at();
        self.nodes.get_mut(&NodeId(node)).unwrap().say(now, change);
        self.post(NodeId(node));
    }

    /// How long until all have the same view, and it is this.
    fn until_all_see(&mut self, is_met: impl Fn(NodeId, &View) -> bool) -> u64 {
        let begin = self.now;
        while !self.nodes.iter().all(|(&node, gossip)| is_met(node, &gossip.view())) {
            assert!(self.now < begin + 60_000, "not within a minute");
            self.run(10);
        }
        self.now - begin
    }

    fn isolate(&mut self, node: u64) {
        for other in self.nodes.keys().filter(|other| other.0 != node) {
            self.cut.extend([(node, other.0), (other.0, node)]);
        }
    }
}

fn ids(ids: impl IntoIterator<Item = u64>) -> Vec<NodeId> {
    ids.into_iter().map(NodeId).collect()
}

#[test]
fn fifty_nodes_agree_within_two_seconds_whatever_happens() {
    for seed in 0..5 {
        let mut world = World::new(50, seed);
        let all = ids(1..=50);
        let meeting = world.until_all_see(|_, view| view.live == all);
        assert!(meeting <= 2000, "met after {meeting} ms");
        world.run(5000);
        assert_eq!(world.died, [], "nobody dies without a reason");
        // The plug is pulled: no socket is closed.
        world.nodes.remove(&NodeId(17));
        let rest = ids((1..=50).filter(|&id| id != 17));
        let funeral = world.until_all_see(|_, view| view.live == rest);
        assert!(funeral <= 2000, "dead for all after {funeral} ms");
        assert!(world.died.iter().all(|(_, _, dead)| *dead == NodeId(17)));
        world.say(3, |own| own.draining = true);
        let news = world.until_all_see(|_, view| !view.eligible.contains(&NodeId(3)) && view.eligible.len() == 48);
        assert!(news <= 1000, "drains for all after {news} ms");
        // It comes back as another process.
        let mut back = Gossip::new(NodeId(17), 2, 1017);
        back.follow(&rest.iter().copied().collect());
        world.nodes.insert(NodeId(17), back);
        world.push(world.now, Event::Tick(NodeId(17)));
        let back = world.until_all_see(|_, view| view.live == all && view.processes.contains(&1017));
        println!("met {meeting} ms, dead {funeral} ms, drains {news} ms, back {back} ms");
        assert!(back <= 2000, "back for all after {back} ms");
    }
}

#[test]
fn what_a_node_sends_does_not_depend_on_how_many_there_are() {
    let [ten, fifty] = [10, 50].map(|count| {
        let mut world = World::new(count, 7);
        world.run(5000);
        world.sent.clear();
        world.run(20_000);
        let most = world.sent.values().max().copied().unwrap();
        (f64::from(world.sent.values().sum::<u32>()) / count as f64 / 20.0, f64::from(most) / 20.0)
    });
    println!("messages per second and node, mean and most: {ten:?} of 10, {fifty:?} of 50");
    // One question and one answer each 0.1 s.
    assert!(ten.0 < 21.0 && fifty.0 < 21.0, "{ten:?} {fifty:?}");
    assert!(ten.1 < 25.0 && fifty.1 < 25.0, "{ten:?} {fifty:?}");
}

#[test]
fn a_one_way_cut_is_seen_by_both_sides_and_nobody_dies_of_it() {
    let mut world = World::new(3, 1);
    world.until_all_see(|_, view| view.live == ids(1..=3));
    world.cut.insert((1, 2));
    let seen = world.until_all_see(|node, view| {
        let live = match node.0 {
            1 => ids([1, 3]),
            2 => ids([2, 3]),
            _ => ids(1..=3),
        };
        // All agree where partitions belong: where everybody can go.
        view.live == live && view.eligible == ids([3])
    });
    assert!(seen <= 2000, "{seen}");
    world.run(30_000);
    assert_eq!(world.died, []);
    world.cut.clear();
    world.until_all_see(|_, view| view.live == ids(1..=3) && view.eligible == ids(1..=3));
}

#[test]
fn a_slow_node_that_answers_is_not_expelled() {
    let mut world = World::new(5, 2);
    // It looks at its messages at once, and at its clock rarely.
    world.tick_millis.insert(4, 3000);
    world.until_all_see(|_, view| view.live == ids(1..=5));
    world.run(60_000);
    assert_eq!(world.died, []);
}

#[test]
fn who_was_cut_off_for_long_talks_nobody_else_to_death() {
    for seed in 0..20 {
        let mut world = World::new(5, seed);
        world.until_all_see(|_, view| view.live == ids(1..=5));
        world.isolate(5);
        world.until_all_see(|node, view| view.live == if node.0 == 5 { ids([5]) } else { ids(1..=4) });
        // What is said meanwhile is not lost for it.
        world.say(1, |own| own.draining = true);
        world.run(30_000);
        world.died.clear();
        world.cut.clear();
        let healed = world.until_all_see(|_, view| view.live == ids(1..=5) && view.eligible == ids(2..=5));
        assert!(healed <= 3000, "{healed}");
        assert_eq!(world.died, []);
    }
}

#[test]
fn a_process_that_ends_is_dead_soon_and_a_broken_stream_kills_nobody() {
    let mut world = World::new(3, 3);
    world.until_all_see(|_, view| view.live == ids(1..=3));
    let now = world.at();
    world.nodes.get_mut(&NodeId(1)).unwrap().disconnected(NodeId(2), now);
    world.post(NodeId(1));
    world.run(5000);
    assert_eq!(world.died, []);
    world.nodes.remove(&NodeId(2));
    let now = world.at();
    for node in [1, 3] {
        world.nodes.get_mut(&NodeId(node)).unwrap().disconnected(NodeId(2), now);
    }
    let dead = world.until_all_see(|_, view| view.live == ids([1, 3]));
    // Not before the lease of a leader has run out.
    assert!((800..=900).contains(&dead), "{dead}");
}

#[test]
fn a_node_without_room_is_no_place_for_leaders() {
    let mut world = World::new(2, 4);
    world.until_all_see(|_, view| view.eligible == ids(1..=2));
    let shortage = |level| Some(NodeShortage { level, place: "/data".to_owned(), free_bytes: 1, needed_bytes: 2 });
    world.say(1, |own| own.shortage = shortage(1));
    world.run(1000);
    world.until_all_see(|_, view| view.eligible == ids(1..=2));
    assert!(world.nodes.values().all(|gossip| gossip.cluster_shortage().is_some()), "a majority is both");
    assert_eq!(world.nodes[&NodeId(2)].sound(), ids([1]));
    world.say(1, |own| own.shortage = shortage(2));
    world.until_all_see(|_, view| view.eligible == ids([2]) && view.live == ids(1..=2));
    assert_eq!(world.nodes[&NodeId(2)].sound(), []);
    world.say(1, |own| own.shortage = None);
    world.until_all_see(|_, view| view.eligible == ids(1..=2));
}

#[test]
fn a_node_whose_disk_is_stalled_is_not_counted_on_and_keeps_its_partitions() {
    let mut world = World::new(3, 4);
    world.until_all_see(|_, view| view.eligible == ids(1..=3));
    world.say(1, |own| own.stalled = true);
    world.run(1000);
    assert_eq!(world.nodes[&NodeId(2)].sound(), ids([3]));
    assert_eq!(world.nodes[&NodeId(2)].view().eligible, ids(1..=3));
}

#[test]
fn nodes_come_and_go_and_those_of_the_last_version_beat() {
    let (now, entropy) = (Instant::now() + Duration::from_secs(3600), SeededEntropy::new(1));
    let mut gossip = Gossip::new(NodeId(2), 1, 1);
    gossip.follow(&[NodeId(1), NodeId(3)].into());
    let beat = |gossip: &mut Gossip, draining, at| {
        let said = Rumour { node_id: 1, incarnation: 7, draining, ..Rumour::default() };
        gossip.beat(NodeId(1), said, now + Duration::from_millis(at));
    };
    beat(&mut gossip, false, 0);
    assert_eq!(gossip.view().live, ids([1, 2]));
    beat(&mut gossip, true, 100);
    assert_eq!((gossip.view().live, gossip.view().eligible), (ids([1, 2]), ids([2])));
    let tick = |gossip: &mut Gossip, at| gossip.tick(now + Duration::from_millis(at), &entropy);
    for at in (100..1100).step_by(100) {
        assert_eq!(tick(&mut gossip, at), []);
    }
    assert_eq!(tick(&mut gossip, 1100), ids([1]));
    assert!(gossip.take_outbox().iter().all(|(to, _)| *to != NodeId(1)), "it would not understand");
    beat(&mut gossip, false, 1200);
    assert_eq!(gossip.view().eligible, ids([1, 2]));
    gossip.disconnected(NodeId(1), now + Duration::from_millis(1200));
    assert_eq!(tick(&mut gossip, 1300), []);
    for at in (1400..2000).step_by(100) {
        assert_eq!(tick(&mut gossip, at), []);
    }
    assert_eq!(tick(&mut gossip, 2000), ids([1]));
    gossip.follow(&[NodeId(3)].into());
    assert_eq!(gossip.view().live, ids([2]));
}
