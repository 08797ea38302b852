//! SQLite: the index of stored answers.

use std::ops::Range;

use bytes::Bytes;
use gristmill::{Commit, GrainStorage as _, RowChange, SqliteStorage, copy_storage};
use gristmill_core::transaction::{IndexScan, Rows, StoredAnswer};
use gristmill_core::wall_time;
use gristmill_support::folder::Folder;
use prost::Message as _;
use rusqlite::Connection;

const STEP: u64 = wall_time::millis(IndexScan::TIME_STEP);
const NOW: u64 = 110_000_000 * STEP;
const ALWAYS: Range<u64> = 0..u64::MAX;

fn answer(slot: u8, name: &str, answered: u64) -> (Bytes, Bytes) {
    let value = StoredAnswer { answered, hash: 7, ..StoredAnswer::default() }.encode_to_vec();
    ([&[b'A', slot], name.as_bytes()].concat().into(), value.into())
}

/// The rows as the index returns them.
fn cut<'a>(rows: impl IntoIterator<Item = &'a (Bytes, Bytes)>) -> Rows {
    rows.into_iter().map(|(key, value)| (key.clone(), value.slice(..value.len().min(7)))).collect()
}

async fn set(storage: &SqliteStorage, rows: &[(Bytes, Bytes)]) {
    let rows = rows.iter().map(|(key, value)| (key.clone(), RowChange::Set(value.clone())));
    storage.commit(&Commit::new(None, rows.collect())).await.unwrap();
}

async fn scan(storage: &SqliteStorage, slot: u8, times: Range<u64>, limit: usize) -> Option<Rows> {
    storage.scan_index(&IndexScan::Answers { slot, times, limit }).await.unwrap()
}

#[tokio::test]
async fn answers_are_scanned_by_slot_and_time() {
    // The times differ in each byte of the varint, and the keys have the opposite order.
    let mut times: Vec<_> = (0..41).map(|bit| NOW + (1 << bit)).chain([1 << 35, NOW - 1, NOW, (1 << 42) - 1]).collect();
    times.sort_unstable();
    let of_slot = |slot| times.iter().map(|time| answer(slot, &(u64::MAX - time).to_string(), *time)).collect::<Rows>();
    let folder = Folder::new("answers");
    for encoding in ["UTF-8", "UTF-16"] {
        let path = folder.0.join(encoding);
        let create = format!("PRAGMA encoding = '{encoding}'; CREATE TABLE users (name)");
        Connection::open(&path).unwrap().execute_batch(&create).unwrap();
        let storage = SqliteStorage::open(&path).unwrap();
        set(&storage, &[of_slot(0), of_slot(15), vec![("C\0".into(), answer(0, "", NOW).1)]].concat()).await;
        let bounds = || times.iter().copied().chain([0, 1, STEP, 1 << 42, u64::MAX]);
        for (slot, range) in bounds().flat_map(|time| [(0, 0..time), (15, time..u64::MAX), (0, NOW..time)]) {
            let rows = of_slot(slot);
            let steps = range.start / STEP..range.end / STEP;
            let expected = rows.iter().zip(&times).filter(|(_, time)| steps.contains(&(*time / STEP)));
            let expected = cut(expected.map(|(row, _)| row));
            assert_eq!(scan(&storage, slot, range.clone(), usize::MAX).await, Some(expected), "{range:?}");
        }
        assert_eq!(scan(&storage, 15, ALWAYS, 3).await, Some(cut(&of_slot(15)[..3])));
        assert_eq!(scan(&storage, 1, ALWAYS, 3).await, Some(Vec::new()));
        assert_eq!(storage.scan_index(&IndexScan::Inbox { slot: 0, after: 0, limit: 1 }).await, Ok(None));
    }
}

#[tokio::test]
async fn answers_without_a_valid_time_count_as_oldest() {
    let folder = Folder::new("malformed");
    let storage = SqliteStorage::open(folder.0.join("state")).unwrap();
    let valid = [answer(0, "", NOW)];
    let short = (0..7).map(|length| valid[0].1.slice(..length));
    let other = [answer(0, "", 5).1, answer(0, "", 1 << 42).1, vec![0xff; 20].into(), "not protobuf".into()];
    let malformed: Rows = (0..).zip(short.chain(other)).map(|(at, value)| (vec![b'A', 0, at].into(), value)).collect();
    set(&storage, &[&malformed[..], &valid, &[("A".into(), Bytes::new())]].concat()).await;
    assert_eq!(scan(&storage, 0, 0..NOW, 100).await, Some(cut(&malformed)));
    assert_eq!(scan(&storage, 0, STEP..u64::MAX, 100).await, Some(cut(&valid)));
}

#[tokio::test]
async fn answer_index_survives_changes_scripts_and_copies() {
    let folder = Folder::new("maintained");
    let open = |name| SqliteStorage::open(folder.0.join(name)).unwrap();
    let storage = open("state");
    let kept = [answer(0, "b", NOW), answer(0, "a", NOW + STEP)];
    set(&storage, &[answer(0, "a", NOW), answer(0, "c", NOW)]).await;
    set(&storage, &kept).await;
    storage.commit(&Commit::new(None, vec![("A\0c".into(), RowChange::Clear)])).await.unwrap();
    for script in ["VACUUM", "ANALYZE; REINDEX; PRAGMA trusted_schema = OFF; SELECT 1; PRAGMA integrity_check"] {
        storage.execute_batch(script).await.unwrap();
    }
    storage.backup(folder.0.join("backup")).await.unwrap();
    let copy = open("copy");
    copy_storage(&storage, &copy).await.unwrap();
    for storage in [storage, copy, open("backup")] {
        assert_eq!(scan(&storage, 0, ALWAYS, 100).await, Some(cut(&kept)));
    }
}

#[tokio::test]
async fn a_large_file_is_indexed_only_while_not_in_use() {
    let folder = Folder::new("unindexed");
    let open = || SqliteStorage::open(folder.0.join("state")).unwrap();
    let rows = [answer(0, "a", NOW)];
    let running = open();
    set(&running, &rows).await;
    running.execute_batch("DROP INDEX gristmill_answered").await.unwrap();
    assert_eq!(scan(&running, 0, ALWAYS, 1).await, None);
    drop(open());
    assert_eq!(scan(&running, 0, ALWAYS, 1).await, Some(cut(&rows)), "a small file is indexed at once");

    let enlarge = "DROP INDEX gristmill_answered; CREATE TABLE ballast AS SELECT zeroblob(20000000)";
    running.execute_batch(enlarge).await.unwrap();
    let second = open();
    set(&second, &rows).await;
    assert_eq!(scan(&second, 0, ALWAYS, 1).await, None);
    drop((running, second));
    for member in [open(), open()] {
        set(&member, &rows).await;
        assert_eq!(scan(&member, 0, ALWAYS, 1).await, Some(cut(&rows)));
    }
}
