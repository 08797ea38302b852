//! The contract suite detects defective backends, and `FaultyStorage` is transparent without hooks.

use std::sync::Arc;

use gristmill::{ClusterIdentity, Commit, GrainStorage, MemoryStorage, Record, RowChange, StorageError, StorageFuture};
use gristmill_testkit::storage::{
    FaultyStorage, StorageOperation, check_commit_all, check_commits, check_listing, check_reminders, check_state,
};

use crate::{record, suite};

/// A backend with state, but without transactions or reminders.
#[derive(Debug, Clone, Default)]
pub(crate) struct StateOnly(MemoryStorage);

impl GrainStorage for StateOnly {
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

/// A backend that runs `defect` on its data before each commit.
fn defective<F>(defect: impl Fn(MemoryStorage, Commit) -> F + Send + Sync + 'static) -> Arc<dyn GrainStorage>
where
    F: Future<Output = Result<(), StorageError>> + Send + 'static,
{
    let data = MemoryStorage::new();
    let storage = FaultyStorage::new(data.clone());
    storage.before(move |operation| {
        let damage =
            if let StorageOperation::Commit(commit) = operation { Some(defect(data.clone(), commit)) } else { None };
        async { if let Some(damage) = damage { damage.await } else { Ok(()) } }
    });
    Arc::new(storage)
}

#[tokio::test]
#[should_panic(expected = "`replace` must fail with `StaleWriter` unless `old` is the stored version")]
async fn suite_detects_ignored_versions() {
    check_state(defective(async |data: MemoryStorage, commit: Commit| {
        let state = commit.state.unwrap();
        let stored = data.load(&state.grain).await?.map(|record| record.version);
        data.replace(&state.grain, stored, state.old.map(|expected| record(expected, b""))).await
    }))
    .await;
}

#[tokio::test]
#[should_panic(expected = "`commit_all`")]
async fn suite_detects_partial_groups() {
    let data = MemoryStorage::new();
    let storage = FaultyStorage::new(data.clone());
    storage.before(move |operation| {
        let data = data.clone();
        async move {
            if let StorageOperation::CommitAll(commits) = operation {
                drop(data.commit(&commits[0]).await);
            }
            Ok(())
        }
    });
    check_commit_all(Arc::new(storage)).await;
}

#[tokio::test]
#[should_panic(expected = "a rejected commit must change nothing")]
async fn suite_detects_partial_commits() {
    check_commits(defective(async |data: MemoryStorage, mut commit: Commit| {
        commit.rows.retain(|(_, change)| matches!(change, RowChange::Set(_)));
        data.commit(&Commit::new(None, commit.rows)).await
    }))
    .await;
}

#[tokio::test]
#[should_panic(expected = "`names` must return")]
async fn suite_detects_missing_listing() {
    check_listing(Arc::new(StateOnly::default())).await;
}

#[tokio::test]
#[should_panic(expected = "`replace_reminder` must succeed")]
async fn suite_detects_missing_reminders() {
    check_reminders(Arc::new(StateOnly::default())).await;
}

#[tokio::test]
async fn healed_faulty_storage_passes_the_suite() {
    let storage = FaultyStorage::new(MemoryStorage::new());
    storage.before(async |_| Err(StorageError::Unavailable("injected".into())));
    storage.after(async |_| Err(StorageError::Failed("injected".into())));
    storage.heal();
    // Spawning checks that the futures of the suite are `Send`.
    tokio::spawn(suite(Arc::new(storage))).await.unwrap();
}

#[tokio::test]
async fn only_a_fault_after_the_write_leaves_it_stored() {
    let data = MemoryStorage::new();
    let grain = ("account", "alice").into();
    let lost = || StorageError::Failed("lost".into());
    let storage = FaultyStorage::new(data.clone());
    storage.before(move |_| async move { Err(lost()) });
    assert_eq!(storage.replace(&grain, None, Some(record(1, b"a"))).await, Err(lost()));
    assert_eq!(data.load(&grain).await, Ok(None));

    storage.heal();
    storage.after(move |_| async move { Err(lost()) });
    assert_eq!(storage.replace(&grain, None, Some(record(1, b"a"))).await, Err(lost()));
    assert_eq!(data.load(&grain).await, Ok(Some(record(1, b"a"))));
    assert_eq!(storage.replace(&grain, None, None).await, Err(StorageError::StaleWriter));
}
