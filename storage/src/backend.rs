//! The storage backends and the code they share.

#[cfg(any(feature = "redb", feature = "sqlite"))]
mod file_ops;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod listing;
pub(crate) mod memory;
#[cfg(feature = "postgres")]
pub(crate) mod postgres;
#[cfg(feature = "redb")]
pub(crate) mod redb;
#[cfg(feature = "sqlite")]
pub(crate) mod sqlite;
