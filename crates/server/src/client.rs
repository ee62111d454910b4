//! A thin gRPC client for unary calls by path: no generated stubs, no SDK. Used by the
//! tools that speak only the public API, like any client.

use std::error::Error as _;
use std::str::FromStr as _;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use base::{Net as _, TcpNet};
use http::Uri;
use http::uri::PathAndQuery;
use hyper_util::rt::TokioIo;
use prost::Message;
use rustls::ClientConfig;
use tonic::codec::CompressionEncoding::Gzip;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

use crate::tls::{self, Heard};

const MESSAGE_BYTES_MAX: usize = 64 << 20;

fn endpoint(address: &str) -> anyhow::Result<Endpoint> {
    Ok(Endpoint::from_shared(format!("http://{address}"))
        .with_context(|| format!("{address:?} is not HOST:PORT"))?
        .connect_timeout(Duration::from_secs(2))
        .tcp_nodelay(true))
}

/// One connection. Cheap to clone; clones share it.
#[derive(Clone)]
pub(crate) struct Client {
    grpc: tonic::client::Grpc<Channel>,
    heard: Heard,
    metadata: Option<(&'static str, u64)>,
}

impl Client {
    /// Connects at the first call, and again whenever the connection broke.
    pub(crate) fn lazy(address: &str) -> anyhow::Result<Self> {
        let channel = endpoint(address)?.connect_lazy();
        Ok(Self {
            grpc: tonic::client::Grpc::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX),
            heard: Heard::default(),
            metadata: None,
        })
    }

    /// The same over TLS, to a server that must prove that it is the host of the address.
    pub(crate) fn over_tls(address: &str, config: Arc<ClientConfig>) -> anyhow::Result<Self> {
        let heard = Heard::default();
        let connector = tower::service_fn({
            let (address, heard) = (address.to_owned(), Arc::clone(&heard));
            move |_: Uri| {
                let (address, config, heard) = (address.clone(), Arc::clone(&config), Arc::clone(&heard));
                async move {
                    let io = TcpNet.connect(&address).await?;
                    let connected = tls::connect(config, io, base::host_of(&address), heard).await;
                    connected.map(TokioIo::new).map_err(std::io::Error::other)
                }
            }
        });
        let channel = endpoint(address)?.connect_with_connector_lazy(connector);
        let grpc = tonic::client::Grpc::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        Ok(Self { grpc, heard, metadata: None })
    }

    /// Compresses requests, and takes compressed answers.
    pub(crate) fn with_gzip(self) -> Self {
        Self { grpc: self.grpc.send_compressed(Gzip).accept_compressed(Gzip), ..self }
    }

    /// Sends a number along with every call.
    pub(crate) fn with_metadata(mut self, name: &'static str, value: u64) -> Self {
        self.metadata = Some((name, value));
        self
    }

    /// Calls `path` (`/package.Service/Method`).
    pub(crate) async fn call<Req, Res>(&self, path: &str, request: Req, timeout: Duration) -> Result<Res, Status>
    where
        Req: Message + 'static,
        Res: Message + Default + 'static,
    {
        let path = PathAndQuery::from_str(path).map_err(|_| Status::internal("malformed path"))?;
        let mut request = Request::new(request);
        request.set_timeout(timeout);
        if let Some((name, value)) = self.metadata {
            request.metadata_mut().insert(name, value.into());
        }
        let mut grpc = self.grpc.clone();
        grpc.ready().await.map_err(|error| {
            let mut status = Status::unavailable(format!("cannot connect: {}", chain(&error)));
            status.set_source(Arc::new(error));
            status
        })?;
        let call = grpc.unary(request, path, ProstCodec::<Req, Res>::default());
        let response =
            tokio::time::timeout(timeout, call).await.map_err(|_| Status::deadline_exceeded("no answer in time"))?;
        response.map(tonic::Response::into_inner).map_err(|status| {
            // The connection knows better than the call that it took with it.
            let heard = self.heard.lock().expect("no panic while held").take();
            heard.map_or(status, |reason| Status::unavailable(format!("the server hung up: {reason}")))
        })
    }

    /// Calls a method of the public WorkflowService.
    pub(crate) async fn workflow<Req, Res>(&self, method: &str, request: Req, timeout: Duration) -> Result<Res, Status>
    where
        Req: Message + 'static,
        Res: Message + Default + 'static,
    {
        self.call(&format!("/temporal.api.workflowservice.v1.WorkflowService/{method}"), request, timeout).await
    }
}

/// Whether no server has taken up the call: there was no connection, or the one there was closed before its turn
/// came. gRPC libraries send such a call again at once, elsewhere, and their callers never hear of it; tonic leaves
/// that to us, and calls it `INTERNAL` when a server that closes an old connection named an earlier call as its last.
pub(crate) fn was_never_sent(status: &Status) -> bool {
    let mut cause = status.source();
    while let Some(error) = cause {
        if error.is::<tonic::ConnectError>()
            || error.downcast_ref().is_some_and(hyper::Error::is_canceled)
            || error.downcast_ref().is_some_and(is_left_over)
        {
            return true;
        }
        cause = error.source();
    }
    false
}

/// Of a call that was on its way when the server closed the connection in good order.
fn is_left_over(error: &h2::Error) -> bool {
    error.is_go_away() && error.is_remote() && error.reason() == Some(h2::Reason::NO_ERROR)
}

/// All that an error has to say: the reason is most often at its end.
fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use temporalio_protos::temporal::api::workflowservice::v1::{GetSystemInfoRequest, GetSystemInfoResponse};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(30);
    const PREFACE_BYTES: usize = 24;
    const FRAME_HEADER_BYTES: usize = 9;
    const HEADERS: u8 = 1;
    const SETTINGS: [u8; FRAME_HEADER_BYTES] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    /// No error, and no call was taken up.
    const GO_AWAY: [u8; FRAME_HEADER_BYTES + 8] = [0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];

    fn has_call(heard: &[u8]) -> bool {
        let mut frames = heard.get(PREFACE_BYTES..).unwrap_or_default();
        while let Some((&[a, b, c, kind, ..], rest)) = frames.split_first_chunk::<FRAME_HEADER_BYTES>() {
            if kind == HEADERS {
                return true;
            }
            frames = rest.get(u32::from_be_bytes([0, a, b, c]) as usize..).unwrap_or_default();
        }
        false
    }

    #[tokio::test]
    async fn what_a_server_left_over_when_it_closed_a_connection_was_never_sent() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = Client::lazy(&listener.local_addr().unwrap().to_string()).unwrap();
        let server = async {
            let (mut io, _) = listener.accept().await.unwrap();
            io.write_all(&SETTINGS).await.unwrap();
            let mut heard = Vec::new();
            while !has_call(&heard) {
                assert_ne!(io.read_buf(&mut heard).await.unwrap(), 0, "the client has left without a call");
            }
            io.write_all(&GO_AWAY).await.unwrap();
            io
        };
        let call =
            client.workflow::<_, GetSystemInfoResponse>("GetSystemInfo", GetSystemInfoRequest::default(), PATIENCE);
        let (_io, answer) = tokio::join!(server, call);
        let status = answer.unwrap_err();
        assert!(was_never_sent(&status), "{status:?}");
    }
}
