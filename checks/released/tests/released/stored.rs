//! What the released version has stored: today's members load it and go on with it.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use gristmill::{
    ClusterIdentity, GrainError, GrainStorage, Kind, PostgresStorage, RedbStorage, Reminder, RequestError, State,
    StorageError,
};
use gristmill_testkit::TestCluster;

use crate::grains::{
    Account, AccountClient, Balance, Book, Clock, DAY, DUE, Ledger, NAMES, Order, Orders, OrdersClient,
};
use crate::postgres::Server;

/// A folder that is removed at the end.
pub(crate) struct Folder(pub(crate) PathBuf);

impl Folder {
    pub(crate) fn new(name: &str) -> Self {
        let folder = std::env::temp_dir().join(format!("gristmill-released-{name}-{}", std::process::id()));
        drop(std::fs::remove_dir_all(&folder));
        std::fs::create_dir_all(&folder).unwrap();
        Self(folder)
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        drop(std::fs::remove_dir_all(&self.0));
    }
}

/// The calls that came: `ring alice`.
#[derive(Clone, Default)]
struct Diary(Arc<Mutex<Vec<String>>>);

struct Bell(Diary, String);

impl Clock for Bell {
    async fn on_activate(&mut self, context: &gristmill::GrainContext) -> Result<(), GrainError> {
        self.1 = context.identity().identity.clone();
        Ok(())
    }

    async fn ring(&mut self, reminder: Reminder) -> Result<(), GrainError> {
        self.0.0.lock().unwrap().push(format!("{} {}", reminder.method, self.1));
        Ok(())
    }

    async fn repeat(&mut self, reminder: Reminder) -> Result<(), GrainError> {
        self.ring(reminder).await
    }
}

async fn start(storage: &(impl GrainStorage + Clone), account: Kind, diary: &Diary) -> TestCluster {
    let (storage, diary) = (storage.clone(), diary.clone());
    let clock = Bell::kind(move || Bell(diary.clone(), String::new()));
    let kinds = TestCluster::builder().members(2).kind(account).kind(Book::kind(Book::default)).kind(clock);
    kinds.configure(move |builder| builder.storage(storage.clone())).start().await
}

async fn goes_on(storage: impl GrainStorage + Clone) {
    let own = ClusterIdentity::new("gristmill", "storage");
    let id = storage.load(&own).await.unwrap().unwrap();
    let diary = Diary::default();
    let mut cluster = start(&storage, Ledger::<1>::kind(Ledger::default), &diary).await;
    let context = cluster.member(0).context().clone();

    for (name, cents) in NAMES.into_iter().zip(1..) {
        assert_eq!(AccountClient::new(&context, name).deposit(1_000).await, Ok(1_100 + cents));
    }
    assert_eq!(AccountClient::new(&context, "closed").deposit(1).await, Ok(1));
    assert_eq!(OrdersClient::new(&context, "1").read().await, Ok(Order::stored()));
    let refused = State::<Order, 2>::load(&cluster.member(0).grain_context(("orders", "1"))).await;
    assert_eq!(refused.unwrap_err(), StorageError::NewerSchema { stored: 3, known: 2 });

    let mut expected: Vec<_> =
        NAMES.iter().flat_map(|name| [format!("ring {name}"), format!("repeat {name}")]).collect();
    expected.sort();
    let calls = || {
        let mut calls = diary.0.lock().unwrap().clone();
        calls.sort();
        calls
    };
    cluster.eventually("all reminders come", |_| calls() == expected).await;
    let new = cluster.member(0).grain_context(("clock", "new"));
    new.remind(Bell::RING, std::time::Duration::ZERO).await.unwrap();
    cluster.eventually("so does a new one", |_| calls().contains(&"ring new".to_owned())).await;
    // They are noted as done, which is not seen from outside, before the members end.
    for member in [0, 1] {
        cluster.shutdown(member).await.unwrap();
    }
    for name in NAMES {
        let left = storage.reminders(&ClusterIdentity::new("clock", name)).await.unwrap();
        let [Reminder { method, due, period: DAY, .. }] = &left[..] else { panic!("{left:?}") };
        assert!(method == "repeat" && *due > DUE && (due - DUE).is_multiple_of(DAY), "{left:?}");
    }
    assert_eq!(storage.reminders(&ClusterIdentity::new("clock", "later")).await.unwrap().len(), 1);

    // The program of the users has a new version, too.
    let cluster = start(&storage, Ledger::<2>::kind(Ledger::default), &Diary::default()).await;
    let alice = AccountClient::new(cluster.member(0).context(), "alice");
    assert_eq!(alice.deposit(1).await, Ok(1_102));
    let refused = State::<Balance>::load(&cluster.member(0).grain_context(("account", "alice"))).await;
    assert_eq!(refused.unwrap_err(), StorageError::NewerSchema { stored: 2, known: 1 });
    assert_eq!(storage.load(&own).await, Ok(Some(id)), "members know the storage by it");
}

#[tokio::test]
async fn a_stored_redb_file_is_used_on() {
    let folder = Folder::new("redb");
    let file = folder.0.join("state.redb");
    std::fs::copy(concat!(env!("CARGO_MANIFEST_DIR"), "/stored/state.redb"), &file).unwrap();
    goes_on(RedbStorage::open(file).unwrap()).await;
}

#[tokio::test]
async fn a_stored_postgres_database_is_used_on() {
    let Some(server) = Server::start("postgres").await else { return };
    let url = server.create("released", "").await;
    server.session("released").await.batch_execute(include_str!("../../stored/state.sql")).await.unwrap();
    goes_on(PostgresStorage::connect(&url).await.unwrap()).await;
}
