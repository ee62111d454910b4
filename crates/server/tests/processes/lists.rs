//! Lists of three nodes, also while they die and come back: all that was acknowledged, or an error. Never a
//! part that looks like the whole.

use std::time::Duration;

use prost::Message;
use temporalio_protos::temporal::api::common::v1::{Memo, Payload, WorkflowType};
use temporalio_protos::temporal::api::taskqueue::v1::TaskQueue;
use temporalio_protos::temporal::api::workflowservice::v1::{
    CountWorkflowExecutionsRequest, CountWorkflowExecutionsResponse, ListWorkflowExecutionsRequest,
    ListWorkflowExecutionsResponse, StartWorkflowExecutionRequest, StartWorkflowExecutionResponse,
};
use tonic::{Code, Status};

use crate::rolling::{Node, start_all, three};
use crate::start_dev::call_at;

const WORKFLOWS: usize = 60;
const QUERY: &str = "WorkflowType = 'Order' AND ExecutionStatus = 'Running'";
const PASSING: [Code; 3] = [Code::Unavailable, Code::DeadlineExceeded, Code::Cancelled];

async fn call<R: Message + Default>(node: &Node, rpc: &str, request: &impl Message) -> Result<R, Status> {
    call_at(&node.grpc, rpc, request, Duration::from_secs(5)).await
}

/// How many there are, by a list and by a count.
async fn found(node: &Node) -> Result<[usize; 2], Status> {
    let list = ListWorkflowExecutionsRequest {
        namespace: "default".into(),
        query: QUERY.into(),
        page_size: 1000,
        ..ListWorkflowExecutionsRequest::default()
    };
    let listed: ListWorkflowExecutionsResponse = call(node, "ListWorkflowExecutions", &list).await?;
    let count = CountWorkflowExecutionsRequest { namespace: "default".into(), query: QUERY.into() };
    let counted: CountWorkflowExecutionsResponse = call(node, "CountWorkflowExecutions", &count).await?;
    Ok([listed.executions.len(), usize::try_from(counted.count).expect("a count")])
}

/// Asks until there is an answer. Whatever comes before is an error that says to come again.
async fn whole(nodes: impl Iterator<Item = &Node>) {
    for node in nodes {
        loop {
            match found(node).await {
                Ok(found) => break assert_eq!(found, [WORKFLOWS; 2], "a part that looks like the whole"),
                Err(status) => assert!(PASSING.contains(&status.code()), "{status}"),
            }
        }
    }
}

async fn start_workflows(node: &Node, memo: Option<Memo>) {
    for number in 0..WORKFLOWS {
        let start = StartWorkflowExecutionRequest {
            namespace: "default".into(),
            workflow_id: format!("w{number}"),
            workflow_type: Some(WorkflowType { name: "Order".into() }),
            task_queue: Some(TaskQueue { name: "orders".into(), ..TaskQueue::default() }),
            request_id: format!("start-{number}"),
            memo: memo.clone(),
            ..StartWorkflowExecutionRequest::default()
        };
        while call::<StartWorkflowExecutionResponse>(node, "StartWorkflowExecution", &start).await.is_err() {}
    }
}

#[tokio::test]
async fn lists_are_whole_or_refused_when_nodes_die_and_return() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = three(dir.path());
    let mut processes = start_all(&nodes);
    start_workflows(&nodes[0], None).await;
    whole(nodes.iter()).await;
    for killed in 0..nodes.len() {
        processes[killed].kill();
        whole(nodes.iter().enumerate().filter(|(index, _)| *index != killed).map(|(_, node)| node)).await;
        processes[killed] = nodes[killed].start();
        whole(nodes.iter()).await;
    }
}

/// One node at least has more of them than can travel between two at once.
#[tokio::test]
async fn a_list_of_large_memos_comes_in_pages_through_each_node() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = three(dir.path());
    let _processes = start_all(&nodes);
    let fields = [("note".to_owned(), Payload { data: vec![0; 1 << 20], ..Payload::default() })].into();
    start_workflows(&nodes[0], Some(Memo { fields })).await;
    for node in &nodes {
        let mut request = ListWorkflowExecutionsRequest { namespace: "default".into(), ..Default::default() };
        let mut sizes = Vec::new();
        while sizes.is_empty() || !request.next_page_token.is_empty() {
            match call::<ListWorkflowExecutionsResponse>(node, "ListWorkflowExecutions", &request).await {
                Ok(page) => {
                    sizes.push(page.executions.len());
                    request.next_page_token = page.next_page_token;
                }
                Err(status) => assert!(PASSING.contains(&status.code()), "{status}"),
            }
        }
        assert_eq!(sizes, [8, 8, 8, 8, 8, 8, 8, 4]);
    }
}

/// Each condition was a level of recursion, and a node that got some thousands was gone.
#[tokio::test]
async fn a_query_of_forty_thousand_conditions_is_answered_through_each_node() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = three(dir.path());
    let _processes = start_all(&nodes);
    start_workflows(&nodes[0], None).await;
    let ids: Vec<String> = (10..40_010).map(|number| format!("WorkflowId = 'w{number}'")).collect();
    let request = CountWorkflowExecutionsRequest { namespace: "default".into(), query: ids.join(" OR ") };
    for node in &nodes {
        let mut tries = 0;
        let counted: CountWorkflowExecutionsResponse = loop {
            match call_at(&node.grpc, "CountWorkflowExecutions", &request, Duration::from_secs(30)).await {
                Ok(counted) => break counted,
                Err(status) => assert!(PASSING.contains(&status.code()) && tries < 10, "{status}"),
            }
            tries += 1;
        };
        assert_eq!(usize::try_from(counted.count), Ok(WORKFLOWS - 10));
    }
}
