//! State, and where it is stored.

use std::ops::Deref;
use std::time::Duration;

use bytes::Bytes;
use gristmill::{
    ClusterIdentity, GrainContext, GrainError, GrainStorage, MemoryStorage, PostgresStorage, Record, RedbStorage,
    Reminder, State, StorageError, StorageFuture,
};
use gristmill_testkit::TestCluster;

use crate::is;

#[derive(Clone, PartialEq, prost::Message)]
struct Balance {
    #[prost(int64, tag = "1")]
    cents: i64,
}

#[gristmill::grain]
trait Account {
    async fn deposit(&mut self, cents: i64) -> Result<i64, GrainError>;
    async fn close(&mut self) -> Result<(), GrainError>;
}

#[derive(Debug, Default)]
struct Ledger<const SCHEMA: u32> {
    balance: State<Balance, SCHEMA>,
}

impl<const SCHEMA: u32> Account for Ledger<SCHEMA> {
    async fn on_activate(&mut self, context: &GrainContext) -> Result<(), GrainError> {
        let loaded: Result<State<Balance, SCHEMA>, StorageError> = State::load(context).await;
        self.balance = loaded?;
        Ok(())
    }

    async fn deposit(&mut self, cents: i64) -> Result<i64, GrainError> {
        let saved: Result<(), StorageError> = self.balance.save(|balance: &mut Balance| balance.cents += cents).await;
        saved?;
        let balance: &Balance = self.balance.deref();
        Ok(balance.cents)
    }

    async fn close(&mut self) -> Result<(), GrainError> {
        let cleared: Result<(), StorageError> = self.balance.clear().await;
        Ok(cleared?)
    }
}

/// Implements only what has no default.
#[derive(Debug, Clone)]
struct Own(MemoryStorage);

impl GrainStorage for Own {
    fn load<'a>(&'a self, grain: &'a ClusterIdentity) -> StorageFuture<'a, Option<Record>> {
        self.0.load(grain)
    }

    fn replace<'a>(
        &'a self,
        grain: &'a ClusterIdentity,
        old: Option<u64>,
        new: Option<Record>,
    ) -> StorageFuture<'a, ()> {
        self.0.replace(grain, old, new)
    }
}

async fn keeps_state(storage: impl GrainStorage + Clone) {
    let configure = move |builder: gristmill::ClusterConfigBuilder| builder.storage(storage.clone());
    let kind = Ledger::<2>::kind(Ledger::default);
    let cluster = TestCluster::builder().kind(kind).configure(configure).start().await;
    let alice = AccountClient::new(cluster.member(0).context(), "alice");
    assert_eq!(alice.deposit(100).await, Ok(100));
    alice.grain().deactivate().await.unwrap();
    assert_eq!(alice.deposit(50).await, Ok(150));

    let context = cluster.member(0).grain_context(("account", "alice"));
    let mut old = Ledger::<1>::default();
    let refused = State::<Balance>::load(&context).await.unwrap_err();
    assert_eq!(refused, StorageError::NewerSchema { stored: 2, known: 1 });
    assert_eq!(old.balance.save(|_| {}).await, Err(StorageError::NotLoaded));
    let mut other = Ledger::<2>::default();
    other.on_activate(&context).await.unwrap();
    assert_eq!(State::<Balance, 2>::load(&context).await.unwrap_err(), StorageError::LoadedTwice);
    assert_eq!(alice.deposit(1).await, Ok(151));
    assert_eq!(other.balance.save(|balance| balance.cents = 0).await, Err(StorageError::StaleWriter));
    assert_eq!(alice.close().await, Ok(()));
    assert_eq!(alice.deposit(1).await, Ok(1));
}

#[tokio::test]
async fn each_storage_keeps_state() {
    keeps_state(MemoryStorage::new()).await;
    keeps_state(Own(MemoryStorage::default())).await;
    let path = std::env::temp_dir().join(format!("gristmill-released-{}", std::process::id()));
    let opened: Result<RedbStorage, StorageError> = RedbStorage::open(&path);
    keeps_state(opened.unwrap()).await;
    std::fs::remove_file(path).unwrap();
}

#[tokio::test]
async fn a_storage_keeps_records_and_reminders() {
    let storage = MemoryStorage::new();
    let grain = ClusterIdentity::new("account", "alice");
    let record: Record = Record { version: 1_u64, schema: 2_u32, data: Bytes::from_static(b"data") };
    assert_eq!(storage.replace(&grain, None, Some(record.clone())).await, Ok(()));
    assert_eq!(storage.load(&grain).await, Ok(Some(record)));
    let reminder = Reminder { method: String::from("pay"), due: 5_u64, period: 7_u64, version: 1_u64 };
    assert!(reminder.late() > Duration::from_secs(1_000_000_000));
    let replaced: Result<(), StorageError> =
        storage.replace_reminder(&grain, "pay", None, Some(reminder.clone())).await;
    assert_eq!((replaced, storage.reminders(&grain).await), (Ok(()), Ok(vec![reminder.clone()])));
    let due: Result<Vec<(ClusterIdentity, Reminder)>, StorageError> = storage.due_reminders(5, 10, 1).await;
    assert_eq!(due, Ok(vec![(grain.clone(), reminder)]));
    let own = Own(storage);
    assert_eq!(own.reminders(&grain).await, Err(StorageError::NoReminders));
    assert_eq!(own.replace_reminder(&grain, "pay", None, None).await, Err(StorageError::NoReminders));
    assert_eq!(own.due_reminders(5, 10, 1).await, Err(StorageError::NoReminders));
}

#[tokio::test]
async fn a_database_that_does_not_answer_is_an_error() {
    let connected: Result<PostgresStorage, StorageError> = PostgresStorage::connect("no address").await;
    assert!(matches!(connected, Err(StorageError::Failed(_))));
    let manager = deadpool_postgres::Manager::new(tokio_postgres::Config::new(), tokio_postgres::NoTls);
    let pool: deadpool_postgres::Pool = deadpool_postgres::Pool::builder(manager).build().unwrap();
    let connected: Result<PostgresStorage, StorageError> = PostgresStorage::with_pool(pool).await;
    assert!(matches!(connected, Err(StorageError::Failed(_))));
}

#[test]
fn errors_can_be_taken_apart() {
    let malformed = <u64 as prost::Message>::decode(&b"\xff"[..]).unwrap_err();
    match StorageError::Malformed(malformed) {
        StorageError::StaleWriter
        | StorageError::NoStorage
        | StorageError::NoReminders
        | StorageError::LoadedTwice
        | StorageError::NotLoaded => {}
        StorageError::NewerSchema { stored, known } => is::<(u32, u32)>((stored, known)),
        StorageError::Malformed(source) => is::<prost::DecodeError>(source),
        StorageError::Unavailable(text) | StorageError::Failed(text) => is::<String>(text),
        _ => {}
    }
}
