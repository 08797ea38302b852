use std::sync::Arc;

use bytes::Bytes;
use gristmill::RowChange::{Add, Append, Clear, Remove};
use gristmill::{ClusterIdentity, Commit, GrainStorage, NewState, Order, RowChange, StateChange};

use super::{STALE, TOTAL_WRITES, increment_concurrently, record};
use crate::boxed::BoxFuture;

const ACCEPTS: &str = "`commit_all` must succeed if the conditions of all commits hold";
const REJECTS: &str = "`commit_all` must fail with `StaleWriter` if a condition of one commit does not hold";
const IS_ATOMIC: &str = "after `StaleWriter`, `commit_all` must have applied no commit";
const LOADS: &str = "`load` must succeed";

const NAMES: [&str; 3] = ["alice", "bob", "carol"];

/// The prefix of the appended rows.
const LOG: &[u8] = b"group/log/";

/// Checks [`commit_all`](GrainStorage::commit_all), which atomic calls need.
///
/// # Panics
/// The backend violates the contract, or has data that this module has not written. The message states the rule.
pub async fn check_commit_all(storage: Arc<dyn GrainStorage>) {
    run_boxed(storage).await;
}

#[inline(never)]
fn run_boxed(storage: Arc<dyn GrainStorage>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        rejected_group_stores_nothing(&*storage, None).await;
        assert_eq!(storage.commit_all(&group(None, 1)).await, Ok(()), "{ACCEPTS}");
        rejected_group_stores_nothing(&*storage, Some(1)).await;
        assert_eq!(storage.commit_all(&group(Some(1), 2)).await, Ok(()), "{ACCEPTS}");
        all_commits_are_stored(&*storage).await;
        remove_all(&*storage, 2).await;

        concurrent_groups_stay_whole(&storage).await;
        remove_all(&*storage, TOTAL_WRITES).await;
    })
}

fn grain(name: &str) -> ClusterIdentity {
    ClusterIdentity::new("partner", name)
}

fn commit(name: &str, old: Option<u64>, new: NewState, rows: Vec<(Bytes, RowChange)>) -> Commit {
    Commit::new(Some(StateChange { grain: grain(name), old, new }), rows)
}

/// Each commit replaces the record of its grain, and appends the grain's name.
fn group(old: Option<u64>, new: u64) -> [Commit; 3] {
    NAMES.map(|name| commit(name, old, NewState::Record(record(new, b"x")), vec![(LOG.into(), Append(name.into()))]))
}

async fn versions(storage: &dyn GrainStorage) -> Vec<Option<u64>> {
    let mut versions = Vec::new();
    for name in NAMES {
        versions.push(storage.load(&grain(name)).await.expect(LOADS).map(|record| record.version));
    }
    versions
}

async fn rows(storage: &dyn GrainStorage) -> Vec<(Bytes, Bytes)> {
    storage.scan(b"group/"..b"group0", Order::Ascending, usize::MAX).await.expect("`scan` must succeed")
}

async fn rejected_group_stores_nothing(storage: &dyn GrainStorage, stored: Option<u64>) {
    let before = rows(storage).await;
    let mut violations = vec![(Bytes::from("group/missing"), Remove)];
    violations.extend(before.first().map(|(key, _)| (key.clone(), Add(Bytes::new()))));

    for position in 0..NAMES.len() {
        let mut stale = group(stored, 9);
        stale[position] = group(Some(8), 9)[position].clone();
        assert_eq!(storage.commit_all(&stale).await, STALE, "{REJECTS}");

        for violation in &violations {
            let mut violating = group(stored, 9);
            violating[position].rows.push(violation.clone());
            assert_eq!(storage.commit_all(&violating).await, STALE, "{REJECTS}");
        }
    }
    assert_eq!(versions(storage).await, [stored; 3], "{IS_ATOMIC}");
    assert_eq!(rows(storage).await, before, "{IS_ATOMIC}");
}

async fn all_commits_are_stored(storage: &dyn GrainStorage) {
    assert_eq!(versions(storage).await, [Some(2); 3], "`commit_all` must store the record of each commit");
    let names: Vec<_> = rows(storage).await.into_iter().map(|(_, name)| name).collect();
    assert_eq!(names, NAMES.repeat(2), "`commit_all` must append rows in the order of the commits");
}

/// The writers read only the version of the first grain, so they make progress only if the others keep in step.
async fn concurrent_groups_stay_whole(storage: &Arc<dyn GrainStorage>) {
    increment_concurrently(storage, &grain(NAMES[0]), |storage, _, old, next| {
        Box::pin(async move { storage.commit_all(&group(old, next)).await })
    })
    .await;
    let rule = "concurrent calls of `commit_all` must each apply all of their commits, or none";
    assert_eq!(versions(&**storage).await, [Some(TOTAL_WRITES); 3], "{rule}");
    assert_eq!(rows(&**storage).await.len() as u64, 3 * TOTAL_WRITES, "{rule}");
}

async fn remove_all(storage: &dyn GrainStorage, version: u64) {
    let mut removals = NAMES.map(|name| commit(name, Some(version), NewState::Nothing, Vec::new()));
    removals[0].rows = rows(storage).await.into_iter().map(|(key, _)| (key, Clear)).collect();
    assert_eq!(storage.commit_all(&removals).await, Ok(()), "{ACCEPTS}");
}
