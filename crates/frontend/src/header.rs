//! The names of metadata that every call has or is searched for: as text they would be checked each time.

use http::HeaderName;

pub(crate) static CLIENT_NAME: HeaderName = HeaderName::from_static("client-name");
pub(crate) static GRPC_ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
pub(crate) static GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
pub(crate) static GRPC_TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");
pub(crate) static SUPPORTED_FEATURES: HeaderName = HeaderName::from_static("supported-features");
