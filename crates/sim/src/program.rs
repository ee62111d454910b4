//! What the workflows of a run do. All of it follows from the seed; a workflow's worker
//! needs only its type and id to know its program.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde::{Deserialize, Serialize};
use temporalio_protos::temporal::api::enums::v1::{
    ParentClosePolicy, WorkflowIdConflictPolicy as Conflict, WorkflowIdReusePolicy as Reuse,
};

/// How many workflows of the type [`WORK`] a run has.
const WORKFLOWS: usize = 4;
const PARENTS: usize = 2;
/// How many users there are in a [`Crowd`].
pub(crate) const CROWD: usize = 3;
pub(crate) const TASK_QUEUE: &str = "sim";
pub(crate) const NAMESPACE: &str = "default";
pub(crate) const ACTIVITY_START_TO_CLOSE: Duration = Duration::from_secs(5);
pub(crate) const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(1_200);

/// Activities, timers, signals: a [`Program`].
pub(crate) const WORK: &str = "Work";
/// A [`Parent`].
pub(crate) const PARENT: &str = "Parent";
/// Completes at once with a result that no other task gives.
pub(crate) const QUICK: &str = "Quick";
/// Waits for the signal [`FINISH`] or for a cancel request, and does as it is told.
pub(crate) const WAITING: &str = "Waiting";
/// Answers [`Updated::updates`] updates.
pub(crate) const UPDATED: &str = "Updated";
pub(crate) const FINISH: &str = "finish";
/// Goes on as new so many times as [`Chain::links`] says.
pub(crate) const CHAINED: &str = "chained";
/// Fails so many times as [`Chain::links`] says.
pub(crate) const FAILING: &str = "failing";

/// What parents signal; the first one cancels it.
pub(crate) const TARGET: &str = "target";
pub(crate) const CANCELLED: &str = "cancelled";
pub(crate) const TERMINATED: &str = "terminated";
pub(crate) const RESET: &str = "reset";
/// Started by whoever signals it first.
pub(crate) const JOINED: &str = "joined";
pub(crate) const CRON: &str = "cron";
pub(crate) const DELETED: &str = "deleted";
/// Started again and again, see [`Again`].
pub(crate) const REUSED: &str = "reused";
/// A schedule, and what the ids of its workflows begin with.
pub(crate) const SCHEDULED: &str = "scheduled";
/// The same of two schedules that only act when they are told to.
pub(crate) const TRIGGERED: &str = "triggered";
pub(crate) const BACKFILLED: &str = "backfilled";
/// A schedule that never acts.
pub(crate) const EDITED: &str = "edited";
/// Says how many signals it has.
pub(crate) const QUERIED: &str = "queried";
pub(crate) const UPDATED_WITH_START: &str = "updated-with-start";
/// The value of a search attribute, and what the ids of those begin with that have it.
pub(crate) const TAGGED: &str = "tagged";
/// What the ids of the workflows of batch jobs begin with.
pub(crate) const BATCHED: &str = "batched";
/// A namespace whose retention is over within a run, and its one workflow.
pub(crate) const BRIEF: &str = "brief";
pub(crate) const BRIEF_RETENTION: Duration = Duration::from_secs(5);
/// The same, which wants its runs archived.
pub(crate) const ARCHIVED: &str = "archived";
/// A namespace that is deleted, and what the ids of its workflows begin with.
pub(crate) const DOOMED: &str = "doomed";

/// One workflow: `activities` one after the other, each with so many `heartbeats` an attempt, failing `failures` times
/// first and falling silent `silences` times then, a timer behind each, and at the end as many signals as `signals`.
/// Paused for a while, as often as there are `pauses`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Program {
    pub(crate) workflow_id: String,
    pub(crate) start_after: Duration,
    pub(crate) activities: usize,
    pub(crate) failures: i32,
    pub(crate) heartbeats: u64,
    pub(crate) silences: i32,
    pub(crate) timer: Duration,
    pub(crate) signals: usize,
    pub(crate) signal_pause: Duration,
    pub(crate) pauses: Vec<Duration>,
}

/// A workflow that several users signal at the same time, so that it is decided on again before the last decision is
/// committed. It has what it waits for when all of them have told it all.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Crowd {
    pub(crate) program: Program,
    /// Of each user.
    pub(crate) signals: usize,
}

/// Has [`Parent::children`], signals [`TARGET`] and perhaps cancels it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Parent {
    pub(crate) workflow_id: String,
    pub(crate) start_after: Duration,
    /// All of it with its first task; else the children first.
    pub(crate) at_once: bool,
    /// Closes when its children exist, whatever became of the rest.
    pub(crate) hasty: bool,
    pub(crate) cancels: bool,
}

/// One child of a parent, told apart by its policy.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Child {
    pub(crate) workflow_id: String,
    pub(crate) workflow_type: &'static str,
    pub(crate) policy: ParentClosePolicy,
}

/// A workflow that completes when so many updates are.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Updated {
    pub(crate) workflow_id: String,
    pub(crate) updates: usize,
    pub(crate) pause: Duration,
}

/// What a start says of a workflow id that was used before.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Rule(
    #[serde(with = "crate::recording::number")] pub(crate) Reuse,
    #[serde(with = "crate::recording::number")] pub(crate) Conflict,
);

/// All rules that a start may name.
#[expect(deprecated, reason = "old clients still send it")]
const RULES: [Rule; 9] = [
    Rule(Reuse::AllowDuplicate, Conflict::Unspecified),
    Rule(Reuse::AllowDuplicate, Conflict::UseExisting),
    Rule(Reuse::AllowDuplicate, Conflict::TerminateExisting),
    Rule(Reuse::AllowDuplicateFailedOnly, Conflict::Fail),
    Rule(Reuse::AllowDuplicateFailedOnly, Conflict::UseExisting),
    Rule(Reuse::AllowDuplicateFailedOnly, Conflict::TerminateExisting),
    Rule(Reuse::RejectDuplicate, Conflict::Fail),
    Rule(Reuse::RejectDuplicate, Conflict::UseExisting),
    Rule(Reuse::TerminateIfRunning, Conflict::Unspecified),
];

/// One more start of [`REUSED`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Again {
    pub(crate) after: Duration,
    pub(crate) rule: Rule,
    /// The run that is there is terminated first, should it not end by itself.
    pub(crate) ends_last: bool,
    /// The new one completes at once, else it waits.
    pub(crate) is_quick: bool,
}

/// Workflows that consist of several runs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Chain {
    pub(crate) links: usize,
    pub(crate) pause: Duration,
}

/// All that the workers and the users of a run have to know.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Script {
    pub(crate) programs: Vec<Program>,
    pub(crate) crowd: Crowd,
    pub(crate) parents: Vec<Parent>,
    pub(crate) updated: Updated,
    pub(crate) chain: Chain,
    pub(crate) again: Vec<Again>,
    /// Before somebody interferes with [`CANCELLED`], [`TERMINATED`], [`RESET`] and [`JOINED`].
    pub(crate) pauses: [Duration; 4],
    /// Somebody reads [`Script::programs`] all the time while things break.
    pub(crate) is_watched: bool,
    /// So many more users make every second query, at the same moment.
    pub(crate) query_company: usize,
    /// So many users signal [`RESET`] while it is reset.
    pub(crate) reset_company: usize,
}

/// Whether a node with the settings of this seed takes each reset for a long one, whose rows go ahead. In a third of those its store is slow.
pub(crate) fn has_long_resets(seed: u64) -> bool {
    seed % 5 == 3 || seed % 10 == 7
}

/// Whether all answers and tasks count as large, and a node has room for one of each kind.
pub(crate) fn is_cramped(seed: u64) -> bool {
    seed % 7 == 6
}

impl Parent {
    pub(crate) fn children(&self) -> Vec<Child> {
        let child = |name: &str, workflow_type, policy| Child {
            workflow_id: format!("{}-{name}", self.workflow_id),
            workflow_type,
            policy,
        };
        vec![
            child("quick", QUICK, ParentClosePolicy::Terminate),
            child("terminated", WAITING, ParentClosePolicy::Terminate),
            child("cancelled", WAITING, ParentClosePolicy::RequestCancel),
            child("abandoned", WAITING, ParentClosePolicy::Abandon),
        ]
    }

    /// With what the names of the signals begin that only this parent sends.
    pub(crate) fn signal(&self) -> String {
        format!("from-{}", self.workflow_id)
    }
}

impl Script {
    /// Of a workflow of the type [`WORK`].
    pub(crate) fn program(&self, workflow_id: &str) -> Option<&Program> {
        self.programs.iter().chain([&self.crowd.program]).find(|program| program.workflow_id == workflow_id)
    }

    pub(crate) fn new(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed ^ 0x7363_7269_7074_7321);
        let mut pause = || Duration::from_millis(rng.random_range(300..18_000));
        let pauses = [pause(), pause(), pause(), pause()];
        Self {
            programs: (0..WORKFLOWS).map(|index| program(seed, index)).collect(),
            crowd: crowd(seed),
            query_company: if is_cramped(seed) { 3 } else { 0 },
            reset_company: if has_long_resets(seed) { 2 } else { 0 },
            parents: (0..PARENTS).map(|index| parent(seed, index)).collect(),
            updated: Updated {
                workflow_id: "updated".to_owned(),
                updates: rng.random_range(1..5),
                pause: Duration::from_millis(rng.random_range(1..5_000)),
            },
            chain: Chain { links: rng.random_range(1..6), pause: Duration::from_millis(rng.random_range(300..5_000)) },
            pauses,
            is_watched: rng.random_bool(0.5),
            again: (0..rng.random_range(3..8)).map(|_| again(&mut rng)).collect(),
        }
    }
}

fn again(rng: &mut StdRng) -> Again {
    Again {
        after: Duration::from_millis(rng.random_range(0..3_000)),
        rule: *RULES.choose(rng).expect("there are some"),
        ends_last: rng.random_bool(0.3),
        is_quick: rng.random_bool(0.3),
    }
}

fn program(seed: u64, index: usize) -> Program {
    let mut rng = StdRng::seed_from_u64(seed ^ 0x7072_6f67_7261_6d21 ^ ((index as u64) << 32));
    let heartbeats = if rng.random_bool(0.5) { rng.random_range(1..4) } else { 0 };
    Program {
        workflow_id: format!("wf-{index}"),
        start_after: Duration::from_millis(rng.random_range(300..8_000)),
        activities: rng.random_range(1..4),
        failures: rng.random_range(0..2),
        heartbeats,
        // Without heartbeats it would take long until somebody notices.
        silences: if heartbeats > 0 { rng.random_range(0..2) } else { 0 },
        timer: Duration::from_millis(rng.random_range(1..3_000)),
        signals: rng.random_range(1..6),
        signal_pause: Duration::from_millis(rng.random_range(1..3_000)),
        pauses: (0..rng.random_range(0..3)).map(|_| Duration::from_millis(rng.random_range(1..4_000))).collect(),
    }
}

fn crowd(seed: u64) -> Crowd {
    let waiting = program(seed, WORKFLOWS);
    let signals = 2 * waiting.signals;
    let program = Program { activities: 0, signals: CROWD * signals, ..waiting };
    Crowd { program, signals }
}

fn parent(seed: u64, index: usize) -> Parent {
    let mut rng = StdRng::seed_from_u64(seed ^ 0x7061_7265_6e74_7321 ^ ((index as u64) << 32));
    let cancels = index == 0;
    Parent {
        workflow_id: format!("parent-{index}"),
        start_after: Duration::from_millis(rng.random_range(300..10_000)),
        at_once: rng.random_bool(0.5),
        // Nobody else would end the target.
        hasty: rng.random_bool(0.5) && !cancels,
        cancels,
    }
}
