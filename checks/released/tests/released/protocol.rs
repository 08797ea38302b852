//! The messages between nodes: what the released version sends and reads has the same numbers and types.

use std::collections::BTreeMap;
use std::path::Path;

use prost_types::{DescriptorProto, EnumDescriptorProto};

/// Each field as `message.number`, and each value of an enum as `enum.number`, with its type.
type Numbers = BTreeMap<String, String>;

fn numbers(folder: &Path) -> Numbers {
    let files = std::fs::read_dir(folder).unwrap().map(|file| file.unwrap().path());
    let files: Vec<_> = files.filter(|file| file.extension().is_some_and(|extension| extension == "proto")).collect();
    let mut numbers = Numbers::new();
    for file in protox::compile(files, [folder]).unwrap().file {
        file.enum_type.iter().for_each(|values| add_enum(&mut numbers, file.package(), values));
        file.message_type.iter().for_each(|message| add_message(&mut numbers, file.package(), message));
    }
    numbers
}

fn add_enum(numbers: &mut Numbers, scope: &str, values: &EnumDescriptorProto) {
    for value in &values.value {
        numbers.insert(format!("{scope}.{}.{}", values.name(), value.number()), value.name().into());
    }
}

fn add_message(numbers: &mut Numbers, scope: &str, message: &DescriptorProto) {
    // Nodes send the names of some messages, also of those without fields.
    let name = format!("{scope}.{}", message.name());
    numbers.insert(name.clone(), "message".into());
    for field in &message.field {
        let kind = format!("{:?} {:?} {}", field.label(), field.r#type(), field.type_name());
        numbers.insert(format!("{name}.{}", field.number()), kind);
    }
    message.enum_type.iter().for_each(|values| add_enum(numbers, &name, values));
    message.nested_type.iter().for_each(|nested| add_message(numbers, &name, nested));
}

#[test]
fn released_messages_have_not_changed() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let (released, today) = (numbers(&root.join("proto")), numbers(&root.join("../proto")));
    assert!(released.len() > 200, "{}", released.len());
    let changed: Vec<_> = released.iter().filter(|(number, kind)| today.get(*number) != Some(*kind)).collect();
    assert!(changed.is_empty(), "these are missing, or have another type or name: {changed:#?}");
}
