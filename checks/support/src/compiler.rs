//! Finds the compiler and the libraries that the running test or benchmark was built with.
//!
//! A target directory also has libraries of other versions and feature sets. Cargo records the fingerprint of each
//! dependency of a test, and that of each library, in files whose paths contain the hash of their artifact.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use serde_json::Value;

/// Prefers the toolchain that has built this test, because no other can read its libraries.
pub fn command(program: &str) -> Command {
    let sibling = Path::new(env!("CARGO")).with_file_name(format!("{program}{}", env::consts::EXE_SUFFIX));
    if sibling.exists() { Command::new(sibling) } else { Command::new(program) }
}

/// Returns the arguments with which rustc finds these dependencies of the test. They do not suffice for linking.
pub fn arguments(dependencies: &[&str]) -> Vec<OsString> {
    let test = env::current_exe().unwrap();
    let profile = test.ancestors().find(|directory| directory.join("build").is_dir()).expect("a target directory");
    let mut files = Vec::new();
    list(profile, &mut files);
    let named = |name: String| files.iter().filter(move |file| file.file_name().is_some_and(|own| own == &*name));

    let record = files
        .iter()
        .filter(|file| file.extension().is_some_and(|extension| extension == "json"))
        .find(|record| hash(record) == hash(&test))
        .expect("cargo's fingerprint of this test");
    let record: Value = serde_json::from_slice(&fs::read(record).unwrap()).unwrap();

    let mut arguments = Vec::new();
    for name in dependencies {
        // An entry is `[package, name, is public, fingerprint]`.
        let entry = record["deps"].as_array().unwrap().iter().find(|entry| entry[1] == *name).expect(name);
        let fingerprint = format!("{:016x}", entry[3].as_u64().unwrap().swap_bytes());
        let library = named(format!("lib-{name}"))
            .filter(|file| fs::read_to_string(file).is_ok_and(|text| text == fingerprint))
            .find_map(|file| named(format!("lib{name}-{}.rmeta", hash(file)?)).next())
            .unwrap_or_else(|| panic!("`{name}` has been rebuilt since this test was"));
        arguments.push(with_prefix(&format!("--extern={name}="), library));
    }
    // Among the candidates for an indirect dependency, rustc finds the right one itself.
    let is_library = |file: &&PathBuf| {
        file.extension().is_some_and(|extension| extension == "rmeta" || extension == env::consts::DLL_EXTENSION)
    };
    let directories: BTreeSet<_> = files.iter().filter(is_library).filter_map(|file| file.parent()).collect();
    arguments.extend(directories.into_iter().map(|directory| with_prefix("-Ldependency=", directory)));
    arguments
}

/// Lists files recursively. Another build may remove some meanwhile.
fn list(directory: &Path, files: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if !entry.file_type().is_ok_and(|of| of.is_dir()) {
            files.push(entry.path());
        } else if entry.file_name() != "incremental" {
            list(&entry.path(), files);
        }
    }
}

/// The last hash in a path.
fn hash(path: &Path) -> Option<&str> {
    let is_hash = |part: &&str| part.len() == 16 && part.bytes().all(|byte| byte.is_ascii_hexdigit());
    path.to_str()?.rsplit(['/', '\\', '-', '.']).find(is_hash)
}

fn with_prefix(prefix: &str, path: &Path) -> OsString {
    OsString::from_iter([prefix.as_ref(), path.as_os_str()])
}
