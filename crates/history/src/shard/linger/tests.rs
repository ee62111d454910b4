//! When starts linger and for how long, by a clock that the test moves.

use temporalio_protos::temporal::api::common::v1::Priority;

use super::*;

const QUEUE: Queue = Queue(0);
const MILLI: Duration = Duration::from_millis(1);

struct Shard {
    linger: Linger<u32>,
    now: Instant,
}

impl Shard {
    /// For long enough, by so many milliseconds.
    fn lagging(lag: u32) -> Self {
        let mut shard = Self { linger: Linger::new(), now: Instant::now() };
        shard.lag(QUEUE, lag, STANDING);
        shard
    }

    /// A task is started now, and each 100 ms until the time is over.
    fn lag(&mut self, queue: Queue, lag: u32, time: Duration) {
        let end = self.now + time;
        self.linger.note_lag(queue, MILLI * lag, self.now);
        while self.now < end {
            self.now += MILLI * 100;
            self.linger.note_lag(queue, MILLI * lag, self.now);
        }
    }

    fn keeps(&mut self, start: u32, queue: Queue, delay: Duration) -> bool {
        self.linger.keep(start, queue, delay, self.now).is_none()
    }

    /// For how many milliseconds the second of two starts lingers.
    fn time(&mut self, queue: Queue, delay: Duration) -> u128 {
        (0..2).for_each(|start| _ = self.keeps(start, queue, delay));
        let time = self.linger.until().map_or(0, |until| (until - self.now).as_millis());
        self.linger.take();
        time
    }
}

#[test]
fn starts_linger_for_what_both_the_lag_and_the_delay_allow() {
    let half = MILLI / 2;
    for (lag, delay, expected) in
        [(3, MILLI, 0), (4, MILLI, 16), (99, half / 2, 0), (99, half, 16), (99, MILLI * 9, 64)]
    {
        assert_eq!(Shard::lagging(lag).time(QUEUE, delay), expected, "{lag} ms, {delay:?}");
    }
    assert_eq!(Shard::lagging(99).time(Queue(1), MILLI), 0);
}

#[test]
fn a_lag_has_to_stand_and_to_be_seen() {
    let mut shard = Shard::lagging(99);
    shard.now += MEMORY;
    assert_eq!(shard.time(QUEUE, MILLI), 0);
    shard.lag(QUEUE, 99, MILLI * 900);
    assert_eq!(shard.time(QUEUE, MILLI), 0);
    shard.lag(QUEUE, 99, MILLI * 100);
    assert_eq!(shard.time(QUEUE, MILLI), 32);
}

#[test]
fn a_few_tasks_without_a_lag_do_not_end_it_and_many_do() {
    let mut shard = Shard::lagging(16);
    shard.lag(QUEUE, 0, MILLI * 200);
    assert_eq!(shard.time(QUEUE, MILLI), 32);
    shard.lag(QUEUE, 0, STANDING);
    shard.lag(QUEUE, 99, Duration::ZERO);
    assert_eq!(shard.time(QUEUE, MILLI), 0);
}

#[test]
fn one_long_wait_is_no_standing_lag() {
    let mut shard = Shard { linger: Linger::new(), now: Instant::now() };
    shard.lag(QUEUE, 60_000, Duration::ZERO);
    shard.lag(QUEUE, 0, STANDING);
    assert_eq!(shard.time(QUEUE, MILLI), 0);
    assert!(shard.linger.knows_no_lag());
}

#[test]
fn none_lingers_while_proposals_are_large() {
    let mut shard = Shard::lagging(99);
    for (requests, expected) in [(5, 32), (7, 0), (5, 32)] {
        (0..100).for_each(|_| shard.linger.note_proposal(requests));
        assert_eq!(shard.time(QUEUE, MILLI), expected, "{requests}");
    }
}

#[test]
fn none_lingers_that_can_expect_no_company() {
    let mut shard = Shard::lagging(99);
    for (gap, lingers) in [(0, false), (32, false), (31, true)] {
        shard.now += MILLI * gap;
        assert_eq!(shard.keeps(gap, QUEUE, MILLI), lingers, "after {gap} ms");
    }
}

#[test]
fn later_ones_go_with_the_first_and_at_once_when_they_are_enough() {
    let mut shard = Shard::lagging(99);
    assert!(!shard.keeps(0, QUEUE, MILLI) && shard.keeps(1, QUEUE, MILLI));
    let until = shard.now + MILLI * 32;
    shard.now += MILLI * 10;
    for start in 2..=64 {
        assert_eq!(shard.linger.until(), Some(until));
        assert!(shard.keeps(start, QUEUE, MILLI));
    }
    assert_eq!(shard.linger.until(), Some(shard.now));
    assert_eq!((shard.linger.take(), shard.linger.until()), ((1..=64).collect(), None));
}

#[test]
fn few_queues_are_known_and_give_way_when_their_lag_is_over() {
    let mut shard = Shard::lagging(99);
    (1..100).for_each(|queue| shard.lag(Queue(queue), 99, Duration::ZERO));
    assert_eq!((shard.linger.lags.len(), shard.time(QUEUE, MILLI)), (QUEUES_MAX, 32));
    shard.lag(Queue(99), 99, MEMORY + STANDING);
    assert_eq!(shard.time(Queue(99), MILLI), 32);
}

#[test]
fn a_start_has_the_queue_of_the_tasks_that_it_would_wait_behind() {
    let named = |name: &str| TaskQueue { name: name.into(), ..TaskQueue::default() };
    let start = |name: &str, priority_key| StartWorkflowExecutionRequest {
        task_queue: Some(named(name)),
        priority: Some(Priority { priority_key, ..Priority::default() }),
        ..Default::default()
    };
    let task = TaskRef { namespace_id: "n".into(), ..TaskRef::default() };
    let queue = Queue::of_task(&task, Some(&named("q")));
    assert_eq!(Queue::of_task(&TaskRef { normal_queue: "q".into(), ..task }, Some(&named("sticky"))), queue);
    for (namespace_id, name, key, is_same) in
        [("n", "q", 3, true), ("n", "q", 1, false), ("n", "r", 0, false), ("o", "q", 0, false)]
    {
        assert_eq!(
            Queue::of_start(namespace_id, &start(name, key)) == Some(queue),
            is_same,
            "{namespace_id} {name} {key}"
        );
    }
    let eager = StartWorkflowExecutionRequest { request_eager_execution: true, ..start("q", 0) };
    assert_eq!(Queue::of_start("n", &eager), None);
}
