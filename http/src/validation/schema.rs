//! A JSON Schema, compiled so that each subschema can be applied on its own.
//!
//! The keywords that describe the structure of a Rust type become a graph. `jsonschema` evaluates all others.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use gristmill_messages::logging;
use jsonschema::{Draft, PatternOptions, PatternSyntax};
use percent_encoding::percent_decode_str;
use schemars::generate::{Contract, SchemaSettings};
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Map, Value, json};

use super::document::{self, Indexed};
use super::representation::Validator;
use crate::limits::schema_with_limits;
use crate::schemas::refined;

const ANNOTATIONS: [&str; 6] = ["title", "description", "examples", "deprecated", "readOnly", "$comment"];

/// Formats of strings that OpenAPI defines as hints, and those of schemars for types that parse their text.
const DESCRIPTIVE_FORMATS: [&str; 6] =
    ["binary", "byte", "password", "partial-date-time", "partial-time", "zoned-date-time"];

/// schemars has this pattern for `Decimal` and `BigDecimal`.
const DECIMAL_PATTERN: &str = r"^-?\d+(\.\d+)?([eE]\d+)?$";

/// Replaces it, because `BigDecimal`, Java and Python write a small number as `1E-8`.
const ANY_DECIMAL: &str = r"^[+-]?(\d+(\.\d*)?|\.\d+)([eE][+-]?\d+)?$";

pub(super) struct Schema {
    nodes: Vec<Node>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NodeId(usize);

/// A subschema.
#[derive(Default)]
pub(super) struct Node {
    /// `type`.
    pub(super) types: Option<Validator>,
    /// `enum` and `const`.
    pub(super) names: Option<Validator>,
    /// `enum` is an attribute of a field, and not the variants of a type.
    pub(super) is_restricted_field: bool,
    pub(super) format: Option<Validator>,
    pub(super) unique_items: Option<Validator>,
    /// Ranges, lengths, patterns, and all keywords that have no field here.
    pub(super) limits: Vec<Validator>,
    pub(super) default: Option<Value>,
    /// The field has `serde(skip_serializing)`.
    pub(super) is_write_only: bool,

    pub(super) properties: BTreeMap<String, NodeId>,
    /// The properties with `const`.
    pub(super) tags: Vec<(String, Value)>,
    pub(super) required: Vec<String>,
    pub(super) pattern_properties: Vec<(Option<Validator>, NodeId)>,
    /// `additionalProperties` or `unevaluatedProperties`, unless it is `false`.
    pub(super) other_properties: Option<NodeId>,
    pub(super) is_closed: bool,
    pub(super) prefix_items: Vec<NodeId>,
    pub(super) items: Option<NodeId>,

    /// Includes `$ref`.
    pub(super) all_of: Vec<NodeId>,
    pub(super) any_of: Vec<NodeId>,
    pub(super) one_of: Vec<NodeId>,
}

impl Schema {
    pub(super) const ROOT: NodeId = NodeId(0);

    pub(super) fn of<T: JsonSchema>(contract: Contract) -> Self {
        Self::generate(std::any::type_name::<T>(), SchemaGenerator::subschema_for::<T>, contract)
    }

    fn generate(type_name: &str, root: fn(&mut SchemaGenerator) -> schemars::Schema, contract: Contract) -> Self {
        let mut settings = SchemaSettings::draft2020_12();
        settings.contract = contract;
        let mut generator = settings.into_generator();
        let root = schema_with_limits(&mut generator, root);
        if !root.has_all_limits {
            logging::warn!(
                "`{type_name}` is so large that a constraint on a field whose type is a newtype has no effect: put \
                 such constraints inside the newtype"
            );
        }
        Self::compile(type_name, root.schema, generator.definitions())
    }

    #[expect(clippy::indexing_slicing, reason = "only the compiler of this schema creates its ids")]
    pub(super) fn node(&self, id: NodeId) -> &Node {
        &self.nodes[id.0]
    }

    fn compile(type_name: &str, root: Value, definitions: &Map<String, Value>) -> Self {
        let document = refined(json!({ "$defs": definitions }));
        let schema = Self { nodes: Vec::new() };
        let mut compiler = Compiler { type_name, document, references: BTreeMap::new(), schema };
        compiler.add(refined(root));
        compiler.schema
    }

    /// Whether applying `from` to a value applies `to` to the same value.
    fn reaches(&self, from: NodeId, to: NodeId, visited: &mut BTreeSet<NodeId>) -> bool {
        from == to || (visited.insert(from) && self.node(from).parts().any(|part| self.reaches(part, to, visited)))
    }
}

impl Node {
    /// The subschemas that apply to the same value.
    pub(super) fn parts(&self) -> impl Iterator<Item = NodeId> {
        self.all_of.iter().chain(&self.any_of).chain(&self.one_of).copied()
    }
}

struct Compiler<'a> {
    type_name: &'a str,
    /// An object with `$defs`.
    document: Value,
    references: BTreeMap<String, NodeId>,
    schema: Schema,
}

impl Compiler<'_> {
    fn add(&mut self, schema: Value) -> NodeId {
        let id = NodeId(self.schema.nodes.len());
        self.schema.nodes.push(Node::default());
        let mut node = match schema {
            Value::Object(keywords) => self.node(keywords),
            boolean => Node { limits: Vec::from_iter(self.validator(boolean)), ..Node::default() },
        };
        // The check of a type that is an alternative of itself would never end.
        for parts in [&mut node.all_of, &mut node.any_of, &mut node.one_of] {
            parts.retain(|part| !self.schema.reaches(*part, id, &mut BTreeSet::new()));
        }
        if let Some(reserved) = self.schema.nodes.get_mut(id.0) {
            *reserved = node;
        }
        id
    }

    fn node(&mut self, keywords: Map<String, Value>) -> Node {
        let mut node = Node::default();
        let mut limits = Map::new();
        let mut format = None;
        for (keyword, value) in keywords {
            match (keyword.as_str(), value) {
                ("type", value) => node.types = self.validator(json!({ keyword: value })),
                ("enum" | "const", value) if node.names.is_none() => {
                    node.names = self.validator(json!({ keyword: value }))
                }
                ("format", value) => format = Some(value),
                ("uniqueItems", value) => node.unique_items = self.validator(json!({ keyword: value })),
                ("pattern", value) if value == DECIMAL_PATTERN => {
                    node.limits.extend(self.validator(json!({ keyword: ANY_DECIMAL })));
                }
                // On its own, so that an invalid pattern does not disable the other limits.
                ("pattern", value) => node.limits.extend(self.validator(json!({ keyword: value }))),
                ("default", value) => node.default = Some(value),
                ("writeOnly", value) => node.is_write_only = value == true,
                ("properties", Value::Object(properties)) => self.add_properties(&mut node, properties),
                ("required", Value::Array(names)) => {
                    node.required = names.iter().filter_map(Value::as_str).map(str::to_owned).collect();
                }
                ("patternProperties", Value::Object(patterns)) => self.add_pattern_properties(&mut node, patterns),
                ("additionalProperties" | "unevaluatedProperties", Value::Bool(false)) => node.is_closed = true,
                ("additionalProperties" | "unevaluatedProperties", schema) => {
                    node.other_properties = Some(self.add(schema))
                }
                ("prefixItems", Value::Array(schemas)) => node.prefix_items = self.add_all(schemas),
                ("items" | "unevaluatedItems", schema) if node.items.is_none() => node.items = Some(self.add(schema)),
                ("$ref", Value::String(reference)) => node.all_of.extend(self.resolve(reference)),
                ("allOf", Value::Array(schemas)) => node.all_of.extend(self.add_all(schemas)),
                ("anyOf", Value::Array(schemas)) => node.any_of = self.add_all(schemas),
                ("oneOf", Value::Array(schemas)) => node.one_of = self.add_all(schemas),
                (keyword, _) if ANNOTATIONS.contains(&keyword) => {}
                (_, value) => {
                    limits.insert(keyword, value);
                }
            }
        }
        node.format = format.and_then(|format| self.format(&format, &node));
        self.add_limits(&mut node, limits);
        node
    }

    fn format(&self, format: &Value, node: &Node) -> Option<Validator> {
        let may_be_string = node.types.as_ref().is_none_or(|types| types.is_valid(document::Value::String("")));
        if let Some(format) = format.as_str().filter(|format| may_be_string && !is_known(format)) {
            let name = self.type_name;
            logging::warn!("the format `{format}` in `{name}` is unknown and not enforced: replace it with a pattern");
        }
        self.validator(json!({ "format": format }))
    }

    fn add_properties(&mut self, node: &mut Node, properties: Map<String, Value>) {
        for (name, schema) in properties {
            if let Some(tag) = schema.get("const") {
                node.tags.push((name.clone(), tag.clone()));
            }
            node.properties.insert(name, self.add_field(schema));
        }
    }

    fn add_pattern_properties(&mut self, node: &mut Node, patterns: Map<String, Value>) {
        for (pattern, schema) in patterns {
            let validator = self.validator(json!({ "pattern": pattern }));
            let id = self.add(schema);
            node.pattern_properties.push((validator, id));
        }
    }

    fn add_limits(&self, node: &mut Node, mut limits: Map<String, Value>) {
        // A keyword such as `not` or `contains` may refer to a definition.
        if limits.values().any(Value::is_object) {
            limits.extend(self.document.as_object().cloned().unwrap_or_default());
        }
        if !limits.is_empty() {
            node.limits.extend(self.validator(limits.into()));
        }
    }

    fn add_field(&mut self, schema: Value) -> NodeId {
        let is_restricted = schema.get("enum").is_some();
        let id = self.add(schema);
        if let Some(node) = self.schema.nodes.get_mut(id.0) {
            node.is_restricted_field = is_restricted;
        }
        id
    }

    fn add_all(&mut self, schemas: Vec<Value>) -> Vec<NodeId> {
        schemas.into_iter().map(|schema| self.add(schema)).collect()
    }

    fn resolve(&mut self, reference: String) -> Option<NodeId> {
        if let Some(id) = self.references.get(&reference) {
            return Some(*id);
        }
        let pointer = reference.strip_prefix('#').map(|pointer| percent_decode_str(pointer).decode_utf8_lossy());
        let Some(target) = pointer.and_then(|pointer| self.document.pointer(&pointer)).cloned() else {
            self.report(&format!("`{reference}` is not part of the schema"));
            return None;
        };
        self.references.insert(reference, NodeId(self.schema.nodes.len()));
        Some(self.add(target))
    }

    fn validator(&self, schema: Value) -> Option<Validator> {
        // `offline` holds even if another crate enables the features that resolve references.
        let options = jsonschema::options_for::<Indexed>()
            .with_draft(Draft::Draft202012)
            .offline()
            .should_validate_formats(true)
            // schemars has this format, and JSON Schema lacks it.
            .with_format("ip", |text: &str| text.parse::<IpAddr>().is_ok())
            // `Url` writes characters that RFC 3986 lacks, and jiff writes signs and fractions that RFC 3339 lacks.
            .with_format("uri", has_scheme)
            .with_format("duration", |text: &str| text.trim_start_matches('-').starts_with('P'));
        // schemars also publishes patterns that were written for the crate `regex`.
        let rust_syntax = PatternOptions::fancy_regex().syntax(PatternSyntax::Engine);
        match options.build(&schema).or_else(|_| options.with_pattern_options(rust_syntax).build(&schema)) {
            Ok(validator) => Some(validator),
            Err(error) => {
                self.report(&error.to_string());
                None
            }
        }
    }

    /// Not a `MountError`, because released programs with such a schema must still start.
    fn report(&self, problem: &str) {
        let name = self.type_name;
        logging::error!("a constraint of `{name}` is published but not enforced; correct its schema: {problem}");
    }
}

fn is_known(format: &str) -> bool {
    format == "ip"
        || DESCRIPTIVE_FORMATS.contains(&format)
        || jsonschema::options().is_known_format(Draft::Draft202012, format)
}

fn has_scheme(uri: &str) -> bool {
    let Some((scheme, _)) = uri.split_once(':') else { return false };
    scheme.starts_with(|first: char| first.is_ascii_alphabetic())
        && scheme.chars().all(|character| character.is_ascii_alphanumeric() || "+-.".contains(character))
}
