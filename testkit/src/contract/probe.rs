//! Adds to a shape what JSON Schema omits, by running the type's serde implementations on generated values: aliases,
//! `#[serde(other)]`, the key types of maps, and the order of sets.
//!
//! If the type rejects the generated values, the shape stays as it is: it has no aliases, and its sets are unordered.

pub(super) mod behaviour;
pub(super) mod field_names;
pub(super) mod sample;

use std::collections::BTreeSet;
use std::panic::catch_unwind;

use gristmill::generated::contract::decode_value;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use self::field_names::{Names, field_names};
use self::sample::{members, sample};
use super::shape::{ANY_VARIANT, Object, Others, Presence, Scalar, Shape, Types};

/// A hash set of two elements has the same order in this many trials with a probability of 2^-63.
const SET_TRIALS: usize = 64;

/// Completes `shape`, which describes `T`, and the named types that it refers to.
pub(super) fn probe<T: Serialize + DeserializeOwned>(shape: &mut Shape, types: &mut Types) {
    let mut probe = Probe { types, seen: BTreeSet::new(), round_trip: round_trip::<T>, field_names: field_names::<T> };
    probe.shape(shape, &Site::default());
}

/// Reads a document as a `T`, and writes it again.
pub(super) fn round_trip<T: Serialize + DeserializeOwned>(document: &Value) -> serde_json::Result<Value> {
    contain_panic(|json| serde_json::to_value(decode_value::<T>(json)?), &document.to_string())
}

/// A type may panic on a generated value that its program never meets.
fn contain_panic(run: fn(&str) -> serde_json::Result<Value>, json: &str) -> serde_json::Result<Value> {
    catch_unwind(|| run(json)).unwrap_or_else(|_| Err(serde::de::Error::custom("it has panicked")))
}

/// Whether `T` is read as a struct with a fixed list of fields: it is no enum or map, and nothing is flattened into it.
pub(super) fn is_plain_struct<T: DeserializeOwned>() -> bool {
    field_names::<T>(&json!({}), "").is_some()
}

type RoundTrip = fn(&Value) -> serde_json::Result<Value>;

struct Probe<'a> {
    types: &'a mut Types,
    seen: BTreeSet<String>,
    round_trip: RoundTrip,
    field_names: fn(&Value, &str) -> Option<Names>,
}

/// A place in a document that is valid otherwise.
#[derive(Default)]
struct Site {
    document: Value,
    pointer: String,
}

impl Site {
    fn with(&self, value: Value) -> Value {
        let mut document = self.document.clone();
        if let Some(place) = document.pointer_mut(&self.pointer) {
            *place = value;
        }
        document
    }

    /// The place `key` within `parent`, which is put here.
    fn child(&self, parent: Value, key: &str) -> Self {
        let pointer = format!("{}/{}", self.pointer, key.replace('~', "~0").replace('/', "~1"));
        Self { document: self.with(parent), pointer }
    }

    fn member(&self, siblings: &Map<String, Value>, name: &str) -> Self {
        self.child(with_member(siblings, name, Value::Null), name)
    }
}

impl Probe<'_> {
    fn shape(&mut self, shape: &mut Shape, site: &Site) {
        match shape {
            Shape::Scalar(_) => {}
            Shape::Ref(name) => {
                if let Some(named) = self.types.0.get(name)
                    && self.seen.insert(name.clone())
                {
                    let mut named = named.clone();
                    self.shape(&mut named, site);
                    self.types.0.insert(name.clone(), named);
                }
            }
            Shape::Asymmetric { read, .. } => self.shape(read, site),
            Shape::OneOf(cases) => {
                for case in cases {
                    self.shape(case, site);
                }
            }
            Shape::Literal(literal) => {
                let name = literal.value.as_str().unwrap_or_default();
                literal.aliases.extend(self.variant_aliases(site, name, |name| json!(name)));
            }
            Shape::List(element) | Shape::Set(element) => self.shape(element, &site.child(json!([null]), "0")),
            Shape::UnorderedSet(element) => {
                self.shape(element, &site.child(json!([null]), "0"));
                if self.is_ordered(element, site) {
                    *shape = Shape::Set(element.clone());
                }
            }
            Shape::Tuple(items) => {
                let siblings: Value = items.iter().map(|item| sample(self.types, item, 0)).collect();
                for (index, item) in items.iter_mut().enumerate() {
                    self.shape(item, &site.child(siblings.clone(), &index.to_string()));
                }
            }
            Shape::Object(object) => {
                let Some(siblings) = members(self.types, object) else { return };
                self.map(object, &siblings, site);
                self.fields(object, &siblings, site);
            }
        }
    }

    fn fields(&mut self, object: &mut Object, siblings: &Map<String, Value>, site: &Site) {
        let names = (self.field_names)(&site.with(siblings.clone().into()), &site.pointer).unwrap_or_default();
        let aliases: Vec<_> = names.iter().filter(|name| !object.fields.contains_key(**name)).collect();
        for (name, field) in object.fields.iter_mut().filter(|(_, field)| field.read != Presence::Skipped) {
            self.shape(&mut field.shape, &site.member(siblings, name));
            let Some(value) = sample(self.types, &field.shape, 0) else { continue };
            let mut others = siblings.clone();
            if field.is_variant() {
                others.remove(name);
                let variant = |name: &str| with_member(&others, name, value.clone());
                field.aliases.extend(self.variant_aliases(site, name, variant));
                continue;
            }

            others.insert(name.clone(), value.clone());
            let is_duplicate = |alias: &str| {
                let outcome = self.rewrite(site, with_member(&others, alias, value.clone()));
                outcome.is_err_and(|error| error.contains(&format!("duplicate field `{name}`")))
            };
            field.aliases.extend(aliases.iter().filter(|alias| is_duplicate(alias)).map(|alias| alias.to_string()));
        }
    }

    /// The other names that are read as the variant `name`. `variant` returns its JSON under a given name.
    fn variant_aliases(&self, site: &Site, name: &str, variant: impl Fn(&str) -> Value) -> Vec<String> {
        let Ok(expected) = self.rewrite(site, variant(name)) else { return Vec::new() };
        let mut names = self.variant_names(site, variant(ANY_VARIANT)).unwrap_or(vec![ANY_VARIANT.to_owned()]);
        names.retain(|alias| alias != name && self.rewrite(site, variant(alias)).as_ref() == Ok(&expected));
        names
    }

    /// The names that serde lists when it rejects `unknown` as a variant.
    fn variant_names(&self, site: &Site, unknown: Value) -> Option<Vec<String>> {
        let error = self.rewrite(site, unknown).err()?;
        let (_, names) = error.split_once(&format!("unknown variant `{ANY_VARIANT}`"))?;
        Some(names.split('`').skip(1).step_by(2).map(Into::into).collect())
    }

    /// Finds the type of the keys, if `object` is a map.
    fn map(&mut self, object: &mut Object, siblings: &Map<String, Value>, site: &Site) {
        // The schema of a map with enum keys may be that of a struct with a field for each variant.
        let value = match (&object.others, object.fields.values().next()) {
            (Others::Map { value, .. }, _) => (**value).clone(),
            (Others::Denied, Some(field)) if siblings.is_empty() => field.shape.clone(),
            _ => return,
        };
        let Some(example) = sample(self.types, &value, 0) else { return };
        let entry = |key: &str| with_member(siblings, key, example.clone());
        if let Some(names) = self.variant_names(site, entry(ANY_VARIANT)) {
            let key = Shape::OneOf(names.into_iter().map(|name| Shape::literal(name.into())).collect());
            *object = Object { others: Others::Map { key: key.into(), value: value.into() }, ..Object::default() };
        }

        let Others::Map { key, value } = &mut object.others else { return };
        if !matches!(**key, Shape::OneOf(_))
            && let Some((_, scalar)) = key_types().find(|(key, _)| self.rewrite(site, entry(key)).is_ok())
        {
            **key = Shape::Scalar(scalar);
        }
        if let Some(key) = sample(self.types, key, 0) {
            self.shape(value, &site.member(siblings, &key_text(&key)));
        }
    }

    /// Whether the set is written in sorted order, or in the order of insertion.
    fn is_ordered(&self, element: &Shape, site: &Site) -> bool {
        let elements = (0..8).filter_map(|seed| sample(self.types, element, seed)).collect();
        let Ok(Value::Array(first)) = self.rewrite(site, elements) else { return false };
        let reversed: Value = first.iter().rev().cloned().collect();
        let Ok(second) = self.rewrite(site, reversed.clone()) else { return false };
        (second == reversed || second.as_array() == Some(&first))
            && (0..SET_TRIALS).all(|_| self.rewrite(site, reversed.clone()).as_ref() == Ok(&second))
    }

    /// Reads the document with `value` at `site`, writes it, and returns what is there now.
    fn rewrite(&self, site: &Site, value: Value) -> Result<Value, String> {
        let document = (self.round_trip)(&site.with(value)).map_err(|error| error.to_string())?;
        document.pointer(&site.pointer).cloned().ok_or_else(|| "the value is not written".to_owned())
    }
}

/// Types of keys, each with a key that the later types reject.
fn key_types() -> impl Iterator<Item = (String, Scalar)> {
    let strings =
        [("a key", None), ("00000000-0000-4000-8000-000000000000", Some("uuid")), ("2000-01-01", Some("date"))];
    let integers = [true, false].into_iter().flat_map(|signed| {
        [128, 64, 32, 16, 8].map(|bits: u8| {
            let key =
                if signed { (i128::MIN >> (128 - bits)).to_string() } else { (u128::MAX >> (128 - bits)).to_string() };
            (key, Scalar::Integer { signed, bits, nonzero: false })
        })
    });
    let strings = strings.map(|(key, format)| (key.to_owned(), Scalar::String { format: format.map(Into::into) }));
    strings.into_iter().chain(integers)
}

fn key_text(key: &Value) -> String {
    key.as_str().map_or_else(|| key.to_string(), Into::into)
}

fn with_member(members: &Map<String, Value>, name: &str, value: Value) -> Value {
    let mut members = members.clone();
    members.insert(name.to_owned(), value);
    members.into()
}
