//! The unknown top-level fields of a state. They follow its own fields.
//!
//! The state's [`Layout`] decides how long they are kept. A field counts as a possible tag if it is a string that
//! cannot hold arbitrary text. So in an enum or beside a flattened field, a changed date drops them too.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::Lost;
use crate::call::json::aliases::Mark;
use crate::call::json::is_same_unordered;
use crate::call::json::tree::{EMPTY, Node, object};
use crate::call::json::unknown::{Comparison, Reencode, UNUSED_NAME, Unknown, UnknownKind, default_of, try_edited};

#[derive(Clone)]
pub(super) struct Fields {
    /// The text of each member, by its key.
    unknown: BTreeMap<String, Arc<str>>,
    layout: Layout,
}

#[derive(Clone)]
enum Layout {
    /// A plain struct always keeps them. Each may be another name of one of its own fields.
    Struct(Marks),
    /// An enum, or a struct with a flattened field, keeps them while it is the same variant. These are its keys, with
    /// the values that may be tags.
    Other(BTreeMap<String, Option<String>>),
}

/// Tracks which defaults a change has set, and which only stand for a missing field.
#[derive(Clone)]
struct Marks {
    /// The JSON of the previous state.
    previous: Bytes,
    marks: BTreeMap<String, Mark>,
    /// A cache of [`default_of`].
    defaults: BTreeMap<String, Option<String>>,
}

impl Fields {
    pub(super) fn of_struct(comparison: &Comparison<'_>, json: &Bytes) -> Self {
        let stored = comparison.stored.members();
        let own = comparison.own.members();
        let mut unknown = BTreeMap::new();
        let mut marks = BTreeMap::new();
        // If `{"nick":"Al"}` is written as `{"nickname":"Al"}`, then `nick` is declared but not written, so it may be
        // an alias. `nickname` is not among the stored keys, but has a stored value, and must not be marked as unset.
        let mut may_have_alias = false;
        for member in stored.values().filter(|member| !member.key.is_empty()) {
            if comparison.names.contains(&&*member.name()) {
                if let Some(mark) = Mark::of(member) {
                    marks.insert(member.key.to_owned(), mark);
                }
                may_have_alias |= !own.contains_key(member.key);
            } else if !own.contains_key(member.key) {
                unknown.insert(member.key.to_owned(), member.text.into());
            }
        }
        if !may_have_alias {
            let missing = own.into_keys().filter(|key| !stored.contains_key(key));
            marks.extend(missing.map(|key| (key.to_owned(), Mark::Unset)));
        }
        Self { unknown, layout: Layout::Struct(Marks { previous: json.clone(), marks, defaults: BTreeMap::new() }) }
    }

    pub(super) fn of_other(comparison: &Comparison<'_>, found: &[Unknown]) -> Self {
        let root = comparison.stored;
        let mut unknown = BTreeMap::new();
        let mut known = Vec::new();
        for member in &root.children {
            if found
                .iter()
                .any(|unknown| unknown.kind == UnknownKind::Field && unknown.nodes.contains(&member.address()))
            {
                unknown.insert(member.key.to_owned(), member.text.into());
            } else {
                known.push(member);
            }
        }

        // A key that the stored state lacks counts as a change: it may be another name of an unknown field, and 0.1.2
        // cannot load both.
        let own = comparison.own.members();
        let mut keys = BTreeMap::new();
        for member in known.iter().filter(|member| !unknown.is_empty() && own.contains_key(member.key)) {
            keys.insert(member.key.to_owned(), may_be_tag(comparison, member).then(|| member.value.to_owned()));
        }
        Self { unknown, layout: Layout::Other(keys) }
    }

    /// Adds the fields to `json`, which differs from the state's `own` JSON only below the top level.
    pub(super) fn add_to(&mut self, own: &Bytes, json: Bytes, reencode: Reencode<'_>, lost: &mut Lost) -> Bytes {
        if self.is_empty() {
            return json;
        }
        let Some(root) = Node::parse_levels(&json, 1).filter(|root| self.belong_to(root)) else {
            self.clear(lost);
            return json;
        };
        // A struct can write a key that it does not read. The stored value is outdated from then on.
        for member in &root.children {
            self.unknown.remove(member.key);
        }
        let members = match &mut self.layout {
            Layout::Struct(marks) => {
                marks.update(own, reencode);
                marks.apply(&root, own, reencode)
            }
            Layout::Other(_) => root.children.iter().map(|member| member.text.to_owned()).collect(),
        };
        object(members.iter().map(String::as_str).chain(self.unknown.values().map(|text| &**text))).into()
    }

    pub(super) fn clear(&mut self, lost: &mut Lost) {
        let keys = std::mem::take(&mut self.unknown).into_keys();
        lost.extend(keys.map(|key| format!("the field `$.{}`", key.trim_matches('"'))));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.unknown.is_empty()
    }

    pub(super) fn are_discardable(&self) -> bool {
        !self.is_empty() && matches!(self.layout, Layout::Other(_))
    }

    fn belong_to(&self, root: &Node<'_>) -> bool {
        let Layout::Other(keys) = &self.layout else { return root.is_object() };
        let is_same = |member: &Node<'_>| {
            keys.get(member.key).is_some_and(|tag| tag.as_ref().is_none_or(|tag| tag == member.value))
        };
        root.is_object() && root.children.len() == keys.len() && root.children.iter().all(is_same)
    }
}

/// Whether a stored member is a string, but not one that can hold any text.
fn may_be_tag<'a>(comparison: &Comparison<'a>, member: &Node<'a>) -> bool {
    let holds_any_text = || {
        let own = try_edited(&comparison.stored.replace([(member.value, UNUSED_NAME)]), comparison.reencode);
        own.is_some_and(|own| String::from_utf8_lossy(&own).contains(UNUSED_NAME))
    };
    member.is_string() && !holds_any_text()
}

impl Marks {
    fn update(&mut self, json: &Bytes, reencode: Reencode<'_>) {
        let previous = std::mem::replace(&mut self.previous, json.clone());
        let Some((previous, root)) = Node::parse_levels(&previous, 1).zip(Node::parse_levels(json, 1)) else { return };
        let mut previous = previous.members();
        for member in &root.children {
            if previous.remove(member.key).is_some_and(|previous| previous.value == member.value) {
                continue;
            }
            let default = self.defaults.entry(member.key.into());
            let default = default.or_insert_with(|| default_of(&root, member.key, &member.name(), reencode));
            // A required field cannot have been missing.
            if default.as_ref().is_some_and(|default| default == member.value || EMPTY.contains(&member.value)) {
                self.marks.insert(member.key.into(), Mark::Reset);
            } else {
                self.marks.remove(member.key);
            }
        }
        self.marks.extend(previous.into_keys().map(|omitted| (omitted.to_owned(), Mark::Reset)));
    }

    /// Returns the texts of the members with their marks.
    fn apply(&self, root: &Node<'_>, own: &[u8], reencode: Reencode<'_>) -> Vec<String> {
        let mut members = Vec::new();
        for member in &root.children {
            let separator = self.marks.get(member.key).map_or(":", |mark| mark.separator());
            members.push([member.key, separator, member.value].concat());
        }
        // `skip_serializing_if` would hide that a field was reset.
        let keys = root.keys();
        for (key, mark) in &self.marks {
            if *mark != Mark::Reset || keys.contains(&key.as_str()) {
                continue;
            }
            let changes_nothing = |member: &String| {
                let json = object(members.iter().chain([member]).map(String::as_str));
                try_edited(&json, reencode).is_some_and(|json| is_same_unordered(&json, own))
            };
            let explicit = EMPTY.iter().map(|empty| [key, mark.separator(), empty].concat()).find(changes_nothing);
            members.extend(explicit);
        }
        members
    }
}
