//! A year of a schedule that acts every hour, under each overlap policy: what a model of a few lines does minute by
//! minute, the schedule does by its wake-ups. Some workflows take longer than an hour, some need a while to stop, and
//! each answer reaches the schedule twice.

use std::collections::BTreeMap;
use std::time::Duration;

use base::Timestamp;
use execution::Limits;
use execution::kind::Kind as _;
use execution::schedule::{Command, Create, Errand, ErrandOutcome, ErrandRequest, Reply, State};
use execution::workflow::ActionClosed;
use temporalio_protos::temporal::api::common::v1::WorkflowExecution;
use temporalio_protos::temporal::api::enums::v1::ScheduleOverlapPolicy as Policy;
use temporalio_protos::temporal::api::history::v1::history_event::Attributes;
use temporalio_protos::temporal::api::history::v1::{HistoryEvent, WorkflowExecutionCompletedEventAttributes};
use temporalio_protos::temporal::api::schedule::v1::{
    IntervalSpec, Schedule, ScheduleAction, SchedulePolicies, ScheduleSpec, schedule_action,
};
use temporalio_protos::temporal::api::workflow::v1::NewWorkflowExecutionInfo;
use temporalio_protos::temporal::api::workflowservice::v1 as wf;

type Minute = u64;

const YEAR: Minute = 365 * 24 * 60;
const HOUR: Minute = 60;
/// 2026-01-01T00:00:00Z
const START: Timestamp = Timestamp::from_millis(1_767_225_600_000);

const POLICIES: [Policy; 6] =
    [Policy::Skip, Policy::BufferOne, Policy::BufferAll, Policy::CancelOther, Policy::TerminateOther, Policy::AllowAll];

#[test]
fn a_year_of_each_overlap_policy_is_what_the_model_says() {
    for policy in POLICIES {
        let expected = Model::year(policy);
        let actual = World::year(policy);
        let differs = expected.began.iter().zip(&actual.began).position(|(one, other)| one != other);
        if let Some(first) = differs {
            let around = first.saturating_sub(3)..first + 1;
            panic!("{policy:?}: {:?} became {:?}", &expected.began[around.clone()], &actual.began[around]);
        }
        assert_eq!(expected.began.len(), actual.began.len(), "{policy:?}");
        assert_eq!(expected.skipped, actual.skipped, "{policy:?}");
        // Else the year would say nothing of the policy.
        let waited = actual.began.iter().any(|(due, began)| due != began);
        assert_eq!(waited, !matches!(policy, Policy::Skip | Policy::AllowAll | Policy::TerminateOther), "{policy:?}");
    }
}

/// When actions were due and when they began; how many were skipped.
#[derive(Default)]
struct Year {
    began: Vec<(Minute, Minute)>,
    skipped: i64,
}

/// How long the workflow takes that was due then: a quarter of them more than an hour.
fn takes(due: Minute) -> Minute {
    let drawn = drawn(due);
    if drawn.is_multiple_of(4) { HOUR + drawn % 150 } else { 1 + drawn % 50 }
}

/// How long it goes on once it is asked to stop.
fn stops_within(due: Minute) -> Minute {
    drawn(due + 1) % 90
}

/// Any number, always the same for the same one.
fn drawn(of: u64) -> u64 {
    (of + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40
}

#[derive(Default)]
struct Model {
    year: Year,
    /// When the one that runs was due, and ends.
    running: Option<(Minute, Minute)>,
    is_stopping: bool,
    waiting: Vec<Minute>,
}

impl Model {
    fn year(policy: Policy) -> Year {
        let mut model = Self::default();
        for now in 1..=YEAR {
            model.end(now);
            if now.is_multiple_of(HOUR) {
                model.waiting.push(now);
            }
            model.settle(now, policy);
            // Some stop at once.
            model.end(now);
            model.settle(now, policy);
        }
        model.year
    }

    fn end(&mut self, now: Minute) {
        if self.running.is_some_and(|(_, end)| end <= now) {
            self.running = None;
            self.is_stopping = false;
        }
    }

    fn begin(&mut self, due: Minute, now: Minute) {
        self.year.began.push((due, now));
        self.running = Some((due, now + takes(due)));
    }

    fn settle(&mut self, now: Minute, policy: Policy) {
        while policy == Policy::AllowAll && !self.waiting.is_empty() {
            let due = self.waiting.remove(0);
            self.begin(due, now);
        }
        let is_latest_wanted = matches!(policy, Policy::CancelOther | Policy::TerminateOther);
        if is_latest_wanted {
            self.waiting.drain(..self.waiting.len().saturating_sub(1));
        }
        if self.running.is_none() && !self.waiting.is_empty() {
            let due = self.waiting.remove(0);
            self.begin(due, now);
        }
        let keeps = match policy {
            Policy::Skip => 0,
            Policy::BufferOne => 1,
            _ => self.waiting.len(),
        };
        self.year.skipped += i64::try_from(self.waiting.len().saturating_sub(keeps)).expect("few");
        self.waiting.truncate(keeps);
        if let Some((due, end)) = self.running
            && is_latest_wanted
            && !self.waiting.is_empty()
            && !self.is_stopping
        {
            let grace = if policy == Policy::CancelOther { stops_within(due) } else { 0 };
            self.running = Some((due, end.min(now + grace)));
            self.is_stopping = true;
        }
    }
}

struct World {
    state: State,
    limits: Limits,
    now: Minute,
    year: Year,
    /// Workflows that run, by the number of their start: when they were due, and end.
    running: BTreeMap<u64, (Minute, Minute)>,
}

impl World {
    fn year(policy: Policy) -> Year {
        let state = State::default();
        let mut world =
            Self { state, limits: Limits::default(), now: 0, year: Year::default(), running: BTreeMap::new() };
        world.step(&Command::Create(Box::new(hourly(policy))));
        loop {
            let end = world.running.iter().map(|(number, (_, end))| (*end, *number)).min();
            let wake = world.state.wake_time().map(minute).expect("it goes on for ever");
            world.now = wake.min(end.map_or(wake, |(end, _)| end));
            if world.now > YEAR {
                break;
            }
            match end {
                Some((end, number)) if end == world.now => world.close(number),
                _ => world.step(&Command::Wake),
            }
        }
        let info = world.state.describe(None).info.expect("an info");
        assert_eq!(info.action_count, i64::try_from(world.year.began.len()).expect("few"));
        assert_eq!((info.missed_catchup_window, info.buffer_dropped), (0, 0));
        world.year.skipped = info.overlap_skipped;
        world.year
    }

    fn close(&mut self, number: u64) {
        let (due, _) = self.running.remove(&number).expect("it runs");
        let event = WorkflowExecutionCompletedEventAttributes::default();
        let attributes = Some(Attributes::WorkflowExecutionCompletedEventAttributes(event));
        let closed = ActionClosed {
            schedule_id: "s".into(),
            execution: WorkflowExecution { workflow_id: workflow_id(due), run_id: run_id(number) },
            first_execution_run_id: run_id(number),
            closing_event: HistoryEvent { attributes, ..HistoryEvent::default() },
        };
        self.step(&Command::ActionClosed(Box::new(closed)));
    }

    /// Everything happens twice, and with it what follows from it at once.
    fn step(&mut self, command: &Command) {
        for _ in 0..2 {
            let now = START + Duration::from_secs(60 * self.now);
            let decision = self.state.decide(command.clone(), now, &self.limits).expect("it is not refused");
            assert_eq!(decision.reply, Reply::Empty);
            decision.changes.iter().for_each(|change| self.state.apply(change));
        }
        while let Some(errand) = self.state.errands().first().copied() {
            let request = self.state.errand_request(errand).expect("it is wanted");
            let outcome = self.carry_out(errand, request);
            self.step(&Command::FinishErrands(vec![(errand, outcome)]));
        }
    }

    fn carry_out(&mut self, errand: Errand, request: ErrandRequest) -> ErrandOutcome {
        match (errand, request) {
            (Errand::Start(number), ErrandRequest::Start(request)) => {
                let due = (1..=self.now).rev().find(|due| workflow_id(*due) == request.workflow_id);
                let due = due.expect("its id tells when it was due");
                self.year.began.push((due, self.now));
                self.running.insert(number, (due, self.now + takes(due)));
                ErrandOutcome::Started { run_id: run_id(number) }
            }
            (Errand::Stop(number), request) => {
                let (due, end) = self.running.get_mut(&number).expect("it runs");
                let grace = if matches!(request, ErrandRequest::Cancel(_)) { stops_within(*due) } else { 0 };
                *end = (*end).min(self.now + grace);
                ErrandOutcome::Stopped
            }
            other => panic!("{other:?}"),
        }
    }
}

fn hourly(policy: Policy) -> Create {
    let interval = Some(prost_types::Duration { seconds: 3600, nanos: 0 });
    let workflow = NewWorkflowExecutionInfo { workflow_id: "w".into(), ..NewWorkflowExecutionInfo::default() };
    let schedule = Schedule {
        spec: Some(ScheduleSpec { interval: vec![IntervalSpec { interval, phase: None }], ..ScheduleSpec::default() }),
        action: Some(ScheduleAction { action: Some(schedule_action::Action::StartWorkflow(workflow)) }),
        policies: Some(SchedulePolicies { overlap_policy: policy.into(), ..SchedulePolicies::default() }),
        state: None,
    };
    let schedule_id = "s".into();
    let request =
        wf::CreateScheduleRequest { schedule_id, schedule: Some(schedule), ..wf::CreateScheduleRequest::default() };
    let incarnation = "00000000-0000-0000-0000-000000000000".into();
    Create { namespace_id: "ns-id".into(), namespace: "ns".into(), incarnation, request }
}

fn minute(time: Timestamp) -> Minute {
    time.since(START).as_secs() / 60
}

fn workflow_id(due: Minute) -> String {
    let time = START + Duration::from_secs(60 * due);
    let seconds = i64::try_from(time.as_nanos() / 1_000_000_000).expect("a year of ours");
    format!("w-{}", jiff::Timestamp::from_second(seconds).expect("a time"))
}

fn run_id(number: u64) -> String {
    format!("run-{number}")
}
