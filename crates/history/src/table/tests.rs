//! Every key decodes to what it was made from, and sorts as its parts do.

use base::{Entropy, SeededEntropy, Timestamp};
use execution::workflow::{ActivityTaskRef, RowKey, Task, WorkflowTaskRef};
use proptest::prelude::*;
use temporalio_protos::temporal::api::common::v1::Priority;

use super::key::Table;
use super::timer::Lane;
use super::{current, event, key, pending, small, state, timer};
use crate::run::{RunKey, WorkflowKey};

fn id() -> impl Strategy<Value = String> {
    prop_oneof![
        any::<String>(),
        any::<u128>().prop_map(|bits| uuid::Uuid::from_u128(bits).to_string()),
        any::<u128>().prop_map(|bits| uuid::Uuid::from_u128(bits).to_string().to_uppercase()),
        any::<u128>().prop_map(|bits| uuid::Uuid::from_u128(bits).simple().to_string()),
    ]
}

fn run() -> impl Strategy<Value = RunKey> {
    (id(), id(), id()).prop_map(|(namespace, workflow, run)| WorkflowKey::new(&namespace, &workflow).run(&run))
}

fn row() -> impl Strategy<Value = RowKey> {
    prop_oneof![
        Just(RowKey::Core),
        Just(RowKey::Start),
        any::<i64>().prop_map(RowKey::Activity),
        any::<i64>().prop_map(RowKey::Timer),
        any::<u64>().prop_map(RowKey::Buffered),
        any::<String>().prop_map(RowKey::SignalRequest),
    ]
}

fn task() -> impl Strategy<Value = Task> {
    let priority = proptest::option::of((1..5_i32).prop_map(|priority_key| Priority {
        priority_key,
        fairness_key: "key".into(),
        fairness_weight: 0.5,
    }));
    let normal_queue = proptest::option::of("normal");
    let fields = (any::<bool>(), "[a-z]*", normal_queue, any::<i64>(), any::<i64>(), any::<u64>(), priority);
    fields.prop_map(|(is_activity, task_queue, normal_queue, scheduled_event_id, stamp, time, priority)| {
        let scheduled_time = Timestamp::from_nanos(time);
        if is_activity {
            Task::Activity(ActivityTaskRef { task_queue, scheduled_event_id, stamp, scheduled_time, priority })
        } else {
            Task::Workflow(WorkflowTaskRef {
                task_queue,
                normal_queue,
                scheduled_event_id,
                stamp,
                scheduled_time,
                priority,
            })
        }
    })
}

proptest! {
    #[test]
    fn the_store_knows_which_rows_belong_together(run in run(), row in row(), event_id in any::<i64>()) {
        let prefix_of = key::PREFIXES.prefix_of;
        let small = |table| (small::prefix(table, &run.workflow), small::key(table, &run.workflow, 1).to_vec());
        let (state, events) = (state::Keys::of(&run).of_row(&row).to_vec(), event::key(&run, event_id));
        let of_cell = |key: Vec<u8>| (key[..key::HEADER_BYTES].to_vec(), key);
        let timer = timer::key(timer::Lane::Timer.at(base::Timestamp::ZERO), &run);
        let chores = [timer, pending::key(&run), super::expired::key(&run).to_vec()].map(of_cell);
        let tables = [(state::prefix(&run), state), (event::prefix(&run), events)].into_iter().chain(chores);
        for (prefix, key) in tables.chain([Table::Schedule, Table::Batch].map(small)) {
            prop_assert_eq!(prefix_of(&key), Some(&prefix[..]));
            prop_assert_eq!(prefix_of(&prefix), Some(&prefix[..]));
            prop_assert_eq!(prefix_of(&prefix[..prefix.len() - 1]), None);
        }
        prop_assert!(prefix_of(&current::key(&run.workflow)).is_none());
    }

    #[test]
    fn the_rows_of_a_run_are_dated_by_its_id(other in run(), row in row(), millis in 0..1_u64 << 43, seed: u64) {
        let entropy = SeededEntropy::new(seed);
        let ids = [entropy.uuid_at(Timestamp::from_millis(millis)), entropy.uuid(), "schedule".to_owned()];
        for (run_id, date) in ids.into_iter().zip([Some(millis), None, None]) {
            let run = other.workflow.run(&run_id);
            let wake_ups = [Lane::Timer, Lane::Retention].map(|lane| timer::key(lane.at(Timestamp::from_nanos(seed)), &run));
            let rows = [state::Keys::of(&run).of_row(&row).to_vec(), event::key(&run, 1)];
            let tables = [Table::State, Table::History, Table::Pending, Table::Visible, Table::Expired];
            for key in wake_ups.into_iter().chain(rows).chain(tables.map(|table| key::run_prefix(table, &run))) {
                prop_assert_eq!((key::PREFIXES.date_of)(&key), date);
                prop_assert_eq!((key::PREFIXES.date_of)(&key[..key::HEADER_BYTES]), None);
            }
        }
        prop_assert_eq!((key::PREFIXES.date_of)(&current::key(&other.workflow)), None);
    }

    #[test]
    fn what_retention_and_timers_read_gets_small_blocks(run in run()) {
        let wake_up = |lane: Lane| timer::key(lane.at(base::Timestamp::ZERO), &run);
        let [timer, removal] = [Lane::Timer, Lane::Retention].map(wake_up);
        let keys = [current::key(&run.workflow), timer, removal, state::prefix(&run), event::key(&run, 1)];
        prop_assert_eq!(keys.map(|key| (key::PREFIXES.is_read_alone)(&key, &[])), [true, true, true, false, false]);
    }

    #[test]
    fn so_do_receipts(run in run(), id in id()) {
        let rows = [RowKey::SignalRequest(id.clone()), RowKey::Update(id.clone()), RowKey::RequestId(id), RowKey::Start];
        let is_alone = |row| (key::PREFIXES.is_read_alone)(state::Keys::of(&run).of_row(&row), &[]);
        prop_assert_eq!(rows.map(is_alone), [true, true, false, false]);
    }

    #[test]
    fn an_id_comes_back(id in id()) {
        let mut buffer = Vec::new();
        key::put_id(&mut buffer, &id);
        prop_assert_eq!(key::take_id(&mut &buffer[..]), Some(id));
    }

    #[test]
    fn the_current_run_comes_back(run_id in id()) {
        prop_assert_eq!(current::decode(&current::encode(&run_id)).unwrap(), run_id);
    }

    #[test]
    fn a_state_row_comes_back(run in run(), row in row()) {
        let key = state::Keys::of(&run).of_row(&row).to_vec();
        prop_assert_eq!(state::row(&key[state::prefix(&run).len()..]), Some(row));
    }

    #[test]
    fn history_sorts_by_event_id(run in run(), a in 1_i64.., b in 1_i64..) {
        let (key_a, key_b) = (event::key(&run, a), event::key(&run, b));
        prop_assert_eq!(a.cmp(&b), key_a.cmp(&key_b));
        prop_assert_eq!(event::first_event_id(&key_a[event::prefix(&run).len()..]), Some(a));
    }

    #[test]
    fn timers_sort_by_time(a in run(), b in run(), time_a: u64, time_b: u64, is_timer: bool) {
        let lane = if is_timer { Lane::Timer } else { Lane::Retention };
        let (time_a, time_b) = (Timestamp::from_nanos(time_a), Timestamp::from_nanos(time_b));
        let key_a = timer::key(lane.at(time_a), &a);
        prop_assert_eq!(timer::decode(lane, &key_a), Some((time_a, a.clone())));
        if a.workflow.cell == b.workflow.cell && time_a != time_b {
            prop_assert_eq!(time_a.cmp(&time_b), key_a.cmp(&timer::key(lane.at(time_b), &b)));
        }
    }

    #[test]
    fn pending_tasks_come_back_unless_they_are_many(tasks in proptest::collection::vec(task(), 0..110)) {
        let told = pending::tasks(&pending::encode(&tasks)).unwrap();
        prop_assert_eq!(told, (1..=100).contains(&tasks.len()).then_some(tasks));
    }

    #[test]
    fn a_peek_tells_the_queue_of_one_task_that_is_not_sticky(
        rows in proptest::collection::vec(proptest::collection::vec(task(), 0..3), 1..4)
    ) {
        let mut peek = pending::Peek::default();
        for tasks in rows {
            let expected = match &tasks[..] {
                [Task::Workflow(task)] if task.normal_queue.is_none() => Some(task.task_queue.as_str()),
                [Task::Activity(task)] => Some(task.task_queue.as_str()),
                _ => None,
            };
            prop_assert_eq!(peek.queue(&pending::encode(&tasks)), expected);
        }
    }

    #[test]
    fn a_pending_run_comes_back(run in run()) {
        prop_assert_eq!(pending::decode(&pending::key(&run)), Some(run));
    }

    #[test]
    fn runs_never_share_a_prefix(a in run(), b in run()) {
        if a != b {
            prop_assert!(!state::prefix(&a).starts_with(&state::prefix(&b)));
        }
    }

    #[test]
    fn garbage_is_no_key(bytes: Vec<u8>) {
        let _ = (timer::decode(Lane::Timer, &bytes), pending::decode(&bytes), state::row(&bytes));
        let _ = (key::PREFIXES.date_of)(&bytes);
    }
}

/// They are in every key that any version has stored.
#[test]
fn tables_keep_their_ids() {
    use super::key::Table::{
        Batch, Current, Expired, History, Pending, Reclaimed, Retention, Schedule, State, Timer, Visible,
    };
    let tables = [Current, State, History, Timer, Pending, Visible, Schedule, Batch, Expired, Retention, Reclaimed];
    assert_eq!(tables.map(|table| table as u8), [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11]);
}
