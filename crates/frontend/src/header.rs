//! The names of metadata that every call has or is searched for: as text they would be checked each time.

use http::HeaderName;

pub(crate) static CLIENT_NAME: HeaderName = HeaderName::from_static("client-name");
pub(crate) static CLIENT_VERSION: HeaderName = HeaderName::from_static("client-version");
pub(crate) static GRPC_ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
pub(crate) static GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
pub(crate) static GRPC_TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");
pub(crate) static SUPPORTED_FEATURES: HeaderName = HeaderName::from_static("supported-features");
pub(crate) static SUPPORTED_SERVER_VERSIONS: HeaderName = HeaderName::from_static("supported-server-versions");
pub(crate) static TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
