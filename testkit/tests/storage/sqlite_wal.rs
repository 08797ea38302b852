//! SQLite: the size of the write-ahead log.

use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use gristmill::{ClusterIdentity, GrainStorage as _, Record, Sql, SqliteStorage};
use rusqlite::Connection;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::Folder;

const MIB: u64 = 1 << 20;
const LIMIT: u64 = 16 * MIB;

fn open(folder: &Folder) -> SqliteStorage {
    SqliteStorage::open(folder.0.join("state")).unwrap()
}

fn wal_size(folder: &Folder) -> u64 {
    folder.0.join("state-wal").metadata().unwrap().len()
}

async fn save(storage: &SqliteStorage, name: &str, size: u64) {
    let record = Record { version: 1, schema: 1, data: vec![1; size.try_into().unwrap()].into() };
    storage.replace(&ClusterIdentity::new("file", name), None, Some(record)).await.unwrap();
}

/// Commits 1 MiB after each query, while every member always has another query running. Returns the largest size.
async fn peak_under_queries(members: usize) -> u64 {
    const SLOW: &str = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 10000)
        SELECT count(*) FROM n WHERE EXISTS (SELECT * FROM gristmill_numbers)";
    let (folder, sql) = (Folder::new("overlap"), Sql::new(SLOW));
    let members: Vec<_> = (0..members).map(|_| open(&folder)).collect();
    let queries = members.iter().map(|member| stream::repeat_with(|| member.select(&sql)).buffered(16));
    let query_ended = Notify::new();
    let queries = stream::select_all(queries).for_each(async |rows| {
        rows.unwrap();
        query_ended.notify_waiters();
    });
    let commits = async {
        let mut peak = 0;
        for (number, member) in members.iter().cycle().take(64).enumerate() {
            query_ended.notified().await;
            save(member, &number.to_string(), MIB).await;
            peak = peak.max(wal_size(&folder));
        }
        peak
    };
    tokio::select! {
        peak = commits => peak,
        () = queries => unreachable!("the queries repeat forever"),
    }
}

#[tokio::test]
async fn wal_is_bounded_under_overlapping_queries() {
    for members in [1, 3] {
        let peak = peak_under_queries(members).await;
        // On a busy machine the queries outlast the pause of the commits, and each of them lets another commit in.
        assert!(peak < 2 * LIMIT, "{} MiB with {members} member(s)", peak / MIB);
    }
}

/// Commits twice the limit during another program's read transaction, and then ends that transaction.
async fn grow_beside_a_reader(folder: &Folder, storage: &SqliteStorage, idle: Duration) {
    let other = Connection::open(folder.0.join("state")).unwrap();
    other.execute_batch("BEGIN").unwrap();
    other.query_row("SELECT count(*) FROM gristmill_state", [], |_| Ok(())).unwrap();
    for number in 0..32 {
        save(storage, &number.to_string(), MIB).await;
        assert_eq!(storage.count_names("file").await, Ok(number + 1));
    }
    sleep(idle).await;
    assert!(wal_size(folder) > 2 * LIMIT);
}

#[tokio::test]
async fn wal_shrinks_under_load_after_a_long_read() {
    let folder = Folder::new("long-read");
    let storage = open(&folder);
    grow_beside_a_reader(&folder, &storage, Duration::ZERO).await;
    for number in 0.. {
        if wal_size(&folder) <= LIMIT {
            break;
        }
        assert!(number < 100, "the log has not shrunk");
        save(&storage, &format!("small{number}"), 1).await;
    }
}

#[tokio::test]
async fn wal_is_emptied_when_idle_after_a_long_read() {
    let folder = Folder::new("idle-read");
    let storage = open(&folder);
    // The read outlasts the first checkpoint of the idle writer.
    grow_beside_a_reader(&folder, &storage, Duration::from_secs(2)).await;
    let emptied = async {
        while wal_size(&folder) > 0 {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(Duration::from_secs(20), emptied).await.expect("the log has not been emptied");
}
