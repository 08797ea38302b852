//! Isolates other work from the session state that application SQL creates: settings, roles, temporary tables and
//! locks.
//!
//! The connection is replaced afterwards. That is not enough behind a pooler, which keeps its server connection open,
//! so the session is also reset, in the same message that ends the transaction.

use std::borrow::Cow;

use futures_util::future::join;
use tokio_postgres::{Client, SimpleQueryMessage};

use crate::backend::postgres::compartment::{Compartment, Fingerprint};
use crate::backend::postgres::failure::{Failure, Fault, error_chain, with_timeout};
use crate::backend::postgres::silence::{LINK_TIMEOUT, declare_timeout, transaction_settings};
use crate::backend::postgres::statement::{Access, RESET, Session, Statement, TRANSFER_TIMEOUT, Work};
use crate::error::StorageError;
use crate::sql::Sql;

/// Generates the statements that restore the settings made by a pooler or by a pool's hook.
const SETTINGS: &str = "SELECT format('SELECT pg_catalog.set_config(%L, %L, false)', name, current_setting(name))
    FROM (
        SELECT 1, name FROM pg_settings WHERE source = 'session' AND NOT starts_with(name, 'transaction_')
        UNION ALL SELECT 2, 'role'
    ) AS settings (step, name) ORDER BY step";

/// Serializes the scripts of members that start concurrently: PostgreSQL can fail if two sessions create one table.
const SCRIPT_LOCK: &str = "SELECT pg_advisory_xact_lock(7263528712)";

/// Others queue behind a script that waits for a lock, so it must not wait for longer than its client does.
const LIMIT_LOCK_WAITS: &str =
    "SELECT set_config('lock_timeout', '60s', TRUE) WHERE current_setting('lock_timeout') = '0'";

/// Statements without parameters that run in one transaction.
pub(in crate::backend::postgres) struct Script(String);

impl Script {
    pub(in crate::backend::postgres) fn new(text: &str) -> Self {
        Self(without_restrict(text.trim_start_matches('\u{feff}')).into_owned())
    }
}

impl Work for Script {
    type Response = ();

    fn access(&self) -> Access {
        Access::Write
    }

    fn compartment(&self) -> Compartment {
        Compartment { sql: Some(Fingerprint::SCRIPT), ..Compartment::default() }
    }

    fn changes_session(&self) -> bool {
        true
    }

    async fn run(&self, Session { client, comment, .. }: Session<'_>) -> Result<(), Failure> {
        let reset = reset(client, comment).await?;
        let comment = declare_timeout(comment, TRANSFER_TIMEOUT);
        let settings = transaction_settings(LINK_TIMEOUT);
        // One message, so that a pooler keeps it on one connection even if the script ends the transaction itself.
        let script =
            format!("{comment}BEGIN; {settings}; {LIMIT_LOCK_WAITS}; {SCRIPT_LOCK}; {}\n; COMMIT; {reset}", self.0);
        // An error skips the rest of its message. Outside of a transaction, `ROLLBACK` would log a warning, so it is
        // sent only if an aborted one refuses the reset. Until then, a pooler keeps the connection.
        let after_error = async {
            if client.batch_execute(&format!("{comment}{reset}")).await.is_err() {
                drop(client.batch_execute(&format!("{comment}ROLLBACK; {reset}")).await);
            }
        };
        let (done, ()) = with_timeout(TRANSFER_TIMEOUT, join(client.batch_execute(&script), after_error)).await?;
        done.map_err(|error| match Failure::from(&error) {
            lost @ Failure { fault: Fault::UnknownOutcome(_), .. } => lost,
            // Do not retry: part of the script may have been committed.
            _ => StorageError::Failed(error_chain(&error)).into(),
        })
    }
}

/// Returns the statements that restore the session to its current state.
pub(super) async fn reset(client: &Client, comment: &str) -> Result<String, Failure> {
    let found = with_timeout(Statement::timeout(0), client.simple_query(&format!("{comment}{SETTINGS}"))).await;
    let found = found.and_then(|found| Ok(found?)).map_err(Failure::before_changes)?;
    let restore = found.iter().filter_map(|message| match message {
        SimpleQueryMessage::Row(row) => row.get(0),
        _ => None,
    });
    Ok([RESET].into_iter().chain(restore).collect::<Vec<_>>().join("; "))
}

/// Returns whether a statement may have an effect that outlasts the transaction. A false positive only costs time.
pub(in crate::backend::postgres) fn outlasts_transaction(sql: &Sql) -> bool {
    let text = sql.text().to_ascii_lowercase();
    text.contains("advisory_lock")
        || text.contains("pg_settings")
        || text.split("set_config").skip(1).any(|call| !is_local(call))
}

/// Returns whether the `set_config` argument list at the start of the text ends with `true`.
fn is_local(call: &str) -> bool {
    let mut depth = 0;
    let mut is_quoted = false;
    let end = call.find(|character| {
        match character {
            '\'' => is_quoted = !is_quoted,
            '(' if !is_quoted => depth += 1,
            ')' if !is_quoted => depth -= 1,
            _ => return false,
        }
        depth == 0
    });
    let arguments = end.and_then(|end| call.get(..end));
    arguments.and_then(|arguments| arguments.rsplit_once(',')).is_some_and(|(_, last)| last.trim() == "true")
}

/// `pg_dump` encloses its output in `\restrict key` and `\unrestrict key`, which only `psql` understands.
fn without_restrict(script: &str) -> Cow<'_, str> {
    let first = script.lines().find(|line| !line.trim().is_empty() && !line.starts_with("--"));
    let Some(key) = first.and_then(|line| line.strip_prefix("\\restrict ")) else { return script.into() };
    script.replace(&format!("\\restrict {key}"), "").replace(&format!("\\unrestrict {key}"), "").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_local_settings_need_no_reset() {
        for (text, outlasts) in [
            ("UPDATE settings SET value = 1", false),
            ("SELECT set_config('app.user', lower($1), TRUE), pg_advisory_xact_lock(1)", false),
            ("SELECT set_config('app.user', ', true)', false)", true),
            ("SELECT set_config('a.b', '1', true), SET_CONFIG('a.c', '1', $1)", true),
            ("SELECT pg_try_advisory_lock(1)", true),
        ] {
            assert_eq!(outlasts_transaction(&Sql::new(text)), outlasts, "{text}");
        }
    }
}
