//! Checks the [pragmas](https://sqlite.org/pragma.html) in a script. SQLite silently ignores unknown pragmas, and
//! several others inside a transaction. Here each one either takes effect or is reported.

use gristmill_messages::logging;
use rusqlite::types::Value;
use rusqlite::{Connection, OptionalExtension as _, Result};

use super::syntax::ParsedStatement;
use super::{invalid_sql, run_to_end};

/// Boolean connection settings that change the behaviour of statements, with their values on the backend's connections.
const SWITCHES: [(&str, bool); 11] = [
    ("case_sensitive_like", false),
    ("defer_foreign_keys", false),
    ("foreign_keys", true),
    ("ignore_check_constraints", false),
    ("legacy_alter_table", false),
    ("query_only", false),
    ("recursive_triggers", false),
    ("reverse_unordered_selects", false),
    ("secure_delete", false),
    ("trusted_schema", true),
    ("writable_schema", false),
];

/// Connection settings that affect only performance and resource use.
const TUNING: [&str; 14] = [
    "analysis_limit",
    "automatic_index",
    "busy_timeout",
    "cache_size",
    "cache_spill",
    "cell_size_check",
    "checkpoint_fullfsync",
    "fullfsync",
    "journal_size_limit",
    "max_page_count",
    "mmap_size",
    "temp_store",
    "threads",
    "wal_autocheckpoint",
];

/// Settings that the backend relies on, and that SQLite refuses to change in a transaction.
const REQUIRED: [&str; 2] = ["journal_mode", "synchronous"];

/// Settings that a script cannot change either, but on which neither results nor durability depend.
const IGNORED: [&str; 4] = ["auto_vacuum", "encoding", "locking_mode", "page_size"];

/// Settings that affect all connections in the process.
const GLOBAL: [&str; 4] = ["data_store_directory", "hard_heap_limit", "soft_heap_limit", "temp_store_directory"];

/// `PRAGMA schema.name = value` or `PRAGMA schema.name(value)`. Name and value are in lower case, without quotes.
pub(super) struct Pragma<'a> {
    pub(super) name: String,
    schema: &'a str,
    value: Option<String>,
    text: &'a str,
}

impl<'a> Pragma<'a> {
    pub(super) fn parse(statement: &ParsedStatement<'a>) -> Option<Self> {
        let (schema, name, rest) = match statement.head.as_slice() {
            _ if !statement.has(0, &["PRAGMA"]) => return None,
            [_, schema, ".", name, rest @ ..] => (*schema, name, rest),
            [_, name, rest @ ..] => ("main", name, rest),
            _ => return None,
        };
        let plain = |token: &&str| token.trim_matches(['\'', '"', '`', '[', ']']).to_ascii_lowercase();
        Some(Self { name: plain(name), schema, value: rest.get(1).map(plain), text: statement.text })
    }

    /// Returns the new setting if this pragma turns foreign keys on or off.
    pub(super) fn foreign_keys(&self) -> Option<bool> {
        self.switch().filter(|_| self.name == "foreign_keys")
    }

    /// Executes the pragma. `is_last` is true if only pragmas follow it in the script.
    pub(super) fn execute(&self, connection: &Connection, is_last: bool) -> Result<()> {
        let name = self.name.as_str();
        if !connection.prepare_cached("SELECT * FROM pragma_pragma_list WHERE name = ?1")?.exists([name])? {
            return Err(invalid_sql(format!("SQLite has no PRAGMA {name}")));
        }
        match (name, &self.value) {
            ("foreign_key_check", _) => return self.check_foreign_keys(connection),
            ("integrity_check" | "quick_check", _) => return self.check_integrity(connection),
            (_, None) => {}
            (_, Some(value)) if REQUIRED.contains(&name) || IGNORED.contains(&name) => {
                return self.compare(connection, value);
            }
            _ if GLOBAL.contains(&name) => logging::warn!("PRAGMA {name} affects all connections of the process"),
            _ if TUNING.contains(&name) => logging::warn!("PRAGMA {name} applies only to the script that contains it"),
            _ => self.check_switch(is_last)?,
        }
        run_to_end(connection, self.text)
    }

    fn switch(&self) -> Option<bool> {
        match (self.name.as_str(), self.value.as_deref()?) {
            (_, "on" | "yes" | "true") | ("secure_delete", "fast") => Some(true),
            (_, "off" | "no" | "false") | ("writable_schema", "reset") => Some(false),
            (_, number) => number.parse::<u8>().ok().map(|number| number != 0),
        }
    }

    fn check_switch(&self, is_last: bool) -> Result<()> {
        let Some((name, default)) = SWITCHES.iter().find(|(name, _)| *name == self.name) else { return Ok(()) };
        match self.switch() {
            // SQLite would treat any other word as OFF.
            None => Err(invalid_sql(format!("PRAGMA {name} must be ON or OFF"))),
            Some(setting) if is_last && setting != *default => Err(invalid_sql(format!(
                "PRAGMA {name} lasts only until the end of its script: put the statements that need it after it"
            ))),
            Some(_) => Ok(()),
        }
    }

    /// Reports a setting that does not already have this value.
    fn compare(&self, connection: &Connection, value: &str) -> Result<()> {
        let Self { name, schema, .. } = self;
        let current = match connection.query_row(&format!("PRAGMA {schema}.{name}"), [], |row| row.get(0))? {
            Value::Text(text) => text.to_ascii_lowercase(),
            Value::Integer(number) => number.to_string(),
            other => format!("{other:?}"),
        };
        let value = match (name.as_str(), value) {
            ("auto_vacuum", "none") => "0",
            ("auto_vacuum", "full") => "1",
            ("auto_vacuum", "incremental") | ("synchronous", "full") => "2",
            ("encoding", "utf8") => "utf-8",
            // The in-memory database of the test kit accepts the scripts of a file.
            ("journal_mode", "wal") if *schema == "main" && current == "memory" => "memory",
            _ => value,
        };
        if value == current {
            return Ok(());
        }
        let problem = format!("PRAGMA {name} is {current}, and a script cannot change it: remove the statement");
        if REQUIRED.contains(&name.as_str()) {
            return Err(invalid_sql(problem));
        }
        logging::warn!("{problem}");
        Ok(())
    }

    fn check_foreign_keys(&self, connection: &Connection) -> Result<()> {
        let tables = connection.query_row(self.text, [], |row| Ok((row.get(0)?, row.get(2)?))).optional()?;
        let Some((table, parent)): Option<(String, String)> = tables else { return Ok(()) };
        Err(invalid_sql(format!("FOREIGN KEY constraint failed: a row of {table} has no parent in {parent}")))
    }

    fn check_integrity(&self, connection: &Connection) -> Result<()> {
        let result: String = connection.query_row(self.text, [], |row| row.get(0))?;
        if result == "ok" { Ok(()) } else { Err(invalid_sql(format!("PRAGMA {} has failed: {result}", self.name))) }
    }
}
