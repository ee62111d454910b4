//! The framing of one unary gRPC call over HTTP/2, on raw bytes: what a generated server
//! would do, less the decoding and encoding of messages.
//!
//! ```text
//! request body:  flag(1) length(4) message      response body: flag(1) length(4) message, trailers
//! ```
//! Sizes, encodings and texts are those of gRPC-Go, by which SDKs recognise them.

mod gzip;

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use http::{HeaderMap, HeaderValue, Response};
use http_body::Body;
use http_body_util::BodyExt as _;
use tonic::Status;

use crate::header;

/// Flag and length in front of every message.
const PREFIX_BYTES: usize = 5;

/// Larger messages are sent behind their prefix instead of being copied after it.
const COPY_BYTES_MAX: usize = 16 << 10;

/// Smaller answers go as they are, which gRPC leaves to the sender of each message. SDKs ask for gzip unless told
/// otherwise, and setting up a compressor costs more than all else that a small call needs.
const COMPRESSED_BYTES_MIN: usize = 4 << 10;

/// The units of `grpc-timeout`, in nanoseconds.
const TIMEOUT_UNITS: [(u8, u64); 6] = [
    (b'H', 3_600_000_000_000),
    (b'M', 60_000_000_000),
    (b'S', 1_000_000_000),
    (b'm', 1_000_000),
    (b'u', 1_000),
    (b'n', 1),
];

/// How a message is compressed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Encoding {
    Identity,
    Gzip,
}

impl Encoding {
    /// The encoding of the request's message, which a large response uses too.
    pub(crate) fn of_request(headers: &HeaderMap) -> Result<Self, Status> {
        match headers.get(&header::GRPC_ENCODING).map(HeaderValue::as_bytes) {
            None | Some(b"" | b"identity") => Ok(Self::Identity),
            Some(b"gzip") => Ok(Self::Gzip),
            Some(other) => Err(Status::unimplemented(format!(
                "grpc: Decompressor is not installed for grpc-encoding {:?}",
                String::from_utf8_lossy(other)
            ))),
        }
    }

    /// Whether it is tried to compress this answer.
    pub(crate) fn compresses(self, message: &[u8]) -> bool {
        self == Self::Gzip && message.len() >= COMPRESSED_BYTES_MIN
    }
}

/// The message of a request, of which only the length is known yet.
pub(crate) struct Announced<B> {
    body: B,
    flag: u8,
    length: usize,
    /// What has come behind the prefix; almost always all, which is then never copied.
    begun: Bytes,
}

/// The one message of a request, as it came.
pub(crate) struct Framed {
    flag: u8,
    bytes: Bytes,
}

impl Framed {
    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    pub(crate) fn message(self, encoding: Encoding, bytes_max: usize) -> Result<Bytes, Status> {
        match (self.flag, encoding) {
            (0, _) => Ok(self.bytes),
            (1, Encoding::Gzip) => gzip::decompress(self.bytes, bytes_max),
            (1, Encoding::Identity) => {
                Err(Status::internal("grpc: compressed flag set with identity or empty encoding"))
            }
            (flag, _) => Err(Status::internal(format!("grpc: received unexpected payload format {flag}"))),
        }
    }
}

/// The caller's deadline as a duration from now; `None` when it has none.
pub(crate) fn timeout(headers: &HeaderMap) -> Result<Option<Duration>, Status> {
    let Some(value) = headers.get(&header::GRPC_TIMEOUT) else { return Ok(None) };
    let bytes = value.as_bytes();
    let malformed = || Status::internal(format!("malformed grpc-timeout: {:?}", String::from_utf8_lossy(bytes)));
    let (unit, digits) = bytes.split_last().ok_or_else(malformed)?;
    let (_, nanos) = TIMEOUT_UNITS.iter().find(|(known, _)| known == unit).ok_or_else(malformed)?;
    let digits = std::str::from_utf8(digits).ok().filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()));
    let count: u64 = digits.and_then(|text| text.parse().ok()).ok_or_else(malformed)?;
    Ok(Some(Duration::from_nanos(count.saturating_mul(*nanos))))
}

/// Reads the prefix of a request's one message. What is larger than allowed is refused before its bytes are read.
pub(crate) async fn announced<B>(mut body: B, bytes_max: usize) -> Result<Announced<B>, Status>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: std::fmt::Display,
{
    let mut begun = next_chunk(&mut body).await?;
    while begun.len() < PREFIX_BYTES {
        begun = [begun, next_chunk(&mut body).await?].concat().into();
    }
    let (flag, length) = (begun.get_u8(), usize::try_from(begun.get_u32()).unwrap_or(usize::MAX));
    if length > bytes_max {
        return Err(Status::resource_exhausted(format!(
            "grpc: received message larger than max ({length} vs. {bytes_max})"
        )));
    }
    begun.truncate(length);
    Ok(Announced { body, flag, length, begun })
}

impl<B> Announced<B>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: std::fmt::Display,
{
    pub(crate) fn len(&self) -> usize {
        self.length
    }

    /// Unless it `is_counted`, memory is taken only as the bytes come: announcing them costs a client nothing.
    pub(crate) async fn read(self, is_counted: bool) -> Result<Framed, Status> {
        let Self { mut body, flag, length, begun } = self;
        if begun.len() == length {
            return Ok(Framed { flag, bytes: begun });
        }
        let mut bytes = Vec::with_capacity(if is_counted { length } else { 0 });
        bytes.put(begun);
        while bytes.len() < length {
            bytes.put(next_chunk(&mut body).await?.take(length - bytes.len()));
        }
        Ok(Framed { flag, bytes: bytes.into() })
    }
}

async fn next_chunk<B>(body: &mut B) -> Result<Bytes, Status>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: std::fmt::Display,
{
    loop {
        match body.frame().await {
            Some(Ok(frame)) => {
                if let Ok(data) = frame.into_data() {
                    return Ok(data);
                }
            }
            Some(Err(error)) => return Err(Status::cancelled(format!("the request broke off: {error}"))),
            None => return Err(Status::internal("grpc: the request ended before its message")),
        }
    }
}

/// What comes before the message of an answer.
pub(crate) fn head(encoding: Encoding) -> Response<()> {
    let mut headers = HeaderMap::with_capacity(2);
    headers.insert(http::header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    if encoding == Encoding::Gzip {
        headers.insert(&header::GRPC_ENCODING, HeaderValue::from_static("gzip"));
    }
    let mut head = Response::new(());
    *head.headers_mut() = headers;
    head
}

/// A message with its prefix, in two pieces; the second one may be empty.
pub(crate) fn frame(message: Bytes, encoding: Encoding) -> Result<[Bytes; 2], Status> {
    let shorter = encoding.compresses(&message).then(|| gzip::shorten(&message)).flatten();
    let (flag, message) = match shorter {
        Some(shorter) => (1, api::in_place_of(message, shorter)),
        None => (0, message),
    };
    let length = u32::try_from(message.len())
        .map_err(|_| Status::internal("grpc: the response is larger than a message can be"))?;
    let (copied, second) =
        if message.len() <= COPY_BYTES_MAX { (message, Bytes::new()) } else { (Bytes::new(), message) };
    let mut first = Vec::with_capacity(PREFIX_BYTES + copied.len());
    first.put_u8(flag);
    first.put_u32(length);
    first.extend_from_slice(&copied);
    Ok([first.into(), second])
}

/// What comes behind it.
pub(crate) fn trailers() -> HeaderMap {
    let mut trailers = HeaderMap::with_capacity(1);
    trailers.insert(&header::GRPC_STATUS, HeaderValue::from_static("0"));
    trailers
}

#[cfg(test)]
mod tests;
