//! Failures with as many causes as a request can have. They would be too deep for what holds them later, and are shortened.

use prost::{Message, Name};
use prost_types::{Any, Duration};
use temporalio_protos::temporal::api::command::v1::command::Attributes;
use temporalio_protos::temporal::api::command::v1::*;
use temporalio_protos::temporal::api::common::v1::{ActivityType, RetryPolicy, WorkflowExecution, WorkflowType};
use temporalio_protos::temporal::api::enums::v1::{
    CommandType, QueryResultType, UpdateWorkflowExecutionLifecycleStage as Stage,
};
use temporalio_protos::temporal::api::failure::v1::failure::FailureInfo;
use temporalio_protos::temporal::api::failure::v1::{ApplicationFailureInfo, Failure};
use temporalio_protos::temporal::api::protocol::v1 as protocol;
use temporalio_protos::temporal::api::query::v1::WorkflowQuery;
use temporalio_protos::temporal::api::taskqueue::v1::TaskQueue;
use temporalio_protos::temporal::api::update::v1 as update;
use temporalio_protos::temporal::api::workflowservice::v1::*;

use crate::process::path;
use crate::start_dev::{Server, start};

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

fn command(command_type: CommandType, attributes: Attributes) -> Command {
    Command { command_type: command_type.into(), attributes: Some(attributes), ..Default::default() }
}

/// A workflow whose id and queue have that name.
#[derive(Clone, Copy)]
struct Workflow<'a>(&'a Server, &'static str);

impl Workflow<'_> {
    fn queue(self) -> Option<TaskQueue> {
        Some(TaskQueue { name: self.1.into(), ..Default::default() })
    }

    fn execution(self) -> Option<WorkflowExecution> {
        Some(WorkflowExecution { workflow_id: self.1.into(), ..Default::default() })
    }

    async fn start(self, continued_failure: Option<Failure>) -> Vec<u8> {
        let request = StartWorkflowExecutionRequest {
            namespace: "default".into(),
            workflow_id: self.1.into(),
            workflow_type: Some(WorkflowType { name: "t".into() }),
            task_queue: self.queue(),
            workflow_task_timeout: Some(Duration { seconds: 120, nanos: 0 }),
            continued_failure,
            ..Default::default()
        };
        self.0.call::<()>("StartWorkflowExecution", &request).await;
        self.poll().await.task_token
    }

    async fn poll(self) -> PollWorkflowTaskQueueResponse {
        let request = PollWorkflowTaskQueueRequest {
            namespace: "default".into(),
            task_queue: self.queue(),
            ..Default::default()
        };
        self.0.call("PollWorkflowTaskQueue", &request).await
    }

    async fn complete(self, task_token: Vec<u8>, commands: Vec<Command>, messages: Vec<protocol::Message>) {
        let request = RespondWorkflowTaskCompletedRequest { task_token, commands, messages, ..Default::default() };
        self.0.call("RespondWorkflowTaskCompleted", &request).await
    }

    /// In the history of its last run.
    async fn links(self) -> usize {
        let request = GetWorkflowExecutionHistoryRequest {
            namespace: "default".into(),
            execution: self.execution(),
            ..Default::default()
        };
        let page: GetWorkflowExecutionHistoryResponse = self.0.call("GetWorkflowExecutionHistory", &request).await;
        links_in(&page.encode_to_vec())
    }
}

/// While a workflow task runs the event waits in a row of the state, which was stored and could not be read again.
#[tokio::test]
async fn a_workflow_is_there_after_a_restart_with_the_failure_of_an_activity() {
    let dir = tempfile::tempdir().unwrap();
    let arguments = ["--headless", "--db-filename", path(dir.path())];
    let server = start(&arguments);
    let workflow = Workflow(&server, "w");
    let activity = ScheduleActivityTaskCommandAttributes {
        activity_id: "a".into(),
        activity_type: Some(ActivityType { name: "a".into() }),
        task_queue: workflow.queue(),
        start_to_close_timeout: Some(Duration { seconds: 600, nanos: 0 }),
        retry_policy: Some(RetryPolicy { maximum_attempts: 1, ..Default::default() }),
        ..Default::default()
    };
    let commands =
        vec![command(CommandType::ScheduleActivityTask, Attributes::ScheduleActivityTaskCommandAttributes(activity))];
    let task_token = workflow.start(None).await;
    let request = RespondWorkflowTaskCompletedRequest {
        task_token,
        commands,
        force_create_new_workflow_task: true,
        ..Default::default()
    };
    server.call::<()>("RespondWorkflowTaskCompleted", &request).await;
    workflow.poll().await;
    let poll = PollActivityTaskQueueRequest {
        namespace: "default".into(),
        task_queue: workflow.queue(),
        ..Default::default()
    };
    let PollActivityTaskQueueResponse { task_token, .. } = server.call("PollActivityTaskQueue", &poll).await;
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
        let input = Some(update::Input { name: "n".into(), ..Default::default() });
        let request = UpdateWorkflowExecutionRequest {
            namespace: "default".into(),
            workflow_execution: workflow.execution(),
            wait_policy: Some(update::WaitPolicy { lifecycle_stage: Stage::Completed.into() }),
            request: Some(update::Request { meta: meta.clone(), input, ..Default::default() }),
            ..Default::default()
        };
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
    let query = Some(WorkflowQuery { query_type: "q".into(), ..Default::default() });
    let request = QueryWorkflowRequest {
        namespace: "default".into(),
        execution: workflow.execution(),
        query,
        ..Default::default()
    };
    let worker = async {
        let (task_token, completed_type) = (workflow.poll().await.task_token, QueryResultType::Failed.into());
        let answer =
            RespondQueryTaskCompletedRequest { task_token, completed_type, failure: chain(100), ..Default::default() };
        server.call::<()>("RespondQueryTaskCompleted", &answer).await;
    };
    let (answer, ()) = tokio::join!(server.try_call::<()>("QueryWorkflow", &request), worker);
    assert_eq!(links_in(answer.expect_err("it has failed").details()), KEPT);
}
