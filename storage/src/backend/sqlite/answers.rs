//! The index of stored answers by time, which lets expiry read only what has expired.
//!
//! The index does not begin with the slot, and has the exact time. So all new entries are adjacent, and a transaction
//! usually writes one page of it, however many answers it has. In return, a scan skips the entries of other slots.

use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use gristmill_core::transaction::{IndexScan, Rows};
use gristmill_messages::logging;
use rusqlite::{Connection, Result, Row};

use super::file;

/// Selects the answers. With a comparison of `key` itself, SQLite would compile each statement that compares `key` with
/// a parameter again for every value, to see whether this index applies.
const IS_ANSWER: &str = "substr(key, 1, 1) = x'41'";

/// The time of an answer as sortable text: the six bytes of its varint in hexadecimal, most significant first. It is
/// empty if the value does not begin with field 1 and a varint of that length.
const TIME: &str = "CASE WHEN hex(substr(value, 1, 7)) GLOB '08[89A-F]?[89A-F]?[89A-F]?[89A-F]?[89A-F]?[0-7]?' \
    THEN hex(substr(value, 7, 1)) || hex(substr(value, 6, 1)) || hex(substr(value, 5, 1)) \
    || hex(substr(value, 4, 1)) || hex(substr(value, 3, 1)) || hex(substr(value, 2, 1)) ELSE '' END";

/// The size up to which indexing a database is quick enough for other members to wait.
const MAX_SHARED_SIZE: i64 = 16 << 20;

pub(super) fn has_index(connection: &Connection) -> Result<bool> {
    connection.prepare_cached("SELECT 1 FROM sqlite_schema WHERE name = 'gristmill_answered'")?.exists([])
}

/// Creates the index if that does not hold up other members, and closes the connection. The backend works without it.
pub(super) fn create_index(connection: Connection, path: &Path) {
    match try_create_index(&connection) {
        Ok(()) => {}
        Err(error) if file::is_locked(&error) => logging::info!(
            "{} is in use, so its stored replies are not indexed until a member opens it alone",
            path.display()
        ),
        Err(error) => logging::warn!("cannot index the stored replies: {}", file::describe_error(path, &error)),
    }
    // This releases the exclusive lock.
    drop(connection);
}

fn try_create_index(connection: &Connection) -> Result<()> {
    let size = "SELECT page_count * page_size FROM pragma_page_count, pragma_page_size";
    if connection.query_row(size, [], |row| row.get::<_, i64>(0))? > MAX_SHARED_SIZE {
        // In this mode, a write fails if any other connection is open.
        connection.execute_batch("PRAGMA locking_mode = EXCLUSIVE")?;
        connection.busy_timeout(Duration::ZERO)?;
    }
    connection.execute_batch(&index_definition())
}

pub(super) fn index_definition() -> String {
    format!("CREATE INDEX IF NOT EXISTS gristmill_answered ON gristmill_rows ({TIME}) WHERE {IS_ANSWER}")
}

/// Performs an [`IndexScan::Answers`]. A value without a valid time counts as answered at time 0.
pub(super) fn scan(connection: &Connection, slot: u8, times: Range<u64>, limit: usize) -> Result<Option<Rows>> {
    if !has_index(connection)? {
        return Ok(None);
    }
    let values = (bound(times.start), bound(times.end), [slot], i64::try_from(limit).unwrap_or(i64::MAX));
    // `substr` returns NULL for an empty blob.
    let row = |row: &Row<'_>| {
        Ok((row.get::<_, Vec<u8>>(0)?.into(), row.get::<_, Option<Vec<u8>>>(1)?.unwrap_or_default().into()))
    };
    connection.prepare_cached(&scan_query())?.query_map(values, row)?.collect::<Result<_>>().map(Some)
}

/// The value comes from a subquery, so that the entries of other slots are skipped without reading their rows.
fn scan_query() -> String {
    format!(
        "SELECT key, (SELECT substr(value, 1, 7) FROM gristmill_rows WHERE key = answer.key)
        FROM gristmill_rows AS answer INDEXED BY gristmill_answered
        WHERE {IS_ANSWER} AND {TIME} >= ?1 AND {TIME} < ?2 AND substr(key, 2, 1) = ?3 ORDER BY {TIME} LIMIT ?4"
    )
}

/// Rounds a time down to its step, and encodes it for a comparison with [`TIME`].
fn bound(time: u64) -> String {
    let time = IndexScan::round_down(time);
    if time == 0 {
        return String::new();
    }
    let lower = (0..5).rev().fold(0, |bytes, group| bytes << 8 | 0x80 | (time >> (7 * group)) & 0x7f);
    format!("{:02X}{lower:010X}", (time >> 35).min(0xff))
}

#[cfg(test)]
mod tests {
    use rusqlite::StatementStatus;

    use super::*;

    fn database() -> Connection {
        let connection = Connection::open_in_memory().unwrap();
        connection.execute_batch(file::CREATE).unwrap();
        connection.execute_batch(&index_definition()).unwrap();
        connection
    }

    #[test]
    fn scan_searches_a_range_of_the_index_without_sorting() {
        let connection = database();
        let mut explain = connection.prepare(&format!("EXPLAIN QUERY PLAN {}", scan_query())).unwrap();
        let plan = explain.query_map(("", "", [0_u8], 1), |row| row.get(3)).unwrap();
        let plan = plan.collect::<Result<Vec<String>>>().unwrap().join("\n");
        assert!(plan.contains("USING COVERING INDEX gristmill_answered (<expr>>? AND <expr><?)"), "{plan}");
        assert!(!plan.contains("SCAN") && !plan.contains("TEMP B-TREE"), "{plan}");
    }

    #[test]
    fn index_does_not_make_other_statements_recompile() {
        let connection = database();
        for condition in ["key = ?1", "key >= ?1", "key < ?1"] {
            let mut delete = connection.prepare(&format!("DELETE FROM gristmill_rows WHERE {condition}")).unwrap();
            delete.execute([b"A"]).unwrap();
            assert_eq!(delete.get_status(StatementStatus::RePrepare), 0, "{condition}");
        }
    }
}
