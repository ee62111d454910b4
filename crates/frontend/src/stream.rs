//! One HTTP/2 stream, from the head of its request to the end of its answer. A call whose client resets the stream is
//! dropped wherever it stands.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use api::Error;
use bytes::Bytes;
use futures_util::FutureExt as _;
use h2::server::SendResponse;
use h2::{Reason, RecvStream, SendStream};
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body::{Body, Frame};
use http_body_util::BodyExt as _;
use tonic::Status;

use crate::call::{BoxFuture, boxed};
use crate::grpc::{self, Encoding, Framed};
use crate::in_flight::{Account, Charge};
use crate::large_errors;
use crate::server::Tasks;
use crate::service::{self, Route, Service};

/// From here on a request is decoded apart from its connection. What is compressed may grow a hundredfold, and more.
const HEAVY_BYTES_MIN: usize = 16 << 10;

/// A request that grows by so much when it is decoded is charged with that. One with a few commands is not made a large one by them.
const SWOLLEN_BYTES_MIN: usize = 1 << 20;

/// Whether a call keeps a core busy for long.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Weight {
    /// It is checked and passed on, and so is its answer.
    Light,
    Heavy,
}

/// What the calls of one connection share.
pub(crate) struct Shared {
    pub(crate) service: Service,
    pub(crate) tasks: Tasks,
    pub(crate) account: Arc<Account>,
}

/// What follows the head of a request. Room for more is given as it is read.
pub(crate) struct RequestBody(RecvStream);

/// Who waits for the answer. Sending fails only when they have left, which nobody else has to know.
pub(crate) struct Caller {
    pub(crate) answer: SendResponse<Bytes>,
    pub(crate) headers_bytes_max: u32,
}

/// A call of the API whose request is there.
struct Arrived {
    route: Route,
    headers: HeaderMap,
    timeout: Option<Duration>,
    encoding: Encoding,
    request: Framed,
    charge: Charge,
}

/// All that is to be done for a request.
pub(crate) fn begin(
    shared: &Arc<Shared>,
    request: Request<RecvStream>,
    caller: Caller,
) -> (Weight, BoxFuture<'static, ()>) {
    let service = &shared.service;
    if let Some((code, text)) = refusal(&request) {
        return (Weight::Light, Box::pin(async move { caller.refuse(code, text) }));
    }
    let Some(route) = service.route(request.uri().path()) else {
        return (Weight::Heavy, Box::pin(other(service.clone(), request.map(RequestBody), caller)));
    };
    let (shared, (head, body)) = (Arc::clone(shared), request.into_parts());
    (service.weight(route), boxed(|| unary(shared, route, (head.headers, RequestBody(body)), caller)))
}

/// Of what is no gRPC call at all.
fn refusal(request: &Request<RecvStream>) -> Option<(StatusCode, &'static str)> {
    if request.method() != Method::POST {
        return Some((StatusCode::METHOD_NOT_ALLOWED, "gRPC calls are POST requests\n"));
    }
    let is_grpc = request.headers().get(http::header::CONTENT_TYPE).is_some_and(|value| {
        value.as_bytes().starts_with(b"application/grpc") && !value.as_bytes().starts_with(b"application/grpc-web")
    });
    (!is_grpc).then_some((StatusCode::UNSUPPORTED_MEDIA_TYPE, "the content type must be application/grpc\n"))
}

async fn unary(shared: Arc<Shared>, route: Route, request: (HeaderMap, RequestBody), caller: Caller) {
    let arrived = match read(&shared, route, request).await {
        Ok(arrived) => arrived,
        Err(status) => return caller.fail(status),
    };
    if arrived.request.len() >= HEAVY_BYTES_MIN {
        shared.tasks.spawn(Box::pin(answer(Arc::clone(&shared), arrived, caller)));
    } else {
        answer(shared, arrived, caller).await;
    }
}

async fn read(shared: &Shared, route: Route, (headers, body): (HeaderMap, RequestBody)) -> Result<Arrived, Status> {
    let (timeout, encoding) = (grpc::timeout(&headers)?, Encoding::of_request(&headers)?);
    let config = shared.service.config();
    let mut request = pin!(async {
        let announced = grpc::announced(body, config.limits.request_bytes_max).await?;
        let charge = shared.account.admit(announced.len()).map_err(|error| route.refuse(&error))?;
        Ok::<_, Status>((announced.read(charge.is_large()).await?, charge))
    });
    let (request, charge) = match request.as_mut().now_or_never() {
        Some(request) => request?,
        // One that trickles in must not hold its stream for ever. The others need no timer.
        None => {
            let request = tokio::time::timeout(timeout.unwrap_or(config.call_timeout_max), request).await;
            request.unwrap_or_else(|_| Err(Error::DeadlineExceeded.into()))?
        }
    };
    Ok(Arrived { route, headers, timeout, encoding, request, charge })
}

/// The message of a request, and its charge as large as that is.
fn unpack(
    shared: &Shared,
    route: Route,
    (request, charge): (Framed, Charge),
    encoding: Encoding,
) -> Result<(Bytes, Charge), Status> {
    let came = request.len();
    let message = request.message(encoding, shared.service.config().limits.request_bytes_max)?;
    let footprint = route.footprint(&message)?;
    let charge = if footprint >= message.len() + SWOLLEN_BYTES_MIN {
        drop(charge);
        shared.account.admit(footprint).map_err(|error| route.refuse(&error))?
    } else if message.len() <= came {
        charge
    } else if charge.is_large() {
        // One that was admitted compressed is not refused now.
        shared.account.count(message.len())
    } else {
        shared.account.admit(message.len()).map_err(|error| route.refuse(&error))?
    };
    Ok((message, charge))
}

async fn answer(shared: Arc<Shared>, arrived: Arrived, mut caller: Caller) {
    let Shared { service, tasks, .. } = &*shared;
    let Arrived { route, headers, timeout, encoding, request, charge } = arrived;
    let (message, _charge) = match unpack(&shared, route, (request, charge), encoding) {
        Ok(unpacked) => unpacked,
        Err(status) => return caller.fail(status),
    };
    let call = pin!(service.call_at(route, &headers, message, timeout));
    drop(headers);
    match caller.unless_gone(call).await {
        Some(Ok(message)) if encoding.compresses(&message) => {
            tasks.spawn(async move { caller.send(message, encoding) })
        }
        Some(Ok(message)) => caller.send(message, encoding),
        Some(Err(status)) => {
            let status = service.errors().pass(status, caller.headers_bytes_max as usize);
            caller.fail(status);
        }
        None => {}
    }
}

/// Health, reflection, and what nobody serves.
async fn other(service: Service, request: Request<RequestBody>, mut caller: Caller) {
    let unknown = service::unknown(request.uri().path());
    match caller.unless_gone(pin!(service.ops().handle(request))).await {
        Some(Some(response)) => drop(caller.stream(response).await),
        Some(None) => caller.fail(unknown),
        None => {}
    }
}

impl Caller {
    async fn unless_gone<F: Future>(&mut self, mut work: Pin<&mut F>) -> Option<F::Output> {
        // A call may have been given up before it is looked at. As a poll it would take a task along.
        poll_fn(|ctx| match self.answer.poll_reset(ctx) {
            Poll::Ready(_) => Poll::Ready(None),
            Poll::Pending => work.as_mut().poll(ctx).map(Some),
        })
        .await
    }

    /// The message waits in the connection until the client has room for it, and the stream counts as open until then.
    fn send(mut self, message: Bytes, encoding: Encoding) {
        let pieces = match grpc::frame(message, encoding) {
            Ok(pieces) => pieces,
            Err(status) => return self.fail(status),
        };
        let _ = self.answer.send_response(grpc::head(encoding), false).and_then(|mut stream| {
            pieces
                .into_iter()
                .filter(|piece| !piece.is_empty())
                .try_for_each(|piece| stream.send_data(piece, false))?;
            stream.send_trailers(grpc::trailers())
        });
    }

    fn fail(mut self, status: Status) {
        let _ = self.answer.send_response(large_errors::head(&status, self.headers_bytes_max as usize), true);
    }

    fn refuse(mut self, code: StatusCode, text: &'static str) {
        let mut head = Response::new(());
        *head.status_mut() = code;
        let _ = self.answer.send_response(head, false).and_then(|mut stream| stream.send_data(text.into(), true));
    }

    /// Of an answer that may go on for ever, no more is made than the client takes.
    async fn stream(mut self, response: Response<tonic::body::Body>) -> Result<(), h2::Error> {
        let (head, mut body) = response.into_parts();
        let mut stream = self.answer.send_response(Response::from_parts(head, ()), body.is_end_stream())?;
        if body.is_end_stream() {
            return Ok(());
        }
        loop {
            let frame = tokio::select! {
                biased;
                reset = poll_fn(|ctx| stream.poll_reset(ctx)) => return Err(reset?.into()),
                frame = body.frame() => frame,
            };
            match frame.map(|frame| frame.map(Frame::into_data)) {
                Some(Ok(Ok(data))) => {
                    until_room(&mut stream).await?;
                    stream.send_data(data, false)?;
                }
                Some(Ok(Err(trailers))) => return stream.send_trailers(trailers.into_trailers().unwrap_or_default()),
                Some(Err(_)) => {
                    stream.send_reset(Reason::INTERNAL_ERROR);
                    return Ok(());
                }
                None => return stream.send_data(Bytes::new(), true),
            }
        }
    }
}

async fn until_room(stream: &mut SendStream<Bytes>) -> Result<(), h2::Error> {
    stream.reserve_capacity(1);
    while stream.capacity() == 0 {
        poll_fn(|ctx| stream.poll_capacity(ctx)).await.ok_or(Reason::STREAM_CLOSED)??;
    }
    Ok(())
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = h2::Error;

    fn poll_frame(mut self: Pin<&mut Self>, ctx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        self.0.poll_data(ctx).map_ok(|data| {
            // It fails only when the stream is over.
            let _ = self.0.flow_control().release_capacity(data.len());
            Frame::data(data)
        })
    }
}
