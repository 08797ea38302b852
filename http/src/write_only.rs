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
        pending.extend(schema.as_array().into_iter().flatten().map(|part| (field, part)));
        for (keyword, value) in schema.as_object().into_iter().flatten() {
            match (keyword.as_str(), value) {
                ("writeOnly", Value::Bool(true)) => _ = found.insert(field.to_owned()),
                ("properties", Value::Object(properties)) => {
                    pending.extend(properties.iter().map(|(name, property)| (name.as_str(), property)));
                }
                ("$ref", Value::String(reference)) if followed.insert((field, reference)) => {
                    pending.extend(schemas.referenced(schema).map(|definition| (field, definition)));
                }
                _ => pending.push((field, value)),
            }
        }
    }
    found
}
