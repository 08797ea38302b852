//! Finds out what a type expects at a path of its JSON, by deserializing nothing but that path.

use std::cell::Cell;
use std::iter::once;

use serde::de::value::{Error, MapAccessDeserializer, MapDeserializer, SeqDeserializer};
use serde::de::{self, DeserializeOwned, Deserializer, IntoDeserializer, Visitor};

/// A segment of a path.
#[derive(Debug, Clone)]
pub(super) enum Segment {
    Key(String),
    Index(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Expected {
    /// A struct with these keys, including aliases.
    Struct(&'static [&'static str]),
    /// The type decides by the JSON that it finds, as an untagged enum does.
    Any,
    /// Something else, or the path leads through a type that cannot be probed.
    Unknown,
}

pub(super) fn expected<T: DeserializeOwned>(path: &[Segment]) -> Expected {
    let found = Cell::new(Expected::Unknown);
    drop(T::deserialize(Probe { path, found: &found, is_in_option: false }));
    found.get()
}

#[derive(Clone, Copy)]
struct Probe<'a> {
    path: &'a [Segment],
    found: &'a Cell<Expected>,
    is_in_option: bool,
}

impl<'a> Probe<'a> {
    const fn at(self, path: &'a [Segment]) -> Self {
        Self { path, found: self.found, is_in_option: false }
    }
}

macro_rules! without_fields {
    ($($method:ident($($parameter:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(self, $(_: $parameter,)* _: V) -> Result<V::Value, Error> {
            end()
        }
    )*};
}

impl<'de> Deserializer<'de> for Probe<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        if self.path.is_empty() {
            self.found.set(Expected::Any);
        }
        end()
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        if self.path.is_empty() {
            self.found.set(Expected::Struct(fields));
        }
        self.deserialize_map(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let [Segment::Key(key), path @ ..] = self.path else { return end() };
        visitor.visit_map(MapDeserializer::new(once((key.as_str(), self.at(path)))))
    }

    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value, Error> {
        let [Segment::Key(key), path @ ..] = self.path else { return end() };
        let variant = MapDeserializer::new(once((key.as_str(), self.at(path))));
        visitor.visit_enum(MapAccessDeserializer::new(variant))
    }

    /// All elements have the same type.
    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let [Segment::Index(_), path @ ..] = self.path else { return end() };
        visitor.visit_seq(SeqDeserializer::new(once(self.at(path))))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        // A recursive newtype of an `Option` would never end.
        if self.is_in_option { end() } else { visitor.visit_some(Self { is_in_option: true, ..self }) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    without_fields! {
        deserialize_bool() deserialize_char() deserialize_str() deserialize_string() deserialize_identifier()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_f32() deserialize_f64()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_bytes()
        deserialize_byte_buf() deserialize_unit() deserialize_unit_struct(&str) deserialize_tuple(usize)
        deserialize_tuple_struct(&str, usize) deserialize_ignored_any()
    }
}

impl IntoDeserializer<'_> for Probe<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

fn end<T>() -> Result<T, Error> {
    Err(de::Error::custom("the probe has no data"))
}
