//! Finds the fields that a type reads but does not serialize, such as a password. schemars marks them as `writeOnly`.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::schemas::Schemas;

/// Returns the names of those fields, at any depth of an argument.
pub(crate) fn fields(argument: &str, schema: &Value, schemas: &Schemas) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut followed = BTreeSet::new();
    let mut pending = vec![(argument, schema)];
    while let Some((field, schema)) = pending.pop() {
        if let Value::Array(parts) = schema {
            pending.extend(parts.iter().map(|part| (field, part)));
        }
        let Value::Object(keywords) = schema else { continue };
        for (keyword, value) in keywords {
            match (keyword.as_str(), value) {
                ("writeOnly", Value::Bool(true)) => {
                    found.insert(field.to_owned());
                }
                ("properties", Value::Object(properties)) => {
                    pending.extend(properties.iter().map(|(name, property)| (name.as_str(), property)));
                }
                ("$ref", Value::String(reference)) if followed.insert((field, reference)) => {
                    if let Some(definition) = schemas.referenced(schema) {
                        pending.push((field, definition));
                    }
                }
                _ => pending.push((field, value)),
            }
        }
    }
    found
}
