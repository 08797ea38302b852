//! Opens the file of a [`RedbStorage`](super::RedbStorage), reopens it after a failure, and backs it up.

use std::fmt::Display;
use std::fs::{self, OpenOptions};
use std::ops::Bound;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use arc_swap::ArcSwap;
use redb::backends::FileBackend;
use redb::{Builder, ConcurrencyMode, Database, ReadableDatabase, ReadableTable, StorageBackend as _};

use super::{DUE, REMINDERS, STATE, Tables};
use crate::backend::file_ops;
use crate::error::StorageError;

/// redb locks this byte, far beyond the end of the file, while a process has the file open.
const IN_USE_LOCK: Bound<u64> = Bound::Included((1 << 62) + 1);

/// A process locks this byte while it opens the file, so that others wait for the result of its integrity check.
const OPENING_LOCK: Bound<u64> = Bound::Included((1 << 62) - 1);

#[derive(Debug)]
pub(super) struct RedbFile {
    path: PathBuf,
    cache: usize,
    database: ArcSwap<Database>,
}

pub(super) fn failed(error: impl Display) -> StorageError {
    StorageError::Failed(error.to_string())
}

impl RedbFile {
    /// Opens or creates the file, with a cache of `cache` bytes.
    pub(super) fn open(path: PathBuf, cache: usize) -> Result<Self, StorageError> {
        let opened = catch_panic(|| {
            if !path.exists() {
                // Another process may create it first.
                create(&path, cache).or_else(|error| if path.exists() { Ok(()) } else { Err(error) })?;
            }
            // While the file was closed, another program may have replaced it with a corrupt copy. A file in use was
            // checked by the first process that opened it, and another check would block all writers.
            let locks = FileBackend::new(OpenOptions::new().read(true).write(true).open(&path)?);
            locks.lock_range(OPENING_LOCK, OPENING_LOCK)?;
            let in_use = locks.query_lock_range(IN_USE_LOCK, IN_USE_LOCK)?;
            let database = settings(cache).set_check_integrity_on_open(!in_use).create(&path)?;
            let transaction = database.begin_write()?;
            Tables::open(&transaction)?;
            transaction.commit()?;
            Ok(database)
        });
        let database = opened.map_err(|error| {
            failed(format_args!("{}: {error}. To copy a file that is in use, call RedbStorage::backup", path.display()))
        })?;
        Ok(Self { path, cache, database: ArcSwap::from_pointee(database) })
    }

    /// Runs `action`, and reopens the file if it fails: after an error such as a full disk, redb rejects all
    /// operations.
    pub(super) fn with<T>(&self, action: impl FnOnce(&Database) -> Result<T, redb::Error>) -> Result<T, StorageError> {
        catch_panic(|| action(&self.database.load())).map_err(|error| {
            if let Ok(database) = catch_panic(|| Ok(settings(self.cache).open(&self.path)?)) {
                self.database.store(Arc::new(database));
            }
            failed(error)
        })
    }

    /// Writes a snapshot to a new file.
    pub(super) fn copy(&self, to: &Path) -> Result<(), StorageError> {
        file_ops::create_backup(&self.path, to, |empty| self.copy_tables(empty))
    }

    fn copy_tables(&self, to: &Path) -> Result<(), StorageError> {
        self.with(|database| {
            let now = database.begin_read()?;
            initialize(to, self.cache, |copy| {
                for record in now.open_table(STATE)?.iter()? {
                    let (key, value) = record?;
                    copy.state.insert(key.value(), value.value())?;
                }
                for reminder in now.open_table(REMINDERS)?.iter()? {
                    let (key, value) = reminder?;
                    copy.reminders.insert(key.value(), value.value())?;
                }
                for due in now.open_table(DUE)?.iter()? {
                    copy.due.insert(due?.0.value(), ())?;
                }
                Ok(())
            })
        })
    }
}

fn settings(cache: usize) -> Builder {
    let mut builder = Builder::new();
    builder.set_concurrency_mode(ConcurrencyMode::MultiWriter).set_cache_size(cache);
    builder
}

/// Converts a panic to an error, because redb may panic on a corrupt file.
fn catch_panic<T>(action: impl FnOnce() -> Result<T, redb::Error>) -> Result<T, String> {
    match catch_unwind(AssertUnwindSafe(action)) {
        Ok(done) => done.map_err(|error| error.to_string()),
        Err(_) => Err("the file is damaged".into()),
    }
}

/// Creates the file under a temporary name first, because redb cannot open a partially created file.
fn create(path: &Path, cache: usize) -> Result<(), redb::Error> {
    let new = file_ops::temporary_name(path);
    let named = initialize(&new, cache, |_| Ok(())).and_then(|()| Ok(fs::hard_link(&new, path)?));
    drop(fs::remove_file(&new));
    named
}

/// Initializes a database in an empty or missing file.
fn initialize(
    path: &Path,
    cache: usize,
    fill: impl FnOnce(&mut Tables<'_>) -> Result<(), redb::Error>,
) -> Result<(), redb::Error> {
    let database = settings(cache).create(path)?;
    let transaction = database.begin_write()?;
    fill(&mut Tables::open(&transaction)?)?;
    Ok(transaction.commit()?)
}
