//! The statements that find rows, other than commits, counts, and batches of loads and scans.

use super::Query;
use crate::backend::listing;
use crate::backend::postgres::statement::Access;

/// The queries whose functions a single server has.
pub(in crate::backend::postgres) const WITH_FUNCTION: [&Query; 14] = [
    &RECORDS,
    &AWAIT_COMMITS,
    &LAST_ROWS,
    &LAST_KEYS,
    &FIRST_NAMES,
    &LAST_NAMES,
    &NAMES_BEFORE,
    &NEXT_KIND,
    &NEXT_REMINDED_KIND,
    &GRAINS,
    &REMINDERS,
    &UPDATE_REMINDER,
    &DELETE_REMINDER,
    &TAKE_REMINDERS,
];

/// Returns a row for each kind and name, even without a record. It also tells whether the server is a standby.
pub(in crate::backend::postgres) const RECORDS: Query = Query {
    function: "gristmill_records_1",
    parameters: "TEXT[], TEXT[]",
    columns: "version BIGINT, schema INT, data BYTEA, number BIGINT, read_only BOOLEAN",
    access: Access::Read,
    text: "SELECT version, schema, data, number, read_only::boolean
        FROM current_setting('transaction_read_only') AS read_only,
            unnest($1, $2) WITH ORDINALITY AS asked (k, i, number)
        LEFT JOIN LATERAL (SELECT * FROM gristmill_state WHERE kind = k AND identity = i LIMIT 1) AS found ON TRUE",
};

/// Waits for the transactions that are changing the records.
pub(in crate::backend::postgres) const AWAIT_COMMITS: Query = Query {
    function: "gristmill_await_commits_1",
    parameters: "TEXT[], TEXT[]",
    columns: "count BIGINT",
    access: Access::IdempotentWrite,
    text: "SELECT count(*) FROM unnest($1, $2) AS asked (k, i),
        LATERAL (SELECT FROM gristmill_state WHERE kind = k AND identity = i FOR SHARE) AS found",
};

pub(in crate::backend::postgres) const LAST_ROWS: Query = Query {
    function: "gristmill_last_rows_1",
    parameters: "BYTEA, BYTEA, BIGINT",
    columns: "key BYTEA, value BYTEA",
    access: Access::Read,
    text: "SELECT key, value FROM gristmill_rows WHERE key >= $1 AND key < $2 ORDER BY key DESC LIMIT $3",
};

pub(in crate::backend::postgres) const LAST_KEYS: Query = Query {
    function: "gristmill_last_keys_1",
    parameters: "BYTEA, BYTEA, BIGINT",
    columns: "key BYTEA",
    access: Access::Read,
    text: "SELECT key FROM gristmill_rows WHERE key >= $1 AND key < $2 ORDER BY key DESC LIMIT $3",
};

pub(in crate::backend::postgres) const FIRST_NAMES: Query = Query {
    function: "gristmill_first_names_1",
    parameters: "TEXT, TEXT, BIGINT",
    columns: "identity TEXT",
    access: Access::Read,
    text: listing::FIRST_NAMES,
};

pub(in crate::backend::postgres) const LAST_NAMES: Query = Query {
    function: "gristmill_last_names_1",
    parameters: "TEXT, TEXT, BIGINT",
    columns: "identity TEXT",
    access: Access::Read,
    text: listing::LAST_NAMES,
};

pub(in crate::backend::postgres) const NAMES_BEFORE: Query = Query {
    function: "gristmill_names_before_1",
    parameters: "TEXT, TEXT, BIGINT",
    columns: "identity TEXT",
    access: Access::Read,
    text: listing::NAMES_BEFORE,
};

pub(in crate::backend::postgres) const NEXT_KIND: Query = Query {
    function: "gristmill_next_kind_1",
    parameters: "TEXT",
    columns: "kind TEXT",
    access: Access::Read,
    text: listing::NEXT_KIND,
};

pub(in crate::backend::postgres) const NEXT_REMINDED_KIND: Query = Query {
    function: "gristmill_next_reminded_kind_1",
    parameters: "TEXT",
    columns: "kind TEXT",
    access: Access::Read,
    text: listing::NEXT_REMINDED_KIND,
};

pub(in crate::backend::postgres) const GRAINS: Query = Query {
    function: "gristmill_grains_1",
    parameters: "TEXT, TEXT, BIGINT",
    columns: "kind TEXT, identity TEXT",
    access: Access::Read,
    text: "SELECT * FROM (
            (SELECT kind, identity FROM gristmill_state WHERE (kind, identity) > ($1, $2) ORDER BY 1, 2 LIMIT $3)
            UNION (
                SELECT DISTINCT kind, identity FROM gristmill_reminders WHERE (kind, identity) > ($1, $2)
                ORDER BY 1, 2 LIMIT $3
            )
        ) AS grains ORDER BY 1, 2 LIMIT $3",
};

pub(in crate::backend::postgres) const REMINDERS: Query = Query {
    function: "gristmill_reminders_1",
    parameters: "TEXT[], TEXT[]",
    columns: "number BIGINT, method TEXT, version BIGINT, due BIGINT, period BIGINT",
    access: Access::Read,
    text: "SELECT number, method, version, due, period FROM unnest($1, $2) WITH ORDINALITY AS asked (k, i, number),
        LATERAL (SELECT * FROM gristmill_reminders WHERE kind = k AND identity = i OFFSET 0) AS found",
};

pub(in crate::backend::postgres) const UPDATE_REMINDER: Query = Query {
    function: "gristmill_update_reminder_1",
    parameters: "TEXT, TEXT, TEXT, BIGINT, BIGINT, BIGINT, BIGINT",
    columns: "is_done BOOLEAN",
    access: Access::Write,
    text: "WITH own AS (
            SELECT FROM gristmill_reminders
            WHERE kind = $1 AND identity = $2 AND method = $3 AND version = $7 FOR NO KEY UPDATE NOWAIT
        )
        UPDATE gristmill_reminders SET version = $4, due = $5, period = $6, taken_until = $5
        WHERE kind = $1 AND identity = $2 AND method = $3 AND version = $7 AND EXISTS (SELECT FROM own)
        RETURNING TRUE",
};

pub(in crate::backend::postgres) const DELETE_REMINDER: Query = Query {
    function: "gristmill_delete_reminder_1",
    parameters: "TEXT, TEXT, TEXT, BIGINT",
    columns: "is_done BOOLEAN",
    access: Access::Write,
    text: "WITH own AS (
            SELECT FROM gristmill_reminders
            WHERE kind = $1 AND identity = $2 AND method = $3 AND version = $4 FOR UPDATE NOWAIT
        )
        DELETE FROM gristmill_reminders
        WHERE kind = $1 AND identity = $2 AND method = $3 AND version = $4 AND EXISTS (SELECT FROM own)
        RETURNING TRUE",
};

/// `SKIP LOCKED` gives members that poll concurrently different reminders.
pub(in crate::backend::postgres) const TAKE_REMINDERS: Query = Query {
    function: "gristmill_take_reminders_1",
    parameters: "BIGINT, BIGINT, BIGINT",
    columns: "kind TEXT, identity TEXT, method TEXT, version BIGINT, due BIGINT, period BIGINT",
    access: Access::Write,
    text: "WITH taken AS MATERIALIZED (
            SELECT kind, identity, method FROM gristmill_reminders
            WHERE taken_until <= $1 ORDER BY taken_until LIMIT $3 FOR UPDATE SKIP LOCKED
        )
        UPDATE gristmill_reminders AS all_of_them SET taken_until = $2 FROM taken
        WHERE all_of_them.kind = ANY (ARRAY[taken.kind]) AND all_of_them.identity = taken.identity
            AND all_of_them.method = taken.method
        RETURNING all_of_them.kind, all_of_them.identity, all_of_them.method, version, due, period",
};
