//! Checks that decoding has undone encoding.
//!
//! Values need not implement `PartialEq`, so they are compared by what they [serialize](super::trace). Usually the two
//! hashes are equal, and nothing is allocated. A value that differs may still be what its author intended, for example
//! through `skip_deserializing`, or a `deserialize_with` that trims a text. It is rejected only if:
//!
//! - a part has another structure, as when an untagged enum decodes as an earlier variant;
//! - a field that was left out comes back with a value;
//! - a field is written under one name and read under another;
//! - it changes again in each further round trip, as when only one direction converts a unit.
//!
//! Design decision 37 has the reasons.
//!
//! # What it misses
//! The comparison cannot tell apart two values that serialize alike, and accepts a difference that may be intended. So
//! these values change without an error:
//!
//! - The second of two untagged variants with the same contents, such as `Email(String)` and `Phone(String)`, unless
//!   the enum is the whole value.
//! - Under `flatten`, an untagged variant that differs from an earlier one only by optional fields, lists or maps, or
//!   that follows one without fields.
//! - A flattened `Option` whose content cannot be decoded, which becomes `None`.
//! - An optional field under a tag or `flatten` that is renamed in one direction, unless the names differ only in case.
//! - A variant whose name is the `alias` of another.
//! - Data that `Serialize` itself drops, as by rounding.
//! - The elements of a list whose `Deserialize` changes its length.

mod difference;

use serde_json::value::RawValue;

use self::difference::{Changes, Comparison, Field, FieldId, MAX_SAMPLES, Mismatch};
use super::edit::{PROBE_ARRAY, PROBE_SCALAR, catch_panic, replace_slices};
pub(crate) use super::erased::is_lossless;
use super::erased::{AnyValue, ValueType};
use super::probe::{Expected, Segment};
pub(crate) use super::trace::hash;
use super::trace::{Node, Tracer};
use super::{Members, Value, describe};

/// Follows an error of serde, which describes JSON that the user has not seen.
pub(crate) const ADVICE: &str = "; \"Rejected values\" in docs/guide/values.md lists the causes";

/// Fits an `i32`, and is not 0 after a division by any usual factor.
const PROBE_NUMBER: &str = "2000000000";

/// Whether nothing shows a difference between two values.
pub(crate) fn is_equal(one: &dyn AnyValue, other: &dyn AnyValue) -> bool {
    hash_of(one) == hash_of(other) && (one.has_variant_of(other) || !is_untagged_enum(one.value_type()))
}

/// Checks that `decoded`, which was decoded from the JSON of `value`, may stand for it. An error quotes no data.
pub(crate) fn check(value: &dyn AnyValue, decoded: &dyn AnyValue) -> Result<(), String> {
    if value.is_lossless() || is_equal(value, decoded) {
        return Ok(());
    }
    let of = (value.value_type().name)();
    check_differences(value, decoded)
        .map_err(|cause| format!("this `{of}` would be decoded as a different value: {cause}"))
}

/// Like [`check`], for the result of decoding. Returns the decoded value.
pub(crate) fn check_decoding<T: Value>(value: &T, decoded: serde_json::Result<T>) -> Result<T, String> {
    match decoded {
        Ok(decoded) => check(value, &decoded).and(Ok(decoded)),
        Err(error) => Err(undecodable(value, &error)),
    }
}

/// Like [`check`], for the JSON of `value`.
#[inline]
pub(crate) fn check_json(value: &dyn AnyValue, json: &[u8]) -> Result<(), String> {
    if value.is_lossless() { Ok(()) } else { decode_and_check(value, json) }
}

#[inline(never)]
fn decode_and_check(value: &dyn AnyValue, json: &[u8]) -> Result<(), String> {
    match value.value_type().decode(json, |decoded| check(value, decoded).err()) {
        Ok(None) => Ok(()),
        Ok(Some(difference)) => Err(difference),
        Err(error) => Err(undecodable(value, &error)),
    }
}

#[cold]
fn undecodable(value: &dyn AnyValue, error: &serde_json::Error) -> String {
    format!("this `{}` could not be decoded again: {}{ADVICE}", (value.value_type().name)(), describe(error))
}

/// A `Cow` does not count, because its variants are equal.
#[cold]
fn is_untagged_enum(of: &ValueType) -> bool {
    (of.expected)(&[]) == Expected::Any && !(of.name)().starts_with("alloc::")
}

#[cold]
fn check_differences(value: &dyn AnyValue, decoded: &dyn AnyValue) -> Result<(), String> {
    let json = text_of(value).map_err(|error| error.to_string())?;
    // A decoded value may have no JSON, as a `serde(other)` variant with `skip_serializing` does.
    let Ok(decoded_json) = text_of(decoded) else { return Ok(()) };
    let before = Tracer::tree(|tracer| value.trace(tracer));
    let after = Tracer::tree(|tracer| decoded.trace(tracer));
    if before.hash == after.hash && !value.has_variant_of(decoded) {
        return Err(Mismatch::of_untagged_enum().to_string());
    }
    RoundTrip { of: value.value_type(), json, decoded_json, before, after }.check()
}

#[inline(always)]
fn hash_of(value: &dyn AnyValue) -> u64 {
    Tracer::hash(|tracer| value.trace(tracer))
}

fn text_of(value: &dyn AnyValue) -> serde_json::Result<String> {
    let mut json = Vec::new();
    value.write_unchecked(&mut json)?;
    Ok(String::from_utf8_lossy(&json).into())
}

struct Decoded {
    hash: u64,
    /// Its own encoding.
    json: String,
}

/// A round trip that has changed a value.
struct RoundTrip {
    of: &'static ValueType,
    json: String,
    /// The JSON of the decoded value.
    decoded_json: String,
    before: Node,
    after: Node,
}

impl RoundTrip {
    fn check(&self) -> Result<(), String> {
        let changes = self.changes()?;
        if changes.incomplete.iter().any(|path| self.has_untagged_enum(path)) {
            return Err("an untagged enum with `serde(flatten)` becomes another variant: use a tag".into());
        }
        for field in &changes.fields {
            if let Some(other) = self.name_when_read(field) {
                let name = field.id.name;
                return Err(format!("a field is written as `{name}`, but read as `{other}`: use one name for both"));
            }
        }
        if self.keeps_changing(&changes.scalars) && self.is_deterministic() {
            return Err(format!(
                "it changes in every round trip{}: its `Deserialize` must undo its `Serialize`, so replace a lone \
                 `serialize_with` or `deserialize_with` by `with`",
                changes.location()
            ));
        }
        Ok(())
    }

    fn decode(&self, json: &str) -> Option<Decoded> {
        let inspect = |value: &dyn AnyValue| Some(Decoded { hash: hash_of(value), json: text_of(value).ok()? });
        // A repeated conversion may overflow.
        catch_panic(|| self.of.decode(json.as_bytes(), inspect).ok()?)
    }

    /// Whether decoding fails in an untagged enum. serde has no typed error for that.
    fn fits_no_variant(&self, json: &str) -> bool {
        let error = catch_panic(|| self.of.decode(json.as_bytes(), |_| ()).err());
        error.is_some_and(|error| error.to_string().starts_with("data did not match any variant"))
    }

    /// Fails if the structure differs in a field that is read.
    fn changes(&self) -> Result<Changes<'_>, String> {
        let mut unread: Vec<FieldId<'_>> = Vec::new();
        loop {
            let mismatch = match Comparison::run(&self.before, &self.after, &unread) {
                Ok(changed) => return Ok(changed),
                Err(mismatch) => mismatch,
            };
            let field = mismatch.enclosing.iter().find(|field| self.is_unread(field));
            unread.push(field.ok_or_else(|| mismatch.to_string())?.id);
        }
    }

    /// Whether an untagged enum reads a member of the object. Otherwise, its lost fields were skipped on purpose.
    fn has_untagged_enum(&self, path: &[Segment]) -> bool {
        let members = members_at(&self.decoded_json, path).unwrap_or_default();
        members.keys().take(MAX_SAMPLES).any(|key| {
            let invalid = replace_member(&self.decoded_json, path, key, (key, PROBE_ARRAY));
            invalid.is_some_and(|json| self.fits_no_variant(&json))
        })
    }

    /// Whether decoding ignores the field, or accepts anything in it. serde does not tell, so this tries other values.
    fn is_unread(&self, field: &Field<'_>) -> bool {
        let decodes_alike = |other: &str| {
            let json = replace_member(&self.json, &field.parent, field.id.name, (field.id.name, other));
            let decoded = json.and_then(|json| self.decode(&json));
            decoded.is_some_and(|decoded| decoded.hash == self.after.hash || !self.is_deterministic())
        };
        decodes_alike(PROBE_SCALAR) && decodes_alike(PROBE_ARRAY)
    }

    /// Returns the name under which the field would have kept its value, if it is not read under its own.
    fn name_when_read(&self, field: &Field<'_>) -> Option<String> {
        let names: Vec<String> = match (self.of.expected)(&field.parent) {
            Expected::Struct(names) if names.contains(&field.id.name) => return None,
            Expected::Struct(names) => names.iter().copied().map(String::from).collect(),
            // serde does not tell the fields inside a tagged enum, or beside a flattened one.
            _ => vec![other_case(field.id.name)],
        };
        let members = members_at(&self.json, &field.parent)?;
        let value = members.get(field.id.name)?.get();
        let restores = |name: &str| {
            let renamed = replace_member(&self.json, &field.parent, field.id.name, (name, value))?;
            let decoded = self.decode(&renamed)?;
            Some(members_at(&decoded.json, &field.parent)?.get(field.id.name)?.get() == value)
        };
        names.into_iter().filter(|name| !members.contains_key(name)).find(|name| restores(name) == Some(true))
    }

    /// Whether repeated round trips keep changing the value. A normalization settles after one or two.
    fn keeps_changing(&self, scalars: &[Vec<Segment>]) -> bool {
        let Some(settled) = self.settled() else { return true };
        // A repeated integer division settles too, at 0. A larger number shows it.
        let is_divided = |path: &[Segment]| {
            let zero = part_at(&settled.json, path).filter(|number| *number == "0")?;
            let first = self.decode(&replace_slices(&settled.json, [(zero, PROBE_NUMBER)]))?;
            Some(first.hash != settled.hash && self.decode(&first.json)?.hash != first.hash)
        };
        scalars.iter().any(|path| is_divided(path) == Some(true))
    }

    /// Returns the value after the first or the second round trip, if the next one does not change it.
    fn settled(&self) -> Option<Decoded> {
        let second = self.decode(&self.decoded_json)?;
        let has_settled = second.hash == self.after.hash || self.decode(&second.json)?.hash == second.hash;
        has_settled.then_some(second)
    }

    /// It is not if a default is random or the current time, or if a field is encrypted.
    fn is_deterministic(&self) -> bool {
        self.decode(&self.json).is_some_and(|again| again.hash == self.after.hash)
    }
}

/// Converts a name from snake case to camel case, and from any other case to snake case.
fn other_case(name: &str) -> String {
    let mut other = String::new();
    let mut previous = ' ';
    for letter in name.chars() {
        match letter {
            '_' if previous.is_lowercase() => {}
            '-' => other.push('_'),
            'a'..='z' if previous == '_' => other.push(letter.to_ascii_uppercase()),
            'A'..='Z' if previous.is_lowercase() => other.extend(['_', letter.to_ascii_lowercase()]),
            _ => other.push(letter.to_ascii_lowercase()),
        }
        previous = letter;
    }
    other
}

/// Returns the part of `json` at a path.
fn part_at<'a>(json: &'a str, path: &[Segment]) -> Option<&'a str> {
    path.iter().try_fold(json, |json, segment| {
        let part = match segment {
            Segment::Key(key) => *serde_json::from_str::<Members<'a>>(json).ok()?.get(key)?,
            Segment::Index(index) => *serde_json::from_str::<Vec<&'a RawValue>>(json).ok()?.get(*index)?,
        };
        Some(part.get())
    })
}

fn members_at<'a>(json: &'a str, path: &[Segment]) -> Option<Members<'a>> {
    serde_json::from_str(part_at(json, path)?).ok()
}

/// Returns `json` with the key and value `new` in place of the member `old` of the object at a path.
fn replace_member(json: &str, path: &[Segment], old: &str, new: (&str, &str)) -> Option<String> {
    let (key, value) = new;
    let object = part_at(json, path)?;
    let mut members: Members<'_> = serde_json::from_str(object).ok()?;
    members.remove(old);
    members.insert(key.into(), serde_json::from_str(value).ok()?);
    Some(replace_slices(json, [(object, serde_json::to_string(&members).ok()?)]))
}
