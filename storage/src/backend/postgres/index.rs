//! The secondary indexes of `gristmill_rows`, and the function that reads them.
//!
//! Their predicates use `substr`, so that the planner cannot use the primary key instead.
//!
//! One index reads the column `value`. So overwriting a row of a collection, unlike a state, is not a heap-only (HOT)
//! update, and leaves an index entry for vacuum.

use std::ops::Range;

use gristmill_core::transaction::IndexScan;
use tokio_postgres::types::Type;

use super::statement::Statement;

/// A partial index on an expression.
pub(super) struct Index {
    pub(super) name: &'static str,
    columns: &'static str,
}

/// The slot, and the four highest bytes of the time at the start of the value, a varint of six bytes until 2109.
macro_rules! answered {
    () => {
        "substr(key, 2, 1) || substr(value, 7, 1) || substr(value, 6, 1) || substr(value, 5, 1) || substr(value, 4, 1)"
    };
}

/// The slot, and the sequence number.
macro_rules! queued {
    () => {
        "substr(key, 2, 1) || substr(key, length(key) - 7)"
    };
}

/// Returns the rows of a table whose position in its index is in a range.
macro_rules! select {
    ($table:literal, $position:expr, $value:literal) => {
        concat!(
            concat!(
                "RETURN QUERY SELECT key, ",
                $value,
                " FROM gristmill_rows WHERE substr(key, 1, 1) = '",
                $table,
                "'"
            ),
            concat!(" AND ", $position, " >= first AND ", $position, " < behind ORDER BY ", $position, " LIMIT most;"),
        )
    };
}

/// The parameters and body of the function that reads the indexes. The planner has no statistics for a partial index,
/// so without these settings it may read and sort the whole range for each page.
pub(super) const FUNCTION: &str = concat!(
    "(of_answers BOOLEAN, first BYTEA, behind BYTEA, most BIGINT) RETURNS TABLE (row_key BYTEA, row_value BYTEA)
    LANGUAGE plpgsql STABLE SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
    AS $$ -- revision 2
    BEGIN IF of_answers THEN ",
    select!("A", answered!(), "substr(value, 1, 7)"),
    " ELSE ",
    select!("Q", queued!(), "''::bytea"),
    " END IF; END $$"
);

/// Reads [`ANSWERED`] without the function, in one part of a distributed table.
const ANSWERS_OF_PART: &str = concat!(
    "SELECT key, substr(value, 1, 7) FROM gristmill_rows WHERE part = $4 AND substr(key, 1, 1) = 'A' AND ",
    concat!(answered!(), " >= $1 AND ", answered!(), " < $2 ORDER BY ", answered!(), " LIMIT $3"),
);

/// Stored replies by time.
pub(super) const ANSWERED: Index =
    Index { name: "gristmill_answered", columns: concat!("((", answered!(), ")) WHERE substr(key, 1, 1) = 'A'") };

/// Durable calls by sequence number.
pub(super) const QUEUED: Index =
    Index { name: "gristmill_queued", columns: concat!("((", queued!(), ")) WHERE substr(key, 1, 1) = 'Q'") };

impl Index {
    /// The text after `CREATE INDEX`.
    pub(super) fn definition(&self, table: &str) -> String {
        format!("{} ON {table} {}", self.name, self.columns)
    }
}

/// Returns the statement for scans. Its rows have the number of their scan, a key and a value.
pub(super) fn scans(scans: &[IndexScan]) -> Statement {
    const SCANS: &str = "SELECT number, key, value
        FROM unnest($1, $2, $3, $4) WITH ORDINALITY AS scans (of_answers, first, behind, most, number),
            gristmill_scan_index_1(of_answers, first, behind, most) WITH ORDINALITY AS page (key, value, place)
        ORDER BY place";
    let mut of_answers = Vec::new();
    let mut starts = Vec::new();
    let mut ends = Vec::new();
    let mut limits = Vec::new();
    for scan in scans {
        let ([start, end], limit) = match scan {
            IndexScan::Answers { slot, times, limit } => (answered_in(*slot, times), limit),
            IndexScan::Inbox { slot, after, limit } => {
                let start = [&[*slot][..], &after.saturating_add(1).to_be_bytes()].concat();
                ([start, vec![slot.saturating_add(1)]], limit)
            }
        };
        of_answers.push(matches!(scan, IndexScan::Answers { .. }));
        starts.push(start);
        ends.push(end);
        limits.push(i64::try_from(*limit).unwrap_or(i64::MAX));
    }
    Statement::read(
        SCANS,
        vec![
            (Box::new(of_answers), Type::BOOL_ARRAY),
            (Box::new(starts), Type::BYTEA_ARRAY),
            (Box::new(ends), Type::BYTEA_ARRAY),
            (Box::new(limits), Type::INT8_ARRAY),
        ],
    )
}

/// Returns the statement for a scan of the answers in a distributed table.
pub(super) fn answers_of_part(part: i32, slot: u8, times: &Range<u64>, limit: usize) -> Statement {
    let [start, end] = answered_in(slot, times);
    let limit = i64::try_from(limit).unwrap_or(i64::MAX);
    Statement::read(
        ANSWERS_OF_PART,
        vec![
            (Box::new(start), Type::BYTEA),
            (Box::new(end), Type::BYTEA),
            (Box::new(limit), Type::INT8),
            (Box::new(part), Type::INT4),
        ],
    )
}

fn answered_in(slot: u8, times: &Range<u64>) -> [Vec<u8>; 2] {
    [times.start, times.end].map(|time| [&[slot][..], &time_bytes(time)].concat())
}

/// A time as [`ANSWERED`] has it. All bytes of a varint but the highest have their top bit set.
fn time_bytes(time: u64) -> [u8; 4] {
    let time = time.min((1 << 42) - 1);
    [(35, 0), (28, 0x80), (21, 0x80), (14, 0x80)].map(|(shift, top)| (time >> shift & 0x7f) as u8 | top)
}
