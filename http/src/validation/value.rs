//! Reads and serializes a [`Value`].

use std::ptr;

use serde::{Serialize, Serializer};
use serde_json::Number;

use super::document::{Array, Object, Value};

/// Serializes a value, optionally with another text in one place.
pub(super) struct Edited<'a> {
    pub(super) value: Value<'a>,
    pub(super) replacement: Option<Replacement<'a>>,
}

#[derive(Clone, Copy)]
pub(super) struct Replacement<'a> {
    /// It is identified by its address.
    pub(super) old: &'a str,
    pub(super) new: &'a str,
}

impl<'a> Value<'a> {
    pub(super) const ZERO: Self = Self::Number("0");

    /// Reads the contents of a string as a number. NaN becomes null, as in serde_json.
    pub(super) fn parse_number(text: &'a str) -> Option<Self> {
        let number: f64 = text.parse().ok()?;
        Some(if number.is_nan() { Self::Null } else { Self::Number(text) })
    }

    /// Rounds a number that needs more than 64 bits, whichever features serde_json has.
    pub(super) fn to_number(self) -> Option<Number> {
        let Self::Number(text) = self else { return None };
        let integer = text.parse::<u64>().map(Number::from).or_else(|_| text.parse::<i64>().map(Number::from));
        integer.ok().or_else(|| Number::from_f64(text.parse::<f64>().ok()?.clamp(f64::MIN, f64::MAX)))
    }

    pub(super) const fn as_str(self) -> Option<&'a str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }

    pub(super) const fn as_array(self) -> Option<Array<'a>> {
        if let Self::Array(items) = self { Some(items) } else { None }
    }

    pub(super) const fn as_object(self) -> Option<Object<'a>> {
        if let Self::Object(members) = self { Some(members) } else { None }
    }

    pub(super) const fn is_null(self) -> bool {
        matches!(self, Self::Null)
    }

    pub(super) const fn is_number(self) -> bool {
        matches!(self, Self::Number(_))
    }

    pub(super) const fn is_object(self) -> bool {
        matches!(self, Self::Object(_))
    }

    pub(super) fn get(self, key: &str) -> Option<Self> {
        self.as_object()?.get(key)
    }
}

impl Serialize for Edited<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let edited = |value| Edited { value, ..*self };
        match self.value {
            Value::Null => to.serialize_unit(),
            Value::Bool(value) => to.serialize_bool(value),
            Value::Number(_) => self.value.to_number().serialize(to),
            Value::String(text) => match self.replacement {
                Some(Replacement { old, new }) if ptr::eq(text, old) => to.serialize_str(new),
                _ => to.serialize_str(text),
            },
            Value::Array(items) => to.collect_seq(items.iter().map(edited)),
            Value::Object(members) => to.collect_map(members.iter().map(|(key, member)| (key, edited(member)))),
        }
    }
}
