//! Compares the prost types that the libraries declare by hand with `proto/internal/`, and rejects new ones.
//!
//! Both sides are rendered as declarations, such as `job.Step: bytes value = 4`. The `prost` attributes of a type
//! determine its encoding, so equal declarations mean equal bytes.

mod proto;
mod rust;

use std::collections::BTreeSet;
use std::path::Path;

use self::proto::Schema;
use crate::{LIBRARIES, SourceFile, read_files};

type Declarations = BTreeSet<String>;

/// The number of messages and enums in `proto/internal/` that are not generated. It may only decrease.
const HAND_WRITTEN_TYPES: usize = 153;

const ADVICE: &str = "Do not write a new prost type in Rust. Declare it at the end of its file in proto/internal, \
    below the line `// The types below are generated into CRATE/generated/FILE.rs`, and run \
    `BLESS=1 cargo test -p gristmill-messages`. See proto/README.md.";

/// The name of the schema file that lists the module of this Rust file, or a parent of it.
fn package_of(file: &Path, schema: &[SourceFile]) -> String {
    let module = file.with_extension("");
    for candidate in schema {
        let mut listed = candidate.text.lines().filter_map(|line| line.strip_prefix("// Rust: "));
        if listed.any(|parent| module.starts_with(parent)) {
            return candidate.path.file_stem().unwrap().display().to_string();
        }
    }
    format!("(no file has the line `// Rust: {}`)", module.display())
}

/// The files that may declare prost types. The test kit and the simulator have only sample messages.
fn library_files() -> Vec<SourceFile> {
    let libraries = LIBRARIES.iter().filter(|name| !["simulator", "testkit"].contains(name));
    let files = libraries.flat_map(|name| read_files(format!("{name}/src"), "rs"));
    let is_test = |file: &SourceFile| file.path.with_extension("").iter().any(|part| part == "tests");
    files.filter(|file| file.text.contains("prost") && !is_test(file)).collect()
}

/// The declarations that only one side has.
fn differences(files: &[SourceFile]) -> Vec<String> {
    let schema = read_files("proto/internal", "proto");
    let Schema { declarations: in_proto, generated, .. } = Schema::compile(&schema);

    let mut types = rust::Types::new(generated);
    for file in files {
        types.add(&package_of(&file.path, &schema), syn::parse_file(&file.text).unwrap().items);
    }
    let in_rust = types.declarations();

    let only_in_rust = in_rust.difference(&in_proto).map(|line| format!("only in Rust: {line}"));
    let only_in_proto = in_proto.difference(&in_rust).map(|line| format!("only in proto/internal: {line}"));
    only_in_rust.chain(only_in_proto).collect()
}

#[test]
fn prost_types_match_the_schema() {
    let differences = differences(&library_files());
    assert!(differences.is_empty(), "{differences:#?}\n{ADVICE}");
}

#[test]
fn new_types_are_generated() {
    let count = Schema::compile(&read_files("proto/internal", "proto")).hand_written_types;
    assert!(count <= HAND_WRITTEN_TYPES, "{ADVICE}");
    assert!(count == HAND_WRITTEN_TYPES, "lower HAND_WRITTEN_TYPES to {count}");
}

#[test]
fn a_changed_field_and_an_undeclared_type_are_found() {
    let mut files = library_files();
    let stream = files.iter_mut().find(|file| file.path.ends_with("core/src/stream.rs")).unwrap();
    stream.text = stream.text.replace(r#"fixed64, tag = "1""#, r#"uint64, optional, tag = "9""#);
    files.push(SourceFile { path: "new.rs".into(), text: "#[derive(prost::Message)] struct New {}".into() });

    let differences = differences(&files);
    for expected in [
        "only in Rust: (no file has the line `// Rust: new`).New",
        "only in Rust: stream.Pull: optional uint64 stream = 9",
        "only in proto/internal: stream.Pull: fixed64 stream = 1",
    ] {
        assert!(differences.iter().any(|line| line == expected), "{differences:#?}");
    }
}
