//! Makes the server end sessions whose client has gone silent, so that they release their locks.
//!
//! No setting of PostgreSQL 15 covers all cases:
//!
//! | setting | does not apply |
//! | --- | --- |
//! | `statement_timeout` | while the server reads from the client or writes to it |
//! | `idle_in_transaction_session_timeout` | between the first message of a statement and its `Sync` |
//! | TCP keepalives, `tcp_user_timeout` | if a pooler, a proxy or the kernel of a stopped process still acknowledges |
//!
//! So members also [terminate](TERMINATE) each other's sessions once those have waited for longer than their own client
//! would wait for a response. A session that waits for its client is not committing, so this only rolls back.
//! A Citus coordinator reports a wait for a worker as one for its client, so whatever may run long declares a timeout.
//!
//! # Timeouts
//!
//! | silent during | the member waits | the server waits |
//! | --- | --- | --- |
//! | a commit | 3 s, plus 1 s per MiB | the same, if it blocks a grain |
//! | a query of the application | the deadline plus 3 s, at most 60 s | the same |
//! | a load or scan | 3 s; 60 s once the response has begun | 60 s; 4 s on Citus |
//! | a script | 60 s | 60 s |
//! | idle time | 1 s of its next use | 60 s |
//!
//! The server counts from the last statement that it received, and completes that first. If a host has vanished, TCP
//! keepalives shorten the longer times to 10 s. The member's times exclude the delays of its own runtime. Members look
//! for silent sessions after a lock wait and every 5 s. On the workers of Citus, only those that connect there do.

use std::time::Duration;

/// Terminates silent sessions of Gristmill in this database, as far as the login role may, and returns their clients.
///
/// A statement may [declare](declare_timeout) its timeout. Any other takes locks only once its values have arrived.
/// Before that, and while it sends a result, it may be using a slow link.
pub(super) const TERMINATE: &str = r"SET LOCAL ROLE NONE;
    SELECT COALESCE(host(client_addr), 'local'), pg_terminate_backend(pid)
    FROM pg_stat_activity
    WHERE datname = current_database() AND starts_with(query, '/* gristmill ')
        AND state <> 'idle' AND wait_event_type = 'Client'
        AND extract(epoch FROM now() - state_change) > COALESCE(
            substring(query FROM '^[^*]*[*][^*]*[*]/ /[*] gristmill timeout ([0-9]+) ')::numeric,
            CASE WHEN wait_event = 'ClientRead' AND (backend_xid IS NOT NULL OR query LIKE '%/* gristmill locks */%')
                THEN 3 ELSE 60 END
        )
        AND (pg_has_role(usesysid, 'USAGE') OR pg_has_role('pg_signal_backend', 'USAGE'))
        AND (NOT (SELECT rolsuper FROM pg_roles WHERE oid = usesysid) OR current_setting('is_superuser')::boolean)";

/// The names and values of the settings for a session that no pooler shares. The pool closes idle connections sooner.
pub(super) const SESSION_SETTINGS: &str = "VALUES ('idle_session_timeout', '60s'), ('tcp_user_timeout', '10s'),
    ('tcp_keepalives_idle', '5'), ('tcp_keepalives_interval', '1'), ('tcp_keepalives_count', '5')";

const KEEPALIVES: &str = "SET LOCAL tcp_keepalives_idle = 2; SET LOCAL tcp_keepalives_interval = 1";

/// The timeout for the settings of queries and scripts, whose responses may take much longer.
pub(super) const LINK_TIMEOUT: Duration = Duration::from_secs(9);

/// A statement that may take longer to send has to declare its timeout, and must not be prepared: a session counts as
/// idle until its first message is complete.
pub(super) const MAX_UNDECLARED_TIMEOUT: Duration = Duration::from_secs(30);

/// Extends the comment of a connection by the time that the client waits for each response.
///
/// The semicolon leaves the comments in `pg_stat_activity`, but separates them from the next statement. Before
/// PostgreSQL 16, `pg_stat_statements` would otherwise keep a `BEGIN` and a `COMMIT` for each connection.
pub(super) fn declare_timeout(comment: &str, timeout: Duration) -> String {
    format!("{comment}/* gristmill timeout {} */; ", timeout.as_secs())
}

/// Extends the comment of a connection for a read that blocks commits, although it has no transaction id.
pub(super) fn declare_locks(comment: &str) -> String {
    format!("{comment}/* gristmill locks */; ")
}

/// Returns the statements that let the server end a silent transaction by itself, a second after the client's timeout.
pub(super) fn transaction_settings(timeout: Duration) -> String {
    let seconds = timeout.as_secs() + 1;
    format!(
        "SET LOCAL idle_in_transaction_session_timeout = '{seconds}s'; SET LOCAL tcp_user_timeout = '{seconds}s';
        {KEEPALIVES}"
    )
}

/// Like [`transaction_settings`], and sets the timeout of statements. Both depend on the caller's deadline, and
/// `pg_stat_statements` would keep a `SET` for each value. A write needs `SET`, because a `SELECT` takes its snapshot.
pub(super) fn query_settings(timeout: Duration, statement_timeout: Duration) -> String {
    let seconds = timeout.as_secs() + 1;
    let milliseconds = statement_timeout.as_millis().max(1);
    format!(
        "{KEEPALIVES}; SELECT set_config('idle_in_transaction_session_timeout', '{seconds}s', TRUE),
        set_config('tcp_user_timeout', '{seconds}s', TRUE), set_config('statement_timeout', '{milliseconds}', TRUE)"
    )
}
