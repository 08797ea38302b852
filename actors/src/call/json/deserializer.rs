//! Decodes a [tree](super::tree). It differs from serde_json in two ways: a duplicate field is a typed error, and a
//! float is a float even with `arbitrary_precision`.

use std::fmt::Display;

use serde::de::value::{MapAccessDeserializer, MapDeserializer, SeqDeserializer};
use serde::de::{self, DeserializeOwned, Deserializer, IntoDeserializer, Visitor};

use super::tree::Node;

/// Whether a crate of this program has enabled that feature of serde_json, with which a `Number` owns a `String`.
pub(super) const HAS_ARBITRARY_PRECISION: bool = std::mem::needs_drop::<serde_json::Number>();

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Error {
    #[error("duplicate field `{field}`")]
    DuplicateField {
        field: &'static str,
        /// The position in the JSON of its object, or of an enclosing one that serde has buffered. It is read only
        /// through `==`, by which the search for aliases distinguishes duplicates of one field in different objects.
        offset: Option<usize>,
    },
    #[error("the JSON does not fit the type")]
    Other,
}

impl de::Error for Error {
    fn custom<T: Display>(_: T) -> Self {
        Self::Other
    }

    fn duplicate_field(field: &'static str) -> Self {
        Self::DuplicateField { field, offset: None }
    }
}

pub(super) fn decode<T: DeserializeOwned>(root: &Node<'_>) -> Result<T, Error> {
    T::deserialize(Subtree { json: root.value, children: &root.children, is_key: false, root: root.address() })
}

/// Parses a number if serde_json writes an `f64` or an `f32` that way. Any other would lose digits.
fn float(json: &str) -> Option<f64> {
    let number: f64 = json.parse().ok()?;
    // Versions of serde_json differ in whether they write the sign of a positive exponent.
    let is_same = |written: String| written.replace('+', "") == json.replace('+', "");
    let is_float =
        serde_json::to_string(&number).is_ok_and(is_same) || serde_json::to_string(&(number as f32)).is_ok_and(is_same);
    is_float.then_some(number)
}

#[derive(Clone, Copy)]
struct Subtree<'a> {
    json: &'a str,
    children: &'a [Node<'a>],
    is_key: bool,
    /// The address of the root.
    root: usize,
}

impl<'a> Subtree<'a> {
    fn value_of(self, node: &'a Node<'a>) -> Self {
        Self { json: node.value, children: &node.children, ..self }
    }

    fn entries(self) -> MapDeserializer<'a, impl Iterator<Item = (Self, Self)>, Error> {
        let key_of = move |node: &Node<'a>| Self { json: node.key, children: &[], is_key: true, ..self };
        MapDeserializer::new(self.children.iter().map(move |node| (key_of(node), self.value_of(node))))
    }

    fn elements(self) -> SeqDeserializer<impl Iterator<Item = Self>, Error> {
        SeqDeserializer::new(self.children.iter().map(move |node| self.value_of(node)))
    }

    /// Whether it has children that the tree lacks, because they are beyond the recursion limit.
    fn is_truncated(self) -> bool {
        self.children.is_empty() && self.json.bytes().filter(|byte| !byte.is_ascii_whitespace()).nth(2).is_some()
    }

    fn whole(self) -> &'a str {
        self.json
    }

    /// A number or a boolean is quoted if it is a key.
    fn unquoted(self) -> &'a str {
        if self.is_key { self.json.trim_matches('"') } else { self.json }
    }

    fn locate(self, mut error: Error) -> Error {
        if let Error::DuplicateField { offset, .. } = &mut error {
            offset.get_or_insert(self.json.as_ptr().addr() - self.root);
        }
        error
    }
}

fn parser(json: &str) -> serde_json::Deserializer<serde_json::de::StrRead<'_>> {
    serde_json::Deserializer::from_str(json)
}

macro_rules! scalars {
    ($text:ident: $($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            let mut parser = parser(self.$text());
            let Ok(value) = parser.$method(visitor) else { return Err(Error::Other) };
            if parser.end().is_ok() { Ok(value) } else { Err(Error::Other) }
        }
    )*};
}

impl<'de> Deserializer<'de> for Subtree<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.json.starts_with(['{', '[']) {
            return self.deserialize_struct("", &[], visitor);
        }
        match float(self.json) {
            Some(number) => visitor.visit_f64(number),
            None => parser(self.json).deserialize_any(visitor).or(Err(Error::Other)),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value, Error> {
        if self.json.starts_with('[') { self.deserialize_seq(visitor) } else { self.deserialize_map(visitor) }
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if !self.json.starts_with('{') || self.is_truncated() {
            return Err(Error::Other);
        }
        self.entries().deserialize_any(visitor).map_err(|error| self.locate(error))
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if !self.json.starts_with('[') || self.is_truncated() {
            return Err(Error::Other);
        }
        self.elements().deserialize_any(visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(self, _: &str, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value, Error> {
        if self.json.starts_with('{') && self.children.len() == 1 {
            return visitor.visit_enum(MapAccessDeserializer::new(self.entries()));
        }
        let name: String = serde_json::from_str(self.json).or(Err(Error::Other))?;
        visitor.visit_enum(name.as_str().into_deserializer())
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.json == "null" { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value, Error> {
        // Only serde_json can make a `RawValue`.
        if name.starts_with("$serde_json") {
            return parser(self.json).deserialize_newtype_struct(name, visitor).or(Err(Error::Other));
        }
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_unit(visitor)
    }

    scalars! {
        unquoted: deserialize_bool deserialize_f32 deserialize_f64
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128
    }

    scalars! {
        whole: deserialize_char deserialize_str deserialize_string deserialize_identifier
        deserialize_bytes deserialize_byte_buf deserialize_unit deserialize_ignored_any
    }
}

impl<'de> IntoDeserializer<'de, Error> for Subtree<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}
