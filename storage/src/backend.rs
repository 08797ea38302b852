//! The storage backends and the code they share.

#[cfg(any(feature = "redb", feature = "sqlite"))]
mod file_ops;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod listing;
#[expect(clippy::disallowed_types, reason = "it sorts whatever it lists")]
pub(crate) mod memory;
#[cfg(feature = "postgres")]
#[expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "this backend is never simulated")]
pub(crate) mod postgres;
#[cfg(feature = "redb")]
#[expect(clippy::disallowed_methods, reason = "this backend is never simulated")]
pub(crate) mod redb;
#[cfg(feature = "sqlite")]
pub(crate) mod sqlite;
