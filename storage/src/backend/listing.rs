//! The listing and counting queries that PostgreSQL and SQLite share.

use std::ops::Range;

use gristmill_core::transaction::keys;

use crate::commit::Order;
use crate::error::StorageError;
use crate::grain_storage::GrainStorage;
use crate::sql::{Sql, SqlRow};

/// Returns the query for [`GrainStorage::names`]. It takes the kind, the previous name (or `""`) and the limit.
pub(super) const fn names(after: Option<&str>, order: Order) -> &'static str {
    match (order, after) {
        (Order::Ascending, _) => {
            "SELECT identity FROM gristmill_state WHERE kind = $1 AND identity > $2 ORDER BY identity LIMIT $3"
        }
        (Order::Descending, None) => {
            "SELECT identity FROM gristmill_state WHERE kind = $1 AND identity > $2 ORDER BY identity DESC LIMIT $3"
        }
        (Order::Descending, Some(_)) => {
            "SELECT identity FROM gristmill_state WHERE kind = $1 AND identity < $2 ORDER BY identity DESC LIMIT $3"
        }
    }
}

/// The queries for [`GrainStorage::stored_kinds`]. Each takes the previous kind (or `""`), and seeks in a primary key.
pub(super) const NEXT_KIND: [&str; 2] = [
    "SELECT kind FROM gristmill_state WHERE kind > $1 ORDER BY kind LIMIT 1",
    "SELECT kind FROM gristmill_reminders WHERE kind > $1 ORDER BY kind LIMIT 1",
];

pub(super) const COUNT_ROWS: &str = "SELECT count(*) AS count FROM gristmill_rows WHERE key >= $1 AND key < $2";

pub(super) async fn count_rows(storage: &dyn GrainStorage, keys: Range<&[u8]>) -> Result<u64, StorageError> {
    count(storage, Sql::new(COUNT_ROWS).bind(keys.start).bind(keys.end)).await
}

pub(super) async fn count_names(storage: &dyn GrainStorage, kind: &str) -> Result<u64, StorageError> {
    count(storage, Sql::new("SELECT count(*) AS count FROM gristmill_state WHERE kind = $1").bind(kind)).await
}

/// Runs a count like an application query, because it can be just as slow.
async fn count(storage: &dyn GrainStorage, sql: Sql) -> Result<u64, StorageError> {
    counted(storage.select(&sql).await)
}

pub(super) fn counted(rows: Result<Vec<SqlRow>, StorageError>) -> Result<u64, StorageError> {
    match rows {
        Err(StorageError::Statement(too_slow)) => Err(StorageError::Unavailable(too_slow)),
        rows => rows?.first().map_or(Ok(0), |row| row.get("count")),
    }
}

/// Splits the key of a durable call. A damaged key, whose number no counter can have reached, has the number 0.
pub(crate) fn inbox_and_number(key: &[u8]) -> (&[u8], u64) {
    keys::parse_inbox(key).filter(|(_, number)| *number < 1 << 56).unwrap_or((key, 0))
}
