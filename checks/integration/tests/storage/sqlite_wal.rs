//! SQLite: the size of the write-ahead log.

use std::cell::Cell;
use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, stream};
use gristmill::{ClusterIdentity, GrainStorage as _, Record, Sql, SqliteStorage};
use gristmill_support::folder::Folder;
use gristmill_support::wait::eventually;
use rusqlite::Connection;
use tokio::sync::Notify;

const MIB: u64 = 1 << 20;
const LIMIT: u64 = 16 * MIB;

/// How long a member holds back its next query for a log that is too large.
const QUERY_PAUSE: Duration = Duration::from_secs(1);

const MAX_ATTEMPTS: usize = 5;

fn open(folder: &Folder) -> SqliteStorage {
    SqliteStorage::open(folder.0.join("state")).unwrap()
}

fn file_size(folder: &Folder, name: &str) -> u64 {
    folder.0.join(name).metadata().unwrap().len()
}

fn wal_size(folder: &Folder) -> u64 {
    file_size(folder, "state-wal")
}

/// Begins a read transaction of another program, which lasts until the connection is dropped.
fn begin_read(folder: &Folder) -> Connection {
    let other = Connection::open(folder.0.join("state")).unwrap();
    other.execute_batch("BEGIN").unwrap();
    other.query_row("SELECT count(*) FROM gristmill_state", [], |_| Ok(())).unwrap();
    other
}

async fn save(storage: &SqliteStorage, name: &str, size: u64) {
    let record = Record { version: 1, schema: 1, data: vec![1; size.try_into().unwrap()].into() };
    storage.replace(&ClusterIdentity::new("file", name), None, Some(record)).await.unwrap();
}

/// Commits 1 MiB after each query, while every member always has another query running. Returns the largest size,
/// and the longest time between two results of a member.
async fn peak_under_queries(members: usize) -> (u64, Duration) {
    const SLOW: &str = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 10000)
        SELECT count(*) FROM n WHERE EXISTS (SELECT * FROM gristmill_numbers)";
    let folder = Folder::new("overlap");
    let sql = Sql::new(SLOW);
    let members: Vec<_> = (0..members).map(|_| open(&folder)).collect();
    let longest_gap = &Cell::new(Duration::ZERO);
    let queries = members.iter().map(|member| {
        let mut last = Instant::now();
        stream::repeat_with(|| member.select(&sql)).buffered(16).inspect(move |_| {
            longest_gap.set(longest_gap.get().max(last.elapsed()));
            last = Instant::now();
        })
    });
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
        peak = commits => (peak, longest_gap.get()),
        () = queries => unreachable!("the queries repeat forever"),
    }
}

#[tokio::test]
async fn wal_is_bounded_under_overlapping_queries() {
    for members in [1, 3] {
        for attempt in 1.. {
            let (peak, gap) = peak_under_queries(members).await;
            // On a busy machine the queries outlast the pause of the commits, and each of them lets another commit in.
            if peak < 2 * LIMIT {
                break;
            }
            // There is no bound once a pause of the queries has expired. If this thread was late, too, it has seen
            // only a part of that pause as one gap.
            let may_repeat = gap >= QUERY_PAUSE / 2 && attempt < MAX_ATTEMPTS;
            assert!(may_repeat, "{} MiB with {members} member(s), attempt {attempt}, gap {gap:?}", peak / MIB);
        }
    }
}

#[tokio::test]
async fn wal_shrinks_under_load_after_a_long_read() {
    let folder = Folder::new("long-read");
    let storage = open(&folder);
    let reader = begin_read(&folder);
    for number in 0..32 {
        save(&storage, &number.to_string(), MIB).await;
        assert_eq!(storage.count_names("file").await, Ok(number + 1));
    }
    assert!(wal_size(&folder) > 2 * LIMIT);
    drop(reader);
    for number in 0.. {
        if wal_size(&folder) <= LIMIT {
            break;
        }
        assert!(number < 100, "the log has not shrunk");
        save(&storage, &format!("small{number}"), 1).await;
    }
}

#[tokio::test]
#[ignore = "drill"]
async fn wal_is_emptied_when_idle_after_a_long_read() {
    let folder = Folder::new("idle-read");
    let storage = open(&folder);
    let mut readers = Vec::new();
    for name in ["first", "second"] {
        save(&storage, name, MIB).await;
        readers.push(begin_read(&folder));
    }
    save(&storage, "last", 1).await;
    // The log is too small for an automatic checkpoint. That of the idle writer copies what the oldest reader can see.
    for (reader, size) in readers.into_iter().zip([MIB, 2 * MIB]) {
        eventually("the idle writer runs a checkpoint", async || file_size(&folder, "state") > size).await;
        assert!(wal_size(&folder) > 0);
        drop(reader);
    }
    eventually("the log is emptied", async || wal_size(&folder) == 0).await;
}
