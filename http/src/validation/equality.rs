//! Compares values without copying them. `1` and `1.0` are equal for JSON Schema, but not for `==`.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, Hash, Hasher, RandomState};
use std::mem::discriminant;

use jsonschema::json::{Array as _, Json, JsonNumber as _, Node as _, Object as _, SerdeJson, cmp};
use serde_json::Number;

use super::document::{Array, Indexed, Value};

impl PartialEq for Value<'_> {
    fn eq(&self, other: &Self) -> bool {
        equal::<Indexed>(*self, other, Number::eq)
    }
}

impl PartialEq<serde_json::Value> for Value<'_> {
    fn eq(&self, other: &serde_json::Value) -> bool {
        equal::<SerdeJson>(*self, &other, Number::eq)
    }
}

/// The comparison of `const` and `enum`.
pub(super) fn is_constant(value: Value<'_>, constant: &serde_json::Value) -> bool {
    equal::<SerdeJson>(value, &constant, is_same_number)
}

/// The check of `uniqueItems`. It stores only hashes, whose random key keeps a client from causing collisions.
pub(super) fn are_unique(items: Array<'_>) -> bool {
    let hasher = RandomState::new();
    let mut seen = HashSet::new();
    for (index, item) in items.iter().enumerate() {
        let hash = hasher.hash_one(Hashed(item));
        let is_same = |other| hasher.hash_one(Hashed(other)) == hash && equal::<Indexed>(other, &item, is_same_number);
        if !seen.insert(hash) && items.iter().take(index).any(is_same) {
            return false;
        }
    }
    true
}

fn equal<F: Json>(value: Value<'_>, other: &F::Node<'_>, numbers: fn(&Number, &Number) -> bool) -> bool {
    match value {
        Value::Null => other.is_null(),
        Value::Bool(value) => other.as_boolean() == Some(value),
        Value::Number(_) => {
            other.as_number().is_some_and(|other| value.to_number().is_some_and(|it| numbers(&it, &other.to_number())))
        }
        Value::String(text) => other.as_string().is_some_and(|other| other == text),
        Value::Array(items) => other.as_array().is_some_and(|other| {
            let mut others = other.elements();
            items.iter().all(|item| others.next().is_some_and(|other| equal::<F>(item, &other, numbers)))
                && others.next().is_none()
        }),
        Value::Object(members) => other.as_object().is_some_and(|other| {
            let has = |key: &str, other| members.get(key).is_some_and(|member| equal::<F>(member, &other, numbers));
            members.len() == other.len() && other.members().all(|(key, other)| has(key.as_ref(), other))
        }),
    }
}

fn is_same_number(one: &Number, other: &Number) -> bool {
    cmp::equal(&one.clone().into(), &other.clone().into())
}

/// Gives the hasher the same input exactly for those values that are equal for JSON Schema.
struct Hashed<'a>(Value<'a>);

impl Hash for Hashed<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        discriminant(&self.0).hash(state);
        match self.0 {
            Value::Null => {}
            Value::Bool(value) => value.hash(state),
            Value::Number(_) => {
                let Some(number) = self.0.to_number() else { return };
                // Adding zero removes the sign of -0.
                let float = number.as_f64().unwrap_or_default() + 0.0;
                float.to_bits().hash(state);
                // Large integers share a float.
                number.as_i128().unwrap_or(float as i128).hash(state);
            }
            Value::String(text) => text.hash(state),
            Value::Array(items) => {
                items.len().hash(state);
                for item in items.iter() {
                    Hashed(item).hash(state);
                }
            }
            Value::Object(members) => {
                members.len().hash(state);
                for (key, member) in members.iter() {
                    (key, Hashed(member)).hash(state);
                }
            }
        }
    }
}
