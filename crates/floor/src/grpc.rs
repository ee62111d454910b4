//! Unary gRPC straight on HTTP/2, for a client that means well: no compression, no deadlines, no errors.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{BufMut as _, Bytes};
use h2::RecvStream;
use h2::server::SendResponse;
use http::{HeaderMap, HeaderValue, Request, Response, Uri};
use tokio::io::AsyncWrite;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::Sender;
use tokio::task::JoinSet;

/// Flag and length in front of every message.
const PREFIX_BYTES: usize = 5;
const WINDOW_BYTES: u32 = 4 << 20;

pub(crate) type Caller = SendResponse<Bytes>;
type Unread = (Request<RecvStream>, Caller);

pub(crate) struct Call {
    pub(crate) uri: Uri,
    pub(crate) message: Bytes,
    pub(crate) caller: Caller,
}

pub(crate) struct Answer {
    caller: Caller,
    body: Bytes,
}

pub(crate) async fn accept(listener: TcpListener, requests: Sender<Unread>) -> io::Result<()> {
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

/// `None` when the caller has left.
pub(crate) async fn read((request, caller): Unread) -> Option<Call> {
    let (head, mut body) = request.into_parts();
    let mut bytes = Vec::new();
    while let Some(chunk) = body.data().await {
        bytes.put(chunk.ok()?);
    }
    body.flow_control().release_capacity(bytes.len()).ok()?;
    Some(Call { uri: head.uri, message: Bytes::from(bytes).slice(PREFIX_BYTES..), caller })
}

impl Answer {
    pub(crate) fn new(caller: Caller, message: &impl prost::Message) -> Self {
        let length = message.encoded_len();
        let mut body = Vec::with_capacity(PREFIX_BYTES + length);
        body.put_u8(0);
        body.put_u32(length as u32);
        message.encode_raw(&mut body);
        Self { caller, body: body.into() }
    }

    pub(crate) fn send(mut self) {
        let (mut head, mut trailers) = (Response::new(()), HeaderMap::new());
        head.headers_mut().insert(http::header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        trailers.insert("grpc-status", HeaderValue::from_static("0"));
        // It fails only when the caller has left.
        let _ = self.caller.send_response(head, false).and_then(|mut stream| {
            stream.send_data(self.body, false)?;
            stream.send_trailers(trailers)
        });
    }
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
