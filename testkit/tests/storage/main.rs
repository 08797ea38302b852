//! State that outlives activations, members and processes. Each storage passes the same suite.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)] // a test may fail where it stands

mod claim;
mod commit;
mod copied;
mod copy_target;
mod databases;
mod files;
mod folder;
mod killed;
mod libpq;
mod postgres;
mod replication;
mod schemas;
mod script;
mod sessions;
mod sqlite;
mod state;
mod time;

use std::process::Command;
use std::sync::Arc;

use gristmill::{ClusterIdentity, GrainStorage, MemoryStorage, Record, RedbStorage, Reminder, StorageError};

use crate::folder::Folder;

fn record(version: u64, data: &'static [u8]) -> Record {
    Record { version, schema: 7, data: data.into() }
}

/// What storages do that have commits.
async fn suite(storage: Arc<dyn GrainStorage>) {
    states_and_reminders(Arc::clone(&storage)).await;
    commit::suite(storage).await;
}

/// What every storage does.
async fn states_and_reminders(storage: Arc<dyn GrainStorage>) {
    a_record_is_replaced_only_by_who_knows_it(&*storage).await;
    names_do_not_run_together(&*storage).await;
    reminders_are_replaced_only_by_who_knows_them(&*storage).await;
    a_due_reminder_is_taken_by_one(&*storage).await;
    one_of_many_writers_wins(storage).await;
}

async fn a_record_is_replaced_only_by_who_knows_it(storage: &dyn GrainStorage) {
    let alice = ClusterIdentity::new("account", "älice");
    let stale = Err(StorageError::StaleWriter);
    assert_eq!(storage.load(&alice).await, Ok(None));
    assert_eq!(storage.replace(&alice, None, None).await, Ok(()));
    assert_eq!(storage.replace(&alice, Some(1), Some(record(2, b"b"))).await, stale);
    assert_eq!(storage.replace(&alice, None, Some(record(1, b""))).await, Ok(()));
    assert_eq!(storage.replace(&alice, None, Some(record(2, b"b"))).await, stale);
    assert_eq!(storage.replace(&alice, None, None).await, stale);
    assert_eq!(storage.load(&alice).await, Ok(Some(record(1, b""))));
    let large = Record { version: u64::MAX >> 1, schema: u32::MAX, data: vec![0; 3_000_000].into() };
    assert_eq!(storage.replace(&alice, Some(1), Some(large.clone())).await, Ok(()));
    assert_eq!(storage.load(&alice).await, Ok(Some(large)));
    assert_eq!(storage.replace(&alice, Some(1), None).await, stale);
    assert_eq!(storage.replace(&alice, Some(u64::MAX >> 1), None).await, Ok(()));
    assert_eq!(storage.load(&alice).await, Ok(None));
}

async fn names_do_not_run_together(storage: &dyn GrainStorage) {
    let grains =
        [("a", "b/c"), ("a/b", "c"), ("a", "b"), ("a", "B")].map(|(kind, name)| ClusterIdentity::new(kind, name));
    for (version, grain) in (1..).zip(&grains) {
        assert_eq!(storage.replace(grain, None, Some(record(version, b"x"))).await, Ok(()));
    }
    for (version, grain) in (1..).zip(&grains) {
        assert_eq!(storage.load(grain).await, Ok(Some(record(version, b"x"))));
    }
}

fn reminder(method: &str, due: u64) -> Reminder {
    Reminder { method: method.into(), due, period: 7, version: due }
}

async fn reminders_are_replaced_only_by_who_knows_them(storage: &dyn GrainStorage) {
    let (alice, stale) = (ClusterIdentity::new("account", "älice"), Err(StorageError::StaleWriter));
    let set = |method, old, due: Option<u64>| {
        storage.replace_reminder(&alice, method, old, due.map(|due| reminder(method, due)))
    };
    assert_eq!(set("pay", None, None).await, Ok(()));
    assert_eq!(set("pay", Some(1), Some(2)).await, stale);
    assert_eq!(set("pay", None, Some(10)).await, Ok(()));
    assert_eq!(set("pay", None, Some(11)).await, stale);
    assert_eq!(set("pay", None, None).await, stale);
    assert_eq!(set("pay", Some(11), None).await, stale);
    assert_eq!(set("pay", Some(10), Some(u64::MAX >> 1)).await, Ok(()));
    assert_eq!(set("bill", None, Some(12)).await, Ok(()));
    for (kind, name) in [("account", "ä"), ("account", "älice2"), ("accoun", "älice"), ("accountt", "älice")] {
        let other = ClusterIdentity::new(kind, name);
        assert_eq!(storage.replace_reminder(&other, "other", None, Some(reminder("other", 1))).await, Ok(()));
        assert_eq!(storage.replace_reminder(&other, "other", Some(1), None).await, Ok(()));
    }
    let mut own = storage.reminders(&alice).await.unwrap();
    own.sort_by_key(|reminder| reminder.due);
    assert_eq!(own, [reminder("bill", 12), reminder("pay", u64::MAX >> 1)]);
    assert_eq!(set("pay", Some(u64::MAX >> 1), None).await, Ok(()));
    assert_eq!(set("bill", Some(12), None).await, Ok(()));
    assert_eq!(storage.reminders(&alice).await, Ok(vec![]));
}

async fn a_due_reminder_is_taken_by_one(storage: &dyn GrainStorage) {
    let grain = |number: u64| ClusterIdentity::new("account", number.to_string());
    for number in 1..=10 {
        storage.replace_reminder(&grain(number), "pay", None, Some(reminder("pay", 100 + number))).await.unwrap();
    }
    let take = async |now, again, limit| {
        let taken = storage.due_reminders(now, again, limit).await.unwrap();
        let mut taken: Vec<_> = taken
            .into_iter()
            .map(|(grain, found)| {
                assert_eq!(found, reminder("pay", found.due));
                assert_eq!(grain.identity, (found.due - 100).to_string());
                found.due - 100
            })
            .collect();
        taken.sort_unstable();
        taken
    };
    assert_eq!(take(100, 200, 9).await, []);
    assert_eq!(take(103, 200, 9).await, [1, 2, 3]);
    let (one, other) = tokio::join!(take(110, 200, 4), take(110, 200, 4));
    assert_eq!((one.len() + other.len(), take(110, 200, 9).await), (7, vec![]), "{one:?} {other:?}");
    // Taken or not, it is the same reminder.
    storage.replace_reminder(&grain(1), "pay", Some(101), None).await.unwrap();
    storage.replace_reminder(&grain(2), "pay", Some(102), Some(reminder("pay", 102))).await.unwrap();
    assert_eq!(take(199, 200, 9).await, [2]);
    assert_eq!(take(200, 300, 99).await, (2..=10).collect::<Vec<_>>());
    for number in 2..=10 {
        storage.replace_reminder(&grain(number), "pay", Some(100 + number), None).await.unwrap();
    }
    assert_eq!(take(1000, 2000, 9).await, []);
}

async fn one_of_many_writers_wins(storage: Arc<dyn GrainStorage>) {
    let writers: Vec<_> = (0..10)
        .map(|_| {
            let storage = Arc::clone(&storage);
            tokio::spawn(async move {
                let (grain, mut written) = (ClusterIdentity::new("counter", "a"), 0);
                while written < 20 {
                    let old = storage.load(&grain).await.unwrap().map(|record| record.version);
                    let next = old.map_or(1, |version| version + 1);
                    match storage.replace(&grain, old, Some(record(next, b"x"))).await {
                        Ok(()) => written += 1,
                        error => assert_eq!(error, Err(StorageError::StaleWriter)),
                    }
                }
            })
        })
        .collect();
    for writer in writers {
        writer.await.unwrap();
    }
    let last = storage.load(&ClusterIdentity::new("counter", "a")).await.unwrap().unwrap();
    assert_eq!(last.version, 200, "no write was lost");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn memory() {
    suite(Arc::new(MemoryStorage::new())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redb() {
    let folder = Folder::new("redb");
    states_and_reminders(Arc::new(RedbStorage::open(folder.0.join("state")).unwrap())).await;
    std::fs::write(folder.0.join("text"), "no database").unwrap();
    assert!(matches!(RedbStorage::open(folder.0.join("text")), Err(StorageError::Failed(_))));
}

/// A folder on a disk of 16 MiB, if this machine allows to make one.
fn small_disk(name: &str) -> Option<Folder> {
    let folder = Folder::new(name);
    let mount = Command::new("mount").args(["-t", "tmpfs", "-o", "size=16m", "tmpfs"]).arg(&folder.0).output();
    if !mount.is_ok_and(|mount| mount.status.success()) {
        println!("skipped: only root can make a small disk");
        return None;
    }
    Some(folder)
}

/// Returns the error that told it.
async fn goes_on_after_the_disk_was_full(folder: &Folder, open: impl Fn() -> Arc<dyn GrainStorage>) -> StorageError {
    std::fs::write(folder.0.join("ballast"), vec![1; 8 << 20]).unwrap();
    let storage = open();
    let save = async |number: u64| {
        let record = Record { version: 1, schema: 1, data: vec![0; 1 << 20].into() };
        storage.replace(&ClusterIdentity::new("large", number.to_string()), None, Some(record)).await
    };
    let mut saved = 0;
    let error = loop {
        match save(saved).await {
            Ok(()) => saved += 1,
            Err(error) => break error,
        }
        assert!(saved < 16, "the disk is never full");
    };
    std::fs::remove_file(folder.0.join("ballast")).unwrap();
    assert_eq!(save(saved).await, Ok(()));
    for storage in [Arc::clone(&storage), open()] {
        for number in 0..=saved {
            assert!(storage.load(&ClusterIdentity::new("large", number.to_string())).await.unwrap().is_some());
        }
    }
    drop(storage);
    assert!(Command::new("umount").arg("-l").arg(&folder.0).status().unwrap().success());
    error
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redb_goes_on_after_the_disk_was_full() {
    let Some(folder) = small_disk("full-redb") else { return };
    goes_on_after_the_disk_was_full(&folder, || Arc::new(RedbStorage::open(folder.0.join("state")).unwrap())).await;
}
