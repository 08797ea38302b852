//! The contract file.
//!
//! It has the last version in full. Each earlier one is a JSON Merge Patch (RFC 7386) on its successor, so a diff shows
//! what has changed, and the oldest versions can be deleted.

use gristmill_messages::text_file;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::coverage::not_covered;
use super::shape::is_default;
use super::version::Version;

const FORMAT: u32 = 1;

/// An object or array is written on one line if it has at most this many bytes.
const MAX_INLINE: usize = 90;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Record {
    #[serde(rename = "version")]
    pub(super) number: u32,
    /// The incompatible changes that were accepted with this version. They are recorded only for code review.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) accepted: Vec<String>,
    #[serde(flatten)]
    pub(super) version: Version,
}

#[derive(Serialize, Deserialize)]
struct File {
    format: u32,
    last: Value,
    /// Of the last version, for the reader.
    #[serde(skip_deserializing)]
    not_covered: Vec<String>,
    /// Newest first.
    previous: Vec<Value>,
}

/// Returns the recorded versions, newest first.
pub(super) fn parse(bytes: impl AsRef<[u8]>) -> Result<Vec<Record>, String> {
    let file: Value = serde_json::from_slice(&text_file::decode(bytes.as_ref())).map_err(|error| error.to_string())?;
    if file.get("format").is_some_and(|format| *format != FORMAT) {
        return Err("its format needs another version of gristmill-testkit".to_owned());
    }
    let File { last: mut record, previous, .. } = File::deserialize(file).map_err(|error| error.to_string())?;
    let mut records = vec![Record::deserialize(&record)];
    for patch in previous {
        apply(&mut record, patch);
        records.push(Record::deserialize(&record));
    }
    records.into_iter().collect::<Result<_, _>>().map_err(|error| error.to_string())
}

/// Formats `records`, which begin with the newest.
pub(super) fn format(records: &[Record]) -> serde_json::Result<String> {
    let not_covered = records.first().map(|last| not_covered(&last.version)).unwrap_or_default();
    let records = records.iter().map(serde_json::to_value).collect::<Result<Vec<_>, _>>()?;
    let previous = records.iter().zip(records.iter().skip(1)).map(|(newer, older)| patch(newer, older)).collect();
    let file = File { format: FORMAT, last: records.into_iter().next().unwrap_or_default(), not_covered, previous };
    Ok(layout(&serde_json::to_value(file)?, "") + "\n")
}

fn patch(from: &Value, to: &Value) -> Value {
    let (Value::Object(from), Value::Object(to)) = (from, to) else { return to.clone() };
    let removed = from.keys().filter(|key| !to.contains_key(*key)).map(|key| (key.clone(), Value::Null));
    let changed = to.iter().filter(|(key, value)| from.get(*key) != Some(value));
    let changed = changed.map(|(key, value)| (key.clone(), patch(from.get(key).unwrap_or(&Value::Null), value)));
    Value::Object(removed.chain(changed).collect())
}

fn apply(target: &mut Value, patch: Value) {
    let Value::Object(patch) = patch else {
        *target = patch;
        return;
    };
    let mut members = if let Value::Object(members) = target.take() { members } else { Map::new() };
    for (key, value) in patch {
        if value.is_null() {
            members.remove(&key);
        } else {
            apply(members.entry(key).or_insert(Value::Null), value);
        }
    }
    *target = members.into();
}

/// Writes JSON with sorted keys, also if a crate has enabled serde_json's `preserve_order`.
fn layout(value: &Value, indent: &str) -> String {
    let inner = format!("{indent}  ");
    let (open, close, items): (_, _, Vec<_>) = match value {
        Value::Array(items) => ('[', ']', items.iter().map(|item| layout(item, &inner)).collect()),
        Value::Object(members) => {
            let mut members = Vec::from_iter(members);
            members.sort_by_key(|(key, _)| (*key != "version", *key));
            let member =
                |(key, value): (&String, _)| format!("{}: {}", Value::from(key.as_str()), layout(value, &inner));
            ('{', '}', members.into_iter().map(member).collect())
        }
        scalar => return scalar.to_string(),
    };
    let line = items.join(", ");
    if line.len() <= MAX_INLINE && !line.contains('\n') {
        format!("{open}{line}{close}")
    } else {
        format!("{open}\n{inner}{}\n{indent}{close}", items.join(&format!(",\n{inner}")))
    }
}
