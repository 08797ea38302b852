//! The JSON that a type writes and reads, without what is irrelevant to compatibility, such as documentation.
//!
//! Users commit shapes in their contract files, so the serialized form must stay readable by later versions.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The alias of a variant with `#[serde(other)]`.
pub(super) const ANY_VARIANT: &str = "*";

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Shape {
    /// An entry of [`Types`].
    Ref(String),
    /// A unit variant, or the value of a tag.
    Literal(Literal),
    List(Box<Shape>),
    /// A set that is written in a reproducible order.
    Set(Box<Shape>),
    UnorderedSet(Box<Shape>),
    Tuple(Vec<Shape>),
    /// A struct, a map, or a variant with data.
    Object(Object),
    /// An enum or an `Option`, in the order in which serde tries the cases.
    OneOf(Vec<Shape>),
    Asymmetric {
        written: Box<Shape>,
        read: Box<Shape>,
    },
    #[serde(untagged)]
    Scalar(Scalar),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(super) enum Scalar {
    Any,
    Null,
    Bool,
    Integer { signed: bool, bits: u8, nonzero: bool },
    Float { bits: u8 },
    String { format: Option<String> },
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Literal {
    pub(super) value: Value,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) aliases: BTreeSet<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Object {
    #[serde(skip_serializing_if = "is_default")]
    pub(super) fields: BTreeMap<String, Field>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) others: Others,
}

/// What happens to the members of an object that are not among its fields.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Others {
    #[default]
    Ignored,
    Denied,
    Map {
        key: Box<Shape>,
        value: Box<Shape>,
    },
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Field {
    #[serde(rename = "type")]
    pub(super) shape: Shape,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) written: Presence,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) read: Presence,
    /// Whether the field selects a variant: by its value if that is a literal, and otherwise by its name.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) tag: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) aliases: BTreeSet<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Presence {
    #[default]
    Required,
    Optional,
    Skipped,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Side {
    Written,
    Read,
}

/// The named types of one version of a grain.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Types(pub(super) BTreeMap<String, Shape>);

impl Types {
    /// The alternatives of `shape`. None of them is a `Ref`, a `OneOf` or `Asymmetric`.
    pub(super) fn cases<'a>(&'a self, shape: &'a Shape, side: Side) -> Vec<&'a Shape> {
        let mut cases = Vec::new();
        let mut pending = vec![shape];
        let mut seen = BTreeSet::new();
        while let Some(shape) = pending.pop() {
            match shape {
                Shape::Ref(name) => {
                    if let Some(named) = self.0.get(name)
                        && seen.insert(name)
                    {
                        pending.push(named);
                    }
                }
                Shape::OneOf(alternatives) => pending.extend(alternatives.iter().rev()),
                Shape::Asymmetric { written, read } => pending.push(if side == Side::Read { read } else { written }),
                _ => cases.push(shape),
            }
        }
        cases
    }

    pub(super) fn is_nullable(&self, shape: &Shape) -> bool {
        self.cases(shape, Side::Read).contains(&&Shape::NULL)
    }

    /// A short description of the type, for messages.
    pub(super) fn summary(&self, shape: &Shape, side: Side) -> String {
        let summary = |case: &Shape| match case {
            Shape::Scalar(scalar) => scalar.to_string(),
            _ if case.variant().is_some() => "enum".to_owned(),
            Shape::Tuple(items) => format!("tuple of {}", items.len()),
            Shape::Object(Object { others: Others::Map { .. }, .. }) => "map".to_owned(),
            Shape::Object(_) => "struct".to_owned(),
            Shape::Set(_) | Shape::UnorderedSet(_) => "set".to_owned(),
            _ => "list".to_owned(),
        };
        let mut cases: Vec<_> = self.cases(shape, side).into_iter().map(summary).collect();
        cases.dedup();
        if cases.is_empty() { "nothing".to_owned() } else { cases.join(" or ") }
    }
}

impl Shape {
    pub(super) const ANY: Self = Self::Scalar(Scalar::Any);
    pub(super) const NULL: Self = Self::Scalar(Scalar::Null);
    pub(super) const STRING: Self = Self::Scalar(Scalar::String { format: None });
    pub(super) const NEVER: Self = Self::OneOf(Vec::new());

    pub(super) fn literal(value: Value) -> Self {
        if value.is_null() { Self::NULL } else { Self::Literal(Literal { value, aliases: BTreeSet::new() }) }
    }

    /// The name of the variant, if this is a case of a tagged enum.
    pub(super) fn variant(&self) -> Option<String> {
        match self {
            Self::Literal(Literal { value, .. }) => Some(value.as_str().map_or_else(|| value.to_string(), Into::into)),
            Self::Object(object) => {
                let name =
                    |(name, tag): (&String, &Field)| tag.tag_value().and(tag.shape.variant()).unwrap_or(name.clone());
                object.tags().map(name).reduce(|outer, inner| format!("{outer}::{inner}"))
            }
            _ => None,
        }
    }

    /// The type of the elements of a list or a set.
    pub(super) fn element(&self) -> Option<&Self> {
        match self {
            Self::List(element) | Self::Set(element) | Self::UnorderedSet(element) => Some(element),
            _ => None,
        }
    }
}

impl Literal {
    pub(super) fn accepts(&self, value: &Value) -> bool {
        self.value == *value || value.as_str().is_some_and(|name| self.aliases.contains(name))
    }
}

impl Object {
    pub(super) fn fields(&self, side: Side) -> impl Iterator<Item = (&String, &Field)> {
        let presence = move |field: &Field| if side == Side::Read { field.read } else { field.written };
        self.fields.iter().filter(move |(_, field)| presence(field) != Presence::Skipped)
    }

    pub(super) fn tags(&self) -> impl Iterator<Item = (&String, &Field)> {
        self.fields.iter().filter(|(_, field)| field.tag)
    }

    /// The segment of a path that leads into an internally or adjacently tagged variant. Empty for other objects.
    pub(super) fn variant_step(&self) -> String {
        let variants = self.tags().filter_map(|(_, tag)| tag.tag_value().and(tag.shape.variant()));
        variants.fold(String::new(), |step, variant| format!("::{variant}{step}"))
    }

    /// The field into which the member `name` is read.
    pub(super) fn reader_of(&self, name: &str) -> Option<(&String, &Field)> {
        self.fields(Side::Read).find(|(own, field)| *own == name || field.aliases.contains(name))
    }
}

impl Field {
    /// Whether this is the only field of an externally tagged variant.
    pub(super) fn is_variant(&self) -> bool {
        self.tag && self.tag_value().is_none()
    }

    /// The segment of a path that leads to this field.
    pub(super) fn step(&self, name: &str) -> String {
        format!("{}{name}", if self.is_variant() { "::" } else { "." })
    }

    /// The value of the tag of an internally or adjacently tagged variant.
    pub(super) fn tag_value(&self) -> Option<&Literal> {
        match &self.shape {
            Shape::Literal(literal) if self.tag => Some(literal),
            _ => None,
        }
    }
}

impl fmt::Display for Scalar {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any => f.write_str("any"),
            Self::Null => f.write_str("null"),
            Self::Bool => f.write_str("bool"),
            Self::Integer { signed, bits, nonzero } => {
                write!(f, "{}{}{bits}", if *nonzero { "nonzero " } else { "" }, if *signed { 'i' } else { 'u' })
            }
            Self::Float { bits } => write!(f, "f{bits}"),
            Self::String { format: None } => f.write_str("string"),
            Self::String { format: Some(format) } => write!(f, "string ({format})"),
        }
    }
}

impl From<Scalar> for String {
    fn from(scalar: Scalar) -> Self {
        scalar.to_string()
    }
}

impl TryFrom<String> for Scalar {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let format = text.strip_prefix("string (").and_then(|rest| rest.strip_suffix(')')).map(Into::into);
        let bits = text.trim_start_matches(|it: char| !it.is_ascii_digit()).parse().unwrap_or(0);
        let integer = Self::Integer { signed: text.contains('i'), bits, nonzero: text.starts_with("nonzero") };
        let candidates = [Self::Any, Self::Null, Self::Bool, integer, Self::Float { bits }, Self::String { format }];
        candidates.into_iter().find(|scalar| scalar.to_string() == text).ok_or(format!("unknown type `{text}`"))
    }
}

pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
