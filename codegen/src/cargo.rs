//! The build script's instructions to Cargo.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

pub(crate) fn report(watched: &[PathBuf], warnings: &[String]) {
    for path in watched {
        println!("cargo:rerun-if-changed={}", path.display());
    }
    for warning in warnings {
        println!("cargo:warning={warning}");
    }
}

/// Restores Cargo's default of watching the entire package, which the first `rerun-if-changed` disables and the rest of
/// a build script may rely on. Watching the package's folder itself does not work: each build changes its `target`.
pub(crate) fn package_entries() -> Vec<PathBuf> {
    let output = PathBuf::from(env::var_os("OUT_DIR").unwrap_or_default());
    let entries = env::var_os("CARGO_MANIFEST_DIR").and_then(|package| fs::read_dir(package).ok());
    let entries = entries.into_iter().flatten().flatten();
    entries
        .filter(|entry| !entry.file_name().as_encoded_bytes().starts_with(b".") && entry.file_name() != "target")
        .map(|entry| entry.path())
        .filter(|path| path.exists() && !output.starts_with(path))
        .filter(|path| !path.join("Cargo.toml").exists() && !path.join("CACHEDIR.TAG").exists())
        .filter(|path| !is_ignored(path))
        .collect()
}

/// Cargo skips files that git ignores, such as a database that each run of the program changes.
fn is_ignored(path: &Path) -> bool {
    Command::new("git").args(["check-ignore", "--quiet"]).arg(path).output().is_ok_and(|git| git.status.success())
}
