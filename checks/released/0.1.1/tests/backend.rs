//! Storage backends written against 0.1.1, and the builders of the shipped ones.

use std::collections::BTreeMap;
use std::future::ready;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use gristmill::{
    ClusterIdentity, Commit, GrainStorage, MemoryStorage, NewState, Order, PostgresBuilder, PostgresStorage, Record,
    RedbBuilder, RedbStorage, RowChange, Sql, SqlRow, SqliteStorage, StateChange, StorageError, StorageFuture,
    copy_storage,
};

use crate::turns::{Account, Teller, Wallet};
use crate::{Folder, typed, until};

/// Has only the three methods that the guide asks for. Its patterns are exhaustive.
#[derive(Debug, Clone, Default)]
struct Minimal(Arc<Mutex<Tables>>);

#[derive(Debug, Clone, Default)]
struct Tables {
    records: BTreeMap<(String, String), Record>,
    rows: BTreeMap<Bytes, Bytes>,
    appended: u64,
}

impl Tables {
    fn apply(&mut self, commit: &Commit) -> Option<()> {
        if let Some(StateChange { grain, old, new }) = &commit.state {
            let grain = (grain.kind.clone(), grain.identity.clone());
            let stored = self.records.remove(&grain);
            (stored.as_ref().map(|record| record.version) == *old).then_some(())?;
            match new {
                NewState::Record(record) => self.records.insert(grain, record.clone()),
                NewState::Version(version) => self.records.insert(grain, Record { version: *version, ..stored? }),
                NewState::Nothing => None,
            };
        }
        for (key, change) in commit.rows.iter().cloned() {
            match change {
                RowChange::Add(value) => self.rows.insert(key, value).is_none().then_some(())?,
                RowChange::Append(value) => {
                    self.appended += 1;
                    self.rows.insert([&key[..], &self.appended.to_be_bytes()].concat().into(), value);
                }
                RowChange::Remove => _ = self.rows.remove(&key)?,
                RowChange::Set(value) => _ = self.rows.insert(key, value),
                RowChange::Clear => _ = self.rows.remove(&key),
            }
        }
        Some(())
    }
}

impl GrainStorage for Minimal {
    fn load<'a>(&'a self, grain: &'a ClusterIdentity) -> StorageFuture<'a, Option<Record>> {
        let record = self.0.lock().unwrap().records.get(&(grain.kind.clone(), grain.identity.clone())).cloned();
        Box::pin(ready(Ok(record)))
    }

    fn commit<'a>(&'a self, commit: &'a Commit) -> StorageFuture<'a, ()> {
        assert!(commit.sql.is_empty());
        let mut tables = self.0.lock().unwrap();
        let mut changed = tables.clone();
        Box::pin(ready(changed.apply(commit).map(|()| *tables = changed).ok_or(StorageError::StaleWriter)))
    }

    fn scan<'a>(&'a self, keys: Range<&'a [u8]>, order: Order, limit: usize) -> StorageFuture<'a, Vec<(Bytes, Bytes)>> {
        let rows = self.0.lock().unwrap().rows.clone().into_iter().filter(|(key, _)| keys.contains(&&key[..]));
        Box::pin(ready(Ok(match order {
            Order::Ascending => rows.take(limit).collect(),
            Order::Descending => rows.rev().take(limit).collect(),
        })))
    }
}

#[tokio::test(start_paused = true)]
async fn backend_with_three_methods_supports_transactions() {
    let cluster = crate::grains::start(&Minimal::default(), 2, &[Wallet::kind(Wallet::default)]).await;
    let [alice, bob] = ["alice", "bob"].map(|name| Teller::new(cluster.member(0).context(), name));
    assert_eq!(alice.once("a").pay("bob".into()).await.unwrap(), alice.once("a").pay("bob".into()).await.unwrap());
    alice.pay_later("bob".into()).await.unwrap();
    cluster.jump(crate::grains::HOUR);
    until("both calls arrive", async || bob.balance().await == Ok(11)).await;
    assert_eq!(alice.balance().await, Ok(-10));
}

#[tokio::test]
async fn provided_methods_keep_their_defaults() {
    let (storage, grain) = (Minimal::default(), ClusterIdentity::new("kind", "a"));
    let record = Record { version: 1, schema: 1, data: Bytes::from("state") };
    let state = StateChange { grain: grain.clone(), old: None::<u64>, new: NewState::Record(record.clone()) };
    storage.commit(&Commit::new(Some(state), vec![(Bytes::from("k"), RowChange::Add(Bytes::new()))])).await.unwrap();
    assert_eq!(storage.count_rows(&b"a"[..]..&b"z"[..]).await, Ok(1));
    assert_eq!(storage.load_many("kind", &["a".into(), "b".into()]).await, Ok(vec![Some(record), None]));
    assert_eq!(storage.replace(&grain, Some(2), None).await, Err(StorageError::StaleWriter));
    assert_eq!(storage.names("kind", None, Order::Ascending, 1).await, Err(StorageError::NoList));
    assert_eq!(storage.count_names("kind").await, Err(StorageError::NoList));
    assert_eq!(storage.grains(None, 1).await, Err(StorageError::NoList));
    assert_eq!(storage.appended(0).await, Err(StorageError::NoTurns));
    assert_eq!(storage.select(&Sql::new("")).await.unwrap_err(), StorageError::NoSql);
    assert!(!storage.runs_sql());
}

/// Overrides every method that 0.1.1 added.
#[derive(Debug)]
struct Forwarding(Box<dyn GrainStorage>);

macro_rules! forward {
    ($($method:ident<$life:lifetime>($($name:ident: $type:ty),*) -> $output:ty;)*) => {$(
        fn $method<$life>(&$life self, $($name: $type),*) -> StorageFuture<$life, $output> {
            self.0.$method($($name),*)
        }
    )*};
}

impl GrainStorage for Forwarding {
    forward! {
        load<'a>(grain: &'a ClusterIdentity) -> Option<Record>;
        commit<'a>(commit: &'a Commit) -> ();
        scan<'a>(keys: Range<&'a [u8]>, order: Order, limit: usize) -> Vec<(Bytes, Bytes)>;
        count_rows<'a>(keys: Range<&'a [u8]>) -> u64;
        names<'a>(kind: &'a str, after: Option<&'a str>, order: Order, limit: usize) -> Vec<String>;
        count_names<'a>(kind: &'a str) -> u64;
        load_many<'a>(kind: &'a str, names: &'a [String]) -> Vec<Option<Record>>;
        select<'a>(sql: &'a Sql) -> Vec<SqlRow>;
        appended<'a>(at_least: u64) -> u64;
        grains<'a>(after: Option<&'a ClusterIdentity>, limit: usize) -> Vec<ClusterIdentity>;
    }

    fn runs_sql(&self) -> bool {
        self.0.runs_sql()
    }
}

#[tokio::test]
async fn data_survives_copy_and_backup() {
    let (folder, grain) = (Folder::new("copy"), ClusterIdentity::new("kind", "a"));
    let (memory, record) = (MemoryStorage::new(), Record { version: 1, schema: 1, data: Bytes::from("state") });
    memory.replace(&grain, None, Some(record.clone())).await.unwrap();
    let sqlite: SqliteStorage = SqliteStorage::open(folder.0.join("first")).unwrap();
    let copied: Result<u64, StorageError> = copy_storage(&memory, &sqlite).await;
    assert_eq!(copied, Ok(1));
    sqlite.backup(folder.0.join("second")).await.unwrap();
    let backup = Forwarding(Box::new(SqliteStorage::open(folder.0.join("second")).unwrap()));
    assert_eq!(backup.load(&grain).await.unwrap().map(|copy| copy.data), Some(record.data));
}

async fn signatures(postgres: PostgresStorage, redb: RedbStorage, error: StorageError) {
    const EMPTY: Commit = Commit::new(None, Vec::new());
    let Commit { state, rows, sql, .. } = Commit::default();
    typed! {
        state => Option<StateChange>,
        rows => Vec<(Bytes, RowChange)>,
        sql => Vec<Sql>,
        PostgresStorage::builder("").connections(1_usize) => PostgresBuilder,
        PostgresStorage::builder("").connect().await => Result<PostgresStorage, StorageError>,
        postgres.execute_batch("").await => Result<(), StorageError>,
        RedbStorage::builder("").cache(1_usize) => RedbBuilder,
        RedbStorage::builder("").open() => Result<RedbStorage, StorageError>,
        redb.backup("").await => Result<(), StorageError>,
    }
    match error {
        StorageError::Constraint { name, problem } => typed!((name, problem) => (String, String)),
        StorageError::Statement(text) | StorageError::Invalid(text) | StorageError::NotSaved(text) => {
            typed!(text => String);
        }
        _ => {}
    }
}
