//! Checks the encoding of every field and enum value in `proto/` against `golden_messages.txt`. `generated.rs` checks
//! that the Rust types come from the same files.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeMap;
use std::fs;

use prost::Message;
use protox::prost_reflect::{DescriptorPool, DynamicMessage};

#[test]
fn golden_bytes_never_change() {
    let protos = protos();
    for (name, lines) in golden() {
        if let Some(values) = protos.get_enum_by_name(name) {
            for (value, number) in lines {
                let found = values.get_value_by_name(value).map(|value| value.number());
                assert_eq!(found, Some(number.parse().unwrap()), "{name}.{value}");
            }
            continue;
        }
        let descriptor = protos.get_message_by_name(name).unwrap_or_else(|| panic!("{name} is gone"));
        for (text, golden) in lines {
            let message = DynamicMessage::parse_text_format(descriptor.clone(), text);
            let bytes = message.unwrap_or_else(|error| panic!("{name} {text}: {error}")).encode_to_vec();
            let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            assert_eq!(hex, golden, "{name} {text}");
        }
    }
}

#[test]
fn each_message_field_and_value_is_golden() {
    let protos = protos();
    let golden = golden();
    let lines = |name: &str| golden.get(name).unwrap_or_else(|| panic!("add {name} to golden_messages.txt"));
    let check = |name: &str, part: &str| {
        let is_there = lines(name).iter().any(|(text, _)| text.split(':').next() == Some(part));
        assert!(is_there, "add {part} of {name} to golden_messages.txt");
    };
    for message in protos.all_messages().filter(|it| !it.is_map_entry() && it.package_name() != "google.protobuf") {
        // A message without fields has a name on the wire, too.
        lines(message.full_name());
        message.fields().for_each(|field| check(message.full_name(), field.name()));
    }
    for values in protos.all_enums().filter(|it| it.package_name() != "google.protobuf") {
        values.values().for_each(|value| check(values.full_name(), value.name()));
    }
}

fn protos() -> DescriptorPool {
    let files = fs::read_dir("proto").unwrap().map(|file| file.unwrap().file_name().into_string().unwrap());
    let files = files.filter(|file| file.ends_with(".proto"));
    protox::Compiler::new(["proto"]).unwrap().open_files(files).unwrap().descriptor_pool()
}

/// Parses the golden file into the left and right side of each line, by full name.
fn golden() -> BTreeMap<&'static str, Vec<(&'static str, &'static str)>> {
    let blocks = include_str!("golden_messages.txt").split("\n\n").skip(1).map(|block| {
        let mut lines = block.lines().map(str::trim);
        (lines.next().unwrap(), lines.map(|line| line.split_once(" = ").unwrap()).collect())
    });
    blocks.collect()
}
