//! Failures with as many causes as a request can have. They would be too deep for what holds them later, and are shortened.

use prost::{Message, Name};
use prost_types::Any;
use temporalio_protos::temporal::api::command::v1::command::Attributes;
use temporalio_protos::temporal::api::command::v1::*;
use temporalio_protos::temporal::api::enums::v1::{CommandType, QueryResultType};
use temporalio_protos::temporal::api::failure::v1::failure::FailureInfo;
use temporalio_protos::temporal::api::failure::v1::{ApplicationFailureInfo, Failure};
use temporalio_protos::temporal::api::protocol::v1 as protocol;
use temporalio_protos::temporal::api::query::v1::WorkflowQueryResult;
use temporalio_protos::temporal::api::update::v1 as update;
use temporalio_protos::temporal::api::workflowservice::v1::*;

use crate::process::path;
use crate::start_dev::start;
use crate::workflow::{Workflow, command};

const KEPT: usize = 80;
const MESSAGE: &str = "one of a chain";

fn chain(length: usize) -> Option<Failure> {
    let wrapped = |cause: Option<Failure>, _| {
        Some(Failure { message: MESSAGE.into(), cause: cause.map(Box::new), ..Default::default() })
    };
    let failure_info = Some(FailureInfo::ApplicationFailureInfo(ApplicationFailureInfo::default()));
    (0..length).fold(None, wrapped).map(|failure| Failure { failure_info, ..failure })
}

fn links_in(encoded: &[u8]) -> usize {
    encoded.windows(MESSAGE.len()).filter(|window| *window == MESSAGE.as_bytes()).count()
}

impl Workflow<'_> {
    /// In the history of its last run.
    async fn links(self) -> usize {
        links_in(&self.page(Vec::new()).await.encode_to_vec())
    }
}

/// While a workflow task runs the event waits in a row of the state, which was stored and could not be read again.
#[tokio::test]
async fn a_workflow_is_there_after_a_restart_with_the_failure_of_an_activity() {
    let dir = tempfile::tempdir().unwrap();
    let arguments = ["--headless", "--db-filename", path(dir.path())];
    let server = start(&arguments);
    let workflow = Workflow(&server, "w");
    let (task_token, commands) = (workflow.start(None).await, workflow.schedule_activity());
    let request = RespondWorkflowTaskCompletedRequest {
        task_token,
        commands,
        force_create_new_workflow_task: true,
        ..Default::default()
    };
    server.call::<()>("RespondWorkflowTaskCompleted", &request).await;
    workflow.poll().await;
    let task_token = workflow.poll_activity().await;
    let failed = RespondActivityTaskFailedRequest { task_token, failure: chain(100), ..Default::default() };
    server.call::<()>("RespondActivityTaskFailed", &failed).await;
    drop(server);

    let server = start(&arguments);
    let workflow = Workflow(&server, "w");
    let end = TerminateWorkflowExecutionRequest {
        namespace: "default".into(),
        workflow_execution: workflow.execution(),
        ..Default::default()
    };
    server.call::<()>("TerminateWorkflowExecution", &end).await;
    assert_eq!(workflow.links().await, KEPT);
}

#[tokio::test]
async fn starts_tasks_and_commands_keep_the_outermost_causes() {
    let server = start(&["--headless"]);
    let workflow = Workflow(&server, "start");
    let task_token = workflow.start(chain(100)).await;
    assert_eq!(workflow.links().await, KEPT);
    let failed = RespondWorkflowTaskFailedRequest { task_token, failure: chain(100), ..Default::default() };
    server.call::<()>("RespondWorkflowTaskFailed", &failed).await;
    assert_eq!(workflow.links().await, 2 * KEPT);

    let fail = FailWorkflowExecutionCommandAttributes { failure: chain(98) };
    let marker = RecordMarkerCommandAttributes { marker_name: "m".into(), failure: chain(98), ..Default::default() };
    let next = ContinueAsNewWorkflowExecutionCommandAttributes { failure: chain(98), ..Default::default() };
    for (name, kind, attributes) in [
        ("fail", CommandType::FailWorkflowExecution, Attributes::FailWorkflowExecutionCommandAttributes(fail)),
        ("marker", CommandType::RecordMarker, Attributes::RecordMarkerCommandAttributes(marker)),
        (
            "next",
            CommandType::ContinueAsNewWorkflowExecution,
            Attributes::ContinueAsNewWorkflowExecutionCommandAttributes(next),
        ),
    ] {
        let workflow = Workflow(&server, name);
        workflow.complete(workflow.start(None).await, vec![command(kind, attributes)], Vec::new()).await;
        assert_eq!(workflow.links().await, KEPT, "{name}");
    }
}

fn message<M: Message + Name>(body: &M) -> protocol::Message {
    let body = Any { type_url: format!("type.googleapis.com/{}", M::full_name()), value: body.encode_to_vec() };
    protocol::Message { id: M::NAME.into(), protocol_instance_id: "u".into(), body: Some(body), ..Default::default() }
}

#[tokio::test]
async fn answers_to_updates_keep_the_outermost_causes() {
    let server = start(&["--headless"]);
    let meta = Some(update::Meta { update_id: "u".into(), ..Default::default() });
    let outcome = Some(update::Outcome { value: chain(99).map(update::outcome::Value::Failure) });
    let acceptance = update::Acceptance {
        accepted_request_message_id: "u/request".into(),
        accepted_request_sequencing_event_id: 5,
        ..Default::default()
    };
    for (name, messages) in [
        ("rejected", vec![message(&update::Rejection { failure: chain(100), ..Default::default() })]),
        ("failed", vec![message(&acceptance), message(&update::Response { meta: meta.clone(), outcome })]),
    ] {
        let workflow = Workflow(&server, name);
        workflow.complete(workflow.start(None).await, Vec::new(), Vec::new()).await;
        let request = workflow.update_request();
        let answer = server.call::<UpdateWorkflowExecutionResponse>("UpdateWorkflowExecution", &request);
        let worker = async { workflow.complete(workflow.poll().await.task_token, Vec::new(), messages).await };
        assert_eq!(links_in(&tokio::join!(answer, worker).0.encode_to_vec()), KEPT, "{name}");
    }
}

#[tokio::test]
async fn the_answer_to_a_query_keeps_the_outermost_causes() {
    let server = start(&["--headless"]);
    let workflow = Workflow(&server, "w");
    workflow.complete(workflow.start(None).await, Vec::new(), Vec::new()).await;
    let request = workflow.query_request();
    let worker = async {
        let (task_token, completed_type) = (workflow.poll().await.task_token, QueryResultType::Failed.into());
        let answer =
            RespondQueryTaskCompletedRequest { task_token, completed_type, failure: chain(100), ..Default::default() };
        server.call::<()>("RespondQueryTaskCompleted", &answer).await;
    };
    let (answer, ()) = tokio::join!(server.try_call::<()>("QueryWorkflow", &request), worker);
    assert_eq!(links_in(answer.expect_err("it has failed").details()), KEPT);
}

#[tokio::test]
async fn so_does_one_that_rides_on_a_workflow_task() {
    let server = start(&["--headless"]);
    let workflow = Workflow(&server, "w");
    let (mut task_token, request) = (workflow.start(None).await, workflow.query_request());
    let result_type = QueryResultType::Failed.into();
    let result =
        WorkflowQueryResult { result_type, error_message: "no".into(), failure: chain(98), ..Default::default() };
    // Each task brings the next, so that the query never finds the workflow idle.
    let worker = async {
        let mut query_results = Default::default();
        loop {
            let request = RespondWorkflowTaskCompletedRequest {
                task_token,
                query_results,
                force_create_new_workflow_task: true,
                return_new_workflow_task: true,
                ..Default::default()
            };
            let done: RespondWorkflowTaskCompletedResponse =
                server.call("RespondWorkflowTaskCompleted", &request).await;
            let task = done.workflow_task.expect("it was asked for");
            task_token = task.task_token;
            query_results = task.queries.into_keys().map(|id| (id, result.clone())).collect();
        }
    };
    let answer = tokio::select! {
        answer = server.try_call::<()>("QueryWorkflow", &request) => answer,
        never = worker => never,
    };
    assert_eq!(links_in(answer.expect_err("it has failed").details()), KEPT);
}

#[tokio::test]
async fn so_does_an_activity_that_is_failed_by_its_id() {
    let server = start(&["--headless"]);
    let workflow = Workflow(&server, "w");
    workflow.complete(workflow.start(None).await, workflow.schedule_activity(), Vec::new()).await;
    workflow.poll_activity().await;
    let failed = RespondActivityTaskFailedByIdRequest {
        namespace: "default".into(),
        workflow_id: "w".into(),
        activity_id: "a".into(),
        failure: chain(100),
        ..Default::default()
    };
    server.call::<()>("RespondActivityTaskFailedById", &failed).await;
    assert_eq!(workflow.links().await, KEPT);
}

#[tokio::test]
async fn so_does_a_start_with_an_update() {
    use execute_multi_operation_request::{Operation, operation};

    let server = start(&["--headless"]);
    let workflow = Workflow(&server, "w");
    let both = [
        operation::Operation::StartWorkflow(workflow.start_request(chain(98))),
        operation::Operation::UpdateWorkflow(workflow.update_request()),
    ];
    let operations = both.map(|operation| Operation { operation: Some(operation) }).into();
    let request = ExecuteMultiOperationRequest { namespace: "default".into(), operations, ..Default::default() };
    tokio::select! {
        answer = server.try_call::<()>("ExecuteMultiOperation", &request) => panic!("no worker has answered: {answer:?}"),
        task = workflow.poll() => assert_eq!(links_in(&task.encode_to_vec()), KEPT),
    }
}
