//! The parts of a JSON text. Unlike `serde_json::Value`, it keeps their order, their bytes and duplicate keys.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{Deserializer as _, MapAccess, Visitor};
use serde_json::value::RawValue;

use super::MAX_DEPTH;
use super::edit::{offset, replace_slices};

/// The JSON of the standard library's defaults.
pub(super) const EMPTY: [&str; 7] = ["null", "\"\"", "0", "0.0", "false", "{}", "[]"];

#[derive(Debug)]
pub(super) struct Node<'a> {
    /// The key with its quotes. Empty unless this is a member of an object.
    pub(super) key: &'a str,
    pub(super) value: &'a str,
    /// From the start of the key to the end of the value.
    pub(super) text: &'a str,
    pub(super) children: Vec<Node<'a>>,
}

impl<'a> Node<'a> {
    pub(super) fn parse(json: &'a [u8]) -> Option<Self> {
        Self::parse_levels(json, MAX_DEPTH)
    }

    /// Parses only the first levels below the root. The nodes of the last one have no children.
    pub(super) fn parse_levels(json: &'a [u8], levels: usize) -> Option<Self> {
        let mut json = str::from_utf8(json).ok()?;
        // An object is validated when its members are parsed.
        if !json.starts_with('{') || !json.ends_with('}') {
            json = serde_json::from_str::<&RawValue>(json).ok()?.get();
        }
        Self::of_value(json, levels)
    }

    fn of_value(value: &'a str, levels: usize) -> Option<Self> {
        let mut node = Self { key: "", value, text: value, children: Vec::new() };
        let Some(levels) = levels.checked_sub(1) else { return Some(node) };
        if node.is_array() {
            for element in serde_json::from_str::<Vec<&RawValue>>(value).ok()? {
                node.children.push(Self::of_value(element.get(), levels)?);
            }
        } else if node.is_object() {
            let mut parser = serde_json::Deserializer::from_str(value);
            let members = parser.deserialize_map(InOrder).ok()?;
            parser.end().ok()?;
            for (key, member) in members {
                let end = offset(value, member.get()) + member.get().len();
                let text = value.get(offset(value, key.get())..end)?;
                node.children.push(Self { key: key.get(), text, ..Self::of_value(member.get(), levels)? });
            }
        }
        Some(node)
    }

    pub(super) fn is_object(&self) -> bool {
        self.value.starts_with('{')
    }

    pub(super) fn is_array(&self) -> bool {
        self.value.starts_with('[')
    }

    pub(super) fn is_string(&self) -> bool {
        self.value.starts_with('"')
    }

    /// The key without quotes and escapes.
    pub(super) fn name(&self) -> String {
        serde_json::from_str(self.key).unwrap_or_default()
    }

    /// Identifies a node within its tree. Later nodes have higher addresses.
    pub(super) fn address(&self) -> usize {
        self.value.as_ptr().addr()
    }

    pub(super) fn keys(&self) -> Vec<&'a str> {
        self.children.iter().map(|child| child.key).collect()
    }

    pub(super) fn members(&self) -> BTreeMap<&'a str, &Self> {
        self.children.iter().map(|child| (child.key, child)).collect()
    }

    /// Returns the value with other texts in place of some of its slices, which must not overlap.
    pub(super) fn replace<S: AsRef<str>>(&self, replacements: impl IntoIterator<Item = (&'a str, S)>) -> String {
        replace_slices(self.value, replacements)
    }
}

/// Joins the texts of members.
pub(super) fn object<'a>(members: impl IntoIterator<Item = &'a str>) -> String {
    format!("{{{}}}", Vec::from_iter(members).join(","))
}

/// Collects the members of an object in their order.
struct InOrder;

impl<'de> Visitor<'de> for InOrder {
    type Value = Vec<(&'de RawValue, &'de RawValue)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<M: MapAccess<'de>>(self, mut map: M) -> Result<Self::Value, M::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect()
    }
}
