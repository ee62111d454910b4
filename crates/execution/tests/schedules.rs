//! Runs every file below `testdata/schedule`: commands in; errands, counters and refusals out. `UPDATE_EXPECT=1 cargo
//! test -p execution --test schedules` rewrites what comes out; read the difference before you believe it.
//!
//! ```text
//! > create every=1m overlap=SKIP          or cron="0 9 * * *", limited=3, catchup=1h, pause-on-failure, paused
//! > pass 3m                               time, with all the wake-ups in it
//! > started 1 | refused 1 | stopped 1     what came of an errand
//! > closed 1 failed                       the end of a workflow: completed when nothing is said
//! > trigger | backfill from=1h for=1h | pause why | unpause why | update every=2m | delete
//! ```
//! After each step the state must be what its rows say.

#[path = "support/memory.rs"]
mod memory;

#[path = "support/script.rs"]
mod script;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use base::Timestamp;
use execution::kind::{Change as _, Kind as _};
use execution::schedule::{Change, Command, Create, Errand, ErrandOutcome, ErrandRequest, Reply, State};
use execution::workflow::ActionClosed;
use execution::{Limits, Rejection};
use script::{Call, Item};
use temporalio_protos::temporal::api::common::v1::{
    Header, Memo, Payload, Payloads, Priority, RetryPolicy, SearchAttributes, WorkflowExecution, WorkflowType,
};
use temporalio_protos::temporal::api::enums::v1::ScheduleOverlapPolicy;
use temporalio_protos::temporal::api::failure::v1::Failure;
use temporalio_protos::temporal::api::history::v1::history_event::Attributes;
use temporalio_protos::temporal::api::history::v1::{
    HistoryEvent, WorkflowExecutionCanceledEventAttributes, WorkflowExecutionCompletedEventAttributes,
    WorkflowExecutionFailedEventAttributes, WorkflowExecutionTerminatedEventAttributes,
    WorkflowExecutionTimedOutEventAttributes,
};
use temporalio_protos::temporal::api::schedule::v1::{
    BackfillRequest, IntervalSpec, Schedule, ScheduleAction, SchedulePatch, SchedulePolicies, ScheduleSpec,
    ScheduleState, TriggerImmediatelyRequest, schedule_action,
};
use temporalio_protos::temporal::api::sdk::v1::UserMetadata;
use temporalio_protos::temporal::api::taskqueue::v1::TaskQueue;
use temporalio_protos::temporal::api::workflow::v1::NewWorkflowExecutionInfo;
use temporalio_protos::temporal::api::workflowservice::v1 as wf;

/// 2026-01-01T00:00:00Z
const START: Timestamp = Timestamp::from_millis(1_767_225_600_000);

struct World {
    now: Timestamp,
    state: State,
    rows: BTreeMap<u8, Vec<u8>>,
    limits: Limits,
    /// Workflow ids by the number of their start.
    started: BTreeMap<u64, String>,
    requests: u32,
}

#[test]
fn schedules() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/schedule");
    let mut problems = String::new();
    let mut files = 0;
    for entry in fs::read_dir(folder).expect("the scenarios are in the repository") {
        let path = entry.expect("a file").path();
        if path.extension().is_some_and(|extension| extension == "txt") {
            files += 1;
            check(&path, &mut problems);
        }
    }
    assert!(files > 0 && problems.is_empty(), "{files} files\n{problems}");
}

/// What a user says of the workflow is what it is started with, and what says who started it is added.
#[test]
fn a_workflow_is_started_as_its_user_says() {
    let payload = |text: &str| Payload { data: text.as_bytes().to_vec(), ..Payload::default() };
    let fields = |text: &str| [("k".to_owned(), payload(text))].into_iter().collect();
    let seconds = |seconds| Some(prost_types::Duration { seconds, nanos: 0 });
    let workflow = NewWorkflowExecutionInfo {
        workflow_id: "w".into(),
        workflow_type: Some(WorkflowType { name: "T".into() }),
        task_queue: Some(TaskQueue { name: "q".into(), ..TaskQueue::default() }),
        input: Some(Payloads { payloads: vec![payload("in")] }),
        workflow_execution_timeout: seconds(3),
        workflow_run_timeout: seconds(2),
        workflow_task_timeout: seconds(1),
        retry_policy: Some(RetryPolicy { maximum_attempts: 7, ..RetryPolicy::default() }),
        memo: Some(Memo { fields: fields("memo") }),
        search_attributes: Some(SearchAttributes { indexed_fields: fields("attribute") }),
        header: Some(Header { fields: fields("header") }),
        user_metadata: Some(UserMetadata { summary: Some(payload("summary")), details: None }),
        priority: Some(Priority { priority_key: 2, ..Priority::default() }),
        ..NewWorkflowExecutionInfo::default()
    };
    let mut world = World::new();
    let action = ScheduleAction { action: Some(schedule_action::Action::StartWorkflow(workflow.clone())) };
    let request = wf::CreateScheduleRequest {
        schedule_id: "s".into(),
        schedule: Some(Schedule { action: Some(action), ..Schedule::default() }),
        initial_patch: Some(SchedulePatch {
            trigger_immediately: Some(TriggerImmediatelyRequest {
                scheduled_time: Some(START.to_proto()),
                ..TriggerImmediatelyRequest::default()
            }),
            ..SchedulePatch::default()
        }),
        ..wf::CreateScheduleRequest::default()
    };
    let create = Create { namespace_id: "ns-id".into(), namespace: "ns".into(), incarnation: "x".into(), request };
    world.step(Command::Create(Box::new(create)));
    let Some(ErrandRequest::Start(mut start)) = world.state.errand_request(Errand::Start(1)) else {
        panic!("nothing starts");
    };
    let attributes = &mut start.search_attributes.as_mut().expect("attributes").indexed_fields;
    assert_eq!(attributes.remove("TemporalScheduledStartTime").expect("when").data, b"\"2026-01-01T00:00:00Z\"");
    assert_eq!(attributes.remove("TemporalScheduledById").expect("by whom").data, b"\"s\"");
    assert_eq!(start.identity, "temporal-scheduler-ns-s");
    let started = NewWorkflowExecutionInfo {
        workflow_id: start.workflow_id.trim_end_matches("-2026-01-01T00:00:00Z").into(),
        workflow_type: start.workflow_type,
        task_queue: start.task_queue,
        input: start.input,
        workflow_execution_timeout: start.workflow_execution_timeout,
        workflow_run_timeout: start.workflow_run_timeout,
        workflow_task_timeout: start.workflow_task_timeout,
        retry_policy: start.retry_policy,
        memo: start.memo,
        search_attributes: start.search_attributes,
        header: start.header,
        user_metadata: start.user_metadata,
        priority: start.priority,
        ..NewWorkflowExecutionInfo::default()
    };
    assert_eq!(started, workflow);
}

fn check(path: &Path, problems: &mut String) {
    let before = fs::read_to_string(path).expect("a text");
    let (mut world, mut after) = (World::new(), String::new());
    for item in script::parse(&before) {
        match item {
            Item::Verbatim(line) => after += &(line + "\n"),
            Item::Command { line, text, call, expected, .. } => {
                let output = world.run(&call);
                if output != expected {
                    let place = format!("{}:{line} {}", path.display(), text.join("\n"));
                    writeln!(problems, "{place}\nexpected:\n{expected}actual:\n{output}").expect("a string");
                }
                after += &(text.join("\n") + "\n" + &output);
            }
        }
    }
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        fs::write(path, after).expect("a scenario can be rewritten");
        problems.clear();
    }
}

impl World {
    fn new() -> Self {
        Self {
            now: START,
            state: State::default(),
            rows: BTreeMap::new(),
            limits: Limits::default(),
            started: BTreeMap::new(),
            requests: 0,
        }
    }

    fn run(&mut self, call: &Call) -> String {
        let number = || call.words[0].parse::<u64>().expect("the number of a start");
        match call.verb.as_str() {
            "create" => {
                *self = Self::new();
                let schedule = Some(schedule(call));
                self.requests += 1;
                let request = wf::CreateScheduleRequest {
                    schedule_id: "s".into(),
                    schedule,
                    request_id: "create".into(),
                    initial_patch: call.has("trigger").then(|| SchedulePatch {
                        trigger_immediately: Some(TriggerImmediatelyRequest::default()),
                        ..SchedulePatch::default()
                    }),
                    ..wf::CreateScheduleRequest::default()
                };
                let incarnation = "00000000-0000-0000-0000-000000000000".into();
                let create = Create { namespace_id: "ns-id".into(), namespace: "ns".into(), incarnation, request };
                self.step(Command::Create(Box::new(create)))
            }
            "pass" => self.pass(script::duration(&call.words[0])),
            "back" => {
                self.now = self.now - script::duration(&call.words[0]);
                self.step(Command::Wake)
            }
            "started" => {
                let number = number();
                let outcome = ErrandOutcome::Started { run_id: format!("run-{number}") };
                self.step(Command::FinishErrands(vec![(Errand::Start(number), outcome)]))
            }
            "refused" => {
                let outcome = ErrandOutcome::Refused { reason: "no".into() };
                self.step(Command::FinishErrands(vec![(Errand::Start(number()), outcome)]))
            }
            "stopped" => self.step(Command::FinishErrands(vec![(Errand::Stop(number()), ErrandOutcome::Stopped)])),
            "closed" => {
                let number = number();
                let closed = ActionClosed {
                    schedule_id: "s".into(),
                    execution: WorkflowExecution {
                        workflow_id: self.started[&number].clone(),
                        run_id: format!("last-run-{number}"),
                    },
                    first_execution_run_id: format!("run-{number}"),
                    closing_event: HistoryEvent { attributes: Some(end(call)), ..HistoryEvent::default() },
                };
                self.step(Command::ActionClosed(Box::new(closed)))
            }
            "update" => {
                let conflict_token = if call.has("stale") { vec![0, 0, 0, 0, 0, 0, 0, 99] } else { Vec::new() };
                let request = wf::UpdateScheduleRequest {
                    schedule: Some(schedule(call)),
                    conflict_token,
                    request_id: self.request_id(call),
                    ..wf::UpdateScheduleRequest::default()
                };
                self.step(Command::Update(Box::new(request)))
            }
            "delete" => self.step(Command::Delete),
            "recent" => self.recent(),
            _ => {
                let patch = Some(self.patch(call));
                let request_id = self.request_id(call);
                let request = wf::PatchScheduleRequest { patch, request_id, ..wf::PatchScheduleRequest::default() };
                self.step(Command::Patch(Box::new(request)))
            }
        }
    }

    fn request_id(&mut self, call: &Call) -> String {
        self.requests += u32::from(!call.has("again"));
        format!("request-{}", self.requests)
    }

    fn patch(&self, call: &Call) -> SchedulePatch {
        let note = call.words.first().cloned().unwrap_or_else(|| "a reason".into());
        match call.verb.as_str() {
            "trigger" => {
                let mut trigger = TriggerImmediatelyRequest::default();
                trigger.set_overlap_policy(policy(call));
                SchedulePatch { trigger_immediately: Some(trigger), ..SchedulePatch::default() }
            }
            "backfill" => {
                let from = START + script::duration(&call.text_or("from", "0s"));
                let mut backfill = BackfillRequest {
                    start_time: Some(from.to_proto()),
                    end_time: Some((from + script::duration(&call.text("for"))).to_proto()),
                    ..BackfillRequest::default()
                };
                backfill.set_overlap_policy(policy(call));
                SchedulePatch { backfill_request: vec![backfill], ..SchedulePatch::default() }
            }
            "pause" => SchedulePatch { pause: note, ..SchedulePatch::default() },
            "unpause" => SchedulePatch { unpause: note, ..SchedulePatch::default() },
            verb => panic!("{verb}?"),
        }
    }

    /// Wakes the schedule whenever it wants to be woken.
    fn pass(&mut self, time: std::time::Duration) -> String {
        let end = self.now + time;
        let mut output = String::new();
        while let Some(wake) = self.state.wake_time().filter(|wake| *wake <= end) {
            self.now = self.now.max(wake);
            let step = self.step(Command::Wake);
            if !step.is_empty() {
                writeln!(output, "at +{}s:\n{step}", self.now.since(START).as_secs_f64()).expect("a string");
                output.pop();
            }
            assert!(self.state.wake_time() != Some(wake), "it is woken again and again");
        }
        self.now = end;
        output
    }

    fn step(&mut self, command: Command) -> String {
        let before = self.state.clone();
        match self.state.decide(command, self.now, &self.limits) {
            Err(rejection) => return refused(&rejection),
            Ok(decision) => {
                for change in &decision.changes {
                    self.state.apply(change);
                    match change.row() {
                        Some((key, row)) => drop(self.rows.insert(key, row.to_vec())),
                        None => self.rows.clear(),
                    }
                }
                let has_definition = decision.changes.iter().any(|change| matches!(change, Change::Definition(_)));
                assert!(!self.rows.is_empty() || !has_definition);
                if decision.reply == Reply::TooEarly {
                    return "too early\n".into();
                }
            }
        }
        let footprints = self.rows.iter().map(|(key, row)| Change::footprint(*key, row));
        let stored = memory::within(80..=130, footprints, || {
            let mut stored = State::default();
            assert!(self.rows.iter().all(|(key, row)| stored.read_row(*key, row)));
            stored
        });
        assert_eq!(stored, self.state, "the rows say something else");
        self.news(&before)
    }

    fn news(&mut self, before: &State) -> String {
        if !self.state.exists() {
            return "gone\n".into();
        }
        let mut output = String::new();
        let wanted_before = before.errands();
        for errand in self.state.errands().into_iter().filter(|errand| !wanted_before.contains(errand)) {
            let line = match (errand, self.state.errand_request(errand).expect("it is wanted")) {
                (Errand::Start(number), ErrandRequest::Start(request)) => {
                    self.started.insert(number, request.workflow_id.clone());
                    let text = |payloads: &Payloads| String::from_utf8_lossy(&payloads.payloads[0].data).into_owned();
                    let last = request.last_completion_result.as_ref().map(text);
                    let last = last.map_or_else(String::new, |last| format!(" after {last}"));
                    let failure =
                        request.continued_failure.map_or_else(String::new, |f| format!(" after failure {}", f.message));
                    format!("start {number} {}{last}{failure}", request.workflow_id)
                }
                (Errand::Stop(number), ErrandRequest::Cancel(_)) => format!("cancel {number}"),
                (Errand::Stop(number), _) => format!("terminate {number}"),
                other => panic!("{other:?}"),
            };
            output += &(line + "\n");
        }
        let shown = |state: &State| if state.exists() { summary(state) } else { String::new() };
        let now = shown(&self.state);
        if now != shown(before) {
            output += &(now + "\n");
        }
        output
    }

    fn recent(&self) -> String {
        let info = self.state.describe(None).info.expect("an info");
        let line = |action: &temporalio_protos::temporal::api::schedule::v1::ScheduleActionResult| {
            let workflow = action.start_workflow_result.as_ref().map_or("", |workflow| &workflow.workflow_id);
            format!("{workflow} {:?}\n", action.start_workflow_status())
        };
        info.recent_actions.iter().map(line).collect()
    }
}

fn summary(state: &State) -> String {
    let described = state.describe(None);
    let (schedule, info) = (described.schedule.expect("a schedule"), described.info.expect("an info"));
    let state = schedule.state.expect("a state");
    let mut parts = vec![format!("taken {}", info.action_count)];
    let running: Vec<&str> = info.running_workflows.iter().map(|run| run.run_id.trim_start_matches("run-")).collect();
    parts.extend((!running.is_empty()).then(|| format!("running {}", running.join(" "))));
    let counts = [
        ("waiting", info.buffer_size),
        ("skipped", info.overlap_skipped),
        ("missed", info.missed_catchup_window),
        ("dropped", info.buffer_dropped),
    ];
    parts.extend(counts.iter().filter(|(_, count)| *count != 0).map(|(name, count)| format!("{name} {count}")));
    parts.extend(state.limited_actions.then(|| format!("left {}", state.remaining_actions)));
    parts.extend(state.paused.then(|| format!("paused {:?}", state.notes)));
    parts.join(", ")
}

fn refused(rejection: &Rejection) -> String {
    format!("refused: {rejection}\n")
}

fn policy(call: &Call) -> ScheduleOverlapPolicy {
    let name = call.get("overlap").map(|name| format!("SCHEDULE_OVERLAP_POLICY_{name}"));
    name.map_or(ScheduleOverlapPolicy::Unspecified, |name| {
        ScheduleOverlapPolicy::from_str_name(&name).expect("a policy")
    })
}

fn schedule(call: &Call) -> Schedule {
    let workflow = NewWorkflowExecutionInfo {
        workflow_id: call.text_or("workflow", "w"),
        workflow_type: Some(WorkflowType { name: "T".into() }),
        ..NewWorkflowExecutionInfo::default()
    };
    let mut policies = SchedulePolicies {
        catchup_window: call.duration("catchup"),
        pause_on_failure: call.has("pause-on-failure"),
        ..SchedulePolicies::default()
    };
    policies.set_overlap_policy(policy(call));
    let interval = call.duration("every").map(|interval| IntervalSpec { interval: Some(interval), phase: None });
    Schedule {
        spec: Some(ScheduleSpec {
            interval: interval.into_iter().collect(),
            cron_string: call.get("cron").map(ToOwned::to_owned).into_iter().collect(),
            jitter: call.duration("jitter"),
            ..ScheduleSpec::default()
        }),
        action: Some(ScheduleAction { action: Some(schedule_action::Action::StartWorkflow(workflow)) }),
        policies: Some(policies),
        state: Some(ScheduleState {
            paused: call.has("paused"),
            limited_actions: call.get("limited").is_some(),
            remaining_actions: call.number("limited").unwrap_or(0),
            ..ScheduleState::default()
        }),
    }
}

fn end(call: &Call) -> Attributes {
    let result = call
        .get("result")
        .map(|text| Payloads { payloads: vec![Payload { data: text.as_bytes().to_vec(), ..Payload::default() }] });
    let failure = Some(Failure { message: "it broke".into(), ..Failure::default() });
    match call.words.get(1).map_or("completed", String::as_str) {
        "completed" => {
            Attributes::WorkflowExecutionCompletedEventAttributes(WorkflowExecutionCompletedEventAttributes {
                result,
                ..WorkflowExecutionCompletedEventAttributes::default()
            })
        }
        "failed" => Attributes::WorkflowExecutionFailedEventAttributes(WorkflowExecutionFailedEventAttributes {
            failure,
            ..WorkflowExecutionFailedEventAttributes::default()
        }),
        "timed-out" => {
            Attributes::WorkflowExecutionTimedOutEventAttributes(WorkflowExecutionTimedOutEventAttributes::default())
        }
        "canceled" => {
            Attributes::WorkflowExecutionCanceledEventAttributes(WorkflowExecutionCanceledEventAttributes::default())
        }
        _ => {
            Attributes::WorkflowExecutionTerminatedEventAttributes(WorkflowExecutionTerminatedEventAttributes::default())
        }
    }
}
