//! The declarations of the `.proto` files.

use std::collections::BTreeMap;

use protox::Compiler;
use protox::prost_reflect::{EnumDescriptor, FieldDescriptor, Kind, MessageDescriptor};

use super::Declarations;
use crate::{SourceFile, repository};

const DIVIDER: &str = "// The types below are generated into ";

#[derive(Default)]
pub(super) struct Schema {
    /// Those of the hand-written types.
    pub(super) declarations: Declarations,
    pub(super) hand_written_types: usize,
    /// The full name of each generated type, by its name.
    pub(super) generated: BTreeMap<String, String>,
}

impl Schema {
    pub(super) fn compile(sources: &[SourceFile]) -> Self {
        let mut compiler = Compiler::new([repository().join("proto")]).unwrap();
        compiler.open_files(sources.iter().map(|file| file.path.strip_prefix("proto").unwrap())).unwrap();

        let mut schema = Self::default();
        for file in compiler.descriptor_pool().files().filter(|file| file.name().starts_with("internal/")) {
            let source = sources.iter().find(|source| source.path.ends_with(file.name())).unwrap();
            let (_, below) = source.text.split_once(DIVIDER).unwrap_or_default();
            let messages = file.messages().map(|it| (it.name().to_owned(), message_declarations(&it)));
            let enums = file.enums().map(|it| (it.name().to_owned(), enum_declarations(&it)));
            for (name, declarations) in messages.chain(enums) {
                if ["message", "enum"].iter().any(|kind| below.contains(&format!("\n{kind} {name} "))) {
                    let full_name = format!("{}.{name}", relative(file.package_name()));
                    schema.generated.insert(name, full_name);
                } else {
                    schema.hand_written_types += 1;
                    schema.declarations.extend(declarations);
                }
            }
        }
        schema
    }
}

fn message_declarations(message: &MessageDescriptor) -> Declarations {
    let name = relative(message.full_name());
    let fields = message.fields().map(|it| format!("{name}: {} {} = {}", field_type(&it), it.name(), it.number()));
    fields.chain([name.to_owned()]).collect()
}

fn enum_declarations(enumeration: &EnumDescriptor) -> Declarations {
    let name = relative(enumeration.full_name());
    enumeration.values().map(|value| format!("{name}: {} = {}", value.name(), value.number())).collect()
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
