//! One step of a workflow is one entry of its shard's log, however much it writes.

use std::time::Duration;

use prost::Message;
use temporalio_protos::temporal::api::command::v1::command::Attributes;
use temporalio_protos::temporal::api::command::v1::{Command, StartTimerCommandAttributes};
use temporalio_protos::temporal::api::common::v1::{WorkflowExecution, WorkflowType};
use temporalio_protos::temporal::api::enums::v1::CommandType;
use temporalio_protos::temporal::api::taskqueue::v1::TaskQueue;
use temporalio_protos::temporal::api::workflowservice::v1::*;
use tonic::Status;

use crate::start_dev::call_at;
use crate::trio::Trio;

/// With an id of 1,000 bytes in the key of each, they make more than other frames between nodes may have.
const TIMERS: i64 = 20_000;
/// Leaders may change meanwhile.
const TRIES: usize = 10;

async fn call<R: Message + Default>(trio: &Trio, rpc: &str, request: &impl Message) -> Result<R, Status> {
    call_at(&trio.grpc[0], rpc, request, Duration::from_secs(15)).await
}

#[tokio::test]
async fn a_step_of_twenty_megabytes_is_committed_by_three_nodes() {
    let trio = Trio::start(&[]);
    let (namespace, workflow_id) = ("default".to_owned(), "w".repeat(1000));
    let task_queue = Some(TaskQueue { name: "q".into(), ..Default::default() });
    let start = StartWorkflowExecutionRequest {
        namespace: namespace.clone(),
        workflow_id: workflow_id.clone(),
        workflow_type: Some(WorkflowType { name: "t".into() }),
        task_queue: task_queue.clone(),
        request_id: "r".into(),
        ..Default::default()
    };
    while call::<()>(&trio, "StartWorkflowExecution", &start).await.is_err() {}
    let timer = |number: i64| {
        let start_to_fire_timeout = Some(prost_types::Duration { seconds: 3600, nanos: 0 });
        let timer = StartTimerCommandAttributes { timer_id: number.to_string(), start_to_fire_timeout };
        let attributes = Some(Attributes::StartTimerCommandAttributes(timer));
        Command { command_type: CommandType::StartTimer.into(), attributes, ..Default::default() }
    };
    let poll = PollWorkflowTaskQueueRequest { namespace: namespace.clone(), task_queue, ..Default::default() };
    let execution = Some(WorkflowExecution { workflow_id, ..Default::default() });
    let describe = DescribeWorkflowExecutionRequest { namespace, execution };
    let mut failures = Vec::new();
    for _ in 0..TRIES {
        if let Ok(PollWorkflowTaskQueueResponse { task_token, .. }) = call(&trio, "PollWorkflowTaskQueue", &poll).await
        {
            let commands = (0..TIMERS).map(timer).collect();
            let answer = RespondWorkflowTaskCompletedRequest { task_token, commands, ..Default::default() };
            failures.extend(call::<()>(&trio, "RespondWorkflowTaskCompleted", &answer).await.err());
        }
        let described = call::<DescribeWorkflowExecutionResponse>(&trio, "DescribeWorkflowExecution", &describe).await;
        if described
            .is_ok_and(|described| described.workflow_execution_info.is_some_and(|info| info.history_length > TIMERS))
        {
            return;
        }
    }
    panic!("it was not committed: {failures:?}");
}
