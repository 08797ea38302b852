//! What several documents have in common.

use serde_json::Value;

use crate::format::{relative, text, time};
use crate::output::Style::{self, Bad, Healthy, Plain, Warning};
use crate::output::TextBuffer;

pub(super) const NO_STORAGE: &str = "No member reports a storage backend.";

pub(super) fn field(buffer: &mut TextBuffer, name: &str, value: &str) {
    buffer.line(Plain, &format!("  {name:9}{value}"));
}

/// Adds a timestamp, if it is known.
pub(super) fn time_field(buffer: &mut TextBuffer, name: &str, at: &Value, now: &Value) {
    match (at, now) {
        (Value::Null, _) => {}
        (_, Value::Null) => field(buffer, name, &time(at)),
        _ => field(buffer, name, &format!("{} ({})", time(at), relative(at, now))),
    }
}

pub(super) fn texts<const N: usize>(object: &Value, fields: [&str; N]) -> [String; N] {
    fields.map(|field| text(&object[field]))
}

/// Returns the lines of a stored value: a state, a row or a message. Only its `text` has the exact numbers.
pub(super) fn stored_lines(value: &Value) -> Vec<String> {
    let [text, bytes] = texts(value, ["text", "bytes"]);
    match value["format"].as_str() {
        _ if value["is_truncated"] == true => vec![format!("{text} (truncated from {bytes} bytes)")],
        // These are indented JSON, in which a line break is never part of the data.
        Some("json" | "protobuf") => text.lines().map(str::to_owned).collect(),
        _ => vec![text],
    }
}

/// Returns a stored value as one line.
pub(super) fn stored(value: &Value) -> String {
    match &*stored_lines(value) {
        [line] => line.clone(),
        lines => lines.iter().map(|line| line.trim_start()).collect::<Vec<_>>().join(" "),
    }
}

/// Returns the style for a severity level, or for the state of a member or of the storage backend.
pub(super) fn style(word: &Value) -> Style {
    match word.as_str() {
        Some("well") => Healthy,
        Some("bad" | "suspect" | "silent" | "dead" | "down" | "failing") => Bad,
        Some("info" | "up" | "ok") | None => Plain,
        Some(_) => Warning,
    }
}
