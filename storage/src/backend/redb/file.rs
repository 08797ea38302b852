//! The file of a [`RedbStorage`](super::RedbStorage): opened, opened again after a failure, and copied.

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
use crate::backend::files;
use crate::error::StorageError;

/// redb locks this byte, far behind the end of the file, for as long as a process has the file open.
const IN_USE: Bound<u64> = Bound::Included((1 << 62) + 1);

/// Locked by a process that opens the file. The next one waits until it is known whether the file is whole.
const OPENING: Bound<u64> = Bound::Included((1 << 62) - 1);

#[derive(Debug)]
pub(super) struct File {
    path: PathBuf,
    cache: usize,
    database: ArcSwap<Database>,
}

pub(super) fn failed(error: impl Display) -> StorageError {
    StorageError::Failed(error.to_string())
}

impl File {
    /// Opens it, or creates it, with a cache of so many bytes.
    pub(super) fn open(path: PathBuf, cache: usize) -> Result<Self, StorageError> {
        let opened = careful(|| {
            if !path.exists() {
                // Another process may be quicker.
                create(&path, cache).or_else(|error| if path.exists() { Ok(()) } else { Err(error) })?;
            }
            // While no process had it open, another program may have put a damaged copy in its place. A file in use was
            // checked by the first process, and to do it again would hold up all that save.
            let locks = FileBackend::new(OpenOptions::new().read(true).write(true).open(&path)?);
            locks.lock_range(OPENING, OPENING)?;
            let in_use = locks.query_lock_range(IN_USE, IN_USE)?;
            let database = settings(cache).set_check_integrity_on_open(!in_use).create(&path)?;
            let transaction = database.begin_write()?;
            Tables::open(&transaction)?;
            transaction.commit()?;
            Ok(database)
        });
        let database = opened.map_err(|error| {
            failed(format_args!(
                "{}: {error}. Copies of a file in use are made with RedbStorage::backup",
                path.display()
            ))
        })?;
        Ok(Self { path, cache, database: ArcSwap::from_pointee(database) })
    }

    /// After an error, such as a full disk, redb refuses everything until the file is opened again.
    pub(super) fn with<T>(&self, act: impl FnOnce(&Database) -> Result<T, redb::Error>) -> Result<T, StorageError> {
        careful(|| act(&self.database.load())).map_err(|error| {
            if let Ok(database) = careful(|| Ok(settings(self.cache).open(&self.path)?)) {
                self.database.store(Arc::new(database));
            }
            failed(error)
        })
    }

    /// Copies what is in it now to a new file.
    pub(super) fn copy(&self, to: &Path) -> Result<(), StorageError> {
        files::create_backup(&self.path, to, |empty| self.copy_tables(empty))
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

/// redb may panic when a file is damaged.
fn careful<T>(act: impl FnOnce() -> Result<T, redb::Error>) -> Result<T, String> {
    match catch_unwind(AssertUnwindSafe(act)) {
        Ok(done) => done.map_err(|error| error.to_string()),
        Err(_) => Err("the file is damaged".into()),
    }
}

/// Creates a file under another name first: redb cannot open one whose creation was cut short.
fn create(path: &Path, cache: usize) -> Result<(), redb::Error> {
    let new = files::temporary_name(path);
    let named = initialize(&new, cache, |_| Ok(())).and_then(|()| Ok(fs::hard_link(&new, path)?));
    drop(fs::remove_file(&new));
    named
}

/// Makes a database of a file that is empty or missing.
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
