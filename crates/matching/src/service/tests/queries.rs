//! Queries on their way to a worker and back.

use temporalio_protos::temporal::api::common::v1::WorkflowExecution;
use temporalio_protos::temporal::api::history::v1::{History, HistoryEvent};
use temporalio_protos::temporal::api::workflowservice::v1::{
    GetWorkflowExecutionHistoryRequest, GetWorkflowExecutionHistoryResponse,
};

use super::*;
use crate::state::moved;

pub(super) fn query() -> Request {
    let task = PollWorkflowTaskQueueResponse { attempt: 5, ..Default::default() };
    Request::DispatchQuery(DispatchQuery {
        task: task.encode_to_vec().into(),
        timeout: Some(prost_types::Duration { seconds: 10, nanos: 0 }),
        first_page: None,
    })
}

pub(super) fn page() -> GetWorkflowExecutionHistoryResponse {
    let events = [1, 2].map(|event_id| HistoryEvent { event_id, ..Default::default() }).into();
    GetWorkflowExecutionHistoryResponse {
        history: Some(History { events }),
        next_page_token: b"more".into(),
        ..Default::default()
    }
}

/// Of the run `r`, whose shard says that at first.
fn without_history(bed: &Bed, first: Script) -> Request {
    bed.shards.scripts.lock().unwrap().insert("r".into(), [first].into());
    let Request::DispatchQuery(query) = query() else { unreachable!("it is made as one") };
    let execution = Some(WorkflowExecution { workflow_id: "w".into(), run_id: "r".into() });
    let first_page = Some(Box::new(GetWorkflowExecutionHistoryRequest { execution, ..Default::default() }));
    Request::DispatchQuery(DispatchQuery { first_page, ..query })
}

#[tokio::test(start_paused = true)]
async fn its_history_is_read_when_a_worker_is_there_and_again_after_a_mishap() {
    with_service(|bed| async move {
        let mut asked =
            pin!(bed.call(key(WF, false), without_history(&bed, Script::Fail(Error::NotLeader { hint: None }))));
        assert!(futures_util::poll!(&mut asked).is_pending());
        settle().await;
        assert!(bed.shards.log.lock().unwrap().is_empty());
        let body = bed.poll(WF, false, "a").await.await.unwrap().unwrap();
        let given = PollWorkflowTaskQueueResponse::decode(body).unwrap();
        assert_eq!((given.attempt, given.history, given.next_page_token), (5, page().history, page().next_page_token));
        assert_eq!(QueryTaskToken::decode(given.task_token.as_slice()).unwrap().node_id, 7);
        assert_eq!(*bed.shards.log.lock().unwrap(), ["page r", "page r"]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn who_asked_is_told_if_the_history_is_gone_and_the_worker_polls_on() {
    with_service(|bed| async move {
        let (poll, gone) = (bed.poll(WF, false, "a").await, Error::NotFound("deleted".into()));
        assert_eq!(bed.call(key(WF, false), without_history(&bed, Script::Fail(gone.clone()))).await, Err(gone));
        settle().await;
        let state = bed.handle.lock();
        assert_eq!((state.queries.len(), state.tasks, poll.is_finished()), (0, 0, false));
    })
    .await;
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

/// It used to wait for its deadline, or to hear that nobody polls.
#[tokio::test(start_paused = true)]
async fn a_query_whose_workers_go_to_another_node_is_to_be_asked_again() {
    let moves: [fn(&Bed); 2] = [|bed| bed.owned(false, 1), |bed| bed.shutdown.cancel()];
    for goes in moves {
        with_service(|bed| async move {
            bed.poll(WF, false, "a").await.abort();
            settle().await;
            let (started, mut asked) = (Instant::now(), std::pin::pin!(bed.call(key(WF, false), query())));
            assert!(futures_util::poll!(&mut asked).is_pending());
            goes(&bed);
            assert_eq!(asked.await, Err(moved()));
            assert!(started.elapsed() < Duration::from_secs(1));
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn only_its_owner_says_that_nobody_polls_a_queue() {
    with_service(|bed| async move {
        bed.poll(WF, false, "a").await.abort();
        bed.owned(false, 1);
        settle().await;
        assert_eq!(bed.call(key(WF, false), query()).await, Err(moved()), "it comes after the move");
        pass(22).await;
        assert_eq!(bed.call(key(WF, false), query()).await, Err(moved()), "no worker was seen for long");
        // The queue comes back, and its workers get a moment to do so, too.
        bed.owned(true, 2);
        settle().await;
        let mut asked = std::pin::pin!(bed.call(key(WF, false), query()));
        assert!(futures_util::poll!(&mut asked).is_pending());
        pass(1).await;
        assert!(!bed.poll(WF, false, "a").await.await.unwrap().unwrap().is_empty());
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

#[tokio::test(start_paused = true)]
async fn a_large_page_is_counted_until_its_copy_in_the_task_is_gone() {
    with_service(|bed| async move {
        let events = vec![HistoryEvent { event_id: 1, ..Default::default() }; api::LARGE_ANSWER_BYTES_MIN];
        let page = GetWorkflowExecutionHistoryResponse { history: Some(History { events }), ..Default::default() };
        let claim = Arc::new(());
        let page = api::tied(page.encode_to_vec().into(), Arc::clone(&claim));
        let mut asked = pin!(bed.call(key(WF, false), without_history(&bed, Script::Give(page))));
        assert!(futures_util::poll!(&mut asked).is_pending());
        let task = bed.poll(WF, false, "a").await.await.unwrap().unwrap();
        assert_eq!(Arc::strong_count(&claim), 2);
        drop(task);
        assert_eq!(Arc::strong_count(&claim), 1);
    })
    .await;
}
