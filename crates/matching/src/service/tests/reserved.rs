//! Polls that a shard has reserved for the task that it is committing.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_reserved_poller_gets_the_committed_task_or_its_place_back() {
    with_service(|bed| async move {
        assert!(bed.reserve().is_none());
        let poll = bed.poll(ACT, false, "a").await;
        drop(bed.reserve().unwrap());
        settle().await;
        let reservation = bed.reserve().unwrap();
        assert!(matches!(&reservation.poll, Poll::Activity(poll) if poll.identity == "id-a"));
        assert!(bed.reserve().is_none());
        reservation.deliver.send(fused("r1", Some("fused"))).unwrap();
        assert_eq!(answer(poll).await, "fused");
        // A poller that leaves while it is reserved cannot be delivered to.
        let poll = bed.poll(ACT, false, "a").await;
        let reservation = bed.reserve().unwrap();
        poll.abort();
        settle().await;
        assert!(reservation.deliver.send(fused("r1", Some("late"))).is_err());
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_reserved_poll_sleeps_until_its_task_is_committed_also_beyond_its_end() {
    with_service(|bed| async move {
        let request = Request::PollActivity(Box::default());
        let mut poll = pin!(bed.call(key(ACT, false), request));
        let woken = Arc::new(Woken::default());
        let waker = Waker::from(Arc::clone(&woken));
        assert!(poll.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
        let reservation = bed.reserve().unwrap();
        settle().await;
        assert!(!woken.0.load(Ordering::Relaxed));
        pass(Config::default().long_poll.as_secs() + 1).await;
        assert!(poll.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
        reservation.deliver.send(fused("r1", Some("fused"))).unwrap();
        assert!(matches!(poll.await, Ok(Response::Body(body)) if body.starts_with(b"fused")));
    })
    .await;
}

#[derive(Default)]
struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[tokio::test(start_paused = true)]
async fn a_task_for_a_reserved_poller_counts_for_the_rates_of_its_priority() {
    with_service(|bed| async move {
        let poll = bed.poll(ACT, false, "a").await;
        let urgent = FusedTask { task: TaskRef { priority_key: 1, ..task("r1") }, ..fused("r1", Some("fused")) };
        bed.reserve().unwrap().deliver.send(urgent).unwrap();
        assert_eq!(answer(poll).await, "fused");
        let told = described(&bed, ACT).await.stats_by_priority_key;
        let has_rates = |key| told.get(&key).map(|stats| (stats.tasks_add_rate > 0.0, stats.tasks_dispatch_rate > 0.0));
        assert_eq!((has_rates(1), has_rates(3)), (Some((true, true)), Some((false, false))));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_workflow_task_whose_poller_left_goes_to_the_next() {
    with_service(|bed| async move {
        let left = bed.poll(WF, false, "a").await;
        let reservation = bed.handle.reserve_poller(&key(WF, false)).unwrap();
        assert!(matches!(&reservation.poll, Poll::Workflow(poll) if poll.identity == "id-a"));
        left.abort();
        settle().await;
        let unread = reservation.deliver.send(fused("r1", Some("started"))).unwrap_err();
        bed.handle.take_back(&key(WF, false), unread);
        let next = bed.poll(WF, false, "b").await;
        assert_eq!(answer(next).await, "r1", "asked of the shard, under the same request");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_started_task_that_its_poller_did_not_read_goes_to_the_next_under_the_same_request() {
    with_service(|bed| async move {
        let poll = bed.poll(ACT, false, "a").await;
        bed.reserve().unwrap().deliver.send(fused("r1", Some("fused"))).unwrap();
        poll.abort();
        settle().await;
        assert_eq!(answer(bed.poll(ACT, false, "b").await).await, "r1");
        assert_eq!(*bed.shards.log.lock().unwrap(), ["start r1 first"]);
        assert_eq!(bed.handle.lock().tasks, 0);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_poller_asks_the_next_leader_what_became_of_its_task() {
    with_service(|bed| async move {
        let poll = bed.poll(ACT, false, "a").await;
        bed.reserve().unwrap().deliver.send(fused("r1", None)).unwrap();
        assert_eq!(answer(poll).await, "r1");
        // One that never came to be leaves the poller where it was.
        bed.script("r2", [Script::Gone]);
        let poll = bed.poll(ACT, false, "a").await;
        bed.reserve().unwrap().deliver.send(fused("r2", None)).unwrap();
        settle().await;
        assert_eq!(*bed.shards.log.lock().unwrap(), ["start r1 first", "start r2 first"]);
        bed.offer(ACT, false, &["r3"]).await;
        assert_eq!(answer(poll).await, "r3");
    })
    .await;
}
