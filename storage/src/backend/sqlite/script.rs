//! Runs the script of [`execute_batch`](super::SqliteStorage::execute_batch) in one transaction, on a dedicated
//! connection. Closing that connection rolls back after an error, and discards the script's settings.

use std::collections::BTreeMap;
use std::path::Path;

use rusqlite::{Connection, Result};

use super::pragma::Pragma;
use super::syntax::{self, ParsedStatement};
use super::{failed, file, invalid_sql, run_to_end};
use crate::error::StorageError;

/// Statements whose effect depends on foreign keys and triggers.
const CHANGES: [&str; 7] = ["INSERT", "REPLACE", "UPDATE", "DELETE", "WITH", "DROP", "ALTER"];

/// The number of rows without a parent, by their table and the parent's table.
type Violations = BTreeMap<(String, String), i64>;

struct ScriptRunner<'a> {
    connection: &'a Connection,
    /// The setting of `foreign_keys` for the whole transaction, within which SQLite ignores that pragma.
    enforces_foreign_keys: bool,
    /// The setting that the script has most recently requested.
    wants_foreign_keys: bool,
    /// Set between the script's own `BEGIN` and `COMMIT`, which become a savepoint.
    is_in_block: bool,
}

pub(super) fn run(path: &Path, text: &str) -> Result<(), StorageError> {
    let file_error = |error| failed(file::describe_error(path, &error));
    let script_error = |statement: &ParsedStatement<'_>, error| {
        let line = 1 + text.bytes().take(statement.offset).filter(|byte| *byte == b'\n').count();
        failed(format_args!("line {line} of the script: {}", file::describe_error(path, &error)))
    };
    let mut statements = syntax::statements(text).map_err(failed)?;
    remove_leading_commit(&mut statements);

    let connection = file::connect(path).map_err(file_error)?;
    if let [only] = statements.as_slice()
        && is_maintenance(only)
    {
        return maintain(&connection, only).map_err(|error| script_error(only, error));
    }

    let enforces_foreign_keys = !needs_foreign_keys_off(&statements);
    connection.execute_batch(&format!("PRAGMA foreign_keys = {enforces_foreign_keys}")).map_err(file_error)?;
    file::begin_write(&connection).map_err(file_error)?;
    // Switching `defer_foreign_keys` off makes SQLite forget the violations so far.
    let defers = statements.iter().filter_map(Pragma::parse).any(|pragma| pragma.name == "defer_foreign_keys");
    // The check fails for a foreign key without a matching index, which the script may be about to repair.
    let before = (defers || !enforces_foreign_keys).then(|| violations(&connection).unwrap_or_default());

    let mut script =
        ScriptRunner { connection: &connection, enforces_foreign_keys, wants_foreign_keys: true, is_in_block: false };
    let mut rest = statements.as_slice();
    while let Some((statement, later)) = rest.split_first() {
        script.execute(statement, later).map_err(|error| script_error(statement, error))?;
        rest = later;
    }
    script.commit(before).map_err(file_error)
}

/// Scripts written for 0.1.1 use `COMMIT; …; BEGIN` to run statements outside a transaction.
fn remove_leading_commit(statements: &mut Vec<ParsedStatement<'_>>) {
    if statements.first().is_some_and(|first| first.has(0, &["COMMIT"]))
        && let Some(begin) = statements.iter().position(|statement| statement.has(0, &["BEGIN"]))
    {
        statements.remove(begin);
        statements.remove(0);
    }
}

impl ScriptRunner<'_> {
    fn execute(&mut self, statement: &ParsedStatement<'_>, later: &[ParsedStatement<'_>]) -> Result<()> {
        if let Some(parameter) = statement.parameters.first() {
            return Err(invalid_sql(format!("a script has no value for {parameter}: write it as a literal")));
        }
        if is_maintenance(statement) {
            return Err(invalid_sql("it cannot run in a transaction: pass it to execute_batch on its own"));
        }
        if let Some(pragma) = Pragma::parse(statement) {
            self.wants_foreign_keys = pragma.foreign_keys().unwrap_or(self.wants_foreign_keys);
            return pragma.execute(self.connection, later.iter().all(|it| it.has(0, &["PRAGMA"])));
        }
        let to_savepoint = (1..=3).any(|position| statement.has(position, &["TO"]));
        if statement.has(0, &["BEGIN", "COMMIT", "END", "ROLLBACK"]) && !to_savepoint {
            return self.begin_or_end(statement);
        }

        // An insert causes no cascade, so the check before the commit is enough for it.
        let only_inserts = statement.has(0, &["INSERT"]) && !statement.has(2, &["REPLACE"]);
        if statement.has(0, &CHANGES) && !only_inserts && self.wants_foreign_keys != self.enforces_foreign_keys {
            return Err(invalid_sql(
                "one transaction cannot have foreign keys on for this statement and off for others: split the script",
            ));
        }
        if statement.creates_temporary_trigger() && !later.iter().any(|it| it.has(0, &CHANGES)) {
            return Err(invalid_sql(
                "a temporary trigger ends with the script, so this one would never fire: remove TEMP",
            ));
        }

        let is_last = || later.iter().all(|it| it.has(0, &["DETACH", "PRAGMA", "COMMIT", "END"]));
        match run_to_end(self.connection, statement.text) {
            // The transaction still uses that database. Closing the connection detaches it.
            Err(error) if statement.has(0, &["DETACH"]) && error.to_string().ends_with("is locked") && is_last() => {
                Ok(())
            }
            outcome => outcome,
        }
    }

    fn begin_or_end(&mut self, statement: &ParsedStatement<'_>) -> Result<()> {
        // Reports a syntax error, such as a missing semicolon before the next statement.
        self.connection.prepare(statement.text)?;
        let replacement = match (statement.has(0, &["BEGIN"]), self.is_in_block) {
            (true, true) => return Err(invalid_sql("BEGIN follows another BEGIN without a COMMIT between them")),
            (false, false) => return Err(invalid_sql("it ends a transaction that the script has not begun")),
            (true, false) => "SAVEPOINT gristmill",
            (false, true) if statement.has(0, &["ROLLBACK"]) => "ROLLBACK TO gristmill; RELEASE gristmill",
            (false, true) => "RELEASE gristmill",
        };
        self.is_in_block = !self.is_in_block;
        self.connection.execute_batch(replacement)
    }

    /// Commits unless the script has introduced foreign key violations beyond those that existed `before`.
    fn commit(self, before: Option<Violations>) -> Result<()> {
        if self.is_in_block {
            return Err(invalid_sql("the script has a BEGIN without a COMMIT"));
        }
        if let Some(before) = before {
            let is_new = |(tables, count): &(_, i64)| before.get(tables).is_none_or(|old| old < count);
            if let Some(((table, parent), count)) = violations(self.connection)?.into_iter().find(is_new) {
                return Err(invalid_sql(format!(
                    "FOREIGN KEY constraint failed: the script leaves {count} row(s) of {table} without a parent in \
                    {parent}"
                )));
            }
        }
        self.connection.execute_batch("COMMIT")
    }
}

/// Returns whether any change follows a `PRAGMA foreign_keys = OFF`.
fn needs_foreign_keys_off(statements: &[ParsedStatement<'_>]) -> bool {
    let mut is_on = true;
    for statement in statements {
        is_on = Pragma::parse(statement).and_then(|pragma| pragma.foreign_keys()).unwrap_or(is_on);
        if !is_on && statement.has(0, &CHANGES) {
            return true;
        }
    }
    false
}

fn violations(connection: &Connection) -> Result<Violations> {
    let count = r#"SELECT "table", parent, count(*) FROM pragma_foreign_key_check GROUP BY 1, 2"#;
    connection.prepare(count)?.query_map([], |row| Ok(((row.get(0)?, row.get(1)?), row.get(2)?)))?.collect()
}

/// Returns whether the statement works only outside a transaction.
fn is_maintenance(statement: &ParsedStatement<'_>) -> bool {
    statement.has(0, &["VACUUM"]) || Pragma::parse(statement).is_some_and(|pragma| pragma.name == "wal_checkpoint")
}

fn maintain(connection: &Connection, statement: &ParsedStatement<'_>) -> Result<()> {
    if statement.has(1, &["INTO"]) || statement.has(2, &["INTO"]) {
        return Err(invalid_sql("use SqliteStorage::backup instead of VACUUM INTO"));
    }
    if statement.has(0, &["VACUUM"]) {
        return run_to_end(connection, statement.text);
    }
    let was_blocked: bool = connection.query_row(statement.text, [], |row| row.get(0))?;
    if was_blocked { Err(invalid_sql("another connection has blocked the checkpoint: try again")) } else { Ok(()) }
}
