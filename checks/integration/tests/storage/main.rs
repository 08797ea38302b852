//! Persistence across activations, members and processes. Every backend passes the same contract suite.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)] // a test fails by panicking

mod batching;
mod bulkheads;
mod citus;
mod contract;
mod control;
mod copy_target;
mod databases;
mod engines;
#[cfg(unix)]
mod files;
mod groups;
mod killed;
#[cfg(unix)]
mod libpq;
mod logins;
mod migration;
mod monitoring;
mod optional_objects;
mod ownership;
mod reminders;
mod replaced;
mod replication;
mod schemas;
mod script;
mod sequence;
mod sessions;
mod sharing;
mod silent;
mod sqlite;
mod sqlite_answers;
mod sqlite_rows;
mod sqlite_wal;
mod stale;
mod state;
mod statistics;
mod tenants;
mod user_errors;
mod withdrawal;

use std::process::Command;
use std::sync::Arc;

use gristmill::{ClusterIdentity, GrainStorage, MemoryStorage, Record, RedbStorage, Reminder, StorageError};
use gristmill_storage::internal::Caller;
use gristmill_support::folder::Folder;
use gristmill_testkit::storage::{check_commit_all, check_commits, check_listing, check_reminders, check_state};

fn record(version: u64, data: &'static [u8]) -> Record {
    Record { version, schema: 7, data: data.into() }
}

fn reminder(method: &str, due: u64) -> Reminder {
    Reminder { method: method.into(), due, period: 7, version: due }
}

/// Lets the backend retry for a minute, as for a durable call. The usual 2 s may not suffice on a busy machine.
async fn patiently<T>(operation: impl Future<Output = T>) -> T {
    Caller { is_last_attempt: true, ..Caller::default() }.scope(operation).await
}

/// The contract of a backend with all features.
async fn suite(storage: Arc<dyn GrainStorage>) {
    states_and_reminders(Arc::clone(&storage)).await;
    check_commits(Arc::clone(&storage)).await;
    check_listing(Arc::clone(&storage)).await;
    check_commit_all(storage).await;
}

/// The contract of a backend without transactions.
async fn states_and_reminders(storage: Arc<dyn GrainStorage>) {
    check_state(Arc::clone(&storage)).await;
    check_reminders(Arc::clone(&storage)).await;
    kinds_are_listed_while_they_are_stored(&*storage).await;
}

async fn kinds_are_listed_while_they_are_stored(storage: &dyn GrainStorage) {
    let before = storage.stored_kinds().await.unwrap();
    let grains = [("lot", "a"), ("lot", "b"), ("lots", "a"), ("Lot", "a")].map(ClusterIdentity::from);
    let reminded = ClusterIdentity::new("lot/ö", "a");
    for grain in &grains {
        storage.replace(grain, None, Some(record(1, b""))).await.unwrap();
    }
    storage.replace_reminder(&reminded, "ring", None, Some(reminder("ring", 1))).await.unwrap();
    let added = &storage.stored_kinds().await.unwrap() - &before;
    assert_eq!(Vec::from_iter(added), ["Lot", "lot", "lot/ö", "lots"]);

    for grain in &grains {
        storage.replace(grain, Some(1), None).await.unwrap();
    }
    storage.replace_reminder(&reminded, "ring", Some(1), None).await.unwrap();
    assert_eq!(storage.stored_kinds().await, Ok(before));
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

/// A directory on a 16 MiB file system, if this process may mount one.
fn small_disk(name: &str) -> Option<Folder> {
    let folder = Folder::new(name);
    let mount = Command::new("mount").args(["-t", "tmpfs", "-o", "size=16m", "tmpfs"]).arg(&folder.0).output();
    if !mount.is_ok_and(|mount| mount.status.success()) {
        println!("skipped: only root can make a small disk");
        return None;
    }
    Some(folder)
}

/// Returns the error that reported the full disk.
async fn recovers_from_a_full_disk(folder: &Folder, open: impl Fn() -> Arc<dyn GrainStorage>) -> StorageError {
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
async fn redb_recovers_from_a_full_disk() {
    let Some(folder) = small_disk("full-redb") else { return };
    recovers_from_a_full_disk(&folder, || Arc::new(RedbStorage::open(folder.0.join("state")).unwrap())).await;
}
