//! Commits that are slow, or that meet a transaction which has not ended, as one that a crash has hidden.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clearing_a_row_waits_for_its_insert() {
    let Some(target) = target("citus_clear").await else { return };
    let (storage, other, key) = (target.connect().await, target.session().await, &b"Iaccount\0email\0alice"[..]);
    other.batch_execute("BEGIN").await.unwrap();
    other.execute("INSERT INTO gristmill_rows VALUES ($1, '', 52)", &[&key]).await.unwrap();
    let clear = Commit::new(None, vec![(key.into(), RowChange::Clear)]);
    let early = storage.commit(&clear).await;
    assert!(matches!(early, Err(StorageError::Unavailable(_))), "{early:?}");
    other.batch_execute("COMMIT").await.unwrap();
    // The second time, there is no row.
    for _ in 0..2 {
        assert_eq!(storage.commit(&clear).await, Ok(()));
        assert_eq!(values(&storage, keys::only(key.into())).await, Ok(vec![]));
    }
    target.remove().await;
}
