use std::sync::Arc;

use bytes::Bytes;
use gristmill::RowChange::{Add, Append, Clear, Remove, Set};
use gristmill::{ClusterIdentity, Commit, GrainStorage, NewState, Order, Record, RowChange, StateChange, StorageError};

use super::{MAX_NUMBER, STALE, TOTAL_WRITES, increment_concurrently, record};
use crate::boxed::BoxFuture;

const ACCEPTS: &str = "a commit must succeed if all its conditions hold";
const REJECTS: &str = "a commit must fail with `StaleWriter` if one of its conditions does not hold";
const SCANS: &str = "`scan` must succeed";

/// Checks [`commit`](GrainStorage::commit), [`scan`](GrainStorage::scan) and [`count_rows`](GrainStorage::count_rows),
/// which transactions, durable calls and collections need.
///
/// If the backend is persistent, open the same data again and call this a second time. That checks that the numbers of
/// [appended](RowChange::Append) rows keep increasing after a restart.
///
/// # Panics
/// The backend violates the contract, or has data that this module has not written. The message states the rule.
pub async fn check_commits(storage: Arc<dyn GrainStorage>) {
    run_boxed(storage).await;
}

#[inline(never)]
fn run_boxed(storage: Arc<dyn GrainStorage>) -> BoxFuture<'static, ()> {
    Box::pin(run(storage))
}

async fn run(storage: Arc<dyn GrainStorage>) {
    commit_is_atomic(&*storage).await;
    state_changes_with_its_version(&*storage).await;
    appended_rows_keep_their_order(&*storage).await;
    scan_returns_a_sorted_range(&*storage).await;
    long_keys_and_large_values_are_stored(&*storage).await;
    concurrent_commits_are_not_lost(&storage).await;
}

fn alice() -> ClusterIdentity {
    ClusterIdentity::new("saver", "älice")
}

fn state(old: Option<u64>, new: NewState) -> Option<StateChange> {
    Some(StateChange { grain: alice(), old, new })
}

fn bytes(text: impl AsRef<[u8]>) -> Bytes {
    Bytes::copy_from_slice(text.as_ref())
}

async fn commit<const N: usize>(
    storage: &dyn GrainStorage,
    state: Option<StateChange>,
    rows: [(&str, RowChange); N],
) -> Result<(), StorageError> {
    let rows = rows.into_iter().map(|(key, change)| (bytes(key), change)).collect();
    storage.commit(&Commit::new(state, rows)).await
}

/// Applies the same change to each of these rows, in one commit.
async fn change_all(storage: &dyn GrainStorage, rows: &[(Bytes, Bytes)], change: RowChange) {
    let changes = rows.iter().map(|(key, _)| (key.clone(), change.clone())).collect();
    storage.commit(&Commit::new(None, changes)).await.expect(ACCEPTS);
}

/// The rows whose keys have this prefix.
async fn rows(storage: &dyn GrainStorage, prefix: &str) -> Vec<(Bytes, Bytes)> {
    let end = [prefix.as_bytes(), &[0xff; 9]].concat();
    storage.scan(prefix.as_bytes()..&end, Order::Ascending, usize::MAX).await.expect(SCANS)
}

fn values(rows: &[(Bytes, Bytes)]) -> Vec<Bytes> {
    rows.iter().map(|(_, value)| value.clone()).collect()
}

async fn commit_is_atomic(storage: &dyn GrainStorage) {
    const APPLIES: &str = "a commit that succeeds must apply all its changes";
    let value = || bytes("x");
    let stored = async || (storage.load(&alice()).await.expect("`load` must succeed"), rows(storage, "atomic/").await);
    let first = state(None, NewState::Record(record(1, b"a")));
    assert_eq!(commit(storage, first.clone(), [("atomic/there", Add(value()))]).await, Ok(()), "{ACCEPTS}");
    let second = || state(Some(1), NewState::Record(record(2, b"b")));
    let before = stored().await;
    for (state, row) in [
        (second(), ("atomic/there", Add(value()))),
        (second(), ("atomic/missing", Remove)),
        (None, ("atomic/missing", Remove)),
        (first, ("atomic/there", Remove)),
        (state(Some(2), NewState::Record(record(3, b"c"))), ("atomic/there", Remove)),
        (state(Some(2), NewState::Version(3)), ("atomic/there", Remove)),
        (state(Some(2), NewState::Nothing), ("atomic/there", Remove)),
        (state(None, NewState::Nothing), ("atomic/there", Remove)),
    ] {
        let case = format!("{state:?} with {row:?}, while version 1 is stored");
        let changes =
            [("atomic/added", Add(value())), ("atomic/appended", Append(value())), row, ("atomic/set", Set(value()))];
        assert_eq!(commit(storage, state, changes).await, STALE, "{REJECTS}: {case}");
        assert_eq!(stored().await, before, "a rejected commit must change nothing: {case}");
    }
    let changes = [("atomic/there", Remove), ("atomic/set", Set(value())), ("atomic/missing", Clear)];
    assert_eq!(commit(storage, second(), changes).await, Ok(()), "{ACCEPTS}");
    assert_eq!(stored().await, (Some(record(2, b"b")), vec![(bytes("atomic/set"), value())]), "{APPLIES}");
    assert_eq!(commit(storage, None, [("atomic/set", Set(bytes("y")))]).await, Ok(()), "{ACCEPTS}");
    assert_eq!(rows(storage, "atomic/").await, [(bytes("atomic/set"), bytes("y"))], "`Set` must overwrite a row");
    assert_eq!(commit(storage, state(Some(2), NewState::Nothing), [("atomic/set", Clear)]).await, Ok(()), "{ACCEPTS}");
    assert_eq!(stored().await, (None, vec![]), "{APPLIES}");
}

async fn state_changes_with_its_version(storage: &dyn GrainStorage) {
    const REMOVES: &str = "`NewState::Nothing` must leave no record";
    assert_eq!(commit(storage, None, []).await, Ok(()), "an empty commit must succeed");
    assert_eq!(commit(storage, state(None, NewState::Nothing), []).await, Ok(()), "{ACCEPTS}");
    assert_eq!(storage.load(&alice()).await, Ok(None), "{REMOVES}");

    let rule = "a record must hold 3 MB of data, any schema, and any version below 2^63";
    let large = Record { version: 1, schema: u32::MAX, data: vec![7; 3_000_000].into() };
    assert_eq!(commit(storage, state(None, NewState::Record(large.clone())), []).await, Ok(()), "{rule}");
    assert_eq!(commit(storage, state(Some(1), NewState::Version(MAX_NUMBER)), []).await, Ok(()), "{rule}");
    let rule = "`NewState::Version` must change the version, and keep the schema and the data";
    assert!(storage.load(&alice()).await.expect(rule) == Some(Record { version: MAX_NUMBER, ..large }), "{rule}");
    assert_eq!(commit(storage, state(Some(1), NewState::Version(2)), []).await, STALE, "{REJECTS}");

    let rule = "`replace` and `commit` must change the same record";
    assert_eq!(storage.replace(&alice(), Some(MAX_NUMBER), Some(record(3, b"c"))).await, Ok(()), "{rule}");
    assert_eq!(commit(storage, state(Some(3), NewState::Nothing), []).await, Ok(()), "{rule}");
    assert_eq!(storage.load(&alice()).await, Ok(None), "{REMOVES}");
}

/// The number that follows the prefix in a key.
fn suffix(key: &[u8], prefix: &str) -> u64 {
    let number = key.strip_prefix(prefix.as_bytes()).and_then(|rest| rest.try_into().ok());
    u64::from_be_bytes(number.expect("`Append` must extend the key by a big-endian number of 8 bytes"))
}

async fn appended_rows_keep_their_order(storage: &dyn GrainStorage) {
    const ORDER: &str =
        "appended rows must be numbered in the order of the commit, across all keys, as 8 big-endian bytes";
    const UNIQUE: &str =
        "the number of an appended row must exceed all earlier ones, even after a removal or a restart";
    let text = |number: usize| bytes(number.to_string());
    // An earlier run on the same data has left its last number.
    let mut last = rows(storage, "last").await.first().map_or(0, |(_, last)| suffix(last, ""));
    for _ in 0..3 {
        let changes =
            [("list/a", 0), ("list/b", 1), ("list/a", 2), ("list/a", 3)].map(|(key, n)| (key, Append(text(n))));
        assert_eq!(commit(storage, None, changes).await, Ok(()), "{ACCEPTS}");
        let a = rows(storage, "list/a").await;
        let b = rows(storage, "list/b").await;
        assert_eq!((values(&a), values(&b)), ([0, 2, 3].map(text).into(), vec![text(1)]), "{ORDER}");
        let numbers = [0, 1, 2].map(|row| suffix(&a[row].0, "list/a"));
        let other = suffix(&b[0].0, "list/b");
        assert!(last < numbers[0], "{UNIQUE}: {numbers:?} follow {last}");
        assert!(numbers[0] < other && other < numbers[1], "{ORDER}: {numbers:?} and {other}");
        last = numbers[2];
        change_all(storage, &rows(storage, "list/").await, Remove).await;
    }
    assert_eq!(commit(storage, None, [("last", Set(bytes(last.to_be_bytes())))]).await, Ok(()), "{ACCEPTS}");

    let many = (0..1_000).map(|number| (bytes("list/c"), Append(text(number)))).collect();
    assert_eq!(storage.commit(&Commit::new(None, many)).await, Ok(()), "a commit must hold 1,000 rows");
    let stored = rows(storage, "list/c").await;
    assert_eq!(stored.len(), 1_000, "a commit must append all its rows");
    for (position, (key, value)) in stored.iter().enumerate() {
        assert_eq!(*value, text(position), "{ORDER}: row {position} of the scan has the key {key:?}");
    }
    change_all(storage, &stored, Clear).await;
}

async fn scan_returns_a_sorted_range(storage: &dyn GrainStorage) {
    const RULE: &str = "`scan` must return the first rows of the half-open range, ordered by the bytes of their keys";
    let keys: [&[u8]; 8] = [b"k", b"k\0", b"k\0\0", b"k\0\x01", b"k\x01", b"ka", b"k\x80", b"k\xff\xff"];
    let all = keys.map(|key| (bytes(key), Bytes::new()));
    let reversed = Vec::from_iter(all.iter().rev().cloned());
    change_all(storage, &reversed, Add(Bytes::new())).await;
    let cases: [(&[u8], &[u8], _, _); 7] = [
        (b"k", b"l", 99, 0..8),
        (b"k", b"l", 3, 0..3),
        (b"k", b"l", 0, 0..0),
        (b"k\0", b"k\x80", 99, 1..6),
        (b"k\0\x02", b"k\x80\0", 99, 4..7),
        (b"k", b"k", 99, 0..0),
        (b"l", b"k", 99, 0..0),
    ];
    for (from, to, limit, expected) in cases {
        let found = storage.scan(from..to, Order::Ascending, limit).await.expect(SCANS);
        assert_eq!(found, all[expected], "{RULE}: {:?}, limit {limit}", bytes(from)..bytes(to));
    }
    let last = storage.scan(b"k\0"..b"k\x80", Order::Descending, 2).await.expect(SCANS);
    assert_eq!(last, reversed[2..4], "a descending `scan` must begin with the last row of the range");
    assert_eq!(storage.count_rows(b"k\0"..b"k\x80").await, Ok(5), "`count_rows` must count the half-open range");
    change_all(storage, &reversed, Remove).await;
    assert_eq!(storage.scan(b"k"..b"l", Order::Ascending, 99).await, Ok(vec![]), "`Remove` must delete its row");
}

async fn long_keys_and_large_values_are_stored(storage: &dyn GrainStorage) {
    const RULE: &str = "a row must hold a key of 2,100 bytes and a value of 3 MB";
    // The keys are random, so that a database cannot compress them.
    let key = |_| b"long".iter().copied().chain((4..2_100).map(|_| rand::random::<u8>())).collect::<Bytes>();
    let mut keys = Vec::from_iter((0..20).map(key));
    keys.sort();
    let value = |number: usize| if number == 0 { vec![3; 3_000_000].into() } else { bytes(number.to_string()) };
    let expected = Vec::from_iter(keys.into_iter().zip((0..).map(value)));
    let add = expected.iter().map(|(key, value)| (key.clone(), Add(value.clone()))).collect();
    assert_eq!(storage.commit(&Commit::new(None, add)).await, Ok(()), "{RULE}");
    assert!(rows(storage, "long").await == expected, "{RULE}");
    change_all(storage, &expected, Remove).await;
}

/// Each commit increments the version of one grain, and appends a row with that version.
async fn concurrent_commits_are_not_lost(storage: &Arc<dyn GrainStorage>) {
    increment_concurrently(storage, &alice(), |storage, _, old, next| {
        let new = old.map_or_else(|| NewState::Record(record(1, b"x")), |_| NewState::Version(next));
        Box::pin(commit(storage, state(old, new), [("note", Append(bytes(next.to_be_bytes())))]))
    })
    .await;
    let rule = "a commit must check its conditions and write in one atomic step";
    assert_eq!(storage.load(&alice()).await, Ok(Some(record(TOTAL_WRITES, b"x"))), "{rule}");
    let notes = rows(&**storage, "note").await;
    let versions = (1..=TOTAL_WRITES).map(|version| bytes(version.to_be_bytes()));
    assert!(values(&notes).into_iter().eq(versions), "concurrent commits must append one row each, in commit order");
    let remove = notes.into_iter().map(|(key, _)| (key, Remove)).collect();
    storage.commit(&Commit::new(state(Some(TOTAL_WRITES), NewState::Nothing), remove)).await.expect(ACCEPTS);
}
