//! Finds the names that a derived `Deserialize` passes to `deserialize_struct`, which include its aliases.

use std::cell::Cell;

use serde::de::value::{MapAccessDeserializer, MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, IntoDeserializer, Visitor};
use serde::{Deserializer, forward_to_deserialize_any};
use serde_json::{Error, Map, Value};

pub(in crate::contract) type Names = &'static [&'static str];

/// The names of the struct that reads the value at `pointer`. Returns `None` if serde reads it as a map or from a
/// buffer, which it does for `flatten` and for enums that are not externally tagged.
pub(in crate::contract) fn field_names<T: DeserializeOwned>(document: &Value, pointer: &str) -> Option<Names> {
    let names = Cell::new(None);
    let recorder = Recorder { value: document, target: document.pointer(pointer)?, names: &names };
    // The names are valid even if a later part of the document is rejected.
    let _ = T::deserialize(recorder);
    names.get()
}

#[derive(Clone, Copy)]
struct Recorder<'a> {
    value: &'a Value,
    target: &'a Value,
    names: &'a Cell<Option<Names>>,
}

impl<'a> Recorder<'a> {
    fn entries(self, map: &'a Map<String, Value>) -> MapDeserializer<'a, impl Iterator<Item = (Key<'a>, Self)>, Error> {
        MapDeserializer::new(map.iter().map(move |(key, value)| (Key(key), Self { value, ..self })))
    }
}

impl<'a> Deserializer<'a> for Recorder<'a> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.value {
            Value::Array(items) => {
                visitor.visit_seq(SeqDeserializer::new(items.iter().map(|value| Self { value, ..self })))
            }
            Value::Object(map) => visitor.visit_map(self.entries(map)),
            scalar => scalar.deserialize_any(visitor),
        }
    }

    fn deserialize_struct<V: Visitor<'a>>(self, _: &str, names: Names, visitor: V) -> Result<V::Value, Error> {
        if std::ptr::eq(self.value, self.target) {
            self.names.set(Some(names));
        }
        self.deserialize_any(visitor)
    }

    fn deserialize_enum<V: Visitor<'a>>(self, name: &'static str, all: Names, visitor: V) -> Result<V::Value, Error> {
        match self.value {
            Value::Object(map) => visitor.visit_enum(MapAccessDeserializer::new(self.entries(map))),
            other => other.deserialize_enum(name, all, visitor),
        }
    }

    fn deserialize_option<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.value.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'a>>(self, _: &str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    forward_to_deserialize_any! {
        <V: Visitor<'a>>
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct seq tuple
        tuple_struct map identifier ignored_any
    }
}

/// The key of a map. JSON writes it as a string, even if it is an integer.
struct Key<'a>(&'a str);

macro_rules! parse_integers {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
            serde_json::Deserializer::from_str(self.0).$method(visitor)
        }
    )*};
}

impl<'a> Deserializer<'a> for Key<'a> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_borrowed_str(self.0)
    }

    fn deserialize_enum<V: Visitor<'a>>(self, _: &str, _: Names, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_enum(self.0.into_deserializer())
    }

    fn deserialize_newtype_struct<V: Visitor<'a>>(self, _: &str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    parse_integers! {
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128
    }

    forward_to_deserialize_any! {
        <V: Visitor<'a>>
        bool f32 f64 char str string bytes byte_buf option unit unit_struct seq tuple tuple_struct map struct identifier
        ignored_any
    }
}

impl<'a> IntoDeserializer<'a, Error> for Recorder<'a> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'a> IntoDeserializer<'a, Error> for Key<'a> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}
