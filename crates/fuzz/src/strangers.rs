//! What somebody may send who has only found the port: to that for clients, and to that for other nodes.

use std::cell::RefCell;
use std::time::Duration;

use api::internal::frame::Body;
use api::internal::{Frame, Gossip, Hello, HistoryRequest, RaftMessage};
use base::NodeId;
use cluster::{Member, NodeError};
use prost::Message as _;
use server::assembly::{self, Failed, Options};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::node;
use crate::pipes::Pipes;

/// How long the server may think before it is left alone, in its own time.
const PATIENCE: Duration = Duration::from_millis(300);
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
const FRAME_BYTES_MAX: usize = 16 << 10;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// Sends all, and listens until there is nothing more to hear.
async fn say(mut io: DuplexStream, text: &[u8]) -> Vec<u8> {
    let mut heard = Vec::new();
    let said = async {
        // Who has heard enough hangs up.
        if io.write_all(text).await.is_err() {
            return;
        }
        while matches!(timeout(PATIENCE, io.read_buf(&mut heard)).await, Ok(Ok(1..))) {}
    };
    // Or it does not read on, and the pipe is full.
    drop(timeout(PATIENCE * 10, said).await);
    heard
}

/// With an even first byte the others are what comes after the greeting of HTTP/2; else the second one chooses
/// the headers of a call, and the others are its body.
pub(crate) fn client(input: &[u8]) {
    tell_client_port(input);
}

fn tell_client_port(input: &[u8]) -> Vec<u8> {
    let text = match input {
        [first, rest @ ..] if first % 2 == 0 => [PREFACE, rest].concat(),
        [_, choice, body @ ..] => [PREFACE, &posted(*choice, body)].concat(),
        _ => return Vec::new(),
    };
    node::with(async |life| {
        let io = life.net.dial(node::CLIENTS).expect("the node listens");
        say(io, &text).await
    })
}

fn posted(choice: u8, body: &[u8]) -> Vec<u8> {
    let path = match choice % 3 {
        0 => "/temporal.api.workflowservice.v1.WorkflowService/StartWorkflowExecution",
        1 => "/grpc.health.v1.Health/Check",
        _ => "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
    };
    let mut headers = vec![
        (":method", "POST"),
        (":scheme", "http"),
        (":path", path),
        (":authority", "server"),
        ("content-type", "application/grpc"),
        ("te", "trailers"),
    ];
    if choice & 0x10 != 0 {
        headers.push(("grpc-encoding", "gzip"));
    }
    if choice & 0x20 != 0 {
        headers.push(("grpc-timeout", "100m"));
    }
    // Literal fields, each with a new name.
    let text = |text: &str| [&[u8::try_from(text.len()).expect("short")][..], text.as_bytes()].concat();
    let fields = headers.into_iter().flat_map(|(name, value)| [vec![0], text(name), text(value)].concat());
    let mut stream = frame(HEADERS, END_HEADERS, &fields.collect::<Vec<_>>());
    body.chunks(FRAME_BYTES_MAX).for_each(|part| stream.extend(frame(DATA, 0, part)));
    stream.extend(frame(DATA, END_STREAM, &[]));
    stream
}

/// Of the first stream.
fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("bounded").to_be_bytes();
    [&length[1..], &[kind, flags, 0, 0, 0, 1], payload].concat()
}

pub(crate) fn clients() -> Vec<Vec<u8>> {
    let call = |choice: u8, body: &[u8]| [&[1, choice][..], body].concat();
    // An empty message, a short one, one that is said to be compressed, and one that is longer than the body.
    let mut all: Vec<_> = (0..3).map(|choice| call(choice, &[0; 5])).collect();
    // Of the check of health: it serves. Were good calls refused, the others would find nothing either.
    let health = tell_client_port(&all[1]);
    assert!(health.windows(7).any(|part| part == b"\0\0\0\0\x02\x08\x01"), "{}", health.escape_ascii());
    all.push(call(0, b"\0\0\0\0\x09\x0a\x07default"));
    all.push(call(0x10, b"\x01\0\0\0\x09\x0a\x07default"));
    all.push(call(0x20, b"\0\0\x10\0\0\x0a\x07default"));
    all.push([&[0][..], &posted(0, &[0; 5])].concat());
    all
}

/// A founder that waits for the other one, which is to dial it.
struct Founder {
    runtime: Runtime,
    /// Ends when the other one says that this one has lost its data: then it has to stay out.
    life: JoinHandle<()>,
    net: Pipes,
    inputs: usize,
}

const HERE: &str = "here:1";
const CLUSTER: &str = "fuzz";
/// After so many inputs the next one finds a new founder.
const INPUTS_MAX: usize = 200;

impl Founder {
    fn begin() -> Self {
        let (runtime, net) = (node::runtime(), Pipes::default());
        let member = |id, address: &str| Member { id: NodeId(id), peer_address: address.to_owned() };
        let options = Options {
            cluster_id: CLUSTER.to_owned(),
            members: vec![member(1, "there:1"), member(2, HERE)],
            ..Options::single(NodeId(2))
        };
        let pipes = net.clone();
        let life = runtime.spawn(async move {
            let reason = match assembly::start(options, node::seams(&pipes)).await {
                Ok(running) => running.failed().await.into(),
                Err(error) => error,
            };
            let is_refused = matches!(reason.downcast_ref(), Some(NodeError::Refused(_)))
                || matches!(reason.downcast_ref(), Some(Failed::Refused(_)));
            assert!(is_refused, "{reason:#}");
        });
        runtime.block_on(async {
            while net.dial(HERE).is_none() {
                tokio::time::sleep(PATIENCE).await;
            }
        });
        Self { runtime, life, net, inputs: 0 }
    }

    fn was_refused(&self) -> bool {
        self.life.is_finished()
    }
}

/// The first byte chooses: the others are sent as they are, as one frame, or as one after a greeting.
pub(crate) fn peer(input: &[u8]) {
    tell_peer_port(input);
}

fn tell_peer_port(input: &[u8]) -> Vec<u8> {
    thread_local! {
        static FOUNDER: RefCell<Option<Founder>> = const { RefCell::new(None) };
    }
    let text = match input {
        [first, rest @ ..] if first % 3 == 0 => rest.to_vec(),
        [_, frame @ ..] if frame.len() >= 1 << 24 => return Vec::new(),
        [first, frame @ ..] if first % 3 == 1 => chunk(frame),
        [_, frame @ ..] => [chunk(&greeting()), chunk(frame)].concat(),
        _ => return Vec::new(),
    };
    let earlier = FOUNDER.take().filter(|founder| founder.inputs < INPUTS_MAX && !founder.was_refused());
    let mut founder = earlier.unwrap_or_else(Founder::begin);
    founder.inputs += 1;
    let heard = founder.runtime.block_on(async {
        let io = founder.net.dial(HERE).expect("the node listens");
        say(io, &text).await
    });
    FOUNDER.set(Some(founder));
    heard
}

/// A frame that is whole.
fn chunk(frame: &[u8]) -> Vec<u8> {
    let mut length = u32::try_from(frame.len()).expect("bounded").to_be_bytes();
    length[0] = 0x80;
    [&length[..], frame].concat()
}

/// What the other side said in whole frames, of one chunk each.
fn frames(mut heard: &[u8]) -> Vec<Frame> {
    let mut frames = Vec::new();
    while let Some((length, rest)) = heard.split_first_chunk::<4>() {
        let length = (u32::from_be_bytes(*length) & 0x00FF_FFFF) as usize;
        let Some((frame, rest)) = rest.split_at_checked(length) else { break };
        frames.extend(Frame::decode(frame).ok());
        heard = rest;
    }
    frames
}

fn encoded(body: Body) -> Vec<u8> {
    Frame { id: 1, body: Some(body), ..Frame::default() }.encode_to_vec()
}

/// Of the other founder.
fn greeting() -> Vec<u8> {
    encoded(Body::Hello(Box::new(Hello {
        node_id: 1,
        cluster_id: CLUSTER.to_owned(),
        protocol_version: 2,
        newest_version: 3,
        shards: Options::single(NodeId(1)).shards,
        incarnation: 1,
        start: 1,
        store_id: vec![9; 16].into(),
        ..Hello::default()
    })))
}

pub(crate) fn peers() -> Vec<Vec<u8>> {
    let after = |frame: &[u8]| [&[2][..], frame].concat();
    let first = |frame: &[u8]| [&[1][..], frame].concat();
    // The answer is a greeting, too, and no error, and who has greeted is answered what he asks. Were good ones
    // refused, nothing would be tried that comes after one.
    let question = HistoryRequest { namespace: "default".to_owned(), ..Default::default() };
    let question = Frame { id: 7, body: Some(Body::History(Box::new(question))), ..Frame::default() };
    let heard = frames(&tell_peer_port(&after(&question.encode_to_vec())));
    assert!(matches!(&heard[..], [Frame { body: Some(Body::Hello(_)), .. }, Frame { id: 7, .. }]), "{heard:?}");

    let raft = |group| Body::Raft(RaftMessage { group, body: vec![10, 0].into() });
    let bodies = [
        raft(0),
        raft(1),
        Body::Gossip(Gossip::default()),
        Body::History(Box::new(HistoryRequest { namespace: "default".to_owned(), ..Default::default() })),
        Body::Matching(Box::default()),
        Body::Visibility(Box::default()),
        Body::Metadata(vec![10, 0].into()),
        Body::Members(vec![10, 0].into()),
        Body::Admin(vec![10, 0].into()),
        Body::Cancel(1),
    ];
    let join = encoded(Body::Join(Box::default()));
    let raw = [&[0][..], &chunk(&greeting()), &chunk(&greeting())].concat();
    let all = bodies.map(|body| after(&encoded(body)));
    all.into_iter().chain([first(&greeting()), first(&join), after(&join), raw]).collect()
}
