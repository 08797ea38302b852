//! The two headers of [W3C Trace Context](https://www.w3.org/TR/trace-context/).
//!
//! Within a node they are passed as one string, the *trace context*: the `traceparent`, followed by a line feed and the
//! `tracestate` if there is one. The transport and the storage backend keep them in separate fields.

/// A longer `traceparent` header is ignored. Version `00` has 55 bytes.
const MAX_PARENT_BYTES: usize = 256;

/// The length at which a `tracestate` is truncated: the minimum that the specification asks vendors to propagate.
const MAX_STATE_BYTES: usize = 512;

const MAX_ENTRIES: usize = 32;

/// Longer entries are the first to be removed in a truncation.
const LONG_ENTRY_BYTES: usize = 128;

/// The maximum length of a key or a value.
const MAX_PART_BYTES: usize = 256;

/// The optional whitespace of HTTP.
const WHITESPACE: [char; 2] = [' ', '\t'];

/// Returns whether `text` is a valid W3C `traceparent`. Versions after `00` may append fields.
#[must_use]
pub fn is_traceparent(text: &str) -> bool {
    let mut fields = text.trim_matches(WHITESPACE).split('-');
    let is_hex = |field: &str| field.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    let mut next = |length| fields.next().filter(|field| field.len() == length && is_hex(field));
    let (Some(version), Some(trace), Some(parent), Some(_flags)) = (next(2), next(32), next(16), next(2)) else {
        return false;
    };
    let is_zero = |id: &str| id.bytes().all(|byte| byte == b'0');
    version != "ff" && !is_zero(trace) && !is_zero(parent) && (version != "00" || fields.next().is_none())
}

/// Reads the trace context of a request. `values` lists the values of a header, with `None` for one that is not ASCII.
///
/// A repeated `traceparent` is ignored, because a request has only one parent.
pub(crate) fn from_headers<'a, I>(values: impl Fn(&'static str) -> I) -> Option<String>
where
    I: Iterator<Item = Option<&'a str>>,
{
    let mut parents = values("traceparent");
    let parent = parents.next().flatten()?;
    if parents.next().is_some() || parent.len() > MAX_PARENT_BYTES {
        return None;
    }

    let states: Vec<_> = values("tracestate").flatten().collect();
    Some(join(parent, &states.join(",")))
}

/// Combines the two headers into a trace context. The `tracestate` is validated and truncated, and is discarded if the
/// `traceparent` is invalid.
pub(crate) fn join(traceparent: impl Into<String>, tracestate: &str) -> String {
    let mut context = traceparent.into();
    if !tracestate.is_empty() && is_traceparent(&context) {
        for (index, entry) in entries(tracestate).into_iter().enumerate() {
            context.extend([if index == 0 { "\n" } else { "," }, entry]);
        }
    }
    context
}

/// The `traceparent` and the `tracestate` of a trace context. Either may be empty.
pub(crate) fn split(context: &str) -> (&str, &str) {
    context.split_once('\n').unwrap_or((context, ""))
}

/// The `tracestate` of a trace context, if `traceparent` is in the same trace.
pub(super) fn state_for<'a>(traceparent: &str, context: &'a str) -> &'a str {
    let (parent, state) = split(context);
    if traceparent.split('-').nth(1) == parent.split('-').nth(1) { state } else { "" }
}

/// The valid entries that fit the limits, in their order. The first entry of a key is the most recent one.
fn entries(tracestate: &str) -> Vec<&str> {
    let mut entries = Vec::new();
    for entry in tracestate.split(',').map(|entry| entry.trim_matches(WHITESPACE)).filter(|entry| is_entry(entry)) {
        let has_its_key = |other: &&str| other.split('=').next() == entry.split('=').next();
        if entries.len() < MAX_ENTRIES && !entries.iter().any(has_its_key) {
            entries.push(entry);
        }
    }
    while entries.iter().map(|entry| entry.len() + 1).sum::<usize>() > MAX_STATE_BYTES + 1 {
        let long = entries.iter().rposition(|entry| entry.len() > LONG_ENTRY_BYTES);
        entries.remove(long.unwrap_or(entries.len() - 1));
    }
    entries
}

fn is_entry(entry: &str) -> bool {
    let Some((key, value)) = entry.split_once('=') else { return false };
    let is_alphanumeric = |it: char| it.is_ascii_lowercase() || it.is_ascii_digit();
    [key, value].iter().all(|part| (1..=MAX_PART_BYTES).contains(&part.len()))
        && key.starts_with(is_alphanumeric)
        && key.chars().all(|it| is_alphanumeric(it) || "_-*/@".contains(it))
        && value.chars().all(|it| matches!(it, ' '..='~') && it != '=')
}
