//! Loads a stored struct that has one field under two names.
//!
//! When a field is renamed with `serde(alias)`, a member of the previous version does not know the new name. It writes
//! its own field, and appends the other as an unknown one. So the first key was written last. But that member loaded
//! its field as missing, so an empty or default value only shows that it has not set it.

use std::fmt;

use gristmill_messages::logging;
use serde::de::value::MapAccessDeserializer;
use serde::de::{self, DeserializeSeed, Deserializer as _, IntoDeserializer as _, MapAccess, Visitor};
use serde_json::value::RawValue;

use super::{Value, round_trip};

/// The JSON of the standard library's defaults.
const EMPTY: [&str; 7] = ["null", "\"\"", "0", "0.0", "false", "[]", "{}"];

type Member<'a> = (String, &'a RawValue);

/// Decodes stored JSON. Of two names of a top-level field, the one that was set last counts.
pub(crate) fn decode_stored<T: Value>(json: &[u8]) -> serde_json::Result<T> {
    serde_json::from_slice(json).or_else(|error| merge_aliases(json).ok_or(error))
}

#[cold]
fn merge_aliases<T: Value>(json: &[u8]) -> Option<T> {
    let members = serde_json::Deserializer::from_slice(json).deserialize_map(InOrder).ok()?;
    let mut kept: Vec<&Member<'_>> = Vec::new();
    let mut older = Vec::new();
    for member in &members {
        match kept.iter().position(|first| are_one_field::<T>(first, member)) {
            Some(position) => older.push((position, member)),
            None => kept.push(member),
        }
    }
    if older.is_empty() {
        return None;
    }
    for (position, member) in older {
        if is_unset::<T>(&kept, position) {
            *kept.get_mut(position)? = member;
            continue;
        }
        let (kept_key, kept_value) = kept.get(position)?;
        let (key, value) = member;
        if value.get() != kept_value.get() && !EMPTY.contains(&value.get()) {
            logging::warn!(
                "a stored `{}` has one field as `{kept_key}` and as `{key}`; dropping `{key}`, which is older. Two \
                 versions have set it without seeing each other's value: rename fields with `serde(rename)`",
                std::any::type_name::<T>()
            );
        }
    }
    decode(kept.into_iter())
}

/// Whether a member has the value that its field gets if it is missing. Without such a default, whether it is empty.
fn is_unset<T: Value>(members: &[&Member<'_>], position: usize) -> bool {
    let others = members.iter().enumerate().filter(|(index, _)| *index != position).map(|(_, member)| *member);
    match decode::<T>(others).zip(decode::<T>(members.iter().copied())) {
        Some((without, with)) => round_trip::hash(&without) == round_trip::hash(&with),
        None => members.get(position).is_some_and(|(_, value)| EMPTY.contains(&value.get())),
    }
}

fn decode<'a, T: Value>(members: impl Iterator<Item = &'a Member<'a>>) -> Option<T> {
    let mut json = Vec::new();
    let entries = members.map(|(key, value)| (key, value));
    serde::Serializer::collect_map(&mut serde_json::Serializer::new(&mut json), entries).ok()?;
    serde_json::from_slice(&json).ok()
}

/// serde reports the second name of a field before it reads the value, so either value may have an earlier type.
fn are_one_field<T: Value>(one: &Member<'_>, other: &Member<'_>) -> bool {
    [[one, other], [other, one]].iter().any(|pair| {
        matches!(T::deserialize(MapAccessDeserializer::new(Remaining(pair))), Err(PairError::DuplicateField))
    })
}

/// Collects the members of an object in their order.
struct InOrder;

impl<'de> Visitor<'de> for InOrder {
    type Value = Vec<Member<'de>>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<M: MapAccess<'de>>(self, mut map: M) -> Result<Self::Value, M::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect()
    }
}

/// The members that a type has not read yet.
struct Remaining<'a>(&'a [&'a Member<'a>]);

impl<'de> MapAccess<'de> for Remaining<'de> {
    type Error = PairError;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, PairError> {
        self.0.first().map(|(key, _)| seed.deserialize(key.as_str().into_deserializer())).transpose()
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, PairError> {
        let (_, value) = self.0.split_off_first().ok_or(PairError::Other)?;
        seed.deserialize(*value).map_err(|_| PairError::Other)
    }
}

#[derive(Debug, thiserror::Error)]
enum PairError {
    #[error("both keys name one field")]
    DuplicateField,
    #[error("the members are not a complete value")]
    Other,
}

impl de::Error for PairError {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self::Other
    }

    fn duplicate_field(_: &'static str) -> Self {
        Self::DuplicateField
    }
}
