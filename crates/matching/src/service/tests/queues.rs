//! What a queue tells of itself, its rates, and what it forgets.

use super::*;

#[tokio::test(start_paused = true)]
async fn describe_tells_pollers_backlog_and_rates() {
    with_service(|bed| async move {
        let poll = bed.poll(WF, false, "a").await;
        bed.offer(WF, false, &["r1", "r2", "r3"]).await;
        assert_eq!(answer(poll).await, "r1");
        let request = DescribeTaskQueueRequest { report_stats: true, ..Default::default() };
        let Ok(Response::Body(body)) = bed.call(key(WF, false), Request::Describe(request)).await else { panic!() };
        let described = DescribeTaskQueueResponse::decode(body).unwrap();
        assert_eq!(described.pollers.len(), 1);
        assert_eq!(described.pollers[0].identity, "id-a");
        let stats = described.stats.unwrap();
        assert_eq!(stats.approximate_backlog_count, 2);
        assert!(stats.tasks_add_rate > stats.tasks_dispatch_rate && stats.tasks_dispatch_rate > 0.0, "{stats:?}");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn idle_partitions_are_forgotten() {
    with_service(|bed| async move {
        let poll = bed.poll(WF, false, "a").await;
        assert_eq!(poll.await.unwrap().unwrap(), "");
        bed.offer(ACT, false, &["r1"]).await;
        pass(300).await;
        assert_eq!(bed.handle.lock().partitions.len(), 2);
        pass(120).await;
        // The one with a task stays.
        assert_eq!(bed.handle.lock().partitions.len(), 1);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn queues_that_nobody_polls_give_way_when_room_runs_out() {
    for config in [Config { partitions_max: 4, ..Config::default() }, Config { tasks_max: 4, ..Config::default() }] {
        with_config(config, |bed| async move {
            let deserted = bed.offer(ACT, false, &["r1"]).await.generation;
            let served = bed.offer(WF, false, &["r2"]).await.generation;
            pass(300).await;
            assert_eq!(answer(bed.poll(WF, false, "a").await).await, "r2");
            bed.offer(WF, false, &["r3", "r3a"]).await;
            assert_eq!(bed.offer(ACT, false, &[]).await.generation, deserted);
            pass(120).await;
            assert_ne!(bed.offer(ACT, false, &[]).await.generation, deserted, "its shard hears of it");
            assert_eq!(bed.offer(WF, false, &[]).await.generation, served);
            assert_eq!(bed.offer(WF, true, &["r4"]).await.accepted, 1, "another queue has room");
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_queue_is_watched_only_while_it_waits_for_a_time() {
    with_service(|bed| async move {
        let _parked = bed.poll(WF, false, "a").await;
        bed.offer(ACT, false, &["r1"]).await;
        assert_eq!(bed.handle.lock().watched.len(), 0);
        bed.script("r1", [Script::Fail(Error::DeadlineExceeded)]);
        let poll = bed.poll(ACT, false, "a").await;
        assert_eq!(bed.handle.lock().watched.len(), 1);
        pass(1).await;
        assert!(poll.is_finished(), "the task has rested");
        assert_eq!(bed.handle.lock().watched.len(), 0);
    })
    .await;
}

/// A poll for activities by a worker that wants a rate for the queue.
fn limited_poll(bed: &Bed, rate: Option<f64>) -> JoinHandle<Result<Bytes, Error>> {
    let request = Request::PollActivity(Box::new(PollActivityTaskQueueRequest {
        task_queue_metadata: rate.map(|rate| TaskQueueMetadata { max_tasks_per_second: Some(rate) }),
        ..Default::default()
    }));
    let handle = bed.handle.clone();
    tokio::task::spawn_local(async move {
        match call(handle, key(ACT, false), request, Duration::from_secs(70)).await? {
            Response::Body(body) => Ok(body),
            other => panic!("{other:?}"),
        }
    })
}

/// Takes `count` activities one after the other; the time it took, in milliseconds.
async fn drain(bed: &Bed, rate: Option<f64>, count: u32) -> u128 {
    let started = Instant::now();
    for _ in 0..count {
        let run = answer(limited_poll(bed, rate)).await;
        bed.offer(ACT, false, &[&format!("{run}+")]).await;
    }
    started.elapsed().as_millis()
}

#[tokio::test(start_paused = true)]
async fn stale_tasks_do_not_count_against_the_rate() {
    with_config(Config::default(), |bed| async move {
        let runs = ["1", "2", "3", "4", "5", "a", "b"];
        runs[..5].iter().for_each(|run| bed.script(run, [Script::Gone]));
        bed.offer(ACT, false, &runs).await;
        let began = Instant::now();
        for (run, seconds) in [("a", 0), ("b", 9)] {
            let got = limited_poll(&bed, Some(0.1)).await.unwrap().unwrap();
            assert_eq!((&got[..1], began.elapsed().as_secs()), (run.as_bytes(), seconds));
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn withdrawn_tasks_make_room_and_reach_no_poller() {
    with_service(|bed| async move {
        bed.offer(ACT, false, &["a", "b", "c"]).await;
        let another_attempt = TaskRef { stamp: 7, ..task("c") };
        for (tasks, withdrawn) in [(vec![task("d")], vec![task("b")]), (vec![], vec![task("a"), another_attempt])] {
            let offer = OfferTasks { tasks, withdrawn, ..Default::default() };
            bed.call(key(ACT, false), Request::Offer(offer)).await.unwrap();
        }
        assert_eq!(bed.handle.lock().tasks, 2);
        for run in ["c", "d"] {
            assert_eq!(answer(bed.poll(ACT, false, "w").await).await, run);
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_last_poll_sets_the_rate_and_an_operator_overrides_it() {
    with_service(|bed| async move {
        bed.offer(ACT, false, &["a", "b", "c"]).await;
        // The first second's worth goes at once.
        drain(&bed, Some(10.0), 11).await;
        let took = drain(&bed, Some(10.0), 30).await;
        assert!((2900..=3100).contains(&took), "{took}");
        let told = described(&bed, ACT).await;
        let rate = told.effective_rate_limit.unwrap();
        assert_eq!((rate.requests_per_second, rate.rate_limit_source()), (10.0, RateLimitSource::Worker));
        assert!(told.stats.unwrap().rate_limiting_active);
        assert_eq!(told.pollers[0].rate_per_second, 10.0);
        // A worker without a wish: as fast as it goes.
        let took = drain(&bed, None, 100).await;
        assert!(took < 100, "{took}");
        // An operator stops the queue; the poller that waits sees the change of mind.
        *bed.shards.api_rate.lock().unwrap() = Some(0.0);
        bed.shards.settings.send(TaskQueueName::new("ns", "q")).unwrap();
        let poll = limited_poll(&bed, Some(50.0));
        pass(20).await;
        assert!(!poll.is_finished());
        let told = described(&bed, ACT).await;
        let rate = told.effective_rate_limit.unwrap();
        assert_eq!((rate.requests_per_second, rate.rate_limit_source()), (0.0, RateLimitSource::Api));
        assert_eq!(told.config.unwrap().queue_rate_limit.unwrap().metadata.unwrap().reason, "calm");
        *bed.shards.api_rate.lock().unwrap() = None;
        // The news of it is lost behind other news.
        for name in ["q", "other"] {
            bed.shards.settings.send(TaskQueueName::new("ns", name)).unwrap();
        }
        assert_ne!(answer(poll).await, "");
    })
    .await;
}

#[tokio::test(start_paused = true)]
#[expect(deprecated, reason = "older tools read the old fields")]
async fn backlogs_count_what_the_shards_keep_until_they_are_silent() {
    with_service(|bed| async move {
        let offer = |shard_id, priority_key, runs: &[&str], count| {
            let tasks = runs.iter().map(|run| TaskRef { priority_key, ..task(run) }).collect();
            let oldest = Some(Timestamp::from_millis(990_000).to_proto());
            let backlog = (count > 0).then_some(ShardBacklog { priority_key, count, oldest });
            Request::Offer(OfferTasks { tasks, shard_id, backlog: backlog.into_iter().collect(), ..Default::default() })
        };
        bed.call(key(WF, false), offer(1, 0, &["a", "b", "c", "d", "e"], 7)).await.unwrap();
        bed.call(key(WF, false), offer(2, 1, &["x"], 30)).await.unwrap();
        let told = described(&bed, WF).await;
        let by_priority = |told: &DescribeTaskQueueResponse, key: i32| {
            told.stats_by_priority_key.get(&key).map(|stats| stats.approximate_backlog_count)
        };
        // Three of the first shard's tasks fit the window; the other two are its backlog, too.
        assert_eq!(told.stats.as_ref().unwrap().approximate_backlog_count, 12 + 31);
        assert_eq!((by_priority(&told, 3), by_priority(&told, 1), by_priority(&told, 2)), (Some(12), Some(31), None));
        assert_eq!(told.stats.as_ref().unwrap().approximate_backlog_age.as_ref().unwrap().seconds, 10);
        assert_eq!(told.task_queue_status.as_ref().unwrap().backlog_count_hint, 43);
        // The urgent one goes first.
        assert_eq!(answer(bed.poll(WF, false, "a").await).await, "x");
        pass(Config::default().lease.as_secs() + 1).await;
        assert_eq!(described(&bed, WF).await.stats.unwrap().approximate_backlog_count, 3);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn tasks_count_as_added_when_they_are_scheduled_and_not_when_they_are_taken() {
    with_service(|bed| async move {
        let offer = |run, added| Request::Offer(OfferTasks { tasks: vec![task(run)], added, ..Default::default() });
        bed.call(key(WF, false), offer("old", vec![])).await.unwrap();
        assert!(described(&bed, WF).await.stats.unwrap().tasks_add_rate < f32::EPSILON);
        bed.call(key(WF, false), offer("new", vec![30, 0, 600])).await.unwrap();
        let told = described(&bed, WF).await;
        let rates = [told.stats.unwrap(), told.stats_by_priority_key[&1], told.stats_by_priority_key[&3]];
        // Over half a minute.
        assert_eq!(rates.map(|stats| format!("{:.1}", stats.tasks_add_rate)), ["21.0", "1.0", "20.0"]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_generation_says_when_tasks_were_lost() {
    with_service(|bed| async move {
        settle().await;
        let ask = || bed.offer(WF, false, &[]);
        assert_eq!(ask().await.generation, 0);
        let first = bed.offer(WF, false, &["r1"]).await.generation;
        assert_ne!(first, 0);
        assert_eq!(ask().await.generation, first);
        // The partition moves away and comes back: what it had is gone.
        bed.owned(false, 1);
        settle().await;
        pass(31).await;
        bed.owned(true, 2);
        pass(1).await;
        assert_eq!(ask().await.generation, 0);
        let second = bed.offer(WF, false, &["r1"]).await.generation;
        assert!(second != 0 && second != first);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn polls_are_told_when_more_or_fewer_of_them_would_do() {
    with_service(|bed| async move {
        let decision = |body: Bytes| {
            let response = PollActivityTaskQueueResponse::decode(body).unwrap();
            response.poller_scaling_decision.map(|decision| decision.poll_request_delta_suggestion)
        };
        let poll = bed.poll(ACT, false, "a").await;
        pass(2).await;
        bed.offer(ACT, false, &[""]).await;
        assert_eq!(decision(poll.await.unwrap().unwrap()), Some(-1));
        let old = TaskRef { scheduled_time: Some(Timestamp::from_millis(999_000).to_proto()), ..task("") };
        let tasks = [1, 2].map(|number| TaskRef { scheduled_event_id: number, ..old.clone() });
        let offer = OfferTasks { tasks: tasks.to_vec(), ..Default::default() };
        bed.call(key(ACT, false), Request::Offer(offer)).await.unwrap();
        let poll = bed.poll(ACT, false, "a").await;
        assert_eq!(decision(poll.await.unwrap().unwrap()), Some(1));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_large_task_is_still_counted_when_it_has_such_advice() {
    with_service(|bed| async move {
        let task =
            PollActivityTaskQueueResponse { task_token: vec![7; api::LARGE_ANSWER_BYTES_MIN], ..Default::default() };
        let claim = Arc::new(());
        bed.script("r", [Script::Give(api::tied(task.encode_to_vec().into(), Arc::clone(&claim)))]);
        let poll = bed.poll(ACT, false, "a").await;
        pass(2).await;
        bed.offer(ACT, false, &["r"]).await;
        let task = poll.await.unwrap().unwrap();
        assert_eq!(Arc::strong_count(&claim), 2);
        assert!(PollActivityTaskQueueResponse::decode(task).unwrap().poller_scaling_decision.is_some());
        assert_eq!(Arc::strong_count(&claim), 1);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn more_pollers_are_advised_while_shards_schedule_more_than_is_taken() {
    with_service(|bed| async move {
        for (scheduled_event_id, added, advice) in [(1, 1, None), (2, 1, None), (3, 10, Some(1))] {
            let tasks = vec![TaskRef { scheduled_event_id, ..task("") }];
            let offer = OfferTasks { tasks, added: vec![0, 0, added], ..Default::default() };
            bed.call(key(ACT, false), Request::Offer(offer)).await.unwrap();
            let body = bed.poll(ACT, false, "a").await.await.unwrap().unwrap();
            let decision = PollActivityTaskQueueResponse::decode(body).unwrap().poller_scaling_decision;
            assert_eq!(decision.map(|decision| decision.poll_request_delta_suggestion), advice, "{scheduled_event_id}");
            pass(1).await;
        }
    })
    .await;
}
