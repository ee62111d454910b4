//! A collector on loopback hears what became of a request: from the node that was asked over the
//! leader of its shard to the commit.

use std::collections::BTreeMap;
use std::time::Duration;

use api::Raw;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{TraceService, TraceServiceServer};
use opentelemetry_proto::tonic::collector::trace::v1::{ExportTraceServiceRequest, ExportTraceServiceResponse};
use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::Span;
use prost::Message as _;
use temporalio_protos::temporal::api::common::v1::WorkflowType;
use temporalio_protos::temporal::api::taskqueue::v1::TaskQueue;
use temporalio_protos::temporal::api::workflowservice::v1::StartWorkflowExecutionRequest;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::{Channel, Endpoint, Server};
use tonic::{Code, Request, Response, Status};

use crate::process::{Process, free_port};
use crate::trio::Trio;

/// The step that the caller says its request is a part of. Those of nodes have ids by chance.
const CALLER: u64 = 0xaa;

struct Collector(mpsc::Sender<ExportTraceServiceRequest>);

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        self.0.send(request.into_inner()).await.map_err(|_| Status::cancelled("the test is over"))?;
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

/// A step as the test looks at it.
#[derive(Debug)]
struct Step {
    node: String,
    parent: Vec<u8>,
    name: String,
    notes: BTreeMap<String, String>,
}

fn notes(attributes: Vec<KeyValue>) -> BTreeMap<String, String> {
    let text = |value| match value {
        Some(Value::StringValue(text)) => text,
        Some(Value::IntValue(number)) => number.to_string(),
        other => panic!("{other:?}"),
    };
    attributes.into_iter().map(|note| (note.key, text(note.value.expect("a value").value))).collect()
}

/// All steps of a trace by their ids.
type Trace = BTreeMap<Vec<u8>, Step>;

fn take(request: ExportTraceServiceRequest, traces: &mut BTreeMap<Vec<u8>, Trace>) {
    for group in request.resource_spans {
        let node = notes(group.resource.expect("who it is").attributes).remove("service.instance.id");
        for span in group.scope_spans.into_iter().flat_map(|scope| scope.spans) {
            let Span { trace_id, span_id, parent_span_id: parent, name, attributes, .. } = span;
            assert!(span.start_time_unix_nano > 0 && span.start_time_unix_nano <= span.end_time_unix_nano);
            let step = Step { node: node.clone().expect("a node"), parent, name, notes: notes(attributes) };
            traces.entry(trace_id).or_default().insert(span_id, step);
        }
    }
}

/// Starts a workflow, as a part of this step of the caller's. As SDKs do, it is patient with a cluster that starts.
async fn start(address: &str, step: Option<u64>, number: u128) {
    let message = StartWorkflowExecutionRequest {
        namespace: "default".to_owned(),
        workflow_id: format!("w{number}"),
        workflow_type: Some(WorkflowType { name: "Order".to_owned() }),
        task_queue: Some(TaskQueue { name: "orders".to_owned(), ..TaskQueue::default() }),
        request_id: "r".to_owned(),
        ..StartWorkflowExecutionRequest::default()
    };
    let endpoint = Endpoint::from_shared(format!("http://{address}")).expect("an address");
    let mut grpc = tonic::client::Grpc::<Channel>::new(endpoint.connect().await.expect("a connection"));
    loop {
        grpc.ready().await.expect("ready");
        let mut request = Request::new(message.encode_to_vec().into());
        request.set_timeout(Duration::from_secs(30));
        if let Some(step) = step {
            let traceparent = format!("00-{number:032x}-{step:016x}-01");
            request.metadata_mut().insert("traceparent", traceparent.parse().expect("text"));
        }
        let rpc = "/temporal.api.workflowservice.v1.WorkflowService/StartWorkflowExecution";
        match grpc.unary(request, rpc.parse().expect("a path"), Raw).await {
            Ok(_) => return,
            Err(status) => assert_eq!(status.code(), Code::Unavailable, "{status}"),
        }
    }
}

/// Whether the trace has a request at node 1 that another node decided and committed.
fn is_whole(trace: &Trace) -> bool {
    let parts = |id: &Vec<u8>| trace.iter().filter(|(_, step)| step.parent == *id).collect::<Vec<_>>();
    // Tries that failed are among them.
    let is_whole =
        |(_, step): &(&Vec<u8>, &Step)| step.parent == CALLER.to_be_bytes() && step.notes.contains_key("shard");
    let Some((root, request)) = trace.iter().find(is_whole) else { return false };
    assert_eq!(request.name, "temporal.api.workflowservice.v1.WorkflowService/StartWorkflowExecution");
    assert!(request.node == "node-1" && request.notes["temporalWorkflowID"].starts_with('w'), "{request:?}");
    parts(root).into_iter().any(|(hop, step)| {
        let there = parts(hop);
        let has = |name| there.iter().any(|(_, part)| part.name == name && part.node != "node-1");
        step.name == "hop" && has("decide") && has("commit") && there[0].1.notes["shard"] == request.notes["shard"]
    })
}

/// A collector: its address, what it hears, and the task that it is.
async fn collect() -> (String, mpsc::Receiver<ExportTraceServiceRequest>, JoinSet<()>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let (sender, received) = mpsc::channel(100);
    let service = TraceServiceServer::new(Collector(sender));
    let server = Server::builder().add_service(service).serve_with_incoming(TcpListenerStream::new(listener));
    let mut serving = JoinSet::new();
    serving.spawn(async { server.await.expect("it serves") });
    (address, received, serving)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_development_server_traces_every_request_and_tells_the_last_before_it_ends() {
    let (collector, mut received, _serving) = collect().await;
    let port = free_port().to_string();
    let mut server = Process::spawn(&["server", "start-dev", "--port", &port, "--otlp-endpoint", &collector]);
    server.wait_for("Stop with Ctrl-C.");
    start(&format!("127.0.0.1:{port}"), None, 7).await;
    server.signal("TERM");
    server.end();
    let mut traces = BTreeMap::new();
    while let Ok(request) = received.try_recv() {
        take(request, &mut traces);
    }
    let is_start =
        |step: &Step| step.parent.is_empty() && step.notes.get("temporalWorkflowID").is_some_and(|id| id == "w7");
    let trace = traces.values().find(|trace| trace.values().any(is_start)).expect("it was traced");
    assert!(trace.values().any(|step| step.name == "commit"), "{trace:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_is_traced_over_the_hop_to_the_commit() {
    let (collector, mut received, _serving) = collect().await;
    let traced = ["--telemetry.otlp-endpoint", &collector, "--telemetry.trace-one-in", "0"];
    let mut trio = Trio::start(&[&traced[..], &["--telemetry.slow-call", "0ms"]].concat());
    let mut traces = BTreeMap::new();
    for number in 1.. {
        start(&trio.grpc[0], Some(CALLER), number).await;
        // Its shard may be led by node 1, and then the next one counts.
        while let Ok(Some(request)) = tokio::time::timeout(Duration::from_secs(1), received.recv()).await {
            take(request, &mut traces);
        }
        if traces.values().any(is_whole) {
            break;
        }
        assert!(number < 60, "{traces:#?}");
    }
    assert!(traces.keys().all(|id| id[..15] == [0; 15]), "nobody else wanted to be traced");
    trio.nodes[0].wait_for_error("workflow_id=\"w1\" shard=");
}
