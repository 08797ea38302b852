//! Tells a plain string from a type that parses its text, such as a date or an enum. A schema does not show that.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ptr;

use serde_json::Value;

use super::Reencode;
use super::schema::NodeId;

const NONSENSE: &str = "~?~";

/// What a type does with an arbitrary text.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reading {
    Refused,
    /// As with `serde(other)` or `skip_serializing`.
    Dropped,
    Kept,
}

/// Decodes a request with another text in one place, at most once for each subschema.
pub(super) struct Probe<'a> {
    /// The request as sent and as decoded.
    roots: Vec<&'a Value>,
    reencode: Reencode,
    known: RefCell<BTreeMap<NodeId, Reading>>,
}

impl<'a> Probe<'a> {
    pub(super) fn new(sent: &'a Value, decoded: Option<&'a Value>, reencode: Reencode) -> Self {
        Self { roots: [sent].into_iter().chain(decoded).collect(), reencode, known: RefCell::default() }
    }

    /// `part` is a reference into the request. In doubt, its text counts as kept, so that its constraints apply.
    pub(super) fn reading(&self, id: NodeId, part: &Value) -> Reading {
        let probe = || self.roots.iter().find_map(|root| self.reading_in(root, part)).unwrap_or(Reading::Kept);
        *self.known.borrow_mut().entry(id).or_insert_with(probe)
    }

    fn reading_in(&self, root: &Value, part: &Value) -> Option<Reading> {
        let changed = with_nonsense(root, part);
        // A `Value` rounds large numbers, and a type need not read what it writes.
        if !part.is_string() || changed == *root || (self.reencode)(&root.to_string()).is_err() {
            return None;
        }
        Some(match (self.reencode)(&changed.to_string()) {
            Err(_) => Reading::Refused,
            Ok(Some(written)) if written.contains(NONSENSE) => Reading::Kept,
            Ok(_) => Reading::Dropped,
        })
    }
}

fn with_nonsense(value: &Value, part: &Value) -> Value {
    match value {
        _ if ptr::eq(value, part) => NONSENSE.into(),
        Value::Array(items) => items.iter().map(|item| with_nonsense(item, part)).collect(),
        Value::Object(members) => members.iter().map(|(key, member)| (key, with_nonsense(member, part))).collect(),
        _ => value.clone(),
    }
}
