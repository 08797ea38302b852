//! The unknown fields of nested types.
//!
//! A *part* is a top-level field or, if that is a list or a map, one of its elements or entries. It is written back as
//! it was stored until it changes. After that, nothing tells whether it was edited or replaced by an unrelated value.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::Lost;
use crate::call::json::tree::Node;
use crate::call::json::unknown::{Comparison, Unknown, UnknownKind};

/// Telling a map from a struct costs a decoding of the state. A state with more keys is probably a map itself.
const MAX_FIELDS: usize = 64;

#[derive(Clone)]
pub(super) struct Parts {
    /// The keys of the top-level fields that are lists or maps.
    collections: BTreeSet<String>,
    parts: Vec<Arc<RetainedPart>>,
    /// The JSON of the previous state.
    previous: Bytes,
}

/// A part, or all elements of a list that are equal for this version.
#[derive(Default)]
struct RetainedPart {
    /// The key of its list or map, if it has one.
    collection: String,
    /// Its key and value, as this version writes them.
    own: String,
    /// The stored value of each.
    stored: Vec<String>,
    unknown: Lost,
}

/// The descriptions of unknown fields, by their address.
type UnknownFields<'a> = BTreeMap<usize, &'a String>;

impl Parts {
    pub(super) fn find(comparison: &Comparison<'_>, json: &Bytes, unknown: &[Unknown], lost: &mut Lost) -> Self {
        let mut fields = UnknownFields::new();
        for field in unknown.iter().filter(|unknown| unknown.kind == UnknownKind::Field && !unknown.is_top_level) {
            fields.extend(field.nodes.iter().map(|address| (*address, &field.description)));
        }

        let mut collections = BTreeSet::new();
        let mut candidates = Vec::new();
        for (stored, own) in pairs(comparison.stored, comparison.own) {
            if !within(stored, &fields).is_empty() && is_collection(comparison, stored, own) {
                collections.insert(own.key.to_owned());
                candidates.extend(pairs(stored, own).into_iter().map(|pair| (own.key, pair)));
            } else {
                candidates.push(("", (stored, own)));
            }
        }

        let mut parts = BTreeMap::new();
        for (collection, (stored, own)) in candidates {
            let new =
                || RetainedPart { collection: collection.into(), own: own.text.into(), ..RetainedPart::default() };
            let part = parts.entry((collection, own.text)).or_insert_with(new);
            if can_stand_for(stored, own, &fields) {
                part.stored.push(stored.value.into());
                for address in within(stored, &fields) {
                    part.unknown.extend(fields.remove(&address).cloned());
                }
            } else {
                part.stored.push(own.value.into());
            }
        }
        lost.extend(fields.into_values().cloned());
        let parts = parts.into_values().filter(|part| !part.unknown.is_empty()).map(Arc::new).collect();
        Self { collections, parts, previous: json.clone() }
    }

    /// Returns `json` with the stored form of each unchanged part, and forgets the others.
    pub(super) fn add_to(&mut self, json: &Bytes, lost: &mut Lost) -> Bytes {
        let previous = std::mem::replace(&mut self.previous, json.clone());
        if self.is_empty() {
            return json.clone();
        }
        let Some(root) = Node::parse_levels(json, 2) else { return json.clone() };
        let Some(previous) = Node::parse_levels(&previous, 2) else { return json.clone() };
        let previous_fields = previous.members();
        let mut places = BTreeMap::<_, Vec<_>>::new();
        for field in identifiable_children(&previous, &root) {
            if let Some(before) = previous_fields.get(field.key).filter(|_| self.collections.contains(field.key)) {
                for child in identifiable_children(before, field) {
                    places.entry((field.key, child.text)).or_default().push(child.value);
                }
            } else {
                places.entry(("", field.text)).or_default().push(field.value);
            }
        }

        let parts = std::mem::take(&mut self.parts);
        let mut replacements = Vec::new();
        for part in &parts {
            // If one of several equal elements was added or removed, nothing tells which.
            match places.get(&(&*part.collection, &*part.own)).filter(|places| places.len() == part.stored.len()) {
                Some(places) => {
                    replacements.extend(places.iter().copied().zip(&part.stored));
                    self.parts.push(Arc::clone(part));
                }
                None => lost.extend(part.unknown.iter().cloned()),
            }
        }
        root.replace(replacements).into()
    }

    pub(super) fn clear(&mut self, lost: &mut Lost) {
        for part in self.parts.drain(..) {
            lost.extend(part.unknown.iter().cloned());
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }
}

/// Returns the children of `now` that are the same as an equal child of `before`, if it has one.
///
/// `[1, 2]` becomes `[2, 3]` both in a queue and by an increment. So an element at a new position is recognized only
/// if the change has done nothing but insert, or nothing but remove.
fn identifiable_children<'a>(before: &Node<'_>, now: &'a Node<'a>) -> Vec<&'a Node<'a>> {
    if !now.is_array() || is_subsequence(before, now) || is_subsequence(now, before) {
        return now.children.iter().collect();
    }
    let aligned = before.children.iter().zip(&now.children);
    aligned.filter(|(before, now)| before.value == now.value).map(|(_, now)| now).collect()
}

fn is_subsequence(short: &Node<'_>, long: &Node<'_>) -> bool {
    let mut rest = long.children.iter();
    short.children.iter().all(|element| rest.any(|other| other.value == element.value))
}

fn is_collection<'a>(comparison: &Comparison<'a>, stored: &Node<'a>, own: &Node<'a>) -> bool {
    let is_map = || {
        comparison.own.children.len() <= MAX_FIELDS
            && stored.members().keys().eq(own.members().keys())
            && stored.children.first().is_some_and(|entry| !comparison.is_declared(entry))
    };
    comparison.own.is_object() && (own.is_array() || is_map())
}

/// Returns the children that have the same key or index.
fn pairs<'a>(stored: &'a Node<'a>, own: &'a Node<'a>) -> Vec<(&'a Node<'a>, &'a Node<'a>)> {
    if stored.is_array() {
        return stored.children.iter().zip(&own.children).collect();
    }
    let members = own.members();
    stored.children.iter().filter_map(|member| Some((member, *members.get(member.key)?))).collect()
}

/// Returns the addresses of the unknown fields within a value.
fn within(node: &Node<'_>, fields: &UnknownFields<'_>) -> Vec<usize> {
    fields.range(node.address()..node.address() + node.value.len()).map(|(address, _)| *address).collect()
}

/// Whether two values differ only in unknown fields and null members. Anything else, such as a new default or an erased
/// field, has to be stored.
fn can_stand_for(stored: &Node<'_>, own: &Node<'_>, fields: &UnknownFields<'_>) -> bool {
    if stored.value == own.value {
        return true;
    }
    let has_same_children = if stored.is_object() && own.is_object() {
        let is_within = |one: &Node<'_>, other: &Node<'_>| {
            let members = other.members();
            let mut extra = one.children.iter().filter(|member| !members.contains_key(member.key));
            extra.all(|member| member.value == "null" || fields.contains_key(&member.address()))
        };
        is_within(stored, own) && is_within(own, stored)
    } else {
        stored.is_array() && own.is_array() && stored.children.len() == own.children.len()
    };
    has_same_children && pairs(stored, own).into_iter().all(|(stored, own)| can_stand_for(stored, own, fields))
}
