//! What the compiler says about struct grains. Each test checks a file in `cases/`, without generating code.
//!
//! A comment `//^ a | b` expects exactly one diagnostic that points at the code above it, and that contains both `a`
//! and `b`. No other diagnostic may occur. Expect only Gristmill's texts and the user's names, because the compiler's
//! wording changes. With `--nocapture`, the tests print what a user sees.

use std::{fs, iter};

use gristmill_support::compiler::{arguments, command};
use serde_json::Value;

#[test]
fn the_macro_explains_wrong_signatures() {
    check("rustc", "signatures");
}

#[test]
fn wrong_streams_and_jobs_are_explained() {
    check("rustc", "streams_and_jobs");
}

#[test]
fn wrong_parts_of_atomic_calls_are_explained() {
    check("rustc", "atomic");
}

#[test]
fn trait_bounds_explain_wrong_types() {
    check("rustc", "types");
}

#[test]
fn unused_and_deprecated_requests_cause_warnings() {
    check("rustc", "warnings");
}

#[test]
fn names_that_occur_twice_are_reported() {
    check("rustc", "names");
}

#[test]
fn values_that_could_change_are_not_plain() {
    check("rustc", "values");
}

#[test]
fn macros_that_serde_would_ignore_cause_warnings() {
    check("rustc", "attribute_macros");
}

#[test]
fn unusual_grains_compile_without_warnings() {
    let has_clippy = command("clippy-driver").arg("--version").output().is_ok_and(|output| output.status.success());
    if !has_clippy {
        println!("skipped: clippy is not installed");
    }
    check(if has_clippy { "clippy-driver" } else { "rustc" }, "accepted");
}

fn check(compiler: &str, case: &str) {
    let file = format!("{}/tests/structs/compiler/cases/{case}.rs", env!("CARGO_MANIFEST_DIR"));
    let mut diagnostics = compile(compiler, &file);
    let mut problems = Vec::new();
    let mut line = 0;
    for (text, number) in fs::read_to_string(&file).unwrap().lines().zip(1..) {
        let Some(expected) = text.trim_start().strip_prefix("//^ ") else {
            line = number;
            continue;
        };
        let is_expected = |it: &Diagnostic| it.line == Some(line) && expected.split(" | ").all(|s| it.text.contains(s));
        match diagnostics.iter().position(is_expected) {
            Some(index) => drop(diagnostics.remove(index)),
            None => problems.push(format!("line {line}: expected {expected}")),
        }
    }
    problems.extend(diagnostics.iter().map(|it| format!("line {:?}: unexpected {}", it.line, it.message)));
    assert!(problems.is_empty(), "{file}:\n{}", problems.join("\n"));
}

struct Diagnostic {
    /// The line of its primary span, if that is in the case.
    line: Option<u64>,
    message: String,
    /// Its messages and labels, and the lines of Gristmill that it quotes.
    text: String,
}

fn compile(compiler: &str, file: &str) -> Vec<Diagnostic> {
    let output = command(compiler)
        .args([file, "--edition=2024", "--crate-type=lib", "--emit=metadata", "--error-format=json"])
        .args(["--out-dir", env!("CARGO_TARGET_TMPDIR")])
        .args(arguments(&["futures_util", "gristmill", "serde", "serde_with", "thiserror", "uuid"]))
        // The paths of the source lines that rustc quotes are relative to the root of the workspace.
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
        .output()
        .unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success() || output.status.code() == Some(1), "{}: {stderr}", output.status);
    let parse = |json: &str| {
        let json: Value = serde_json::from_str(json).unwrap_or_else(|_| panic!("{stderr}"));
        print!("{}", json["rendered"].as_str().unwrap_or_default());
        let primary = items(&json["spans"]).find(|span| span["is_primary"] == true)?;
        // For a span inside a macro such as `assert!`, the compiler shows its call.
        let mut spans = iter::successors(Some(primary), |span| span["expansion"].get("span"));
        let line = spans.find(|span| span["file_name"] == file).and_then(|span| span["line_start"].as_u64());
        Some(Diagnostic { line, message: json["message"].to_string(), text: text(&json, file) })
    };
    let diagnostics: Vec<_> = stderr.lines().filter_map(parse).collect();
    assert!(output.status.success() || !diagnostics.is_empty(), "{stderr}");
    diagnostics
}

/// Leaves out the quoted lines of the case, which would contain the user's names anyway.
fn text(diagnostic: &Value, case: &str) -> String {
    let spans = || items(&diagnostic["spans"]);
    let quoted = spans().filter(|span| span["file_name"] != case).flat_map(|span| items(&span["text"]));
    let own =
        spans().map(|span| &span["label"]).chain(quoted.map(|line| &line["text"])).chain([&diagnostic["message"]]);
    let children = items(&diagnostic["children"]).map(|child| text(child, case));
    own.filter_map(Value::as_str).map(String::from).chain(children).collect::<Vec<_>>().join("\n")
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}
