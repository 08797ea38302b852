//! The names and permissions of the files of SQLite and redb.

use std::fs::{Permissions, read_dir, set_permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use gristmill::{ClusterIdentity, GrainStorage, Record, RedbStorage, SqliteStorage, StorageError};
use gristmill_support::folder::Folder;

#[tokio::test]
async fn special_names_of_sqlite_create_no_file() {
    let folder = Folder::new("names");
    let sqlite = SqliteStorage::open(folder.0.join("sqlite")).unwrap();
    let redb = RedbStorage::open(folder.0.join("redb")).unwrap();
    for name in [":memory:", "", "file::memory:", "file:shop.db?mode=memory", "sqlite::memory:"] {
        let opened = [SqliteStorage::open(name).map(drop), RedbStorage::open(name).map(drop)];
        for outcome in opened.into_iter().chain([sqlite.backup(name).await, redb.backup(name).await]) {
            assert!(outcome.as_ref().is_err_and(|error| error.to_string().contains("MemoryStorage")), "{outcome:?}");
        }
        assert!(!Path::new(name).exists(), "{name}");
    }
    assert!(SqliteStorage::open(folder.0.join(":memory:")).is_ok(), "a path may end with such a name");
}

async fn check_backups(
    original: &Path,
    storage: &dyn GrainStorage,
    backup: impl AsyncFn(&Path) -> Result<(), StorageError>,
) {
    let large = Record { version: 1, schema: 1, data: vec![1; 4 << 20].into() };
    storage.replace(&ClusterIdentity::new("account", "alice"), None, Some(large)).await.unwrap();
    // Only root can do this.
    drop(chown(original, Some(12_345), Some(12_345)));
    let owner = |path: &Path| path.metadata().map(|file| (file.uid(), file.gid())).unwrap();
    for mode in [0o600, 0o640, 0o660] {
        set_permissions(original, Permissions::from_mode(mode)).unwrap();
        let folder = original.with_extension(format!("{mode:o}"));
        let is_done = AtomicBool::new(false);
        std::fs::create_dir(&folder).unwrap();
        let copy = folder.join("copy");
        let watch = async {
            let mut seen = 0;
            while !is_done.load(Ordering::Relaxed) {
                let files = read_dir(&folder).unwrap().filter_map(|entry| entry.ok()?.metadata().ok());
                seen = files.fold(seen, |seen, file| seen | file.mode() & 0o777);
                tokio::task::yield_now().await;
            }
            seen
        };
        let write = async {
            backup(&copy).await.unwrap();
            is_done.store(true, Ordering::Relaxed);
        };
        let (seen, ()) = tokio::join!(watch, write);
        assert_eq!((copy.metadata().unwrap().mode() & 0o777, owner(&copy)), (mode, owner(original)));
        assert_eq!(seen & !mode, 0, "a temporary file had wider permissions");
        assert!(backup(&copy).await.is_err());
        assert_eq!(read_dir(&folder).unwrap().count(), 1, "no temporary file is left");
    }
}

#[tokio::test]
async fn sqlite_backup_keeps_permissions() {
    let folder = Folder::new("permissions-sqlite");
    let path = folder.0.join("state");
    let storage = SqliteStorage::open(&path).unwrap();
    check_backups(&path, &storage, async |to| storage.backup(to).await).await;
}

#[tokio::test]
async fn redb_backup_keeps_permissions() {
    let folder = Folder::new("permissions-redb");
    let path = folder.0.join("state");
    let storage = RedbStorage::open(&path).unwrap();
    check_backups(&path, &storage, async |to| storage.backup(to).await).await;
}
