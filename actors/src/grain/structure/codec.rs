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

use crate::call::json::{self, Value, aliases, is_object, probe, round_trip};

const JSON_FOLLOWS: u8 = 0;

/// Encodes and decodes a `T`. Its functions capture the bounds, which the state of a memory grain does not meet.
pub struct Codec<T> {
    to_json: fn(&T) -> Result<Vec<u8>, String>,
    from_json: FromJson<T>,
    /// Also accepts what two versions of the type have written together.
    from_stored_json: FromJson<T>,
    check_round_trip: fn(&T, &T) -> Result<(), String>,
    pub(super) fields: fn() -> Option<&'static [&'static str]>,
    from_prost: Option<FromProst<T>>,
    to_prost: Option<fn(&T) -> Vec<u8>>,
}

type FromJson<T> = fn(&[u8]) -> serde_json::Result<T>;
type FromProst<T> = fn(&[u8]) -> Result<T, prost::DecodeError>;

impl<T: Value> Codec<T> {
    pub(super) const JSON: Self = Self {
        to_json: json::encode,
        from_json: |json| serde_json::from_slice(json),
        from_stored_json: aliases::decode_stored,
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
    pub(super) fn encode(&self, value: &T, json: Bytes, may_be_prost: bool) -> Result<(Bytes, T), String> {
        let to_prost = self.to_prost.filter(|_| may_be_prost);
        let stored = match to_prost {
            Some(to_prost) => to_prost(value).into(),
            None if self.is_prost(&json) => [&[JSON_FOLLOWS], &*json].concat().into(),
            None => json.clone(),
        };
        let decoded =
            self.decode_with(self.from_json, &stored).map_err(|error| format!("it would not load again: {error}"))?;
        if to_prost.is_none() {
            (self.check_round_trip)(value, &decoded)?;
        } else if histogram(&self.json(&decoded)?) != histogram(&json) {
            let of = type_name::<T>();
            return Err(format!(
                "its prost message loses a part of this `{of}`: use new fields only with `reads_prost`"
            ));
        }
        Ok((stored, decoded))
    }

    pub(super) fn decode(&self, stored: &[u8]) -> Result<T, String> {
        self.decode_with(self.from_stored_json, stored)
    }

    fn decode_with(&self, from_json: FromJson<T>, stored: &[u8]) -> Result<T, String> {
        let decoded = match self.from_prost.filter(|_| self.is_prost(stored)) {
            Some(from_prost) => from_prost(stored).map_err(|error| error.to_string()),
            None => from_json(stored.strip_prefix(&[JSON_FOLLOWS]).unwrap_or(stored)).map_err(|error| {
                let hint = if error.is_data() { "" } else { "; if a trait grain has stored it, use `reads_prost`" };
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

/// Counts each byte. This compares JSON regardless of the order of its maps and sets, and so misses values that
/// were only swapped.
fn histogram(json: &[u8]) -> [usize; 256] {
    let mut counts = [0; 256];
    json.iter().for_each(|byte| counts.get_mut(usize::from(*byte)).into_iter().for_each(|count| *count += 1));
    counts
}
