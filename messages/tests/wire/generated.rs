//! Generates the Rust types of `proto/`, as its README describes. The code is checked in under `generated/` of each
//! crate, so that users need not compile the generator. Regenerate it with `BLESS=1 cargo test -p gristmill-messages`.
#![allow(clippy::unwrap_used)] // a test fails by panicking

use std::path::Path;
use std::{env, fs};

use prost_build::{Config, Module};
use prost_types::FileDescriptorProto;
use prost_types::field_descriptor_proto::{Label, Type};

const PUBLIC_FILES: [&str; 7] =
    ["actor.proto", "cluster.proto", "gossip.proto", "grain.proto", "membership.proto", "pubsub.proto", "remote.proto"];

/// Divides an internal file. The rest of the line is a path in the repository.
const DIVIDER: &str = "// The types below are generated into ";

#[test]
fn public_types_match_the_proto_files() {
    let files = protox::compile(PUBLIC_FILES, ["proto"]).unwrap().file;
    let generated = config().generate(by_package(files)).unwrap();
    for package in ["actor", "cluster", "gristmill", "remote"] {
        let code = generated.get(&Module::from_protobuf_package_name(package)).unwrap();
        check_or_bless(&Path::new("generated").join(package).with_extension("rs"), code);
    }
}

#[test]
fn internal_types_match_the_proto_files() {
    // A packaged crate lacks the other crates.
    if !Path::new("../proto/internal").exists() {
        return;
    }
    for entry in fs::read_dir("proto/internal").unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_some_and(|extension| extension == "proto")
            && let Some((_, rest)) = fs::read_to_string(&path).unwrap().split_once(DIVIDER)
        {
            let (output, declarations) = rest.split_once('\n').unwrap();
            check_or_bless(&Path::new("..").join(output.trim()), &generate_internal(&path, declarations));
        }
    }
}

/// Options for single types and fields, such as `boxed`, belong here.
fn config() -> Config {
    let mut config = Config::new();
    config.bytes(["."]).btree_map(["."]).enable_type_names();
    // Its contents may be confidential.
    config.skip_debug([".gristmill.placement.Parcel"]);
    config
}

/// Generates the types that this part of the file declares. Other types appear without a path, so the module that
/// includes the code imports them.
fn generate_internal(path: &Path, declarations: &str) -> String {
    let mut files = protox::compile([path], ["proto"]).unwrap().file;
    // A file comes after its imports.
    let own = files.last_mut().unwrap();
    require_unlabelled_messages(own);
    remove_detached_comments(own);
    let package = own.package().to_owned();

    let declares = |name| ["message", "enum"].iter().any(|kind| declarations.contains(&format!("\n{kind} {name} ")));
    let mut config = config();
    for file in files.iter().filter(|file| file.package() != "google.protobuf") {
        let names = file.message_type.iter().map(|it| it.name()).chain(file.enum_type.iter().map(|it| it.name()));
        for name in names.filter(|name| file.package() != package || !declares(*name)) {
            config.extern_path(format!(".{}.{name}", file.package()), name);
        }
    }
    let mut generated = config.generate(by_package(files)).unwrap();
    share_imports(&generated.remove(&Module::from_protobuf_package_name(&package)).unwrap_or_default())
}

/// In `internal/`, a message field without `optional` is always written, and is no `Option`.
fn require_unlabelled_messages(file: &mut FileDescriptorProto) {
    for field in file.message_type.iter_mut().flat_map(|message| &mut message.field) {
        // In a descriptor, no label is `Optional`, and `optional` is a oneof with one field.
        if field.r#type() == Type::Message && field.label() == Label::Optional && field.oneof_index.is_none() {
            field.set_label(Label::Required);
        }
    }
}

/// The divider would otherwise become documentation of the next type.
fn remove_detached_comments(file: &mut FileDescriptorProto) {
    for location in file.source_code_info.iter_mut().flat_map(|info| &mut info.location) {
        location.leading_detached_comments.clear();
    }
}

/// A oneof is in a nested module, which needs the imports of its parent.
fn share_imports(code: &str) -> String {
    let mut shared = String::new();
    for line in code.split_inclusive('\n') {
        shared += line;
        if line.starts_with("pub mod ") {
            shared += "    #[allow(unused_imports)]\n    use super::*;\n";
        }
    }
    shared
}

fn by_package(files: Vec<FileDescriptorProto>) -> Vec<(Module, FileDescriptorProto)> {
    files.into_iter().map(|file| (Module::from_protobuf_package_name(file.package()), file)).collect()
}

fn check_or_bless(path: &Path, code: &str) {
    if env::var_os("BLESS").is_some() {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, code).unwrap();
    }
    let is_current = fs::read_to_string(path).is_ok_and(|kept| kept == code);
    assert!(is_current, "{path:?} is out of date: run `BLESS=1 cargo test -p gristmill-messages`");
}
