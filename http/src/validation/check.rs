//! Applies each subschema to its part of a request: as it was sent if the schema describes that, and else as decoded.
//!
//! The check stops at the first violation, and enters only the variant that a tag names. It has up to two passes.
//! For a field `cents` with a minimum of 1 and the alias `amount`:
//!
//! | request | first pass | second pass, with the decoded value |
//! | --- | --- | --- |
//! | `{"cents": 0}` | a violation | |
//! | `{"amount": 0}` | `cents` is absent, so it sets `needs_decoded` | `{"cents": 0}` shows the alias: a violation |
//! | `{"cents": "0"}`, with `deserialize_with` | no integer, so it sets `needs_decoded` | checks the decoded 0, which is not `is_sent` |
//!
//! Because another type is tolerated, several variants of an untagged enum may pass. One without `has_other_type` wins.

use super::Reencode;
use super::document::{Array, Object, Value};
use super::probe::{Probe, Reading};
use super::representation::Validator;
use super::schema::{Node, NodeId, Schema};
use super::violation::Violation;

type Verdict = Result<(), Violation>;

/// How much of a valid request the schema lists.
#[derive(Clone, Copy)]
pub(super) enum Coverage {
    Complete,
    /// The type has a variant or field that the schema lacks. It has `schemars(skip)`, or another name in responses.
    Partial,
}

/// Returns `None` if the verdict depends on how the value is decoded.
pub(super) fn as_sent(schema: &Schema, sent: Value<'_>) -> Option<Verdict> {
    part_as_sent(schema, Schema::ROOT, sent)
}

pub(super) fn with_decoded(
    schema: &Schema,
    sent: Value<'_>,
    decoded: Option<Value<'_>>,
    reencode: Reencode,
) -> Result<Coverage, Violation> {
    let probe = Probe::new(sent, decoded, reencode);
    let mut check = Check::new(schema, Some(&probe));
    check.part(Schema::ROOT, RequestPart { value: sent, decoded, is_sent: true })?;
    Ok(check.coverage)
}

fn part_as_sent(schema: &Schema, id: NodeId, sent: Value<'_>) -> Option<Verdict> {
    let mut check = Check::new(schema, None);
    let verdict = check.part(id, RequestPart { value: sent, decoded: None, is_sent: true });
    (!check.needs_decoded).then_some(verdict)
}

/// A part of a request.
#[derive(Clone, Copy)]
struct RequestPart<'a> {
    value: Value<'a>,
    /// What its type writes after decoding it.
    decoded: Option<Value<'a>>,
    /// Otherwise, `value` is the decoded one, which includes defaults.
    is_sent: bool,
}

impl<'a> RequestPart<'a> {
    const fn from_decoded(value: Value<'a>) -> Self {
        Self { value, decoded: Some(value), is_sent: false }
    }

    fn decoded_member(self, key: &str) -> Option<Value<'a>> {
        self.decoded?.get(key)
    }
}

struct Check<'a> {
    schema: &'a Schema,
    /// `None` until the request is decoded.
    probe: Option<&'a Probe<'a>>,
    coverage: Coverage,
    /// The check has met something that the schema does not describe.
    needs_decoded: bool,
    /// The check has tolerated a value that does not have the published type or name.
    has_other_type: bool,
}

impl<'a> Check<'a> {
    const fn new(schema: &'a Schema, probe: Option<&'a Probe<'a>>) -> Self {
        Self { schema, probe, coverage: Coverage::Complete, needs_decoded: false, has_other_type: false }
    }

    fn part(&mut self, id: NodeId, mut part: RequestPart<'_>) -> Verdict {
        // The check will be repeated with the decoded value.
        if self.needs_decoded && self.probe.is_none() {
            return Ok(());
        }
        let node = self.schema.node(id);
        self.has_other_type |= !passes(node.types.iter().chain(&node.names), part.decoded.unwrap_or(part.value));
        if !is_described(node, part.value) {
            self.needs_decoded = true;
            match part.decoded {
                Some(decoded) if is_described(node, decoded) => part = RequestPart::from_decoded(decoded),
                _ => return self.undescribed(id, part),
            }
        }
        if part.is_sent && self.has_unpaired_items(node, part) {
            part = part.decoded.map_or(part, RequestPart::from_decoded);
        }

        validate(&node.limits, part.value)?;
        self.contents(node, part)?;
        for id in &node.all_of {
            self.part(*id, part)?;
        }
        self.any_of(&node.any_of, part)?;
        self.any_of(&node.one_of, part)?;
        self.at_most_one(&node.one_of, part)
    }

    /// Checks the members of an object, the items of an array, or the number in a string.
    fn contents(&mut self, node: &Node, part: RequestPart<'_>) -> Verdict {
        match part.value {
            Value::Object(members) => {
                self.properties(node, members, part)?;
                self.other_members(node, members, part)?;
            }
            Value::Array(items) => self.items(node, items, part)?,
            // A decimal is a number or a string, and JSON Schema applies its range only to the number.
            Value::String(text) if node.types.is_some() && passes(&node.types, Value::ZERO) => {
                if let Some(number) = Value::parse_number(&text.replace('_', "")) {
                    validate(&node.limits, number)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Checks a part that the schema describes neither as sent nor as decoded.
    fn undescribed(&self, id: NodeId, part: RequestPart<'_>) -> Verdict {
        let node = self.schema.node(id);
        let value = part.decoded.filter(|_| !passes(&node.types, part.value)).unwrap_or(part.value);
        if !passes(&node.types, value) {
            // The schema has the wrong type, usually for a number that is read and written as a string.
            let number = value.as_str().and_then(Value::parse_number);
            return validate(&node.limits, number.unwrap_or(value));
        }

        let reading = || self.probe.map_or(Reading::Kept, |probe| probe.reading(id, value));
        // A variant may be unpublished. The one with `serde(other)` may also be impossible to encode.
        let is_variant = || !node.is_restricted_field && (part.decoded != Some(value) || reading() != Reading::Kept);
        if !passes(&node.names, value) && !is_variant() {
            validate(&node.names, value).map_err(Violation::by_unknown_name)?;
        }
        // A date with a custom format could not decode the published one.
        if !passes(&node.format, value) && reading() != Reading::Refused {
            validate(&node.format, value)?;
        }
        validate(node.unique_items.iter().chain(&node.limits), value)
    }

    /// Whether an item needs its decoded value, but a collection such as a set has moved that.
    fn has_unpaired_items(&self, node: &Node, part: RequestPart<'_>) -> bool {
        let Some(id) = node.items else { return false };
        let Value::Array(sent) = part.value else { return false };
        let Some(Value::Array(decoded)) = part.decoded else { return false };
        !keeps_positions(node, sent, decoded) && sent.iter().any(|item| part_as_sent(self.schema, id, item).is_none())
    }

    fn items(&mut self, node: &Node, items: Array<'_>, part: RequestPart<'_>) -> Verdict {
        let decoded = part.decoded.and_then(Value::as_array);
        let decoded = decoded.filter(|decoded| !part.is_sent || keeps_positions(node, items, *decoded));
        let mut decoded = decoded.map(Array::iter);
        for (index, value) in items.iter().enumerate() {
            let Some(id) = node.prefix_items.get(index).copied().or(node.items) else { break };
            let item = RequestPart { value, decoded: decoded.as_mut().and_then(Iterator::next), ..part };
            self.part(id, item).map_err(|violation| violation.in_item(index))?;
        }
        Ok(())
    }

    fn properties(&mut self, node: &Node, members: Object<'_>, part: RequestPart<'_>) -> Verdict {
        let mut absent = Vec::new();
        for (name, id) in &node.properties {
            match members.get(name) {
                Some(value) if !part.is_sent && self.is_default(*id, value) => {}
                Some(value) => self.member(*id, name, value, part)?,
                None => absent.push((name.as_str(), *id)),
            }
        }

        // The values of aliases and of ignored fields.
        let has_absent = !absent.is_empty();
        let is_unknown = |key: &str| !node.properties.contains_key(key) && part.decoded_member(key).is_none();
        let candidates = has_absent.then(|| members.iter()).into_iter().flatten();
        let unknown = candidates.filter(|(key, _)| is_unknown(key)).map(|(_, value)| value);
        if unknown.clone().next().is_some() {
            self.aliases(absent, unknown.clone(), part)?;
        }
        node.required.iter().try_for_each(|name| self.required(node, name, unknown.clone(), part))
    }

    /// Checks the absent properties that have a decoded value nevertheless.
    fn aliases<'v>(
        &mut self,
        mut absent: Vec<(&str, NodeId)>,
        mut unknown: impl Iterator<Item = Value<'v>>,
        part: RequestPart<'_>,
    ) -> Verdict {
        self.needs_decoded = true;
        absent.retain(|(name, id)| part.decoded_member(name).is_some_and(|value| !self.is_default(*id, value)));
        // If the alias is unambiguous, its value is checked as sent. A default may differ each time, like a random id.
        if let [(name, id)] = absent.as_slice()
            && let Some(value) = unknown.next()
            && unknown.next().is_none()
            && self.schema.node(*id).default.as_ref().is_none_or(serde_json::Value::is_null)
        {
            return self.member(*id, name, value, part);
        }
        for (name, id) in absent {
            let Some(decoded) = part.decoded_member(name) else { continue };
            self.part(id, RequestPart::from_decoded(decoded)).map_err(|violation| violation.in_member(name))?;
        }
        Ok(())
    }

    fn required<'v>(
        &mut self,
        node: &Node,
        name: &str,
        unknown: impl Iterator<Item = Value<'v>>,
        part: RequestPart<'_>,
    ) -> Verdict {
        let id = node.properties.get(name).copied();
        let schema = self.schema;
        let is_given = |value: Value<'_>| !value.is_null() || id.is_some_and(|id| fits(schema, id, value, Fit::Type));
        if part.value.get(name).is_some_and(is_given) {
            return Ok(());
        }
        self.needs_decoded = true;
        if part.decoded_member(name).is_some_and(is_given) {
            return Ok(());
        }
        let mut unknown = unknown.peekable();
        // The decoded value does not show which of the unknown keys is the alias.
        if let Some(id) = id.filter(|id| schema.node(*id).is_write_only && unknown.peek().is_some()) {
            return unknown.try_for_each(|value| self.member(id, name, value, part));
        }

        let violation = Violation::new("a value is required").in_member(name);
        let mut written = part.decoded.and_then(Value::as_object).into_iter().flat_map(Object::keys);
        Err(if written.all(|key| node.properties.contains_key(key)) { violation } else { violation.by_unknown_name() })
    }

    /// Checks the entries of a map, and the unknown fields of a struct that denies them.
    fn other_members(&mut self, node: &Node, members: Object<'_>, part: RequestPart<'_>) -> Verdict {
        if node.other_properties.is_none() && node.pattern_properties.is_empty() && !node.is_closed {
            return Ok(());
        }
        let schema = self.schema;
        let decoded = part.decoded.and_then(Value::as_object);
        // A flattened map does not receive the alias of a field.
        let may_have_alias =
            node.parts().next().is_some() || node.properties.keys().any(|it| !members.contains_key(it));
        let is_map = node.other_properties.is_some() || !node.pattern_properties.is_empty();

        let mut has_respelled_key = false;
        for (key, value) in members.iter().filter(|(key, _)| !declares(schema, node, key)) {
            self.needs_decoded |= may_have_alias;
            if (is_map || may_have_alias) && decoded.is_some_and(|decoded| !decoded.contains_key(key)) {
                has_respelled_key = true;
            } else if !is_map && part.decoded_member(key).is_some() {
                self.coverage = Coverage::Partial;
            } else if is_map || part.is_sent {
                self.entry(node, key, RequestPart { value, decoded: part.decoded_member(key), ..part })?;
            }
        }

        if is_map
            && has_respelled_key
            && let Some(decoded) = decoded
        {
            for (key, value) in decoded.iter() {
                if !members.contains_key(key) && !declares(schema, node, key) {
                    self.entry(node, key, RequestPart::from_decoded(value))?;
                }
            }
        }
        Ok(())
    }

    fn entry(&mut self, node: &Node, key: &str, value: RequestPart<'_>) -> Verdict {
        let matching = node.pattern_properties.iter().filter(|(pattern, _)| passes(pattern, Value::String(key)));
        let mut ids: Vec<_> = matching.map(|(_, id)| *id).collect();
        if ids.is_empty() {
            if node.is_closed {
                self.needs_decoded = true;
                return Err(Violation::new("this key is not allowed").in_member(key).by_unknown_name());
            }
            ids.extend(node.other_properties);
        }
        for id in ids {
            self.part(id, value).map_err(|violation| violation.in_member(key))?;
        }
        Ok(())
    }

    fn member(&mut self, id: NodeId, name: &str, value: Value<'_>, object: RequestPart<'_>) -> Verdict {
        let member = RequestPart { value, decoded: object.decoded_member(name), ..object };
        self.part(id, member).map_err(|violation| violation.in_member(name))
    }

    /// A default need not satisfy the constraints, because a valid request also results in it.
    fn is_default(&self, id: NodeId, value: Value<'_>) -> bool {
        value.is_null() || self.schema.node(id).default.as_ref().is_some_and(|default| value == *default)
    }

    /// Checks the cases that fit best. The decoded value shows which variant serde has chosen.
    fn any_of(&mut self, cases: &[NodeId], part: RequestPart<'_>) -> Verdict {
        if cases.is_empty() {
            return Ok(());
        }
        for fit in [Fit::Fields, Fit::Tag, Fit::Type] {
            for value in part.decoded.into_iter().chain([part.value]) {
                let candidates = self.fitting(cases, value, fit);
                let Some(first) = candidates.first() else { continue };
                return match self.schema.node(*first).tags.first() {
                    Some((tag, _)) if fit == Fit::Type => self.other_tag(&candidates, tag, part),
                    _ if fit == Fit::Tag && self.has_only_unlisted_keys(&candidates, part) => {
                        self.coverage = Coverage::Partial;
                        Ok(())
                    }
                    _ => self.best_verdict(&candidates, part),
                };
            }
            self.needs_decoded = true;
        }
        cases.iter().try_for_each(|id| self.part(*id, part))
    }

    /// Checks an object that has the constants of no variant.
    fn other_tag(&mut self, variants: &[NodeId], tag: &str, part: RequestPart<'_>) -> Verdict {
        // The variant with `serde(other)` has another tag than the one that was sent.
        if part.value.get(tag) != part.decoded_member(tag) {
            return Ok(());
        }
        // A field may be a constant too.
        let is_sent = |key: &str, constant: &serde_json::Value| part.value.get(key).is_some_and(|it| it == *constant);
        let is_named = |id: &&NodeId| self.schema.node(**id).tags.iter().any(|(key, constant)| is_sent(key, constant));
        if let Some(id) = variants.iter().find(is_named) {
            return self.part(*id, part);
        }
        self.coverage = Coverage::Partial;
        Ok(())
    }

    /// Whether the type has read an object that has no key in common with any of the variants.
    fn has_only_unlisted_keys(&self, variants: &[NodeId], part: RequestPart<'_>) -> bool {
        let Some(sent) = part.value.as_object() else { return false };
        let Some(Value::Object(decoded)) = part.decoded else { return false };
        let is_listed = |key: &str| variants.iter().any(|id| declares(self.schema, self.schema.node(*id), key));
        sent.keys().any(|key| decoded.contains_key(key)) && !sent.keys().chain(decoded.keys()).any(is_listed)
    }

    /// The variants of an untagged enum may differ only in the types of their fields.
    fn best_verdict(&mut self, candidates: &[NodeId], part: RequestPart<'_>) -> Verdict {
        struct Checked {
            has_other_type: bool,
            verdict: Verdict,
        }

        let mut checked = Vec::new();
        for id in self.chosen(candidates, part) {
            let mut check = Check { has_other_type: false, ..*self };
            let verdict = check.part(id, part);
            self.needs_decoded = check.needs_decoded;
            self.coverage = check.coverage;
            if verdict.is_ok() && !check.has_other_type {
                return verdict;
            }
            checked.push(Checked { has_other_type: check.has_other_type, verdict });
        }

        let best = checked.into_iter().min_by_key(|it| (it.has_other_type, it.verdict.is_err()));
        let Some(Checked { has_other_type, verdict }) = best else { return Ok(()) };
        self.has_other_type |= has_other_type;
        verdict
    }

    /// Leaves out the variants that cannot have written the decoded object. One with fewer fields would accept what
    /// the chosen variant forbids, and entering both takes exponential time in a recursive type.
    fn chosen(&mut self, candidates: &[NodeId], part: RequestPart<'_>) -> Vec<NodeId> {
        if candidates.len() == 1 || !part.value.is_object() {
            return candidates.into();
        }
        self.needs_decoded = true;
        let Some(Value::Object(decoded)) = part.decoded else { return candidates.into() };
        let writes_all = |id: &NodeId| decoded.iter().all(|(key, value)| may_write(self.schema, *id, key, value));
        let chosen: Vec<_> = candidates.iter().copied().filter(writes_all).collect();
        if chosen.is_empty() { candidates.into() } else { chosen }
    }

    fn at_most_one(&self, cases: &[NodeId], part: RequestPart<'_>) -> Verdict {
        let candidates = self.fitting(cases, part.value, Fit::Fields);
        let is_valid = |id: &&NodeId| matches!(part_as_sent(self.schema, **id, part.value), Some(Ok(())));
        if part.is_sent && candidates.len() > 1 && candidates.iter().filter(is_valid).count() > 1 {
            return Err(Violation::new("the value matches more than one alternative"));
        }
        Ok(())
    }

    fn fitting(&self, cases: &[NodeId], value: Value<'_>, fit: Fit) -> Vec<NodeId> {
        cases.iter().copied().filter(|id| fits(self.schema, *id, value, fit)).collect()
    }
}

/// How much of a value agrees with a subschema. Each level includes the ones before it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fit {
    Type,
    /// The name of the variant.
    Tag,
    /// The required fields are present.
    Fields,
}

fn fits(schema: &Schema, id: NodeId, value: Value<'_>, fit: Fit) -> bool {
    let node = schema.node(id);
    let has_tag = || {
        passes(&node.names, value) && node.tags.iter().all(|(name, tag)| value.get(name).is_none_or(|it| it == *tag))
    };
    let has_fields = || !value.is_object() || node.required.iter().all(|name| value.get(name).is_some());
    let fits_any = |cases: &[NodeId]| cases.is_empty() || cases.iter().any(|id| fits(schema, *id, value, fit));
    passes(&node.types, value)
        && (fit == Fit::Type || has_tag())
        && (fit != Fit::Fields || has_fields())
        && node.all_of.iter().all(|id| fits(schema, *id, value, fit))
        && fits_any(&node.any_of)
        && fits_any(&node.one_of)
}

fn declares(schema: &Schema, node: &Node, key: &str) -> bool {
    node.properties.contains_key(key) || node.parts().any(|id| declares(schema, schema.node(id), key))
}

/// Whether a type can write an object with this member.
fn may_write(schema: &Schema, id: NodeId, key: &str, value: Value<'_>) -> bool {
    let node = schema.node(id);
    if let Some(property) = node.properties.get(key) {
        return fits(schema, *property, value, Fit::Tag);
    }
    let has_any_keys = node.other_properties.is_some() || (node.properties.is_empty() && node.parts().next().is_none());
    has_any_keys || node.parts().any(|part| may_write(schema, part, key, value))
}

/// Whether a value satisfies the keywords that its type may be more lenient about.
fn is_described(node: &Node, value: Value<'_>) -> bool {
    let has_type = passes(&node.types, value) || (value.is_number() && passes(&node.types, Value::ZERO));
    has_type
        && passes(&node.names, value)
        && passes(&node.format, value)
        && (passes(&node.unique_items, value) || has_rounded_number(value))
}

fn keeps_positions(node: &Node, sent: Array<'_>, decoded: Array<'_>) -> bool {
    node.unique_items.is_none() && sent.iter().count() == decoded.iter().count()
}

/// Different integers of more than 64 bits may be equal as a `Value`.
fn has_rounded_number(value: Value<'_>) -> bool {
    match value {
        Value::Array(items) => items.iter().any(has_rounded_number),
        Value::Object(members) => members.iter().any(|(_, member)| has_rounded_number(member)),
        _ => {
            let float = value.to_number().filter(|number| number.is_f64()).and_then(|number| number.as_f64());
            float.is_some_and(|float| float.abs() >= i64::MAX as f64)
        }
    }
}

fn passes<'a>(validators: impl IntoIterator<Item = &'a Validator>, value: Value<'_>) -> bool {
    validators.into_iter().all(|validator| validator.is_valid(value))
}

/// The message does not quote the value, which may be long or secret.
fn validate<'a>(validators: impl IntoIterator<Item = &'a Validator>, value: Value<'_>) -> Verdict {
    let verdict = validators.into_iter().try_for_each(|validator| validator.validate(value));
    verdict.map_err(|error| Violation::new(error.masked_with("the value")))
}
