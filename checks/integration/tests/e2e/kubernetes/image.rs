//! Runs the build command of the Dockerfile without Docker, in a folder that stands for the root of the build stage.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

use gristmill_support::folder::Folder;

const DOCKERFILE: &str = include_str!("../../../../../Dockerfile");

/// The `RUN` instruction of the build stage without its mounts, after the defaults of the build arguments.
fn build_script() -> String {
    let text = DOCKERFILE.replace("\\\n", "");
    let arguments = text.lines().filter_map(|line| line.strip_prefix("ARG "));
    let mut lines: Vec<_> = arguments.map(|argument| format!(": ${{{argument}}}")).collect();
    let run = text.lines().find_map(|line| line.strip_prefix("RUN ")).unwrap();
    let words = run.split_whitespace().filter(|word| !word.starts_with("--mount="));
    let words: Vec<_> =
        words.map(|word| if word.starts_with('/') { format!("..{word}") } else { word.into() }).collect();
    lines.push(words.join(" "));
    lines.join("\n")
}

/// Copies a checkout that is older than any build. Like `COPY`, it keeps the modification times. `target` stays in
/// place, as a cache mount does.
fn copy_checkout(root: &Path, binary: &str, code: &str, asset: &str) {
    let package = "name = \"replica\"\nversion = \"0.1.0\"";
    let target = format!("name = {binary:?}\npath = \"src/main.rs\"");
    fs::create_dir_all(root.join("source/src")).unwrap();
    for (name, text) in [
        ("Cargo.toml", format!("[workspace]\n[package]\n{package}\nedition = \"2024\"\n[[bin]]\n{target}\n")),
        ("Cargo.lock", format!("version = 4\n\n[[package]]\n{package}\n")),
        ("src/main.rs", format!(r#"fn main() {{ print!("{code} {{}}", include_str!("page.html")) }}"#)),
        ("src/page.html", asset.into()),
    ] {
        let path = root.join("source").join(name);
        fs::write(&path, text).unwrap();
        File::open(path).unwrap().set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(1)).unwrap();
    }
}

/// Returns what the program of the image prints, or the output of a failed build.
fn build_and_run(root: &Path, arguments: &[(&str, &str)]) -> Result<String, String> {
    let mut build = Command::new("sh");
    build.args(["-c", &build_script()]).current_dir(root.join("source"));
    build.env("CARGO_TARGET_DIR", "target").envs(arguments.iter().copied());
    let built = build.output().unwrap();
    if !built.status.success() {
        return Err(String::from_utf8(built.stderr).unwrap());
    }
    Ok(String::from_utf8(Command::new(root.join("member")).output().unwrap().stdout).unwrap())
}

#[test]
fn each_build_ships_the_copied_sources() {
    let root = Folder::new("image");
    for (code, asset) in [("old", "old"), ("new", "old"), ("new", "new")] {
        copy_checkout(&root.0, "replica", code, asset);
        assert_eq!(build_and_run(&root.0, &[]), Ok(format!("{code} {asset}")));
    }
}

#[test]
fn a_renamed_binary_does_not_ship_the_cached_one() {
    let root = Folder::new("image");
    copy_checkout(&root.0, "replica", "old", "old");
    build_and_run(&root.0, &[]).unwrap();

    copy_checkout(&root.0, "renamed", "new", "new");
    let error = build_and_run(&root.0, &[]).unwrap_err();
    assert!(error.contains("no bin target named `replica`"), "{error}");
    assert_eq!(build_and_run(&root.0, &[("BINARY", "renamed")]), Ok("new new".into()));
}
