//! The futures of functions that must be compiled in this crate: see `docs/internals/compile-time.md`.

use std::pin::Pin;

pub(crate) use futures_util::future::BoxFuture;

/// Keeps the future of a public function `Sync`, which programs may rely on.
pub(crate) type SyncFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + Sync + 'a>>;
