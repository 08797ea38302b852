//! The backends, and the code that several of them share.

#[cfg(any(feature = "redb", feature = "sqlite"))]
mod files;
#[cfg(any(feature = "postgres", feature = "sqlite"))]
mod lists;
pub(crate) mod memory;
#[cfg(feature = "postgres")]
pub(crate) mod postgres;
#[cfg(feature = "redb")]
pub(crate) mod redb;
#[cfg(feature = "sqlite")]
pub(crate) mod sqlite;
