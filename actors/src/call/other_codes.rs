//! The status codes of gRPC that the library knows, but that have no variant.
//!
//! Programs match them as [`ErrorCode::Other`](super::ErrorCode::Other), so they cannot get one.

pub(crate) const ALREADY_EXISTS: &str = "ALREADY_EXISTS";
pub(crate) const DATA_LOSS: &str = "DATA_LOSS";
pub(crate) const OUT_OF_RANGE: &str = "OUT_OF_RANGE";
pub(crate) const PERMISSION_DENIED: &str = "PERMISSION_DENIED";
pub(crate) const RESOURCE_EXHAUSTED: &str = "RESOURCE_EXHAUSTED";
pub(crate) const UNAUTHENTICATED: &str = "UNAUTHENTICATED";
