//! The caller's side of a struct grain: what the methods of a generated client return, and the calls of a gateway.

pub(super) mod atomic;
#[cfg(feature = "contract")]
pub(super) mod endpoint;
pub(super) mod job_call;
pub(super) mod mapped;
pub(super) mod parts;
pub(super) mod request;
pub(super) mod stream;
pub(super) mod untyped;
