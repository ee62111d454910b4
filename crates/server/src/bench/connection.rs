//! Unary gRPC calls straight on `h2`, each within the task of its caller. The load shares its cores with what it measures,
//! and its time is a part of each latency; the channel of the other tools passes every call through four more tasks.
//!
//! It shares no framing and no gzip with `frontend`: a fault of those would cancel itself out, and the load is to check the server.
//! See `docs/rfd/0045-a-lighter-load.md`.

use std::io::{Read as _, Write as _};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::Context as _;
use base::{Net as _, TcpNet};
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use flate2::Compression;
use flate2::bufread::GzDecoder;
use flate2::write::GzEncoder;
use h2::client::{ResponseFuture, SendRequest};
use h2::{Reason, RecvStream};
use http::header::{CONTENT_TYPE, HeaderName, TE, USER_AGENT};
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, Uri};
use prost::Message;
use rustls::ClientConfig;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::{Code, Status};

use crate::tls::{self, Heard};

/// With the handshake of TLS.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// Before each message: whether it is compressed, and its length.
const PREFIX_BYTES: usize = 5;
/// These three are what an SDK has from hyper.
const CALL_WINDOW_BYTES: u32 = 2 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 5 << 20;
/// Until the server has said how many it takes.
const FIRST_CALLS_MAX: usize = 100;

const TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");
const ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
const ACCEPTED_ENCODING: HeaderName = HeaderName::from_static("grpc-accept-encoding");

/// Connects at the first call, and again whenever the connection has ended.
pub(super) struct Connection {
    authority: Authority,
    tls: Option<Arc<ClientConfig>>,
    is_gzip: bool,
    link: Mutex<Option<Link>>,
    /// Held by who connects. It has the task of the link, and those of earlier ones that still have calls.
    tasks: tokio::sync::Mutex<JoinSet<()>>,
}

#[derive(Clone)]
struct Link {
    sender: SendRequest<Bytes>,
    heard: Heard,
}

/// A call, ready to be sent any number of times.
pub(super) struct Prepared {
    path: PathAndQuery,
    message: Bytes,
}

#[derive(Debug)]
pub(super) struct Failure {
    pub(super) status: Status,
    /// No server has taken up the call: there was no connection, or it was closed before the call's turn came. gRPC libraries
    /// send such a call again at once, elsewhere, and their callers never hear of it.
    pub(super) was_never_sent: bool,
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        Self { status, was_never_sent: false }
    }
}

impl From<h2::Error> for Failure {
    fn from(error: h2::Error) -> Self {
        let is_left_over = error.is_go_away() && error.reason() == Some(Reason::NO_ERROR);
        let was_never_sent = error.is_remote() && (is_left_over || error.reason() == Some(Reason::REFUSED_STREAM));
        let status =
            if error.is_reset() { error.into() } else { Status::unavailable(format!("the connection ended: {error}")) };
        Self { status, was_never_sent }
    }
}

impl Prepared {
    /// `path` is `/package.Service/Method`.
    pub(super) fn new(path: String, request: &impl Message) -> Self {
        let length = request.encoded_len();
        let mut message = with_prefix(false, length);
        request.encode_raw(&mut message);
        Self { path: path.try_into().expect("the paths are ours"), message: message.into() }
    }

    fn compressed(&self) -> Bytes {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        let packed = encoder.write_all(&self.message[PREFIX_BYTES..]).and_then(|()| encoder.finish());
        let packed = packed.expect("memory takes all");
        let mut message = with_prefix(true, packed.len());
        message.extend(packed);
        message.into()
    }
}

fn with_prefix(is_compressed: bool, length: usize) -> Vec<u8> {
    let mut message = Vec::with_capacity(PREFIX_BYTES + length);
    message.put_u8(is_compressed.into());
    message.put_u32(length.try_into().expect("the options allow no such input"));
    message
}

impl Connection {
    /// With `tls` the server must prove that it is the host of the address. With `is_gzip` requests are compressed, and answers may be.
    pub(super) fn new(address: &str, tls: Option<Arc<ClientConfig>>, is_gzip: bool) -> anyhow::Result<Self> {
        let authority = address.parse().with_context(|| format!("{address:?} is not HOST:PORT"))?;
        Ok(Self { authority, tls, is_gzip, link: Mutex::default(), tasks: tokio::sync::Mutex::default() })
    }

    /// The encoded answer.
    pub(super) async fn call(&self, call: &Prepared, patience: Duration) -> Result<Bytes, Failure> {
        let exchange = async {
            let (response, heard) = match self.send(call, patience) {
                Some(sent) => sent,
                None => Box::pin(self.connect_and_send(call, patience)).await?,
            };
            receive(response).await.map_err(|failure| explain(failure, &heard))
        };
        timeout(patience, exchange).await.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer in time").into()))
    }

    fn link(&self) -> MutexGuard<'_, Option<Link>> {
        self.link.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// `None` if there is no link that takes calls.
    fn send(&self, call: &Prepared, patience: Duration) -> Option<(ResponseFuture, Heard)> {
        // A new sender has no call that waits for its turn, and so is always ready.
        let Link { mut sender, heard } = self.link().clone()?;
        let message = if self.is_gzip { call.compressed() } else { call.message.clone() };
        let (response, mut body) = sender.send_request(self.head(call, patience), false).ok()?;
        // The response tells why it has failed.
        body.send_data(message, true).ok();
        Some((response, heard))
    }

    fn head(&self, call: &Prepared, patience: Duration) -> Request<()> {
        let scheme = if self.tls.is_some() { Scheme::HTTPS } else { Scheme::HTTP };
        let uri = Uri::builder().scheme(scheme).authority(self.authority.clone()).path_and_query(call.path.clone());
        let mut head = Request::new(());
        (*head.method_mut(), *head.uri_mut()) = (Method::POST, uri.build().expect("it has all its parts"));
        let headers = head.headers_mut();
        headers.insert(TIMEOUT, grpc_timeout(patience));
        headers.insert(TE, HeaderValue::from_static("trailers"));
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        headers.insert(USER_AGENT, HeaderValue::from_static("perpetuo-bench"));
        if self.is_gzip {
            headers.extend([ENCODING, ACCEPTED_ENCODING].map(|name| (name, HeaderValue::from_static("gzip"))));
        }
        head
    }

    async fn connect_and_send(&self, call: &Prepared, patience: Duration) -> Result<(ResponseFuture, Heard), Failure> {
        let mut tasks = self.tasks.lock().await;
        // Another caller may have connected meanwhile.
        if let Some(sent) = self.send(call, patience) {
            return Ok(sent);
        }
        while tasks.try_join_next().is_some() {}
        let unsent =
            |why: &str| Failure { status: Status::unavailable(format!("cannot connect: {why}")), was_never_sent: true };
        let link = timeout(CONNECT_TIMEOUT, self.connect(&mut tasks)).await.map_err(|_| unsent("no answer in time"))?;
        let link = link.map_err(|error| unsent(&error.to_string()))?;
        let heard = Arc::clone(&link.heard);
        *self.link() = Some(link);
        self.send(call, patience).ok_or_else(|| explain(unsent("it was closed at once"), &heard))
    }

    async fn connect(&self, tasks: &mut JoinSet<()>) -> anyhow::Result<Link> {
        let (address, heard) = (self.authority.as_str(), Heard::default());
        let mut io = TcpNet.connect(address).await?;
        if let Some(config) = &self.tls {
            let connecting = tls::connect(Arc::clone(config), io, base::host_of(address), Arc::clone(&heard));
            io = connecting.await.map_err(anyhow::Error::msg)?;
        }
        let (sender, connection) = h2::client::Builder::new()
            .initial_window_size(CALL_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .initial_max_send_streams(FIRST_CALLS_MAX)
            .enable_push(false)
            .handshake(io)
            .await?;
        // Its calls are told why it ends.
        tasks.spawn(async { drop(connection.await) });
        Ok(Link { sender, heard })
    }
}

/// TLS knows better why a connection has ended than the calls that it took with it.
fn explain(failure: Failure, heard: &Heard) -> Failure {
    match &*heard.lock().unwrap_or_else(PoisonError::into_inner) {
        Some(reason) if failure.status.code() == Code::Unavailable => {
            Failure { status: Status::unavailable(format!("the server hung up: {reason}")), ..failure }
        }
        _ => failure,
    }
}

/// In the finest unit of which it is no more than eight digits.
fn grpc_timeout(patience: Duration) -> HeaderValue {
    const MAX: u128 = 99_999_999;
    let units = [(patience.as_micros(), 'u'), (patience.as_millis(), 'm'), (patience.as_secs().into(), 'S')];
    let (number, unit) = units.into_iter().find(|(number, _)| *number <= MAX).unwrap_or((MAX, 'S'));
    format!("{number}{unit}").try_into().expect("digits and a letter")
}

async fn receive(response: ResponseFuture) -> Result<Bytes, Failure> {
    let (head, mut body) = response.await?.into_parts();
    // A refusal may have no more than its head.
    if head.headers.contains_key(Status::GRPC_STATUS) {
        outcome(&head.headers)?;
    }
    if !head.status.is_success() {
        return Err(
            Status::new(code_of(head.status), format!("the answer is no gRPC, but HTTP {}", head.status)).into()
        );
    }
    let message = collect(&mut body).await?;
    outcome(&body.trailers().await?.unwrap_or_default())?;
    Ok(unpack(message)?)
}

/// For what a proxy answers by itself, as in gRPC's `doc/http-grpc-status-mapping.md`.
fn code_of(status: StatusCode) -> Code {
    match status.as_u16() {
        400 => Code::Internal,
        401 => Code::Unauthenticated,
        403 => Code::PermissionDenied,
        404 => Code::Unimplemented,
        429 | 502..=504 => Code::Unavailable,
        _ => Code::Unknown,
    }
}

fn outcome(headers: &HeaderMap) -> Result<(), Status> {
    if headers.get(Status::GRPC_STATUS).is_some_and(|code| code == "0") {
        return Ok(());
    }
    Err(Status::from_header_map(headers).unwrap_or_else(|| Status::internal("the answer ends without a status")))
}

async fn collect(body: &mut RecvStream) -> Result<Bytes, Failure> {
    // Most answers are one piece, which is not copied.
    let (mut first, mut all) = (Bytes::new(), BytesMut::new());
    while let Some(piece) = body.data().await.transpose()? {
        body.flow_control().release_capacity(piece.len())?;
        if first.is_empty() && all.is_empty() {
            first = piece;
            continue;
        }
        all.put(std::mem::take(&mut first).chain(piece));
        if all.len() > PREFIX_BYTES + MESSAGE_BYTES_MAX {
            return Err(too_large().into());
        }
    }
    Ok(if all.is_empty() { first } else { all.freeze() })
}

fn unpack(mut message: Bytes) -> Result<Bytes, Status> {
    let (flag, length) = (message.try_get_u8(), message.try_get_u32());
    if length.ok().and_then(|length| length.try_into().ok()) != Some(message.len()) {
        return Err(Status::internal("the answer is not one whole message"));
    }
    if flag == Ok(0) {
        return Ok(message);
    }
    let mut plain = Vec::new();
    let unpacked = GzDecoder::new(&message[..]).take(MESSAGE_BYTES_MAX as u64 + 1).read_to_end(&mut plain);
    unpacked.map_err(|error| Status::internal(format!("the answer is no gzip: {error}")))?;
    if plain.len() > MESSAGE_BYTES_MAX { Err(too_large()) } else { Ok(plain.into()) }
}

fn too_large() -> Status {
    Status::out_of_range(format!("the answer has more than {MESSAGE_BYTES_MAX} bytes"))
}

#[cfg(test)]
mod tests;
