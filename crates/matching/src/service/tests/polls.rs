//! A poll meets a task, and has it started.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_parked_poll_gets_the_offered_task_and_a_late_one_the_waiting_task() {
    with_service(|bed| async move {
        let poll = bed.poll(WF, false, "a").await;
        let first = bed.offer(WF, false, &["r1", "r2"]).await;
        assert_eq!((first.accepted, first.credit), (2, 1));
        assert_eq!(answer(poll).await, "r1");
        assert_eq!(answer(bed.poll(WF, false, "a").await).await, "r2");
        assert_eq!(
            bed.offer(WF, false, &["r3", "r4", "r5", "r6"]).await,
            OfferTasksResponse { accepted: 3, credit: 0, ..first }
        );
        assert_eq!(bed.log(), ["start r1", "start r2"]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_shard_hears_how_long_a_task_has_waited_for_its_poll() {
    with_service(|bed| async move {
        for kind in [WF, ACT] {
            let poll = bed.poll(kind, false, "a").await;
            pass(1).await;
            bed.offer(kind, false, &["r1", "r2"]).await;
            answer(poll).await;
            pass(2).await;
            answer(bed.poll(kind, false, "a").await).await;
        }
        assert_eq!(*bed.shards.lags.lock().unwrap(), [0, 2000, 0, 2000]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_poll_without_a_task_ends_empty_before_its_deadline() {
    with_service(|bed| async move {
        let started = Instant::now();
        assert_eq!(bed.poll(WF, false, "a").await.await.unwrap().unwrap(), "");
        assert_eq!(started.elapsed().as_secs(), 60);
        let poll = Request::PollWorkflow(Box::default());
        let short = call(bed.handle.clone(), key(WF, false), poll, Duration::from_secs(5)).await;
        assert_eq!(short, Ok(Response::Body(Bytes::new())));
        assert_eq!(started.elapsed().as_secs(), 64);
        assert_eq!(bed.handle.lock().polls, 0);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_stale_task_is_dropped_and_its_poll_stays_first() {
    with_service(|bed| async move {
        bed.script("stale", [Script::Gone]);
        let first = bed.poll(ACT, false, "a").await;
        let second = bed.poll(ACT, false, "b").await;
        bed.offer(ACT, false, &["stale"]).await;
        settle().await;
        bed.offer(ACT, false, &["r1"]).await;
        assert_eq!(answer(first).await, "r1");
        assert_eq!(bed.handle.lock().tasks, 0);
        second.abort();
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_task_whose_shard_has_no_leader_rests_and_keeps_its_request_id() {
    with_service(|bed| async move {
        bed.script(
            "r1",
            [Script::Fail(Error::NotLeader { hint: None }), Script::Fail(Error::Unavailable(String::new()))],
        );
        let poll = bed.poll(ACT, false, "a").await;
        bed.offer(ACT, false, &["r1"]).await;
        settle().await;
        // Meanwhile the poll serves others.
        bed.offer(ACT, false, &["r2"]).await;
        assert_eq!(answer(poll).await, "r2");
        assert_eq!(answer(bed.poll(ACT, false, "a").await).await, "r1");
        assert_eq!(bed.log(), ["start r1", "start r2", "start r1", "start r1"]);
        let log = bed.shards.log.lock().unwrap();
        assert!(log[0] == log[2] && log[2] == log[3], "{log:?}");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_task_that_its_shard_refuses_rests_for_longer_and_is_never_dropped() {
    with_service(|bed| async move {
        bed.script("r1", [Script::Fail(Error::Internal("broken".into()))]);
        let poll = bed.poll(WF, false, "a").await;
        bed.offer(WF, false, &["r1"]).await;
        pass(9).await;
        assert_eq!(bed.log(), ["start r1"]);
        assert_eq!(answer(poll).await, "r1");
        assert_eq!(bed.log(), ["start r1", "start r1"]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_dropped_poll_leaves_and_gives_its_task_to_the_next() {
    with_service(|bed| async move {
        bed.script("r1", [Script::Hold]);
        let gone = bed.poll(WF, false, "a").await;
        gone.abort();
        settle().await;
        let dropped = bed.poll(WF, false, "b").await;
        let other = bed.poll(WF, false, "c").await;
        bed.offer(WF, false, &["r1"]).await;
        settle().await;
        dropped.abort();
        assert_eq!(answer(other).await, "r1");
        assert_eq!(bed.log(), ["start r1", "start r1"]);
        assert_eq!(bed.handle.lock().polls, 0);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_task_delivered_to_a_poll_that_is_dropped_unread_is_not_lost() {
    with_service(|bed| async move {
        let mut poll = Box::pin(call(
            bed.handle.clone(),
            key(WF, false),
            Request::PollWorkflow(Box::default()),
            Duration::from_secs(70),
        ));
        assert!(futures_util::poll!(&mut poll).is_pending());
        bed.offer(WF, false, &["r1"]).await;
        drop(poll);
        assert_eq!(answer(bed.poll(WF, false, "b").await).await, "r1");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn who_watches_sees_each_queue_once_however_many_there_are() {
    with_service(|bed| async move {
        for count in 1..=600 {
            let queue = PartitionKey { task_queue: count.to_string(), ..key(WF, false) };
            bed.call(queue, Request::Offer(OfferTasks { tasks: vec![task("r")], ..Default::default() })).await.unwrap();
            let queues = bed.handle.queues();
            assert!(queues.len() == count && queues.iter().all(|(_, waiting)| waiting.tasks == 1), "{count}");
        }
    })
    .await;
}
