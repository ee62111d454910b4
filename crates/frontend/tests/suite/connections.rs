//! What a connection does with clients that leave, fall silent, crowd it or read slowly. Over pipes in memory, so that
//! time can stand still.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base::{Accepted, Listener};
use bytes::{BufMut as _, Bytes};
use frontend::Config;
use futures_util::future::{BoxFuture, join_all};
use h2::client::{ResponseFuture, SendRequest};
use h2::{Reason, RecvStream, SendStream};
use http::{Request, StatusCode};
use prost::Message;
use temporalio_protos::temporal::api::common::v1::{Payload, Payloads};
use temporalio_protos::temporal::api::taskqueue::v1::TaskQueue;
use temporalio_protos::temporal::api::workflowservice::v1::{
    PollActivityTaskQueueRequest, SignalWorkflowExecutionRequest,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use crate::fake::{Fake, WORKFLOW_SERVICE};
use crate::http2::signal;

const PIPE_BYTES: usize = 1 << 20;
const PREFIX_BYTES: usize = 5;

struct Pipes(mpsc::Receiver<DuplexStream>);

impl Listener for Pipes {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(([127, 0, 0, 1], 1).into())
    }

    fn accept(&mut self) -> BoxFuture<'_, io::Result<Accepted>> {
        Box::pin(async {
            let io = Box::new(self.0.recv().await.expect("the server ends first"));
            Ok(Accepted { io, address: self.local_addr()?, certified: None })
        })
    }
}

struct Server {
    _running: JoinSet<()>,
    fake: Arc<Fake>,
    service: frontend::Service,
    pipes: mpsc::Sender<DuplexStream>,
}

struct Client {
    requests: SendRequest<Bytes>,
    connection: JoinSet<()>,
}

impl Server {
    fn new() -> Self {
        Self::with(Config::default())
    }

    fn with(config: Config) -> Self {
        let (fake, (pipes, accepted), mut running) = (Fake::new(), mpsc::channel(1), JoinSet::new());
        let service = fake.service_with(config);
        let serving = service.clone();
        running.spawn(async move { serving.serve(Box::new(Pipes(accepted)), CancellationToken::new()).await.unwrap() });
        Self { _running: running, fake, service, pipes }
    }

    async fn pipe(&self) -> DuplexStream {
        let (near, far) = duplex(PIPE_BYTES);
        self.pipes.send(far).await.unwrap();
        near
    }

    async fn connect(&self) -> Client {
        Client::over(self.pipe().await).await
    }
}

impl Client {
    async fn over(pipe: DuplexStream) -> Self {
        let mut builder = h2::client::Builder::new();
        let (requests, running) = builder.initial_connection_window_size(1 << 30).handshake(pipe).await.unwrap();
        let mut connection = JoinSet::new();
        connection.spawn(async move { drop(running.await) });
        Self { requests, connection }
    }

    async fn send(&mut self, path: &str, message: &impl Message) -> (ResponseFuture, SendStream<Bytes>) {
        self.send_encoded(path, &message.encode_to_vec()).await
    }

    async fn send_encoded(&mut self, path: &str, message: &[u8]) -> (ResponseFuture, SendStream<Bytes>) {
        let request = Request::post(format!("http://a/{path}")).header("content-type", "application/grpc");
        let request = request.header("grpc-timeout", "60S").body(()).unwrap();
        std::future::poll_fn(|ctx| self.requests.poll_ready(ctx)).await.unwrap();
        let (answer, mut stream) = self.requests.send_request(request, false).unwrap();
        let mut body = vec![0];
        body.put_u32(message.len().try_into().unwrap());
        body.put_slice(message);
        stream.send_data(body.into(), true).unwrap();
        (answer, stream)
    }

    async fn signal(&mut self, bytes: usize) -> (ResponseFuture, SendStream<Bytes>) {
        self.send(&format!("{WORKFLOW_SERVICE}/SignalWorkflowExecution"), &signal(bytes)).await
    }

    async fn poll(&mut self) -> (ResponseFuture, SendStream<Bytes>) {
        let task_queue = Some(TaskQueue { name: "q".into(), ..Default::default() });
        let poll = PollActivityTaskQueueRequest { namespace: "default".into(), task_queue, ..Default::default() };
        self.send(&format!("{WORKFLOW_SERVICE}/PollActivityTaskQueue"), &poll).await
    }
}

/// The message of an answer that is no error.
async fn message(answer: ResponseFuture) -> Vec<u8> {
    let (mut body, mut bytes) = (answer.await.unwrap().into_body(), Vec::new());
    while let Some(data) = body.data().await {
        let data = data.unwrap();
        body.flow_control().release_capacity(data.len()).unwrap();
        bytes.extend_from_slice(&data);
    }
    assert_eq!(body.trailers().await.unwrap().expect("no error")["grpc-status"], "0");
    bytes.split_off(PREFIX_BYTES)
}

async fn assert_no_room(answer: ResponseFuture) {
    let status = tonic::Status::from_header_map(answer.await.unwrap().headers()).expect("an error");
    assert_eq!(status.code(), tonic::Code::ResourceExhausted);
    assert!(status.message().contains("limits.in-flight-size is 400000 bytes"), "{status}");
}

/// Time passes only when nobody can go on.
async fn settle() {
    sleep(Duration::from_millis(1)).await;
}

#[tokio::test(start_paused = true)]
async fn calls_end_with_their_stream_or_their_connection_wherever_they_run() {
    const CROWD: usize = 500;
    let server = Server::new();
    *server.fake.park.lock().unwrap() = true;
    let mut client = server.connect().await;
    settle().await;
    let mut calls = vec![client.signal(0).await, client.signal(30_000).await, client.signal(30_000).await];
    for _ in 0..CROWD {
        calls.push(client.poll().await);
    }
    settle().await;
    assert_eq!(server.fake.parked(), CROWD + 3);
    for index in [0, 1, 3, CROWD + 2] {
        calls[index].1.send_reset(Reason::CANCEL);
    }
    settle().await;
    assert_eq!(server.fake.parked(), CROWD - 1);
    client.connection.shutdown().await;
    settle().await;
    assert_eq!(server.fake.parked(), 0);
}

#[tokio::test(start_paused = true)]
async fn calls_that_were_given_up_before_the_server_has_seen_them_do_nothing() {
    let server = Server::new();
    let (near, far) = duplex(PIPE_BYTES);
    let mut client = Client::over(near).await;
    let mut given_up = Vec::new();
    for _ in 0..100 {
        given_up.push(client.poll().await);
    }
    settle().await;
    given_up.iter_mut().for_each(|(_, stream)| stream.send_reset(Reason::CANCEL));
    settle().await;
    let wanted = client.signal(0).await.0;
    server.pipes.send(far).await.unwrap();
    assert_eq!(message(wanted).await, b"");
    assert_eq!(server.fake.matching.lock().unwrap().len(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_crowd_is_answered() {
    let server = Server::new();
    let mut client = server.connect().await;
    settle().await;
    let mut answers = Vec::new();
    for _ in 0..1000 {
        server.fake.will_answer(Ok("done".into()));
        answers.push(client.signal(0).await.0);
    }
    assert!(join_all(answers.into_iter().map(message)).await.iter().all(|answer| answer == b"done"));
}

#[tokio::test(start_paused = true)]
async fn large_requests_beyond_the_budget_are_refused_until_others_have_ended() {
    const LARGE: usize = 100_000;
    let server = Server::with(Config { in_flight_bytes_max: 4 * LARGE, ..Config::default() });
    *server.fake.park.lock().unwrap() = true;
    let (mut greedy, mut other) = (server.connect().await, server.connect().await);
    let mut admitted = vec![greedy.signal(LARGE).await, greedy.signal(LARGE).await];
    let mut refused = Vec::new();
    // More than `h2` bears of streams that go on after it has forgotten them.
    for _ in 0..1500 {
        refused.push(greedy.signal(LARGE).await.0);
    }
    join_all(refused.into_iter().map(assert_no_room)).await;
    admitted.extend([greedy.signal(0).await, other.signal(LARGE).await]);
    settle().await;
    assert_eq!(server.fake.parked(), 4);
    admitted[0].1.send_reset(Reason::CANCEL);
    settle().await;
    admitted.push(greedy.signal(LARGE).await);
    settle().await;
    assert_eq!(server.fake.parked(), 4);
}

/// Each is two bytes on the wire, and about a hundred in memory.
fn with_empty_payloads(count: usize) -> impl Message {
    SignalWorkflowExecutionRequest { input: Some(Payloads { payloads: vec![Payload::default(); count] }), ..signal(0) }
}

#[tokio::test(start_paused = true)]
async fn a_request_of_many_parts_is_charged_with_their_memory() {
    let server = Server::with(Config { in_flight_bytes_max: 400_000, ..Config::default() });
    *server.fake.park.lock().unwrap() = true;
    let (mut client, path) = (server.connect().await, format!("{WORKFLOW_SERVICE}/SignalWorkflowExecution"));
    let swelling = with_empty_payloads(15_000);
    assert!(swelling.encoded_len() < 32 << 10, "it is no large one by its length");
    let _admitted = client.send(&path, &swelling).await;
    settle().await;
    assert_no_room(client.send(&path, &swelling).await.0).await;
    let _small = client.send(&path, &with_empty_payloads(1000)).await;
    settle().await;
    assert_eq!(server.fake.parked(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_request_of_too_many_parts_is_not_decoded() {
    let server = Server::new();
    // Empty commands, which would be refused for their lack of a token.
    let (request, path) = ([0x12, 0].repeat(500_000), format!("{WORKFLOW_SERVICE}/RespondWorkflowTaskCompleted"));
    let mut client = server.connect().await;
    let (answer, _stream) = client.send_encoded(&path, &request).await;
    let over_http2 = tonic::Status::from_header_map(answer.await.unwrap().headers()).expect("an error");
    let in_process = server.service.call(&format!("/{path}"), &http::HeaderMap::new(), request.into(), None).await;
    for status in [over_http2, in_process.expect_err("too many")] {
        assert_eq!(status.code(), tonic::Code::InvalidArgument);
        assert!(status.message().starts_with("request has too many commands"), "{status}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_that_panics_ends_alone() {
    let server = Server::new();
    let mut client = server.connect().await;
    *server.fake.panics.lock().unwrap() = true;
    let (broken, next) = (client.signal(0).await.0, client.signal(0).await.0);
    assert!(broken.await.unwrap_err().is_reset());
    assert_eq!(message(next).await, b"");
}

#[tokio::test(start_paused = true)]
async fn an_answer_that_is_not_read_holds_up_no_other() {
    let server = Server::new();
    let mut client = server.connect().await;
    let large = vec![7; 3 << 20];
    server.fake.will_answer(Ok(large.clone().into()));
    let unread = client.signal(0).await.0;
    settle().await;
    assert_eq!(message(client.signal(0).await.0).await, b"");
    assert!(message(unread).await == large);
}

#[tokio::test(start_paused = true)]
async fn who_answers_pings_stays_until_the_connection_is_old_and_its_calls_are_over() {
    let (server, config) = (Server::new(), Config::default());
    let (mut client, connected) = (server.connect().await, Instant::now());
    sleep(config.connection_age_max - Duration::from_secs(1)).await;
    *server.fake.is_late.lock().unwrap() = true;
    server.fake.will_answer(Err(api::Error::Unavailable("late".into())));
    let answer = client.signal(0).await.0.await.unwrap();
    assert_eq!(answer.headers()["grpc-message"], "late");
    drop(answer);
    client.connection.join_next().await.unwrap().unwrap();
    let over = connected.elapsed() - config.connection_age_max;
    assert!(over > Duration::from_secs(1) && over < config.connection_age_grace, "{over:?}");
}

#[tokio::test(start_paused = true)]
async fn who_is_silent_is_let_go() {
    const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    let (server, config) = (Server::new(), Config::default());
    let patience = config.keepalive_interval + config.keepalive_timeout;
    for (said, expected) in [(PREFACE, patience), (&PREFACE[..10], config.keepalive_interval)] {
        let (mut pipe, connected) = (server.pipe().await, Instant::now());
        pipe.write_all(said).await.unwrap();
        pipe.read_to_end(&mut Vec::new()).await.unwrap();
        assert_eq!(connected.elapsed().as_secs(), expected.as_secs());
    }
}

#[tokio::test(start_paused = true)]
async fn what_is_no_grpc_is_told_so() {
    let server = Server::new();
    let mut client = server.connect().await;
    let json = Request::post("http://a/").header("content-type", "application/json");
    for (request, code) in [(Request::get("http://a/"), 405), (json, 415)] {
        let (answer, _) = client.requests.send_request(request.body(()).unwrap(), true).unwrap();
        let mut answer = answer.await.unwrap();
        assert_eq!(answer.status(), StatusCode::from_u16(code).unwrap());
        assert!(answer.body_mut().data().await.unwrap().unwrap().ends_with(b"\n"));
    }
    let unknown = client.send("nobody/Nothing", &()).await.0.await.unwrap();
    assert_eq!(unknown.headers()["grpc-status"], "12");
}

#[tokio::test(start_paused = true)]
async fn health_can_be_watched() {
    let server = Server::new();
    let mut client = server.connect().await;
    let (answer, _stream) = client.send("grpc.health.v1.Health/Watch", &HealthCheckRequest::default()).await;
    let mut body = answer.await.unwrap().into_body();
    let next = async |body: &mut RecvStream| {
        HealthCheckResponse::decode(&body.data().await.unwrap().unwrap()[PREFIX_BYTES..]).unwrap().status()
    };
    assert_eq!(next(&mut body).await, ServingStatus::Serving);
    server.service.welcome(false).await;
    assert_eq!(next(&mut body).await, ServingStatus::NotServing);
}
