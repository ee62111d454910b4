//! What a shard keeps of its queues, leaves to the rows, and looks for there.

use api::internal::DemandTasks;
use api::internal::demand_tasks::Demand;
use base::Timestamp;
use execution::workflow::ActivityTaskRef;
use temporalio_protos::temporal::api::common::v1::Priority;

use super::*;
use crate::run::WorkflowKey;
use crate::shard::waiting::{Aim, Course, Round};
use crate::table::cells::CellSet;
use crate::table::pending;

pub(super) fn task(queue: &str, number: i64) -> (RunKey, Task) {
    let task = ActivityTaskRef {
        task_queue: queue.into(),
        scheduled_event_id: number,
        stamp: 0,
        scheduled_time: Timestamp::from_millis(number.unsigned_abs()),
        priority: None,
    };
    (WorkflowKey::new("ns", "x").run("r"), Task::Activity(task))
}

pub(super) fn push(dispatch: &mut Dispatch, queue: &str, numbers: std::ops::Range<i64>) {
    for number in numbers {
        let (run, task) = task(queue, number);
        dispatch.push_found(&run, &task, 16);
    }
}

pub(super) fn waiting(dispatch: &Dispatch, queue: &str) -> Vec<i64> {
    let found = dispatch.queues.iter().find(|(key, _)| key.task_queue == queue);
    found.map_or(vec![], |(_, queue)| queue.waiting.values().map(|task| task.key.scheduled_event_id).collect())
}

pub(super) fn start(dispatch: &mut Dispatch, queue: &str, number: i64) {
    let (run, task) = task(queue, number);
    dispatch.forget(&run, TaskKind::Activity, &reference(&run, &task));
}

#[test]
fn what_has_no_room_is_looked_for_once_there_is_some() {
    let mut dispatch = Dispatch::new(1);
    push(&mut dispatch, "dead", 0..40);
    push(&mut dispatch, "alive", 100..103);
    assert_eq!(waiting(&dispatch, "dead"), (0..8).collect::<Vec<_>>(), "the oldest stay, without a gap");
    assert_eq!(waiting(&dispatch, "alive"), [100, 101, 102], "a short queue is not cut for a long one");
    // Nobody takes any: reading the rows again would only find the same.
    for _ in 0..3 {
        assert_eq!(dispatch.take_overflow(16), None);
        push(&mut dispatch, "alive", 103..104);
        start(&mut dispatch, "alive", 103);
    }
    for number in 0..4 {
        start(&mut dispatch, "dead", number);
        assert_eq!(dispatch.take_overflow(16), None);
    }
    start(&mut dispatch, "dead", 4);
    assert_eq!(dispatch.take_overflow(16), Some(Aim::Refill));
    push(&mut dispatch, "dead", 5..40);
    assert_eq!(waiting(&dispatch, "dead"), (5..13).collect::<Vec<_>>());
    assert!(!dispatch.is_refilling(), "it has as many as it had");
    assert_eq!(dispatch.take_overflow(16), None);
}

#[test]
fn urgent_tasks_are_looked_for_while_others_still_wait() {
    let mut dispatch = Dispatch::new(1);
    let push_urgent = |dispatch: &mut Dispatch, numbers: std::ops::Range<i64>| {
        for (run, mut task) in numbers.map(|number| task("q", number)) {
            let Task::Activity(activity) = &mut task else { unreachable!() };
            activity.priority = Some(Priority { priority_key: 1, ..Priority::default() });
            dispatch.push_found(&run, &task, 16);
        }
    };
    push_urgent(&mut dispatch, 0..40);
    (0..5).for_each(|number| start(&mut dispatch, "q", number));
    assert_eq!(dispatch.take_overflow(16), Some(Aim::Refill));
    push(&mut dispatch, "q", 100..107);
    push_urgent(&mut dispatch, 8..13);
    assert!(!dispatch.is_refilling());
    (5..10).for_each(|number| start(&mut dispatch, "q", number));
    assert_eq!(dispatch.take_overflow(16), Some(Aim::Refill), "or the seven go before those in the rows");
}

#[test]
fn more_queues_than_places_take_turns() {
    let mut dispatch = Dispatch::new(1);
    for queue in 0..20 {
        push(&mut dispatch, &queue.to_string(), queue..queue + 1);
    }
    assert_eq!((dispatch.waiting, dispatch.take_overflow(16)), (16, None));
    for queue in 0..9 {
        start(&mut dispatch, &queue.to_string(), queue);
    }
    assert_eq!(dispatch.take_overflow(16), Some(Aim::All));
}

/// Of a workflow of its own, so that it is in some cell.
fn scattered(queue: &str, number: i64) -> (RunKey, Task) {
    (WorkflowKey::new("ns", &format!("w{number}")).run("r"), task(queue, number).1)
}

fn cells(numbers: impl IntoIterator<Item = i64>) -> CellSet {
    numbers.into_iter().map(|number| scattered("", number).0.workflow.cell.index()).collect()
}

fn key(dispatch: &Dispatch, queue: &str) -> Arc<QueueKey> {
    let (run, task) = task(queue, 0);
    dispatch.key_of(&run, &task)
}

/// As the rows have them.
fn find(dispatch: &mut Dispatch, queue: &str, numbers: impl IntoIterator<Item = i64>) {
    let mut tasks: Vec<_> = numbers.into_iter().map(|number| scattered(queue, number)).collect();
    tasks.sort_by_key(|(run, _)| run.workflow.cell);
    for (run, task) in &tasks {
        dispatch.push_found(run, task, 16);
    }
}

/// All tasks that wait go to the rows.
fn hold_all(dispatch: &mut Dispatch) {
    dispatch.queues.values_mut().for_each(|queue| queue.pause = Some(queue::Pause::Held));
    dispatch.make_room(1);
}

/// Its first task is cut off, the others come after that.
fn make_dormant(dispatch: &mut Dispatch, queue: &str, numbers: impl IntoIterator<Item = i64>) {
    for (run, task) in numbers.into_iter().map(|number| scattered(queue, number)) {
        dispatch.push(&run, &task, 16);
        hold_all(dispatch);
    }
}

fn demand(dispatch: &mut Dispatch, queue: &str) {
    let demand =
        Demand { namespace_id: "ns".into(), task_queue: queue.into(), is_of_activities: true, ..Demand::default() };
    dispatch.on_demands(DemandTasks { tenure: 1, demands: vec![demand] }).unwrap();
}

#[test]
fn short_queues_are_fetched_from_their_cells_and_counted_anew() {
    let mut dispatch = Dispatch::new(1);
    for (queue, numbers) in [("a", 0..3), ("b", 3..8), ("other", 8..10)] {
        make_dormant(&mut dispatch, queue, numbers);
    }
    ["a", "b"].into_iter().for_each(|queue| demand(&mut dispatch, queue));
    assert_eq!(dispatch.take_overflow(16), Some(Aim::Fetch(cells(0..8))));
    dispatch.begin(Course::Aside);
    find(&mut dispatch, "other", 8..9);
    // One has ended.
    find(&mut dispatch, "a", 0..2);
    find(&mut dispatch, "b", 3..8);
    dispatch.found_all(false);
    let counts =
        ["a", "b", "other"].map(|name| (waiting(&dispatch, name).len(), dispatch.census.tasks(&key(&dispatch, name))));
    assert_eq!(counts, [(2, 0), (5, 0), (0, 2)]);
    assert_eq!(dispatch.take_overflow(16), None);
}

#[test]
fn only_a_fetch_passes_rows_and_only_those_that_list_a_task_of_another_queue() {
    let mut dispatch = Dispatch::new(1);
    make_dormant(&mut dispatch, "a", 0..3);
    demand(&mut dispatch, "a");
    assert_eq!(dispatch.take_overflow(16), Some(Aim::Fetch(cells(0..3))));
    let row = |queues: &[&str]| pending::encode(&queues.iter().map(|queue| task(queue, 1).1).collect::<Vec<_>>());
    let rows = [row(&["b"]), row(&["a"]), row(&["b", "a"]), row(&[])];
    for (course, expected) in [(Course::Aside, [true, false, false, false]), (Course::Onward, [false; 4])] {
        dispatch.begin(course);
        assert_eq!(rows.each_ref().map(|row| dispatch.fetch_passes_row(row)), expected);
    }
}

#[test]
fn short_queues_that_do_not_fit_together_share_a_refill() {
    let mut dispatch = Dispatch::new(1);
    make_dormant(&mut dispatch, "a", 0..4);
    make_dormant(&mut dispatch, "b", 4..9);
    ["a", "b"].into_iter().for_each(|queue| demand(&mut dispatch, queue));
    assert_eq!(dispatch.take_overflow(16), Some(Aim::Refill));
}

#[test]
fn a_long_queue_has_its_turn_between_two_fetches() {
    let mut dispatch = Dispatch::new(1);
    for (queue, numbers) in [("long", 0..9), ("a", 9..10), ("b", 10..11)] {
        make_dormant(&mut dispatch, queue, numbers);
    }
    ["long", "a"].into_iter().for_each(|queue| demand(&mut dispatch, queue));
    assert_eq!(dispatch.take_overflow(16), Some(Aim::Fetch(cells([9]))));
    dispatch.begin(Course::Aside);
    dispatch.found_all(false);
    demand(&mut dispatch, "b");
    assert_eq!(dispatch.take_overflow(16), Some(Aim::Refill));
}

#[test]
fn what_a_refill_has_not_come_to_is_fetched_later() {
    let mut dispatch = Dispatch::new(1);
    make_dormant(&mut dispatch, "q", 0..12);
    demand(&mut dispatch, "q");
    assert_eq!(dispatch.take_overflow(16), Some(Aim::Refill));
    dispatch.begin(Course::FromFirst);
    find(&mut dispatch, "q", 0..8);
    assert!(!dispatch.is_refilling());
    for (run, task) in (0..8).map(|number| scattered("q", number)) {
        dispatch.forget(&run, TaskKind::Activity, &reference(&run, &task));
    }
    assert_eq!(dispatch.take_overflow(16), Some(Aim::Fetch(cells(0..12))));
}

#[test]
fn a_round_goes_on_behind_a_fetch_and_counts_each_task_once() {
    let mut numbers: Vec<_> = (0..22).collect();
    numbers.sort_by_key(|number| scattered("", *number).0.workflow.cell);
    let (new, short) = (numbers.remove(15), numbers.pop().unwrap());
    let mut dispatch = Dispatch::new(1);
    make_dormant(&mut dispatch, "long", numbers.iter().copied());
    make_dormant(&mut dispatch, "short", [short]);
    let counted = |dispatch: &Dispatch| dispatch.census.tasks(&key(dispatch, "long"));
    dispatch.begin(Course::FromFirst);
    dispatch.ready.clear();
    find(&mut dispatch, "long", numbers[..10].iter().copied());
    assert!(dispatch.ready.is_empty(), "that is no news");
    demand(&mut dispatch, "short");
    assert_eq!(dispatch.take_overflow(16), Some(Aim::Fetch(cells([short]))));
    dispatch.begin(Course::Aside);
    find(&mut dispatch, "long", numbers[5..].iter().copied());
    find(&mut dispatch, "short", [short]);
    dispatch.found_all(false);
    let (run, task) = scattered("long", new);
    dispatch.push(&run, &task, 16);
    assert_eq!(counted(&dispatch), 21);
    dispatch.begin(Course::Onward);
    find(&mut dispatch, "long", numbers[10..].iter().copied().chain([new]));
    dispatch.end(Round::Whole);
    assert_eq!(counted(&dispatch), 21);
}

#[test]
fn a_task_that_is_fetched_behind_the_round_is_not_counted_twice_meanwhile() {
    let mut dispatch = Dispatch::new(1);
    make_dormant(&mut dispatch, "q", 0..3);
    dispatch.begin(Course::FromFirst);
    find(&mut dispatch, "q", 0..3);
    demand(&mut dispatch, "q");
    assert_eq!(dispatch.take_overflow(16), Some(Aim::Fetch(cells(0..3))));
    dispatch.begin(Course::Aside);
    find(&mut dispatch, "q", 0..1);
    assert_eq!((waiting(&dispatch, "q").len(), dispatch.census.tasks(&key(&dispatch, "q"))), (1, 2));
}

#[tokio::test(start_paused = true)]
async fn a_task_that_has_come_back_is_fetched_though_its_row_names_the_sticky_queue() {
    let (mut dispatch, run) = (Dispatch::new(1), scattered("", 0).0);
    let task = WorkflowTaskRef {
        task_queue: "sticky".into(),
        normal_queue: Some("normal".into()),
        scheduled_event_id: 5,
        stamp: 0,
        scheduled_time: Timestamp::ZERO,
        priority: None,
    };
    dispatch.push_returned(&run, task.clone(), 16);
    hold_all(&mut dispatch);
    let demand = Demand { namespace_id: "ns".into(), task_queue: "normal".into(), ..Demand::default() };
    dispatch.on_demands(DemandTasks { tenure: 1, demands: vec![demand] }).unwrap();
    assert_eq!(dispatch.take_overflow(16), Some(Aim::Fetch(cells([0]))));
    dispatch.begin(Course::Aside);
    dispatch.push_found(&run, &Task::Workflow(task), 16);
    assert_eq!(waiting(&dispatch, "normal"), [5]);
}

#[test]
fn a_task_that_was_not_counted_yet_is_news() {
    let mut dispatch = Dispatch::new(1);
    make_dormant(&mut dispatch, "q", 0..1);
    dispatch.ready.clear();
    dispatch.begin(Course::FromFirst);
    find(&mut dispatch, "q", 0..2);
    assert!(dispatch.ready.contains(&key(&dispatch, "q")));
}

#[test]
fn no_fetch_takes_the_place_of_a_review() {
    let mut dispatch = Dispatch::new(1);
    make_dormant(&mut dispatch, "q", 0..1);
    demand(&mut dispatch, "q");
    dispatch.review_in(Duration::ZERO);
    assert_eq!(dispatch.take_overflow(16), Some(Aim::All));
}

#[test]
fn a_guest_keeps_no_refill_going_and_is_fetched_from_all_its_cells_afterwards() {
    let mut dispatch = Dispatch::new(1);
    make_dormant(&mut dispatch, "long", 0..12);
    make_dormant(&mut dispatch, "guest", 20..23);
    demand(&mut dispatch, "long");
    assert_eq!(dispatch.take_overflow(16), Some(Aim::Refill));
    dispatch.begin(Course::FromFirst);
    demand(&mut dispatch, "guest");
    dispatch.invite(16);
    find(&mut dispatch, "guest", [21]);
    find(&mut dispatch, "long", 0..8);
    assert_eq!((waiting(&dispatch, "guest"), dispatch.is_refilling()), (vec![21], false));
    assert_eq!(dispatch.take_overflow(16), Some(Aim::Fetch(cells(20..23))));
}

#[test]
fn a_guest_has_not_had_all_its_rows_when_the_pass_has_ended() {
    let mut dispatch = Dispatch::new(1);
    make_dormant(&mut dispatch, "q", 0..3);
    dispatch.begin(Course::FromFirst);
    find(&mut dispatch, "q", 0..3);
    demand(&mut dispatch, "q");
    dispatch.invite(16);
    dispatch.end(Round::Whole);
    dispatch.found_all(false);
    assert_eq!(dispatch.census.tasks(&key(&dispatch, "q")), 3);
    assert_eq!(dispatch.take_overflow(16), Some(Aim::Fetch(cells(0..3))));
}

#[test]
fn a_queue_that_is_cut_anew_in_its_refill_goes_on_as_a_guest_and_forgets_no_cell() {
    let mut dispatch = Dispatch::new(1);
    make_dormant(&mut dispatch, "q", 0..3);
    demand(&mut dispatch, "q");
    dispatch.plan_refill(16);
    dispatch.begin(Course::FromFirst);
    make_dormant(&mut dispatch, "q", [3]);
    demand(&mut dispatch, "q");
    dispatch.invite(16);
    assert!(!dispatch.is_refilling());
    assert_eq!(dispatch.take_overflow(16), Some(Aim::Fetch(cells(0..4))));
}
