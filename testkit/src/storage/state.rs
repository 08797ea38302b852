use std::sync::Arc;

use gristmill::{ClusterIdentity, GrainStorage, Record};

use super::{MAX_NUMBER, STALE, TOTAL_WRITES, increment_concurrently, record};
use crate::boxed::BoxFuture;

/// Checks [`load`](GrainStorage::load) and [`replace`](GrainStorage::replace), which every backend needs.
///
/// # Panics
/// The backend violates the contract, or is not empty. The message states the rule.
pub async fn check_state(storage: Arc<dyn GrainStorage>) {
    run_boxed(storage).await;
}

#[inline(never)]
fn run_boxed(storage: Arc<dyn GrainStorage>) -> BoxFuture<'static, ()> {
    Box::pin(run(storage))
}

async fn run(storage: Arc<dyn GrainStorage>) {
    replace_requires_the_current_version(&*storage).await;
    identities_are_distinct(&*storage).await;
    concurrent_writes_are_not_lost(&storage).await;
}

async fn replace_requires_the_current_version(storage: &dyn GrainStorage) {
    const ACCEPTS: &str = "`replace` must succeed if `old` is the stored version";
    const REJECTS: &str = "`replace` must fail with `StaleWriter` unless `old` is the stored version";
    let alice = ClusterIdentity::new("account", "älice");
    assert_eq!(storage.load(&alice).await, Ok(None), "`load` must return `None` for a grain without a record");
    assert_eq!(storage.replace(&alice, None, None).await, Ok(()), "{ACCEPTS}");
    assert_eq!(storage.replace(&alice, Some(1), Some(record(2, b"b"))).await, STALE, "{REJECTS}");
    assert_eq!(storage.replace(&alice, None, Some(record(1, b""))).await, Ok(()), "{ACCEPTS}");
    assert_eq!(storage.replace(&alice, None, Some(record(2, b"b"))).await, STALE, "{REJECTS}");
    assert_eq!(storage.replace(&alice, None, None).await, STALE, "{REJECTS}");
    assert_eq!(storage.load(&alice).await, Ok(Some(record(1, b""))), "`load` must return the last accepted record");

    let rule = "a record must hold 3 MB of data, any schema, and any version below 2^63";
    let large = Record { version: MAX_NUMBER, schema: u32::MAX, data: vec![0; 3_000_000].into() };
    assert_eq!(storage.replace(&alice, Some(1), Some(large.clone())).await, Ok(()), "{rule}");
    assert!(storage.load(&alice).await.expect(rule) == Some(large), "{rule}");
    assert_eq!(storage.replace(&alice, Some(1), None).await, STALE, "{REJECTS}");
    assert_eq!(storage.replace(&alice, Some(MAX_NUMBER), None).await, Ok(()), "{ACCEPTS}");
    assert_eq!(storage.load(&alice).await, Ok(None), "`replace` without `new` must remove the record");
}

async fn identities_are_distinct(storage: &dyn GrainStorage) {
    const RULE: &str = "kind and name must be compared separately and case-sensitively";
    let grains =
        [("a", "b/c"), ("a/b", "c"), ("a", "b"), ("a", "B")].map(|(kind, name)| ClusterIdentity::new(kind, name));
    for (version, grain) in (1..).zip(&grains) {
        assert_eq!(storage.replace(grain, None, Some(record(version, b"x"))).await, Ok(()), "{RULE}");
    }
    for (version, grain) in (1..).zip(&grains) {
        assert_eq!(storage.load(grain).await, Ok(Some(record(version, b"x"))), "{RULE}");
    }
}

async fn concurrent_writes_are_not_lost(storage: &Arc<dyn GrainStorage>) {
    let grain = ClusterIdentity::new("counter", "a");
    increment_concurrently(storage, &grain, |storage, grain, old, next| {
        storage.replace(grain, old, Some(record(next, b"x")))
    })
    .await;
    let rule = "`replace` must compare the version and write in one atomic step";
    assert_eq!(storage.load(&grain).await, Ok(Some(record(TOTAL_WRITES, b"x"))), "{rule}");
}
