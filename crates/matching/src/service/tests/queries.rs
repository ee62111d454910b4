//! Queries on their way to a worker and back.

use super::*;

pub(super) fn query() -> Request {
    let task = PollWorkflowTaskQueueResponse { attempt: 5, ..Default::default() };
    Request::DispatchQuery(DispatchQuery {
        task: task.encode_to_vec().into(),
        timeout: Some(prost_types::Duration { seconds: 10, nanos: 0 }),
    })
}

#[tokio::test(start_paused = true)]
async fn a_query_is_answered_by_the_worker_that_gets_it() {
    with_service(|bed| async move {
        let mut asked = pin!(bed.call(key(WF, false), query()));
        assert!(futures_util::poll!(&mut asked).is_pending());
        let body = bed.poll(WF, false, "a").await.await.unwrap().unwrap();
        let given = PollWorkflowTaskQueueResponse::decode(body).unwrap();
        assert_eq!(given.attempt, 5);
        let token = QueryTaskToken::decode(given.task_token.as_slice()).unwrap();
        assert_eq!((token.node_id, token.namespace_id.as_str()), (7, "ns"));
        let request = RespondQueryTaskCompletedRequest { error_message: "no".into(), ..Default::default() };
        let respond =
            Request::RespondQuery(Box::new(RespondQuery { token: Some(token), request: Some(request.clone()) }));
        bed.call(key(WF, false), respond.clone()).await.unwrap();
        let expected = DispatchQueryResponse { answer: Some(request), no_poller: false };
        assert_eq!(asked.await, Ok(Response::Query(Box::new(expected))));
        let again = bed.call(key(WF, false), respond).await;
        assert!(matches!(again, Err(Error::NotFound(_))));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_query_without_a_worker_says_so() {
    with_service(|bed| async move {
        let no_poller = Ok(Response::Query(Box::new(DispatchQueryResponse { answer: None, no_poller: true })));
        let started = Instant::now();
        assert_eq!(bed.call(key(WF, true), query()).await, no_poller);
        assert_eq!(started.elapsed(), Duration::ZERO);
        // A queue new to this node gets a moment for its workers to come over.
        assert_eq!(bed.call(key(WF, false), query()).await, no_poller);
        assert_eq!(started.elapsed(), Duration::from_secs(3));
        assert_eq!(bed.call(key(WF, false), query()).await, no_poller);
        assert_eq!(started.elapsed(), Duration::from_secs(3));
        // A worker was there just now, and does not come back in time.
        let poll = bed.poll(WF, false, "a").await;
        poll.abort();
        settle().await;
        assert_eq!(bed.call(key(WF, false), query()).await, Err(Error::DeadlineExceeded));
        assert_eq!(bed.call(key(WF, false), query()).await, no_poller);
        let state = bed.handle.lock();
        assert_eq!((state.queries.len(), state.tasks), (0, 0));
    })
    .await;
}
