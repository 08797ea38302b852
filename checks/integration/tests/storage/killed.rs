//! Crash recovery: every acknowledged write survives when its process is killed.

use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use gristmill::{
    ClusterIdentity, Commit, GrainStorage, NewState, Order, Record, RedbStorage, RowChange, SqliteStorage, StateChange,
    StorageError,
};
use gristmill_support::folder::Folder;
use gristmill_support::process::{KilledOnDrop, test_named};
use tokio::task::JoinSet;

use crate::record;

const GRAINS: u64 = 8;

/// The extension selects the backend.
const FILES: [&str; 2] = ["state.redb", "state.sqlite"];

fn is_redb(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "redb")
}

fn open(path: &Path) -> Result<Arc<dyn GrainStorage>, StorageError> {
    Ok(if is_redb(path) { Arc::new(RedbStorage::open(path)?) } else { Arc::new(SqliteStorage::open(path)?) })
}

async fn backup(path: &Path, to: &Path) -> Result<(), StorageError> {
    if is_redb(path) { RedbStorage::open(path)?.backup(to).await } else { SqliteStorage::open(path)?.backup(to).await }
}

fn grain(number: u64) -> ClusterIdentity {
    ClusterIdentity::new("counter", number.to_string())
}

/// Increments the version. If the backend supports transactions, the same commit writes that version to a row.
async fn count(storage: &dyn GrainStorage, grain: &ClusterIdentity, old: Option<u64>) -> Result<u64, StorageError> {
    let next = old.map_or(1, |version| version + 1);
    let new = NewState::Record(record(next, b"x"));
    let row = (grain.to_string().into(), RowChange::Set(next.to_string().into()));
    let commit = Commit::new(Some(StateChange { grain: grain.clone(), old, new }), vec![row]);
    let began = Instant::now();
    loop {
        let outcome = match storage.commit(&commit).await {
            Err(StorageError::NoTurns) => storage.replace(grain, old, Some(record(next, b"x"))).await,
            outcome => outcome,
        };
        match outcome {
            // A write waits only 2 s for the file, which another process may hold for longer on a busy disk.
            Err(StorageError::Unavailable(_)) if began.elapsed() < Duration::from_secs(60) => {}
            outcome => return outcome.map(|()| next),
        }
    }
}

/// Returns the stored version, after checking that the row agrees.
async fn counted(storage: &dyn GrainStorage, grain: &ClusterIdentity) -> Option<u64> {
    let version = storage.load(grain).await.unwrap().map(|record| record.version);
    let key = grain.to_string();
    if let Ok(rows) = storage.scan(key.as_bytes()..format!("{key}\0").as_bytes(), Order::Ascending, 1).await {
        assert_eq!(rows.first().map(|(_, row)| row.clone()), version.map(|version| version.to_string().into()));
    }
    version
}

/// The child process: increments each grain forever, and prints `saved <grain> <version>` after each write.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn child_writes_until_killed() {
    let Some(path) = std::env::var_os("STATE_FILE") else { return };
    let first: u64 = std::env::var("FIRST_GRAIN").unwrap().parse().unwrap();
    let storage = open(Path::new(&path)).unwrap();
    let mut writers = JoinSet::new();
    for number in 0..GRAINS {
        let storage = Arc::clone(&storage);
        writers.spawn(async move {
            let grain = grain(first + number);
            let mut old = counted(&*storage, &grain).await;
            loop {
                let next = count(&*storage, &grain, old).await.unwrap();
                println!("saved {number} {next}");
                old = Some(next);
            }
        });
    }
    // A failed writer ends the process. Otherwise the test would wait for its output forever.
    writers.join_all().await;
}

/// Starts a child that increments [`GRAINS`] grains, beginning with `first`.
fn start_child(path: &Path, first: u64) -> KilledOnDrop {
    let mut command = test_named("killed::child_writes_until_killed");
    command.env("STATE_FILE", path).env("FIRST_GRAIN", first.to_string());
    KilledOnDrop::spawn(command.arg("--nocapture").stdout(Stdio::piped()))
}

fn kill_soon(child: &mut KilledOnDrop) {
    let began = Instant::now();
    let pause = Duration::from_micros(rand::random_range(0..5_000));
    while began.elapsed() < pause {}
    child.kill();
}

/// Parses the grain and version from a line of the child's output.
fn saved(line: String) -> Option<(usize, u64)> {
    // The first line begins with output of the test harness.
    let (_, numbers) = line.split_once("saved ")?;
    let (number, version) = numbers.split_once(' ').unwrap();
    Some((number.parse().unwrap(), version.parse().unwrap()))
}

async fn kill_after(storage: &dyn GrainStorage, path: &Path, writes: usize) {
    let mut child = start_child(path, 0);
    let mut last = [0; GRAINS as usize];
    let mut seen = 0;
    for (number, version) in child.lines().filter_map(saved) {
        last[number] = version;
        seen += 1;
        if seen == writes {
            // The child keeps writing, so the kill hits any point of a write. The loop then reads its remaining output.
            kill_soon(&mut child);
        }
    }
    assert!(seen >= writes, "the child exited by itself");
    for (number, saved) in (0..).zip(last).filter(|(_, saved)| *saved > 0) {
        let stored = counted(storage, &grain(number)).await.unwrap_or_default();
        // One write may be stored but not yet printed.
        assert!(stored == saved || stored == saved + 1, "grain {number}: {saved} was saved, {stored} is stored");
        let next = count(storage, &grain(number), Some(stored)).await;
        assert_eq!(next, Ok(stored + 1), "grain {number}: what was loaded is not what is stored");
    }
}

#[tokio::test]
async fn killed_process_loses_no_acknowledged_write() {
    for file in FILES {
        let folder = Folder::new("killed");
        let path = folder.0.join(file);
        let storage = open(&path).unwrap();
        for writes in [1, 20, 100, 333].into_iter().chain(40..60) {
            kill_after(&*storage, &path, writes).await;
        }
    }
}

#[tokio::test]
#[ignore = "drill"]
async fn killed_process_does_not_affect_other_writers() {
    for file in FILES {
        let folder = Folder::new("survivor");
        let path = folder.0.join(file);
        let storage = open(&path).unwrap();
        let mut survivor = start_child(&path, GRAINS);
        let lines = survivor.lines().filter_map(saved);
        let last = std::thread::spawn(move || {
            lines.fold([0; GRAINS as usize], |mut last, (number, version)| {
                last[number] = version;
                last
            })
        });
        for writes in 20..30 {
            kill_after(&*storage, &path, writes).await;
        }
        assert_eq!(survivor.0.try_wait().unwrap(), None, "the child exited by itself");
        kill_soon(&mut survivor);
        for (number, saved) in (GRAINS..).zip(last.join().unwrap()) {
            let stored = counted(&*storage, &grain(number)).await.unwrap_or_default();
            assert!(saved > 0 && (stored == saved || stored == saved + 1), "{number}: {saved} was saved, not {stored}");
        }
    }
}

#[tokio::test]
#[ignore = "long"]
async fn kill_during_creation_leaves_no_partial_file() {
    let folder = Folder::new("created");
    for number in 0..100 {
        let place = folder.0.join(number.to_string());
        std::fs::create_dir(&place).unwrap();
        let path = place.join(FILES[number % 2]);
        let mut child = start_child(&path, 0);
        while std::fs::read_dir(&place).unwrap().next().is_none() {
            assert_eq!(child.0.try_wait().unwrap(), None, "the child exited by itself");
        }
        kill_soon(&mut child);
        open(&path).unwrap();
    }
}

/// Waits until the child has saved each grain, and returns the versions.
fn saved_by(child: &mut KilledOnDrop) -> [u64; GRAINS as usize] {
    let mut last = [0; GRAINS as usize];
    let mut lines = child.lines();
    while last.contains(&0) {
        if let Some((number, version)) = saved(lines.next().unwrap()) {
            last[number] = version;
        }
    }
    // Drains the output, so that the child keeps writing.
    std::thread::spawn(move || lines.for_each(drop));
    last
}

#[tokio::test]
async fn backup_is_consistent_while_members_write() {
    for file in FILES {
        let folder = Folder::new("backup");
        let path = folder.0.join(file);
        let mut child = start_child(&path, 0);
        let saved = saved_by(&mut child);
        for number in 0..5 {
            let copy = folder.0.join(format!("{number}-{file}"));
            backup(&path, &copy).await.unwrap();
            assert!(backup(&path, &copy).await.is_err(), "it would overwrite a file");
            let copy = open(&copy).unwrap();
            for (number, saved) in (0..).zip(saved) {
                assert!(counted(&*copy, &grain(number)).await.unwrap() >= saved);
            }
        }
    }
}

/// Corrupts the data of each grain in place, as restoring a bad backup with `cp` does.
fn damage(path: &Path) {
    let mut bytes = std::fs::read(path).unwrap();
    let names: Vec<_> = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(b"counter")).collect();
    assert!(!names.is_empty());
    names.into_iter().for_each(|at| bytes[at] = b'C');
    std::fs::write(path, bytes).unwrap();
}

#[tokio::test]
async fn corrupt_file_restored_in_place_is_refused() {
    let folder = Folder::new("restored");
    let path = folder.0.join(FILES[0]);
    let mut child = start_child(&path, 0);
    saved_by(&mut child);
    child.kill();
    damage(&path);
    let error = RedbStorage::open(&path).unwrap_err().to_string();
    assert!(error.contains("RedbStorage::backup"), "{error}");
}

/// The integrity check would block the members that are writing.
#[tokio::test]
async fn a_file_in_use_is_not_checked() {
    let folder = Folder::new("in-use");
    let path = folder.0.join(FILES[0]);
    let storage = RedbStorage::open(&path).unwrap();
    storage.replace(&grain(1), None, Some(record(1, b"x"))).await.unwrap();
    damage(&path);
    assert!(RedbStorage::open(&path).is_ok());
}

/// Imitates `cp` during writes: each part of the file is copied at a different time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn torn_file_copy_is_refused() {
    let folder = Folder::new("copied");
    let path = folder.0.join(FILES[0]);
    let storage = RedbStorage::open(&path).unwrap();
    let save = async |version: u64| {
        let new = |number| Record { version, schema: 1, data: vec![number as u8; 4_000].into() };
        let old = version.checked_sub(1).filter(|old| *old > 0);
        let grains: Vec<_> = (0..200).map(grain).collect();
        let saves = grains.iter().zip(0..).map(|(grain, number)| storage.replace(grain, old, Some(new(number))));
        futures_util::future::try_join_all(saves).await.unwrap();
    };
    let mut version = 0;
    let mut refused = 0;
    for number in 0..5 {
        let copy = folder.0.join(number.to_string());
        let mut parts = Vec::new();
        loop {
            version += 1;
            save(version).await;
            let now = std::fs::read(&path).unwrap();
            let Some(rest) = now.get(parts.len()..).filter(|rest| !rest.is_empty()) else { break };
            parts.extend_from_slice(&rest[..rest.len().min(now.len() / 8)]);
        }
        std::fs::write(&copy, parts).unwrap();
        let Ok(copy) = RedbStorage::open(copy) else {
            refused += 1;
            continue;
        };
        for number in 0..200 {
            let stored = copy.load(&grain(number)).await.unwrap();
            assert!(stored.is_some_and(|stored| *stored.data == vec![number as u8; 4_000]));
        }
    }
    assert!(refused > 0, "all copies were consistent by chance");
}
