//! The declarations of the `.proto` files.

use protox::Compiler;
use protox::prost_reflect::{FieldDescriptor, Kind};

use super::Declarations;
use crate::{SourceFile, repository};

pub(super) fn declarations(schema: &[SourceFile]) -> Declarations {
    let mut compiler = Compiler::new([repository().join("proto")]).unwrap();
    compiler.open_files(schema.iter().map(|file| file.path.strip_prefix("proto").unwrap())).unwrap();

    let mut declarations = Declarations::new();
    for file in compiler.descriptor_pool().files().filter(|file| file.name().starts_with("internal/")) {
        for message in file.messages() {
            let name = relative(message.full_name());
            declarations.insert(name.to_owned());
            for field in message.fields() {
                declarations.insert(format!("{name}: {} {} = {}", field_type(&field), field.name(), field.number()));
            }
        }
        for enumeration in file.enums() {
            let name = relative(enumeration.full_name());
            for value in enumeration.values() {
                declarations.insert(format!("{name}: {} = {}", value.name(), value.number()));
            }
        }
    }
    declarations
}

fn relative(full_name: &str) -> &str {
    full_name.trim_start_matches("gristmill.")
}

/// The type of a field, with its label.
fn field_type(field: &FieldDescriptor) -> String {
    if let Kind::Message(entry) = field.kind()
        && entry.is_map_entry()
    {
        let key = value_type(&entry.map_entry_key_field());
        let value = value_type(&entry.map_entry_value_field());
        return format!("map<{key}, {value}>");
    }

    let value = value_type(field);
    if field.is_list() {
        format!("repeated {value}")
    } else if field.field_descriptor_proto().proto3_optional() {
        format!("optional {value}")
    } else if let Some(oneof) = field.containing_oneof() {
        format!("oneof {}: {value}", oneof.name())
    } else {
        value
    }
}

fn value_type(field: &FieldDescriptor) -> String {
    match field.kind() {
        Kind::Message(message) => relative(message.full_name()).to_owned(),
        Kind::Enum(enumeration) => relative(enumeration.full_name()).to_owned(),
        _ => field.field_descriptor_proto().r#type().as_str_name().trim_start_matches("TYPE_").to_lowercase(),
    }
}
