//! One workflow, and a worker for it, call by call.

use prost_types::Duration;
use temporalio_protos::temporal::api::command::v1::command::Attributes;
use temporalio_protos::temporal::api::command::v1::*;
use temporalio_protos::temporal::api::common::v1::{ActivityType, RetryPolicy, WorkflowExecution, WorkflowType};
use temporalio_protos::temporal::api::enums::v1::{CommandType, UpdateWorkflowExecutionLifecycleStage as Stage};
use temporalio_protos::temporal::api::failure::v1::Failure;
use temporalio_protos::temporal::api::protocol::v1 as protocol;
use temporalio_protos::temporal::api::query::v1::WorkflowQuery;
use temporalio_protos::temporal::api::taskqueue::v1::TaskQueue;
use temporalio_protos::temporal::api::update::v1 as update;
use temporalio_protos::temporal::api::workflowservice::v1::*;

use crate::start_dev::Server;

pub(crate) fn command(command_type: CommandType, attributes: Attributes) -> Command {
    Command { command_type: command_type.into(), attributes: Some(attributes), ..Default::default() }
}

/// A workflow whose id and queue have that name.
#[derive(Clone, Copy)]
pub(crate) struct Workflow<'a>(pub(crate) &'a Server, pub(crate) &'static str);

impl Workflow<'_> {
    pub(crate) fn queue(self) -> Option<TaskQueue> {
        Some(TaskQueue { name: self.1.into(), ..Default::default() })
    }

    pub(crate) fn execution(self) -> Option<WorkflowExecution> {
        Some(WorkflowExecution { workflow_id: self.1.into(), ..Default::default() })
    }

    pub(crate) fn start_request(self, continued_failure: Option<Failure>) -> StartWorkflowExecutionRequest {
        StartWorkflowExecutionRequest {
            namespace: "default".into(),
            workflow_id: self.1.into(),
            workflow_type: Some(WorkflowType { name: "t".into() }),
            task_queue: self.queue(),
            workflow_task_timeout: Some(Duration { seconds: 120, nanos: 0 }),
            continued_failure,
            ..Default::default()
        }
    }

    pub(crate) async fn start(self, continued_failure: Option<Failure>) -> Vec<u8> {
        self.0.call::<()>("StartWorkflowExecution", &self.start_request(continued_failure)).await;
        self.poll().await.task_token
    }

    /// With the id `a`, and one attempt.
    pub(crate) fn schedule_activity(self) -> Vec<Command> {
        let activity = ScheduleActivityTaskCommandAttributes {
            activity_id: "a".into(),
            activity_type: Some(ActivityType { name: "a".into() }),
            task_queue: self.queue(),
            start_to_close_timeout: Some(Duration { seconds: 600, nanos: 0 }),
            retry_policy: Some(RetryPolicy { maximum_attempts: 1, ..Default::default() }),
            ..Default::default()
        };
        vec![command(CommandType::ScheduleActivityTask, Attributes::ScheduleActivityTaskCommandAttributes(activity))]
    }

    pub(crate) async fn poll_activity(self) -> Vec<u8> {
        let request = PollActivityTaskQueueRequest {
            namespace: "default".into(),
            task_queue: self.queue(),
            ..Default::default()
        };
        self.0.call::<PollActivityTaskQueueResponse>("PollActivityTaskQueue", &request).await.task_token
    }

    /// With the id `u`, until it is completed.
    pub(crate) fn update_request(self) -> UpdateWorkflowExecutionRequest {
        let meta = Some(update::Meta { update_id: "u".into(), ..Default::default() });
        let input = Some(update::Input { name: "n".into(), ..Default::default() });
        UpdateWorkflowExecutionRequest {
            namespace: "default".into(),
            workflow_execution: self.execution(),
            wait_policy: Some(update::WaitPolicy { lifecycle_stage: Stage::Completed.into() }),
            request: Some(update::Request { meta, input, ..Default::default() }),
            ..Default::default()
        }
    }

    pub(crate) fn query_request(self) -> QueryWorkflowRequest {
        let query = Some(WorkflowQuery { query_type: "q".into(), ..Default::default() });
        QueryWorkflowRequest { namespace: "default".into(), execution: self.execution(), query, ..Default::default() }
    }

    pub(crate) async fn poll(self) -> PollWorkflowTaskQueueResponse {
        let request = PollWorkflowTaskQueueRequest {
            namespace: "default".into(),
            task_queue: self.queue(),
            ..Default::default()
        };
        self.0.call("PollWorkflowTaskQueue", &request).await
    }

    pub(crate) async fn complete(self, task_token: Vec<u8>, commands: Vec<Command>, messages: Vec<protocol::Message>) {
        let request = RespondWorkflowTaskCompletedRequest { task_token, commands, messages, ..Default::default() };
        self.0.call("RespondWorkflowTaskCompleted", &request).await
    }

    /// Of its last run.
    pub(crate) async fn page(self, next_page_token: Vec<u8>) -> GetWorkflowExecutionHistoryResponse {
        let request = GetWorkflowExecutionHistoryRequest {
            namespace: "default".into(),
            execution: self.execution(),
            next_page_token,
            ..Default::default()
        };
        self.0.call("GetWorkflowExecutionHistory", &request).await
    }
}
