//! What breaks, and when. A run's troubles follow from its seed; each is a value of its own that
//! repairs itself, so that a failing run can be tried with fewer of them, and written down.
//!
//! Each seed switches some kinds off, so that the others come more often and in longer rows.

use std::time::Duration;

use clap::ValueEnum;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

/// What can go wrong with a node, or between it and another one. `lasts` is how long, `then` is said
/// with each.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, ValueEnum)]
pub(crate) enum Kind {
    /// The process dies and the machine loses power: unsynced writes are lost or torn. Down for so long.
    PowerCut,
    /// The process is killed, and its machine goes on. Down for so long.
    Kill,
    /// The node is asked to leave, hands over its work and ends. It starts again after so long, ready or not.
    Drain,
    /// The next sync of the disk fails: the node must stop by itself. Whatever it does then must not
    /// matter, until the power is cut; it starts again after `then`.
    FailSync,
    /// The same, but it is started again while its machine goes on, as by a supervisor. After `then` more its power is cut
    /// for a moment.
    FailSyncAndRestart,
    /// As the last, with one of the next syncs of the state, if that is in files.
    FailStateSync,
    /// One of the last two, but the start does not get far: a disk has lost its power after a few writes, and the rest of the
    /// machine after `then`.
    CutStart,
    /// Somebody else takes most of the room on the disk: the node refuses what is new, and stops by
    /// itself should the log find none. After `then` more its power is cut for a moment.
    FillDisk,
    /// Each sync of the disk takes `then`.
    SlowDisk,
    /// No packet passes between two nodes.
    Cut,
    /// Packets pass one way only.
    CutOneWay,
    /// Packets wait.
    Hold,
    /// No packet passes between two nodes every other `then`.
    Flap,
    /// Each packet between two nodes takes up to `then`.
    SlowLink,
    /// A node is cut off from all others, the client's side included.
    Isolate,
    /// A node is cut off from its peers only: clients still reach it, and it may still
    /// believe that it leads.
    Maroon,
    /// A process stands still, as those around it see it: nothing reaches a node, leaves it or gets onto its disk;
    /// then all of it at once. Its own timers go on, which no simulated one can stop.
    Pause,
    /// `other` and a third node do not reach each other for so long, and both want to lead. Then `node`, whose vote
    /// decides, is started anew and may have forgotten whom it trusts, while `other` reaches nobody for `then`.
    Usurp,
    /// The clock of a node is ahead by `then`.
    ClockAhead,
    /// The clock of a node is behind by `then`.
    ClockBehind,
    /// A disk is lost at the worst moment: `other` lags for so long, so that what is acknowledged is
    /// known to two; then `node` comes back with an empty disk, and the third one is away for `then`.
    /// What is empty and what lags are a majority, and know nothing.
    LoseDisk,
    /// The power of a node is cut for so long, and a bit of what it had stored is another one then. Where
    /// that matters, the node must refuse to go on.
    Decay,
    /// Some reads of the state fail. A node must go on, unless it starts or installs a copy, or its log fails, too: then it is started again afterwards.
    FailReads,
}

/// One thing that goes wrong, and right again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Trouble {
    pub(crate) at: Duration,
    pub(crate) kind: Kind,
    pub(crate) node: usize,
    /// Of those that happen between two.
    pub(crate) other: usize,
    pub(crate) lasts: Duration,
    pub(crate) then: Duration,
}

/// One change of the world.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fault {
    PowerCut(usize),
    Kill(usize),
    Drain(usize),
    /// The process starts on what its disk still holds; first it is killed if it still runs.
    Start(usize),
    FailSync(usize),
    FailStateSync(usize),
    /// The one or the other.
    FailSomeSync(usize),
    /// A disk takes a few more writes, and then none until the power is cut.
    Brownout(usize),
    FailReads(usize),
    AllowReads(usize),
    FillDisk(usize),
    FreeDisk(usize),
    /// Nanoseconds; `None`: as the machine was bought.
    SyncLatency(usize, Option<Duration>),
    /// The machine comes back at once with an empty disk in the place of its own. Where
    /// nothing was founded yet, nothing happens: an empty disk is as good as another then.
    Wipe(usize),
    /// A bit changes on a disk.
    Decay(usize),
    Cut(usize, usize),
    CutOneWay(usize, usize),
    Hold(usize, usize),
    /// The same between a node and all others, the client's side included.
    HoldAll(usize),
    Latency(usize, usize, Duration),
    Isolate(usize),
    Maroon(usize),
    /// Milliseconds by which a clock is ahead.
    Clock(usize, i64),
    /// All links work, held packets arrive.
    Heal,
}

/// A fault and the time of the simulation at which it strikes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Strike {
    pub(crate) at: Duration,
    pub(crate) fault: Fault,
}

/// How long troubles begin. After that everything is healed and must complete.
pub(crate) const CHAOS: Duration = Duration::from_secs(20);
/// The most that a packet takes where nothing is wrong.
pub(crate) const LATENCY_MAX: Duration = Duration::from_millis(8);
/// Long enough for elections, short enough for many troubles in a run.
const PAUSE_MILLIS: std::ops::Range<u64> = 150..2_500;
/// When a disk is lost, if one is: late enough to hold something, early enough to be missed.
const LOSE_AT_MILLIS: std::ops::Range<u64> = 3_000..12_000;
/// Another kind than those that are drawn is on in so many runs.
const ON: f64 = 0.7;
/// In so many runs.
const READS_FAIL: f64 = 0.5;

impl Kind {
    /// How often it comes, compared with others.
    const fn weight(self) -> u32 {
        match self {
            Self::PowerCut | Self::Maroon => 4,
            Self::Isolate | Self::Drain | Self::Kill | Self::Usurp => 2,
            Self::LoseDisk | Self::Decay | Self::FailReads => 0,
            _ => 1,
        }
    }

    /// For how long it `lasts`, and the range of `then`. Milliseconds.
    const fn ranges(self) -> (std::ops::Range<u64>, std::ops::Range<u64>) {
        match self {
            Self::PowerCut | Self::Kill | Self::Decay => (20..4_000, 0..1),
            Self::Drain => (200..4_000, 0..1),
            Self::FailSync | Self::FailSyncAndRestart => (100..3_000, 20..4_000),
            // Long enough for a checkpoint, most of the time.
            Self::FailStateSync => (1_000..5_000, 20..4_000),
            Self::CutStart => (1_000..5_000, 20..500),
            Self::FillDisk => (100..3_000, 100..3_000),
            Self::SlowDisk => (500..6_000, 10..300),
            // Longer than a leader's lease, most of the time.
            Self::Cut | Self::CutOneWay | Self::Hold | Self::Isolate | Self::Maroon | Self::Pause => (300..5_000, 0..1),
            Self::Flap => (1_000..6_000, 50..900),
            Self::SlowLink => (500..6_000, 20..400),
            // Long enough to want to lead; a leader that misses somebody for longer hands over to who does not.
            Self::Usurp => (800..1_200, 300..1_500),
            Self::ClockAhead | Self::ClockBehind => (300..8_000, 10..1_500),
            Self::LoseDisk => (1_000..3_000, 1_500..5_000),
            Self::FailReads => (500..8_000, 0..1),
        }
    }

    /// Whether the node does not run, or not for long.
    const fn is_deadly(self) -> bool {
        matches!(
            self,
            Self::PowerCut
                | Self::Kill
                | Self::Drain
                | Self::FailSync
                | Self::FailSyncAndRestart
                | Self::FailStateSync
                | Self::CutStart
                | Self::FillDisk
                | Self::Usurp
                | Self::LoseDisk
                | Self::Decay
        )
    }
}

impl Trouble {
    fn draw(rng: &mut StdRng, at: Duration, kind: Kind, node: usize, other: usize) -> Self {
        let (lasts, then) = kind.ranges();
        let lasts = Duration::from_millis(rng.random_range(lasts));
        Self { at, kind, node, other, lasts, then: Duration::from_millis(rng.random_range(then)) }
    }

    /// When the node is up again.
    fn over_at(&self) -> Duration {
        let then = match self.kind {
            Kind::FailSync
            | Kind::FailSyncAndRestart
            | Kind::FailStateSync
            | Kind::CutStart
            | Kind::FillDisk
            | Kind::LoseDisk => self.then,
            _ => Duration::ZERO,
        };
        self.at + self.lasts + then + MOMENT
    }

    /// `later` comes when it has lasted, and after `then` more the power is cut for a moment.
    fn before_power_cut(&self, first: Fault, later: &[Fault]) -> Vec<(Duration, Fault)> {
        let Self { at, node, lasts, then, .. } = *self;
        let cut = [(at + lasts + then, Fault::PowerCut(node)), (at + lasts + then + MOMENT, Fault::Start(node))];
        [(at, first)].into_iter().chain(later.iter().map(|fault| (at + lasts, *fault))).chain(cut).collect()
    }

    fn strikes(&self) -> Vec<Strike> {
        let Self { at, kind, node, other, lasts, then } = *self;
        let healed_at = (at + lasts).min(CHAOS);
        let linked = |fault| vec![(at, fault), (healed_at, Fault::Heal)];
        let restart = [Fault::Kill(node), Fault::Start(node)];
        let doomed = [Fault::Kill(node), Fault::Brownout(node), Fault::Start(node)];
        let strikes = match kind {
            Kind::PowerCut => vec![(at, Fault::PowerCut(node)), (at + lasts, Fault::Start(node))],
            Kind::Decay => {
                vec![(at, Fault::PowerCut(node)), (at + lasts, Fault::Decay(node)), (at + lasts, Fault::Start(node))]
            }
            Kind::Kill => vec![(at, Fault::Kill(node)), (at + lasts, Fault::Start(node))],
            Kind::Drain => vec![(at, Fault::Drain(node)), (at + lasts, Fault::Start(node))],
            Kind::FailSync => vec![
                (at, Fault::FailSync(node)),
                (at + lasts, Fault::PowerCut(node)),
                (at + lasts + then, Fault::Start(node)),
            ],
            Kind::FailSyncAndRestart => self.before_power_cut(Fault::FailSync(node), &restart),
            Kind::FailStateSync => self.before_power_cut(Fault::FailStateSync(node), &restart),
            Kind::CutStart => self.before_power_cut(Fault::FailSomeSync(node), &doomed),
            Kind::FillDisk => self.before_power_cut(Fault::FillDisk(node), &[Fault::FreeDisk(node)]),
            Kind::SlowDisk => {
                vec![(at, Fault::SyncLatency(node, Some(then))), (healed_at, Fault::SyncLatency(node, None))]
            }
            Kind::FailReads => vec![(at, Fault::FailReads(node)), (healed_at, Fault::AllowReads(node))],
            Kind::Cut => linked(Fault::Cut(node, other)),
            Kind::CutOneWay => linked(Fault::CutOneWay(node, other)),
            Kind::Hold => linked(Fault::Hold(node, other)),
            Kind::Isolate => linked(Fault::Isolate(node)),
            Kind::Maroon => linked(Fault::Maroon(node)),
            Kind::Flap => {
                let turns = (0..).map(|turn| (at + then * turn, turn)).take_while(|(at, _)| *at < healed_at);
                let faults =
                    turns.map(|(at, turn)| (at, if turn % 2 == 0 { Fault::Cut(node, other) } else { Fault::Heal }));
                faults.chain([(healed_at, Fault::Heal)]).collect()
            }
            Kind::SlowLink => {
                vec![(at, Fault::Latency(node, other, then)), (healed_at, Fault::Latency(node, other, LATENCY_MAX))]
            }
            Kind::Pause => vec![
                (at, Fault::HoldAll(node)),
                (at, Fault::SyncLatency(node, Some(healed_at.saturating_sub(at)))),
                (healed_at, Fault::SyncLatency(node, None)),
                (healed_at, Fault::Heal),
            ],
            Kind::Usurp => vec![
                (at, Fault::Cut(other, third(node, other))),
                (healed_at, Fault::Kill(node)),
                (healed_at, Fault::Maroon(other)),
                (healed_at + INSTANT, Fault::Start(node)),
                ((healed_at + then).min(CHAOS), Fault::Heal),
            ],
            Kind::ClockAhead | Kind::ClockBehind => {
                let by = i64::try_from(then.as_millis()).unwrap_or(0);
                let by = if kind == Kind::ClockAhead { by } else { -by };
                vec![(at, Fault::Clock(node, by)), (healed_at, Fault::Clock(node, 0))]
            }
            Kind::LoseDisk => {
                let away = third(node, other);
                vec![
                    (at, Fault::Heal),
                    (at, Fault::Maroon(other)),
                    (at + lasts, Fault::PowerCut(away)),
                    (at + lasts, Fault::Wipe(node)),
                    (at + lasts, Fault::Heal),
                    (at + lasts + then, Fault::Start(away)),
                ]
            }
        };
        strikes.into_iter().map(|(at, fault)| Strike { at, fault }).collect()
    }
}

/// How long a node is down that is only started anew.
const MOMENT: Duration = Duration::from_millis(100);

/// Less than anybody's patience with it.
const INSTANT: Duration = Duration::from_millis(5);

/// A founder that is neither.
fn third(one: usize, other: usize) -> usize {
    (0..).find(|node| ![one, other].contains(node)).expect("two are not all")
}

/// What goes wrong in the run of a seed. Only founders lose their disks, and one of them at most.
pub(crate) fn plan(seed: u64, nodes: usize, founders: usize) -> Vec<Trouble> {
    let mut rng = StdRng::seed_from_u64(seed ^ 0x6e65_6d65_7369_7321);
    // That one is drawn apart.
    let kinds = Kind::value_variants().iter().copied().filter(|kind| *kind != Kind::FailReads);
    let kinds: Vec<Kind> = kinds.filter(|_| rng.random_bool(ON)).collect();
    let mut lost = lost_disk(seed, founders);
    let mut troubles: Vec<Trouble> = Vec::new();
    // When each node will be up again.
    let mut up_at = vec![Duration::ZERO; nodes];
    let mut now = Duration::from_millis(rng.random_range(500..2_000));
    while now < CHAOS {
        let healthy = up_at.iter().all(|at| *at <= now);
        if let Some(lost) = lost.take_if(|lost| healthy && lost.at <= now) {
            let lost = Trouble { at: now, ..lost };
            up_at.fill(lost.over_at());
            up_at[lost.node] = Duration::MAX;
            now = lost.over_at();
            troubles.push(lost);
            continue;
        }
        let node = rng.random_range(0..nodes);
        let other = (node + rng.random_range(1..nodes)) % nodes;
        // Now and then the whole site loses power.
        if healthy && kinds.contains(&Kind::PowerCut) && rng.random_bool(0.07) {
            let site = (0..nodes).map(|node| Trouble::draw(&mut rng, now, Kind::PowerCut, node, node));
            troubles.extend(site);
            troubles.iter().rev().take(nodes).for_each(|cut| up_at[cut.node] = cut.over_at());
        } else if let Ok(kind) = kinds.choose_weighted(&mut rng, |kind| kind.weight()) {
            let is_alone = *kind == Kind::Usurp;
            // The end of any other trouble would heal what a usurper's cuts.
            let others = troubles.iter().filter(|_| is_alone).map(|trouble| trouble.at + trouble.lasts);
            let at = others.fold(now, Duration::max);
            let trouble = Trouble::draw(&mut rng, at, *kind, node, other);
            if !kind.is_deadly() {
                troubles.push(trouble);
            } else if up_at[node] <= at && at < CHAOS {
                up_at[node] = trouble.over_at();
                troubles.push(trouble);
                now = if is_alone { at + trouble.lasts + trouble.then } else { now };
            }
        }
        now += Duration::from_millis(rng.random_range(PAUSE_MILLIS));
    }
    troubles.extend(failing_reads(seed, nodes));
    troubles
}

/// They come beside the others, since a node reads most when it has just started or begun to lead.
fn failing_reads(seed: u64, nodes: usize) -> Vec<Trouble> {
    let mut rng = StdRng::seed_from_u64(seed ^ 0x7368_6f72_7461_6765);
    let count = if rng.random_bool(READS_FAIL) { rng.random_range(1..=2 * nodes) } else { 0 };
    let draw = |_| {
        let (at, node) = (rng.random_range(0..CHAOS.as_millis() as u64), rng.random_range(0..nodes));
        Trouble::draw(&mut rng, Duration::from_millis(at), Kind::FailReads, node, node)
    };
    (0..count).map(draw).collect()
}

/// Not in every run: the one that is wiped stays away for the rest of it.
fn lost_disk(seed: u64, founders: usize) -> Option<Trouble> {
    let mut rng = StdRng::seed_from_u64(seed ^ 0x6c6f_7374_6469_736b);
    let is_planned = rng.random_bool(0.4);
    let at = Duration::from_millis(rng.random_range(LOSE_AT_MILLIS));
    let node = rng.random_range(0..founders);
    let other = (node + rng.random_range(1..founders)) % founders;
    let kind = if rng.random_bool(0.6) { Kind::LoseDisk } else { Kind::Decay };
    is_planned.then(|| Trouble::draw(&mut rng, at, kind, node, other))
}

/// Whether a run loses a disk for good.
pub(crate) fn loses_disk(seed: u64, founders: usize) -> bool {
    lost_disk(seed, founders).is_some()
}

/// All that happens, in order. Ends with all nodes up and all links whole.
pub(crate) fn strikes(troubles: &[Trouble]) -> Vec<Strike> {
    let mut strikes: Vec<_> = troubles.iter().flat_map(Trouble::strikes).collect();
    strikes.push(Strike { at: CHAOS, fault: Fault::Heal });
    strikes.sort_by_key(|strike| strike.at);
    strikes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_node_that_dies_comes_back() {
        for seed in 0..500 {
            let troubles = plan(seed, 4, 3);
            assert_eq!(troubles, plan(seed, 4, 3), "seed {seed} gives one plan");
            // However few of them are left.
            for skipped in [None, Some(seed as usize % troubles.len().max(1))] {
                let left = troubles.iter().enumerate().filter(|(place, _)| Some(*place) != skipped);
                let left: Vec<_> = left.map(|(_, trouble)| *trouble).collect();
                check(seed, &strikes(&left));
            }
        }
    }

    fn check(seed: u64, strikes: &[Strike]) {
        let (mut down, mut is_whole) = ([false; 4], true);
        for strike in strikes {
            match strike.fault {
                Fault::PowerCut(node) | Fault::Kill(node) | Fault::Drain(node) => {
                    assert!(!std::mem::replace(&mut down[node], true), "seed {seed}: dead already")
                }
                Fault::Wipe(node) => assert!(!down[node], "seed {seed}: down"),
                Fault::Start(node) => assert!(std::mem::replace(&mut down[node], false), "seed {seed}: up already"),
                Fault::Cut(..)
                | Fault::CutOneWay(..)
                | Fault::Hold(..)
                | Fault::HoldAll(_)
                | Fault::Isolate(_)
                | Fault::Maroon(_) => is_whole = false,
                Fault::Heal => is_whole = true,
                _ => {}
            }
            assert!(is_whole || strike.at <= CHAOS, "seed {seed}: cut when all is to be healed");
        }
        assert_eq!(down, [false; 4], "seed {seed}");
    }
}
