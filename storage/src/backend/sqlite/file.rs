//! The file of a [`SqliteStorage`](super::SqliteStorage): opened, created, and copied.

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use rusqlite::{Connection, Error, ErrorCode, Result};

use super::failed;
use crate::backend::files;
use crate::error::StorageError;

/// Of the tables below. Programs that know only older ones refuse the file.
const FORMAT: i64 = 1;

/// How long a process waits at most until another one has created the file.
const CREATING: Duration = Duration::from_secs(5);

const CREATE: &str = "
    CREATE TABLE gristmill_state (
        kind TEXT NOT NULL,
        identity TEXT NOT NULL,
        version INTEGER NOT NULL,
        schema INTEGER NOT NULL,
        data BLOB NOT NULL,
        PRIMARY KEY (kind, identity)
    );
    CREATE TABLE gristmill_reminders (
        kind TEXT NOT NULL,
        identity TEXT NOT NULL,
        method TEXT NOT NULL,
        version INTEGER NOT NULL,
        due INTEGER NOT NULL,
        period INTEGER NOT NULL,
        taken_until INTEGER NOT NULL,
        PRIMARY KEY (kind, identity, method)
    );
    CREATE INDEX gristmill_reminders_due ON gristmill_reminders (taken_until);
    CREATE TABLE gristmill_rows (key BLOB PRIMARY KEY, value BLOB NOT NULL) WITHOUT ROWID;
    CREATE TABLE gristmill_numbers (name TEXT PRIMARY KEY, value INTEGER NOT NULL) WITHOUT ROWID;
    INSERT INTO gristmill_numbers VALUES ('format', 1), ('appended', 0)";

/// Opens the file, or creates it.
pub(super) fn open(path: &Path) -> Result<Connection, StorageError> {
    if let Some(folder) = path.parent()
        && !folder.is_dir()
    {
        return Err(failed(format_args!("{}: create the folder first", path.display())));
    }
    let opened = connect(path).and_then(|connection| Ok((format(&connection)?, connection)));
    match opened.map_err(|error| failed(told(path, &error)))? {
        (FORMAT, connection) => Ok(connection),
        (newer, _) => Err(failed(format_args!(
            "{} has format {newer}, but this program knows only {FORMAT}: update the program",
            path.display()
        ))),
    }
}

pub(super) fn connect(path: &Path) -> Result<Connection> {
    let (connection, began) = (Connection::open(path)?, Instant::now());
    // SQLite itself does not wait here for another process that creates the file.
    while let Err(error) = connection.execute_batch("PRAGMA journal_mode = WAL") {
        if !is_locked(&error) || began.elapsed() > CREATING {
            return Err(error);
        }
        sleep(Duration::from_millis(1));
    }
    // `fullfsync` is for macOS, where the disk may keep in its own memory what was written otherwise.
    connection.execute_batch("PRAGMA synchronous = FULL; PRAGMA fullfsync = ON; PRAGMA foreign_keys = ON")?;
    // Room for the statements of the user.
    connection.set_prepared_statement_cache_capacity(128);
    Ok(connection)
}

/// The format of the tables, which are created if there are none.
fn format(connection: &Connection) -> Result<i64> {
    let exist = "SELECT EXISTS (SELECT * FROM sqlite_schema WHERE name = 'gristmill_numbers')";
    let exist = || connection.query_row(exist, [], |row| row.get::<_, bool>(0));
    if !exist()? {
        connection.execute_batch("BEGIN IMMEDIATE")?;
        // Another process may have been quicker.
        if !exist()? {
            connection.execute_batch(CREATE)?;
        }
        connection.execute_batch("COMMIT")?;
    }
    connection.query_row("SELECT value FROM gristmill_numbers WHERE name = 'format'", [], |row| row.get(0))
}

/// Whether another program holds up all that write.
pub(super) fn is_locked(error: &Error) -> bool {
    error.sqlite_error_code() == Some(ErrorCode::DatabaseBusy)
}

/// What has happened to this file, with the number that SQLite has for it, and what to do about it.
pub(super) fn told(path: &Path, error: &Error) -> String {
    let advice = match error.sqlite_error_code() {
        Some(ErrorCode::DatabaseBusy) => "another program has locked the file: end its transaction",
        Some(ErrorCode::DiskFull) => "free some space",
        Some(ErrorCode::ReadOnly | ErrorCode::CannotOpen | ErrorCode::PermissionDenied) => {
            "this process needs to read and write the file, and to create others in its folder"
        }
        Some(ErrorCode::NotADatabase) => "this is no file of SQLite: use another one",
        Some(ErrorCode::DatabaseCorrupt) => {
            "the file is damaged. Copies of a file in use are made with SqliteStorage::backup"
        }
        _ => "",
    };
    let code = extended_code(error).map(|code| format!(" ({code})")).unwrap_or_default();
    format!("{}: {error}{code}{}{advice}", path.display(), if advice.is_empty() { "" } else { "; " })
}

/// The [extended result code](https://sqlite.org/rescode.html), whose type depends on the version of rusqlite.
pub(super) fn extended_code(error: &Error) -> Option<i32> {
    error.sqlite_error().map(|error| error.extended_code.into())
}

/// Copies what is stored now to a new file.
pub(super) fn copy(from: &Path, to: &Path) -> Result<(), StorageError> {
    files::create_backup(from, to, |empty| {
        let name = empty.to_str().ok_or_else(|| failed(format_args!("{}: the path must be UTF-8", to.display())))?;
        let copied = connect(from).and_then(|connection| connection.execute("VACUUM INTO ?1", [name]));
        copied.map(drop).map_err(|error| failed(told(from, &error)))
    })
}
