//! Selects grains by their kind and the first part of their name.

use alloc::string::String;
use alloc::vec::Vec;
use alloc::{format, vec};
use core::ops::Range;

use bytes::Bytes;
use gristmill_messages::ClusterIdentity;

use crate::transaction::changes::Entry;
use crate::transaction::series::Series;
use crate::transaction::stored::keys::{self, SLOTS, Table};

/// The grains that an erasure deletes.
#[derive(Debug)]
pub struct Selection {
    kinds: Vec<String>,
    /// A selected name begins with one of these. As in a key, a zero byte stands for the end of the name.
    prefixes: Vec<String>,
}

impl Selection {
    /// `first_part` is written like a name: as JSON, without quotes if it is a string. It selects the JSON arrays that
    /// begin with it, and any other name that equals it.
    #[must_use]
    pub fn new(kinds: Vec<String>, first_part: Option<&str>) -> Self {
        let Some(part) = first_part else { return Self { kinds, prefixes: vec![String::new()] } };
        let mut prefixes = vec![format!("[\"{}\"", escaped(part))];
        if !is_tuple(part) {
            prefixes.push(format!("{part}\0"));
        }
        if is_unquoted_value(part) {
            prefixes.extend([format!("[{part},"), format!("[{part}]\0")]);
        }
        Self { kinds, prefixes }
    }

    /// Whether a grain is selected.
    #[must_use]
    pub fn contains(&self, grain: &ClusterIdentity) -> bool {
        let name = &grain.identity;
        let matches = |prefix: &String| prefix.strip_suffix('\0').map_or(name.starts_with(prefix), |all| name == all);
        self.kinds.contains(&grain.kind) && self.prefixes.iter().any(matches)
    }

    /// The selected target of a call or a series that an unselected grain has scheduled. No deletion removes that.
    #[must_use]
    pub fn target_from_outside(&self, entry: &Entry) -> Option<ClusterIdentity> {
        let target = Series::of(&entry.call).map_or_else(|| entry.call.target(), |series| series.call.target());
        (self.contains(&target) && !self.contains(&entry.holder()?)).then_some(target)
    }

    /// The inboxes of the selected grains, in order.
    #[must_use]
    pub fn inboxes(&self) -> Vec<Range<Bytes>> {
        self.ranges(slots(Table::Inbox))
    }

    /// Their other rows whose keys begin with the grain, in order.
    #[must_use]
    pub fn other_rows(&self) -> Vec<Range<Bytes>> {
        let tables = [Table::Answers, Table::DeadLetters, Table::Schedule].into_iter().flat_map(slots);
        self.ranges(tables.chain([keys::all_collections().start, keys::all_jobs().start]))
    }

    fn ranges(&self, tables: impl Iterator<Item = Bytes>) -> Vec<Range<Bytes>> {
        let mut ranges = Vec::new();
        for table in tables {
            for kind in &self.kinds {
                let start = |prefix: &String| [&table[..], kind.as_bytes(), &[0], prefix.as_bytes()].concat();
                ranges.extend(self.prefixes.iter().map(|prefix| keys::prefixed(start(prefix).into())));
            }
        }
        ranges.sort_by(|one, other| one.start.cmp(&other.start));
        ranges
    }
}

fn slots(table: Table) -> impl Iterator<Item = Bytes> {
    (0..SLOTS).map(move |slot| table.of_slot(slot).start)
}

/// The contents of a JSON string, as `serde_json` writes them.
fn escaped(text: &str) -> String {
    let escape = |character| match character {
        '"' | '\\' => format!("\\{character}"),
        '\u{8}' => "\\b".into(),
        '\t' => "\\t".into(),
        '\n' => "\\n".into(),
        '\u{c}' => "\\f".into(),
        '\r' => "\\r".into(),
        '\0'..' ' => format!("\\u{:04x}", u32::from(character)),
        _ => String::from(character),
    };
    text.chars().map(escape).collect()
}

/// Whether a name has a first element, and so belongs to that tenant. `[draft]` has none.
fn is_tuple(name: &str) -> bool {
    let first = name.strip_prefix('[').and_then(|rest| rest.split([',', ']']).next());
    is_unquoted_value(name) && first.is_some_and(|it| it.starts_with(['"', '[', '{']) || is_unquoted_value(it))
}

/// Whether the text can be exactly one element of a JSON array, other than a string. `1,2` and `[1` cannot.
fn is_unquoted_value(text: &str) -> bool {
    if !text.starts_with(['[', '{']) {
        return matches!(text, "true" | "false" | "null") || text.parse().is_ok_and(f64::is_finite);
    }
    let mut depth = 0_usize;
    let mut is_in_string = false;
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => is_in_string = !is_in_string,
            _ if is_in_string => {}
            b'[' | b'{' => depth += 1,
            b']' | b'}' if depth == 1 => return bytes.next().is_none(),
            b']' | b'}' => depth -= 1,
            _ => {}
        }
    }
    false
}
