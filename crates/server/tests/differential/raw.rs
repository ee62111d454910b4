//! gRPC with encoded messages: bytes out, bytes in.

use std::time::Duration;

use api::Raw;
use bytes::Bytes;
use tokio::time::Instant;
use tonic::metadata::MetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status, TimeoutExpired};

pub(crate) fn path_of(rpc: &str) -> &'static str {
    api::METHODS.iter().find(|method| method.name == rpc).unwrap_or_else(|| panic!("no RPC {rpc}")).path
}

#[derive(Clone, Debug)]
pub(crate) struct Client {
    channel: Channel,
}

impl Client {
    pub(crate) async fn connect(address: &str) -> Self {
        let endpoint = Endpoint::from_shared(format!("http://{address}")).expect("an address");
        Self { channel: endpoint.connect().await.unwrap_or_else(|error| panic!("no server at {address}: {error}")) }
    }

    pub(crate) async fn call(
        &self,
        path: &str,
        client: Option<&(String, String)>,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, Status> {
        let mut grpc = tonic::client::Grpc::new(self.channel.clone()).max_decoding_message_size(usize::MAX);
        grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let mut request = Request::new(body);
        request.set_timeout(timeout);
        if let Some((name, version)) = client {
            let metadata = request.metadata_mut();
            metadata.insert("client-name", MetadataValue::try_from(name).expect("a name"));
            metadata.insert("client-version", MetadataValue::try_from(version).expect("a version"));
        }
        let deadline = Instant::now() + timeout;
        match grpc.unary(request, path.parse().expect("a path"), Raw).await {
            // By then our own clock says the same, and which of the two is heard first is chance. A server that gives up earlier shows.
            Err(status) if status.code() == Code::DeadlineExceeded && Instant::now() >= deadline => {
                Err(Status::cancelled(TimeoutExpired(()).to_string()))
            }
            reply => reply.map(tonic::Response::into_inner),
        }
    }
}
