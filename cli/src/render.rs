//! Renders each JSON document as human-readable text.

use serde_json::Value;

use crate::format::{list, milliseconds, percent, rate, relative, text, time};
use crate::output::Column::{Left, Right};
use crate::output::Style::{self, Bad, Heading, Healthy, Plain, Warning};
use crate::output::TextBuffer;

pub(crate) fn status(buffer: &mut TextBuffer, cluster: &Value) {
    let [headline, name, seen_by] = texts(cluster, ["headline", "cluster", "seen_by"]);
    let members = list(&cluster["members"]);
    let up = members.iter().filter(|member| member["state"] == "up" || member["state"] == "drained").count();
    buffer.line(style(&cluster["level"]), &headline);
    buffer.line(Plain, &format!("{name}: {up} of {} members up, as seen by {seen_by}", members.len()));
    for problem in list(&cluster["problems"]) {
        buffer.paragraph(style(&problem["level"]), &texts(problem, ["who", "text"]).join(" "));
        if let since @ Value::String(_) = &problem["since"] {
            field(buffer, "since", &format!("{} ({})", time(since), relative(since, &cluster["at"])));
        }
        field(buffer, "impact", &text(&problem["effect"]));
        if problem["see"].is_object() {
            field(buffer, "see", &format!("gristmill grain {}", quoted(&identity(&problem["see"]))));
        }
    }
    let columns =
        [Left("KIND"), Right("HOSTS"), Right("GRAINS"), Right("CALLS/S"), Right("ERRORS"), Right("P50"), Right("P99")];
    let row = |kind: &Value| {
        let [name, hosts, grains] = texts(kind, ["name", "hosts", "grains"]);
        let (p50, p99) = (milliseconds(&kind["p50"]), milliseconds(&kind["p99"]));
        (Plain, [name, hosts, grains, rate(&kind["calls"]), percent(&kind["errors"]), p50, p99])
    };
    buffer.table(columns, list(&cluster["kinds"]).iter().map(row));
}

pub(crate) fn members(buffer: &mut TextBuffer, cluster: &Value) {
    let columns = [
        Left("NAME"),
        Left("STATE"),
        Left("SINCE"),
        Left("VERSION"),
        Right("GRAINS"),
        Right("LOAD"),
        Right("CALLS/S"),
        Right("ERRORS"),
        Left("REASON"),
    ];
    let row = |node: &Value| {
        let [name, state, version, grains, why] = texts(node, ["name", "state", "version", "grains", "why"]);
        let since = relative(&node["since"], &cluster["at"]);
        let (load, calls, errors) = (percent(&node["load"]), rate(&node["calls"]), percent(&node["errors"]));
        (style(&node["state"]), [name, state, since, version, grains, load, calls, errors, why])
    };
    buffer.table(columns, list(&cluster["members"]).iter().chain(list(&cluster["clients"])).map(row));
}

pub(crate) fn grain(buffer: &mut TextBuffer, grain: &Value) {
    let (name, activation, now) = (identity(grain), &grain["activation"], &grain["at"]);
    match grain["unanswered"].as_str() {
        Some(why) => buffer.line(Bad, &format!("The state of {name} is unknown: {why}")),
        None if activation.is_null() => buffer.line(Heading, &format!("{name} is not active.")),
        None if activation["busy"] == true => buffer.line(Heading, &format!("{name} is active and busy.")),
        None => buffer.line(Heading, &format!("{name} is active.")),
    }
    field(buffer, "member", &text(&grain["member"]));
    field(buffer, "reason", &text(&grain["why"]));
    if let before @ Value::Object(_) = &grain["before"] {
        let [member, why] = texts(before, ["member", "why"]);
        field(buffer, "formerly", &format!("owned by {member}, until {why} {}", relative(&before["until"], now)));
    }
    if activation.is_object() {
        field(buffer, "since", &format!("{} ({})", time(&activation["since"]), relative(&activation["since"], now)));
        field(buffer, "mailbox", &texts(activation, ["waiting", "mailbox"]).join(" of "));
    }
    for failure in list(&grain["failures"]) {
        let [method, outcome, what, times, seen_by] = texts(failure, ["method", "outcome", "text", "times", "seen_by"]);
        buffer.paragraph(Warning, &format!("{method} ({outcome}): {what}"));
        field(buffer, "count", &format!("{times}, last {}, seen by {seen_by}", relative(&failure["at"], now)));
        field(buffer, "advice", &text(&failure["advice"]));
    }
    stored(buffer, grain);
}

pub(crate) fn errors(buffer: &mut TextBuffer, document: &Value) {
    let row = |it: &Value| {
        let [method, outcome, times, what] = texts(it, ["method", "outcome", "times", "text"]);
        (Plain, [relative(&it["at"], &document["at"]), identity(it), method, outcome, times, what])
    };
    let columns = [Left("LAST"), Left("GRAIN"), Left("METHOD"), Left("OUTCOME"), Right("COUNT"), Left("ERROR")];
    match list(&document["failures"]) {
        [] => buffer.line(Plain, "No recent errors."),
        failures => buffer.table(columns, failures.iter().map(row)),
    }
}

pub(crate) fn events(buffer: &mut TextBuffer, document: &Value) {
    list(&document["events"]).iter().for_each(|it| event(buffer, it));
}

pub(crate) fn event(buffer: &mut TextBuffer, event: &Value) {
    let [level, who, what] = texts(event, ["level", "who", "text"]);
    let why = event["why"].as_str().filter(|why| !why.is_empty()).map(|why| format!(": {why}")).unwrap_or_default();
    buffer.line(style(&event["level"]), &format!("{}  {level:4}  {who} {what}{why}", time(&event["at"])));
}

/// Renders the plan or the result of an operation.
pub(crate) fn message(buffer: &mut TextBuffer, document: &Value) {
    buffer.line(Plain, &text(&document["text"]));
}

fn stored(buffer: &mut TextBuffer, grain: &Value) {
    let due = |it: &Value| relative(&it["due"], &grain["at"]);
    let reminder = |it: &Value| (Plain, [text(&it["method"]), due(it), milliseconds(&it["every_ms"])]);
    buffer.table([Left("REMINDER"), Left("DUE"), Right("EVERY")], list(&grain["reminders"]).iter().map(reminder));
    let call = |it: &Value| {
        let [method, failures, refusal] = texts(it, ["method", "failures", "refusal"]);
        (Plain, [method, identity(it), due(it), failures, refusal])
    };
    let columns = [Left("DURABLE CALL"), Left("GRAIN"), Left("DUE"), Right("FAILURES"), Left("REJECTION")];
    buffer.table(columns, list(&grain["stored_calls"]).iter().map(call));
    if let Some(error) = grain["storage_error"].as_str().filter(|error| !error.is_empty()) {
        buffer.paragraph(Bad, &format!("Cannot read its reminders and durable calls: {error}"));
    }
}

fn field(buffer: &mut TextBuffer, name: &str, value: &str) {
    buffer.line(Plain, &format!("  {name:9}{value}"));
}

fn texts<const N: usize>(object: &Value, fields: [&str; N]) -> [String; N] {
    fields.map(|field| text(&object[field]))
}

fn identity(grain: &Value) -> String {
    texts(grain, ["kind", "name"]).join("/")
}

/// Quotes a word for pasting into a POSIX shell.
fn quoted(word: &str) -> String {
    let is_plain = word.chars().all(|it| it.is_alphanumeric() || "/-_.:@".contains(it));
    if is_plain { word.into() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

/// Returns the style for a severity level or a member state.
fn style(word: &Value) -> Style {
    match word.as_str() {
        Some("well") => Healthy,
        Some("bad" | "suspect" | "silent" | "dead") => Bad,
        Some("info" | "up") | None => Plain,
        Some(_) => Warning,
    }
}
