//! The JSON Schemas of the mounted types.
//!
//! serde may read a type differently than it writes it: a field with a default is optional only in a request. Such a
//! type has two components, `Name` and `Name-Input`.

use std::collections::BTreeSet;

use schemars::generate::SchemaSettings;
use schemars::transform::transform_subschemas;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

use crate::limits::schema_with_limits;

pub(crate) const COMPONENTS: &str = "#/components/schemas/";

/// The prefix of references to input schemas, until [`Schemas::complete`] has named them.
const INPUTS: &str = "#/inputs/";

/// Bounds the search through a type that is an alternative of itself.
const MAX_DEPTH: usize = 8;

pub(crate) struct Schemas {
    input: SchemaGenerator,
    output: SchemaGenerator,
}

/// How a value is written in a path or a query.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Encoding {
    /// A number or a boolean, which is also valid JSON.
    Literal,
    /// A string without quotes.
    Text,
    /// The JSON of a type that has objects or arrays among its values.
    Json,
}

impl Schemas {
    pub(crate) fn new() -> Self {
        let settings = |path: &'static str| SchemaSettings::draft2020_12().with(|it| it.definitions_path = path.into());
        Self {
            input: settings(INPUTS).for_deserialize().into_generator(),
            output: settings(COMPONENTS).for_serialize().into_generator(),
        }
    }

    /// Returns the schema of a `T` in a request.
    pub(crate) fn input<T: JsonSchema>(&mut self) -> Value {
        refined(schema_with_limits(&mut self.input, SchemaGenerator::subschema_for::<T>).schema)
    }

    /// Returns the schema of a `T` in a response.
    pub(crate) fn output<T: JsonSchema>(&mut self) -> Value {
        refined(schema_with_limits(&mut self.output, SchemaGenerator::subschema_for::<T>).schema)
    }

    pub(crate) fn tuple_elements<'a>(&'a self, input: &'a Value) -> Option<&'a Vec<Value>> {
        let definitions = std::iter::successors(Some(input), |schema| self.referenced(schema));
        definitions.take(MAX_DEPTH).find_map(|schema| schema.get("prefixItems")?.as_array())
    }

    pub(crate) fn encoding(&self, input: &Value) -> Encoding {
        self.encoding_within(input, MAX_DEPTH)
    }

    /// Adds the components to a document, and resolves its references to input schemas.
    pub(crate) fn complete(&self, document: &mut Value, mut components: Map<String, Value>) {
        let inputs = refined_definitions(&self.input);
        let outputs = refined_definitions(&self.output);
        let distinct = distinct_inputs(&inputs, &outputs);
        components.extend(inputs.into_iter().map(|(name, schema)| (input_name(&name, &distinct), schema)));
        components.extend(outputs);

        let variants: Vec<_> = components.iter_mut().flat_map(|(name, it)| extract_variants(name, it)).collect();
        components.extend(variants);

        if let Some(document) = document.as_object_mut() {
            document.insert("components".to_owned(), json!({ "schemas": components }));
        }
        resolve(document, &distinct);
    }

    fn encoding_within(&self, schema: &Value, depth: usize) -> Encoding {
        let Some(depth) = depth.checked_sub(1) else { return Encoding::Json };
        let list = |key| match schema.get(key) {
            Some(Value::Array(values)) => values.as_slice(),
            value => value.map_or(&[][..], std::slice::from_ref),
        };
        let types = list("type").iter().map(|name| match name.as_str() {
            Some("string") => Encoding::Text,
            Some("integer" | "number" | "boolean" | "null") => Encoding::Literal,
            _ => Encoding::Json,
        });
        if let Some(encoding) = types.max() {
            return encoding;
        }

        let parts = ["anyOf", "oneOf", "allOf"].into_iter().flat_map(list).chain(self.referenced(schema));
        parts.map(|part| self.encoding_within(part, depth)).max().unwrap_or(Encoding::Json)
    }

    pub(crate) fn referenced(&self, input: &Value) -> Option<&Value> {
        self.input.definitions().get(input.get("$ref")?.as_str()?.strip_prefix(INPUTS)?)
    }
}

fn refined_definitions(generator: &SchemaGenerator) -> Map<String, Value> {
    generator.definitions().iter().map(|(name, schema)| (name.clone(), refined(schema.clone()))).collect()
}

/// Returns the input schemas that differ from the output schema of the same name, or refer to one that does.
fn distinct_inputs(inputs: &Map<String, Value>, outputs: &Map<String, Value>) -> BTreeSet<String> {
    let mut distinct = BTreeSet::new();
    loop {
        let differs = |(name, input): &(&String, &Value)| {
            let mut input = Value::clone(input);
            resolve(&mut input, &distinct);
            outputs.get(*name).is_some_and(|output| *output != input)
        };
        let found: BTreeSet<_> = inputs.iter().filter(differs).map(|(name, _)| name.clone()).collect();
        if found.is_subset(&distinct) {
            return distinct;
        }
        distinct.extend(found);
    }
}

fn input_name(name: &str, distinct: &BTreeSet<String>) -> String {
    if distinct.contains(name) { format!("{name}-Input") } else { name.to_owned() }
}

fn resolve(value: &mut Value, distinct: &BTreeSet<String>) {
    if let Some(reference) = value.get_mut("$ref")
        && let Some(name) = reference.as_str().and_then(|it| it.strip_prefix(INPUTS))
    {
        *reference = format!("{COMPONENTS}{}", input_name(name, distinct)).into();
    }
    match value {
        Value::Array(items) => {
            for item in items {
                resolve(item, distinct);
            }
        }
        Value::Object(members) => {
            for member in members.values_mut() {
                resolve(member, distinct);
            }
        }
        _ => {}
    }
}

/// Moves the variants of an enum that are objects to components such as `Declined.TooLittle`. Generators of clients
/// number inline variants, and openapi-python-client fails on one that contains another object.
fn extract_variants(name: &str, schema: &mut Value) -> Map<String, Value> {
    let keyword = if schema.get("oneOf").is_some() { "oneOf" } else { "anyOf" };
    let cases = schema.get_mut(keyword).and_then(Value::as_array_mut).into_iter().flatten();
    let mut variants = Map::new();
    for (index, case) in cases.enumerate().filter(|(_, case)| case.get("properties").is_some()) {
        let own = variant_name(case).map(|variant| format!("{name}.{variant}"));
        let own = own.filter(|own| !variants.contains_key(own)).unwrap_or_else(|| format!("{name}.{index}"));
        let reference = json!({ "$ref": format!("{COMPONENTS}{own}") });
        variants.insert(own, std::mem::replace(case, reference));
    }
    variants
}

/// Returns the value of the tag, or else the only key, if it can be part of a component's name.
fn variant_name(case: &Value) -> Option<&str> {
    let properties = case.get("properties")?.as_object()?;
    let tag = properties.values().find_map(|property| property.get("const")?.as_str());
    let name = tag.or_else(|| properties.keys().next().filter(|_| properties.len() == 1).map(String::as_str))?;
    let is_plain = name.chars().all(|it| it.is_ascii_alphanumeric() || "-_".contains(it));
    (is_plain && name.starts_with(char::is_alphabetic)).then_some(name)
}

pub(crate) fn refined(mut schema: Value) -> Value {
    if let Ok(schema) = <&mut Schema>::try_from(&mut schema) {
        refine(schema);
    }
    schema
}

/// Writes `true` as `{}`, which more generators of clients accept, and adds the ranges that schemars leaves out.
fn refine(schema: &mut Schema) {
    if schema.as_bool() == Some(false) {
        return;
    }
    let range: Option<(i64, u64)> = match schema.get("format").and_then(Value::as_str) {
        Some("int32") => Some((i32::MIN.into(), i32::MAX.unsigned_abs().into())),
        Some("uint32") => Some((0, u32::MAX.into())),
        Some("int64" | "int") => Some((i64::MIN, i64::MAX.unsigned_abs())),
        Some("uint64" | "uint") => Some((0, u64::MAX)),
        _ => None,
    };
    let keywords = schema.ensure_object();
    if let Some((minimum, maximum)) = range {
        keywords.entry("minimum").or_insert(minimum.into());
        keywords.entry("maximum").or_insert(maximum.into());
    }
    transform_subschemas(&mut refine, schema);
}
