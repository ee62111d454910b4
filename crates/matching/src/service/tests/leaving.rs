//! Workers, partitions and nodes that go away.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_silent_sticky_queue_gives_its_tasks_back() {
    with_service(|bed| async move {
        bed.offer(WF, true, &["r1"]).await;
        settle().await;
        assert_eq!(bed.log(), ["sticky r1"]);
        let poll = bed.poll(WF, true, "a").await;
        bed.offer(WF, true, &["r2"]).await;
        assert_eq!(answer(poll).await, "r2");
        bed.offer(WF, true, &["r3"]).await;
        pass(9).await;
        assert_eq!(bed.log(), ["sticky r1", "start r2"]);
        pass(2).await;
        assert_eq!(bed.log(), ["sticky r1", "start r2", "sticky r3"]);
        assert_eq!(bed.handle.lock().tasks, 0);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_shuts_down_gets_no_more_tasks() {
    with_service(|bed| async move {
        for (namespace_id, task_queue) in [("earlier", "a"), ("other", "a"), ("other", "z")] {
            let other =
                PartitionKey { namespace_id: namespace_id.into(), task_queue: task_queue.into(), ..key(WF, false) };
            bed.call(other, Request::Offer(OfferTasks { tasks: vec![task("r0")], ..Default::default() }))
                .await
                .unwrap();
        }
        let gone = [bed.poll(WF, false, "a").await, bed.poll(ACT, false, "a").await, bed.poll(WF, true, "").await];
        let stays = bed.poll(WF, false, "b").await;
        let cancel = CancelPolls { worker_instance_key: "a".into(), sticky_queue: "sticky-q".into(), poll_id: 0 };
        bed.call(key(WF, false), Request::CancelPolls(cancel)).await.unwrap();
        for poll in gone {
            assert_eq!(answer(poll).await, "");
        }
        let late = bed.poll(WF, false, "a").await;
        assert!(late.is_finished());
        let pollers = described(&bed, WF).await.pollers;
        assert_eq!(pollers.iter().map(|poller| poller.identity.as_str()).collect::<Vec<_>>(), ["id-b"]);
        bed.offer(WF, false, &["r1"]).await;
        assert_eq!(answer(stays).await, "r1");
        bed.offer(WF, true, &["r2"]).await;
        settle().await;
        assert_eq!(bed.log(), ["start r1", "sticky r2"]);
        assert_eq!(["a", "b"].map(|worker| bed.handle.lock().polls_by_worker.of(worker).count()), [0, 0]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_poll_still_gets_the_task_that_is_on_its_way() {
    with_service(|bed| async move {
        bed.script("r1", [Script::Hold]);
        let polls = [bed.poll_as(7, WF, false, "a").await, bed.poll_as(8, WF, false, "a").await];
        bed.offer(WF, false, &["r1"]).await;
        settle().await;
        for poll_id in [7, 8] {
            let cancel = CancelPolls { poll_id, ..CancelPolls::default() };
            bed.call(key(WF, false), Request::CancelPolls(cancel)).await.unwrap();
        }
        settle().await;
        assert!(!polls[0].is_finished() && polls[1].is_finished());
        bed.shards.release.notify_one();
        let [first, second] = polls;
        assert_eq!((answer(first).await.as_str(), answer(second).await.as_str()), ("r1", ""));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_shuts_down_while_a_task_starts_does_not_wait_for_another() {
    with_service(|bed| async move {
        bed.script("r1", [Script::HoldGone]);
        let poll = bed.poll(WF, false, "a").await;
        bed.offer(WF, false, &["r1"]).await;
        settle().await;
        let cancel = CancelPolls { worker_instance_key: "a".into(), ..CancelPolls::default() };
        bed.call(key(WF, false), Request::CancelPolls(cancel)).await.unwrap();
        assert!(!poll.is_finished());
        bed.shards.release.notify_one();
        settle().await;
        assert!(poll.is_finished());
        assert_eq!(answer(poll).await, "");
    })
    .await;
}

/// SDKs on the core hear of no task after the first empty answer to an activity worker that ends.
#[tokio::test(start_paused = true)]
async fn a_worker_that_shuts_down_gets_its_last_tasks_before_its_other_polls_end() {
    with_service(|bed| async move {
        bed.script("r2", [Script::Hold]);
        let served = [bed.poll(ACT, false, "a").await, bed.poll(ACT, false, "a").await];
        let reservation = bed.reserve().unwrap();
        bed.offer(ACT, false, &["r2"]).await;
        let idle = bed.poll(ACT, false, "a").await;
        let cancel = CancelPolls { worker_instance_key: "a".into(), ..CancelPolls::default() };
        bed.call(key(ACT, false), Request::CancelPolls(cancel)).await.unwrap();
        let late = bed.poll(ACT, false, "a").await;
        pass(1).await;
        reservation.deliver.send(fused("r1", Some("r1"))).unwrap();
        pass(1).await;
        assert!(served[0].is_finished() && !served[1].is_finished() && !idle.is_finished() && !late.is_finished());
        bed.shards.release.notify_one();
        settle().await;
        assert!(served[1].is_finished());
        for _ in 1..OVERTAKES.as_millis() {
            tokio::time::sleep(Duration::from_millis(1)).await;
            settle().await;
            assert!(!idle.is_finished() && !late.is_finished());
        }
        pass(1).await;
        assert!(idle.is_finished() && late.is_finished());
        let [first, second] = served;
        let answers = [answer(first).await, answer(second).await, answer(idle).await, answer(late).await];
        assert_eq!(answers, ["r1", "r2", "", ""]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_comes_is_told_which_workers_are_gone() {
    with_service(|bed| async move {
        let cancel = CancelPolls { worker_instance_key: "a".into(), ..CancelPolls::default() };
        bed.call(key(WF, false), Request::CancelPolls(cancel)).await.unwrap();
        settle().await;
        for live in [vec![7, 8], vec![7, 8], vec![7], vec![7, 8]] {
            *bed.shards.live.lock().unwrap() = live.into_iter().map(NodeId).collect();
            bed.shards.membership.send_modify(|version| *version += 1);
            settle().await;
        }
        let told = format!("tell {} ns a", NodeId(8));
        assert_eq!(*bed.shards.log.lock().unwrap(), [told.clone(), told]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_partition_that_moves_ends_its_polls_and_forgets_its_tasks_in_time() {
    with_service(|bed| async move {
        let poll = bed.poll(WF, false, "a").await;
        bed.offer(ACT, false, &["r1"]).await;
        bed.owned(false, 1);
        assert_eq!(answer(poll).await, "");
        assert_eq!(bed.offer(WF, false, &["r2"]).await, OfferTasksResponse::default());
        // A poll that comes here all the same does not wait for long.
        let started = Instant::now();
        assert_eq!(answer(bed.poll(WF, false, "a").await).await, "");
        assert_eq!(started.elapsed().as_secs(), 1);
        pass(31).await;
        let state = bed.handle.lock();
        assert_eq!((state.partitions.len(), state.tasks, state.polls), (0, 0, 0));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_partition_that_only_seemed_to_move_still_has_its_tasks() {
    with_service(|bed| async move {
        bed.offer(ACT, false, &["r1", "r2"]).await;
        bed.owned(false, 1);
        pass(5).await;
        // A poller whose node saw no move gets a task even now.
        assert_eq!(answer(bed.poll(ACT, false, "a").await).await, "r1");
        bed.owned(true, 2);
        pass(60).await;
        assert_eq!(answer(bed.poll(ACT, false, "a").await).await, "r2");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_node_full_of_tasks_that_nobody_wants_has_room_for_what_a_poller_waits_for() {
    with_config(Config { tasks_max: 6, ..Config::default() }, |bed| async move {
        assert_eq!(bed.offer(WF, false, &["r1", "r2", "r3", "r5"]).await.accepted, 3);
        assert_eq!(bed.offer(ACT, false, &["r4"]).await.accepted, 0);
        let poll = bed.poll(ACT, false, "a").await;
        assert_eq!(bed.offer(ACT, false, &["r4"]).await.accepted, 1);
        assert_eq!(answer(poll).await, "r4");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn draining_ends_polls_and_refuses_new_ones() {
    with_service(|bed| async move {
        let poll = bed.poll(WF, false, "a").await;
        bed.shutdown.cancel();
        assert_eq!(answer(poll).await, "");
        let refused = bed.poll(WF, false, "a").await.await.unwrap();
        assert!(matches!(refused, Err(Error::Unavailable(_))));
        assert_eq!(bed.offer(WF, false, &["r1"]).await.accepted, 0);
    })
    .await;
}
