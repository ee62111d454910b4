//! A query of a large history waits without it. Its worker must not see any of that.

use temporalio_protos::temporal::api::common::v1::{Payload, Payloads};
use temporalio_protos::temporal::api::enums::v1::QueryResultType;
use temporalio_protos::temporal::api::workflowservice::v1::*;

use crate::start_dev::start;
use crate::workflow::Workflow;

#[tokio::test]
async fn a_worker_gets_the_pages_that_any_reader_gets() {
    let server = start(&["--headless"]);
    let workflow = Workflow(&server, "w");
    let payloads = Some(Payloads { payloads: vec![Payload { data: vec![7; 1_200_000], ..Default::default() }] });
    server.call::<()>("StartWorkflowExecution", &workflow.start_request(None)).await;
    let signal = SignalWorkflowExecutionRequest {
        namespace: "default".into(),
        workflow_execution: workflow.execution(),
        signal_name: "s".into(),
        input: payloads.clone(),
        ..Default::default()
    };
    for _ in 0..3 {
        server.call::<()>("SignalWorkflowExecution", &signal).await;
    }
    workflow.complete(workflow.poll().await.task_token, Vec::new(), Vec::new()).await;
    let page = workflow.page(Vec::new()).await;
    assert!(!page.next_page_token.is_empty());

    let worker = async {
        let task = workflow.poll().await;
        assert!(task.query.is_some() && task.history == page.history);
        assert_eq!(task.next_page_token, page.next_page_token);
        let answer = RespondQueryTaskCompletedRequest {
            task_token: task.task_token,
            completed_type: QueryResultType::Answered.into(),
            query_result: payloads.clone(),
            ..Default::default()
        };
        server.call::<()>("RespondQueryTaskCompleted", &answer).await;
    };
    let query = workflow.query_request();
    let (answered, ()) = tokio::join!(server.call::<QueryWorkflowResponse>("QueryWorkflow", &query), worker);
    assert!(answered.query_result == payloads);
}
