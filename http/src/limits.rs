//! Restores the ranges, lengths and patterns that schemars drops from a field whose type is a newtype.
//!
//! schemars applies such an attribute only to a schema with a `type`, which a `$ref` lacks. So the schema is generated
//! once more with all types inlined, and the limits that only this copy has are added next to the references.

use std::iter::successors;
use std::mem::take;

use percent_encoding::percent_decode_str;
use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value};

const LIMITS: [&str; 7] = ["minimum", "maximum", "minLength", "maxLength", "minItems", "maxItems", "pattern"];

/// Keywords with a list or a map of subschemas.
const GROUPS: [&str; 6] = ["properties", "patternProperties", "prefixItems", "allOf", "anyOf", "oneOf"];

/// Inlining takes exponential time for types that refer to each other, such as those of a syntax tree.
const MAX_INLINED_REFERENCES: usize = 2_000;

/// Bounds the search through a newtype that contains itself.
const MAX_LAYERS: usize = 16;

type Definitions = Map<String, Value>;

pub(crate) struct Generated {
    pub(crate) schema: Value,
    /// `false` if the type is too large to inline.
    pub(crate) has_all_limits: bool,
}

/// Generates the schema of a type, and completes it and its definitions in the generator.
pub(crate) fn schema_with_limits(generator: &mut SchemaGenerator, of: fn(&mut SchemaGenerator) -> Schema) -> Generated {
    let mut schema = Value::from(of(generator));
    let has_all_limits = budget_after_inlining(&schema, generator.definitions(), &[], MAX_INLINED_REFERENCES).is_some();
    if has_all_limits {
        let mut inlining = generator.settings().clone().with(|it| it.inline_subschemas = true).into_generator();
        restore(&mut schema, of(&mut inlining).as_value(), generator.definitions_mut());
    }
    Generated { schema, has_all_limits }
}

/// Each reference costs one. Like schemars, this does not enter a type that is among the `enclosing` ones.
fn budget_after_inlining(
    value: &Value,
    definitions: &Definitions,
    enclosing: &[&str],
    mut budget: usize,
) -> Option<usize> {
    if let Some(name) = referenced_name(value)
        && let Some(definition) = definitions.get(&name)
    {
        budget = budget.checked_sub(1)?;
        if !enclosing.contains(&name.as_str()) {
            budget = budget_after_inlining(definition, definitions, &[enclosing, &[name.as_str()]].concat(), budget)?;
        }
    }
    let members = value.as_object().into_iter().flat_map(Map::values);
    let mut parts = value.as_array().into_iter().flatten().chain(members);
    parts.try_fold(budget, |budget, part| budget_after_inlining(part, definitions, enclosing, budget))
}

/// Restores the limits of a field. They must not reach the definition of its type, which other fields share.
fn restore(field: &mut Value, inlined: &Value, definitions: &mut Definitions) {
    let limits = dropped_limits(&[field], inlined, definitions);
    add(field, limits);
    restore_fields(field, inlined, definitions);
}

/// Restores the limits of the fields and variants within a type.
fn restore_fields(schema: &mut Value, inlined: &Value, definitions: &mut Definitions) {
    if optional(inlined).is_none()
        && let Some(inner) = optional_mut(schema)
    {
        return restore_fields(inner, inlined, definitions);
    }
    // In the inlined copy, `schemars(extend)` on a field replaces the type's own subschemas.
    let is_replaced = GROUPS.iter().any(|group| schema.get(group).is_some_and(|own| Some(own) == inlined.get(group)));
    if let Some(name) = referenced_name(schema).filter(|_| !is_replaced)
        && let Some(mut definition) = definitions.get_mut(&name).map(take)
    {
        restore_fields(&mut definition, inlined, definitions);
        definitions.insert(name, definition);
    }

    for (keyword, value) in schema.as_object_mut().into_iter().flatten() {
        let Some(inlined) = inlined.get(keyword) else { continue };
        match keyword.as_str() {
            // The limits of the items themselves come from `inner` on the field.
            "items" => restore_fields(value, inlined, definitions),
            "additionalProperties" | "unevaluatedProperties" => restore(value, inlined, definitions),
            group if GROUPS.contains(&group) => restore_group(value, inlined, definitions),
            _ => {}
        }
    }
}

fn restore_group(group: &mut Value, inlined: &Value, definitions: &mut Definitions) {
    match (group, inlined) {
        (Value::Array(fields), Value::Array(inlined)) if fields.len() == inlined.len() => {
            for (field, inlined) in fields.iter_mut().zip(inlined) {
                restore(field, inlined, definitions);
            }
        }
        (Value::Object(fields), Value::Object(inlined)) => {
            for (name, field) in fields {
                let Some(inlined) = inlined.get(name) else { continue };
                restore(field, inlined, definitions);
            }
        }
        _ => {}
    }
}

/// The keywords to add, so that the schemas of one value have the limits of `inlined` and of its items.
fn dropped_limits(schemas: &[&Value], inlined: &Value, definitions: &Definitions) -> Map<String, Value> {
    let layers: Vec<_> = schemas.iter().flat_map(|schema| layers(schema, definitions)).collect();
    let keyword = |name: &str| Some((name.to_owned(), inlined.get(name)?.clone()));

    let mut limits: Map<_, _> = LIMITS.into_iter().filter_map(keyword).collect();
    if limits.iter().all(|(name, limit)| layers.iter().any(|layer| layer.get(name) == Some(limit))) {
        limits.clear();
    } else {
        // The validation needs it to apply a range to a number that was sent as a string.
        limits.extend(keyword("type"));
    }

    if let Some(inlined) = inlined.get("items") {
        let items: Vec<_> = layers.iter().filter_map(|layer| layer.get("items")).collect();
        let inner = dropped_limits(&items, inlined, definitions);
        if !inner.is_empty() {
            limits.insert("items".to_owned(), inner.into());
        }
    }
    limits
}

fn add(schema: &mut Value, limits: Map<String, Value>) {
    if let Some(inner) = optional_mut(schema) {
        return add(inner, limits);
    }
    let Some(keywords) = schema.as_object_mut() else { return };
    for (name, limit) in limits {
        if let Value::Object(of_items) = limit {
            add(keywords.entry(name).or_insert_with(|| Map::new().into()), of_items);
        } else {
            keywords.insert(name, limit);
        }
    }
}

/// A schema, and those that it wraps as an `Option` or a newtype.
fn layers<'a>(schema: &'a Value, definitions: &'a Definitions) -> impl Iterator<Item = &'a Value> {
    let wrapped = |&layer: &&'a Value| optional(layer).or_else(|| definitions.get(&referenced_name(layer)?));
    successors(Some(schema), wrapped).take(MAX_LAYERS)
}

/// The schema of `T` in that of an `Option<T>`.
fn optional(schema: &Value) -> Option<&Value> {
    let [inner, null] = schema.get("anyOf")?.as_array()?.as_slice() else { return None };
    (null.get("type")? == "null").then_some(inner)
}

fn optional_mut(schema: &mut Value) -> Option<&mut Value> {
    optional(schema)?;
    schema.pointer_mut("/anyOf/0")
}

fn referenced_name(schema: &Value) -> Option<String> {
    let (_, name) = schema.get("$ref")?.as_str()?.rsplit_once('/')?;
    Some(percent_decode_str(name).decode_utf8_lossy().replace("~1", "/").replace("~0", "~"))
}
