//! Shards that wait for room, and what they are promised.

use super::*;

/// Its cell is its id. Tasks are named by their shard and a number.
#[derive(Clone, Copy)]
struct Shard<'a> {
    bed: &'a Bed,
    id: u32,
    tenure: u64,
    queue: &'static str,
    priority_key: i32,
    was_held: bool,
}

fn shard(bed: &Bed, id: u32) -> Shard<'_> {
    Shard { bed, id, tenure: 1, queue: "q", priority_key: 0, was_held: false }
}

impl Shard<'_> {
    async fn offer(self, numbers: std::ops::Range<u32>, behind: u64) -> OfferTasksResponse {
        let Self { bed, id, tenure, queue, priority_key, was_held } = self;
        let tasks = numbers.map(|number| TaskRef { priority_key, ..task(&format!("{id}-{number}")) }).collect();
        let backlog =
            Vec::from_iter((behind > 0).then_some(ShardBacklog { priority_key, count: behind, oldest: None }));
        let offer = OfferTasks { tasks, backlog, shard_id: id, cell: id, tenure, was_held, ..Default::default() };
        let partition = PartitionKey { task_queue: queue.into(), ..key(WF, false) };
        let Ok(Response::Offer(answer)) = bed.call(partition, Request::Offer(offer)).await else { panic!() };
        answer
    }

    /// How many were accepted, and whether it is held.
    async fn gets(self, numbers: std::ops::Range<u32>, behind: u64) -> (u32, bool) {
        let answer = self.offer(numbers, behind).await;
        (answer.accepted, answer.is_held)
    }

    async fn lease(self) -> u64 {
        Self { queue: "any", ..self }.offer(0..0, 0).await.lease
    }
}

async fn take(bed: &Bed) -> String {
    answer(bed.poll(WF, false, "a").await).await
}

/// Shard and room of those for our queue since the last look.
async fn demanded(bed: &Bed) -> Vec<(u32, u32)> {
    settle().await;
    let all = std::mem::take(&mut *bed.shards.demands.lock().unwrap());
    all.into_iter().filter(|(_, queue, _)| queue == "q").map(|(shard, _, room)| (shard, room)).collect()
}

async fn backlog(bed: &Bed) -> i64 {
    described(bed, WF).await.stats.unwrap().approximate_backlog_count
}

#[tokio::test(start_paused = true)]
async fn shards_get_room_in_the_order_in_which_they_came() {
    with_service(|bed| async move {
        let [one, two, three] = [1, 2, 3].map(|id| shard(&bed, id));
        assert_eq!(three.gets(0..3, 9).await, (3, true));
        assert_eq!(two.gets(0..2, 0).await, (0, true));
        assert_eq!(three.gets(0..0, 10).await, (0, true), "a report keeps its place");
        assert_eq!(demanded(&bed).await, []);
        take(&bed).await;
        assert_eq!(demanded(&bed).await, [(3, 1)]);
        assert_eq!(one.gets(0..1, 0).await, (0, true), "that room is not for who comes now");
        assert_eq!(three.gets(0..0, 11).await, (0, false), "nor does a report use it up");
        take(&bed).await;
        assert_eq!(demanded(&bed).await, [(2, 1)]);
        assert_eq!(three.gets(3..5, 9).await, (1, true));
        assert_eq!(two.gets(0..1, 0).await, (1, false));
        for next in [1, 3] {
            take(&bed).await;
            assert_eq!(demanded(&bed).await, [(next, 1)]);
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_new_partition_demands_of_shards_that_were_held_only_what_it_needs() {
    with_config(Config::default(), |bed| async move {
        assert_eq!(shard(&bed, 0).gets(0..0, 500).await, (0, false), "there is room");
        let held = |id| Shard { was_held: true, ..shard(&bed, id) };
        for id in 1..20 {
            assert_eq!(held(id).gets(0..0, 500).await, (0, true));
        }
        assert_eq!(demanded(&bed).await, [], "nobody polls");
        let poll = bed.poll(WF, false, "a").await;
        assert_eq!(demanded(&bed).await, [(1, 8), (2, 8), (3, 8), (4, 8)]);
        for id in 1..=4 {
            assert_eq!(shard(&bed, id).gets(0..8, 492).await, (8, true));
        }
        assert_eq!(answer(poll).await, "1-0");
        assert_eq!(demanded(&bed).await, []);
        assert_eq!(backlog(&bed).await, 20 * 500 - 1);
        assert_eq!(held(19).gets(0..0, 0).await, (0, false), "it has nothing left");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_room_of_a_grant_is_not_given_again_while_its_tasks_are_accepted() {
    with_config(Config::default(), |bed| async move {
        let _poll = bed.poll(WF, false, "a").await;
        for id in [1, 2] {
            Shard { was_held: true, ..shard(&bed, id) }.offer(0..0, 500).await;
        }
        assert_eq!(demanded(&bed).await, [(1, 32)]);
        assert_eq!(shard(&bed, 1).gets(0..32, 468).await, (32, true));
        assert_eq!(demanded(&bed).await, []);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn urgent_tasks_are_demanded_before_any_poll_if_others_are_at_hand() {
    with_config(Config::default(), |bed| async move {
        shard(&bed, 1).offer(0..1, 0).await;
        Shard { priority_key: 1, was_held: true, ..shard(&bed, 2) }.offer(0..0, 5).await;
        assert_eq!(demanded(&bed).await, [(2, 32)]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn urgent_tasks_pass_a_full_window_and_its_line() {
    with_service(|bed| async move {
        let urgent = Shard { priority_key: 1, ..shard(&bed, 2) };
        assert_eq!(shard(&bed, 1).gets(0..4, 0).await, (3, true));
        assert_eq!(urgent.gets(0..4, 0).await, (3, true));
        assert_eq!(take(&bed).await, "2-0");
        assert_eq!(demanded(&bed).await, [(2, 1)]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn as_many_are_demanded_as_were_taken_lately() {
    // With a pause, what was taken before it does not count.
    for (pause, taken, room) in [(0, 516, 32), (10, 976, 8)] {
        with_config(Config::default(), |bed| async move {
            let one = shard(&bed, 1);
            assert_eq!(one.gets(0..1001, 0).await, (1000, true));
            for _ in 1..taken {
                take(&bed).await;
                pass(pause).await;
                one.lease().await;
            }
            assert_eq!(demanded(&bed).await, []);
            take(&bed).await;
            assert_eq!(demanded(&bed).await, [(1, room)]);
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn tasks_of_a_shard_that_is_away_do_not_stop_the_line() {
    with_config(Config { tasks_max: 200, ..Config::default() }, |bed| async move {
        shard(&bed, 1).offer(0..100, 0).await;
        assert_eq!(shard(&bed, 2).gets(0..1, 0).await, (0, true));
        (0..100).for_each(|number| bed.script(&format!("1-{number}"), [Script::Fail(Error::DeadlineExceeded)]));
        let _poll = bed.poll(WF, false, "a").await;
        assert_eq!(demanded(&bed).await, [(2, 8)]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_shard_that_is_slow_holds_up_nobody_and_keeps_its_turn() {
    with_service(|bed| async move {
        let [slow, two, three] = [1, 2, 3].map(|id| shard(&bed, id));
        slow.offer(0..3, 9).await;
        two.offer(0..1, 9).await;
        three.offer(0..1, 9).await;
        take(&bed).await;
        assert_eq!(demanded(&bed).await, [(1, 1)]);
        tokio::time::sleep(Config::default().sweep_interval + Duration::from_millis(100)).await;
        assert_eq!(demanded(&bed).await, [(2, 1)]);
        assert_eq!(slow.gets(3..4, 8).await, (1, true));
        pass(1).await;
        assert_eq!(bed.handle.lock().watched.len(), 0, "a line alone waits for no time");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_lease_changes_when_its_promise_cannot_be_kept() {
    with_service(|bed| async move {
        let (one, other) = (shard(&bed, 1), shard(&bed, 2));
        let (first, of_other) = (one.offer(0..3, 9).await.lease, other.lease().await);
        assert_eq!(one.lease().await, first);
        bed.shards.is_away.store(true, Ordering::Relaxed);
        take(&bed).await;
        assert_eq!(demanded(&bed).await, [(1, 1)]);
        let second = one.lease().await;
        assert_ne!(second, first, "the demand was lost");
        assert_eq!(other.lease().await, of_other);
        bed.handle.lock().close(&key(WF, false).into(), bed.handle.now());
        assert_ne!(one.lease().await, second, "its tasks were lost");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_backlog_counts_for_as_long_as_its_leader_asks_about_anything() {
    with_service(|bed| async move {
        let one = shard(&bed, 1);
        one.offer(0..3, 10).await;
        shard(&bed, 2).offer(0..0, 100).await;
        assert_eq!(backlog(&bed).await, 113);
        for _ in 0..100 {
            pass(10).await;
            one.lease().await;
        }
        assert_eq!(backlog(&bed).await, 13);
        let next = Shard { tenure: 2, ..one };
        next.lease().await;
        assert_eq!(backlog(&bed).await, 3);
        assert_eq!(next.gets(0..4, 0).await, (3, true), "those that are here already need no room");
        assert_eq!(backlog(&bed).await, 4);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn queues_that_nobody_polls_get_half_of_the_room_and_the_others_some_in_any_case() {
    with_config(Config { tasks_max: 100, ..Config::default() }, |bed| async move {
        let one = shard(&bed, 1);
        assert_eq!(Shard { queue: "unpolled", ..one }.gets(0..90, 0).await, (50, true));
        assert_eq!(one.gets(0..90, 0).await, (0, true));
        for _ in 0..100 {
            pass(10).await;
            one.lease().await;
        }
        let poll = bed.poll(WF, false, "a").await;
        assert_eq!(demanded(&bed).await, [(1, 32)], "it was remembered, though it had no task here");
        assert_eq!(one.gets(0..90, 0).await, (50, true));
        assert_eq!(answer(poll).await, "1-0");
        let _parked = bed.poll(ACT, false, "a").await;
        let runs: Vec<String> = (0..90).map(|number| number.to_string()).collect();
        assert_eq!(bed.offer(ACT, false, &runs.iter().map(String::as_str).collect::<Vec<_>>()).await.accepted, 16);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_poll_finds_its_tasks_among_more_queues_than_can_be_loaded() {
    with_config(Config { partitions_max: 4, ..Config::default() }, |bed| async move {
        for queue in ["x", "y"] {
            assert_eq!(Shard { queue, ..shard(&bed, 1) }.gets(0..1, 0).await, (1, false));
        }
        assert_eq!(shard(&bed, 2).gets(0..1, 0).await, (0, true));
        let poll = bed.poll(WF, false, "a").await;
        assert_eq!(demanded(&bed).await, [(2, 1)]);
        assert_eq!(shard(&bed, 2).gets(0..1, 0).await, (1, false));
        assert_eq!(answer(poll).await, "2-0");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn shards_that_were_turned_away_hear_when_there_is_room_again() {
    with_config(Config { partitions_max: 2, ..Config::default() }, |bed| async move {
        drop(bed.poll(ACT, false, "a").await.await);
        let answer = shard(&bed, 1).offer(0..1, 0).await;
        assert!(answer.is_held);
        bed.handle.lock().partitions.clear();
        pass(11).await;
        assert_ne!(shard(&bed, 1).lease().await, answer.lease);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_shard_of_the_last_version_is_not_held_and_need_not_queue() {
    with_service(|bed| async move {
        let old = Shard { tenure: 0, ..shard(&bed, 3) };
        shard(&bed, 1).offer(0..3, 9).await;
        shard(&bed, 2).offer(0..1, 9).await;
        assert_eq!(old.gets(0..2, 0).await, (0, false));
        take(&bed).await;
        assert_eq!(old.gets(0..2, 0).await, (1, false));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_query_passes_a_full_window_and_its_line() {
    with_service(|bed| async move {
        assert_eq!(shard(&bed, 1).gets(0..5, 9).await, (3, true));
        let mut asked = pin!(bed.call(key(WF, false), queries::query()));
        assert!(futures_util::poll!(&mut asked).is_pending());
        let body = bed.poll(WF, false, "a").await.await.unwrap().unwrap();
        assert_eq!(PollWorkflowTaskQueueResponse::decode(body).unwrap().attempt, 5);
    })
    .await;
}
