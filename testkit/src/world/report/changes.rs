//! Finds the fields in which two JSON states differ.
//!
//! It splits the text itself, because linking serde_json would break type inference in some programs.

use std::collections::BTreeMap;
use std::fmt;

/// A nested value with more changes counts as one, so that a shifted list does not hide the other fields.
const MAX_NESTED_CHANGES: usize = 4;

const MAX_VALUE_CHARS: usize = 60;

/// How much of a long value is shown before its first difference.
const CONTEXT_CHARS: usize = 15;

const ABSENT: &str = "(none)";

pub(super) struct Change<'a> {
    /// Such as `.players[2].score`.
    pub(super) path: String,
    old: &'a str,
    new: &'a str,
}

pub(super) fn changes<'a>(old: &'a str, new: &'a str) -> Vec<Change<'a>> {
    changes_at("", old, new)
}

fn changes_at<'a>(path: &str, old: &'a str, new: &'a str) -> Vec<Change<'a>> {
    if old == new {
        return Vec::new();
    }
    let whole = vec![Change { path: path.into(), old, new }];
    let Some((mut old_fields, new_fields)) = fields(old).zip(fields(new)) else { return whole };

    let mut changes = Vec::new();
    for (name, new) in new_fields {
        changes.extend(changes_at(&format!("{path}{name}"), old_fields.remove(&name).unwrap_or(ABSENT), new));
    }
    for (name, old) in old_fields {
        changes.push(Change { path: format!("{path}{name}"), old, new: ABSENT });
    }
    if path.is_empty() || changes.len() <= MAX_NESTED_CHANGES { changes } else { whole }
}

/// The values in an object or an array, by their part of a path.
fn fields(json: &str) -> Option<BTreeMap<String, &str>> {
    let content = json.strip_prefix(['{', '['])?.strip_suffix(['}', ']'])?;
    let mut fields = BTreeMap::new();
    for (index, item) in split(content, ',').enumerate() {
        let mut parts = split(item, ':');
        let first = parts.next()?;
        match parts.next() {
            Some(value) => fields.insert(format!(".{}", first.trim_matches('"')), value),
            None => fields.insert(format!("[{index}]"), first),
        };
    }
    Some(fields)
}

/// Splits at the separators that are outside of strings and nested values.
fn split(json: &str, separator: char) -> impl Iterator<Item = &str> {
    let mut depth = 0;
    let mut is_in_string = false;
    let mut is_escaped = false;
    json.split_terminator(move |character| {
        match character {
            _ if is_escaped => is_escaped = false,
            '\\' => is_escaped = true,
            '"' => is_in_string = !is_in_string,
            _ if is_in_string => {}
            '{' | '[' => depth += 1,
            '}' | ']' => depth -= 1,
            _ => return character == separator && depth == 0,
        }
        false
    })
}

impl fmt::Display for Change<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let common = self.old.chars().zip(self.new.chars()).take_while(|(old, new)| old == new).count();
        let start = common.saturating_sub(CONTEXT_CHARS);
        write!(f, "{}: {} → {}", self.path.trim_start_matches('.'), shorten(self.old, start), shorten(self.new, start))
    }
}

/// A long value is shown from its character `start` on.
fn shorten(value: &str, start: usize) -> String {
    let length = value.chars().count();
    if length <= MAX_VALUE_CHARS {
        return value.into();
    }
    let before = if start > 0 { "…" } else { "" };
    let after = if start + MAX_VALUE_CHARS < length { "…" } else { "" };
    let shown: String = value.chars().skip(start).take(MAX_VALUE_CHARS).collect();
    format!("{before}{shown}{after}")
}
