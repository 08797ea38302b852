//! SQLite: files that are shared with other programs, or unusable.

use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Barrier};
use std::thread;
use std::time::Duration;

use gristmill::{ClusterIdentity, GrainError, GrainStorage, SqliteStorage, StorageError};
use gristmill_support::folder::Folder;
use gristmill_support::wait::eventually;
use gristmill_testkit::TestCluster;
use gristmill_testkit::storage::check_commits;
use rusqlite::Connection;
use tokio::time::{sleep, timeout};

use crate::{record, recovers_from_a_full_disk, small_disk, suite};

fn open(path: &Path) -> Arc<dyn GrainStorage> {
    Arc::new(SqliteStorage::open(path).unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sqlite() {
    let folder = Folder::new("sqlite");
    let path = folder.0.join("state");
    suite(open(&path)).await;
    check_commits(open(&path)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sqlite_in_memory() {
    suite(Arc::new(SqliteStorage::in_memory(&[]).unwrap())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sqlite_recovers_from_a_full_disk() {
    let Some(folder) = small_disk("full-sqlite") else { return };
    let error = recovers_from_a_full_disk(&folder, || open(&folder.0.join("state"))).await.to_string();
    assert!(error.contains("free some space"), "{error}");
}

#[test]
fn members_create_a_file_concurrently() {
    let folder = Folder::new("together");
    for number in 0..100 {
        let path = folder.0.join(number.to_string());
        let start = Arc::new(Barrier::new(5));
        let members: Vec<_> = (0..5)
            .map(|_| {
                let path = path.clone();
                let start = Arc::clone(&start);
                thread::spawn(move || {
                    start.wait();
                    SqliteStorage::open(path).unwrap()
                })
            })
            .collect();
        members.into_iter().for_each(|member| drop(member.join().unwrap()));
    }
}

/// On a slow disk, a busy member holds the write lock nearly all the time.
#[tokio::test]
async fn script_is_not_starved_by_a_busy_writer() {
    const SYNC: Duration = Duration::from_millis(200);
    const GAP: Duration = Duration::from_micros(300);
    let folder = Folder::new("starved");
    let path = folder.0.join("state");
    let storage = SqliteStorage::open(&path).unwrap();
    storage.execute_batch("CREATE TABLE work (done INT)").await.unwrap();

    let (locked, mut locks) = tokio::sync::mpsc::unbounded_channel();
    let writer = std::thread::spawn(move || {
        let connection = Connection::open(&path).unwrap();
        connection.execute_batch("PRAGMA synchronous = OFF").unwrap();
        loop {
            connection.execute_batch("BEGIN IMMEDIATE; INSERT INTO work VALUES (1)").unwrap();
            if locked.send(()).is_err() {
                return;
            }
            std::thread::sleep(SYNC);
            connection.execute_batch("COMMIT").unwrap();
            std::thread::sleep(GAP);
        }
    });
    for table in ["one", "two", "three"] {
        while locks.try_recv().is_ok() {}
        locks.recv().await.unwrap();
        assert_eq!(storage.execute_batch(&format!("CREATE TABLE {table} (it INT)")).await, Ok(()));
    }
    drop(locks);
    writer.join().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "drill"]
async fn a_save_waits_while_another_program_writes() {
    let folder = Folder::new("locked");
    let path = folder.0.join("state");
    let storage = open(&path);
    let grain = ClusterIdentity::new("account", "alice");
    let other = Connection::open(&path).unwrap();
    other.execute_batch("BEGIN IMMEDIATE").unwrap();
    let refused = storage.replace(&grain, None, Some(record(1, b"a"))).await;
    let Err(StorageError::Unavailable(text)) = refused else { panic!("{refused:?}") };
    assert!(text.contains("another program has locked the file"), "{text}");
    assert_eq!(storage.load(&grain).await, Ok(None), "loading does not wait");
    assert!(SqliteStorage::open(&path).is_ok());
    let mut saved = storage.replace(&grain, None, Some(record(1, b"a")));
    assert!(timeout(Duration::from_millis(200), &mut saved).await.is_err(), "the save must wait for the lock");
    other.execute_batch("COMMIT").unwrap();
    assert_eq!(saved.await, Ok(()));
}

/// A backup tool may copy the main file without the write-ahead log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wal_is_checkpointed_when_idle_or_closed() {
    let folder = Folder::new("alone");
    let path = folder.0.join("state");
    let grain = ClusterIdentity::new("account", "alice");
    for (version, closes) in [(1, true), (2, false)] {
        let storage = open(&path);
        let old = Some(version - 1).filter(|old| *old > 0);
        assert_eq!(storage.replace(&grain, old, Some(record(version, b"a"))).await, Ok(()));
        let running = (!closes).then_some(storage);
        let changes = folder.0.join("state-wal");
        while changes.exists() && (closes || changes.metadata().unwrap().len() > 0) {
            assert!(!closes, "closing must remove the write-ahead log");
            sleep(Duration::from_millis(10)).await;
        }
        let copy = folder.0.join(format!("copy{version}"));
        std::fs::copy(&path, &copy).unwrap();
        assert_eq!(open(&copy).load(&grain).await, Ok(Some(record(version, b"a"))));
        drop(running);
    }
}

#[tokio::test]
async fn a_file_that_cannot_be_used_is_explained() {
    let folder = Folder::new("unusable");
    let explained = |path: &str, why: &str| {
        let error = SqliteStorage::open(folder.0.join(path)).unwrap_err().to_string();
        assert!(error.contains(path) && error.contains(why), "{error}");
    };
    explained("missing/state", "create the folder first");
    std::fs::write(folder.0.join("text"), "no database".repeat(100)).unwrap();
    explained("text", "this is not a SQLite database");
    drop(open(&folder.0.join("newer")));
    let newer = "UPDATE gristmill_numbers SET value = 2 WHERE name = 'format'";
    Connection::open(folder.0.join("newer")).unwrap().execute_batch(newer).unwrap();
    explained("newer", "update the program");
    let Some(disk) = small_disk("read-only") else { return };
    let path = disk.0.join("state");
    drop(open(&path));
    let disk_with =
        |options: &[&str]| Command::new(options[0]).args(&options[1..]).arg(&disk.0).status().unwrap().success();
    // The file is open until the threads of the backend have ended.
    eventually("the disk is read-only", async || disk_with(&["mount", "-o", "remount,ro"])).await;
    explained(path.to_str().unwrap(), "this process needs to read and write the file");
    assert!(disk_with(&["umount", "-l"]));
}

#[gristmill::grain]
trait Archive {
    async fn put(&mut self) -> Result<(), GrainError>;
}

/// Uses its own handle of a backend.
struct Archiver(SqliteStorage);

impl Archive for Archiver {
    async fn put(&mut self) -> Result<(), GrainError> {
        self.0.replace(&("file", "a").into(), None, Some(record(1, b""))).await.map_err(GrainError::internal)
    }
}

#[tokio::test]
#[ignore = "drill"]
async fn a_backend_called_by_a_grain_inherits_its_deadline() {
    let folder = Folder::new("direct");
    let path = folder.0.join("state");
    let storage = SqliteStorage::open(&path).unwrap();
    let cluster = TestCluster::builder().kind(Archiver::kind(move || Archiver(storage.clone())));
    let cluster = cluster.configure(|config| config.request_timeout(Duration::from_secs(60))).start().await;
    let other = Connection::open(&path).unwrap();
    other.execute_batch("BEGIN IMMEDIATE").unwrap();
    let archive = ArchiveClient::new(cluster.member(0).context(), "a");
    let (put, ()) = tokio::join!(async { archive.put().await }, async {
        // An operation without a caller gives up after 2 s.
        sleep(Duration::from_secs(4)).await;
        other.execute_batch("COMMIT").unwrap();
    });
    put.unwrap();
}
