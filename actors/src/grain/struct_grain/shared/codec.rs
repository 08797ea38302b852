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

use std::any::type_name;
use std::fmt;

use bytes::Bytes;
use prost::Message;

use crate::call::json::aliases::{self, ErrorOf, Repaired};
use crate::call::json::{self, Value, is_object, is_same_with_unordered_strings, probe, round_trip, unknown};

const JSON_FOLLOWS: u8 = 0;

/// Encodes and decodes a `T`. Its functions capture the bounds, which the state of a memory grain does not meet.
pub struct Codec<T> {
    to_json: fn(&T) -> Result<Vec<u8>, String>,
    from_json: FromJson<T>,
    error_of: ErrorOf,
    pub(super) check_round_trip: fn(&T, &T) -> Result<(), String>,
    pub(super) fields: fn() -> Option<&'static [&'static str]>,
    from_prost: Option<FromProst<T>>,
    to_prost: Option<fn(&T) -> Vec<u8>>,
}

/// The form in which a value is stored.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Encoding {
    /// prost with `writes_prost`, and otherwise JSON.
    AsDeclared,
    Json,
}

type FromJson<T> = fn(&[u8]) -> serde_json::Result<T>;
type FromProst<T> = fn(&[u8]) -> Result<T, prost::DecodeError>;

impl<T: Value> Codec<T> {
    pub(crate) const JSON: Self = Self {
        to_json: json::encode,
        from_json: json::decode,
        error_of: aliases::error_of::<T>,
        check_round_trip: round_trip::check,
        fields: probe::fields::<T>,
        from_prost: None,
        to_prost: None,
    };
}

impl<T> Codec<T> {
    /// Also decodes the messages that a trait grain has stored.
    #[must_use]
    pub const fn reads_prost<M: Message + Default + Into<T>>(self) -> Self {
        Self { from_prost: Some(|bytes| M::decode(bytes).map(M::into)), ..self }
    }

    /// Also encodes as the trait grain does.
    #[must_use]
    pub const fn writes_prost<M: Message + Default + Into<T>>(self) -> Self
    where
        T: Clone + Into<M>,
    {
        Self { to_prost: Some(|value| T::into(value.clone()).encode_to_vec()), ..self.reads_prost::<M>() }
    }

    pub(super) fn is_prost(&self, stored: &[u8]) -> bool {
        self.from_prost.is_some() && !is_object(stored) && stored.first() != Some(&JSON_FOLLOWS)
    }

    pub(super) fn json(&self, value: &T) -> Result<Bytes, String> {
        let json = (self.to_json)(value).map_err(|error| format!("`{}` has no JSON: {error}", type_name::<T>()))?;
        Ok(json.into_boxed_slice().into())
    }

    /// Returns the bytes to store for a value with this JSON, and the value that they decode to.
    pub(super) fn encode(&self, value: &T, json: Bytes, encoding: Encoding) -> Result<(Bytes, T), String> {
        let to_prost = self.to_prost.filter(|_| encoding == Encoding::AsDeclared);
        let stored = match to_prost {
            Some(to_prost) => to_prost(value).into(),
            None if self.is_prost(&json) => [&[JSON_FOLLOWS], &*json].concat().into(),
            None => json.clone(),
        };

        let decoded = self.decode_strictly(&stored).map_err(|error| format!("it would not load again: {error}"))?;
        if to_prost.is_none() {
            (self.check_round_trip)(value, &decoded)?;
        } else if !is_same_with_unordered_strings(&self.json(&decoded)?, &json) {
            let of = type_name::<T>();
            return Err(format!(
                "its prost message loses a part of this `{of}`: use new fields only with `reads_prost`"
            ));
        }
        Ok((stored, decoded))
    }

    /// Also accepts what two versions of the type have written together, and then returns how it was repaired.
    pub(super) fn decode(&self, stored: &[u8]) -> Result<(T, Option<Repaired>), String> {
        let error = match self.decode_strictly(stored) {
            Ok(value) => return Ok((value, None)),
            Err(error) => error,
        };
        let repaired = self.repair(stored).ok_or(error)?;
        let value = self.decode_strictly(&[&[JSON_FOLLOWS], repaired.json.as_bytes()].concat())?;
        Ok((value, Some(repaired)))
    }

    /// If a field is stored under two names, returns the value as each of the two versions has written it.
    pub(super) fn decode_versions(&self, stored: &[u8]) -> Vec<T> {
        let Ok((_, Some(repaired))) = self.decode(stored) else { return Vec::new() };
        repaired.versions.iter().filter_map(|json| (self.from_json)(json.as_bytes()).ok()).collect()
    }

    /// The JSON from which a value was decoded. `None` for prost.
    pub(super) fn source<'a>(&self, stored: &'a [u8], repaired: Option<&'a Repaired>) -> Option<&'a [u8]> {
        match repaired {
            Some(repaired) => Some(repaired.json.as_bytes()),
            None => (!self.is_prost(stored)).then(|| stored.strip_prefix(&[JSON_FOLLOWS]).unwrap_or(stored)),
        }
    }

    /// Returns the JSON of the value that `json` decodes to.
    pub(super) fn reencode(&self, json: &[u8]) -> Option<Vec<u8>> {
        (self.to_json)(&(self.from_json)(json).ok()?).ok()
    }

    /// Describes the fields and variants that were ignored when `value` was decoded from `json`.
    pub(super) fn unknown(&self, json: &[u8], value: &T) -> Vec<String> {
        unknown::describe(json, &(self.to_json)(value).unwrap_or_default(), &[], &|json| self.reencode(json))
    }

    fn repair(&self, stored: &[u8]) -> Option<Repaired> {
        aliases::repair(self.source(stored, None)?, self.error_of, &|json| self.reencode(json))
    }

    fn decode_strictly(&self, stored: &[u8]) -> Result<T, String> {
        let decoded = match self.from_prost.filter(|_| self.is_prost(stored)) {
            Some(from_prost) => from_prost(stored).map_err(|error| error.to_string()),
            None => (self.from_json)(stored.strip_prefix(&[JSON_FOLLOWS]).unwrap_or(stored)).map_err(|error| {
                let is_json = error.is_data() && str::from_utf8(stored).is_ok();
                let hint = if is_json { "" } else { "; if a trait grain has stored it, use `reads_prost`" };
                json::describe(&error) + hint
            }),
        };
        decoded.map_err(|error| format!("cannot decode `{}`: {error}", type_name::<T>()))
    }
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
