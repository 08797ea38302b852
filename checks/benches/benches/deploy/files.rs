//! The files through which the processes of a run communicate.

use std::fmt::Display;
use std::fs::File;
use std::io::Write;
use std::path::Path;

/// The file with the URL of PostgreSQL, if that is the storage backend.
pub(crate) const DATABASE: &str = "database";
/// The file whose presence makes the members those of `without_database.rs`.
pub(crate) const NO_DATABASE: &str = "no-database";
/// The file whose presence makes clients pay with idempotency keys.
pub(crate) const KEYED: &str = "keyed";
/// The file whose presence adds the load of `structs.rs`.
pub(crate) const STRUCTS: &str = "structs";
/// The file whose presence adds the load of `live.rs`.
pub(crate) const LIVE: &str = "live";
/// The file whose presence adds the load of `cron.rs`.
pub(crate) const CRON: &str = "cron";
/// The file whose presence adds the load of `limits.rs`.
pub(crate) const LIMITS: &str = "limits";

pub(crate) fn append(file: &Path, line: impl Display) {
    // Write the line in one call, so that the lines of two processes do not interleave.
    File::options().append(true).create(true).open(file).unwrap().write_all(format!("{line}\n").as_bytes()).unwrap();
}
