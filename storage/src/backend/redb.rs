//! The legacy redb backend, which stores state and reminders in a file.

mod file;

use std::collections::BTreeSet;
use std::iter::once;
use std::path::PathBuf;
use std::sync::{Arc, mpsc};
use std::thread;

use gristmill_messages::ClusterIdentity;
use redb::{Database, ReadableDatabase, ReadableTable, Table, TableDefinition, WriteTransaction};
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;

use self::file::{RedbFile, failed};
use crate::backend::file_ops;
use crate::commit::Record;
use crate::error::StorageError;
use crate::grain_storage::{GrainStorage, StorageFuture};
use crate::reminder::Reminder;

/// Maps kind and identity to version, schema version and data.
const STATE: TableDefinition<'_, (&str, &str), (u64, u32, &[u8])> = TableDefinition::new("state");

const REMINDERS: TableDefinition<'_, ReminderKey, ReminderValue> = TableDefinition::new("reminders");

/// Kind, identity and method.
type ReminderKey = (&'static str, &'static str, &'static str);

/// A reminder's version, due time and period, and the time from which it can be leased.
type ReminderValue = (u64, u64, u64, u64);

/// An index of the reminders, keyed by the time from which they can be leased, kind, identity and method.
const DUE: TableDefinition<'_, (u64, &str, &str, &str), ()> = TableDefinition::new("due");

/// The maximum number of operations in one transaction.
const MAX_BATCH: usize = 1_000;

/// A legacy storage backend that keeps state and reminders in a local [redb](https://docs.rs/redb) file.
///
/// It does not support transactions, durable calls, collections, indexes or SQL, and gets no new features. Use
/// `SqliteStorage` in new programs, and migrate with [`copy_storage`](crate::copy_storage).
///
/// All members on one machine may open the same file. Members on several machines need a database server. A save waits
/// for a disk sync. Concurrent saves and loads share one redb transaction. A process that is suspended while it writes
/// blocks the others until it resumes or exits.
#[derive(Debug, Clone)]
pub struct RedbStorage {
    file: Arc<RedbFile>,
    changes: mpsc::Sender<Box<dyn RedbOperation>>,
}

/// A builder for a [`RedbStorage`], returned by [`RedbStorage::builder`].
#[derive(Debug, Clone)]
pub struct RedbBuilder {
    path: PathBuf,
    cache: usize,
}

/// A transaction in which all operations only read is aborted instead of committed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    Read,
    Write,
}

struct Tables<'a> {
    state: Table<'a, (&'static str, &'static str), (u64, u32, &'static [u8])>,
    reminders: Table<'a, ReminderKey, ReminderValue>,
    due: Table<'a, (u64, &'static str, &'static str, &'static str), ()>,
}

/// One operation in a batched transaction.
trait RedbOperation: Send {
    fn run(&mut self, tables: &mut Tables<'_>) -> Result<(), redb::Error>;

    fn is_read_only(&self) -> bool;

    /// Sends the result to the caller.
    fn reply(self: Box<Self>, committed: Result<(), StorageError>);
}

struct PendingOperation<F, T> {
    change: F,
    access: Access,
    outcome: Result<T, StorageError>,
    caller: oneshot::Sender<Result<T, StorageError>>,
}

impl<F, T: Send> RedbOperation for PendingOperation<F, T>
where
    F: FnMut(&mut Tables<'_>) -> Result<Result<T, StorageError>, redb::Error> + Send,
{
    fn run(&mut self, tables: &mut Tables<'_>) -> Result<(), redb::Error> {
        self.outcome = (self.change)(tables)?;
        Ok(())
    }

    fn is_read_only(&self) -> bool {
        self.access == Access::Read
    }

    fn reply(self: Box<Self>, committed: Result<(), StorageError>) {
        // Fails if the grain has stopped waiting.
        drop(self.caller.send(committed.and(self.outcome)));
    }
}

impl RedbStorage {
    /// Opens or creates the file. Unless another process has it open, the whole file is read and verified.
    ///
    /// # Errors
    /// Fails if the file cannot be opened, is not a redb database, or is corrupt. `:memory:` and URIs are rejected.
    pub fn open(path: impl Into<PathBuf>) -> Result<Self, StorageError> {
        Self::builder(path).open()
    }

    /// Returns a builder for opening the file with custom settings.
    #[must_use]
    pub fn builder(path: impl Into<PathBuf>) -> RedbBuilder {
        RedbBuilder { path: path.into(), cache: 64 << 20 }
    }

    /// Writes a consistent snapshot to a new file with the same permissions. Members keep running during the backup,
    /// and the new file can be opened like the original.
    ///
    /// A copy that another program makes of a file in use may be corrupt, because the file can change while it is read.
    ///
    /// # Errors
    /// Fails if `path` already exists or cannot be written.
    pub async fn backup(&self, path: impl Into<PathBuf>) -> Result<(), StorageError> {
        // Only a write transaction sees what another process saved just before it was killed.
        self.run(Access::Write, |_| Ok(Ok(()))).await?;
        let file = Arc::clone(&self.file);
        let path = file_ops::resolve(&path.into())?;
        spawn_blocking(move || file.copy(&path)).await.map_err(failed)?
    }

    async fn run<T: Send + 'static>(
        &self,
        access: Access,
        change: impl FnMut(&mut Tables<'_>) -> Result<Result<T, StorageError>, redb::Error> + Send + 'static,
    ) -> Result<T, StorageError> {
        let (caller, outcome) = oneshot::channel();
        let not_run = Err(failed("the transaction ended before this operation ran"));
        let operation = PendingOperation { change, access, outcome: not_run, caller };
        self.changes.send(Box::new(operation)).map_err(failed)?;
        outcome.await.map_err(failed)?
    }
}

impl RedbBuilder {
    /// Sets the maximum size of this process's page cache, in bytes. The default is 64 MiB. With a larger cache, more
    /// grains load their state without a disk read.
    #[must_use]
    pub fn cache(mut self, bytes: usize) -> Self {
        self.cache = bytes;
        self
    }

    /// Opens or creates the file.
    ///
    /// # Errors
    /// Fails if the file cannot be opened, is not a redb database, or is corrupt. `:memory:` and URIs are rejected.
    pub fn open(self) -> Result<RedbStorage, StorageError> {
        let file = Arc::new(RedbFile::open(file_ops::resolve(&self.path)?, self.cache)?);
        let (changes, waiting) = mpsc::channel();
        let written = Arc::clone(&file);
        // The thread exits when the last handle is dropped.
        thread::Builder::new()
            .name("gristmill-redb".into())
            .spawn(move || write(&written, &waiting))
            .map_err(failed)?;
        Ok(RedbStorage { file, changes })
    }
}

fn write(file: &RedbFile, waiting: &mpsc::Receiver<Box<dyn RedbOperation>>) {
    while let Ok(first) = waiting.recv() {
        let mut changes: Vec<_> = once(first).chain(waiting.try_iter()).take(MAX_BATCH).collect();
        let committed = file.with(|database| commit(database, &mut changes));
        for change in changes {
            change.reply(committed.clone());
        }
    }
}

/// Runs all operations in one transaction.
fn commit(database: &Database, changes: &mut [Box<dyn RedbOperation>]) -> Result<(), redb::Error> {
    let transaction = database.begin_write()?;
    let mut tables = Tables::open(&transaction)?;
    for change in &mut *changes {
        change.run(&mut tables)?;
    }
    drop(tables);
    let is_read_only = changes.iter().all(|change| change.is_read_only());
    if is_read_only { Ok(transaction.abort()?) } else { Ok(transaction.commit()?) }
}

impl<'a> Tables<'a> {
    fn open(transaction: &'a WriteTransaction) -> Result<Self, redb::Error> {
        Ok(Self {
            state: transaction.open_table(STATE)?,
            reminders: transaction.open_table(REMINDERS)?,
            due: transaction.open_table(DUE)?,
        })
    }

    /// Writes a reminder with the time from which it can be leased, or removes it.
    fn put(
        &mut self,
        ClusterIdentity { kind, identity }: &ClusterIdentity,
        method: &str,
        new: Option<(&Reminder, u64)>,
    ) -> Result<(), redb::Error> {
        let key = (kind.as_str(), identity.as_str(), method);
        let old = match new {
            Some((reminder, from)) => {
                self.due.insert((from, key.0, key.1, key.2), ())?;
                self.reminders.insert(key, (reminder.version, reminder.due, reminder.period, from))?
            }
            None => self.reminders.remove(key)?,
        };
        let old = old.map(|old| old.value().3).filter(|old| new.is_none_or(|(_, from)| from != *old));
        if let Some(from) = old {
            self.due.remove((from, key.0, key.1, key.2))?;
        }
        Ok(())
    }

    /// Returns the reminders that are due, and withholds them until `again`.
    fn lease_due(
        &mut self,
        now: u64,
        again: u64,
        limit: usize,
    ) -> Result<Vec<(ClusterIdentity, Reminder)>, redb::Error> {
        let mut leased = Vec::new();
        for due in self.due.range(..due_bound(now))?.take(limit) {
            let (key, _) = due?;
            let (_, kind, identity, method) = key.value();
            if let Some(stored) = self.reminders.get((kind, identity, method))? {
                let (version, due, period, _) = stored.value();
                let reminder = Reminder { method: method.into(), due, period, version };
                leased.push((ClusterIdentity::new(kind, identity), reminder));
            }
        }
        for (grain, reminder) in &leased {
            self.put(grain, &reminder.method, Some((reminder, again)))?;
        }
        Ok(leased)
    }
}

impl GrainStorage for RedbStorage {
    fn load<'a>(&'a self, grain: &'a ClusterIdentity) -> StorageFuture<'a, Option<Record>> {
        let grain = grain.clone();
        // Only a write transaction sees what another process saved just before it was killed.
        Box::pin(self.run(Access::Read, move |Tables { state, .. }| {
            let record = state.get((grain.kind.as_str(), grain.identity.as_str()))?;
            Ok(Ok(record.map(|record| {
                let (version, schema, data) = record.value();
                Record { version, schema, data: data.to_vec().into() }
            })))
        }))
    }

    fn replace<'a>(
        &'a self,
        grain: &'a ClusterIdentity,
        old: Option<u64>,
        new: Option<Record>,
    ) -> StorageFuture<'a, ()> {
        let grain = grain.clone();
        Box::pin(self.run(Access::Write, move |Tables { state, .. }| {
            let key = (grain.kind.as_str(), grain.identity.as_str());
            if state.get(key)?.map(|record| record.value().0) != old {
                return Ok(Err(StorageError::StaleWriter));
            }
            match &new {
                Some(Record { version, schema, data }) => state.insert(key, (*version, *schema, &**data))?,
                None => state.remove(key)?,
            };
            Ok(Ok(()))
        }))
    }

    fn reminders<'a>(&'a self, grain: &'a ClusterIdentity) -> StorageFuture<'a, Vec<Reminder>> {
        let ClusterIdentity { kind, identity } = grain.clone();
        Box::pin(self.run(Access::Read, move |Tables { reminders, .. }| {
            let mut matching = Vec::new();
            for stored in reminders.range((kind.as_str(), identity.as_str(), "")..)? {
                let (key, value) = stored?;
                let (other_kind, other, method) = key.value();
                let (version, due, period, _) = value.value();
                if (other_kind, other) != (&*kind, &*identity) {
                    break;
                }
                matching.push(Reminder { method: method.into(), due, period, version });
            }
            Ok(Ok(matching))
        }))
    }

    fn replace_reminder<'a>(
        &'a self,
        grain: &'a ClusterIdentity,
        method: &'a str,
        old: Option<u64>,
        new: Option<Reminder>,
    ) -> StorageFuture<'a, ()> {
        let grain = grain.clone();
        let method = method.to_owned();
        Box::pin(self.run(Access::Write, move |tables| {
            let stored = tables.reminders.get((grain.kind.as_str(), grain.identity.as_str(), method.as_str()))?;
            if stored.map(|stored| stored.value().0) != old {
                return Ok(Err(StorageError::StaleWriter));
            }
            tables.put(&grain, &method, new.as_ref().map(|new| (new, new.due)))?;
            Ok(Ok(()))
        }))
    }

    fn due_reminders(&self, now: u64, again: u64, limit: usize) -> StorageFuture<'_, Vec<(ClusterIdentity, Reminder)>> {
        Box::pin(async move {
            // Usually nothing is due, and a read is much cheaper than a write transaction.
            let file = Arc::clone(&self.file);
            let any_due = move |database: &Database| {
                Ok(database.begin_read()?.open_table(DUE)?.range(..due_bound(now))?.next().is_some())
            };
            if !spawn_blocking(move || file.with(any_due)).await.map_err(failed)?? {
                return Ok(Vec::new());
            }
            self.run(Access::Write, move |tables| tables.lease_due(now, again, limit).map(Ok)).await
        })
    }

    fn stored_kinds(&self) -> StorageFuture<'_, BTreeSet<String>> {
        Box::pin(self.run(Access::Read, |Tables { state, reminders, .. }| {
            let mut kinds = BTreeSet::new();
            loop {
                // Kinds contain no NUL character, so this one sorts immediately after the previous kind.
                let start = kinds.last().map(|last| format!("{last}\0")).unwrap_or_default();
                let record = state.range((start.as_str(), "")..)?.next().transpose()?;
                let reminder = reminders.range((start.as_str(), "", "")..)?.next().transpose()?;
                let of_record = record.map(|(key, _)| key.value().0.to_owned());
                let of_reminder = reminder.map(|(key, _)| key.value().0.to_owned());
                let Some(next) = of_record.into_iter().chain(of_reminder).min() else { return Ok(Ok(kinds)) };
                kinds.insert(next);
            }
        }))
    }

    fn grains<'a>(
        &'a self,
        after: Option<&'a ClusterIdentity>,
        limit: usize,
    ) -> StorageFuture<'a, Vec<ClusterIdentity>> {
        // Names contain no NUL character, so this key sorts immediately after the previous name.
        let start = after.map(|grain| (grain.kind.clone(), format!("{}\0", grain.identity))).unwrap_or_default();
        Box::pin(self.run(Access::Read, move |Tables { state, reminders, .. }| {
            let kind = start.0.as_str();
            let name = start.1.as_str();
            let mut grains = BTreeSet::new();
            for record in state.range((kind, name)..)?.take(limit) {
                let (key, _) = record?;
                let (kind, name) = key.value();
                grains.insert((kind.to_owned(), name.to_owned()));
            }
            let mut reminded = BTreeSet::new();
            for reminder in reminders.range((kind, name, "")..)? {
                let (key, _) = reminder?;
                let (kind, name, _) = key.value();
                reminded.insert((kind.to_owned(), name.to_owned()));
                if reminded.len() >= limit {
                    break;
                }
            }
            grains.append(&mut reminded);
            Ok(Ok(grains.into_iter().take(limit).map(ClusterIdentity::from).collect()))
        }))
    }
}

/// Returns the exclusive upper bound of the reminders that can be leased at `now`.
fn due_bound(now: u64) -> (u64, &'static str, &'static str, &'static str) {
    (now + 1, "", "", "")
}
