//! Batch jobs while power is cut: everything is done, once.

use std::time::Duration;

use api::Error;
use api::internal::history_request::Request;
use api::internal::{ResetTo, StartBatch};
use temporalio_protos::temporal::api::batch::v1::{BatchOperationReset, BatchOperationSignal};
use temporalio_protos::temporal::api::common::v1::{ResetOptions, reset_options};
use temporalio_protos::temporal::api::enums::v1::{BatchOperationState, EventType};
use temporalio_protos::temporal::api::workflowservice::v1 as wf;
use temporalio_protos::temporal::api::workflowservice::v1::start_batch_operation_request::Operation;

use crate::children::until;
use crate::client::{Client, QUEUE, execution, start_timer};
use crate::reset_children::continue_as_new;
use crate::resets::reset;
use crate::world::World;

pub(crate) async fn begin(client: &Client, id: &str, operation: Operation) -> Result<(), Error> {
    let request = wf::StartBatchOperationRequest {
        namespace: "default".into(),
        job_id: id.into(),
        reason: "why".into(),
        visibility_query: "WorkflowType = 'type'".into(),
        operation: Some(operation),
        ..wf::StartBatchOperationRequest::default()
    };
    let start = StartBatch { request: Some(Box::new(request)), is_full: false };
    client.raw(id, Request::StartBatch(start)).await.map(drop)
}

pub(crate) fn signal() -> Operation {
    Operation::SignalOperation(BatchOperationSignal { signal: "s".into(), ..BatchOperationSignal::default() })
}

async fn describe(client: &Client, id: &str) -> Result<wf::DescribeBatchOperationResponse, Error> {
    let request = wf::DescribeBatchOperationRequest { job_id: id.into(), ..Default::default() };
    client.call(id, Request::DescribeBatch(request)).await
}

async fn is_done(client: &Client, id: &str) -> bool {
    describe(client, id).await.unwrap().state() != BatchOperationState::Running
}

#[test]
fn every_workflow_is_signalled_once_over_power_cuts() {
    const WORKFLOWS: i64 = 120;
    let world = World::new();
    world.live(async |life| {
        for number in 0..WORKFLOWS {
            life.client.start(&format!("w{number}")).await;
        }
        begin(&life.client, "job", signal()).await.unwrap();
    });
    let mut lives = 0;
    let told = loop {
        lives += 1;
        // So that some end while operations are under way, and some between pages.
        let length = Duration::from_millis(40 + lives * 13 % 170);
        let told = world.live(async |life| {
            tokio::time::sleep(length).await;
            describe(&life.client, "job").await.unwrap()
        });
        if told.state() != BatchOperationState::Running {
            break told;
        }
    };
    assert!(lives > 5, "{lives}");
    assert_eq!(told.state(), BatchOperationState::Completed);
    let counts = [told.total_operation_count, told.complete_operation_count, told.failure_operation_count];
    assert_eq!(counts, [WORKFLOWS, WORKFLOWS, 0]);
    world.live(async |life| {
        for number in 0..WORKFLOWS {
            let events = life.client.history(&format!("w{number}")).await;
            let signals = events.iter().filter(|event| **event == EventType::WorkflowExecutionSignaled);
            assert_eq!(signals.count(), 1, "w{number}");
        }
    });
}

#[test]
fn a_job_keeps_to_its_pace_and_can_be_stopped() {
    World::new().live(async |life| {
        let client = &life.client;
        for number in 0..100 {
            client.start(&format!("w{number}")).await;
        }
        begin(client, "job", signal()).await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        let done = describe(client, "job").await.unwrap().complete_operation_count;
        assert!((40..=55).contains(&done), "50 in a second, not {done}");
        let stop = wf::StopBatchOperationRequest { job_id: "job".into(), ..Default::default() };
        client.raw("job", Request::StopBatch(stop.clone())).await.unwrap();
        tokio::time::sleep(Duration::from_secs(5)).await;
        let told = describe(client, "job").await.unwrap();
        assert!(told.complete_operation_count <= done + 6, "{told:?}");
        assert_eq!((told.state(), told.total_operation_count), (BatchOperationState::Failed, 100));
        let again = client.raw("job", Request::StopBatch(stop)).await.unwrap_err();
        assert_eq!(again, Error::NotFound("workflow execution already completed".into()));
        let nobody = describe(client, "nobody").await.unwrap_err();
        assert_eq!(nobody, Error::NotFound("workflow not found for ID: nobody".into()));
    });
}

#[test]
fn workflows_are_reset_to_the_task_that_is_asked_for() {
    for (target, kept) in
        [(reset_options::Target::FirstWorkflowTask(()), 3), (reset_options::Target::LastWorkflowTask(()), 8)]
    {
        World::new().live(async |life| {
            let client = &life.client;
            let first = client.start("w").await;
            let task = client.poll_workflow(QUEUE).await;
            client.complete(&task, vec![start_timer("t", Duration::from_secs(3600))]).await.unwrap();
            client.signal("w", "s").await.unwrap();
            let task = client.poll_workflow(QUEUE).await;
            client.complete(&task, Vec::new()).await.unwrap();
            let options = ResetOptions { target: Some(target), ..ResetOptions::default() };
            let reset = BatchOperationReset { options: Some(options), ..BatchOperationReset::default() };
            begin(client, "job", Operation::ResetOperation(reset)).await.unwrap();
            until(async || is_done(client, "job").await).await;
            assert_eq!(describe(client, "job").await.unwrap().complete_operation_count, 1);
            let current = client.describe("w").await.unwrap().workflow_execution_info.unwrap().execution.unwrap();
            assert_ne!(current.run_id, first);
            let (old, new) = (
                client.events_of_run("w", &execution("w", &first).run_id).await,
                client.events_of_run("w", &current.run_id).await,
            );
            let same = old.iter().zip(&new).take_while(|(old, new)| old.event_type == new.event_type).count();
            // The failed workflow task takes the place of the completed one.
            assert_eq!(same, kept, "{new:?}");
        });
    }
}

#[test]
fn a_job_resets_a_workflow_once_even_if_that_continues_as_new() {
    World::new().live(async |life| {
        let client = &life.client;
        let first = client.start("w").await;
        client.complete(&client.poll_workflow(QUEUE).await, Vec::new()).await.unwrap();
        let request = wf::ResetWorkflowExecutionRequest {
            workflow_execution: Some(execution("w", &first)),
            request_id: "job".into(),
            ..Default::default()
        };
        let of_job = Request::ResetTo(ResetTo { request: Some(Box::new(request)), options: None });
        let current = async || client.describe("w").await.unwrap().workflow_execution_info.unwrap().execution.unwrap();
        client.raw("w", of_job.clone()).await.unwrap();
        client.complete(&client.poll_workflow(QUEUE).await, vec![continue_as_new()]).await.unwrap();
        let continued = current().await;
        client.raw("w", of_job).await.unwrap();
        assert_eq!(current().await, continued);
        // The request of a client is known only to the run that it made, as at the incumbent.
        assert_ne!(reset(client, "w", &first, 4, "job").await.unwrap(), continued.run_id);
    });
}
