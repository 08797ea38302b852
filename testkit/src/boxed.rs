//! The futures of functions that must be compiled in this crate: see `docs/internals/compile-time.md`.

use std::pin::Pin;

pub(crate) type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;
