//! A bucket that speaks S3 as a store. Paths name the bucket, as every such store understands it.

use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use async_trait::async_trait;
use base::{Clock, Io, Net};
use bytes::{Bytes, BytesMut};
use http::{Method, Request, StatusCode, Uri, header};
use http_body_util::{BodyExt, Full};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::time::timeout;

use crate::sign::{self, Credentials, encode};
use crate::store::{Part, Store, StoreError, Upload};

/// All parts of an object but the last must be at least so long.
const PART_BYTES: usize = 5 << 20;
/// For one request: a part, at the slowest that is worth waiting for.
const REQUEST_MAX: Duration = Duration::from_secs(60);

/// Where a bucket is and who uses it.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct S3 {
    /// `https://HOST:PORT`.
    pub endpoint: String,
    pub region: String,
    pub credentials: Credentials,
}

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Bucket {
    inner: Arc<Inner>,
}

struct Inner {
    s3: S3,
    /// Of the endpoint.
    host: String,
    name: String,
    /// Before every name: empty, or ends with a slash.
    prefix: String,
    client: Client<Dialler, Full<Bytes>>,
    clock: Arc<dyn Clock>,
}

struct Answer {
    status: StatusCode,
    headers: http::HeaderMap,
    body: Bytes,
}

impl Bucket {
    pub(crate) fn open(
        (name, prefix): (&str, &str),
        s3: S3,
        net: Arc<dyn Net>,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, StoreError> {
        let uri: Uri = s3.endpoint.parse().map_err(|_| StoreError(format!("{:?} is no endpoint", s3.endpoint)))?;
        let Some(host) = uri.authority().map(ToString::to_string) else {
            return Err(StoreError(format!("{:?}: expected https://HOST:PORT", s3.endpoint)));
        };
        let client = Client::builder(TokioExecutor::new()).build(Dialler { net });
        let prefix = if prefix.is_empty() { String::new() } else { format!("{prefix}/") };
        Ok(Self { inner: Arc::new(Inner { s3, host, name: name.to_owned(), prefix, client, clock }) })
    }

    /// `query` is in the order of its names.
    async fn ask(
        &self,
        method: Method,
        name: Option<&str>,
        query: &[(&str, &str)],
        (range, body): (Option<Range<u64>>, Bytes),
    ) -> Result<Answer, StoreError> {
        let Inner { s3, host, prefix, client, clock, .. } = &*self.inner;
        let path = match name {
            Some(name) => format!("/{}/{}", self.inner.name, encode(&format!("{prefix}{name}"), true)),
            None => format!("/{}", self.inner.name),
        };
        let query: Vec<String> =
            query.iter().map(|(name, value)| format!("{}={}", encode(name, false), encode(value, false))).collect();
        let query = query.join("&");
        let time = jiff::Timestamp::from_nanosecond(clock.now().as_nanos().into());
        let time = time.map_err(|error| StoreError(error.to_string()))?.strftime("%Y%m%dT%H%M%SZ").to_string();
        let signed =
            sign::Request { method: method.as_str(), path: &path, query: &query, host, time: &time, body: &body };
        let headers = sign::headers(&signed, &s3.credentials, &s3.region);
        let uri = format!("{}{path}?{query}", s3.endpoint.trim_end_matches('/'));
        let mut request = Request::builder().method(method).uri(uri).header(header::HOST, host);
        for (name, value) in headers {
            request = request.header(name, value);
        }
        if let Some(Range { start, end }) = range {
            request = request.header(header::RANGE, format!("bytes={start}-{}", end.saturating_sub(1)));
        }
        let request = request.body(Full::new(body)).map_err(|error| StoreError(error.to_string()))?;
        let answer = async {
            let response = client.request(request).await.map_err(|error| StoreError(explained(&error)))?;
            let (parts, body) = response.into_parts();
            let body = body.collect().await.map_err(|error| StoreError(error.to_string()))?.to_bytes();
            Ok::<_, StoreError>(Answer { status: parts.status, headers: parts.headers, body })
        };
        timeout(REQUEST_MAX, answer).await.map_err(|_| StoreError(format!("{host} does not answer")))?
    }

    /// The same, where only success will do.
    async fn demand(
        &self,
        method: Method,
        name: Option<&str>,
        query: &[(&str, &str)],
        body: Bytes,
    ) -> Result<Answer, StoreError> {
        let answer = self.ask(method, name, query, (None, body)).await?;
        // The end of an upload may fail after a good status.
        if answer.status.is_success() && !answer.text().contains("<Error>") {
            Ok(answer)
        } else {
            Err(answer.refused())
        }
    }

    /// Asks for pages of a list until `limit` texts are there, or all.
    async fn listed(
        &self,
        directory: &str,
        after: &str,
        limit: usize,
        names: fn(&str) -> Vec<String>,
    ) -> Result<Vec<String>, StoreError> {
        let prefix = format!("{}{directory}/", self.inner.prefix);
        let after = if after.is_empty() { String::new() } else { format!("{prefix}{after}") };
        let (mut found, mut token) = (Vec::new(), String::new());
        loop {
            let mut query = vec![("delimiter", "/"), ("list-type", "2"), ("prefix", prefix.as_str())];
            if !token.is_empty() {
                query.insert(0, ("continuation-token", token.as_str()));
            } else if !after.is_empty() {
                query.push(("start-after", after.as_str()));
            }
            let answer = self.demand(Method::GET, None, &query, Bytes::new()).await?;
            let text = answer.text();
            let page = names(&text).into_iter();
            found.extend(page.filter_map(|name| Some(name.strip_prefix(&prefix)?.trim_end_matches('/').to_owned())));
            token = texts(&text, "NextContinuationToken").pop().unwrap_or_default();
            if token.is_empty() || found.len() >= limit {
                found.truncate(limit);
                return Ok(found);
            }
        }
    }
}

#[async_trait]
impl Store for Bucket {
    async fn create(&self, name: &str) -> Result<Box<dyn Upload>, StoreError> {
        let (bucket, name) = (self.clone(), name.to_owned());
        Ok(Box::new(BucketUpload { bucket, name, id: String::new(), tags: Vec::new(), gathered: BytesMut::new() }))
    }

    async fn read(&self, name: &str, range: Range<u64>) -> Result<Option<Part>, StoreError> {
        let answer = self.ask(Method::GET, Some(name), &[], (Some(range), Bytes::new())).await?;
        if answer.status == StatusCode::NOT_FOUND && answer.text().contains("NoSuchKey") {
            return Ok(None);
        }
        if !answer.status.is_success() {
            return Err(answer.refused());
        }
        // `bytes 0-99/1234`.
        let size = answer.header(header::CONTENT_RANGE).rsplit('/').next().and_then(|size| size.parse().ok());
        Ok(Some(Part { size: size.unwrap_or(answer.body.len() as u64), bytes: answer.body }))
    }

    async fn directories(&self, directory: &str) -> Result<Vec<String>, StoreError> {
        let names = |text: &str| -> Vec<String> {
            texts(text, "CommonPrefixes").iter().flat_map(|part| texts(part, "Prefix")).collect()
        };
        self.listed(directory, "", usize::MAX, names).await
    }

    async fn list(&self, directory: &str, after: &str, wanted: usize) -> Result<Vec<String>, StoreError> {
        self.listed(directory, after, wanted, |text| texts(text, "Key")).await
    }
}

/// Short objects are sent at once, longer ones in parts.
struct BucketUpload {
    bucket: Bucket,
    name: String,
    /// Of the upload, once there are parts.
    id: String,
    /// Of the parts that were sent.
    tags: Vec<String>,
    gathered: BytesMut,
}

impl BucketUpload {
    async fn send_part(&mut self) -> Result<(), StoreError> {
        if self.id.is_empty() {
            let begun = self.bucket.demand(Method::POST, Some(&self.name), &[("uploads", "")], Bytes::new()).await?;
            let id = texts(&begun.text(), "UploadId").pop();
            self.id = id.ok_or_else(|| StoreError("an upload without an id".to_owned()))?;
        }
        let number = (self.tags.len() + 1).to_string();
        let query = [("partNumber", number.as_str()), ("uploadId", self.id.as_str())];
        let part = self.gathered.split().freeze();
        let sent = self.bucket.demand(Method::PUT, Some(&self.name), &query, part).await?;
        self.tags.push(sent.header(header::ETAG).to_owned());
        Ok(())
    }
}

#[async_trait]
impl Upload for BucketUpload {
    async fn write(&mut self, bytes: Bytes) -> Result<(), StoreError> {
        self.gathered.extend_from_slice(&bytes);
        if self.gathered.len() >= PART_BYTES { self.send_part().await } else { Ok(()) }
    }

    async fn finish(&mut self) -> Result<(), StoreError> {
        if self.id.is_empty() {
            let whole = self.gathered.split().freeze();
            return self.bucket.demand(Method::PUT, Some(&self.name), &[], whole).await.map(drop);
        }
        if !self.gathered.is_empty() {
            self.send_part().await?;
        }
        let parts = self.tags.iter().zip(1..).map(|(tag, number)| {
            format!("<Part><PartNumber>{number}</PartNumber><ETag>{}</ETag></Part>", tag.replace('"', "&quot;"))
        });
        let parts = format!("<CompleteMultipartUpload>{}</CompleteMultipartUpload>", parts.collect::<String>());
        self.bucket
            .demand(Method::POST, Some(&self.name), &[("uploadId", self.id.as_str())], parts.into())
            .await
            .map(drop)
    }

    async fn abort(&mut self) {
        if !self.id.is_empty() {
            // What is left is no object, and the rules of the bucket may remove it.
            let _ = self
                .bucket
                .demand(Method::DELETE, Some(&self.name), &[("uploadId", self.id.as_str())], Bytes::new())
                .await;
        }
    }
}

impl Answer {
    fn text(&self) -> String {
        // Objects are long, and no answers of the store itself.
        String::from_utf8_lossy(self.body.get(..self.body.len().min(4 << 20)).unwrap_or_default()).into_owned()
    }

    fn header(&self, name: header::HeaderName) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    fn refused(&self) -> StoreError {
        let text = self.text();
        let told = ["Code", "Message"].iter().flat_map(|tag| texts(&text, tag)).collect::<Vec<_>>();
        StoreError(format!("{} {}", self.status, told.join(": ")))
    }
}

/// What stands between `<tag>` and `</tag>`, each time.
fn texts(xml: &str, tag: &str) -> Vec<String> {
    let (open, close) = (format!("<{tag}>"), format!("</{tag}>"));
    let parts = xml.split(&open).skip(1).filter_map(|rest| rest.split_once(&close));
    let plain = |text: &str| {
        let text = text.replace("&quot;", "\"").replace("&apos;", "'").replace("&#34;", "\"").replace("&#39;", "'");
        text.replace("&lt;", "<").replace("&gt;", ">").replace("&amp;", "&")
    };
    parts.map(|(text, _)| if text.contains('<') { text.to_owned() } else { plain(text) }).collect()
}

/// With what lies behind it, which says more.
fn explained(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(error) = source {
        text = format!("{text}: {error}");
        source = error.source();
    }
    text
}

/// Connects through the seam.
#[derive(Clone)]
struct Dialler {
    net: Arc<dyn Net>,
}

struct Stream(TokioIo<Box<dyn Io>>);

impl tower_service::Service<Uri> for Dialler {
    type Response = Stream;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Stream>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let port = uri.port_u16().unwrap_or(if uri.scheme_str() == Some("http") { 80 } else { 443 });
        let connecting = self.net.connect(&format!("{}:{port}", uri.host().unwrap_or_default()));
        Box::pin(async move { Ok(Stream(TokioIo::new(connecting.await?))) })
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl hyper::rt::Read for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        ctx: &mut Context<'_>,
        buf: hyper::rt::ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(ctx, buf)
    }
}

impl hyper::rt::Write for Stream {
    fn poll_write(mut self: Pin<&mut Self>, ctx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(ctx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, ctx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(ctx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, ctx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(ctx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_found_in_answers() {
        let xml = "<R><Prefix>p/</Prefix><CommonPrefixes><Prefix>p/a&amp;b/</Prefix></CommonPrefixes>\
                   <Contents><Key>p/1</Key></Contents><Contents><Key>p/2</Key></Contents></R>";
        assert_eq!(texts(xml, "Key"), ["p/1", "p/2"]);
        assert_eq!(texts(&texts(xml, "CommonPrefixes")[0], "Prefix"), ["p/a&b/"]);
        assert_eq!(texts(xml, "UploadId"), Vec::<String>::new());
    }
}
