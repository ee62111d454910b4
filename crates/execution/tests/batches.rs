//! Batch jobs against a dumb world: workflows that remember the request ids of their signals, a list that is read page
//! by page, answers that come in any order, come twice or get lost, and leaders that know only the rows.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

#[path = "support/memory.rs"]
mod memory;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::Timestamp;
use execution::batch::{Change, Command, Errand, ErrandOutcome, ErrandRequest, Operation, Start, State};
use execution::kind::{Change as _, Kind as _};
use execution::{Limits, Rejection};
use proptest::prelude::*;
use temporalio_protos::temporal::api::batch::v1::{
    BatchOperationDeletion, BatchOperationReset, BatchOperationSignal, BatchOperationTermination,
    BatchOperationUnpauseActivities, batch_operation_unpause_activities,
};
use temporalio_protos::temporal::api::common::v1::{Execution, WorkflowExecution};
use temporalio_protos::temporal::api::enums::v1::BatchOperationState;
use temporalio_protos::temporal::api::workflowservice::v1::StartBatchOperationRequest;
use temporalio_protos::temporal::api::workflowservice::v1::start_batch_operation_request::Operation as Wanted;

const RETENTION: Duration = Duration::from_secs(3600);

struct World {
    now: Timestamp,
    state: State,
    rows: BTreeMap<u8, Vec<u8>>,
    /// Open workflows, newest first as lists have them, with the requests that signalled them.
    workflows: BTreeMap<u32, BTreeSet<String>>,
    /// They refuse signals.
    deaf: BTreeSet<u32>,
    page_size: usize,
}

fn signal() -> Wanted {
    Wanted::SignalOperation(BatchOperationSignal { signal: "s".into(), ..BatchOperationSignal::default() })
}

fn request(operation: Wanted) -> StartBatchOperationRequest {
    StartBatchOperationRequest {
        namespace: "default".into(),
        job_id: "job".into(),
        reason: "why".into(),
        visibility_query: "WorkflowType = 'a'".into(),
        operation: Some(operation),
        ..StartBatchOperationRequest::default()
    }
}

fn listed(workflows: u32) -> StartBatchOperationRequest {
    let target = |id: u32| Execution { r#type: 1, business_id: id.to_string(), run_id: String::new() };
    let target_executions = (0..workflows).map(target).collect();
    StartBatchOperationRequest { target_executions, visibility_query: String::new(), ..request(signal()) }
}

fn start(request: StartBatchOperationRequest) -> Start {
    Start { incarnation: "i".into(), request, is_full: false, concurrency: 5 }
}

impl World {
    fn new(workflows: u32) -> Self {
        Self {
            now: Timestamp::from_millis(1_000_000),
            state: State::default(),
            rows: BTreeMap::new(),
            workflows: (0..workflows).map(|id| (id, BTreeSet::new())).collect(),
            deaf: BTreeSet::new(),
            page_size: 100,
        }
    }

    fn command(&mut self, command: Command) -> Result<(), Rejection> {
        let limits = Limits { retention: Some(RETENTION), ..Limits::default() };
        for change in self.state.decide(command, self.now, &limits)?.changes {
            self.state.apply(&change);
            match change.row() {
                Some((key, row)) => drop(self.rows.insert(key, row.to_vec())),
                None => self.rows.clear(),
            }
        }
        let footprints = self.rows.iter().map(|(key, row)| Change::footprint(*key, row));
        // The list of a page has room to grow into.
        let read = memory::within(80..=200, footprints, || {
            let mut read = State::default();
            assert!(self.rows.iter().all(|(key, row)| read.read_row(*key, row)));
            read
        });
        assert_eq!(read, self.state, "rows say what the state is");
        Ok(())
    }

    /// What whoever is asked does and answers.
    fn ask(&mut self, errand: Errand) -> ErrandOutcome {
        match self.state.errand_request(errand).expect("it is wanted") {
            ErrandRequest::Count { .. } => ErrandOutcome::Counted(i64::try_from(self.workflows.len()).unwrap()),
            ErrandRequest::List { page_size, next_page_token, .. } => {
                let size = self.page_size.min(usize::try_from(page_size).unwrap());
                let after = String::from_utf8(next_page_token).unwrap().parse::<u32>().ok();
                let rest = self.workflows.keys().filter(|id| after.is_none_or(|after| **id > after));
                let mut page: Vec<u32> = rest.copied().take(size + 1).collect();
                let has_more = page.len() > size;
                page.truncate(size);
                let token = page.last().filter(|_| has_more).map(|last| last.to_string().into_bytes());
                let execution =
                    |id: &u32| WorkflowExecution { workflow_id: id.to_string(), run_id: format!("run-{id}") };
                ErrandOutcome::Listed {
                    executions: page.iter().map(execution).collect(),
                    next_page_token: token.unwrap_or_default(),
                }
            }
            ErrandRequest::Operate(operation) => {
                let Operation::Signal(signal) = *operation else { panic!("it was asked to signal") };
                let id = signal.workflow_execution.unwrap().workflow_id.parse().unwrap();
                if self.deaf.contains(&id) {
                    return ErrandOutcome::Refused;
                }
                if let Some(requests) = self.workflows.get_mut(&id) {
                    requests.insert(signal.request_id);
                }
                ErrandOutcome::Done
            }
        }
    }

    fn run(&mut self) {
        while let Some(errand) = self.state.errands().first().copied() {
            let outcome = self.ask(errand);
            self.command(Command::FinishErrand(errand, outcome)).unwrap();
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, ..ProptestConfig::default() })]
    #[test]
    fn every_workflow_is_signalled_once(
        count in 0_u32..350,
        page_size in 1_usize..120,
        by_list: bool,
        deaf in prop::collection::btree_set(0_u32..350, 0..20),
        dice in prop::collection::vec(any::<u32>(), 64),
    ) {
        let mut world = World::new(count.max(1));
        world.page_size = page_size;
        world.deaf = deaf.into_iter().filter(|id| world.workflows.contains_key(id)).collect();
        let request = if by_list { listed(count.max(1)) } else { request(signal()) };
        world.command(Command::Start(Box::new(start(request)))).unwrap();
        let mut late = Vec::new();
        for turn in 0.. {
            let errands = world.state.errands();
            prop_assert!(errands.len() <= 5, "only a few at a time");
            if errands.is_empty() {
                break;
            }
            let die = dice[turn % dice.len()] as usize;
            let errand = errands[die % errands.len()];
            let outcome = world.ask(errand);
            match die / 7 % 8 {
                // The answer is lost with its leader, and perhaps comes later all the same.
                0 if turn < 1000 => late.push((errand, outcome)),
                1 => {
                    world.command(Command::FinishErrand(errand, outcome.clone())).unwrap();
                    world.command(Command::FinishErrand(errand, outcome)).unwrap();
                }
                2 if !late.is_empty() => {
                    let (errand, outcome) = late.swap_remove(die % late.len());
                    world.command(Command::FinishErrand(errand, outcome)).unwrap();
                }
                _ => world.command(Command::FinishErrand(errand, outcome)).unwrap(),
            }
        }
        for (id, requests) in &world.workflows {
            prop_assert_eq!(requests.len(), usize::from(!world.deaf.contains(id)), "{}", id);
        }
        let told = world.state.describe();
        prop_assert_eq!(told.state(), BatchOperationState::Completed);
        let (all, failed) = (world.workflows.len(), world.deaf.len());
        let numbers = [told.total_operation_count, told.complete_operation_count, told.failure_operation_count];
        prop_assert_eq!(numbers, [all, all - failed, failed].map(|number| i64::try_from(number).unwrap()));
    }
}

#[test]
fn the_same_request_finds_its_job_and_another_does_not() {
    let mut world = World::new(3);
    let first = start(request(signal()));
    world.command(Command::Start(Box::new(first.clone()))).unwrap();
    let again = Start { incarnation: "j".into(), is_full: true, ..first.clone() };
    world.command(Command::Start(Box::new(again.clone()))).unwrap();
    assert_eq!(world.state.incarnation(), "i");
    let mut other = first.clone();
    other.request.reason = "another".into();
    let refused = world.command(Command::Start(Box::new(Start { is_full: true, ..other.clone() }))).unwrap_err();
    assert!(matches!(refused, Rejection::ResourceExhausted { .. }), "{refused}");
    let refused = world.command(Command::Start(Box::new(other))).unwrap_err();
    assert_eq!(refused.to_string(), "Workflow execution is already running. WorkflowId: job, RunId: i.");
    world.run();
    let refused = world.command(Command::Start(Box::new(first))).unwrap_err();
    assert!(refused.to_string().starts_with("Workflow execution already finished."), "{refused}");
}

#[test]
fn a_stopped_job_asks_nobody_and_counts_who_was_asked() {
    let mut world = World::new(10);
    world.command(Command::Start(Box::new(start(listed(10))))).unwrap();
    let errands = world.state.errands();
    let outcome = world.ask(errands[0]);
    world.command(Command::Stop).unwrap();
    assert_eq!(world.state.errands(), []);
    world.command(Command::FinishErrand(errands[0], outcome)).unwrap();
    let told = world.state.describe();
    assert_eq!((told.state(), told.complete_operation_count), (BatchOperationState::Failed, 1));
    assert_eq!((told.total_operation_count, told.executions.len()), (10, 10));
    let refused = world.command(Command::Stop).unwrap_err();
    assert_eq!(refused, Rejection::NotFound("workflow execution already completed".into()));
}

#[test]
fn a_closed_job_is_kept_as_long_as_a_closed_workflow() {
    let mut world = World::new(1);
    world.command(Command::Start(Box::new(start(request(signal()))))).unwrap();
    assert_eq!(world.state.wake_time(), None);
    world.run();
    assert_eq!(world.state.wake_time(), Some(world.now + RETENTION));
    world.command(Command::Wake).unwrap();
    assert!(world.state.exists(), "too early");
    world.now = world.now + RETENTION;
    world.command(Command::Wake).unwrap();
    assert!(!world.state.exists() && world.rows.is_empty());
}

#[test]
fn a_query_that_is_refused_fails_the_job() {
    let mut world = World::new(1);
    world.command(Command::Start(Box::new(start(request(signal()))))).unwrap();
    world.command(Command::FinishErrand(Errand::Count, ErrandOutcome::Refused)).unwrap();
    assert_eq!(world.state.describe().state(), BatchOperationState::Failed);
    assert_eq!(world.state.errands(), []);
}

#[test]
fn what_is_for_open_workflows_looks_for_no_others() {
    let open = "(WorkflowType = 'a') AND (ExecutionStatus = 'Running' OR ExecutionStatus = 'Paused')";
    let unpause = |activity| {
        Wanted::UnpauseActivitiesOperation(BatchOperationUnpauseActivities {
            activity: Some(activity),
            ..BatchOperationUnpauseActivities::default()
        })
    };
    use batch_operation_unpause_activities::Activity;
    for (operation, expected) in [
        (Wanted::TerminationOperation(BatchOperationTermination::default()), open),
        (Wanted::DeletionOperation(BatchOperationDeletion::default()), "WorkflowType = 'a'"),
        (Wanted::ResetOperation(BatchOperationReset::default()), "WorkflowType = 'a'"),
        (unpause(Activity::MatchAll(true)), open),
        (
            unpause(Activity::Type("it's".into())),
            "(TemporalPauseInfo = 'property:activityType=it''s' AND (WorkflowType = 'a')) AND (ExecutionStatus = 'Running' OR ExecutionStatus = 'Paused')",
        ),
    ] {
        let mut world = World::new(0);
        world.command(Command::Start(Box::new(start(request(operation))))).unwrap();
        let Some(ErrandRequest::Count { query }) = world.state.errand_request(Errand::Count) else { panic!() };
        assert_eq!(query, expected);
    }
}
