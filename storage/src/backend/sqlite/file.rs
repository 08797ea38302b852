//! Opens, creates and backs up the file of a [`SqliteStorage`](super::SqliteStorage).

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use rusqlite::{Connection, Error, ErrorCode, Result};

use super::failed;
use crate::backend::file_ops;
use crate::error::StorageError;

/// The format version of the tables below. A program rejects files with a newer format.
const FORMAT: i64 = 1;

/// How long to wait for another process to finish creating or indexing the file.
const CREATE_TIMEOUT: Duration = Duration::from_secs(60);

/// How often a connection polls for another one's lock, which takes at least 5 s.
const MAX_LOCK_POLLS: i32 = 25_000;

/// The size above which the write-ahead log is restarted and truncated: four times that of an automatic checkpoint.
pub(super) const MAX_WAL_SIZE: u64 = 16 << 20;

pub(super) const CREATE: &str = "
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

/// Opens or creates the file.
pub(super) fn open(path: &Path) -> Result<Connection, StorageError> {
    if let Some(folder) = path.parent()
        && !folder.is_dir()
    {
        return Err(failed(format_args!("{}: create the folder first", path.display())));
    }
    let opened = connect(path).and_then(|connection| Ok((format(&connection)?, connection)));
    match opened.map_err(|error| failed(describe_error(path, &error)))? {
        (FORMAT, connection) => Ok(connection),
        (newer, _) => Err(failed(format_args!(
            "{} has format {newer}, but this program knows only {FORMAT}: update the program",
            path.display()
        ))),
    }
}

pub(super) fn connect(path: &Path) -> Result<Connection> {
    let mut connection = Connection::open(path)?;
    connection.busy_handler(Some(poll_lock::<MAX_LOCK_POLLS>))?;
    let began = Instant::now();
    // SQLite does not call its busy handler here while another process is creating the file.
    while let Err(error) = connection.execute_batch("PRAGMA journal_mode = WAL") {
        if !is_locked(&error) || began.elapsed() > CREATE_TIMEOUT {
            return Err(error);
        }
        sleep(Duration::from_millis(1));
    }
    // On macOS, a sync without `fullfsync` may leave the data in the drive's volatile cache.
    connection.execute_batch("PRAGMA synchronous = FULL; PRAGMA fullfsync = ON; PRAGMA foreign_keys = ON")?;
    connection.pragma_update(None, "journal_size_limit", MAX_WAL_SIZE.cast_signed())?;
    // Leave room for the application's statements.
    connection.set_prepared_statement_cache_capacity(128);
    Ok(connection)
}

/// Returns the format version, after creating the tables if they are missing.
fn format(connection: &Connection) -> Result<i64> {
    let exist = "SELECT EXISTS (SELECT * FROM sqlite_schema WHERE name = 'gristmill_numbers')";
    let exist = || connection.query_row(exist, [], |row| row.get::<_, bool>(0));
    if !exist()? {
        connection.execute_batch("BEGIN IMMEDIATE")?;
        // Another process may have created them in the meantime.
        if !exist()? {
            connection.execute_batch(CREATE)?;
        }
        connection.execute_batch("COMMIT")?;
    }
    connection.query_row("SELECT value FROM gristmill_numbers WHERE name = 'format'", [], |row| row.get(0))
}

/// A busy handler that polls at a short, fixed interval. SQLite's default backoff can starve a process for seconds.
pub(super) fn poll_lock<const TRIES: i32>(tries: i32) -> bool {
    sleep(Duration::from_micros(200));
    tries < TRIES
}

/// Begins a write transaction. Busy members release the lock only for an instant, so this waits as long as they commit.
pub(super) fn begin_write(connection: &Connection) -> Result<()> {
    let data_version = || connection.query_row("PRAGMA data_version", [], |row| row.get::<_, i64>(0));
    loop {
        let before = data_version()?;
        match connection.execute_batch("BEGIN IMMEDIATE") {
            Err(error) if is_locked(&error) && data_version()? != before => {}
            begun => return begun,
        }
    }
}

/// Returns whether another connection holds the write lock.
pub(super) fn is_locked(error: &Error) -> bool {
    error.sqlite_error_code() == Some(ErrorCode::DatabaseBusy)
}

/// Formats an error with the path, SQLite's extended result code and a remedy.
pub(super) fn describe_error(path: &Path, error: &Error) -> String {
    let advice = match error.sqlite_error_code() {
        Some(ErrorCode::DatabaseBusy) => "another program has locked the file: end its transaction",
        Some(ErrorCode::DiskFull) => "free some space",
        Some(ErrorCode::ReadOnly | ErrorCode::CannotOpen | ErrorCode::PermissionDenied) => {
            "this process needs to read and write the file, and to create others in its folder"
        }
        Some(ErrorCode::NotADatabase) => "this is not a SQLite database: use another file",
        Some(ErrorCode::DatabaseCorrupt) => {
            "the file is damaged. To copy a file that is in use, call SqliteStorage::backup"
        }
        _ => "",
    };
    let code = extended_code(error).map(|code| format!(" ({code})")).unwrap_or_default();
    format!("{}: {error}{code}{}{advice}", path.display(), if advice.is_empty() { "" } else { "; " })
}

/// Returns the [extended result code](https://sqlite.org/rescode.html), whose type depends on the version of rusqlite.
pub(super) fn extended_code(error: &Error) -> Option<i32> {
    error.sqlite_error().map(|error| error.extended_code.into())
}

/// Writes a snapshot to a new file.
pub(super) fn copy(from: &Path, to: &Path) -> Result<(), StorageError> {
    file_ops::create_backup(from, to, |empty| {
        let name = empty.to_str().ok_or_else(|| failed(format_args!("{}: the path must be UTF-8", to.display())))?;
        let copied = connect(from).and_then(|connection| connection.execute("VACUUM INTO ?1", [name]));
        copied.map(drop).map_err(|error| failed(describe_error(from, &error)))
    })
}
