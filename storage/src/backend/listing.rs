//! The listing and counting queries that PostgreSQL and SQLite share.

use std::ops::Range;

use gristmill_core::transaction::keys;

use crate::commit::Order;
use crate::error::StorageError;
use crate::sql::{Sql, SqlRow};

pub(super) const FIRST_NAMES: &str =
    "SELECT identity FROM gristmill_state WHERE kind = $1 AND identity > $2 ORDER BY identity LIMIT $3";
pub(super) const LAST_NAMES: &str =
    "SELECT identity FROM gristmill_state WHERE kind = $1 AND identity > $2 ORDER BY identity DESC LIMIT $3";
pub(super) const NAMES_BEFORE: &str =
    "SELECT identity FROM gristmill_state WHERE kind = $1 AND identity < $2 ORDER BY identity DESC LIMIT $3";

/// It takes the previous kind (or `""`), and seeks in the primary key.
pub(super) const NEXT_KIND: &str = "SELECT kind FROM gristmill_state WHERE kind > $1 ORDER BY kind LIMIT 1";
pub(super) const NEXT_REMINDED_KIND: &str =
    "SELECT kind FROM gristmill_reminders WHERE kind > $1 ORDER BY kind LIMIT 1";

pub(super) const COUNT_ROWS: &str = "SELECT count(*) AS count FROM gristmill_rows WHERE key >= $1 AND key < $2";

/// Chooses among [`FIRST_NAMES`], [`LAST_NAMES`] and [`NAMES_BEFORE`]. Each takes the kind, the previous name (or `""`)
/// and the limit.
pub(super) const fn names<T: Copy>([first, last, before]: [T; 3], after: Option<&str>, order: Order) -> T {
    match (order, after) {
        (Order::Ascending, _) => first,
        (Order::Descending, None) => last,
        (Order::Descending, Some(_)) => before,
    }
}

pub(super) fn count_rows(keys: Range<&[u8]>) -> Sql {
    Sql::new(COUNT_ROWS).bind(keys.start).bind(keys.end)
}

/// Reads the result of a count. A count runs like an application query, because it can be just as slow.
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
