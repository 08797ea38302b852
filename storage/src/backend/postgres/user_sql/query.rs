//! Chooses the statements that return the rows of a query as text, so that the server's tools show the query.
//!
//! With this driver, only the simple query protocol returns text, and only the extended one takes values and refuses a
//! second statement. A cursor combines both. The server attributes the work of a cursor to its `FETCH`, which therefore
//! repeats the query in a comment.
//!
//! `pg_stat_statements` thus has two entries for each text. The backend's own statements take a fixed number, plus a
//! few for each size in MiB of the commits above 1 MiB.

use gristmill_messages::StableHasher;

use crate::sql::Sql;

pub(super) struct QueryText {
    /// If the query needs a cursor, the text in front of it that declares one.
    pub(super) declare: Option<String>,
    /// The simple query that returns the rows.
    pub(super) fetch: String,
}

impl QueryText {
    pub(super) fn new(comment: &str, sql: &Sql) -> Self {
        let text = sql.text();
        // `pg_stat_statements` merges queries that differ only in their literals, but not their cursors.
        if is_single_select(sql) && sql.values().is_empty() {
            return Self { declare: None, fetch: format!("{comment}{text}") };
        }

        // From PostgreSQL 16 on, it tells one `FETCH` from another only by the name of the cursor.
        let cursor = format!("gristmill_{:016x}", StableHasher::new().field(text.as_bytes()).finish());
        // The query must neither end the comment nor nest another.
        let quoted = text.replace("/*", "/ *").replace("*/", "* /");
        Self {
            declare: Some(format!("{comment}DECLARE {cursor} NO SCROLL CURSOR FOR ")),
            fetch: format!("{comment}FETCH ALL /* {quoted} */ FROM {cursor}"),
        }
    }
}

/// Returns `false` in case of doubt, as for a semicolon in a literal.
fn is_single_select(sql: &Sql) -> bool {
    sql.verb().eq_ignore_ascii_case("SELECT") && !sql.text().trim_end().trim_end_matches(';').contains(';')
}
