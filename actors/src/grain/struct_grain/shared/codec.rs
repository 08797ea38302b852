//! The stored bytes of states and rows: JSON, and prost while a trait grain is being migrated.
//!
//! | first byte | without a prost type | with one |
//! | --- | --- | --- |
//! | `{` | JSON | JSON |
//! | 0 | JSON follows | JSON follows |
//! | other, or none | JSON | prost |
//!
//! No proto3 message begins with `{` or 0. The 0 is written only while there is a prost type, because other JSON,
//! such as `80`, can be a valid message.

use std::any::Any;
use std::fmt;

use bytes::Bytes;
use prost::Message;

use crate::call::json::aliases::{self, ErrorOf, Repaired};
use crate::call::json::{
    self, AnyValue, Value, ValueType, is_object, is_same_with_unordered_strings, round_trip, unknown,
};
use crate::runtime::erased::downcast;

const JSON_FOLLOWS: u8 = 0;

/// Encodes and decodes a `T`. Its functions capture the bounds, which the state of a memory grain does not meet.
pub struct Codec<T> {
    pub(super) untyped: UntypedCodec,
    pub(super) as_value: fn(&T) -> &dyn AnyValue,
    from_json: FromJson<T>,
    from_prost: Option<FromProst<T>>,
    to_prost: Option<fn(&T) -> Vec<u8>>,
}

/// The part of a [`Codec`] that neither takes nor returns a `T`.
#[derive(Clone, Copy)]
pub(crate) struct UntypedCodec {
    pub(super) of: &'static ValueType,
    error_of: ErrorOf,
    reads_prost: bool,
    /// A value's own JSON is [known](json::plain) to decode to that value.
    is_plain: bool,
}

/// The state of any struct grain.
pub(crate) type AnyState = dyn Any + Send + Sync;

/// The [`Codec`] of any state.
pub(crate) trait AnyCodec: Sync {
    fn untyped(&self) -> &UntypedCodec;
    fn as_value<'a>(&self, state: &'a AnyState) -> &'a dyn AnyValue;
    /// Like [`Codec::encode`]. It passes the bytes and the decoded value to `inspect`.
    fn encode(&self, state: &AnyState, json: Bytes, encoding: Encoding, inspect: Inspect<'_>) -> Result<Bytes, String>;
    fn decode_strictly(&self, stored: &[u8]) -> Result<Box<AnyState>, String>;
}

pub(crate) type Inspect<'a> = &'a mut dyn FnMut(&[u8], &AnyState);

/// The form in which a value is stored.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Encoding {
    /// prost with `writes_prost`, and otherwise JSON.
    AsDeclared,
    Json,
}

type FromJson<T> = fn(&[u8]) -> serde_json::Result<T>;
type FromProst<T> = fn(&[u8]) -> Result<T, prost::DecodeError>;

impl<T: Value> Codec<T> {
    pub(crate) const JSON: Self = Self {
        untyped: UntypedCodec {
            of: ValueType::of::<T>(),
            error_of: aliases::error_of::<T>,
            reads_prost: false,
            is_plain: false,
        },
        as_value: |value| value,
        from_json: json::decode,
        from_prost: None,
        to_prost: None,
    };
}

impl<T> Codec<T> {
    pub(crate) const fn plain(self, is_plain: bool) -> Self {
        Self { untyped: UntypedCodec { is_plain, ..self.untyped }, ..self }
    }

    /// Also decodes the messages that a trait grain has stored.
    #[must_use]
    pub const fn reads_prost<M: Message + Default + Into<T>>(self) -> Self {
        let untyped = UntypedCodec { reads_prost: true, is_plain: false, ..self.untyped };
        Self { untyped, from_prost: Some(|bytes| M::decode(bytes).map(M::into)), ..self }
    }

    /// Also encodes as the trait grain does.
    #[must_use]
    pub const fn writes_prost<M: Message + Default + Into<T>>(self) -> Self
    where
        T: Clone + Into<M>,
    {
        Self { to_prost: Some(|value| T::into(value.clone()).encode_to_vec()), ..self.reads_prost::<M>() }
    }

    /// Returns the bytes to store for a value with this JSON, and the value that they decode to.
    pub(super) fn encode(&self, value: &T, json: Bytes, encoding: Encoding) -> Result<(Bytes, T), String> {
        let prost = match self.to_prost {
            Some(to_prost) if encoding == Encoding::AsDeclared => Some(to_prost(value)),
            _ => None,
        };
        let encoded = self.untyped.encoded(json, prost);
        match self.decode_strictly(&encoded.stored) {
            Ok(decoded) => Ok((encoded.checked((self.as_value)(value), (self.as_value)(&decoded))?, decoded)),
            Err(error) => Err(unloadable(error)),
        }
    }

    pub(super) fn decode(&self, stored: &[u8]) -> Result<(T, Option<Repaired>), String> {
        self.untyped.decode(stored, |stored| self.decode_strictly(stored))
    }

    fn decode_strictly(&self, stored: &[u8]) -> Result<T, String> {
        match self.from_prost {
            Some(from_prost) if self.untyped.is_prost(stored) => {
                from_prost(stored).map_err(|error| self.untyped.invalid(&error))
            }
            _ => (self.from_json)(without_marker(stored)).map_err(|error| self.untyped.invalid_json(stored, error)),
        }
    }
}

impl<T: Any + Send + Sync> AnyCodec for Codec<T> {
    fn untyped(&self) -> &UntypedCodec {
        &self.untyped
    }

    fn as_value<'a>(&self, state: &'a AnyState) -> &'a dyn AnyValue {
        (self.as_value)(downcast(state))
    }

    fn encode(&self, state: &AnyState, json: Bytes, encoding: Encoding, inspect: Inspect<'_>) -> Result<Bytes, String> {
        let (stored, decoded) = self.encode(downcast(state), json, encoding)?;
        inspect(&stored, &decoded);
        Ok(stored)
    }

    fn decode_strictly(&self, stored: &[u8]) -> Result<Box<AnyState>, String> {
        Ok(Box::new(self.decode_strictly(stored)?))
    }
}

impl dyn AnyCodec + '_ {
    pub(crate) fn type_name(&self) -> &'static str {
        (self.untyped().of.name)()
    }

    pub(super) fn json(&self, state: &AnyState) -> Result<Bytes, String> {
        json_of(self.as_value(state))
    }

    /// The JSON of a state, if that decodes to the same state.
    pub(crate) fn checked_json(&self, state: &AnyState) -> Result<Bytes, String> {
        self.encode_own(state, self.json(state)?, Encoding::Json, &mut |_, _| {})
    }

    /// Like [`encode`](AnyCodec::encode), for JSON to which no unknown data was added.
    pub(super) fn encode_own(
        &self,
        state: &AnyState,
        json: Bytes,
        encoding: Encoding,
        inspect: Inspect<'_>,
    ) -> Result<Bytes, String> {
        if !self.untyped().is_plain {
            return self.encode(state, json, encoding, inspect);
        }
        inspect(&json, state);
        Ok(json)
    }

    /// Whether a state may stand for another one with the same JSON. Two variants of an untagged enum may not.
    pub(super) fn may_stand_for(&self, other: &AnyState, state: &AnyState) -> bool {
        self.untyped().is_plain || round_trip::check(self.as_value(state), self.as_value(other)).is_ok()
    }

    pub(super) fn decode(&self, stored: &[u8]) -> Result<(Box<AnyState>, Option<Repaired>), String> {
        self.untyped().decode(stored, |stored| self.decode_strictly(stored))
    }

    /// If a field is stored under two names, returns the state as each of the two versions has written it.
    pub(super) fn decode_versions(&self, stored: &[u8]) -> Vec<Box<AnyState>> {
        let Ok((_, Some(repaired))) = self.decode(stored) else { return Vec::new() };
        repaired.versions.iter().filter_map(|json| self.decode_strictly(&with_marker(json.as_bytes())).ok()).collect()
    }
}

impl UntypedCodec {
    pub(super) fn is_prost(&self, stored: &[u8]) -> bool {
        self.reads_prost && !is_object(stored) && stored.first() != Some(&JSON_FOLLOWS)
    }

    /// The JSON from which a value was decoded. `None` for prost.
    pub(super) fn source<'a>(&self, stored: &'a [u8], repaired: Option<&'a Repaired>) -> Option<&'a [u8]> {
        match repaired {
            Some(repaired) => Some(repaired.json.as_bytes()),
            None => (!self.is_prost(stored)).then(|| without_marker(stored)),
        }
    }

    /// Describes the fields and variants that were ignored when `value` was decoded from `json`.
    pub(crate) fn unknown(&self, json: &[u8], value: &dyn AnyValue) -> Vec<String> {
        unknown::describe(json, &json::encode(value).unwrap_or_default(), &[], &|json| self.of.reencode(json))
    }

    fn encoded(&self, json: Bytes, prost: Option<Vec<u8>>) -> Encoded {
        match prost {
            Some(prost) => Encoded { stored: prost.into(), json_of_prost: Some(json) },
            None if self.is_prost(&json) => Encoded { stored: with_marker(&json).into(), json_of_prost: None },
            None => Encoded { stored: json, json_of_prost: None },
        }
    }

    /// Also accepts what two versions of the type have written together, and then returns how it was repaired.
    fn decode<T>(
        &self,
        stored: &[u8],
        decode_strictly: impl Fn(&[u8]) -> Result<T, String>,
    ) -> Result<(T, Option<Repaired>), String> {
        let error = match decode_strictly(stored) {
            Ok(value) => return Ok((value, None)),
            Err(error) => error,
        };
        let repaired = self.repair(stored).ok_or(error)?;
        let value = decode_strictly(&with_marker(repaired.json.as_bytes()))?;
        Ok((value, Some(repaired)))
    }

    fn repair(&self, stored: &[u8]) -> Option<Repaired> {
        aliases::repair(self.source(stored, None)?, self.error_of, &|json| self.of.reencode(json))
    }

    #[cold]
    fn invalid_json(&self, stored: &[u8], error: serde_json::Error) -> String {
        let is_json = error.is_data() && str::from_utf8(stored).is_ok();
        let hint = if is_json { "" } else { "; if a trait grain has stored it, use `reads_prost`" };
        self.invalid(&(json::describe(&error) + hint))
    }

    #[cold]
    fn invalid(&self, error: &dyn fmt::Display) -> String {
        format!("cannot decode `{}`: {error}", (self.of.name)())
    }
}

/// Bytes that may be stored once they are known to decode to their value.
struct Encoded {
    stored: Bytes,
    /// The JSON of the value, if the bytes are a prost message.
    json_of_prost: Option<Bytes>,
}

impl Encoded {
    fn checked(self, value: &dyn AnyValue, decoded: &dyn AnyValue) -> Result<Bytes, String> {
        match self.json_of_prost {
            None => round_trip::check(value, decoded)?,
            Some(json) if is_same_with_unordered_strings(&json_of(decoded)?, &json) => {}
            Some(_) => {
                let of = (value.value_type().name)();
                return Err(format!(
                    "its prost message loses a part of this `{of}`: use new fields only with `reads_prost`"
                ));
            }
        }
        Ok(self.stored)
    }
}

pub(super) fn json_of(value: &dyn AnyValue) -> Result<Bytes, String> {
    json::encode_to_keep(value).map_err(|error| format!("`{}` has no JSON: {error}", (value.value_type().name)()))
}

fn with_marker(json: &[u8]) -> Vec<u8> {
    [&[JSON_FOLLOWS], json].concat()
}

fn without_marker(stored: &[u8]) -> &[u8] {
    stored.strip_prefix(&[JSON_FOLLOWS]).unwrap_or(stored)
}

#[cold]
fn unloadable(error: String) -> String {
    format!("it would not load again: {error}")
}

impl<T> Clone for Codec<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Codec<T> {}

impl<T> fmt::Debug for Codec<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Codec").finish_non_exhaustive()
    }
}
