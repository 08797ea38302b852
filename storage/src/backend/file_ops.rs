//! Path handling and backups for the file-based backends.

use std::fs::{self, File, Metadata, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};

use crate::error::StorageError;

/// Returns the absolute path, which stays valid if the process changes its working directory. Rejects names that SQLite
/// and its drivers do not treat as paths.
pub(super) fn resolve(path: &Path) -> Result<PathBuf, StorageError> {
    let name = path.to_string_lossy();
    // Version 0.1.1 created files with such names.
    let is_uri = ["file:", "sqlite:"].iter().any(|scheme| name.starts_with(scheme));
    if name.is_empty() || (name == ":memory:" || is_uri) && !path.is_file() {
        return Err(StorageError::Failed(format!(
            "{name:?} is not the path of a file, and URIs and in-memory databases are not supported: pass a path such \
            as ./shop.db, or use MemoryStorage"
        )));
    }
    std::path::absolute(path).map_err(|error| failed(path, &error))
}

/// Returns a temporary name under which to write a file until it is complete.
#[expect(clippy::disallowed_methods, reason = "equal seeds must not choose the same file")]
pub(super) fn temporary_name(path: &Path) -> PathBuf {
    path.with_extension(format!("{:x}.new", rand::random::<u64>()))
}

/// Creates `backup` with the permissions of `original`. `fill` receives the path of an empty file that only the current
/// user can read. The file gets its final name once it is complete.
pub(super) fn create_backup(
    original: &Path,
    backup: &Path,
    fill: impl FnOnce(&Path) -> Result<(), StorageError>,
) -> Result<(), StorageError> {
    if backup.exists() {
        return Err(StorageError::Failed(format!("{} already exists", backup.display())));
    }
    let original = fs::metadata(original).map_err(|error| failed(original, &error))?;
    let temporary = temporary_name(backup);
    let mut options = OpenOptions::new();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let file = options.write(true).create_new(true).open(&temporary).map_err(|error| failed(backup, &error))?;
    let created = fill(&temporary).and_then(|()| {
        let complete = copy_permissions(&original, &file).and_then(|()| file.sync_all());
        complete.and_then(|()| fs::hard_link(&temporary, backup)).map_err(|error| failed(backup, &error))
    });
    drop(fs::remove_file(&temporary));
    created
}

#[cfg(unix)]
fn copy_permissions(original: &Metadata, file: &File) -> io::Result<()> {
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};

    // Only root can change a file's owner, and other users can choose only a group that they belong to.
    let group = Some(original.gid());
    let has_group = fchown(file, Some(original.uid()), group).or_else(|_| fchown(file, None, group)).is_ok();
    // If the group differs, limit its permissions to those of all other users.
    let mode = original.mode() & 0o777;
    file.set_permissions(fs::Permissions::from_mode(if has_group { mode } else { mode & (0o707 | (mode << 3)) }))
}

#[cfg(not(unix))]
fn copy_permissions(original: &Metadata, file: &File) -> io::Result<()> {
    file.set_permissions(original.permissions())
}

fn failed(path: &Path, error: &io::Error) -> StorageError {
    StorageError::Failed(format!("{}: {error}", path.display()))
}
