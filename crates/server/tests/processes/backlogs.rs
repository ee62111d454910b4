//! Tasks that wait for workers, as `bench` leaves and takes them.

use std::ops::RangeInclusive;
use std::time::Duration;

use prost::Message;
use temporalio_protos::temporal::api::common::v1::WorkflowExecution;
use temporalio_protos::temporal::api::enums::v1::TaskQueueType;
use temporalio_protos::temporal::api::taskqueue::v1::TaskQueue;
use temporalio_protos::temporal::api::workflowservice::v1::{
    DescribeTaskQueueRequest, DescribeTaskQueueResponse, DescribeWorkflowExecutionRequest,
    DescribeWorkflowExecutionResponse,
};

use crate::process::{run, text};
use crate::start_dev::call_at;
use crate::trio::Trio;

const WINDOW: i64 = 1000;
const PATIENCE: Duration = Duration::from_secs(120);

fn bench(address: &str, load: &str) {
    let args = ["bench", "--address", address, "--name", "b", "--warmup", "0s"].into_iter().chain(load.split(' '));
    let done = run(&args.collect::<Vec<_>>());
    assert!(done.status.success(), "{}", text(&done.stderr));
}

async fn call<R: Message + Default>(address: &str, rpc: &str, request: &impl Message) -> Option<R> {
    call_at(address, rpc, request, Duration::from_secs(5)).await.ok()
}

async fn until_counted(address: &str, queues: u32, tasks: RangeInclusive<i64>) {
    for queue in 0..queues {
        let request = DescribeTaskQueueRequest {
            namespace: "default".into(),
            task_queue: Some(TaskQueue { name: format!("b-queue-{queue}"), ..TaskQueue::default() }),
            task_queue_type: TaskQueueType::Workflow.into(),
            report_stats: true,
            ..DescribeTaskQueueRequest::default()
        };
        let mut counted = None;
        let counting = async {
            while !counted.is_some_and(|counted| tasks.contains(&counted)) {
                let answer: Option<DescribeTaskQueueResponse> = call(address, "DescribeTaskQueue", &request).await;
                counted = answer.and_then(|answer| answer.stats).map(|stats| stats.approximate_backlog_count);
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        assert!(tokio::time::timeout(PATIENCE, counting).await.is_ok(), "{counted:?} for {tasks:?} in queue {queue}");
    }
}

#[tokio::test]
async fn backlogs_beyond_their_windows_are_counted_and_taken_when_a_node_has_died() {
    let mut trio = Trio::start(&[]);
    let address = trio.grpc[0].clone();
    bench(&address, "--scenario start --leave-open --verify-max 0 --queues 3 --count 4500");
    // Leaders of a new cluster move, and the next one may count again what is in the window.
    until_counted(&address, 3, 1500..=1500 + WINDOW).await;
    trio.nodes[2].kill();
    bench(&address, "--scenario drain --queues 3 --count 4500");
    until_counted(&address, 3, 0..=0).await;
}

#[tokio::test]
async fn workflows_sleep_for_their_start_delay() {
    let trio = Trio::start(&[]);
    bench(&trio.grpc[0], "--scenario start --leave-open --count 1 --start-delay 2h");
    let execution = Some(WorkflowExecution { workflow_id: "b-0".into(), ..WorkflowExecution::default() });
    let request = DescribeWorkflowExecutionRequest { namespace: "default".into(), execution };
    let answer: Option<DescribeWorkflowExecutionResponse> =
        call(&trio.grpc[0], "DescribeWorkflowExecution", &request).await;
    let info = answer.unwrap().workflow_execution_info.unwrap();
    assert_eq!(info.execution_time.unwrap().seconds - info.start_time.unwrap().seconds, 7200);
}
