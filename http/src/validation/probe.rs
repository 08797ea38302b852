//! Tells a plain string from a type that parses its text, such as a date or an enum. A schema does not show that.

use std::cell::RefCell;
use std::collections::BTreeMap;

use super::Reencode;
use super::document::Value;
use super::schema::NodeId;
use super::value::{Edited, Replacement};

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
    roots: Vec<Value<'a>>,
    reencode: Reencode,
    known: RefCell<BTreeMap<NodeId, Reading>>,
}

impl<'a> Probe<'a> {
    pub(super) fn new(sent: Value<'a>, decoded: Option<Value<'a>>, reencode: Reencode) -> Self {
        Self { roots: [sent].into_iter().chain(decoded).collect(), reencode, known: RefCell::default() }
    }

    /// `part` is a reference into the request. In doubt, its text counts as kept, so that its constraints apply.
    pub(super) fn reading(&self, id: NodeId, part: Value<'_>) -> Reading {
        let probe = || self.roots.iter().find_map(|root| self.reading_in(*root, part)).unwrap_or(Reading::Kept);
        *self.known.borrow_mut().entry(id).or_insert_with(probe)
    }

    fn reading_in(&self, root: Value<'_>, part: Value<'_>) -> Option<Reading> {
        let replacement = Some(Replacement { old: part.as_str()?, new: NONSENSE });
        let changed = serde_json::to_string(&Edited { value: root, replacement }).ok()?.into_boxed_str();
        let original = serde_json::to_string(&Edited { value: root, replacement: None }).ok()?.into_boxed_str();
        // A `Value` rounds large numbers, and a type need not read what it writes.
        if changed == original || (self.reencode)(&original).is_err() {
            return None;
        }
        Some(match (self.reencode)(&changed) {
            Err(_) => Reading::Refused,
            Ok(Some(written)) if written.contains(NONSENSE) => Reading::Kept,
            Ok(_) => Reading::Dropped,
        })
    }
}
