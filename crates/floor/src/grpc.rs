//! Unary gRPC straight on HTTP/2, for a client that means well: no compression, no deadlines, no errors.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{BufMut as _, Bytes};
use futures_util::{Stream, StreamExt as _, future, stream};
use h2::RecvStream;
use h2::server::SendResponse;
use http::{HeaderMap, HeaderValue, Request, Response};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};
use tokio::io::AsyncWrite;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::{self, Sender};
use tokio::task::JoinSet;

use crate::CALLS_MAX;

/// Flag and length in front of every message.
const PREFIX_BYTES: usize = 5;
const WINDOW_BYTES: u32 = 4 << 20;

/// Who waits for an answer.
pub(crate) type Client = SendResponse<Bytes>;
type Unread = (Request<RecvStream>, Client);

pub(crate) struct Call {
    pub(crate) method: Method,
    pub(crate) message: Bytes,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Method {
    Greet,
    Start,
    PollWorkflowTask,
    CompleteWorkflowTask,
    PollActivity,
    CompleteActivity,
    History,
}

impl Method {
    /// With the ends of their paths.
    const ALL: [(Self, &str); 7] = [
        (Self::Greet, "/GetSystemInfo"),
        (Self::Start, "/StartWorkflowExecution"),
        (Self::PollWorkflowTask, "/PollWorkflowTaskQueue"),
        (Self::CompleteWorkflowTask, "/RespondWorkflowTaskCompleted"),
        (Self::PollActivity, "/PollActivityTaskQueue"),
        (Self::CompleteActivity, "/RespondActivityTaskCompleted"),
        (Self::History, "/GetWorkflowExecutionHistory"),
    ];

    pub(crate) fn of_number(number: u8) -> Option<Self> {
        Self::ALL.into_iter().map(|(method, _)| method).find(|method| *method as u8 == number)
    }
}

/// The calls of all who connect, for as long as `tasks` live.
pub(crate) async fn listen(
    address: SocketAddr,
    tasks: &mut JoinSet<io::Result<()>>,
) -> io::Result<impl Stream<Item = (Call, Client)> + use<>> {
    let (sender, mut requests) = mpsc::channel(CALLS_MAX);
    tasks.spawn(accept(TcpListener::bind(address).await?, sender));
    let requests = stream::poll_fn(move |ctx| requests.poll_recv(ctx));
    Ok(requests.map(read).buffer_unordered(CALLS_MAX).filter_map(future::ready))
}

async fn accept(listener: TcpListener, requests: Sender<Unread>) -> io::Result<()> {
    let mut connections = JoinSet::new();
    loop {
        connections.spawn(serve(listener.accept().await?.0, requests.clone()));
    }
}

async fn serve(mut socket: TcpStream, requests: Sender<Unread>) -> anyhow::Result<()> {
    socket.set_nodelay(true)?;
    let (input, output) = socket.split();
    let io = tokio::io::join(input, Unvectored(output));
    let mut connection = h2::server::Builder::new().initial_connection_window_size(WINDOW_BYTES).handshake(io).await?;
    while let Some(request) = connection.accept().await {
        requests.send(request?).await?;
    }
    Ok(())
}

/// `None` when the client has left, compresses, or asks for what no workflow with activities needs: then its stream is reset.
async fn read((request, client): Unread) -> Option<(Call, Client)> {
    let (head, mut body) = request.into_parts();
    let (method, _) = Method::ALL.into_iter().find(|(_, end)| head.uri.path().ends_with(end))?;
    let mut bytes = Vec::new();
    while let Some(chunk) = body.data().await {
        bytes.put(chunk.ok()?);
    }
    body.flow_control().release_capacity(bytes.len()).ok()?;
    let is_plain = matches!(bytes.first_chunk::<PREFIX_BYTES>(), Some([0, ..]));
    is_plain.then(|| (Call { method, message: Bytes::from(bytes).slice(PREFIX_BYTES..) }, client))
}

/// The body of an answer.
pub(crate) fn body(message: &impl Message) -> Bytes {
    begin_body(message, 0).into()
}

/// The same with one more field, which is a message that is encoded already.
pub(crate) fn body_with(message: &impl Message, field: u32, encoded: &[u8]) -> Bytes {
    let mut body = begin_body(message, key_len(field) + encoded_len_varint(encoded.len() as u64) + encoded.len());
    encode_key(field, WireType::LengthDelimited, &mut body);
    encode_varint(encoded.len() as u64, &mut body);
    body.extend_from_slice(encoded);
    body.into()
}

fn begin_body(message: &impl Message, more_bytes: usize) -> Vec<u8> {
    let length = message.encoded_len() + more_bytes;
    let mut body = Vec::with_capacity(PREFIX_BYTES + length);
    body.put_u8(0);
    body.put_u32(length as u32);
    message.encode_raw(&mut body);
    body
}

pub(crate) fn answer(mut client: Client, body: Bytes) {
    let (mut head, mut trailers) = (Response::new(()), HeaderMap::new());
    head.headers_mut().insert(http::header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    trailers.insert("grpc-status", HeaderValue::from_static("0"));
    // It fails only when the client has left.
    let _ = client.send_response(head, false).and_then(|mut stream| {
        stream.send_data(body, false)?;
        stream.send_trailers(trailers)
    });
}

/// To what takes several slices at once, `h2` flushes after each message of 256 bytes or more.
struct Unvectored<T>(T);

impl<T: AsyncWrite + Unpin> AsyncWrite for Unvectored<T> {
    fn poll_write(mut self: Pin<&mut Self>, ctx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(ctx, data)
    }

    fn poll_flush(mut self: Pin<&mut Self>, ctx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(ctx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, ctx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(ctx)
    }
}
