//! What the project's own tests and benchmarks share. The test kit for users is `gristmill-testkit`.
//!
//! Without features, this crate depends only on Tokio, so the tests of any crate can use it.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, reason = "a test fails by panicking")]
#![allow(missing_docs, missing_debug_implementations, reason = "this crate is not published")]

#[cfg(feature = "compiler")]
pub mod compiler;
pub mod folder;
pub mod lab;
#[cfg(feature = "log")]
pub mod log;
#[cfg(feature = "cluster")]
pub mod pooler;
#[cfg(feature = "postgres")]
pub mod postgres;
pub mod process;
#[cfg(feature = "cluster")]
pub mod proxy;
#[cfg(feature = "serde-cases")]
pub mod serde_cases;
#[cfg(feature = "postgres")]
pub mod standby;
#[cfg(feature = "cluster")]
pub mod target;
#[cfg(feature = "cluster")]
pub mod timing;
pub mod wait;
#[cfg(feature = "cluster")]
pub mod witness;
