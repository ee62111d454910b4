//! What every scenario asks of a workflow, by its number.

use base::{Entropy as _, SystemEntropy};
use temporalio_protos::temporal::api::common::v1::{Payloads, WorkflowType};
use temporalio_protos::temporal::api::workflowservice::v1::{
    PollWorkflowTaskQueueRequest, PollWorkflowTaskQueueResponse, RespondWorkflowTaskCompletedRequest,
    RespondWorkflowTaskCompletedResponse, SignalWorkflowExecutionRequest, SignalWorkflowExecutionResponse,
    StartWorkflowExecutionRequest, StartWorkflowExecutionResponse, TerminateWorkflowExecutionRequest,
    TerminateWorkflowExecutionResponse,
};
use tokio::time::Instant;
use tonic::{Code, Status};

use super::remote::Remote;
use super::scenario::{complete, normal_queue};

impl Remote {
    /// Starts it as `request` says, which names neither the workflow nor its queue.
    pub(super) async fn start(
        &self,
        number: u64,
        request: StartWorkflowExecutionRequest,
        deadline: Instant,
    ) -> Result<(), Status> {
        let request = StartWorkflowExecutionRequest {
            namespace: self.namespace_of(number),
            workflow_id: self.workflow_id(number),
            workflow_type: request.workflow_type.or_else(|| Some(WorkflowType { name: "bench".to_owned() })),
            task_queue: Some(normal_queue(&self.queue_of(number))),
            identity: self.identity(),
            request_id: SystemEntropy.uuid(),
            ..request
        };
        let _: StartWorkflowExecutionResponse = self.persist("StartWorkflowExecution", request, deadline).await?;
        Ok(())
    }

    pub(super) async fn signal(
        &self,
        number: u64,
        name: &str,
        input: Payloads,
        deadline: Instant,
    ) -> Result<(), Status> {
        let request = SignalWorkflowExecutionRequest {
            namespace: self.namespace_of(number),
            workflow_execution: Some(self.execution(number)),
            signal_name: name.to_owned(),
            input: Some(input),
            identity: self.identity(),
            request_id: SystemEntropy.uuid(),
            ..Default::default()
        };
        let _: SignalWorkflowExecutionResponse = self.persist("SignalWorkflowExecution", request, deadline).await?;
        Ok(())
    }

    /// Completes the one whose task is next in the queue of that operation.
    pub(super) async fn complete_next(&self, number: u64, deadline: Instant) -> Result<(), Status> {
        let request = PollWorkflowTaskQueueRequest {
            namespace: self.namespace_of(number),
            task_queue: Some(normal_queue(&self.queue_of(number))),
            identity: self.identity(),
            ..Default::default()
        };
        let task: PollWorkflowTaskQueueResponse = self.persist("PollWorkflowTaskQueue", request, deadline).await?;
        if task.task_token.is_empty() {
            return Err(Status::not_found(format!("no task came from {}", self.queue_of(number))));
        }
        let request = RespondWorkflowTaskCompletedRequest {
            task_token: task.task_token,
            commands: vec![complete(0)],
            identity: self.identity(),
            namespace: self.namespace_of(number),
            ..Default::default()
        };
        let _: RespondWorkflowTaskCompletedResponse =
            self.persist("RespondWorkflowTaskCompleted", request, deadline).await?;
        Ok(())
    }

    /// Reads the history of one with a number below `workflows`.
    pub(super) async fn read_any(&self, workflows: u64, newest_first: bool, deadline: Instant) -> Result<(), Status> {
        let number = SystemEntropy.next_u64() % workflows;
        let (namespace, execution) = (self.namespace_of(number), self.execution(number));
        let events = if newest_first {
            self.history_from_the_end(&namespace, &execution, deadline).await?
        } else {
            self.history(&namespace, &execution, Vec::new(), deadline).await?
        };
        if events.is_empty() || (1..).zip(&events).any(|(id, event)| event.event_id != id) {
            return Err(Status::data_loss(format!("the history of {} has a gap", execution.workflow_id)));
        }
        Ok(())
    }

    pub(super) async fn terminate(&self, number: u64, deadline: Instant) -> Result<(), Status> {
        let request = TerminateWorkflowExecutionRequest {
            namespace: self.namespace_of(number),
            workflow_execution: Some(self.execution(number)),
            reason: "the bench is over".to_owned(),
            identity: self.identity(),
            ..Default::default()
        };
        let ended: Result<TerminateWorkflowExecutionResponse, _> =
            self.persist("TerminateWorkflowExecution", request, deadline).await;
        match ended {
            // An earlier attempt, whose answer was lost, has done it.
            Err(status) if status.code() == Code::NotFound => Ok(()),
            ended => ended.map(drop),
        }
    }
}
