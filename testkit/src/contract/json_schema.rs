//! Converts the two JSON Schemas of a type, for serializing and for deserializing, into one [`Shape`].
//!
//! Validation keywords such as `maximum` are left to `constraints`, because serde does not enforce them.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use super::shape::{Field, Object, Others, Presence, Scalar, Shape};

/// Converts a schema whose references point into `definitions`.
pub(super) fn convert(schema: &Value, definitions: &Map<String, Value>) -> Shape {
    Converter { definitions, inlining: Vec::new() }.shape(schema)
}

/// Returns a shape that is written like `written` and read like `read`.
pub(super) fn merge(written: Shape, read: Shape) -> Shape {
    let each = |written: Vec<Shape>, read| written.into_iter().zip(read).map(|(w, r)| merge(w, r)).collect();
    match (written, read) {
        (written, read) if written == read => read,
        (Shape::List(w), Shape::List(r)) => Shape::List(merge(*w, *r).into()),
        (Shape::UnorderedSet(w), Shape::UnorderedSet(r)) => Shape::UnorderedSet(merge(*w, *r).into()),
        (Shape::Tuple(w), Shape::Tuple(r)) if w.len() == r.len() => Shape::Tuple(each(w, r)),
        (Shape::OneOf(w), Shape::OneOf(r)) if w.len() == r.len() => Shape::OneOf(each(w, r)),
        (Shape::Object(w), Shape::Object(r)) if tags(&w) == tags(&r) && is_map(&w) == is_map(&r) => {
            Shape::Object(merge_objects(w, r))
        }
        (written, read) => Shape::Asymmetric { written: written.into(), read: read.into() },
    }
}

fn tags(object: &Object) -> Vec<(&String, Option<&Value>)> {
    object.tags().map(|(name, tag)| (name, tag.tag_value().map(|literal| &literal.value))).collect()
}

fn is_map(object: &Object) -> bool {
    matches!(object.others, Others::Map { .. })
}

fn merge_objects(mut written: Object, mut read: Object) -> Object {
    if let (Others::Map { value: w, .. }, Others::Map { value: r, .. }) = (written.others, &mut read.others) {
        **r = merge(*w, (**r).clone());
    }
    for (name, field) in &mut read.fields {
        field.written = Presence::Skipped;
        if let Some(other) = written.fields.remove(name) {
            field.written = other.written;
            field.shape = merge(other.shape, field.shape.clone());
        }
    }
    let unread = written.fields.into_iter().map(|(name, field)| (name, Field { read: Presence::Skipped, ..field }));
    read.fields.extend(unread);
    read
}

struct Converter<'a> {
    definitions: &'a Map<String, Value>,
    inlining: Vec<String>,
}

impl Converter<'_> {
    fn shape(&mut self, schema: &Value) -> Shape {
        if *schema == false {
            return Shape::NEVER;
        }
        let mut parts = Vec::from_iter(self.own(schema));
        if let Some(reference) = schema["$ref"].as_str() {
            parts.push(Shape::Ref(definition_name(reference)));
        }
        for keyword in ["oneOf", "anyOf"] {
            if let Some(cases) = schema[keyword].as_array() {
                parts.push(one_of(cases.iter().map(|case| self.case(case, keyword == "oneOf")).collect()));
            }
        }
        parts.extend(items(&schema["allOf"]).map(|part| self.shape(part)));
        parts.into_iter().reduce(|one, other| self.intersect(one, other)).unwrap_or(Shape::ANY)
    }

    /// Converts a case of an enum. The only field of an externally tagged variant is its tag.
    fn case(&mut self, schema: &Value, is_exclusive: bool) -> Shape {
        let mut shape = self.shape(schema);
        if let Shape::Object(Object { fields, others }) = &mut shape
            && fields.len() == 1
            && (is_exclusive || *others == Others::Denied)
        {
            for field in fields.values_mut() {
                field.tag = field.read == Presence::Required;
            }
        }
        shape
    }

    /// The part of a schema that refers to no other schema.
    fn own(&mut self, schema: &Value) -> Option<Shape> {
        if schema["$comment"] == "gristmill::Blob" {
            return Some(blob());
        }
        if let Some(value) = schema.get("const") {
            return Some(Shape::literal(value.clone()));
        }
        if let Some(values) = schema["enum"].as_array() {
            return Some(one_of(values.iter().cloned().map(Shape::literal).collect()));
        }
        match &schema["type"] {
            Value::String(name) => Some(self.typed(name, schema)),
            Value::Array(names) => {
                Some(Shape::OneOf(names.iter().filter_map(Value::as_str).map(|it| self.typed(it, schema)).collect()))
            }
            _ => schema.get("properties").map(|_| self.object(schema)),
        }
    }

    fn typed(&mut self, name: &str, schema: &Value) -> Shape {
        let format = schema["format"].as_str();
        Shape::Scalar(match name {
            "object" => return self.object(schema),
            "array" => return self.array(schema),
            "null" => Scalar::Null,
            "boolean" => Scalar::Bool,
            "integer" => Scalar::Integer {
                signed: !format.is_some_and(|format| format.starts_with("uint")),
                bits: format.and_then(|format| format.rsplit("int").next()?.parse().ok()).unwrap_or(64),
                nonzero: schema["minimum"] == 1 || schema.pointer("/not/const").is_some_and(|value| *value == 0),
            },
            "number" => Scalar::Float { bits: if format == Some("float") { 32 } else { 64 } },
            "string" => Scalar::String { format: format.or_else(|| implied_format(schema)).map(Into::into) },
            _ => Scalar::Any,
        })
    }

    fn array(&mut self, schema: &Value) -> Shape {
        if schema.get("prefixItems").is_some() {
            return Shape::Tuple(items(&schema["prefixItems"]).map(|item| self.shape(item)).collect());
        }
        let element = self.shape(&schema["items"]);
        match schema["maxItems"].as_u64() {
            Some(length) if length == schema["minItems"].as_u64().unwrap_or(0) => {
                Shape::Tuple((0..length).map(|_| element.clone()).collect())
            }
            // The schemas of all sets are the same. The probe finds those that are ordered.
            _ if schema["uniqueItems"] == true => Shape::UnorderedSet(element.into()),
            _ => Shape::List(element.into()),
        }
    }

    fn object(&mut self, schema: &Value) -> Shape {
        let mut object = Object::default();
        for (name, property) in schema["properties"].as_object().into_iter().flatten() {
            let is_required = items(&schema["required"]).any(|required| required == name);
            let presence = if is_required { Presence::Required } else { Presence::Optional };
            let shape = self.shape(property);
            let tag = is_required && property.get("const").is_some();
            let field = Field { shape, written: presence, read: presence, tag, aliases: BTreeSet::new() };
            object.fields.insert(name.clone(), field);
        }

        let pattern = schema["patternProperties"].as_object().and_then(|patterns| patterns.iter().next());
        object.others = match (pattern, schema.get("additionalProperties").or(schema.get("unevaluatedProperties"))) {
            (Some((pattern, value)), _) => Others::Map { key: key(pattern).into(), value: self.shape(value).into() },
            (None, Some(Value::Bool(false))) => Others::Denied,
            (None, Some(value)) => Others::Map { key: Shape::STRING.into(), value: self.shape(value).into() },
            (None, None) => Others::Ignored,
        };
        Shape::Object(object)
    }

    /// Combines the parts of an object with a flattened enum, or of an internally tagged newtype variant.
    fn intersect(&mut self, one: Shape, other: Shape) -> Shape {
        match (one, other) {
            (Shape::Ref(name), other) | (other, Shape::Ref(name)) => {
                let Some(schema) = self.definitions.get(&name).filter(|_| !self.inlining.contains(&name)) else {
                    return other;
                };
                self.inlining.push(name);
                let inlined = self.shape(schema);
                let shape = self.intersect(other, inlined);
                self.inlining.pop();
                shape
            }
            (Shape::OneOf(cases), other) | (other, Shape::OneOf(cases)) => {
                one_of(cases.into_iter().map(|case| self.intersect(other.clone(), case)).collect())
            }
            (Shape::Object(mut one), Shape::Object(other)) => {
                one.fields.extend(other.fields);
                if one.others == Others::Ignored && other.others != Others::Denied {
                    one.others = other.others;
                }
                Shape::Object(one)
            }
            (Shape::Scalar(Scalar::Any), shape) | (shape, _) => shape,
        }
    }
}

/// The format of a string whose schema restricts it without naming one.
fn implied_format(schema: &Value) -> Option<&'static str> {
    if schema["minLength"] == 1 && schema["maxLength"] == 1 {
        Some("char")
    } else if schema.get("pattern").is_some() {
        Some("pattern")
    } else {
        None
    }
}

/// Removes nesting and sorts unit variants, since in schemars both depend on which variants have documentation.
fn one_of(cases: Vec<Shape>) -> Shape {
    let flatten = |case| if let Shape::OneOf(cases) = case { cases } else { vec![case] };
    let mut cases: Vec<_> = cases.into_iter().flat_map(flatten).collect();
    cases.sort_by_key(|case| if matches!(case, Shape::Literal(_)) { Ok(case.variant()) } else { Err(()) });
    Shape::OneOf(cases)
}

/// A `Blob` also reads the JSON of a `Vec<u8>`, which its schema does not publish.
fn blob() -> Shape {
    let text = Shape::Scalar(Scalar::String { format: Some("Blob".into()) });
    let bytes = Shape::List(Shape::Scalar(Scalar::Integer { signed: false, bits: 8, nonzero: false }).into());
    Shape::Asymmetric { written: text.clone().into(), read: Shape::OneOf(vec![text, bytes]).into() }
}

fn key(pattern: &str) -> Shape {
    Shape::Scalar(match pattern {
        r"^\d+$" | r"^-?\d+$" => Scalar::Integer { signed: pattern.contains('-'), bits: 64, nonzero: false },
        _ => Scalar::String { format: Some("pattern".into()) },
    })
}

/// Decodes the last segment of a JSON Pointer in a URI fragment.
pub(super) fn definition_name(reference: &str) -> String {
    let mut pieces = reference.rsplit('/').next().unwrap_or_default().split('%');
    let mut bytes = Vec::from(pieces.next().unwrap_or_default());
    for (hex, rest) in pieces.filter_map(|piece| piece.split_at_checked(2)) {
        if let Ok(byte) = u8::from_str_radix(hex, 16) {
            bytes.push(byte);
        }
        bytes.extend(rest.bytes());
    }
    String::from_utf8_lossy(&bytes).replace("~1", "/").replace("~0", "~")
}

pub(super) fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}
