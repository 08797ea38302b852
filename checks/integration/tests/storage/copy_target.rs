//! `copy_storage` makes an exact copy, or reports why it cannot.

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use gristmill::{
    ClusterIdentity, Commit, GrainStorage, MemoryStorage, RowChange, SqliteStorage, StorageError, StorageFuture,
    Timing, copy_storage,
};
use gristmill_core::transaction::keys::Table;
use gristmill_support::folder::Folder;
use gristmill_testkit::TestCluster;
use gristmill_testkit::storage::{FaultyStorage, StorageOperation};

use crate::{record, reminder};

fn account(name: &str) -> ClusterIdentity {
    ClusterIdentity::new("account", name)
}

fn index() -> ClusterIdentity {
    ClusterIdentity::new("gristmill", "gristmill/index/account/cents")
}

async fn change_row(storage: &dyn GrainStorage, key: impl Into<Bytes>, change: RowChange) {
    storage.commit(&Commit::new(None, vec![(key.into(), change)])).await.unwrap();
}

/// A state and a row.
async fn source() -> MemoryStorage {
    let storage = MemoryStorage::new();
    storage.replace(&account("alice"), None, Some(record(1, b"a"))).await.unwrap();
    change_row(&storage, "Crow", RowChange::Set("x".into())).await;
    storage
}

async fn cluster(storage: &MemoryStorage) -> TestCluster {
    let storage = storage.clone();
    TestCluster::builder().members(1).configure(move |config| config.storage(storage.clone())).start().await
}

async fn assert_refused(from: &dyn GrainStorage, to: &dyn GrainStorage, reason: &str) {
    let outcome = copy_storage(from, to).await;
    assert!(matches!(&outcome, Err(StorageError::Failed(text)) if text.contains(reason)), "{reason}: {outcome:?}");
}

#[tokio::test]
async fn target_with_an_outdated_copy_is_refused() {
    let alice = account("alice");
    let call = Table::Inbox.key(&account("bob"), &[&1_u64.to_be_bytes()]);
    for reason in ["durable call to account/bob", "a row", "state of account/alice", "reminder pay of account/alice"] {
        let from = source().await;
        let to = MemoryStorage::new();
        change_row(&from, call.clone(), RowChange::Add("deposit".into())).await;
        from.replace_reminder(&alice, "pay", None, Some(reminder("pay", 5))).await.unwrap();
        assert_eq!(copy_storage(&from, &to).await, Ok(1));
        match reason {
            "durable call to account/bob" => change_row(&from, call.clone(), RowChange::Remove).await,
            "a row" => change_row(&from, "Crow", RowChange::Set("y".into())).await,
            "state of account/alice" => from.replace(&alice, Some(1), None).await.unwrap(),
            _ => from.replace_reminder(&alice, "pay", Some(5), None).await.unwrap(),
        }
        from.replace(&account("aaron"), None, Some(record(1, b"new"))).await.unwrap();
        assert_refused(&from, &to, reason).await;
        assert_eq!(to.load(&account("aaron")).await, Ok(None), "nothing was copied");
    }
}

#[tokio::test(start_paused = true)]
async fn target_that_a_cluster_has_used_is_refused() {
    let from = source().await;
    let to = MemoryStorage::new();
    copy_storage(&from, &to).await.unwrap();
    cluster(&to).await.shutdown(0).await.unwrap();
    change_row(&to, "Crow", RowChange::Remove).await;
    assert_refused(&from, &to, "has been used by a cluster").await;
}

#[tokio::test(start_paused = true)]
async fn a_target_is_refused_while_members_run() {
    for crashes in [false, true] {
        let from = source().await;
        let to = MemoryStorage::new();
        let mut cluster = cluster(&to).await;
        assert_refused(&from, &to, "is in use by the cluster").await;
        assert_eq!(to.load(&account("alice")).await, Ok(None));
        if crashes {
            cluster.crash(0).await
        } else {
            cluster.shutdown(0).await.unwrap()
        }
        assert_eq!(copy_storage(&from, &to).await, Ok(1));
        assert_eq!(copy_storage(&from, &to).await, Ok(1), "as after a failure");
    }
}

#[tokio::test(start_paused = true)]
async fn members_that_poll_rarely_have_time_to_respond() {
    let mut slow = Timing::lan();
    slow.membership.probe_interval *= 20;
    slow.membership.isolated_after *= 20;
    slow.membership.quarantine_ttl *= 20;
    let from = source().await;
    let to = MemoryStorage::new();
    let storage = to.clone();
    let builder = TestCluster::builder().members(1);
    let mut cluster =
        builder.configure(move |config| config.storage(storage.clone()).timing(slow.clone())).start().await;

    // The second challenge directly follows a poll, so its response takes the longest.
    assert_refused(&from, &to, "is in use by the cluster").await;
    assert_refused(&from, &to, "is in use by the cluster").await;

    cluster.crash(0).await;
    assert_eq!(copy_storage(&from, &to).await, Ok(1));
}

#[tokio::test]
async fn a_storage_is_not_copied_onto_itself() {
    let folder = Folder::new("copy-itself");
    let [one, other] = [(); 2].map(|()| SqliteStorage::open(folder.0.join("state")).unwrap());
    copy_storage(&source().await, &one).await.unwrap();
    assert_refused(&one, &other, "same database").await;
    assert_eq!(one.grains(None, 9).await, Ok(vec![account("alice")]));
    one.replace(&ClusterIdentity::new("gristmill", "storage"), None, Some(record(1, b""))).await.unwrap();
    assert_refused(&one, &other, "same database").await;
}

#[tokio::test]
async fn index_status_is_copied_from_the_source() {
    for status in [None, Some(record(2, b"building"))] {
        let from = source().await;
        let to = MemoryStorage::new();
        from.replace(&index(), None, status.clone()).await.unwrap();
        // An index is complete at once on an empty backend.
        to.replace(&index(), None, Some(record(1, b"complete"))).await.unwrap();
        assert_eq!(copy_storage(&from, &to).await, Ok(1));
        assert_eq!(to.load(&index()).await, Ok(status));
    }
}

/// A target that has only `load`, `commit` and `scan`. Before each commit it runs a hook with its number.
fn minimal_target<F>(hook: impl Fn(usize, MemoryStorage) -> F + Send + Sync + 'static) -> FaultyStorage
where
    F: Future<Output = Result<(), StorageError>> + Send + 'static,
{
    let data = MemoryStorage::new();
    let commits = AtomicUsize::new(0);
    let storage = FaultyStorage::new(data.clone());
    storage.before(move |operation| -> StorageFuture<'static, ()> {
        let outcome = match operation {
            StorageOperation::Commit(_) => {
                return Box::pin(hook(commits.fetch_add(1, Ordering::Relaxed), data.clone()));
            }
            StorageOperation::Other { method: "grains", .. } => Err(StorageError::NoList),
            StorageOperation::Other { method: "appended", .. } => Err(StorageError::NoTurns),
            StorageOperation::Other { method: "reminders" | "replace_reminder", .. } => Err(StorageError::NoReminders),
            _ => Ok(()),
        };
        Box::pin(std::future::ready(outcome))
    });
    storage
}

#[tokio::test]
async fn interrupted_copy_resumes() {
    let from = source().await;
    from.replace(&index(), None, Some(record(1, b"complete"))).await.unwrap();
    for number in 0..250 {
        change_row(&from, format!("I{number}"), RowChange::Set(Bytes::new())).await;
    }
    // One commit for the state, two for the rows, and one for the index.
    for failing in 0..4 {
        let to = minimal_target(move |number, _| async move {
            if number == failing { Err(StorageError::Failed("lost".into())) } else { Ok(()) }
        });
        assert_refused(&from, &to, "lost").await;
        assert_eq!(to.load(&index()).await, Ok(None));
        let from = from.clone();
        // Spawning checks that the future is `Send`.
        let (copied, to) = tokio::spawn(async move { (copy_storage(&from, &to).await, to) }).await.unwrap();
        assert_eq!((copied, to.count_rows(b"A".as_slice()..b"Z").await), (Ok(1), Ok(251)));
        assert_eq!(to.load(&index()).await, Ok(Some(record(1, b"complete"))));
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_fails_if_members_change_the_source() {
    let from = source().await;
    let _cluster = cluster(&from).await;
    assert_eq!(copy_storage(&from, &MemoryStorage::new()).await, Ok(1), "idle members do no harm");
    let changed = from.clone();
    let to = minimal_target(move |number, _| {
        let changed = changed.clone();
        let new = Some(reminder("pay", u64::MAX >> 1));
        let alice = account("alice");
        async move { if number == 1 { changed.replace_reminder(&alice, "pay", None, new).await } else { Ok(()) } }
    });
    assert_refused(&from, &to, "has changed in the source").await;
}

#[tokio::test(start_paused = true)]
async fn a_copy_fails_if_a_member_starts_on_the_target() {
    let to = minimal_target(async |_, data: MemoryStorage| {
        let ownership = ClusterIdentity::new("gristmill", "members");
        drop(data.replace(&ownership, None, Some(record(1, b""))).await);
        Ok(())
    });
    assert_refused(&source().await, &to, "a member has started on the target").await;
}
