//! Migration between backends with `copy_storage`.

use std::sync::Arc;

use futures_util::future::join_all;
use gristmill::{
    ClusterIdentity, Commit, GrainStorage, MemoryStorage, Order, PostgresStorage, Record, RedbStorage, Reminder,
    RowChange, SqliteStorage, StorageError, copy_storage,
};
use gristmill_support::folder::Folder;
use gristmill_support::postgres::Server;

use crate::record;

/// More than one batch of the copy.
const GRAINS: u64 = 450;

fn grain(number: u64) -> ClusterIdentity {
    ClusterIdentity::new(if number < 200 { "account" } else { "äccount" }, number.to_string())
}

fn state(number: u64) -> Option<Record> {
    (!number.is_multiple_of(3)).then(|| record(number, b"x"))
}

/// Some grains have only a state, some only reminders.
fn reminders(number: u64) -> Vec<Reminder> {
    let reminder = |method: u64| Reminder { method: method.to_string(), due: 1, period: number, version: 3 };
    (0..(number + 1) % 3).chain(number.is_multiple_of(3).then_some(7)).map(reminder).collect()
}

fn appended(key: &'static str) -> Commit {
    Commit::new(None, vec![(key.into(), RowChange::Append("x".into()))])
}

async fn fill(storage: &dyn GrainStorage) {
    // Concurrent writes share their syncs to disk.
    join_all((0..GRAINS).map(async |number| {
        if let Some(record) = state(number) {
            storage.replace(&grain(number), None, Some(record)).await.unwrap();
        }
        for reminder in reminders(number) {
            storage.replace_reminder(&grain(number), &reminder.method, None, Some(reminder.clone())).await.unwrap();
        }
    }))
    .await;
    let own = ClusterIdentity::new("gristmill", "members");
    storage.replace(&own, None, Some(record(1, b"old"))).await.unwrap();
}

async fn assert_filled(storage: &dyn GrainStorage) {
    join_all((0..GRAINS).map(async |number| {
        assert_eq!(storage.load(&grain(number)).await.unwrap(), state(number));
        let mut stored = storage.reminders(&grain(number)).await.unwrap();
        stored.sort_by(|one, other| one.method.cmp(&other.method));
        assert_eq!(stored, reminders(number));
    }))
    .await;
    assert_eq!(storage.load(&ClusterIdentity::new("gristmill", "members")).await, Ok(None));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_is_copied_between_all_backends() {
    let folder = Folder::new("copied-storage");
    let file = |name: &str| folder.0.join(name);
    let first = RedbStorage::open(file("redb")).unwrap();
    fill(&first).await;
    let mut all: Vec<Arc<dyn GrainStorage>> = vec![Arc::new(first), Arc::new(SqliteStorage::open(file("a")).unwrap())];
    let server = Server::shared().await;
    if let Some(server) = &server {
        all.push(Arc::new(PostgresStorage::connect(&server.create("copied", "").await).await.unwrap()));
    }
    all.push(Arc::new(MemoryStorage::new()));
    all.push(Arc::new(SqliteStorage::open(file("b")).unwrap()));
    all.push(Arc::new(RedbStorage::open(file("redb2")).unwrap()));
    for pair in all.windows(2) {
        assert_eq!(copy_storage(&*pair[0], &*pair[1]).await, Ok(GRAINS));
        assert_filled(&*pair[1]).await;
        // A retry, as after a failure.
        assert_eq!(copy_storage(&*pair[0], &*pair[1]).await, Ok(GRAINS));
    }
    let old = &all[0];
    let new = &all[1];
    new.replace(&grain(1), Some(1), Some(record(9, b"y"))).await.unwrap();
    let error = copy_storage(&**old, &**new).await.unwrap_err().to_string();
    assert!(error.contains("account/1"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copied_rows_sort_before_new_ones() {
    let folder = Folder::new("copied-rows");
    let file = SqliteStorage::open(folder.0.join("state")).unwrap();
    join_all((0..GRAINS).map(async |_| file.commit(&appended("list")).await.unwrap())).await;
    let rows = async |storage: &dyn GrainStorage| {
        storage.scan(b"".as_slice()..b"m", Order::Ascending, usize::MAX).await.unwrap()
    };
    let stored = rows(&file).await;
    let mut others: Vec<Arc<dyn GrainStorage>> = vec![Arc::new(MemoryStorage::new())];
    let server = Server::shared().await;
    if let Some(server) = &server {
        others.push(Arc::new(PostgresStorage::connect(&server.create("copied_rows", "").await).await.unwrap()));
    }
    for other in others {
        assert_eq!(copy_storage(&file, &*other).await, Ok(0));
        assert_eq!(rows(&*other).await, stored);
        other.commit(&appended("list")).await.unwrap();
        assert_eq!(rows(&*other).await[..stored.len()], stored);
        assert_eq!(rows(&*other).await.len(), stored.len() + 1);
    }
    let redb = RedbStorage::open(folder.0.join("redb")).unwrap();
    file.replace(&grain(1), None, state(1)).await.unwrap();
    assert_eq!(copy_storage(&file, &redb).await, Err(StorageError::NoTurns));
    assert_eq!(redb.load(&grain(1)).await, Ok(None), "nothing was copied");
}
