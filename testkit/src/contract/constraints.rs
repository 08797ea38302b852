//! The validation keywords of an argument's schema, which the HTTP gateway enforces and serde does not.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::json_schema::{definition_name, items};

const LOWER_BOUNDS: [&str; 5] = ["minimum", "exclusiveMinimum", "minLength", "minItems", "minProperties"];
const UPPER_BOUNDS: [&str; 5] = ["maximum", "exclusiveMaximum", "maxLength", "maxItems", "maxProperties"];
const OTHERS: [&str; 4] = ["pattern", "format", "multipleOf", "uniqueItems"];

/// Bounds the search in types that contain each other.
const MAX_NESTED_TYPES: usize = 5;

/// The keywords of each scalar, list and map in an argument, by its path.
pub(super) type Constraints = BTreeMap<String, BTreeMap<String, Value>>;

/// Returns the constraints of a schema whose references point into `definitions`.
pub(super) fn constraints(schema: &Value, definitions: &Map<String, Value>, path: &str) -> Constraints {
    let mut search = Search { definitions, enclosing: Vec::new(), found: Constraints::new() };
    search.schema(schema, path);
    search.found
}

/// Whether the `new` value of a keyword may reject something that the `old` one allows.
pub(super) fn is_stricter(keyword: &str, old: Option<&Value>, new: &Value) -> bool {
    match old {
        None => true,
        Some(old) if LOWER_BOUNDS.contains(&keyword) => new.as_f64() > old.as_f64(),
        Some(old) if UPPER_BOUNDS.contains(&keyword) => new.as_f64() < old.as_f64(),
        Some(old) => old != new,
    }
}

struct Search<'a> {
    definitions: &'a Map<String, Value>,
    enclosing: Vec<String>,
    found: Constraints,
}

impl Search<'_> {
    fn schema(&mut self, schema: &Value, path: &str) {
        if !schema.is_object() {
            return;
        }
        let properties = || schema["properties"].as_object().into_iter().flatten();
        let tag = properties().find_map(|(_, property)| property["const"].as_str());
        let path = &tag.map_or_else(|| path.to_owned(), |tag| format!("{path}::{tag}"));
        self.keywords(schema, path);

        if let Some(name) = schema["$ref"].as_str().map(definition_name)
            && let Some(definition) = self.definitions.get(&name)
            && !self.enclosing.contains(&name)
            && self.enclosing.len() < MAX_NESTED_TYPES
        {
            self.enclosing.push(name);
            self.schema(definition, path);
            self.enclosing.pop();
        }
        for part in ["oneOf", "anyOf", "allOf"].into_iter().flat_map(|keyword| items(&schema[keyword])) {
            self.schema(part, path);
        }
        for (name, property) in properties() {
            self.schema(property, &format!("{path}.{name}"));
        }
        for (index, item) in items(&schema["prefixItems"]).enumerate() {
            self.schema(item, &format!("{path}.{index}"));
        }
        self.schema(&schema["items"], &format!("{path}[]"));
        let patterns = schema["patternProperties"].as_object().into_iter().flat_map(Map::values);
        for value in patterns.chain(schema.get("additionalProperties")) {
            self.schema(value, &format!("{path}{{}}"));
        }
    }

    fn keywords(&mut self, schema: &Value, path: &str) {
        // An entry without keywords distinguishes a constraint on an existing field from one on a new field.
        if schema.get("type").is_some() && ["properties", "const", "enum"].iter().all(|it| schema.get(it).is_none()) {
            self.found.entry(path.to_owned()).or_default();
        }
        for keyword in LOWER_BOUNDS.into_iter().chain(UPPER_BOUNDS).chain(OTHERS) {
            if let Some(value) = schema.get(keyword)
                && !describes_number_type(schema, keyword)
            {
                self.found.entry(path.to_owned()).or_default().insert(keyword.to_owned(), value.clone());
            }
        }
    }
}

/// Shapes already compare the types of numbers.
fn describes_number_type(schema: &Value, keyword: &str) -> bool {
    let format = schema["format"].as_str().unwrap_or_default();
    match keyword {
        "format" => ["int", "uint", "float", "double"].iter().any(|number| format.starts_with(number)),
        "minimum" => format.starts_with("uint") && schema[keyword] == 0,
        _ => false,
    }
}
