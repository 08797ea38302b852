use std::sync::Arc;

use gristmill::Order::{Ascending, Descending};
use gristmill::{ClusterIdentity, GrainStorage};

use super::record;
use crate::boxed::BoxFuture;

/// Checks [`names`](GrainStorage::names), [`count_names`](GrainStorage::count_names) and
/// [`load_many`](GrainStorage::load_many), which queries and indexes need.
///
/// # Panics
/// The backend violates the contract, or is not empty. The message states the rule.
pub async fn check_listing(storage: Arc<dyn GrainStorage>) {
    run_boxed(storage).await;
}

#[inline(never)]
fn run_boxed(storage: Arc<dyn GrainStorage>) -> BoxFuture<'static, ()> {
    Box::pin(run(storage))
}

async fn run(storage: Arc<dyn GrainStorage>) {
    const KIND: &str = "listed";
    const WRITES: &str = "`replace` must succeed if `old` is the stored version";
    // The collation is up to the backend, so these names have the same order in all common ones.
    let grains = [(KIND, "c"), (KIND, "a"), (KIND, "e"), (KIND, "d"), ("liste", "b"), ("listed2", "b")];
    for (version, (kind, name)) in (1..).zip(grains) {
        storage.replace(&ClusterIdentity::new(kind, name), None, Some(record(version, b"x"))).await.expect(WRITES);
    }
    storage.replace(&ClusterIdentity::new(KIND, "d"), Some(4), None).await.expect(WRITES);

    let rule = "`names` must return the first names of the kind that follow `after` and have a record";
    for (after, order, limit, expected) in [
        (None, Ascending, 9, "a c e"),
        (None, Descending, 9, "e c a"),
        (None, Ascending, 2, "a c"),
        (Some("a"), Ascending, 1, "c"),
        (Some("b"), Ascending, 9, "c e"),
        (Some("e"), Ascending, 9, ""),
        (Some("e"), Descending, 1, "c"),
    ] {
        let names = storage.names(KIND, after, order, limit).await.expect(rule);
        assert_eq!(names.join(" "), expected, "{rule}: after {after:?}, {order:?}, limit {limit}");
    }
    assert_eq!(storage.count_names(KIND).await, Ok(3), "`count_names` must count the records of the kind");

    let rule = "`load_many` must return one result for each name, in the order of the names";
    let loaded = storage.load_many(KIND, &["e", "b", "a"].map(String::from)).await;
    assert_eq!(loaded, Ok(vec![Some(record(3, b"x")), None, Some(record(2, b"x"))]), "{rule}");
}
