//! State and reminders in a file, with redb.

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

use self::file::{File, failed};
use crate::backend::files;
use crate::commit::Record;
use crate::error::StorageError;
use crate::grain_storage::{GrainStorage, StorageFuture};
use crate::reminder::Reminder;

/// By kind and identity: version, schema, data.
const STATE: TableDefinition<'_, (&str, &str), (u64, u32, &[u8])> = TableDefinition::new("state");

const REMINDERS: TableDefinition<'_, Method, Stored> = TableDefinition::new("reminders");

/// Kind, identity and method.
type Method = (&'static str, &'static str, &'static str);

/// The version of a reminder, when it is due, its period, and the time from which it can be taken.
type Stored = (u64, u64, u64, u64);

/// The reminders by the time from which they can be taken: kind, identity, method.
const DUE: TableDefinition<'_, (u64, &str, &str, &str), ()> = TableDefinition::new("due");

/// Changes of one transaction, at most.
const TOGETHER: usize = 1_000;

/// Keeps state and reminders in a file of this machine, with [redb](https://docs.rs/redb). All members on the machine
/// may open the same file. Members on several machines need a database that all of them reach.
///
/// Saving waits for the disk. What is saved at the same time shares one transaction, in which loading takes part, too.
/// A process that is stopped while it writes blocks the others until it goes on or ends.
#[derive(Debug, Clone)]
pub struct RedbStorage {
    file: Arc<File>,
    changes: mpsc::Sender<Box<dyn Change>>,
}

/// How to open a file: see [`RedbStorage::builder`].
#[derive(Debug, Clone)]
pub struct RedbBuilder {
    path: PathBuf,
    cache: usize,
}

struct Tables<'a> {
    state: Table<'a, (&'static str, &'static str), (u64, u32, &'static [u8])>,
    reminders: Table<'a, Method, Stored>,
    due: Table<'a, (u64, &'static str, &'static str, &'static str), ()>,
}

/// A part of a transaction.
trait Change: Send {
    fn run(&mut self, tables: &mut Tables<'_>) -> Result<(), redb::Error>;

    fn only_reads(&self) -> bool;

    /// Tells who waits for it.
    fn end(self: Box<Self>, committed: Result<(), StorageError>);
}

struct Waiting<F, T> {
    change: F,
    only_reads: bool,
    outcome: Result<T, StorageError>,
    caller: oneshot::Sender<Result<T, StorageError>>,
}

impl<F, T: Send> Change for Waiting<F, T>
where
    F: FnMut(&mut Tables<'_>) -> Result<Result<T, StorageError>, redb::Error> + Send,
{
    fn run(&mut self, tables: &mut Tables<'_>) -> Result<(), redb::Error> {
        self.outcome = (self.change)(tables)?;
        Ok(())
    }

    fn only_reads(&self) -> bool {
        self.only_reads
    }

    fn end(self: Box<Self>, committed: Result<(), StorageError>) {
        // Fails if the grain no longer waits.
        drop(self.caller.send(committed.and(self.outcome)));
    }
}

impl RedbStorage {
    /// Opens the file, or creates it. If no other process has it open, all of it is read and checked.
    ///
    /// # Errors
    /// The file cannot be opened, is not a redb database, or is damaged. `:memory:` and URIs are refused.
    pub fn open(path: impl Into<PathBuf>) -> Result<Self, StorageError> {
        Self::builder(path).open()
    }

    /// As [`open`](Self::open), with other settings than the default.
    #[must_use]
    pub fn builder(path: impl Into<PathBuf>) -> RedbBuilder {
        RedbBuilder { path: path.into(), cache: 64 << 20 }
    }

    /// Copies what is stored now to a new file, which can be opened like this one and has its permissions. The members
    /// continue meanwhile.
    ///
    /// Other programs may copy a part of the file before a change and a part after it: such a copy is damaged.
    ///
    /// # Errors
    /// There is a file at `path` already, or it cannot be written.
    pub async fn backup(&self, path: impl Into<PathBuf>) -> Result<(), StorageError> {
        // Only a transaction that can write finds what a process has saved just before it was killed.
        self.change(false, |_| Ok(Ok(()))).await?;
        let (file, path) = (Arc::clone(&self.file), files::resolve(&path.into())?);
        spawn_blocking(move || file.copy(&path)).await.map_err(failed)?
    }

    async fn change<T: Send + 'static>(
        &self,
        only_reads: bool,
        change: impl FnMut(&mut Tables<'_>) -> Result<Result<T, StorageError>, redb::Error> + Send + 'static,
    ) -> Result<T, StorageError> {
        let (caller, outcome) = oneshot::channel();
        let not_run = Err(failed("the transaction did not come to this"));
        self.changes.send(Box::new(Waiting { change, only_reads, outcome: not_run, caller })).map_err(failed)?;
        outcome.await.map_err(failed)?
    }
}

impl RedbBuilder {
    /// How many bytes of the file this process keeps in memory at most; 64 MiB by default. With a greater cache more
    /// grains load their state without reading from the disk.
    #[must_use]
    pub fn cache(mut self, bytes: usize) -> Self {
        self.cache = bytes;
        self
    }

    /// Opens the file, or creates it.
    ///
    /// # Errors
    /// The file cannot be opened, is not a redb database, or is damaged. `:memory:` and URIs are refused.
    pub fn open(self) -> Result<RedbStorage, StorageError> {
        let file = Arc::new(File::open(files::resolve(&self.path)?, self.cache)?);
        let (changes, waiting) = mpsc::channel();
        let written = Arc::clone(&file);
        // It ends with the last handle.
        thread::Builder::new()
            .name("gristmill-redb".into())
            .spawn(move || write(&written, &waiting))
            .map_err(failed)?;
        Ok(RedbStorage { file, changes })
    }
}

fn write(file: &File, waiting: &mpsc::Receiver<Box<dyn Change>>) {
    while let Ok(first) = waiting.recv() {
        let mut changes: Vec<_> = once(first).chain(waiting.try_iter()).take(TOGETHER).collect();
        let committed = file.with(|database| commit(database, &mut changes));
        changes.into_iter().for_each(|change| change.end(committed.clone()));
    }
}

/// Does all in one transaction.
fn commit(database: &Database, changes: &mut [Box<dyn Change>]) -> Result<(), redb::Error> {
    let transaction = database.begin_write()?;
    let mut tables = Tables::open(&transaction)?;
    changes.iter_mut().try_for_each(|change| change.run(&mut tables))?;
    drop(tables);
    let only_reads = changes.iter().all(|change| change.only_reads());
    if only_reads { Ok(transaction.abort()?) } else { Ok(transaction.commit()?) }
}

impl<'a> Tables<'a> {
    fn open(transaction: &'a WriteTransaction) -> Result<Self, redb::Error> {
        let (state, reminders) = (transaction.open_table(STATE)?, transaction.open_table(REMINDERS)?);
        Ok(Self { state, reminders, due: transaction.open_table(DUE)? })
    }

    /// Writes a reminder, which can be taken from this time on, or removes it.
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
}

impl GrainStorage for RedbStorage {
    fn load<'a>(&'a self, grain: &'a ClusterIdentity) -> StorageFuture<'a, Option<Record>> {
        let grain = grain.clone();
        // With the changes: only a transaction that can write sees what a process has saved just before it was killed.
        Box::pin(self.change(true, move |Tables { state, .. }| {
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
        Box::pin(self.change(false, move |Tables { state, .. }| {
            let key = (grain.kind.as_str(), grain.identity.as_str());
            if state.get(key)?.map(|record| record.value().0) != old {
                return Ok(Err(StorageError::StaleWriter));
            }
            match &new {
                Some(Record { version, schema, data }) => drop(state.insert(key, (*version, *schema, &**data))?),
                None => drop(state.remove(key)?),
            }
            Ok(Ok(()))
        }))
    }

    fn reminders<'a>(&'a self, grain: &'a ClusterIdentity) -> StorageFuture<'a, Vec<Reminder>> {
        let ClusterIdentity { kind, identity } = grain.clone();
        Box::pin(self.change(true, move |Tables { reminders, .. }| {
            let mut own = Vec::new();
            for stored in reminders.range((kind.as_str(), identity.as_str(), "")..)? {
                let (key, value) = stored?;
                let ((other_kind, other, method), (version, due, period, _)) = (key.value(), value.value());
                if (other_kind, other) != (&*kind, &*identity) {
                    break;
                }
                own.push(Reminder { method: method.into(), due, period, version });
            }
            Ok(Ok(own))
        }))
    }

    fn replace_reminder<'a>(
        &'a self,
        grain: &'a ClusterIdentity,
        method: &'a str,
        old: Option<u64>,
        new: Option<Reminder>,
    ) -> StorageFuture<'a, ()> {
        let (grain, method) = (grain.clone(), method.to_owned());
        Box::pin(self.change(false, move |tables| {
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
            // Mostly there is none. To read costs far less than a transaction that writes.
            let file = Arc::clone(&self.file);
            let some_due = move |database: &Database| {
                Ok(database.begin_read()?.open_table(DUE)?.range(..until(now))?.next().is_some())
            };
            if !spawn_blocking(move || file.with(some_due)).await.map_err(failed)?? {
                return Ok(Vec::new());
            }
            self.change(false, move |tables| {
                let mut taken = Vec::new();
                for due in tables.due.range(..until(now))?.take(limit) {
                    let (key, _) = due?;
                    let (_, kind, identity, method) = key.value();
                    if let Some(stored) = tables.reminders.get((kind, identity, method))? {
                        let (version, due, period, _) = stored.value();
                        taken.push((
                            ClusterIdentity::new(kind, identity),
                            Reminder { method: method.into(), due, period, version },
                        ));
                    }
                }
                for (grain, reminder) in &taken {
                    tables.put(grain, &reminder.method, Some((reminder, again)))?;
                }
                Ok(Ok(taken))
            })
            .await
        })
    }

    fn grains<'a>(
        &'a self,
        after: Option<&'a ClusterIdentity>,
        limit: usize,
    ) -> StorageFuture<'a, Vec<ClusterIdentity>> {
        // No name has a NUL character, so this is the next one.
        let start = after.map(|grain| (grain.kind.clone(), format!("{}\0", grain.identity))).unwrap_or_default();
        Box::pin(self.change(true, move |Tables { state, reminders, .. }| {
            let (kind, name) = (start.0.as_str(), start.1.as_str());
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

/// The end of the range of reminders that can be taken `now`.
fn until(now: u64) -> (u64, &'static str, &'static str, &'static str) {
    (now + 1, "", "", "")
}
