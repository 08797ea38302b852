//! SQLite: the positions of appended rows, and the atomicity of commits that share a transaction.

use bytes::Bytes;
use futures_util::future::join_all;
use gristmill::{Commit, GrainStorage as _, Order, RowChange, SqliteStorage, StorageError};
use gristmill_support::folder::Folder;
use rusqlite::Connection;

const APPEND: RowChange = RowChange::Append(Bytes::new());
const ADD: RowChange = RowChange::Add(Bytes::new());

fn commit<const N: usize>(rows: [(&[u8], RowChange); N]) -> Commit {
    Commit::new(None, rows.map(|(key, change)| (Bytes::copy_from_slice(key), change)).into())
}

fn key(prefix: &[u8], number: u64) -> Vec<u8> {
    [prefix, &number.to_be_bytes()].concat()
}

async fn keys(storage: &SqliteStorage) -> Vec<Bytes> {
    storage.scan(b"a"..b"z", Order::Ascending, 100).await.unwrap().into_iter().map(|(key, _)| key).collect()
}

#[tokio::test]
async fn appended_rows_are_located() {
    let folder = Folder::new("locate");
    let storage = SqliteStorage::open(folder.0.join("state")).unwrap();
    let locate = async |commit: Commit| {
        let positions = storage.commit_and_locate(&commit).await.unwrap();
        positions.iter().map(|position| (position.number, position.is_first)).collect::<Vec<_>>()
    };
    assert_eq!(storage.appended(254).await, Ok(254));
    assert_eq!(locate(commit([(b"b", ADD)])).await, []);
    let first = commit([(b"c", APPEND), (b"e", ADD), (b"d", APPEND), (b"c", APPEND)]);
    assert_eq!(locate(first).await, [(255, true), (256, true), (257, false)]);
    assert_eq!(keys(&storage).await, [b"b".into(), key(b"c", 255), key(b"c", 257), key(b"d", 256), b"e".into()]);
    assert_eq!(locate(commit([(b"d", APPEND)])).await, [(258, false)]);

    let emptied = commit([(&key(b"d", 256), RowChange::Remove), (b"d", APPEND), (&key(b"d", 258), RowChange::Remove)]);
    assert_eq!(locate(emptied).await, [(259, true)]);
    let rewritten = commit([(&key(b"d", 259), RowChange::Remove), (b"d", APPEND), (&key(&key(b"d", 259), 1), ADD)]);
    assert_eq!(locate(rewritten).await, [(260, false)]);
    assert_eq!(storage.appended(0).await, Ok(260));
}

#[tokio::test]
async fn a_rejected_commit_leaves_nothing_in_its_batch() {
    let folder = Folder::new("batch");
    let path = folder.0.join("state");
    let storage = SqliteStorage::open(&path).unwrap();
    let other = Connection::open(&path).unwrap();
    let commits = [
        commit([(b"q", APPEND), (b"a", ADD)]),
        commit([(b"a", ADD)]),
        commit([(b"r", APPEND), (b"b", ADD), (b"a", ADD)]),
        commit([(b"r", APPEND), (b"q", APPEND)]),
        commit([(b"c", ADD), (b"missing", RowChange::Remove)]),
    ];
    // The lock makes all of them wait for the same transaction.
    other.execute_batch("BEGIN IMMEDIATE").unwrap();
    let batch = join_all(commits.iter().map(|commit| storage.commit_and_locate(commit)));
    let (outcomes, ()) = tokio::join!(batch, async { other.execute_batch("COMMIT").unwrap() });
    let outcomes = outcomes.into_iter().map(|outcome| Ok(outcome?.iter().map(|row| row.is_first).collect()));
    let stale = || Err(StorageError::StaleWriter);
    assert_eq!(outcomes.collect::<Vec<_>>(), [Ok(vec![true]), stale(), stale(), Ok(vec![true, false]), stale()]);
    assert_eq!(keys(&storage).await, [b"a".into(), key(b"q", 1), key(b"q", 3), key(b"r", 2)]);
}
