//! Checks of the source code itself.
#![allow(clippy::unwrap_used, clippy::indexing_slicing)] // a test fails by panicking

mod layers;
mod schema;
mod select;
mod steps;
mod supervision;

use std::fs::read_to_string;
use std::path::{Path, PathBuf};

use quote::ToTokens as _;
use syn::Attribute;

/// The folders of the library crates.
const LIBRARIES: &[&str] = &[
    "messages",
    "core",
    "simulator",
    "transport",
    "storage",
    "macros",
    "codegen",
    "actors",
    "admin",
    "grpc",
    "http",
    "opentelemetry",
    "testkit",
];

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

struct SourceFile {
    /// Relative to the repository.
    path: PathBuf,
    text: String,
}

/// Reads the files with this extension, at any depth in a folder of the repository.
fn read_files(folder: impl AsRef<Path>, extension: &str) -> Vec<SourceFile> {
    let mut files = Vec::new();
    for entry in repository().join(&folder).read_dir().unwrap() {
        let entry = entry.unwrap();
        let path = folder.as_ref().join(entry.file_name());
        if entry.file_type().unwrap().is_dir() && !path.ends_with("target") {
            files.extend(read_files(path, extension));
        } else if path.extension().is_some_and(|found| found == extension) {
            files.push(SourceFile { path, text: read_to_string(entry.path()).unwrap() });
        }
    }
    files
}

fn is_test_only(attribute: &Attribute) -> bool {
    attribute.meta.to_token_stream().to_string() == "cfg (test)"
}
