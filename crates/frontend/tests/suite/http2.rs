//! Over real sockets: framing, compression, deadlines, health, reflection, and the end.

use std::sync::Arc;
use std::time::Duration;

use api::Error;
use base::{Net as _, TcpNet};
use bytes::Bytes;
use http::HeaderMap;
use prost::Message as _;
use temporalio_protos::temporal::api::common::v1::{Payload, Payloads};
use temporalio_protos::temporal::api::errordetails::v1::{MultiOperationExecutionFailure, QueryFailedFailure};
use temporalio_protos::temporal::api::failure::v1::Failure;
use temporalio_protos::temporal::api::taskqueue::v1::TaskQueue;
use temporalio_protos::temporal::api::workflowservice::v1::*;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tonic::Code;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;

use crate::fake::{Fake, WORKFLOW_SERVICE};
use crate::raw::Client;

struct Running {
    service: frontend::Service,
    address: String,
    client: Client,
    shutdown: CancellationToken,
    server: JoinSet<()>,
}

async fn run(fake: &Arc<Fake>) -> Running {
    serve(fake.service()).await
}

async fn serve(service: frontend::Service) -> Running {
    let listener = TcpNet.listen("127.0.0.1:0").await.expect("a port");
    let address = format!("http://{}", listener.local_addr().expect("an address"));
    let shutdown = CancellationToken::new();
    let mut server = JoinSet::new();
    let (serving, stop) = (service.clone(), shutdown.clone());
    server.spawn(async move { serving.serve(listener, stop).await.expect("serves") });
    Running { service, client: Client::connect(address.clone()).await, address, shutdown, server }
}

async fn ask(client: &Client, name: &str, request: &impl prost::Message) -> Result<Bytes, tonic::Status> {
    let path = format!("/{WORKFLOW_SERVICE}/{name}");
    client.call(&path, &HeaderMap::new(), request.encode_to_vec().into(), Some(Duration::from_secs(20))).await
}

pub(crate) fn signal(bytes: usize) -> SignalWorkflowExecutionRequest {
    let payload = Payload { data: vec![b'x'; bytes], ..Default::default() };
    SignalWorkflowExecutionRequest {
        namespace: "default".into(),
        workflow_execution: Some(temporalio_protos::temporal::api::common::v1::WorkflowExecution {
            workflow_id: "w".into(),
            ..Default::default()
        }),
        signal_name: "s".into(),
        input: Some(Payloads { payloads: vec![payload] }),
        ..Default::default()
    }
}

#[tokio::test]
async fn calls_make_the_round_trip() {
    let fake = Fake::new();
    let running = run(&fake).await;
    for client in [running.client.clone(), running.client.gzip()] {
        // Small, above one frame, and large enough to be sent in two pieces.
        for bytes in [0, 20_000, 1 << 20] {
            let answer = Bytes::from(vec![7; bytes]);
            fake.will_answer(Ok(answer.clone()));
            let got = ask(&client, "SignalWorkflowExecution", &signal(bytes)).await.expect("an answer");
            assert!(got == answer, "{bytes} bytes");
        }
    }
    let status = ask(&running.client, "SignalWorkflowExecution", &signal(5 << 20)).await.expect_err("too large");
    assert_eq!(status.code(), Code::ResourceExhausted);
    assert!(status.message().starts_with("grpc: received message larger than max ("), "{}", status.message());
}

#[tokio::test]
async fn a_compressed_request_counts_with_what_it_becomes() {
    let fake = Fake::new();
    *fake.park.lock().unwrap() = true;
    let running =
        serve(fake.service_with(frontend::Config { in_flight_bytes_max: 1 << 20, ..Default::default() })).await;
    let (client, request) = (running.client.gzip(), signal(1 << 20));
    let both = [(); 2].map(|()| Box::pin(ask(&client, "SignalWorkflowExecution", &request)));
    let first = futures_util::future::select_all(both).await.0;
    assert_eq!(first.expect_err("no room").code(), Code::ResourceExhausted);
}

#[tokio::test]
async fn errors_carry_their_details() {
    let running = run(&Fake::new()).await;
    let request = SignalWorkflowExecutionRequest { namespace: "nobody".into(), ..Default::default() };
    let status = ask(&running.client, "SignalWorkflowExecution", &request).await.expect_err("refused");
    assert_eq!((status.code(), status.message()), (Code::NotFound, "Namespace nobody is not found."));
    let inner = temporalio_protos::google::rpc::Status::decode(status.details()).expect("details");
    assert!(inner.details[0].type_url.ends_with("temporal.api.errordetails.v1.NamespaceNotFoundFailure"));

    let client = &running.client;
    let status = client.call("/no.such.Service/Call", &HeaderMap::new(), Bytes::new(), None).await.expect_err("none");
    assert_eq!((status.code(), status.message()), (Code::Unimplemented, "unknown service no.such.Service"));
    let status = ask(client, "CreateWorkflowRule", &CreateWorkflowRuleRequest::default()).await.expect_err("not built");
    assert_eq!(status.code(), Code::Unimplemented);
}

/// As the client gets it, and its one detail.
async fn told<D: prost::Name + Default>(fake: &Fake, client: &Client, error: Error) -> (tonic::Status, D) {
    let code = error.code();
    fake.will_answer(Err(error));
    let status = ask(client, "SignalWorkflowExecution", &signal(0)).await.expect_err("refused");
    assert_eq!(status.code(), code, "{status:.200}");
    let inner = temporalio_protos::google::rpc::Status::decode(status.details()).expect("details");
    assert_eq!((inner.code, &inner.message[..]), (code as i32, status.message()));
    let detail = inner.details[0].to_msg().expect("of that kind");
    (status, detail)
}

/// Whether it comes with its failure.
async fn is_whole(fake: &Fake, client: &Client, bytes: usize) -> bool {
    let failure = Failure { stack_trace: "x".repeat(bytes), ..Default::default() }.encode_to_vec();
    let (status, detail): (_, QueryFailedFailure) =
        told(fake, client, Error::QueryFailed { message: "bad".into(), failure }).await;
    assert_eq!(status.message(), "bad");
    detail.failure.is_some_and(|failure| failure.stack_trace.len() == bytes)
}

#[tokio::test]
async fn a_failure_is_left_out_for_who_takes_no_such_headers_and_in_a_flood() {
    let fake = Fake::new();
    let running =
        serve(fake.service_with(frontend::Config { in_flight_bytes_max: 8 << 20, ..Default::default() })).await;
    let (modest, greedy) = (&running.client, &Client::with_headers_of(running.address.clone(), 16 << 20).await);
    // Every length around the 16 KiB of the modest one, which is what sdk-core has.
    let mut whole = Vec::new();
    for bytes in 12_000..12_100 {
        whole.push(is_whole(&fake, modest, bytes).await);
    }
    assert!(whole[0] && !whole[99], "{whole:?}");
    // For so much a client would end its connection, with the call that waits there.
    *fake.park.lock().unwrap() = true;
    let beside = async {
        while fake.parked() == 0 {
            tokio::task::yield_now().await;
        }
        *fake.park.lock().unwrap() = false;
        assert!(!is_whole(&fake, modest, 200_000).await);
        assert!(is_whole(&fake, modest, 10).await && fake.parked() == 1);
    };
    let request = signal(0);
    tokio::select! {
        ended = ask(modest, "SignalWorkflowExecution", &request) => panic!("{ended:?}"),
        () = beside => {}
    }
    assert!(is_whole(&fake, greedy, 2 << 20).await);
    // The ration lasts for 10 s.
    let flood = futures_util::future::join_all([(); 3].map(|()| async {
        let failure = Failure { stack_trace: "x".repeat(2 << 20), ..Default::default() }.encode_to_vec();
        fake.will_answer(Err(Error::QueryFailed { message: "bad".into(), failure }));
        ask(greedy, "SignalWorkflowExecution", &signal(0)).await.expect_err("refused").details().len()
    }));
    assert!(flood.await.iter().any(|bytes| *bytes < 1 << 10));
    let page = metrics::render_those(|name| name == "perpetuo_errors_shortened");
    assert!(page.contains("reason=\"headers\"") && page.contains("reason=\"ration\""), "{page}");
}

#[tokio::test]
async fn texts_are_cut_until_the_headers_fit() {
    let fake = Fake::new();
    let running = run(&fake).await;
    // Each of its bytes takes three in a header.
    let text = "ж".repeat(2_000);
    let failed = Error::QueryFailed { message: text.clone(), failure: Vec::new() };
    let (status, _): (_, QueryFailedFailure) = told(&fake, &running.client, failed).await;
    assert_eq!(status.message(), format!("{}... <truncated>", "ж".repeat(992)));

    let operations = vec![Some(Error::NamespaceNotFound("n".repeat(100_000))), Some(Error::OperationAborted)];
    let (_, detail): (_, MultiOperationExecutionFailure) =
        told(&fake, &running.client, Error::MultiOperation { message: text, operations }).await;
    let kinds = detail.statuses.iter().map(|status| (status.code, status.details[0].type_url.rsplit('.').next()));
    assert!(kinds.eq([(5, Some("NamespaceNotFoundFailure")), (10, Some("MultiOperationExecutionAborted"))]));
}

#[tokio::test]
async fn health_follows_draining() {
    let running = run(&Fake::new()).await;
    let mut health = HealthClient::new(running.client.channel());
    let serving = tonic_health::pb::health_check_response::ServingStatus::Serving;
    for (drained, expected) in
        [(false, serving), (true, tonic_health::pb::health_check_response::ServingStatus::NotServing)]
    {
        if drained {
            running.service.drain().await;
        }
        for service in ["", WORKFLOW_SERVICE, "temporal.api.operatorservice.v1.OperatorService"] {
            let answer = health.check(HealthCheckRequest { service: service.into() }).await.expect("known");
            assert_eq!(answer.into_inner().status(), expected, "{service}");
        }
    }
    let status = health.check(HealthCheckRequest { service: "coffee".into() }).await.expect_err("unknown");
    assert_eq!(status.code(), Code::NotFound);
}

#[tokio::test]
async fn who_is_sent_away_connects_again() {
    let running = run(&Fake::new()).await;
    let request = GetSystemInfoRequest::default();
    for _ in 0..3 {
        ask(&running.client, "GetSystemInfo", &request).await.expect("served");
        running.service.send_away();
        // What is asked on a connection that is closing may have to be asked again, once.
        if ask(&running.client, "GetSystemInfo", &request).await.is_err() {
            ask(&running.client, "GetSystemInfo", &request).await.expect("served");
        }
    }
}

#[tokio::test]
async fn reflection_lists_the_services() {
    let running = run(&Fake::new()).await;
    let mut client = ServerReflectionClient::new(running.client.channel());
    let request = ServerReflectionRequest {
        message_request: Some(MessageRequest::ListServices(String::new())),
        ..Default::default()
    };
    let answers = client.server_reflection_info(futures_util::stream::iter([request])).await.expect("served");
    let answer = answers.into_inner().message().await.expect("no error").expect("an answer");
    let Some(MessageResponse::ListServicesResponse(list)) = answer.message_response else { panic!("a list") };
    let names: Vec<String> = list.service.into_iter().map(|service| service.name).collect();
    assert!(names.iter().any(|name| name == WORKFLOW_SERVICE), "{names:?}");
    assert!(names.iter().any(|name| name == "grpc.health.v1.Health"), "{names:?}");
}

#[tokio::test]
async fn shutdown_waits_for_calls_that_end_and_cuts_off_the_rest() {
    let fake = Fake::new();
    *fake.park.lock().unwrap() = true;
    let mut running = run(&fake).await;
    let poll = PollActivityTaskQueueRequest {
        namespace: "default".into(),
        task_queue: Some(TaskQueue { name: "q".into(), ..Default::default() }),
        ..Default::default()
    };
    let parked = async {
        while fake.matching.lock().unwrap().is_empty() {
            tokio::task::yield_now().await;
        }
        running.shutdown.cancel();
    };
    let (answer, ()) = tokio::join!(ask(&running.client, "PollActivityTaskQueue", &poll), parked);
    assert_eq!(answer.expect("an empty answer"), Bytes::new());
    running.server.join_next().await.expect("the server").expect("ends well");

    // A call that does not end is cut off after the grace period.
    *fake.park.lock().unwrap() = true;
    let mut running = run(&fake).await;
    let describe = DescribeTaskQueueRequest {
        namespace: "default".into(),
        task_queue: Some(TaskQueue { name: "q".into(), ..Default::default() }),
        ..Default::default()
    };
    let before = fake.matching.lock().unwrap().len();
    let stop = async {
        while fake.matching.lock().unwrap().len() == before {
            tokio::task::yield_now().await;
        }
        running.shutdown.cancel();
        running.server.join_next().await.expect("the server").expect("ends well");
    };
    let (answer, ()) = tokio::join!(ask(&running.client, "DescribeTaskQueue", &describe), stop);
    answer.expect_err("cut off");
}
