//! Finds the values that JSON silently loses, because serde_json writes them as `null`: a number that is not finite,
//! and a `Some` whose content is `null` itself, such as `Some(None)` and `Some(())`.

use std::fmt::Display;

use serde::Serialize;
use serde::ser::{self, Serializer};
use serde_json::Error;

pub(super) fn count(value: &impl Serialize) -> usize {
    let mut counter = Counter(0);
    drop(value.serialize(&mut counter));
    counter.0
}

/// Counts those values. Each of its methods returns whether the JSON is `null`.
struct Counter(usize);

macro_rules! leaves {
    ($($method:ident($($parameter:ty),*) => $is_null:literal,)*) => {$(
        fn $method(self $(, _: $parameter)*) -> Result<bool, Error> {
            Ok($is_null)
        }
    )*};
}

macro_rules! compounds {
    ($($method:ident($($parameter:ty),*) => $compound:ident,)*) => {$(
        type $compound = Self;

        fn $method(self $(, _: $parameter)*) -> Result<Self, Error> {
            Ok(self)
        }
    )*};
}

type Name = &'static str;

impl Serializer for &mut Counter {
    type Ok = bool;
    type Error = Error;

    leaves! {
        serialize_none() => true,
        serialize_unit() => true,
        serialize_unit_struct(Name) => true,
        serialize_unit_variant(Name, u32, Name) => false,
        serialize_bool(bool) => false,
        serialize_char(char) => false,
        serialize_str(&str) => false,
        serialize_bytes(&[u8]) => false,
        serialize_i8(i8) => false,
        serialize_i16(i16) => false,
        serialize_i32(i32) => false,
        serialize_i64(i64) => false,
        serialize_i128(i128) => false,
        serialize_u8(u8) => false,
        serialize_u16(u16) => false,
        serialize_u32(u32) => false,
        serialize_u64(u64) => false,
        serialize_u128(u128) => false,
    }

    compounds! {
        serialize_seq(Option<usize>) => SerializeSeq,
        serialize_tuple(usize) => SerializeTuple,
        serialize_tuple_struct(Name, usize) => SerializeTupleStruct,
        serialize_tuple_variant(Name, u32, Name, usize) => SerializeTupleVariant,
        serialize_map(Option<usize>) => SerializeMap,
        serialize_struct(Name, usize) => SerializeStruct,
        serialize_struct_variant(Name, u32, Name, usize) => SerializeStructVariant,
    }

    fn collect_str<T: Display + ?Sized>(self, _: &T) -> Result<bool, Error> {
        Ok(false)
    }

    fn serialize_f32(self, number: f32) -> Result<bool, Error> {
        self.serialize_f64(number.into())
    }

    fn serialize_f64(self, number: f64) -> Result<bool, Error> {
        self.0 += usize::from(!number.is_finite());
        Ok(!number.is_finite())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<bool, Error> {
        let is_null = value.serialize(&mut *self)?;
        self.0 += usize::from(is_null);
        Ok(is_null)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: Name, value: &T) -> Result<bool, Error> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: Name,
        _: u32,
        _: Name,
        value: &T,
    ) -> Result<bool, Error> {
        value.serialize(self).map(|_| false)
    }
}

macro_rules! elements {
    ($($compound:ident { $($method:ident($($key:ty)?)),* })*) => {$(
        impl ser::$compound for &mut Counter {
            type Ok = bool;
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $(_: $key,)? value: &T) -> Result<(), Error> {
                value.serialize(&mut **self).map(drop)
            })*

            fn end(self) -> Result<bool, Error> {
                Ok(false)
            }
        }
    )*};
}

elements! {
    SerializeSeq { serialize_element() }
    SerializeTuple { serialize_element() }
    SerializeTupleStruct { serialize_field() }
    SerializeTupleVariant { serialize_field() }
    SerializeMap { serialize_key(), serialize_value() }
    SerializeStruct { serialize_field(Name) }
    SerializeStructVariant { serialize_field(Name) }
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Deserializer};

    use super::*;
    use crate::call::json::{Value, encode};

    fn survives<T: Value>(value: T) -> bool {
        encode(&value).is_ok()
    }

    #[test]
    fn only_values_that_would_change_are_rejected() {
        #[derive(Serialize, Deserialize)]
        struct Patch {
            #[serde(default, deserialize_with = "present")]
            email: Option<Option<u8>>,
        }
        fn present<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Option<u8>>, D::Error> {
            Option::deserialize(from).map(Some)
        }
        assert!(survives((None::<f64>, Some(1.5), "null".to_owned(), (), Some(Ok::<_, ()>(())))));
        assert!(survives(Patch { email: Some(None) }));
        assert!(!survives(f32::NAN) && !survives(vec![Some(1.0), Some(f64::INFINITY)]));
        assert!(!survives(Some(None::<u8>)) && !survives(Ok::<_, ()>([Some(())])));
    }
}
