//! What the listings use of the crate `sqlx`, which only re-exports these items.
//!
//! That crate would put its SQLite driver into the lock file, and so keep the workspace from the newest rusqlite.

pub(crate) use sqlx_core::migrate;
pub(crate) use sqlx_core::query::query;
pub(crate) use sqlx_postgres::{PgConnectOptions, PgPool, PgPoolOptions};
